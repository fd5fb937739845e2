//! The Rust source files of the checkout.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::workspace::{checkout, members};

/// The entries of `folder`, without hidden ones and build output.
pub(crate) fn entries(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("list {folder:?}"))? {
        let entry = entry?;
        let name = entry.file_name();
        if name != "target" && !name.to_string_lossy().starts_with('.') {
            entries.push(entry.path());
        }
    }
    Ok(entries)
}

/// The `.rs` files in `folder` and below it.
pub(crate) fn rust_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in entries(folder)? {
        if entry.is_dir() {
            files.extend(rust_files(&entry)?);
        } else if entry.extension().is_some_and(|extension| extension == "rs") {
            files.push(entry);
        }
    }
    Ok(files)
}

/// The `.rs` files of all packages.
pub(crate) fn all_rust_files() -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for member in members()? {
        files.extend(rust_files(&checkout(&member.folder))?);
    }
    Ok(files)
}
