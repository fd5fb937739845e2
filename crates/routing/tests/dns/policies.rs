//! Real MTA-STS policies give the figures that another program reads from them.

use std::path::Path;

use routing::StsPolicy;
use serde_json::{Value, json};

#[test]
fn real_policies_give_their_figures() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real-policies");
    let expected = std::fs::read_to_string(folder.join("expected.jsonl")).unwrap();
    assert_eq!(expected.lines().count(), 8);
    for line in expected.lines() {
        let expected: Value = serde_json::from_str(line).unwrap();
        let file = expected["file"].as_str().unwrap();
        let parsed = StsPolicy::parse(&std::fs::read(folder.join(file)).unwrap());
        assert_eq!(parsed.is_ok(), expected["valid"], "{file}: {parsed:?}");
        if let Ok(policy) = parsed {
            let mode = format!("{:?}", policy.mode).to_lowercase();
            assert_eq!(
                json!([mode, policy.max_age.as_secs(), policy.mx]),
                json!([expected["mode"], expected["max_age"], expected["mx"]]),
                "{file}"
            );
        }
    }
}
