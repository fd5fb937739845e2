//! Waits for incidents in the list of problems, and in the operator's notices.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use mail_parser::MessageParser;
use postrider::config::RawConfig;
use tempfile::TempDir;
use tests::{Api, PATIENCE, Receiver, eventually};

/// The beginning of a problem's id, and words of its cause.
pub(super) type Incident = (&'static str, &'static str);

/// The first word about a problem that begins, and about one that ends.
pub(super) const BEGAN: &[&str] = &["Critical", "Warning"];
pub(super) const ENDED: &[&str] = &["Resolved"];
/// A check has its rounds, a notice waits for others, and an end for a return of its cause.
const NOTICE_TIME: Duration = PATIENCE.saturating_add(Duration::from_secs(180));

/// Waits until `api` sees exactly these problems.
pub(super) async fn lists(api: &Api, expected: &[Incident]) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let listed = eventually("the list is right", NOTICE_TIME, async || {
        found = api.current_problems().await?;
        let has = |(id, words): &Incident| {
            found
                .iter()
                .any(|problem| problem.id.starts_with(id) && problem.summary.contains(words))
        };
        Ok((found.len() == expected.len() && expected.iter().all(has)).then_some(()))
    })
    .await;
    listed.with_context(|| format!("expected {expected:?}, found {found:#?}"))
}

/// The operator's Slack and mailbox.
pub(super) struct Notices {
    slack: Receiver,
    /// The lines of all messages in Slack so far.
    posted: Vec<String>,
    inbox: TempDir,
}

impl Notices {
    pub(super) async fn start() -> anyhow::Result<Self> {
        Ok(Self {
            slack: Receiver::start().await?,
            posted: Vec::new(),
            inbox: tempfile::tempdir()?,
        })
    }

    /// Makes an installation send its notices here.
    pub(super) fn subscribe(&self, config: &mut RawConfig) {
        config.notices.slack_url = self.slack.url("slack");
        config.notices.contacts = vec!["ops@gmail.example".into()];
        config.mailsim.record = Some(self.inbox.path().to_owned());
    }

    /// Waits until Slack has had each incident in one of these `states`, and fails if it has had one twice.
    pub(super) async fn posted_once(
        &mut self,
        incidents: &[Incident],
        states: &[&str],
    ) -> anyhow::Result<()> {
        told_once(|| Ok(self.posted().to_vec()), incidents, states).await.context("in Slack")
    }

    /// The same for the mailbox.
    pub(super) async fn mailed_once(
        &self,
        incidents: &[Incident],
        states: &[&str],
    ) -> anyhow::Result<()> {
        told_once(|| self.mailed(), incidents, states).await.context("in mail")
    }

    /// The lines of all messages in Slack.
    pub(super) fn posted(&mut self) -> &[String] {
        for hook in self.slack.take("slack") {
            let message = hook.objects().remove(0);
            let text = message["text"].as_str().unwrap_or_default();
            self.posted.extend(text.lines().map(str::to_owned));
        }
        &self.posted
    }

    /// The lines of all notices in the mailbox.
    fn mailed(&self) -> anyhow::Result<Vec<String>> {
        let mut lines = Vec::new();
        for file in std::fs::read_dir(self.inbox.path())? {
            let file = file?;
            if file.path().extension().is_some_and(|it| it == "eml") {
                let content = std::fs::read(file.path())?;
                let mail = MessageParser::default().parse(&content);
                let notice = mail.filter(|mail| mail.header("Auto-Submitted").is_some());
                let text = notice.as_ref().and_then(|notice| notice.body_text(0));
                lines.extend(text.unwrap_or_default().lines().map(str::to_owned));
            }
        }
        Ok(lines)
    }
}

async fn told_once(
    mut read: impl FnMut() -> anyhow::Result<Vec<String>>,
    incidents: &[Incident],
    states: &[&str],
) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    let told = eventually("each incident is told", NOTICE_TIME, async || {
        lines = read()?;
        lines.retain(|line| states.iter().any(|state| line.starts_with(state)));
        let count = |words: &str| lines.iter().filter(|line| line.contains(words)).count();
        let counts = Vec::from_iter(incidents.iter().map(|(_, words)| count(words)));
        Ok(Some(counts).filter(|counts| !counts.contains(&0)))
    })
    .await;
    let counts = told.with_context(|| format!("{incidents:?} in {lines:#?}"))?;
    ensure!(counts.iter().all(|count| *count == 1), "{counts:?} of {incidents:?} in {lines:#?}");
    Ok(())
}
