//! Writes and reads the entries of a backup, as `backup.proto` describes them.

use std::io::{BufReader, Read, Write};

use anyhow::{Context as _, bail, ensure};
use api::internal::backup_entry::Entry;
use api::internal::{BackupEnd, BackupEntry, BackupHeader};
use prost::Message as _;

/// The newest format that this build reads.
pub(super) const FORMAT: u32 = 1;
/// Far more than any entry has. A damaged length must not exhaust the memory.
const MAX_ENTRY_BYTES: usize = 256 << 20;
const DAMAGED: &str = "the file is damaged, incomplete, or no backup of Postrider; use another one";

/// A backup that is being written.
pub(super) struct Writer<W: Write>(zstd::Encoder<'static, W>);

impl<W: Write> Writer<W> {
    pub(super) fn new(out: W) -> anyhow::Result<Self> {
        let mut encoder = zstd::Encoder::new(out, zstd::DEFAULT_COMPRESSION_LEVEL)?;
        encoder.include_checksum(true)?;
        Ok(Self(encoder))
    }

    pub(super) fn add(&mut self, entry: Entry) -> anyhow::Result<()> {
        let bytes = BackupEntry { entry: Some(entry) }.encode_to_vec();
        let length = u32::try_from(bytes.len())?.to_be_bytes();
        self.0
            .write_all(&length)
            .and_then(|()| self.0.write_all(&bytes))
            .context("write the backup")
    }

    pub(super) fn finish(mut self) -> anyhow::Result<W> {
        self.add(Entry::End(BackupEnd {}))?;
        self.0.finish().context("write the backup")
    }
}

/// A backup that is being read.
pub(super) struct Reader<R: Read> {
    pub(super) header: BackupHeader,
    decoder: zstd::Decoder<'static, BufReader<R>>,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    pub(super) fn new(input: R) -> anyhow::Result<Self> {
        let mut decoder = zstd::Decoder::new(input)?;
        let Entry::Header(header) = read(&mut decoder).context(DAMAGED)? else {
            bail!(DAMAGED);
        };
        ensure!(
            header.format <= FORMAT,
            "Postrider {} has written this backup, and this version cannot read it; install that one",
            header.version
        );
        Ok(Self { header, decoder })
    }

    /// The next entry. `None`: the file has ended, and its checksum is right. Before that, no entry is known to be intact.
    pub(super) fn next_entry(&mut self) -> anyhow::Result<Option<Entry>> {
        match read(&mut self.decoder).context(DAMAGED)? {
            Entry::End(_) => {
                ensure!(self.decoder.read(&mut [0]).context(DAMAGED)? == 0, DAMAGED);
                Ok(None)
            }
            entry => Ok(Some(entry)),
        }
    }
}

fn read(input: &mut impl Read) -> anyhow::Result<Entry> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = usize::try_from(u32::from_be_bytes(length))?;
    ensure!(length <= MAX_ENTRY_BYTES, "an entry is too long");
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    BackupEntry::decode(bytes::Bytes::from(bytes))?.entry.context("an entry is unknown")
}

#[cfg(test)]
mod tests {
    use api::internal::BackupFile;

    use super::*;

    fn entries(file: &[u8]) -> anyhow::Result<Vec<Entry>> {
        let mut reader = Reader::new(file)?;
        std::iter::from_fn(|| reader.next_entry().transpose()).collect()
    }

    #[test]
    fn no_cut_or_changed_file_gives_other_entries() {
        let entry = Entry::File(BackupFile { content: "a secret".into(), ..BackupFile::default() });
        let mut writer = Writer::new(Vec::new()).unwrap();
        writer
            .add(Entry::Header(BackupHeader { format: FORMAT, ..BackupHeader::default() }))
            .unwrap();
        writer.add(entry.clone()).unwrap();
        let file = writer.finish().unwrap();
        let written = vec![entry];
        assert_eq!(entries(&file).unwrap(), written);
        for at in 0..file.len() {
            assert!(entries(&file[..at]).is_err(), "cut at {at}");
            let mut changed = file.clone();
            changed[at] ^= 0x10;
            // A few bits of the frame's own header mean nothing.
            assert!(entries(&changed).ok().is_none_or(|read| read == written), "changed at {at}");
        }
    }
}
