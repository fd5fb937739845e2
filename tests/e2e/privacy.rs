//! People, erasure and the audit trail.

mod changes_and_exports_are_audited;
mod erased_data_stays_erased;
mod erasing_escapes_no_guard;
mod people_get_only_their_roles;

use serde_json::Value;
use tests::{Cluster, Http, PATIENCE, eventually};

use crate::webhooks;

/// A cluster with a database, and the tenants acme and globex.
fn setup() -> tests::Setup {
    webhooks::setup().tenant("globex").with_postgres()
}

/// Creates an API key, and returns its secret.
async fn create_key(cluster: &Cluster, name_and_flags: &str) -> anyhow::Result<String> {
    let command = format!("key create {name_and_flags}");
    Ok(cluster.administer(&command).await?.trim().to_owned())
}

/// Repeats a GET request until its answer `is_complete`.
async fn wait_for(
    http: &Http,
    path: &str,
    is_complete: impl Fn(&Value) -> bool,
) -> anyhow::Result<Value> {
    let route = format!("GET {path}");
    eventually(&route, PATIENCE, async || {
        Ok(http.call(&route, &Value::Null).await.ok().filter(&is_complete))
    })
    .await
}

/// Whether a database dump has `text`, also inside bytes, which it shows in hexadecimal.
fn dump_has(dump: &str, text: &str) -> bool {
    let hex: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    dump.contains(text) || dump.contains(&hex)
}
