//! The MTA-STS policies and records that recipients' domains publish.
#![no_main]

libfuzzer_sys::fuzz_target!(|octets: &[u8]| routing::fuzz_sts_policy(octets));
