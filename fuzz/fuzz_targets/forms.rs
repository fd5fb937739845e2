//! Multipart forms.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| dialects::fuzz_forms(input));
