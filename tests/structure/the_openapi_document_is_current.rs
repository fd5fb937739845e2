//! The committed OpenAPI document is the one that ingest serves.

use crate::workspace::read;

#[test]
fn the_openapi_document_is_current() -> anyhow::Result<()> {
    let is_current = read(xtask::OPENAPI)? == xtask::openapi();
    assert!(is_current, "{} is out of date: run `make generate`", xtask::OPENAPI);
    Ok(())
}
