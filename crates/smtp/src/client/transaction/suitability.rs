//! Checks whether the server supports a message before it is sent. Converts the message if that is possible, and
//! otherwise refuses it.

use model::{EnhancedCode, Reply};

use crate::client::{EightBit, Envelope, Party, Refusal, Session, Transaction, Verb};
use crate::mime;

impl Session {
    /// The refusal for `envelope`, if this session cannot carry it.
    pub(crate) fn unsuitable(&self, envelope: &Envelope) -> Option<Refusal> {
        let offered = &self.extensions;
        let facts = envelope.content;
        if envelope.has_utf8_address() && !offered.smtputf8 {
            let text = "the address is not ASCII and the peer does not offer SMTPUTF8";
            return Some(refusal(553, EnhancedCode(5, 6, 7), text));
        }
        if envelope.require_tls && !self.is_verified() {
            let text = "REQUIRETLS: the session is not encrypted for a verified peer";
            return Some(refusal(550, EnhancedCode(5, 7, 10), text));
        }
        if envelope.require_tls && !offered.require_tls {
            let text = "REQUIRETLS: the peer does not offer it";
            return Some(refusal(550, EnhancedCode(5, 7, 30), text));
        }
        if facts.eight_bit && !offered.eight_bit_mime && self.eight_bit == EightBit::Refuse {
            let text = "the content has 8-bit octets and the peer does not offer 8BITMIME";
            return Some(refusal(554, EnhancedCode(5, 6, 3), text));
        }
        let limit = offered.size_limit.filter(|limit| facts.size > *limit)?;
        let text = format!("{} bytes exceed the peer's size limit of {limit}", facts.size);
        Some(refusal(552, EnhancedCode(5, 3, 4), &text))
    }

    /// Whether the content of `envelope` has to be made 7-bit for this peer.
    pub(crate) fn must_reencode(&self, envelope: &Envelope) -> bool {
        let facts = envelope.content;
        self.eight_bit == EightBit::Reencode && facts.eight_bit && !self.extensions.eight_bit_mime
    }

    /// Converts the content to 7 bits, except for raw UTF-8 in headers. Returns `None` if that
    /// would change its meaning. It is then sent unchanged: nearly every server accepts that, and
    /// the others refuse it.
    pub(crate) fn reencode(transaction: &Transaction<'_>) -> Option<Vec<u8>> {
        let whole = transaction.content.chunks().concat();
        match mime::to_seven_bit(&whole) {
            Ok(reencoded) => Some(reencoded.into_owned()),
            Err(obstacle) => {
                tracing::debug!(%obstacle, "content sent with 8 bits to a peer without 8BITMIME");
                None
            }
        }
    }

    fn is_verified(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.verification.is_ok())
    }
}

fn refusal(code: u16, enhanced: EnhancedCode, text: &str) -> Refusal {
    Refusal { verb: Verb::Mail, reply: Reply::new(code, Some(enhanced), text), by: Party::Us }
}
