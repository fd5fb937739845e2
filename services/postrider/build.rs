//! Sets `POSTRIDER_VERSION` to the package's version and its commit: "0.1.0 (c28e8d53)".
//!
//! The commit comes from `POSTRIDER_COMMIT`, or else from git. Without both, the version stands alone.

#![allow(clippy::disallowed_methods, reason = "a build script gets its input from the environment")]

use std::path::Path;
use std::process::Command;

const ROOT: &str = "../..";

fn main() {
    println!("cargo::rerun-if-env-changed=POSTRIDER_COMMIT");
    let given = std::env::var("POSTRIDER_COMMIT").ok();
    let version = env!("CARGO_PKG_VERSION");
    match given.filter(|commit| !commit.is_empty()).or_else(commit) {
        Some(commit) => println!("cargo::rustc-env=POSTRIDER_VERSION={version} ({commit})"),
        None => println!("cargo::rustc-env=POSTRIDER_VERSION={version}"),
    }
}

/// Returns the current commit, and has Cargo run this script again when it changes.
fn commit() -> Option<String> {
    // A source archive may have been unpacked inside another project's repository.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    // The reflog covers a branch that is packed, and so has no file.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let file = Path::new(ROOT).join(git(&["rev-parse", "--git-path", name])?);
        // Cargo treats a missing file as changed in every build.
        if file.exists() {
            println!("cargo::rerun-if-changed={}", file.display());
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).args(args).output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
