//! Compresses the first events of a job into one value (ADR 56).
//!
//! The events of a job share much text: with each other, with the job's ids, and with other jobs.
//! So they are compressed together, by LZ4 with a dictionary. The value is a version byte, the
//! uncompressed size, and the block. The block consists of length-prefixed fields and values.

use bytes::{Buf as _, BufMut as _, Bytes};
use lz4_flex::block::{compress_with_dict, decompress_with_dict};
use model::{JobId, Tenant};

use super::encoding::Fields;
use crate::RedisStateError;

/// Events up to this attempt are early. Each kind of event occurs once in an attempt, so this limits the value's size.
pub(super) const LAST_ATTEMPT: u32 = 3;

const VERSION: u8 = 1;
/// The maximum compression ratio of LZ4. A value that claims more is damaged, and is rejected
/// before allocation.
const MAX_RATIO: usize = 255;
/// Text that many events have. Stored values refer to it, so any change needs a new [`VERSION`].
const COMMON_TEXT: &[u8] = b"\
    @gmail.com@yahoo.com@outlook.com@hotmail.com@icloud.com gmail-smtp-in.l.google.com aspmx.l.google.com \
    .mail.protection.outlook.com .olc.protection.outlook.com .am0.yahoodns.net microsoft - gsmtp \
    Queued mail for delivery [InternalId= Hostname= Ok: queued as Message accepted for delivery try again later \
    TLSv1_2 TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 TLS_ECDHE_ECDSA_WITH_ TLS13_CHACHA20_POLY1305_SHA256 \
    the certificate is not for this host \x08\xfa\x01\x12\x052.0.0\x1a \
    :25\x22\x07default\x2a\x20TLSv1_3 TLS13_AES_256_GCM_SHA384\x32\x27the certificate's issuer is not trusted\
    \0\0\0\x0b:1:deferred\0\0\0\x0a:1:bounced\0\0\0\x0b:0:accepted\0\0\0\x0c:1:delivered\0\0\0\x01m\0\0\0\x10";

/// Compresses the `fields` of `job` into one value.
pub(super) fn pack(tenant: &Tenant, job: JobId, fields: &Fields) -> Vec<u8> {
    let mut plain = Vec::new();
    // The message's id goes first, because LZ4 does not compress the end of a block.
    for part in fields.iter().rev().flat_map(|(field, value)| [field, value]) {
        plain.put_u32(part.len() as u32);
        plain.put_slice(part);
    }
    let mut value = vec![VERSION];
    value.put_u32(plain.len() as u32);
    value.extend(compress_with_dict(&plain, &dictionary(tenant, job)));
    value
}

/// Decompresses the `value` of `job` into its fields.
pub(super) fn unpack(tenant: &Tenant, job: JobId, value: &[u8]) -> Result<Fields, RedisStateError> {
    let read = || {
        let (size, block) = value.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let size = (u32::from_be_bytes(*size) as usize).min(block.len() * MAX_RATIO);
        let plain = decompress_with_dict(block, size, &dictionary(tenant, job));
        let mut plain = Bytes::from(plain.ok()?);
        let mut fields = Fields::new();
        while !plain.is_empty() {
            fields.insert(next_part(&mut plain)?, next_part(&mut plain)?);
        }
        Some(fields)
    };
    read().ok_or(RedisStateError::Unreadable("a timeline cannot be decompressed"))
}

fn next_part(plain: &mut Bytes) -> Option<Bytes> {
    let length = plain.try_get_u32().ok()? as usize;
    (length <= plain.len()).then(|| plain.split_to(length))
}

/// The id of a message differs from that of its first job only in the last bit, so one id serves for both.
fn dictionary(tenant: &Tenant, job: JobId) -> Vec<u8> {
    let own = format!("{tenant}{job}");
    [COMMON_TEXT, job.as_bytes(), own.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_value_stays_readable() {
        let tenant = "acme".parse().unwrap();
        let job = JobId::from_bytes([7; 16]);
        let fields = Fields::from([(
            ":1:delivered".into(),
            format!("{job} acme - gsmtp, ann@gmail.com, at last").into(),
        )]);
        let stored = b"\x01\0\0\0]\x0fQ\0\0\x14I \0\x06.\0\x06\n\0\x04\x02\0T acme\x1a\x02V, ann\xe1\x02\x90, at last";
        assert_eq!(unpack(&tenant, job, stored).unwrap(), fields);
    }

    #[test]
    fn a_damaged_value_is_refused() {
        let tenant = "acme".parse().unwrap();
        let job = JobId::fresh();
        let fields = Fields::from([(":1:delivered".into(), format!("{job} by acme").into())]);
        let value = pack(&tenant, job, &fields);
        assert_eq!(unpack(&tenant, job, &value).unwrap(), fields);
        let other_version = [&[VERSION + 1], &value[1..]].concat();
        for damaged in [&value[..value.len() - 1], &value[..3], &other_version] {
            assert!(unpack(&tenant, job, damaged).is_err());
        }
    }
}
