//! The check of the fuzz target. The ordinary tests run it on fewer inputs.

use html5gum::{DefaultEmitter, Token, Tokenizer};
use memchr::memmem;
use model::{Class, Timestamp, TrackingSettings};
use url::Url;

use crate::scan::scan;
use crate::{Link, LinkKeys, Mail, PLACEHOLDER, Rewriter};

const BASE: &str = "https://t.example";

pub(super) fn keys() -> LinkKeys {
    LinkKeys::new(&[1; 32], &[])
}

pub(super) fn rewriter(settings: TrackingSettings, list_unsubscribe: &str) -> Rewriter {
    let mail = Mail {
        tenant: "acme".parse().expect("a tenant"),
        due_at: Timestamp::UNIX_EPOCH,
        class: Class::Bulk,
        campaign: String::new(),
        is_individual: false,
    };
    Rewriter::new(BASE.parse().expect("a URL"), keys(), mail, settings, list_unsubscribe)
}

/// The link in `url`, if that is a tracked one.
pub(super) fn tracked(url: &[u8]) -> Option<Link> {
    let segment = url.strip_prefix(format!("{BASE}/t/{PLACEHOLDER}/").as_bytes())?;
    Link::read(std::str::from_utf8(segment).ok()?, &keys())
}

/// Asserts that putting the links back gives the original HTML: byte for byte, and as html5gum reads it.
pub fn fuzz(html: &[u8]) {
    let settings = TrackingSettings { opens: true, clicks: true, ..TrackingSettings::default() };
    let mut rewriter = rewriter(settings, "");
    let Some(rewritten) = rewriter.rewrite(html, "utf-8") else {
        return;
    };
    let pixel = rewriter.pixel();
    let at = memmem::find(&rewritten, pixel.as_bytes()).expect("there is a pixel");
    let mut restored = [&rewritten[..at], &rewritten[at + pixel.len()..]].concat();
    let anchors = |html: &[u8]| scan(html).expect("it was read before").anchors;
    for (now, before) in anchors(&restored).into_iter().zip(anchors(html)).rev() {
        if tracked(&restored[now.href.clone()]).is_some() {
            restored.splice(now.href, html[before.href].iter().copied());
        }
    }
    assert_eq!(restored.escape_ascii().to_string(), html.escape_ascii().to_string());

    // html5gum misspells this element.
    if memmem::find(&html.to_ascii_lowercase(), b"noframe").is_none() {
        let mut now = tokens(&rewritten);
        let before = tokens(html);
        let pixel = tokens(pixel.as_bytes());
        let at = now.iter().position(|token| *token == pixel[0]);
        now.remove(at.expect("the pixel is an element"));
        assert_eq!(now, before);
    }
}

/// The tokens of `html`. Each link is replaced by the URL that it ends at.
fn tokens(html: &[u8]) -> Vec<Token> {
    let mut emitter = DefaultEmitter::default();
    emitter.naively_switch_states(true);
    let tokens = Tokenizer::new_with_emitter(html, emitter).flatten();
    let mut tokens: Vec<Token> = tokens.filter(|token| !matches!(token, Token::Error(_))).collect();
    for token in &mut tokens {
        // A conditional comment can have links, but must remain one comment.
        if let Token::Comment(text) = token
            && text.value.0.to_ascii_lowercase().starts_with(b"[if")
        {
            text.value.0.clear();
        }
        if let Token::StartTag(tag) = token
            && matches!(&tag.name[..], b"a" | b"area")
            && let Some(href) = tag.attributes.get_mut(b"href".as_slice())
        {
            let target = tracked(&href.value).and_then(|link| link.target);
            assert!(
                target.iter().flat_map(|target| target.bytes()).all(|byte| byte.is_ascii_graphic())
            );
            let target =
                target.unwrap_or_else(|| String::from_utf8_lossy(&href.value).into_owned());
            if let Ok(url) = Url::parse(&target) {
                href.value.0 = url.as_str().into();
            }
        }
    }
    tokens
}
