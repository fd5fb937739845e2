//! Sends the requests of `postrider webhook test`. They bypass the outbox, so the caller gets the result at once.

use std::collections::HashSet;
use std::sync::Arc;

use api::StoredWebhook;
use api::v1::WebhookAttempt;
use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use prost::Message as _;
use queue::Request;
use runtime::Tasks;

use super::body;
use super::client::{Client, ClientSettings};

/// The maximum number of running tests of one tenant. A test outlasts its caller and its webhook.
const MAX_TESTS: usize = 16;

/// Runs each test in its own task, and one at a time for each webhook's name.
pub(super) async fn answer(
    tests: impl Stream<Item = Request>,
    settings: Arc<ClientSettings>,
    tasks: Tasks,
) {
    let running = Arc::<Mutex<HashSet<String>>>::default();
    let mut tests = std::pin::pin!(tests);
    while let Some(test) = tests.next().await {
        let settings = Arc::clone(&settings);
        let running = Arc::clone(&running);
        tasks.spawn("test a webhook", async move {
            let attempt = run(&test, &settings, &running).await;
            let attempt = attempt.unwrap_or_else(|error| WebhookAttempt {
                detail: error.to_string(),
                ..WebhookAttempt::default()
            });
            test.answer(attempt.encode_to_vec().into()).await;
        });
    }
}

async fn run(
    test: &Request,
    settings: &Arc<ClientSettings>,
    running: &Mutex<HashSet<String>>,
) -> anyhow::Result<WebhookAttempt> {
    let webhook = StoredWebhook::decode(test.payload.clone())?;
    let client = Client::new(settings)?;
    begin(&mut running.lock(), &webhook)?;
    let posted = client.post(&webhook, &body::test_request(&webhook, settings.clock.now())).await;
    running.lock().remove(&webhook.key());
    Ok(posted.attempt)
}

/// Adds the webhook's key to those of the `running` tests, or refuses.
fn begin(running: &mut HashSet<String>, webhook: &StoredWebhook) -> anyhow::Result<()> {
    let prefix = api::webhook_prefix(Some(&webhook.tenant));
    let own = running.iter().filter(|key| key.starts_with(&prefix));
    anyhow::ensure!(
        own.count() < MAX_TESTS,
        "{MAX_TESTS} tests of this tenant are running; wait for their results"
    );
    anyhow::ensure!(
        running.insert(webhook.key()),
        "another test of this webhook is running; wait for its result"
    );
    Ok(())
}
