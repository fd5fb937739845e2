//! Inside the three large packages, each top-level module uses only the modules listed for it here.
//!
//! Each table starts at the bottom. To add an arrow, check that it points to an earlier row.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;

use crate::sources::rust_files;
use crate::workspace::checkout;

/// Each module, and the modules that it may use.
type Arrows = &'static [(&'static str, &'static str)];

#[rustfmt::skip]
const INGEST: Arrows = &[
    ("config",      ""),
    ("problems",    ""),
    ("status_code", ""),
    ("metrics",     "problems status_code"),
    ("content",     ""),
    ("certificate", "config metrics"),
    ("accept",      "config problems metrics content"),
    ("grpc",        "config problems status_code content accept"),
    ("http",        "metrics content accept grpc"),
    ("audit",       "status_code grpc"),
    ("public_port", "grpc"),
    ("smtp",        "config problems content certificate accept"),
    ("bounce_mail", "content accept"),
    ("system_mail", "accept"),
    ("service",     "config problems metrics certificate accept grpc http audit public_port smtp bounce_mail system_mail"),
];

#[rustfmt::skip]
const DELIVERY: Arrows = &[
    ("cache",      ""),
    ("judge",      "cache"),
    ("config",     "judge"),
    ("window",     ""),
    ("job",        "cache judge window"),
    ("message",    "cache judge"),
    ("limiter",    "config job"),
    ("connect",    "cache judge config"),
    ("sources",    "cache judge config connect"),
    ("metrics",    "job sources"),
    ("policy",     "cache config connect sources metrics"),
    ("site",       "config window job sources"),
    ("settle",     "cache judge job metrics"),
    ("session",    "cache judge job message connect site settle limiter"),
    ("sites",      "judge config job sources metrics connect site session limiter"),
    ("pull",       "cache judge config window job sources policy settle sites"),
    ("inspect",    "job sources metrics connect site settle sites pull limiter"),
    ("problems",   "sources settle pull limiter"),
    ("service",    "judge config window job message connect sources metrics policy site settle session sites pull inspect problems limiter"),
];

/// Two arrows point to a later row: `checks` and `cluster` add methods to `Queue`.
#[rustfmt::skip]
const QUEUE: Arrows = &[
    ("error",    ""),
    ("lanes",    ""),
    ("settings", "lanes"),
    ("nats",     "error settings"),
    ("checks",   "error settings nats queue"),
    ("cluster",  "error settings nats queue"),
    ("jobs",     "error lanes settings nats"),
    ("job_counter", "error lanes nats jobs"),
    ("stores",   "error lanes settings nats checks jobs"),
    ("queue",    "error lanes settings nats checks cluster jobs job_counter stores"),
    ("replicas", "error nats stores queue"),
];

#[test]
fn modules_use_only_what_their_row_allows() -> anyhow::Result<()> {
    let mut forbidden = forbidden_arrows("services/ingest", INGEST)?;
    forbidden.extend(forbidden_arrows("services/delivery", DELIVERY)?);
    forbidden.extend(forbidden_arrows("crates/queue", QUEUE)?);
    assert!(forbidden.is_empty(), "{forbidden:#?}");
    Ok(())
}

#[test]
fn every_form_of_a_path_to_the_root_is_found() {
    let source = "
        use crate::a::A;
        use crate::{
            b::{self, inner},
            c,
        };
        use super::sibling;
        use super::super::{d, e::E};
        /// [`crate::in_a_comment`]
        pub(crate) fn f() { crate::f::call() }
        #[cfg(test)]
        mod tests {
            use super::super::sibling;
            use super::super::super::g;
        }";
    assert_eq!(root_names(source, 2), ["a", "b", "c", "d", "e", "f", "g"]);
    assert_eq!(root_names("use super::a;", 1), ["a"]);
}

fn forbidden_arrows(package: &str, arrows: Arrows) -> anyhow::Result<BTreeSet<String>> {
    let src = checkout(package).join("src");
    let exports = exports(&std::fs::read_to_string(src.join("lib.rs"))?);
    let mut forbidden = BTreeSet::new();
    for file in rust_files(&src)? {
        let path = file.strip_prefix(&src)?.to_string_lossy();
        let from = first_word(&path);
        if from == "lib" {
            continue;
        }
        let row = arrows.iter().find(|(module, _)| *module == from);
        let (_, allowed) = row.with_context(|| format!("add a row for {package}/src/{from}"))?;
        for name in root_names(&std::fs::read_to_string(&file)?, path.split('/').count()) {
            let to = exports.get(&name).unwrap_or(&name);
            if to != from && !allowed.split(' ').any(|module| module == to) {
                forbidden.insert(format!("{package}/src/{path} must not use {to}"));
            }
        }
    }
    Ok(forbidden)
}

/// Maps each type that `lib.rs` re-exports to its top-level module, because `crate::Lane` is a use
/// of `lanes`.
fn exports(lib: &str) -> BTreeMap<String, String> {
    let mut exports = BTreeMap::new();
    for rest in lib.split("\npub use ").skip(1) {
        let path = rest.split(';').next().unwrap_or_default();
        let types = path.split(is_separator);
        for name in types.filter(|word| word.starts_with(char::is_uppercase)) {
            exports.insert(name.to_owned(), first_word(path).to_owned());
        }
    }
    exports
}

/// The names at the crate's root that `source` refers to. `depth` is 1 for `x.rs` and 2 for `x/y.rs`.
fn root_names(source: &str, depth: usize) -> Vec<String> {
    let lines = source.lines().map(str::trim);
    let code: Vec<&str> = lines.filter(|line| !line.starts_with("//")).collect();
    let code = code.join(" ");
    // An inline test module is one level deeper than its file.
    let (code, tests) = code.split_once("mod tests {").unwrap_or((&code, ""));
    let mut names = Vec::new();
    for (text, depth) in [(code, depth), (tests, depth + 1)] {
        let text = text.replace(&"super::".repeat(depth), "crate::");
        names.extend(text.split("crate::").skip(1).flat_map(first_segments));
    }
    names
}

/// The first segment of the path that `text` starts with, or of each path in a group `{a::b, c}`.
fn first_segments(text: &str) -> Vec<String> {
    if !text.starts_with('{') {
        return vec![first_word(text).to_owned()];
    }
    let mut segments = Vec::new();
    let mut nesting = 0;
    for (at, character) in text.char_indices() {
        match character {
            '{' => nesting += 1,
            '}' if nesting == 1 => break,
            '}' => nesting -= 1,
            _ => {}
        }
        if nesting == 1 && matches!(character, '{' | ',') {
            segments.push(first_word(text[at + 1..].trim_start()).to_owned());
        }
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

fn first_word(text: &str) -> &str {
    text.split(is_separator).next().unwrap_or_default()
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
}
