//! A folder of source files is short enough to read at a glance, and modules have one style.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::sources::{all_rust_files, entries};

/// The maximum number of entries in a folder. `x.rs` and `x/` count as one.
const MAX_ENTRIES: usize = 20;

#[test]
fn no_folder_of_source_files_has_more_than_20_entries() -> anyhow::Result<()> {
    let files = all_rust_files()?;
    let folders: BTreeSet<_> = files.iter().filter_map(|file| file.parent()).collect();
    let mut crowded = Vec::new();
    for folder in folders {
        let module = |entry: PathBuf| match entry.extension() {
            Some(extension) if extension == "rs" => entry.with_extension(""),
            _ => entry,
        };
        let modules: BTreeSet<_> = entries(folder)?.into_iter().map(module).collect();
        if modules.len() > MAX_ENTRIES {
            crowded.push((folder, modules.len()));
        }
    }
    assert!(crowded.is_empty(), "split these folders: {crowded:#?}");
    Ok(())
}

#[test]
fn there_is_no_mod_rs() -> anyhow::Result<()> {
    let mut files = all_rust_files()?;
    files.retain(|file| file.ends_with("mod.rs"));
    assert!(files.is_empty(), "use x.rs beside x/ for {files:#?}");
    Ok(())
}
