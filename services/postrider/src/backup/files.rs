//! Finds the files of an installation for a backup.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use api::internal::BackupFile;

use crate::init::ADMIN_KEY;

/// A larger file is no configuration, but perhaps a backup that somebody has put beside it.
const MAX_BYTES: u64 = 1 << 20;

/// The configuration file, the files that it names, and the secret. Also the files beside it, if `init` has filled that
/// directory.
pub(super) fn collect(
    config_file: Option<&Path>,
    secret: Option<&Path>,
) -> anyhow::Result<Vec<BackupFile>> {
    let mut paths = BTreeSet::from_iter(secret.map(std::path::absolute).transpose()?);
    if let Some(file) = config_file.filter(|file| file.is_file()) {
        let text =
            std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        paths.extend(named_in(&text).chain([file.to_owned()]));
        if file.with_file_name(ADMIN_KEY).exists() {
            for entry in std::fs::read_dir(file.with_file_name(""))? {
                paths.insert(entry?.path());
            }
        }
    }
    let found = paths.iter().filter_map(|path| Some((path, path.metadata().ok()?)));
    let small = found.filter(|(_, found)| found.is_file() && found.len() <= MAX_BYTES);
    let files = small.map(|(path, found)| {
        let content = std::fs::read(path);
        let content =
            content.with_context(|| format!("read {} (this needs sudo)", path.display()))?;
        anyhow::Ok(BackupFile {
            path: path.display().to_string(),
            content: content.into(),
            is_public: found.mode() & 0o004 != 0,
            is_for_services: found.uid() != 0 || (found.gid() != 0 && found.mode() & 0o040 != 0),
        })
    });
    files.collect()
}

/// The strings of TOML or JSON that are absolute paths. So a new key that names a file needs no code here.
fn named_in(text: &str) -> impl Iterator<Item = PathBuf> {
    text.split(['"', '\'']).filter(|part| part.starts_with('/')).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_neighbours_of_a_configuration_are_copied_only_from_a_directory_of_init() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let names = || {
            let files = collect(Some(&dir.path().join("postrider.toml")), None).unwrap();
            Vec::from_iter(files.iter().filter_map(|file| file.path.rsplit('/').next())).join(" ")
        };
        write("postrider.toml", &format!("key = \"{}/named\"", dir.path().display()));
        write("named", "");
        write("other", "");
        assert_eq!(names(), "named postrider.toml");
        write(ADMIN_KEY, "");
        assert_eq!(names(), "admin-key named other postrider.toml");
    }
}
