//! The simulated parts: the servers that a worker talks to. `edges/kernel.c` has time, randomness and the network.

pub(crate) mod dns;
pub(crate) mod mx_hosts;
pub(crate) mod nats;
pub(crate) mod redis;
pub(crate) mod throttle_redis;
