//! Reader and classifier on bounces in the form that each server gives them.

use classify::Classifier;
use reports::{Action, Kind, Recipient};

const SAMPLES: &str = include_str!("samples.txt");

/// "ann@example.com userunknown hard"
fn judged(recipient: &Recipient, classifier: &Classifier) -> String {
    let found = classifier.diagnose_report(&recipient.said, recipient.status, None);
    let is_hard = found.suppresses && recipient.action == Action::Failed;
    let hard = if is_hard { "hard" } else { "soft" };
    format!("{} {} {hard}", recipient.address, found.reason.name())
}

#[test]
fn each_servers_bounces_are_read() {
    let classifier = Classifier::builtin();
    let mut wrong = Vec::new();
    for sample in SAMPLES.split("=== ").skip(1) {
        let (title, mail) = sample.split_once('\n').unwrap();
        let (name, expected) = title.split_once(" | ").unwrap();
        let read = match reports::read(mail.as_bytes()).kind {
            Kind::Delivery(recipients) => {
                let judged = recipients.iter().map(|found| judged(found, &classifier));
                judged.collect::<Vec<_>>().join(", ")
            }
            other => format!("{other:?}"),
        };
        if read != expected {
            wrong.push(format!("{name}: expected {expected}\n    read {read}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
