//! The tables `[[nats.own_lanes]]`: which providers have lanes of their own (ADR 3).

use std::collections::HashSet;

use model::Domain;
use queue::{LaneName, OwnLanes};
use runtime::Faults;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum lanes per provider. One lane already carries far more than a provider accepts from
/// one source.
const MAX_LANES_PER_PROVIDER: u32 = 16;
/// The maximum lanes of all providers together. Each has four streams, and each stream takes part
/// of a worker's window.
const MAX_TOTAL_LANES: u32 = 64;

/// A provider with lanes of its own.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RawOwnLanes {
    /// The name of the lanes. It is part of the names of their streams: lower-case letters and digits, beginning with
    /// a letter.
    pub name: String,
    /// The domains whose mail uses these lanes, without subdomains. The first domain identifies the provider. If
    /// another domain turns out to have the mail exchangers of a different provider, its mail is treated as in any
    /// other lane.
    pub domains: Vec<String>,
    /// The number of lanes for this provider, which is also the number of workers that can send its
    /// mail. The maximum is 16, and 64 for all providers together.
    #[serde(default = "one")]
    pub lanes: u32,
}

fn one() -> u32 {
    1
}

/// Validates `raw`, and records errors in `faults`.
pub(super) fn check(faults: &mut Faults, raw: &[RawOwnLanes]) -> Vec<OwnLanes> {
    let mut names = HashSet::new();
    let mut known = HashSet::new();
    let mut checked = Vec::new();
    for (index, raw) in raw.iter().enumerate() {
        let key = |name| format!("own_lanes[{index}].{name}");
        let name: Option<LaneName> = faults.parse(&key("name"), &raw.name);
        if name.clone().is_some_and(|name| !names.insert(name)) {
            let problem = format!("{} is listed twice; list each provider once", raw.name);
            faults.add(&key("name"), problem);
        }
        let domains = check_domains(faults, &key("domains"), &raw.domains, &mut known);
        if !(1..=MAX_LANES_PER_PROVIDER).contains(&raw.lanes) {
            faults.add(&key("lanes"), format!("must be from 1 to {MAX_LANES_PER_PROVIDER}"));
        }
        checked.extend(name.map(|name| OwnLanes { name, domains, lanes: raw.lanes }));
    }
    let together: u64 = raw.iter().map(|raw| u64::from(raw.lanes)).sum();
    if together > u64::from(MAX_TOTAL_LANES) {
        let problem = format!("have {together} lanes in total; the maximum is {MAX_TOTAL_LANES}");
        faults.add("own_lanes", problem);
    }
    checked
}

/// Validates one provider's domains. None may already be in `known`.
fn check_domains(
    faults: &mut Faults,
    key: &str,
    raw: &[String],
    known: &mut HashSet<Domain>,
) -> Vec<Domain> {
    if raw.is_empty() {
        faults.add(key, "is empty; list the domains whose mail goes through these lanes");
    }
    let mut domains = Vec::new();
    for (index, raw) in raw.iter().enumerate() {
        let key = format!("{key}[{index}]");
        let Some(domain) = faults.parse::<Domain>(&key, raw) else {
            continue;
        };
        if known.insert(domain.clone()) {
            domains.push(domain);
        } else {
            let problem =
                format!("{raw} is listed twice; a domain can belong to only one provider");
            faults.add(&key, problem);
        }
    }
    domains
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Nats, RawNats};

    fn own(name: &str, domains: &[&str], lanes: u32) -> RawOwnLanes {
        RawOwnLanes {
            name: name.into(),
            domains: domains.iter().map(ToString::to_string).collect(),
            lanes,
        }
    }

    /// The errors of this configuration, one per line.
    fn faults(own_lanes: &[RawOwnLanes]) -> Vec<String> {
        let raw = RawNats { own_lanes: own_lanes.to_vec(), ..RawNats::default() };
        let refused = Nats::try_from(raw).unwrap_err().to_string();
        refused.lines().map(String::from).collect()
    }

    #[test]
    fn a_table_names_domains_and_has_one_lane_where_it_does_not_say() {
        let text = "name = \"gmail\"\ndomains = [\"Gmail.com\", \"googlemail.com\"]\n";
        let raw = RawNats { own_lanes: vec![toml::from_str(text).unwrap()], ..RawNats::default() };
        let settings = Nats::try_from(raw).unwrap().settings(Default::default());
        let gmail = OwnLanes {
            name: "gmail".parse().unwrap(),
            domains: ["gmail.com", "googlemail.com"].map(|name| name.parse().unwrap()).into(),
            lanes: 1,
        };
        assert_eq!(settings.own_lanes, [gmail]);
    }

    #[test]
    fn every_fault_is_reported_with_its_key_and_what_would_be_right() {
        let found = faults(&[
            own("Gmail", &["gmail.com"], 1),
            own("h0", &["gmx.example"], 1),
            own("web", &["web.example", "no domain"], 0),
            own("web", &[], 17),
            own("yahoo", &["yahoo.example", "GMAIL.com", "yahoo.example"], 2),
        ]);
        let expected = [
            ("nats.own_lanes[0].name: ", "from a-z and 0-9"),
            ("nats.own_lanes[1].name: ", "use another name"),
            ("nats.own_lanes[2].domains[1]: ", ""),
            ("nats.own_lanes[2].lanes: ", "from 1 to 16"),
            ("nats.own_lanes[3].name: ", "list each provider once"),
            ("nats.own_lanes[3].domains: ", "list the domains"),
            ("nats.own_lanes[3].lanes: ", "from 1 to 16"),
            ("nats.own_lanes[4].domains[1]: ", "listed twice"),
            ("nats.own_lanes[4].domains[2]: ", "listed twice"),
        ];
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for (found, (key, remedy)) in found.iter().zip(expected) {
            assert!(found.starts_with(key) && found.contains(remedy), "{found}");
        }
    }

    #[test]
    fn providers_have_so_many_lanes_together_and_no_more() {
        let many: Vec<RawOwnLanes> = (0..5)
            .map(|number| own(&format!("p{number}"), &[&format!("p{number}.example")], 13))
            .collect();
        assert_eq!(faults(&many), ["nats.own_lanes: have 65 lanes in total; the maximum is 64"]);
    }
}
