//! DNS records from a file that can change while the simulator runs.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::txt::Parser;
use parking_lot::Mutex;

/// A zone file (RFC 1035 section 5), read again whenever it has changed.
#[derive(Debug)]
pub(crate) struct ZoneFile {
    path: PathBuf,
    last: Mutex<Read>,
}

#[derive(Debug, Default)]
struct Read {
    version: Option<(SystemTime, u64)>,
    records: HashMap<String, Vec<RData>>,
}

impl ZoneFile {
    /// The file need not be there yet.
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), last: Mutex::default() }
    }

    /// The records of this type at `name`, in lower case; `None` where the file does not have the name.
    pub(crate) fn look_up(&self, name: &str, kind: RecordType) -> Option<Vec<RData>> {
        let mut last = self.last.lock();
        let version =
            std::fs::metadata(&self.path).and_then(|file| Ok((file.modified()?, file.len()))).ok();
        if version != last.version {
            match read(&self.path) {
                Ok(records) => last.records = records,
                // The file may be half written.
                Err(error) => tracing::warn!(
                    error = format!("{error:#}"),
                    "zone file not read, keeping what was in it"
                ),
            }
            last.version = version;
        }
        let records = last.records.get(name)?.iter();
        Some(records.filter(|data| data.record_type() == kind).cloned().collect())
    }
}

fn read(path: &Path) -> anyhow::Result<HashMap<String, Vec<RData>>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    let parser = Parser::new(text, None, Some(Name::root()));
    let (_, sets) =
        parser.parse().with_context(|| format!("read {} as a zone file", path.display()))?;
    let mut records: HashMap<String, Vec<RData>> = HashMap::new();
    for (key, set) in sets {
        let name = key.name().to_string().to_ascii_lowercase();
        let data = set.records_without_rrsigs().map(|record| record.data.clone());
        let known = records.entry(name.trim_end_matches('.').to_owned());
        known.or_default().extend(data);
    }
    Ok(records)
}
