//! `fuzz/fuzz_targets/canonical.rs` compiles ingest's module `raw` without the rest of ingest, and CI does not build it.

use crate::workspace::read;

#[test]
fn raw_imports_nothing_else_of_ingest() -> anyhow::Result<()> {
    let text = read("services/ingest/src/content/raw.rs")?;
    let is_outside = |line: &&str| line.contains("use super::") || line.contains("use crate::");
    let imports: Vec<&str> = text.lines().filter(is_outside).collect();
    assert!(imports.is_empty(), "the fuzz target `canonical` does not have {imports:?}");
    Ok(())
}
