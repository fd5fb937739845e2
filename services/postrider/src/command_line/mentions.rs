//! Tests that every `postrider` command and flag that is mentioned in errors, pages, runbooks and docs exists.

use std::path::Path;

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory as _, value_parser};

use super::Cli;

const FOLDERS: [&str; 7] = ["crates", "deploy", "docs", "helm", "proto", "services", "xtask"];
const EXTENSIONS: [&str; 8] = ["html", "md", "proto", "rs", "toml", "tpl", "txt", "yaml"];
/// Tests may name wrong commands.
const SKIPPED: [&str; 3] = ["tests", "tests.rs", "mentions.rs"];
/// After these, "postrider" is a user, a Helm release, an image, a folder or a connection.
#[rustfmt::skip]
const NO_COMMAND: [&str; 15] = [
    "install ", "template ", "upgrade ", "helm test ", "-u ", "-o ", "--owner ", "--username ", "exec ", "another ", ".com/", "helm/", "/etc/", "settings, \"",
    "open_connection(\"",
];

/// The arguments of each command in `text`.
fn commands(text: &str, is_rust: bool) -> Vec<Vec<String>> {
    let text = text.replace("\\\\\\n", " ").replace("\\\n", " ");
    let mut found = Vec::new();
    for (at, name) in text.match_indices("postrider ") {
        let before = &text[..at];
        let rest = &text[at + name.len()..];
        if before.ends_with(|c: char| c.is_alphanumeric() || "-_.=".contains(c))
            || !rest.starts_with(|c: char| c.is_ascii_lowercase() || c == '-')
            || NO_COMMAND.iter().any(|words| before.ends_with(words))
        {
            continue;
        }
        let line = match before.chars().last() {
            Some(quote @ ('`' | '\'')) => rest.split(quote).next(),
            _ => rest.split(['\n', '`']).next(),
        };
        // A Rust string literal ends at its quote, and escapes inner quotes with a backslash.
        let line = line.unwrap_or_default().replace("\\\"", "'");
        let line = line.split(|c| is_rust && c == '"').next();
        found.extend(line.and_then(|line| line.split("\\n").next()).map(words));
    }
    found
}

/// Splits as a shell does, up to the end of the command or of its sentence.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        let is_last = letters.peek().is_none_or(|next| next.is_whitespace());
        match (quote, letter) {
            (Some(open), _) if open == letter => quote = None,
            (None, '"' | '\'') if word.is_empty() || word.ends_with('=') => quote = Some(letter),
            (None, '"' | '|' | ';' | '#' | '&' | '>' | '<' | '(' | ')' | ']') => break,
            (None, '.' | ',' | ':') if is_last => break,
            (None, ' ' | '\n') => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words.retain(|word| !["", "//", "///", "//!"].contains(&word.as_str()));
    words
}

fn is_placeholder(word: &str) -> bool {
    let is_name = |part: &str| part.len() > 1 && part.chars().all(|c| c.is_ascii_uppercase());
    word.contains(['{', '$', '…']) || word.split(['-', '_', '=', ':']).any(is_name)
}

fn with_any_values(command: Command) -> Command {
    let command = command.mut_args(|flag| {
        if flag.get_action().takes_values() {
            flag.value_parser(value_parser!(String))
        } else {
            flag
        }
    });
    command.mut_subcommands(with_any_values)
}

/// The parser's error. A text may name only the beginning of a command, and may have placeholders.
fn problem(words: &[String]) -> Option<String> {
    let command = if words.iter().any(|word| is_placeholder(word)) {
        with_any_values(Cli::command())
    } else {
        Cli::command()
    };
    let line = std::iter::once("postrider").chain(words.iter().map(String::as_str));
    let error = command.try_get_matches_from(line).err()?;
    let about = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let is_fine = match error.kind() {
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelp
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::DisplayVersion => true,
        ErrorKind::InvalidValue => about(ContextKind::InvalidValue).is_empty(),
        ErrorKind::InvalidSubcommand => is_placeholder(&about(ContextKind::InvalidSubcommand)),
        ErrorKind::UnknownArgument => is_placeholder(&about(ContextKind::InvalidArg)),
        _ => false,
    };
    let text = error.to_string();
    text.lines().next().filter(|_| !is_fine).map(String::from)
}

/// Checks the file at `path`, or all files below it. Returns the number of commands.
fn check(path: &Path, problems: &mut Vec<String>) -> usize {
    if SKIPPED.iter().any(|name| path.ends_with(name)) {
        return 0;
    }
    if let Ok(entries) = path.read_dir() {
        let paths = entries.map(|entry| entry.unwrap().path());
        return paths.map(|path| check(&path, problems)).sum();
    }
    let extension = path.extension().unwrap_or_default();
    if !EXTENSIONS.iter().any(|known| extension == *known) {
        return 0;
    }
    let text = std::fs::read_to_string(path).unwrap();
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let commands = commands(text, extension == "rs");
    for words in &commands {
        let place = || format!("{}: postrider {}", path.display(), words.join(" "));
        problems.extend(problem(words).map(|problem| format!("{}: {problem}", place())));
    }
    commands.len()
}

#[test]
fn every_command_in_a_text_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut problems = Vec::new();
    let places = FOLDERS.into_iter().chain(["README.md"]);
    let checked = places.map(|place| check(&root.join(place), &mut problems));
    assert!(checked.sum::<usize>() > 500);
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn wrong_commands_are_found() {
    for (text, is_wrong) in [
        (r#"code("postrider source add")"#, true),
        ("run: postrider domain verify {name} --now; then", true),
        ("`postrider top -o yaml`", true),
        ("run: postrider domain verify {name}; then wait", false),
        ("See `postrider source`, or postrider top.", false),
    ] {
        let mut problems = commands(text, true).into_iter();
        assert_eq!(problems.any(|words| problem(&words).is_some()), is_wrong, "{text}");
    }
}
