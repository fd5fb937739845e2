//! The rows of the table: each hidden limit, and how its figures are counted.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use mailsim::config::{HiddenWindow, RawHiddenLimit, RawProvider};
use mailsim::ledger::{Entry, Outcome};
use model::Timestamp;

use super::SENDERS;

/// The seconds at the start that do not count for connections and for the other tenant.
const LEARNING: f64 = 10.0;

/// A hidden limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Row {
    /// 200/s, halved for the second third of the run.
    Changing,
    /// The same, with 1 % of attempts refused at random.
    Noisy,
    /// 100 in any second, and closed for 5 s after an excess.
    Closing,
    /// 1,000 in each 10 s.
    Window,
    /// 5 connections.
    Connections,
    /// 20/s for one of two sending domains.
    Domain,
}

impl Row {
    /// The hidden limit and the target, in words.
    pub(super) fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Changing => {
                ("200/s, halved and restored (worst second half of a phase)", "85 %, 2 %")
            }
            Self::Noisy => ("the same, with 1 % of attempts refused at random", "80 %, 3 %"),
            Self::Closing => ("100/s, closed for 5 s after an excess", "55 %, 2 %"),
            Self::Window => ("1,000 in each 10 s", "75 %, 3 %"),
            Self::Connections => ("5 connections", "4, 1"),
            Self::Domain => ("one sending domain limited", "90 %"),
        }
    }

    /// The messages per second that each tenant submits.
    pub(super) fn offered(self) -> &'static [usize] {
        match self {
            Self::Changing | Self::Noisy => &[240],
            Self::Closing | Self::Window => &[140],
            Self::Connections => &[60],
            Self::Domain => &[60, 60],
        }
    }

    /// The simulated provider, for a run of this `time`.
    pub(super) fn provider(self, name: &str, time: Duration) -> RawProvider {
        let limit = RawHiddenLimit::default();
        let provider = tests::provider(name);
        let changing = RawHiddenLimit {
            messages: 200,
            halved_every: Some(format!("{}ms", (time / 3).as_millis())),
            ..limit.clone()
        };
        let limit = match self {
            Self::Changing => changing,
            Self::Noisy => RawHiddenLimit { refused_at_random: 0.01, ..changing },
            Self::Closing => RawHiddenLimit {
                window: HiddenWindow::Sliding,
                closed_for: Some("5s".into()),
                ..limit
            },
            Self::Window => RawHiddenLimit {
                messages: 1000,
                per: "10s".into(),
                window: HiddenWindow::Fixed,
                ..limit
            },
            Self::Domain => {
                RawHiddenLimit { messages: 20, sender_domain: Some(SENDERS[0].into()), ..limit }
            }
            Self::Connections => {
                return RawProvider {
                    max_connections: Some(5),
                    latency: "50ms".into(),
                    ..provider
                };
            }
        };
        RawProvider { hidden_limits: vec![limit], ..provider }
    }

    /// The figures of a run of this `time`.
    pub(super) fn figures(self, observed: &Observed<'_>, time: Duration) -> String {
        let time = time.as_secs_f64();
        let (used, refused) = match self {
            Self::Changing | Self::Noisy => {
                let phases = [(1.0, 200.0), (3.0, 100.0), (5.0, 200.0)];
                let halves = phases.map(|(sixth, limit)| {
                    observed.shares("", sixth * time / 6.0..(sixth + 1.0) * time / 6.0, limit)
                });
                halves
                    .into_iter()
                    .fold((f64::MAX, 0.0), |worst, half| (half.0.min(worst.0), half.1.max(worst.1)))
            }
            Self::Closing | Self::Window => observed.shares("", 0.0..time, 100.0),
            Self::Connections => return observed.connections(LEARNING..time),
            Self::Domain => {
                let (kept, _) = observed.shares("globex", LEARNING..time, self.offered()[1] as f64);
                let (used, refused) = observed.shares("acme", LEARNING..time, 20.0);
                return format!(
                    "the other tenant keeps {kept:.0} % (the domain: {used:.0} % used, {refused:.1} % refused)"
                );
            }
        };
        format!("{used:.0} % used, {refused:.1} % refused")
    }
}

/// What one provider has seen, in seconds since its first attempt.
pub(super) struct Observed<'a> {
    attempts: Vec<(f64, &'a Entry)>,
    turned_away: Vec<f64>,
}

impl<'a> Observed<'a> {
    /// `None` if there was no attempt.
    pub(super) fn new(
        entries: impl Iterator<Item = &'a Entry> + Clone,
        turned_away: Vec<Timestamp>,
    ) -> Option<Self> {
        let first = entries.clone().next()?.time;
        let since = |time: Timestamp| time.duration_since(first).as_secs_f64();
        Some(Self {
            attempts: entries.map(|entry| (since(entry.time), entry)).collect(),
            turned_away: turned_away.into_iter().map(since).collect(),
        })
    }

    /// The per cent of `limit` that recipients with this `prefix` used, and the per cent of attempts that were refused.
    fn shares(&self, prefix: &str, time: Range<f64>, limit: f64) -> (f64, f64) {
        let attempts = self.attempts.iter();
        let attempts =
            attempts.filter(|(at, entry)| time.contains(at) && entry.recipient.starts_with(prefix));
        let all = attempts.clone().count() as f64;
        let accepted =
            attempts.filter(|(_, entry)| entry.outcome == Outcome::Accepted).count() as f64;
        (
            100.0 * accepted / (limit * (time.end - time.start)),
            100.0 * (all - accepted) / all.max(1.0),
        )
    }

    /// A connection counts as in use from its first message to its last.
    fn connections(&self, time: Range<f64>) -> String {
        let mut sessions: HashMap<&str, Range<f64>> = HashMap::new();
        for (at, entry) in self.attempts.iter().filter(|(at, _)| time.contains(at)) {
            sessions.entry(&entry.session).or_insert(*at..*at).end = *at;
        }
        let in_use = sessions.values().map(|span| span.end - span.start).sum::<f64>()
            / (time.end - time.start);
        let late: Vec<f64> =
            self.turned_away.iter().copied().filter(|at| time.contains(at)).collect();
        let within =
            |from: &f64| late.iter().filter(|at| (*from..from + 10.0).contains(at)).count();
        let most = late.iter().map(within).max().unwrap_or(0);
        format!("{in_use:.1} in use, at most {most} refused in 10 s ({} in all)", late.len())
    }
}
