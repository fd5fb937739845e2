//! Which address mail leaves from: relays, sources and pools.

mod a_broken_source_costs_no_attempt;
mod mail_goes_through_a_relay;
mod mail_leaves_from_its_pool;
mod pools_are_managed;
