//! Who may send for a domain (SPF, RFC 7208).

use std::net::IpAddr;

use routing::Answer;

use super::{Dns, Finding, missing};

/// RFC 7208 section 4.6.4: a record that needs more lookups counts as an error.
const MOST_LOOKUPS: usize = 10;
/// Records that are followed at most: one that needs so many is wrong already.
const MOST_FOLLOWED: usize = 30;

pub(super) async fn check(dns: &impl Dns, domain: &str, name: &str, expected: &str) -> Finding {
    let texts = match dns.txt(name).await {
        Answer::Found(texts) => texts,
        Answer::Missing => return missing(dns, domain, name, expected).await,
        Answer::Silence => return Finding::unknown(),
    };
    let policies: Vec<String> = texts.into_iter().filter(|text| is_spf(text)).collect();
    let Some(include) = expected.split(' ').nth(1) else {
        return Finding::good(policies);
    };
    match &policies[..] {
        [] => missing(dns, domain, name, expected).await,
        [policy] => judge(dns, policy, include).await,
        [..] => {
            let advice = format!(
                "there are {} SPF records, and receivers then ignore all of them; replace them with one: {}",
                policies.len(),
                merged(&policies, include)
            );
            Finding::wrong(policies, advice)
        }
    }
}

async fn judge(dns: &impl Dns, policy: &str, include: &str) -> Finding {
    let found = vec![policy.to_owned()];
    if let Some(remedy) = words(policy).find_map(mistake) {
        let advice = format!("receivers treat this record as an error; {remedy}");
        return Finding::wrong(found, advice);
    }
    let Some(walk) = walk(dns, policy, include).await else {
        return Finding::unknown();
    };
    if let Some(target) = walk.dangling {
        let remedy = match include.ends_with(&target) {
            true => "the operator of Postrider has to publish it",
            false => "publish one there, or remove the reference",
        };
        let advice = format!(
            "it refers to {target}, which has no SPF record, and receivers then treat this one as an error; {remedy}"
        );
        return Finding::wrong(found, advice);
    }
    if walk.lookups > MOST_LOOKUPS {
        let advice = format!(
            "it needs {} DNS lookups, and receivers stop after {MOST_LOOKUPS}; remove an include that you no longer need",
            walk.lookups
        );
        return Finding::wrong(found, advice);
    }
    let better = merged(&found, include);
    if words(policy).any(lets_anybody_send) {
        let remark = format!("it lets anybody send mail in your name; change it to: {better}");
        return Finding::good(found).with_remark(remark);
    }
    let ignored = words(policy).find_map(ignored);
    match (walk.includes, walk.has_macros) {
        (true, _) => Finding::good(found).with_remark(ignored.unwrap_or_default()),
        (false, true) => Finding::good(found).with_remark(format!(
            "it has a name with a macro (%), which differs for each sender and was not checked; make sure that it lets Postrider \
             send, or add {include}"
        )),
        (false, false) => {
            let advice = format!("it does not let Postrider send; change it to: {better}");
            Finding::wrong(found, ignored.unwrap_or(advice))
        }
    }
}

/// What following a record comes to.
#[derive(Default)]
struct Walk {
    lookups: usize,
    /// Whether it lets pass whatever the wanted record does.
    includes: bool,
    /// Whether it refers to names that depend on who sends.
    has_macros: bool,
    /// A name that it refers to and that has no SPF record.
    dangling: Option<String>,
}

/// Follows a record and those that it refers to, each as often as receivers do; `None` where DNS is silent.
async fn walk(dns: &impl Dns, policy: &str, include: &str) -> Option<Walk> {
    let wanted = include.trim_start_matches("include:");
    let mut walk = Walk::default();
    let (mut open, mut followed) = (vec![(policy.to_owned(), true)], 0);
    while let Some((policy, passes)) = open.pop() {
        for term in terms(&policy) {
            walk.lookups += usize::from(term.asks_dns);
            let Some(target) = term.target else {
                continue;
            };
            if target.contains('%') {
                walk.has_macros = true;
                continue;
            }
            let passes = passes && term.passes;
            walk.includes |= passes && target == wanted;
            followed += 1;
            if followed > MOST_FOLLOWED {
                return Some(walk);
            }
            let texts = match dns.txt(&target).await {
                Answer::Found(texts) => texts,
                Answer::Missing => Vec::new(),
                Answer::Silence => return None,
            };
            match texts.into_iter().find(|text| is_spf(text)) {
                Some(policy) => open.push((policy, passes)),
                None => walk.dangling = Some(target),
            }
        }
    }
    Some(walk)
}

/// One mechanism or modifier.
struct Term {
    asks_dns: bool,
    /// Whether who matches it may send.
    passes: bool,
    /// The name whose record counts in its place.
    target: Option<String>,
}

