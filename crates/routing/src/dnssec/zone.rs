//! A signed zone with its trusted keys, and what its signatures prove (RFC 4035 section 5.3). Has no I/O.
//!
//! Invariant: a record counts only if its owner is in the zone, and one of the zone's keys has signed it.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use hickory_resolver::proto::dnssec::Verifier as _;
use hickory_resolver::proto::dnssec::rdata::{DNSKEY, DNSSECRData, RRSIG};
use hickory_resolver::proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_resolver::proto::serialize::binary::BinDecodable as _;
use model::Timestamp;

use super::client::Response;
use super::denial::{Denial, Denials};

/// The most signatures that are verified for one response. Honest ones need a few (CVE-2023-50387).
const MAX_VERIFICATIONS: u32 = 16;
/// How far a signer's clock may be ahead of ours, in seconds.
const MAX_CLOCK_SKEW: u32 = 300;
/// The longest time for which anything validated is cached.
const MAX_TTL: Duration = Duration::from_secs(3600);

/// What a zone says about one name and type.
#[derive(Debug)]
pub(super) enum Proven {
    /// At least one record.
    Records(Vec<RData>),
    /// The name stands for another one, by CNAME or DNAME.
    Alias(Name),
    Denied(Denial),
}

/// A zone whose keys are trusted.
#[derive(Debug)]
pub(super) struct Zone {
    apex: Name,
    /// Each key with its tag.
    keys: Vec<(u16, DNSKEY)>,
}

/// The records of one name and type, with a valid signature.
struct Signed {
    records: Vec<RData>,
    /// If they come from a wildcard: the name below the wildcard's parent, which must not exist.
    next_closer: Option<Name>,
}

/// The validation of one response.
struct Check<'a> {
    zone: &'a Zone,
    /// The time as signatures have it (RFC 4034 section 3.1.5).
    now: u32,
    verifications: Cell<u32>,
    /// How long all that was verified stays valid.
    ttl: Cell<Duration>,
}

impl Zone {
    /// The zone at `apex`, if a key that `is_trusted` has signed the keys in `response`. Also returns their TTL.
    pub(super) fn enter(
        apex: &Name,
        response: &Response,
        is_trusted: impl Fn(&DNSKEY) -> bool,
        now: Timestamp,
    ) -> Result<(Self, Duration), &'static str> {
        let mut entry = Self::of(apex, rrset(&response.answers, apex, RecordType::DNSKEY));
        entry.keys.retain(|(_, key)| is_trusted(key));
        if entry.keys.is_empty() {
            return Err("the answer has no key that the parent zone or a trust anchor names");
        }
        let check = Check::new(&entry, now);
        check.signed(&response.answers, apex, RecordType::DNSKEY)?;
        let zone = Self::of(apex, rrset(&response.answers, apex, RecordType::DNSKEY));
        Ok((zone, check.ttl.get()))
    }

    fn of(apex: &Name, records: Vec<Record>) -> Self {
        let keys = records.into_iter().filter_map(|record| match record.data {
            RData::DNSSEC(DNSSECRData::DNSKEY(key)) if key.zone_key() && !key.revoke() => {
                Some((key.calculate_key_tag().ok()?, key))
            }
            _ => None,
        });
        Self {
            apex: apex.clone(),
            keys: keys.collect(),
        }
    }

    /// What `response` proves about `name`, and for how long. Ignores the records about an alias's target.
    pub(super) fn prove(
        &self,
        name: &Name,
        kind: RecordType,
        response: &Response,
        now: Timestamp,
    ) -> Result<(Proven, Duration), &'static str> {
        let check = Check::new(self, now);
        let proven = check.prove(name, kind, response)?;
        Ok((proven, check.ttl.get()))
    }
}

impl<'a> Check<'a> {
    fn new(zone: &'a Zone, now: Timestamp) -> Self {
        Self {
            zone,
            now: now.as_second() as u32,
            verifications: Cell::new(0),
            ttl: Cell::new(MAX_TTL),
        }
    }

