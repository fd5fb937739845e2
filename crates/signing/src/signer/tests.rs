use model::{DkimAlgorithm, SendingDomain, Timestamp};

use super::*;
use crate::NewKey;

const SECRET: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

fn domain(sealer: &Sealer) -> SendingDomain {
    let keys = [DkimAlgorithm::Rsa, DkimAlgorithm::Ed25519]
        .map(|algorithm| NewKey::generate(algorithm).unwrap());
    domain_with(&keys, sealer)
}

fn domain_with(keys: &[NewKey], sealer: &Sealer) -> SendingDomain {
    let tenant = "acme".parse().unwrap();
    let name = "shop.example".parse().unwrap();
    let now = Timestamp::UNIX_EPOCH;
    let domain = SendingDomain::new(tenant, name, now);
    let seal = |key: &NewKey| key.seal(&domain, sealer, KeyStage::Active, now).unwrap();
    SendingDomain { keys: keys.iter().map(seal).collect(), ..domain }
}

/// The tag `name` of the signatures in `fields`, without folds.
fn tags(fields: &str, name: &str) -> Vec<String> {
    let flat = fields.replace("\r\n\t", "");
    let signatures = flat.lines().map(|line| line.split_once(": ").unwrap().1);
    let tag = |signature: &str| {
        let mut tags = signature.split(';').filter_map(|tag| tag.split_once('='));
        let found = tags.find(|(found, _)| found.trim() == name);
        found.map(|(_, value)| value.to_owned())
    };
    signatures.filter_map(tag).collect()
}

#[test]
fn signatures_cover_what_they_should() {
    let sealer = Sealer::new(SECRET).unwrap();
    let signer = Signer::open(&domain(&sealer), Some(&sealer)).unwrap();
    let sign = |head: &str, content: &str| {
        let plan = Plan::of(head.as_bytes(), content.as_bytes());
        let signed = signer.sign(&plan, head.as_bytes(), content.as_bytes());
        let signed = String::from_utf8(signed.unwrap()).unwrap();
        assert!(signed.len() <= signer.longest(&plan), "{signed}");
        signed
    };
    let signed = sign(
        "To: b@c.example\r\n",
        "From: a@shop.example\r\nX-Other: x\r\nContent-Type: text/plain\r\n\r\nhello\r\n",
    );
    let covered = "Content-Type:From:To:From";
    assert_eq!(tags(&signed, "h"), [covered, covered], "{signed}");
    assert_eq!(tags(&signed, "a"), ["rsa-sha256", "ed25519-sha256"]);
    assert_eq!(tags(&signed, "d"), ["shop.example", "shop.example"]);
    assert!(tags(&signed, "l").is_empty(), "{signed}");

    // The hashes from openssl for "hello\r\n", for the odd body unchanged, and for an empty body.
    let hello = "zS7KNTV0HyeorkDDGwxB1AV6enuRKzO5rthkhdHIRnY=";
    let nothing = "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";
    for (body, canonicalisation, hash) in [
        ("hello\r\n", "relaxed/relaxed", hello),
        ("hello", "relaxed/relaxed", hello),
        ("hello \t\r\n\r\n", "relaxed/relaxed", hello),
        ("", "relaxed/relaxed", nothing),
        ("hello\r\n \r\n\t\r\n", "relaxed/simple", "9HlG8+EZ4u+ubdHS0aJhaBeRz68unVLbhLYi7loUhAw="),
    ] {
        let signed = sign("", &format!("From: a@shop.example\r\n\r\n{body}"));
        assert_eq!(tags(&signed, "c"), [canonicalisation; 2], "{body:?}");
        assert_eq!(tags(&signed, "bh"), [hash, hash], "{body:?}");
    }
    for subject in [" a\x0cb", "\x0b a"] {
        let odd = sign("", &format!("From: a@shop.example\r\nSubject:{subject}\r\n\r\n"));
        assert_eq!(tags(&odd, "c"), ["simple/relaxed"; 2]);
    }
}

