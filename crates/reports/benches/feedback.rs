//! How many reports one core reads and classifies in a second: `make bench WHAT=feedback`.
//!
//! Measures CPU time, so other processes on the machine have little effect.

use std::time::Duration;

use classify::Classifier;
use reports::Kind;

/// Bounces as servers write them; they are in the tests as well.
const SAMPLES: &str = include_str!("../tests/samples.txt");

/// The size of the original message in a report.
const ORIGINAL: usize = 10_000;

/// The duration of the measurement.
const LENGTH: Duration = Duration::from_secs(5);

/// The CPU time of this process (Linux).
fn used() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/schedstat").expect("Linux tells it");
    let nanoseconds = stat.split(' ').next().unwrap_or_default();
    Duration::from_nanos(nanoseconds.parse().expect("it is a number"))
}

fn main() {
    let classifier = Classifier::builtin();
    let mut mails: Vec<Vec<u8>> = SAMPLES.split("=== ").skip(1).map(as_mail).collect();
    mails.extend((0..mails.len()).map(standard));
    // The first use compiles the rules.
    mails.iter().for_each(|mail| _ = judge(mail, &classifier));
    let started = used();
    let mut read = 0_u32;
    let mut recipients = 0_u32;
    while used() - started < LENGTH {
        for mail in &mails {
            recipients += judge(mail, &classifier);
            read += 1;
        }
    }
    let rate = f64::from(read) / (used() - started).as_secs_f64();
    println!("{rate:.0} reports a second on one core ({recipients} recipients of {read} reports)");
}

fn judge(mail: &[u8], classifier: &Classifier) -> u32 {
    let Kind::Delivery(recipients) = reports::read(mail).kind else {
        return 0;
    };
    let diagnosed =
        recipients.iter().map(|found| classifier.diagnose_report(&found.said, found.status, None));
    u32::try_from(diagnosed.count()).unwrap_or(u32::MAX)
}

fn as_mail(sample: &str) -> Vec<u8> {
    let mail = sample.split_once('\n').map_or("", |(_, mail)| mail);
    [mail.as_bytes(), original().as_bytes()].concat()
}

/// A report by RFC 3464; no two name the same recipient.
fn standard(number: usize) -> Vec<u8> {
    let original = original();
    format!(
        "Return-Path: <>\r\n\
        From: MAILER-DAEMON@mail.example.org (Mail Delivery System)\r\n\
        Subject: Undelivered Mail Returned to Sender\r\n\
        Content-Type: multipart/report; report-type=delivery-status; boundary=b\r\n\r\n\
        --b\r\n\r\nThis is the mail system at host mail.example.org.\r\n\r\n\
        <ann{number}@example.com>: host mx.example.com[192.0.2.1] said: 550 5.1.1 No such user\r\n\
        --b\r\nContent-Type: message/delivery-status\r\n\r\n\
        Reporting-MTA: dns; mail.example.org\r\n\r\n\
        Final-Recipient: rfc822; ann{number}@example.com\r\nAction: failed\r\nStatus: 5.1.1\r\n\
        Diagnostic-Code: smtp; 550 5.1.1 No such user\r\n\r\n\
        --b\r\nContent-Type: message/rfc822\r\n\r\n{original}\r\n--b--\r\n"
    )
    .into_bytes()
}

fn original() -> String {
    let headers = "\r\n\r\nReceived: from localhost\r\nMessage-ID: <1@example.org>\r\nFrom: a@example.org\r\n\r\n";
    let line =
        "All work and no play makes Jack a dull boy, and his mail as long as others' is.\r\n";
    headers.to_owned() + &line.repeat(ORIGINAL / line.len())
}