    fn prove(
        &self,
        name: &Name,
        kind: RecordType,
        response: &Response,
    ) -> Result<Proven, &'static str> {
        let answers = &response.answers;
        let is_above = |record: &&Record| {
            record.record_type() == RecordType::DNAME
                && record.name.zone_of(name)
                && record.name != *name
        };
        if let Some(dname) = answers.iter().find(is_above) {
            return self
                .substitute(answers, &dname.name, name)
                .map(Proven::Alias);
        }
        let is_answered = |kind: &RecordType| !rrset(answers, name, *kind).is_empty();
        let Some(kind) = [kind, RecordType::CNAME].into_iter().find(is_answered) else {
            let denial = self.denials(response).deny(name, kind);
            return denial
                .map(Proven::Denied)
                .ok_or("the answer has no valid proof that there are none");
        };
        let signed = self.signed(answers, name, kind)?;
        if let Some(next_closer) = &signed.next_closer {
            // RFC 4035 section 5.3.4: otherwise a wildcard could replace the records of a name that exists.
            match self.denials(response).absence(next_closer) {
                Some(Denial::NoName) => {}
                Some(Denial::Unsigned) => return Ok(Proven::Denied(Denial::Unsigned)),
                Some(Denial::NoData) | None => return Err("the wildcard has no valid proof"),
            }
        }
        Ok(match signed.records.as_slice() {
            [RData::CNAME(target), ..] => Proven::Alias(target.0.clone()),
            _ => Proven::Records(signed.records),
        })
    }

    /// Replaces `owner` in `name` with the target of its DNAME record. The CNAME beside it has no signature (RFC 6672).
    fn substitute(
        &self,
        answers: &[Record],
        owner: &Name,
        name: &Name,
    ) -> Result<Name, &'static str> {
        let signed = self.signed(answers, owner, RecordType::DNAME)?;
        let (None, [RData::Unknown { rdata, .. }]) =
            (&signed.next_closer, signed.records.as_slice())
        else {
            return Err("the DNAME record is not valid");
        };
        let prefix = name.iter().take(name.iter().count() - owner.iter().count());
        let target = Name::from_bytes(&rdata.anything).ok();
        let replaced =
            target.and_then(|target| Name::from_labels(prefix.chain(target.iter())).ok());
        replaced.ok_or("the DNAME record leads to no valid name")
    }

    /// The NSEC and NSEC3 records in `response` that the zone has signed.
    fn denials(&self, response: &Response) -> Denials<'a> {
        let (records, mut denials) = (&response.authorities, Denials::of(&self.zone.apex));
        let owners: BTreeSet<(&Name, RecordType)> = records
            .iter()
            .map(|record| (&record.name, record.record_type()))
            .filter(|(_, kind)| matches!(kind, RecordType::NSEC | RecordType::NSEC3))
            .collect();
        for (owner, kind) in owners {
            if let Ok(signed) = self.signed(records, owner, kind)
                && signed.next_closer.is_none()
            {
                for data in signed.records {
                    denials.add(owner, data);
                }
            }
        }
        denials
    }

    /// The records of `owner` and `kind` in `section`, if one of their signatures is valid.
    fn signed(
        &self,
        section: &[Record],
        owner: &Name,
        kind: RecordType,
    ) -> Result<Signed, &'static str> {
        let (records, mut problem) = (rrset(section, owner, kind), "the answer has no signature");
        let apex = &self.zone.apex;
        for record in section
            .iter()
            .filter(|record| record.name == *owner && apex.zone_of(owner))
        {
            let RData::DNSSEC(DNSSECRData::RRSIG(signature)) = &record.data else {
                continue;
            };
            let input = signature.input();
            let has_labels = (apex.num_labels()..=owner.num_labels()).contains(&input.num_labels);
            if input.type_covered != kind || input.signer_name != *apex || !has_labels {
                continue;
            }
            let Some(seconds_left) = self.seconds_left(signature) else {
                problem = "the signature has expired or is not valid yet";
                continue;
            };
            if !self.verifies(owner, signature, &records) {
                problem = "the signature is not valid";
                continue;
            }
            let ttl = record.ttl.min(input.original_ttl).min(seconds_left);
            self.ttl
                .set(self.ttl.get().min(Duration::from_secs(ttl.into())));
            let is_expanded = input.num_labels < owner.num_labels();
            return Ok(Signed {
                records: records.into_iter().map(|record| record.data).collect(),
                next_closer: is_expanded.then(|| owner.trim_to(usize::from(input.num_labels) + 1)),
            });
        }
        Err(problem)
    }

    /// `None` outside of the signature's period. The times are serial numbers (RFC 1982).
    fn seconds_left(&self, signature: &RRSIG) -> Option<u32> {
        let since = |later: u32, earlier: u32| {
            Some(later.wrapping_sub(earlier)).filter(|time| *time < 1 << 31)
        };
        let input = signature.input();
        since(
            self.now.wrapping_add(MAX_CLOCK_SKEW),
            input.sig_inception.get(),
        )?;
        since(input.sig_expiration.get(), self.now)
    }

    fn verifies(&self, owner: &Name, signature: &RRSIG, records: &[Record]) -> bool {
        let input = signature.input();
        self.zone.keys.iter().any(|(tag, key)| {
            (*tag, key.algorithm()) == (input.key_tag, input.algorithm)
                && self.verifications.replace(self.verifications.get() + 1) < MAX_VERIFICATIONS
                && key
                    .verify_rrsig(owner, DNSClass::IN, signature, records.iter())
                    .is_ok()
        })
    }
}

/// The records of `owner` and `kind`, such that they sort in canonical order (RFC 4034 section 6).
fn rrset(section: &[Record], owner: &Name, kind: RecordType) -> Vec<Record> {
    let wanted = section.iter().filter(|record| {
        record.record_type() == kind && record.dns_class == DNSClass::IN && record.name == *owner
    });
    let canonical = |record: &Record| {
        let mut data = record.data.clone();
        match &mut data {
            RData::MX(mx) => mx.exchange = mx.exchange.to_lowercase(),
            // The library keeps a DNAME's target as bytes. No length of a label is a capital letter.
            RData::Unknown { rdata, .. } => rdata.anything.make_ascii_lowercase(),
            _ => {}
        }
        Record::from_rdata(owner.clone(), 0, data)
    };
    let mut records: Vec<Record> = wanted.map(canonical).collect();
    records.sort();
    records.dedup();
    records
}
