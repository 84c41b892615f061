//! Which features each kind of build has, as cargo itself resolves them.

use std::collections::BTreeSet;
use std::process::Command;

/// A line for each crate of a build: its name, its version and its features.
fn crates(selection: &str, edges: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p} {f}", "--edges", edges]);
    let output = cargo.args(selection.split(' ')).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Those of the crates that have code for tests. Deliberate bugs are part of `testing`.
fn with_test_code(crates: &BTreeSet<String>) -> Vec<&String> {
    let is_for_tests = |feature| ["testing", "test-util", "test-broker"].contains(&feature);
    crates.iter().filter(|line| line.split([' ', ',']).any(is_for_tests)).collect()
}

#[test]
fn no_release_has_test_code_or_a_deliberate_bug() {
    assert_eq!(with_test_code(&crates("--workspace", "normal,build")), [""; 0]);
    assert!(!with_test_code(&crates("--workspace", "normal,build,dev")).is_empty(), "the search finds what tests have");
}

#[test]
fn beside_this_crate_the_tests_of_one_crate_compile_nothing_again() {
    let edges = "normal,build,dev";
    let (all, alone) = (crates("--workspace", edges), crates("--package quorate-features", edges));
    let missing: Vec<_> = all.difference(&alone).filter(|line| !line.is_empty()).collect();
    assert!(missing.is_empty(), "tests/features/Cargo.toml does not ask for {missing:#?}");
}
