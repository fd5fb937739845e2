//! Classifies refusals in reports, which have several texts and a status code for one recipient.

use model::{EnhancedCode, Provider};

use crate::{Classifier, Diagnosis, Reason, Refusal, SmtpStage};

impl Classifier {
    /// Finds the reason why a recipient's mail was not delivered, from the texts of a report.
    ///
    /// `said` begins with the text of the refusing server. Only this text can suppress the address: the texts after
    /// it come from the reporting server, and some servers call every refusal "user unknown". `status` is the status
    /// of the recipient.
    pub fn diagnose_report(
        &self,
        said: &[String],
        status: Option<EnhancedCode>,
        provider: Option<&Provider>,
    ) -> Diagnosis {
        let stage = said.iter().find_map(|said| SmtpStage::named_in(said));
        let status_alone =
            Refusal { enhanced: status, provider, stage, ..Refusal::without_stage("") };
        let is_certain = !status_alone.is_temporary();
        let mut has_reply = false;
        let mut program = None;
        for text in said {
            let mut refusal = Refusal { provider, stage, ..Refusal::without_stage(text) };
            let is_reply = refusal.code.is_some();
            // The reporting server's status outranks its text, but not another server's reply.
            if !is_reply {
                refusal.enhanced = refusal.enhanced.or(status);
            }
            let found = self.diagnose(&refusal);
            let found =
                Diagnosis { suppresses: found.suppresses && is_certain && !has_reply, ..found };
            match found.reason {
                Reason::Undefined => {}
                // The program's own output follows later.
                Reason::MailerError => program = program.or(Some(found)),
                _ => return found,
            }
            has_reply |= is_reply;
        }
        program.unwrap_or_else(|| {
            let found = self.diagnose(&status_alone);
            Diagnosis { suppresses: found.suppresses && !has_reply, ..found }
        })
    }
}
