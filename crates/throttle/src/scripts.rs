//! The Lua scripts for Redis, with typed arguments and results.

use std::time::Duration;

use fair_queue::RoundRobin;
use model::{Class, Tenant};
use redis::{Script, ScriptInvocation};

use crate::lease::LeaseTerms;

/// All scripts. redis-rs calls them by hash, and loads them if Redis does not have them.
#[derive(Debug)]
pub(crate) struct Scripts {
    admit: Script,
    beat: Script,
    swap: Script,
    refused: Script,
}

/// The arguments that `admit.lua` and `beat.lua` take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) epoch_key: &'a str,
    pub(crate) remembered_epoch: &'a str,
    pub(crate) proposed_epoch: &'a str,
    pub(crate) slot_ttl: Duration,
}

/// A request to `admit.lua`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AdmitRequest<'a> {
    pub(crate) rate_key: &'a str,
    pub(crate) slots_key: &'a str,
    pub(crate) slot: Option<SlotRequest<'a>>,
    pub(crate) tokens: Option<TokenRequest>,
    /// The last user count that this worker received. `None` if it needs no refresh.
    pub(crate) known_users: Option<i32>,
}

/// A request for a slot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SlotRequest<'a> {
    pub(crate) member: &'a str,
    pub(crate) connections: u32,
    /// Whether the slot replaces one that this worker released recently.
    pub(crate) replaces: bool,
    /// Whether this worker has no slot of the path.
    pub(crate) is_first: bool,
    /// The key of the slots that are set aside at the MX host.
    pub(crate) aside_key: &'a str,
    /// Distinguishes the waiter from the others of this worker.
    pub(crate) waiter: usize,
}

/// A request for tokens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TokenRequest {
    pub(crate) terms: LeaseTerms,
    pub(crate) wanted: u32,
    /// The class of the mail that needs them.
    pub(crate) class: Class,
}

/// Whether a heartbeat is the first after an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BeatKind {
    AfterOutage,
    Regular,
}

/// The verdict, the tokens granted, the wait in microseconds, the epoch, the user count, and in how many
/// workers each tenant waits. See `admit.lua`.
pub(crate) type AdmitReply = (u8, u32, u64, String, i32, Vec<u64>);

/// The number of live workers, the epoch, the cell's state, and for each slot whether its path must
/// yield one. See `beat.lua`.
pub(crate) type BeatReply = (u32, String, u8, Vec<bool>);

/// What `admit.lua` decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Granted {
        tokens: u32,
    },
    RateLimited {
        wait: Duration,
    },
    ConnectionsInUse {
        wait: Duration,
    },
    SlowMxHost,
    /// The worker takes tokens from its local share for `time`. A requested slot is granted.
    UseShare {
        time: Duration,
    },
}

impl Decision {
    /// Returns `None` for an unknown verdict.
    pub(crate) fn read((verdict, tokens, wait, ..): &AdmitReply) -> Option<Self> {
        let wait = Duration::from_micros(*wait);
        match verdict {
            0 => Some(Self::Granted { tokens: *tokens }),
            1 => Some(Self::RateLimited { wait }),
            2 => Some(Self::ConnectionsInUse { wait }),
            3 => Some(Self::UseShare { time: wait }),
            4 => Some(Self::SlowMxHost),
            _ => None,
        }
    }
}

impl Scripts {
    pub(crate) fn new() -> Self {
        Self {
            admit: Script::new(concat!(
                include_str!("scripts/epoch.lua"),
                include_str!("scripts/admit.lua")
            )),
            beat: Script::new(concat!(
                include_str!("scripts/epoch.lua"),
                include_str!("scripts/beat.lua")
            )),
            swap: Script::new(include_str!("scripts/swap.lua")),
            refused: Script::new(include_str!("scripts/refused.lua")),
        }
    }

    /// Stores `state` as `version`. Without a state, it only reads.
    pub(crate) fn swap(
        &self,
        key: &str,
        version: u64,
        state: Option<Vec<u8>>,
    ) -> ScriptInvocation<'_> {
        let mut call = self.swap.key(key);
        call.arg(version).arg(state.unwrap_or_default());
        call
    }

    /// Frees the slot `member`, whose connection was refused.
    pub(crate) fn refused(
        &self,
        slots_key: &str,
        aside_key: &str,
        member: &str,
    ) -> ScriptInvocation<'_> {
        let mut call = self.refused.key(slots_key);
        call.key(aside_key).arg(member);
        call
    }

    /// Builds `request`. `tenants` compete for its tokens in this worker.
    pub(crate) fn admit(
        &self,
        caller: Caller<'_>,
        request: &AdmitRequest<'_>,
        tenants: &[Option<Tenant>],
    ) -> ScriptInvocation<'_> {
        let mut call = self.admit.key(caller.epoch_key);
        call.key(request.rate_key).key(request.slots_key);
        caller.add_arguments(&mut call);
        let slot = request.slot.unwrap_or(SlotRequest {
            member: "",
            connections: 0,
            replaces: false,
            is_first: false,
            aside_key: request.slots_key,
            waiter: 0,
        });
        call.key(slot.aside_key);
        call.arg(slot.member).arg(slot.connections);
        match request.tokens {
            Some(TokenRequest { terms, wanted, .. }) => call
                .arg(u64::try_from(terms.interval.as_nanos()).unwrap_or(u64::MAX))
                .arg(terms.capacity)
                .arg(wanted)
                .arg((wanted / 2).max(1)),
            None => call.arg(0).arg(0).arg(0).arg(0),
        };
        call.arg(u8::from(slot.replaces)).arg(u8::from(slot.is_first));
        let class = request.tokens.map(|tokens| tokens.class);
        let known_users = request.known_users.map(|users| users.to_string());
        call.arg(class.map_or("", Class::as_str))
            .arg(RoundRobin::PRIORITY)
            .arg(known_users.unwrap_or_default())
            .arg(slot.waiter);
        // Mail of unknown tenants counts as one more tenant.
        let names = tenants.iter().map(|tenant| tenant.as_ref().map_or("?", Tenant::as_str));
        call.arg(Vec::from_iter(names).join(" "));
        call
    }

    /// Builds a heartbeat of `worker`. Each of `slots` is a Redis key and a member.
    pub(crate) fn beat<'s>(
        &self,
        caller: Caller<'_>,
        workers_key: &str,
        worker: &str,
        beat_kind: BeatKind,
        slots: impl Iterator<Item = (&'s str, &'s str)>,
    ) -> ScriptInvocation<'_> {
        let mut call = self.beat.key(caller.epoch_key);
        call.key(workers_key);
        caller.add_arguments(&mut call);
        call.arg(worker).arg(match beat_kind {
            BeatKind::AfterOutage => 1,
            BeatKind::Regular => 0,
        });
        for (key, member) in slots {
            call.key(key).arg(member);
        }
        call
    }
}

impl Caller<'_> {
    fn add_arguments(&self, call: &mut ScriptInvocation<'_>) {
        let slot_ttl = u64::try_from(self.slot_ttl.as_micros()).unwrap_or(u64::MAX);
        call.arg(self.remembered_epoch).arg(self.proposed_epoch).arg(slot_ttl);
    }
}