#[test]
fn nothing_stands_between_a_signature_and_its_end() {
    let sealer = Sealer::new(SECRET).unwrap();
    let signer = Signer::open(&domain(&sealer), Some(&sealer)).unwrap();
    // So that the signature ends at every column.
    for length in 0..80 {
        let name = "x".repeat(length);
        let content = format!("From: a@shop.example\r\nContent-{name}: x\r\n\r\n");
        let plan = Plan::of(b"", content.as_bytes());
        let signed = signer.sign(&plan, b"", content.as_bytes()).unwrap();
        let signed = String::from_utf8(signed).unwrap();
        assert!(!signed.contains("\t;"), "{signed}");
    }
}

#[test]
fn the_largest_key_fits_the_announced_size() {
    let sealer = Sealer::new(SECRET).unwrap();
    let pem = include_str!("../../test-keys/rsa4096.pem");
    let key = NewKey::import(&"s".repeat(63), pem).unwrap();
    let signer = Signer::open(&domain_with(&[key], &sealer), Some(&sealer)).unwrap();
    let content = b"From: a@shop.example\r\n\r\n";
    let plan = Plan::of(b"", content);
    assert!(signer.sign(&plan, b"", content).unwrap().len() <= signer.longest(&plan));
}

#[test]
fn a_key_that_cannot_be_used_is_named() {
    let sealer = Sealer::new(SECRET).unwrap();
    let domain = domain(&sealer);
    let refused = |domain: &SendingDomain, sealer| Signer::open(domain, sealer).unwrap_err();
    let other = Sealer::new(&"ab".repeat(32)).unwrap();
    assert!(matches!(refused(&domain, None), KeyError::NoSecret { .. }));
    assert_eq!(crate::check_secret([&domain], Some(&sealer)), Ok(()));
    for sealer in [None, Some(&other)] {
        let told = crate::check_secret([&domain, &domain], sealer).unwrap_err();
        assert!(told.to_string().contains("2 in all, shop.example"), "{told}");
    }
    let wrong = refused(&domain, Some(&other)).to_string();
    assert!(wrong.contains("shop.example was encrypted with another"), "{wrong}");
    // Somebody who can write to the directory cannot sign with another's key.
    let mut stolen = domain.clone();
    stolen.tenant = "eve".parse().unwrap();
    assert!(matches!(refused(&stolen, Some(&sealer)), KeyError::Sealed { .. }));
    let mut without = domain;
    without.keys.retain(|key| key.algorithm == DkimAlgorithm::Rsa);
    without.keys[0].stage = KeyStage::Retired;
    assert!(matches!(refused(&without, Some(&sealer)), KeyError::None { .. }));
}

#[test]
fn the_author_is_the_address_in_from() {
    let domain = |content: &str| {
        let author = crate::AuthorReader::default().domain(content.as_bytes());
        author.map(|domain| domain.to_string())
    };
    let from =
        |value: &str| domain(&format!("Subject: x\r\nFrom: {value}\r\n\r\nFrom: x@y.example"));
    assert_eq!(from("Ann <ann@Shop.Example>").unwrap(), "shop.example");
    assert_eq!(from("\"a@b.example\"\r\n <ann@bücher.example>").unwrap(), "xn--bcher-kva.example");
    for odd in [
        "Lee, Ann <ann@shop.example>",
        "Team: Ann <ann@shop.example>;",
        "ann (not bob@other.example) @ shop.example",
        "bob@other.example <ann@shop.example>",
        "=?utf-8?q?bob=40other.example=2C?= <ann@shop.example>",
        "<@other.example:ann@shop.example>",
    ] {
        assert_eq!(from(odd).as_deref(), Some("shop.example"), "{odd}");
    }
    // Ingest accepts none of these.
    for nobody in ["nobody", "", "a@shop.example, b@other.example", "Ann <>"] {
        assert_eq!(from(nobody), None, "{nobody}");
    }
}
