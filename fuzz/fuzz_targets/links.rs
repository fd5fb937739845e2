//! HTML whose links are tracked.
#![no_main]

libfuzzer_sys::fuzz_target!(|octets: &[u8]| tracking::fuzz(octets));