/// The terms of a record that count: neither mechanisms behind `all`, nor a `redirect` beside one.
fn terms(policy: &str) -> Vec<Term> {
    let words: Vec<String> = words(policy).map(str::to_ascii_lowercase).collect();
    let end = words.iter().position(|word| is_all(word));
    let counted = words[..end.unwrap_or(words.len())].iter();
    let counted = counted.filter(|word| end.is_none() || !word.starts_with(REDIRECT));
    let term = |word: &String| {
        let bare = word.trim_start_matches(QUALIFIERS);
        let target = bare
            .strip_prefix("include:")
            .or_else(|| bare.strip_prefix(REDIRECT));
        let name = bare.split([':', '/']).next().unwrap_or_default();
        Term {
            asks_dns: target.is_some() || matches!(name, "a" | "mx" | "ptr" | "exists"),
            passes: !word.starts_with(['-', '~', '?']),
            target: target.map(str::to_owned),
        }
    };
    counted.map(term).collect()
}

/// What may stand before a mechanism.
const QUALIFIERS: [char; 4] = ['+', '-', '~', '?'];
const REDIRECT: &str = "redirect=";

/// What RFC 7208 defines in section 5.
const MECHANISMS: [&str; 8] = ["all", "include", "a", "mx", "ptr", "ip4", "ip6", "exists"];

fn is_mechanism(name: &str) -> bool {
    MECHANISMS
        .iter()
        .any(|known| name.eq_ignore_ascii_case(known))
}

/// What to do about a word that spoils the record, because it is neither a mechanism nor a modifier ("name=value").
fn mistake(word: &str) -> Option<String> {
    // Word processors make dashes of hyphens.
    let hyphens = word.replace(['\u{2012}', '\u{2013}', '\u{2014}', '\u{2212}'], "-");
    if hyphens != word {
        return Some(format!("write {hyphens} with a hyphen instead of {word}"));
    }
    let bare = word.trim_start_matches(QUALIFIERS);
    let qualifier = &word[..word.len() - bare.len()];
    let (name, value) = bare.split_at(bare.find([':', '/', '=']).unwrap_or(bare.len()));
    if bare.is_empty() || value == ":" || bare.eq_ignore_ascii_case(REDIRECT) {
        return Some(format!("remove the space after {word}"));
    }
    if value.starts_with('=') {
        return None;
    }
    let without_comma = word.trim_end_matches([',', ';']);
    if without_comma != word {
        return Some(format!("write {without_comma} instead of {word}"));
    }
    if is_mechanism(name) {
        return None;
    }
    let address = bare.split('/').next().unwrap_or_default();
    let (name, address) = (name.to_ascii_lowercase(), address.parse::<IpAddr>());
    let right = match (name.as_str(), address) {
        (_, Ok(IpAddr::V4(_))) => format!("ip4:{bare}"),
        (_, Ok(IpAddr::V6(_))) => format!("ip6:{bare}"),
        ("ip" | "ipv4", _) => format!("ip4{value}"),
        ("ipv6", _) => format!("ip6{value}"),
        ("includes", _) => format!("include{value}"),
        _ => return Some(format!("remove {word}, which means nothing in SPF")),
    };
    Some(format!("write {qualifier}{right} instead of {word}"))
}

/// What to do about a mechanism with an equals sign. Receivers take it for a modifier that they do not know, and ignore it (RFC 7208
/// section 6).
fn ignored(word: &str) -> Option<String> {
    let (name, value) = word.split_once('=')?;
    is_mechanism(name).then(|| format!("receivers ignore {word}; write {name}:{value}"))
}

fn words(policy: &str) -> impl Iterator<Item = &str> {
    policy.split_whitespace().skip(1)
}

fn is_all(word: &str) -> bool {
    let bare = word.trim_start_matches(QUALIFIERS);
    bare.eq_ignore_ascii_case("all")
}

/// "all" or "+all".
fn lets_anybody_send(word: &str) -> bool {
    is_all(word) && !word.starts_with(['-', '~', '?'])
}

fn is_spf(text: &str) -> bool {
    let version = text.split_whitespace().next().unwrap_or_default();
    version.eq_ignore_ascii_case("v=spf1")
}

/// One record that says what all of `policies` say, and `include`.
fn merged(policies: &[String], include: &str) -> String {
    let mut merged = vec!["v=spf1", include];
    let (mut all, mut redirect) = (None, None);
    for policy in policies {
        let own_all = words(policy).find(|word| is_all(word));
        for word in words(policy).filter(|word| !is_all(word)) {
            if !word.to_ascii_lowercase().starts_with(REDIRECT) {
                if !merged.contains(&word) {
                    merged.push(word);
                }
            } else if own_all.is_none() {
                redirect = Some(word);
            }
        }
        all = own_all.or(all);
    }
    all = all.filter(|word| !lets_anybody_send(word));
    // Beside "all" a redirect does not count.
    let end = match (all, redirect) {
        (None, Some(redirect)) => redirect.to_owned(),
        (Some(all), Some(redirect)) => format!("include:{} {all}", &redirect[REDIRECT.len()..]),
        (all, None) => all.unwrap_or("~all").to_owned(),
    };
    format!("{} {end}", merged.join(" "))
}
