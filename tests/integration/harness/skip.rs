//! Applies the rule for skipped tests, which is the script `tests/harness/skip`.

use std::process::Command;

/// Reports a test that cannot run for lack of `name`. Panics unless such a test may be skipped.
pub(crate) fn skip(name: &str, reason: &str) {
    let rule = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/skip");
    let status = Command::new(rule).args([name, reason]).status().expect("the script starts");
    assert!(status.success(), "{reason}, and TEST_MAY_SKIP does not name {name}");
}
