//! A relay's answers in a row, with the default retry delays.

use classify::Classifier;
use model::{Provider, Reply};
use smtp::client::Party;

use super::*;
use crate::judge::AttemptResult;
use crate::judge::backoff::Backoff;
use crate::judge::tests::job;

const OK: &str = "250 2.0.0 queued";
const UNKNOWN: &str = "554 5.0.0 Kontingent E17";
const DEAD: &str = "550 5.1.1 User unknown";
const SPAM: &str = "554 5.7.1 Message looks like spam";

/// The tenant and the sender of a job, by its number.
type Author = fn(u8) -> (&'static str, String);

struct Relay {
    judge: Judge,
    answers: RelayReplies,
    stage: SmtpStage,
    now: Timestamp,
    attempts: HashMap<u8, u32>,
    author: Author,
}

impl Relay {
    fn new() -> Self {
        let delays = [60, 300, 900, 1800].map(Duration::from_secs);
        Self {
            judge: Judge {
                classifier: Classifier::builtin(),
                backoff: Backoff::new(delays.into()).unwrap(),
            },
            answers: RelayReplies::default(),
            stage: SmtpStage::RcptTo,
            now: job().accepted_at,
            attempts: HashMap::new(),
            author: |_| ("acme", "shop@a.example".into()),
        }
    }

    /// Answers the next attempt of job `number`. The text differs each time.
    fn says(&mut self, number: u8, line: &str) -> Event {
        self.now += Duration::from_secs(1);
        let attempts = self.attempts.entry(number).or_default();
        let id = format!("01a29e53-3ee2-719a-b181-783ca7a4e0{number:02x}");
        let (tenant, sender) = (self.author)(number);
        let sender: Address = sender.parse().unwrap();
        let job = Job {
            tenant: tenant.parse().unwrap(),
            from_domain: sender.domain().clone(),
            sender: Some(sender),
            id: id.parse().unwrap(),
            recipient_key: RecipientKey::from_bytes([number; 8]),
            attempt: std::mem::replace(attempts, *attempts + 1),
            ..job()
        };
        let text = format!("{} [{id} {}]", &line[10..], self.now);
        let reply = Reply::new(line[..3].parse().unwrap(), line[4..9].parse().ok(), &text);
        let result = match line {
            OK => AttemptResult::Delivered { reply },
            _ => AttemptResult::Refused {
                by: Party::Peer,
                is_second_choice: false,
                stage: self.stage,
                reply,
            },
        };
        let provider = Provider::new("relay.example");
        let mut judgement = self.judge.judge(&job, &provider, result, None, self.now);
        self.answers.review(&self.judge, &job, self.now, &mut judgement);
        judgement.event
    }

    /// How many of these jobs bounce at their next attempt.
    fn bounces(&mut self, numbers: std::ops::Range<u8>, line: &str) -> usize {
        let events = numbers.map(|number| self.says(number, line));
        events.filter(|event| event.kind == EventKind::Bounced).count()
    }
}

#[test]
fn a_refusal_of_every_message_bounces_none_and_blames_nobody() {
    use SmtpStage::{Data, EndOfData, MailFrom, RcptTo};

    let mut relay = Relay::new();
    for stage in [MailFrom, RcptTo, Data, EndOfData] {
        for line in [UNKNOWN, DEAD, SPAM, "554 5.2.2 Mailbox full", "550 5.2.1 Account disabled"] {
            relay.stage = stage;
            relay.answers = RelayReplies::default();
            relay.says(99, OK);
            for number in (0..10).cycle().take(100) {
                let event = relay.says(number, line);
                let class = event.bounce_class.unwrap();
                assert!(
                    event.kind == EventKind::Deferred
                        && matches!(class, BounceClass::Policy | BounceClass::Undetermined)
                        && !event.is_dead_address,
                    "{stage:?} {line}: {event:?}"
                );
            }
        }
    }
}

#[test]
fn a_lone_message_bounces_sooner_if_its_refusal_is_clear() {
    let mut relay = Relay::new();
    let too_large = "552 5.3.4 Message too big";
    relay.stage = SmtpStage::Data;
    for (number, line, expected) in [(1, too_large, 1), (2, DEAD, 2), (3, SPAM, 2), (4, UNKNOWN, 5)]
    {
        let mut events = (0..10).map(|_| relay.says(number, line));
        let last = events.find(|event| event.kind != EventKind::Deferred).unwrap();
        assert_eq!((last.kind, last.attempt), (EventKind::Bounced, expected), "{line}");
        assert_eq!(last.is_dead_address, line == DEAD);
    }
}

#[test]
fn bad_mail_bounces_once_the_relay_takes_other_mail() {
    for line in [DEAD, SPAM] {
        let mut relay = Relay::new();
        assert_eq!(relay.bounces(0..30, line), 0);
        assert_eq!(relay.says(99, OK).kind, EventKind::Delivered);
        assert_eq!(relay.bounces(0..30, line), 30, "{line}");
    }
}

#[test]
fn a_quota_that_is_used_up_again_bounces_nothing() {
    let mut relay = Relay::new();
    for day in 0..3 {
        assert_eq!(relay.bounces(10 * day..40, UNKNOWN), 0, "day {day}");
        relay.now += Duration::from_secs(24 * 3600);
        relay.bounces(10 * day..10 * day + 10, OK);
    }
}

#[test]
fn a_quota_that_lets_single_messages_pass_bounces_nothing() {
    let mut relay = Relay::new();
    assert_eq!(relay.bounces(0..30, UNKNOWN), 0);
    // New mail and the first refused job get the first free places.
    for (passing, waiting) in [(99, 0..30), (98, 0..30), (0, 1..30), (1, 2..30), (2, 3..30)] {
        relay.says(passing, OK);
        assert_eq!(relay.bounces(waiting, UNKNOWN), 0, "after {passing}");
    }
}

#[test]
fn bad_mail_in_unknown_words_bounces_later_if_it_has_looked_like_a_quota() {
    for (count, expected) in [(2, vec![0, 2]), (30, vec![0, 0, 0, 0, 30])] {
        let mut relay = Relay::new();
        for (round, expected) in expected.into_iter().enumerate() {
            assert_eq!(relay.bounces(0..count, UNKNOWN), expected, "{count} in round {round}");
            relay.says(99, OK);
        }
    }
}

#[test]
fn a_refusal_of_one_sender_bounces_none_while_other_mail_passes() {
    let authors: [Author; 4] = [
        |number| (if number < 99 { "acme" } else { "globex" }, "shop@a.example".into()),
        |number| ("acme", format!("{}@a.example", if number < 99 { "news" } else { "shop" })),
        // These two have an envelope sender for each message.
        |number| ("acme", format!("{number}@{}.example", if number < 99 { "a" } else { "b" })),
        |number| (if number < 99 { "acme" } else { "globex" }, format!("{number}@a.example")),
    ];
    for (case, author) in authors.into_iter().enumerate() {
        for line in [UNKNOWN, DEAD, SPAM] {
            let mut relay = Relay { author, ..Relay::new() };
            for number in (0..10).cycle().take(100) {
                let event = relay.says(number, line);
                let is_spared = event.kind == EventKind::Deferred && !event.is_dead_address;
                assert!(is_spared, "case {case}, {line}: {event:?}");
                relay.says(99, OK);
            }
        }
    }
}

#[test]
fn a_refusal_of_one_sender_delays_no_bounce_of_another() {
    let author: Author =
        |number| (if number < 50 { "acme" } else { "globex" }, "shop@a.example".into());
    let mut relay = Relay { author, ..Relay::new() };
    for number in 0..5 {
        relay.says(number, DEAD);
        relay.says(99, OK);
    }
    assert_eq!(relay.bounces(0..5, OK), 0);
    assert_eq!(relay.bounces(50..51, DEAD), 0);
    assert!(relay.says(50, DEAD).is_dead_address);
}
