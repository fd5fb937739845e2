//! `make generate`: writes the catalogue of metrics, the dashboards, the alerts, their runbooks and
//! the OpenAPI document into the checkout.

use std::path::Path;

use anyhow::Context as _;

fn main() -> anyhow::Result<()> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for folder in xtask::observe::FOLDERS {
        // Remove files that are no longer generated.
        let _none_yet = std::fs::remove_dir_all(checkout.join(folder));
        std::fs::create_dir_all(checkout.join(folder)).with_context(|| format!("make {folder}"))?;
    }
    for (path, text) in xtask::observe::files() {
        std::fs::write(checkout.join(&path), text).with_context(|| format!("write {path}"))?;
    }
    let openapi = checkout.join(xtask::OPENAPI);
    std::fs::write(openapi, xtask::openapi()).context("write the OpenAPI document")
}
