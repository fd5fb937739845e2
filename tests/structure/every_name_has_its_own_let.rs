//! `let (a, b) = (x, y);` makes the reader pair names and values by counting. Clippy has no lint for it.

use crate::sources::all_rust_files;

#[test]
fn no_let_takes_apart_a_tuple_that_it_builds() -> anyhow::Result<()> {
    let tuples = regex::Regex::new(r"(?m)^ *let \([\w, ]+\) =\s+\([^;]*,[^;]*\);$")?;
    let mut found = Vec::new();
    for file in all_rust_files()? {
        let text = std::fs::read_to_string(&file)?;
        let statements = tuples.find_iter(&text).map(|statement| statement.as_str().trim());
        found.extend(statements.map(|statement| format!("{}: {statement}", file.display())));
    }
    assert!(found.is_empty(), "write one `let` for each name: {found:#?}");
    Ok(())
}
