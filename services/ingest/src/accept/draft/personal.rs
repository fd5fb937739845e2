//! A message with values, tags and header fields for each recipient (ADR 75).
//!
//! The body is one [`Template`] for all. A recipient's job has only its values, and the header fields that differ.
//!
//! Invariant: each copy is built once at the door, so a worker meets no value that it cannot fill in. It is built again
//! for its job and not kept, because all copies together can be a thousand times the size of their request.

mod copy;
mod form;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use access::refusal::violations::Violations;
use api::v1::Personalization;
use bytes::Bytes;
use model::Address;
use tracking::Rewriter;

pub(super) use self::copy::OwnCopy;
pub(super) use self::form::Form;
use crate::accept::recipients::RequestedRecipients;
use crate::config::Config;
use crate::content::summary::short_line;
use crate::content::template::Template;

/// The most bytes that values may add to the body of a copy. A worker does not reserve memory for them.
const GROWTH_LIMIT: usize = 512 << 10;

/// The checked personalizations of a message.
#[derive(Debug)]
pub(crate) struct Personal {
    form: Form,
    /// The message with its placeholders, and without any recipient's values.
    submitted: Bytes,
    readers: HashMap<Address, Reader>,
}

/// A recipient whose copy is valid.
#[derive(Debug)]
pub(super) struct Reader {
    given: Personalization,
    /// The beginning of its subject, if subjects differ.
    pub(super) subject: Option<String>,
    /// The bytes that its header fields and values add to the template.
    pub(super) added_bytes: usize,
}

/// The recipients of a message, before and after their personalizations are checked.
pub(super) type Recipients<'a> = (&'a mut Vec<Address>, &'a mut RequestedRecipients);

impl Personal {
    /// Checks the copy of each recipient, and refuses those whose copy is invalid. `composed` is the message that was
    /// built from the parts that `form` has left.
    pub(super) fn check(
        mut form: Form,
        composed: Vec<u8>,
        tags: &BTreeMap<String, String>,
        (addresses, requested): Recipients<'_>,
        config: &Config,
        violations: &mut Violations,
    ) -> (Self, Template) {
        let mut given = std::mem::take(&mut form.personalizations);
        let submitted = form.without_varying_fields(composed).into();
        let mut personal = Self { form, submitted, readers: HashMap::new() };
        let template = personal.template(None);
        if personal.form.has_blanks && template.variables.is_empty() {
            let problem = "make the body a file or sign it, so its placeholders cannot be filled in; remove \
                           Content-Disposition or ARC-Message-Signature";
            violations.add("parts.headers", problem);
        }
        let room = (config.max_message_size.0 as usize).saturating_sub(template.size);
        let add = |index: usize, address: &Address| {
            personal.add(address, std::mem::take(&mut given[index]), tags, (&template, room))
        };
        requested.retain(addresses, add, violations);
        (personal, template)
    }

    /// Adds a recipient if its copy is valid, and adds at most `room` bytes to the template. The error says what is wrong.
    fn add(
        &mut self,
        address: &Address,
        mut given: Personalization,
        tags: &BTreeMap<String, String>,
        (template, room): (&Template, usize),
    ) -> Result<(), String> {
        given.to.clear();
        if let Some(first) = self.readers.get(address) {
            let problem = "is listed again with other contents; send this copy in another call";
            return if first.given == given { Ok(()) } else { Err(problem.to_owned()) };
        }
        let mut violations = Violations::default();
        let copy = OwnCopy::build(&self.form, &given, tags, &template.variables, &mut violations);
        let sizes = template.variables.iter().zip(&copy.values).map(|(variable, value)| variable.size(value));
        let growth: usize = sizes.sum();
        let added_bytes = growth + copy.fields.len();
        if growth > GROWTH_LIMIT {
            let problem = format!(
                "add {growth} bytes to the message, more than {GROWTH_LIMIT}; shorten them, or use them less often"
            );
            violations.add("values", problem);
        } else if added_bytes > room {
            let problem = "make the message larger than this server allows (ingest.max_message_size); shorten them";
            violations.add("values", problem);
        }
        violations.finish(Some(())).map_err(|refusal| refusal.message().to_owned())?;
        let subject = copy.subject.as_deref().map(short_line);
        self.readers.insert(address.clone(), Reader { given, subject, added_bytes });
        Ok(())
    }

    /// The body to store. A `rewriter` adds tracking. The variables are the same with it and without.
    pub(crate) fn template(&self, rewriter: Option<Rewriter>) -> Template {
        let Form { placeholders, unescaped, .. } = &self.form;
        let message = self.form.without_varying_subject(&self.submitted);
        Template::cut(message, placeholders, unescaped, rewriter)
    }

    /// The message with its placeholders.
    pub(super) fn submitted(&self) -> &Bytes {
        &self.submitted
    }

    pub(super) fn reader(&self, address: &Address) -> Option<&Reader> {
        self.readers.get(address)
    }

    /// The most bytes that any recipient adds to the template.
    pub(crate) fn most_added_bytes(&self) -> usize {
        self.readers.values().map(|reader| reader.added_bytes).max().unwrap_or_default()
    }

    /// The parts of a recipient's copy that are its own. `tags` are those of the message.
    pub(super) fn copy(
        &self,
        address: &Address,
        tags: &BTreeMap<String, String>,
        template: &Template,
    ) -> Option<OwnCopy> {
        let (given, checked) = (&self.reader(address)?.given, &mut Violations::default());
        Some(OwnCopy::build(&self.form, given, tags, &template.variables, checked))
    }
}
