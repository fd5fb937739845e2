//! The copy in memory knows where each entry is stored.

use std::ops::Range;

use model::{RecipientKey, ShardId, Suppression, SuppressionScope, SuppressionShard};

use super::{acme, day, manual};
use crate::shard::MAX_RECORDS;
use crate::{ENTRY_BYTES, Suppressions};

fn id(number: u32) -> ShardId {
    ShardId { tenant: Some(acme()), number }
}

fn key(number: u64) -> RecipientKey {
    RecipientKey::from_bytes(number.to_be_bytes())
}

fn closed(recipients: Range<u64>) -> SuppressionShard {
    let one = manual(Some(acme()), None);
    let all = recipients.map(|number| Suppression { recipient_key: key(number), ..one.clone() });
    SuppressionShard { suppressions: all.collect(), soft_bounces: Vec::new(), is_closed: true }
}

#[test]
fn an_entry_is_found_until_it_leaves_its_shard() {
    let known = Suppressions::default();
    let place = |number| known.shard_of(Some(&acme()), key(number), &SuppressionScope::All);
    let mut second = closed(3..6);
    second.suppressions[0].removed_at = Some(day(1));
    known.learn(id(0), 1, &closed(0..3));
    known.learn(id(1), 2, &second);
    assert_eq!([2, 3, 6].map(place), [Some(id(0)), Some(id(1)), None]);

    known.learn(id(0), 4, &closed(0..2));
    known.learn(id(0), 3, &closed(0..3));
    assert_eq!([1, 2].map(place), [Some(id(0)), None], "an older revision changes nothing");
    assert_eq!(known.count(), 5);
    assert_eq!(known.shard_of(None, key(1), &SuppressionScope::All), None);
}

#[test]
fn a_recipient_is_found_in_every_mailing_list() {
    let known = Suppressions::default();
    for (number, list) in (0..).zip(["news", "offers"]) {
        let mut shard = closed(0..1);
        shard.suppressions[0].scope = SuppressionScope::List(list.to_owned());
        known.learn(id(number), 1, &shard);
    }
    assert_eq!(known.shards_of(Some(&acme()), key(0)), [id(0), id(1)].into());
}

/// A shard that has changed again arrives after later ones.
#[test]
fn a_list_is_open_at_its_first_gap() {
    let known = Suppressions::default();
    known.learn(id(1), 2, &closed(1..2));
    assert_eq!(known.open_shard(Some(&acme())), id(0));
    known.learn(id(0), 3, &closed(0..1));
    assert_eq!(known.open_shard(Some(&acme())), id(2));
}

#[test]
fn no_page_token_leads_to_the_list_of_another_tenant() {
    let known = Suppressions::default();
    let ids =
        ["_all.0", "aaa.0", "acme.0", "acme.1", "zzz.0"].map(|id| ShardId::parse(id).unwrap());
    ids.iter().for_each(|id| known.learn(id.clone(), 1, &closed(0..1)));
    let from = |start| known.newest(Some(&acme()), Some(start), 9);
    assert_eq!(
        ids.each_ref().map(from),
        [vec![], vec![], vec![id(0)], vec![id(1), id(0)], vec![id(1), id(0)]]
    );
    assert_eq!(known.newest(None, None, 9).len(), ids.len());
}

#[test]
fn an_entry_takes_the_documented_memory() {
    const SHARDS: u32 = 2000;
    let known = Suppressions::default();
    let size = MAX_RECORDS as u64;
    let measured = allocation_counter::measure(|| {
        for number in 0..SHARDS {
            let first = u64::from(number) * size;
            known.learn(id(number), 1, &closed(first..first + size));
        }
    });
    assert_eq!(known.count(), SHARDS as usize * MAX_RECORDS);
    let each = measured.bytes_current as u64 / known.count() as u64;
    assert!((24..=ENTRY_BYTES).contains(&each), "{each}");
}
