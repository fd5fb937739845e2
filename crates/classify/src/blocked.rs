//! Decides whether a rejection is a block, and what it blocks.

use model::EnhancedCode;
use serde::Deserialize;

use crate::rules::plain;
use crate::{Classifier, Reason, Refusal, SmtpStage};

/// The length at which [`model::Reply`] truncates its text.
const MAX_REPLY_TEXT: usize = 512;

/// What a provider blocks, independent of the recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// Our source address: a blocklist, its reputation or its reverse DNS.
    Source,
    /// The sending domain: its reputation, its DNS records or failed authentication.
    SendingDomain,
    /// The content of the message.
    Content,
    /// A policy that the message violates. The reply does not say which, or who has set it.
    Policy,
}

impl Classifier {
    /// What `refusal` blocks. `None` if it is about the recipient, the receiving system or one message.
    ///
    /// A block that does not name its subject is attributed to the narrowest subject that the
    /// server has seen so far.
    pub fn blocked(&self, refusal: &Refusal<'_>) -> Option<Subject> {
        let named = match self.diagnose(refusal).reason {
            Reason::RequirePtr => Subject::Source,
            Reason::AuthFailure | Reason::Rejected => Subject::SendingDomain,
            Reason::SpamDetected | Reason::VirusDetected => Subject::Content,
            Reason::Blocked | Reason::BadReputation => {
                self.subject(refusal).unwrap_or(Subject::Content)
            }
            // At MAIL FROM, a server can only object to the sender.
            Reason::PolicyViolation | Reason::Undefined
                if refusal.stage == Some(SmtpStage::MailFrom) && !refusal.is_temporary() =>
            {
                Subject::SendingDomain
            }
            Reason::PolicyViolation
                if refusal.stage.is_some_and(SmtpStage::knows_the_recipient)
                    && !refusal.is_temporary() =>
            {
                Subject::Policy
            }
            _ => return None,
        };
        Some(match refusal.stage {
            Some(stage) if !stage.is_after_mail_from() => Subject::Source,
            Some(stage) if stage != SmtpStage::EndOfData && named == Subject::Content => {
                Subject::SendingDomain
            }
            Some(_) | None => named,
        })
    }

    /// The subject that the words of `refusal` name.
    pub fn subject(&self, refusal: &Refusal<'_>) -> Option<Subject> {
        self.rules.subject(&plain(refusal))
    }
}

impl Refusal<'_> {
    /// Whether this is a block that none of the provider's customers can have written.
    ///
    /// Microsoft 365 rejects banned senders with 5.7.511 and 5.7.606 to 5.7.649. Its customers'
    /// mail flow rules can use only 5.7.1 and 5.7.900 to 5.7.999.
    pub fn is_providers_own_block(&self) -> bool {
        self.provider.is_some_and(|provider| provider.as_str() == "microsoft365")
            && matches!(self.enhanced, Some(EnhancedCode(5, 7, 511 | 606..=649)))
    }

    /// Whether Gmail itself objects to the sender's authentication or reputation.
    ///
    /// Gmail ends every reply with `gsmtp`, and puts `gcdp` after any text that a Workspace
    /// customer has written. A reply that may have been truncated proves nothing.
    pub fn is_gmails_own_block(&self) -> bool {
        let is_by_gmail = self.provider.is_some_and(|provider| provider.as_str() == "google")
            && self.text.len() < MAX_REPLY_TEXT
            && self.text.ends_with("gsmtp")
            && !self.text.contains("gcdp");
        // Some other replies follow from a customer's settings, such as an IP allowlist.
        let is_about_sender = matches!(self.enhanced, Some(EnhancedCode(_, 7, 23..=32)))
            || ["reputation", "unsolicited"].iter().any(|word| self.text.contains(word));
        is_by_gmail && is_about_sender
    }
}

#[cfg(test)]
mod tests {
    use model::{Provider, Reply};

    use super::*;

