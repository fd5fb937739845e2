//! What strangers write to return paths.
#![no_main]

use std::sync::LazyLock;
use std::time::Duration;

use model::Timestamp;
use tokens::{Keys, Purpose, Token};

static KEYS: LazyLock<Keys> = LazyLock::new(|| Keys::new(&[1; 32], &[[2; 32]]));

libfuzzer_sys::fuzz_target!(|octets: &[u8]| {
    let text = String::from_utf8_lossy(octets);
    for purpose in [Purpose::ReturnPath, Purpose::HeaderField, Purpose::Unsubscribe] {
        let checked = Token::check(&text, purpose, &KEYS, Timestamp::UNIX_EPOCH, Duration::MAX);
        assert!(checked.is_err(), "forged: {text}");
    }
});
