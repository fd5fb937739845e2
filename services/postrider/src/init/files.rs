//! A file of the installation: what it should contain, what it contains now, and who may read it.

use std::fs::Permissions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::Refusal;

/// Who may read a file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Access {
    /// Only the user who runs `init`.
    Operator,
    /// Only the user of the services, by id.
    Service(u32),
    Everybody,
}

/// A planned file. It has no `Debug`, because it may hold a secret.
pub(super) struct File {
    pub(super) path: PathBuf,
    /// The planned content, without the last line feed.
    pub(super) text: String,
    existing: Option<String>,
    access: Access,
}

impl File {
    /// A file that should contain `text`.
    pub(super) fn new(path: PathBuf, access: Access, text: &str) -> anyhow::Result<Self> {
        Ok(Self { existing: read(&path)?, text: text.trim().to_owned(), path, access })
    }

    /// A file that is written whatever it contains now.
    pub(super) fn fresh(path: PathBuf, access: Access, text: &str) -> Self {
        Self { existing: None, text: text.trim().to_owned(), path, access }
    }

    /// A file that keeps its content. It gets `initial` only if it has none.
    pub(super) fn secret(path: PathBuf, access: Access, initial: &str) -> anyhow::Result<Self> {
        let mut file = Self::new(path, access, initial)?;
        if let Some(existing) = &file.existing {
            file.text.clone_from(existing);
        }
        Ok(file)
    }

    pub(super) fn is_new(&self) -> bool {
        self.existing.is_none()
    }

    /// Whether writing would replace other content.
    pub(super) fn differs(&self) -> bool {
        self.existing.as_ref().is_some_and(|old| *old != self.text)
    }

    /// Writes the file unless it is up to date. Returns "created", "replaced" or "kept".
    pub(super) fn write(&self) -> anyhow::Result<&'static str> {
        let action = match (self.is_new(), self.differs()) {
            (true, _) => "created",
            (false, true) => "replaced",
            (false, false) => return Ok("kept"),
        };
        write_atomically(&self.path, self.access, format!("{}\n", self.text).as_bytes())?;
        Ok(action)
    }

    /// A problem with the mode or owner of a kept file, such as a secret that was restored from a backup.
    pub(super) fn access_warning(&self) -> Option<String> {
        let found = std::fs::metadata(&self.path).ok()?;
        let path = self.path.display();
        let give = |uid| format!("sudo chown {uid} {path} && ");
        let (problem, chown) = match self.access {
            Access::Operator if found.mode() & 0o004 != 0 => ("every user can", String::new()),
            Access::Service(uid) if found.mode() & 0o004 != 0 => ("every user can", give(uid)),
            Access::Service(uid) if found.uid() != uid && found.mode() & 0o040 == 0 => {
                ("the services cannot", give(uid))
            }
            _ => return None,
        };
        Some(format!("{problem} read {path}; run: {chown}sudo chmod 600 {path}"))
    }
}

/// The file appears complete and with its final owner, or not at all.
pub(super) fn write_atomically(path: &Path, access: Access, content: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let dir = path.parent().unwrap_or(Path::new("/"));
        let mut temporary = tempfile::NamedTempFile::new_in(dir)?;
        temporary.write_all(content)?;
        let (mode, owner) = match access {
            Access::Operator => (0o600, None),
            Access::Service(uid) => (0o600, Some(uid)),
            Access::Everybody => (0o644, None),
        };
        let file = temporary.as_file();
        fchown(file, owner, None)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        temporary.persist(path)?;
        std::fs::File::open(dir)?.sync_all()
    };
    write().with_context(|| format!("write {}", path.display()))
}

/// Refuses a plan that would replace the content of a file.
pub(super) fn refuse_changes(files: &[File]) -> anyhow::Result<()> {
    let changed = files.iter().filter(|file| file.differs());
    let changed: String = changed.map(|file| format!("  {}\n", file.path.display())).collect();
    ensure!(
        changed.is_empty(),
        Refusal(format!(
            "no file was written, because these exist with other content:\n{changed}\
             To replace them, and lose your edits in them, add --overwrite. Secrets are kept."
        ))
    );
    Ok(())
}

/// The trimmed content of a file; `None` if it is missing or empty. An unreadable file is an error, or it would be
/// replaced.
pub(super) fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
    }
}
