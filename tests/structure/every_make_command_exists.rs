//! Every `make` command in the docs, comments, errors and scripts names a target, and a choice, of the Makefile.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sources::entries;
use crate::workspace::{checkout, read};

/// Folders that programs fill.
const UNTRACKED: [&str; 4] = ["node_modules", "postrider-data", "fuzz/corpus", "fuzz/artifacts"];

#[test]
fn every_make_command_in_a_text_exists() -> anyhow::Result<()> {
    let makefile = read("Makefile")?;
    let described = makefile.lines().filter(|line| line.contains(" ## "));
    let rules: BTreeSet<&str> =
        described.filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let mut count = 0;
    let mut unknown = Vec::new();
    for folder in [".", ".ci", ".github"] {
        for file in files(&checkout(folder))? {
            // Pictures and other binary files have no commands.
            let Ok(text) = std::fs::read_to_string(&file) else { continue };
            let named = rules_in(&text, text.starts_with("#!/usr/bin/env bash"));
            count += named.len();
            let missing = named.iter().filter(|rule| !rules.contains(rule.as_str()));
            unknown.extend(missing.map(|rule| format!("{}: {rule}", file.display())));
        }
    }
    assert!(count > 100, "only {count} commands were found");
    assert!(unknown.is_empty(), "the Makefile has no such rules: {unknown:#?}");
    Ok(())
}

#[test]
fn an_unknown_choice_fails_and_lists_the_known_ones() -> anyhow::Result<()> {
    for (target, choice) in [("bench", "WHAT=smtp"), ("interop", "WHAT=peers")] {
        let mut make = Command::new("make");
        let output = make.current_dir(checkout(".")).args([target, "WHAT=typo"]).output()?;
        let error = String::from_utf8(output.stderr)?;
        assert!(!output.status.success(), "{error}");
        assert!(error.contains("WHAT=typo") && error.contains(choice), "{error}");
    }
    Ok(())
}

fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in entries(folder)? {
        if !entry.is_dir() {
            found.push(entry);
        } else if !UNTRACKED.iter().any(|folder| entry.ends_with(folder)) {
            found.extend(files(&entry)?);
        }
    }
    Ok(found)
}

/// The rules that the commands in `text` run. A command is between backticks, in a block of shell code, in a step
/// of a workflow, in the reason of an ignored test, or anywhere in a script.
fn rules_in(text: &str, mut is_shell: bool) -> Vec<String> {
    let mut commands = Vec::new();
    for line in text.lines().map(str::trim) {
        if line.starts_with("```") {
            is_shell = matches!(line, "```sh" | "```console");
        } else if is_shell && !line.starts_with('#') {
            commands.extend(line.split([';', '"', '&', '|']));
        } else if line.starts_with("- run: ") || line.starts_with("#[ignore") {
            commands.extend(line.split([':', '"']));
        }
        commands.extend(line.split('`').skip(1).step_by(2));
    }
    commands.into_iter().filter_map(rule_of).collect()
}

/// The rule that a command runs, such as `bench/smtp`. `None` if it runs another program.
fn rule_of(command: &str) -> Option<String> {
    let words = command.split_whitespace();
    let mut words = words.skip_while(|word| word.contains('=') || matches!(*word, "then" | "$"));
    words.next().filter(|program| *program == "make")?;
    let target = words.next()?;
    Some(match words.find_map(|word| word.strip_prefix("WHAT=")) {
        Some(choice) => format!("{target}/{choice}"),
        None => target.to_owned(),
    })
}