    #[test]
    fn a_customer_cannot_imitate_a_block_by_microsoft_365() {
        for (provider, line, expected) in [
            ("microsoft365", "550 5.7.606 Access denied, banned sending IP", true),
            ("microsoft365", "550 5.7.1 550 5.7.606 Access denied, banned sending IP", false),
            ("microsoft365", "550 5.7.900 Access denied, banned sending IP", false),
            ("google", "550 5.7.606 Access denied, banned sending IP", false),
        ] {
            let provider = Provider::new(provider);
            let refusal = Refusal { provider: Some(&provider), ..Refusal::read(line) };
            assert_eq!(refusal.is_providers_own_block(), expected, "{provider} {line}");
        }
    }

    #[test]
    fn a_customer_cannot_imitate_a_block_by_gmail() {
        let padded = format!("{:>MAX_REPLY_TEXT$} - gcdp x1 - gsmtp", "reputation - gsmtp");
        let padded = padded.replacen(' ', "x", 1);
        for (provider, code, text, expected) in [
            ("google", "5.7.1", "Low reputation of the sending IP. x1 - gsmtp", true),
            ("google", "5.7.26", "The sender is unauthenticated. x1 - gsmtp", true),
            ("google", "5.7.1", "Low reputation - gsmtp - gcdp x1 - gsmtp", false),
            ("google", "5.7.1", padded.as_str(), false),
            ("google", "5.7.0", "IP not in whitelist for RCPT domain. x1 - gsmtp", false),
            ("microsoft365", "5.7.1", "Low reputation of the sending IP. x1 - gsmtp", false),
        ] {
            let provider = Provider::new(provider);
            let reply = Reply::new(550, code.parse().ok(), text);
            let refusal = Refusal::from_reply(SmtpStage::EndOfData, &reply, &provider);
            assert_eq!(refusal.is_gmails_own_block(), expected, "{provider} {text}");
        }
    }

    #[test]
    fn a_block_is_about_what_it_names_or_else_the_least_that_the_server_has_seen() {
        use SmtpStage::{EndOfData, Greeting, MailFrom, RcptTo};
        use Subject::{Content, Policy, SendingDomain, Source};

        let classifier = Classifier::builtin();
        for (stage, line, expected) in [
            (RcptTo, "550 5.7.606 Access denied, banned sending IP [192.0.2.1]", Some(Source)),
            (RcptTo, "450 4.7.25 Client host rejected: cannot find your hostname", Some(Source)),
            (RcptTo, "554 Reject due to policy restrictions (IP based)", Some(Source)),
            (EndOfData, "550 5.7.1 Very low reputation of the sending IP address", Some(Source)),
            (EndOfData, "550 5.7.1 Low reputation of the sending domain", Some(SendingDomain)),
            (EndOfData, "550 5.7.26 The sender is unauthenticated", Some(SendingDomain)),
            (RcptTo, "550 invalid DNS MX or A/AAAA resource record", Some(SendingDomain)),
            (EndOfData, "554 5.7.1 Message rejected as spam", Some(Content)),
            (EndOfData, "554 Mail from 192.0.2.1 contains a blacklisted URL", Some(Content)),
            (EndOfData, "550 5.7.1 [192.0.2.1] This message has been blocked", Some(Content)),
            (EndOfData, "554 5.7.1 [CS01] Message rejected due to local policy", Some(Policy)),
            (EndOfData, "554 5.7.9 Message not accepted for policy reasons", Some(Policy)),
            (RcptTo, "550 5.7.1 Access denied", Some(Policy)),
            (RcptTo, "450 4.7.1 Access denied", None),
            (MailFrom, "550 5.7.1 Access denied", Some(SendingDomain)),
            (Greeting, "554 Blocked", Some(Source)),
            (RcptTo, "554 Blocked", Some(SendingDomain)),
            (EndOfData, "554 Blocked", Some(Content)),
            (Greeting, "421 Service not available, closing transmission channel", None),
            (Greeting, "421 4.3.2 Service not available", None),
            (RcptTo, "550 5.1.1 User unknown", None),
            (RcptTo, "552 5.2.2 Mailbox full", None),
            (RcptTo, "450 4.2.0 Client host 192.0.2.1 greylisted", None),
        ] {
            let refusal = Refusal { stage: Some(stage), ..Refusal::read(line) };
            assert_eq!(classifier.blocked(&refusal), expected, "{stage:?} {line}");
        }
    }
}
