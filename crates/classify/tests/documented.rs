//! The replies that servers and providers document are understood.

use classify::{Classifier, Refusal};
use model::Provider;

const DOCUMENTED: &str = include_str!("documented.txt");

#[test]
fn what_providers_document_is_understood() {
    let classifier = Classifier::builtin();
    let lines = DOCUMENTED.lines().filter(|line| !line.starts_with('#'));
    let mut wrong = Vec::new();
    for (expected, reply) in lines.filter_map(|line| line.split_once(" | ")) {
        let provider = expected.split(' ').nth(2).map(Provider::new);
        let found =
            classifier.diagnose(&Refusal { provider: provider.as_ref(), ..Refusal::read(reply) });
        let hard = if found.suppresses { "hard" } else { "soft" };
        let read = format!("{} {hard}", found.reason.name());
        if !expected.starts_with(&read) {
            wrong.push(format!("{expected}, not {read}: {reply}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
