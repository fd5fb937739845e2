//! Requests to other vendors' APIs.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| dialects::fuzz_requests(input));
