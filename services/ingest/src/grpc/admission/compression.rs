//! Decompresses messages, without ever exceeding the maximum size.

use std::io::{self, Read};

use access::refusal::violations::status;
use axum::http::{HeaderMap, HeaderValue};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use tonic::{Code, Status};

use super::body::FRAME_HEADER;

/// The log2 of the largest zstd window: 8 MiB, as RFC 8878 recommends.
const ZSTD_WINDOW: u32 = 23;
/// The supported encodings. The refusal of any other lists them.
const ACCEPTED: &str = "identity,gzip,deflate,zstd";

/// How a client compresses its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Gzip,
    Deflate,
    Zstd,
}

impl Compression {
    /// Reads the header `grpc-encoding`.
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Self>, Status> {
        match headers.get("grpc-encoding").map(HeaderValue::as_bytes) {
            None | Some(b"identity") => Ok(None),
            Some(b"gzip") => Ok(Some(Self::Gzip)),
            Some(b"deflate") => Ok(Some(Self::Deflate)),
            Some(b"zstd") => Ok(Some(Self::Zstd)),
            Some(_) => {
                let problem =
                    "metadata grpc-encoding: unknown compression; use gzip, deflate, zstd or none";
                let mut refused = status(Code::Unimplemented, "COMPRESSION_UNKNOWN", problem);
                let accepted = tonic::metadata::MetadataValue::from_static(ACCEPTED);
                refused.metadata_mut().insert("grpc-accept-encoding", accepted);
                Err(refused)
            }
        }
    }

    /// Unpacks a message, with space for a frame header in front. `None`: it exceeds `limit` bytes.
    pub(super) fn unpack(self, packed: &[u8], limit: usize) -> io::Result<Option<Vec<u8>>> {
        let mut unpacked = vec![0; FRAME_HEADER];
        let read = self.read(packed, limit)?.read_to_end(&mut unpacked)?;
        Ok((read <= limit).then_some(unpacked))
    }

    /// Measures the unpacked size without keeping the data. `None`: it exceeds `limit` bytes.
    pub(super) fn measure(self, packed: &[u8], limit: usize) -> io::Result<Option<usize>> {
        let read = io::copy(&mut self.read(packed, limit)?, &mut io::sink())?;
        Ok(usize::try_from(read).ok().filter(|read| *read <= limit))
    }

    /// A decoder that stops one byte after `limit`.
    fn read(self, packed: &[u8], limit: usize) -> io::Result<io::Take<Box<dyn Read + '_>>> {
        let reader: Box<dyn Read> = match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(packed)),
            Self::Deflate => Box::new(ZlibDecoder::new(packed)),
            Self::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(packed)?;
                decoder.window_log_max(ZSTD_WINDOW)?;
                Box::new(decoder)
            }
        };
        Ok(reader.take(limit as u64 + 1))
    }
}

#[cfg(test)]
mod tests {
    use flate2::write::{GzEncoder, ZlibEncoder};
    use std::io::Write as _;

    use super::*;

    fn pack(compression: Compression, text: &[u8]) -> Vec<u8> {
        let level = flate2::Compression::default();
        match compression {
            Compression::Gzip => {
                let mut encoder = GzEncoder::new(Vec::new(), level);
                encoder.write_all(text).unwrap();
                encoder.finish().unwrap()
            }
            Compression::Deflate => {
                let mut encoder = ZlibEncoder::new(Vec::new(), level);
                encoder.write_all(text).unwrap();
                encoder.finish().unwrap()
            }
            Compression::Zstd => zstd::encode_all(text, 0).unwrap(),
        }
    }

    #[test]
    fn a_message_is_unpacked_and_a_bomb_is_not() {
        let text = vec![b'a'; 1 << 20];
        for compression in [Compression::Gzip, Compression::Deflate, Compression::Zstd] {
            let packed = pack(compression, &text);
            assert!(packed.len() < 4096, "{compression:?}");
            let unpacked = compression.unpack(&packed, text.len()).unwrap().unwrap();
            assert_eq!(unpacked[FRAME_HEADER..], text, "{compression:?}");
            let measured = compression.measure(&packed, text.len()).unwrap();
            assert_eq!(measured, Some(text.len()));
            assert_eq!(compression.unpack(&packed, text.len() - 1).unwrap(), None);
            assert_eq!(compression.measure(&packed, text.len() - 1).unwrap(), None);
            assert!(compression.unpack(b"not packed at all", 100).is_err());
        }
    }
}
