//! Signs a webhook as Mailgun does. The signature covers a time and a token, but not the event.

use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use serde_json::json;

/// The body of one attempt to post `event_data`, which is JSON. Each attempt needs new `random` bytes: Discourse accepts
/// a token once, and only if it has 50 characters.
pub fn signed_body(event_data: &[u8], secret: &str, now: Timestamp, random: [u8; 25]) -> Vec<u8> {
    let timestamp = now.as_second().to_string();
    let token = HEXLOWER.encode(&random);
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let signature = hmac::sign(&key, format!("{timestamp}{token}").as_bytes());
    let signature = HEXLOWER.encode(signature.as_ref());
    let proof = json!({ "timestamp": timestamp, "token": token, "signature": signature });
    let begin = format!(r#"{{"signature":{proof},"event-data":"#);
    [begin.as_bytes(), event_data, b"}"].concat()
}
