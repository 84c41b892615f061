//! Which features each kind of build has, as cargo itself resolves them.

use std::collections::BTreeSet;
use std::process::Command;

/// A line for each crate of a build: its name, its version and its features.
fn crates(selection: &str, edges: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p} {f}", "--edges", edges]);
    // Without a target, a crate that build scripts use too is listed once, with the dependencies of only one of its builds.
    cargo.args(["--target", "host-tuple"]);
    let output = cargo.args(selection.split(' ')).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Those of the crates that have code for tests. Deliberate bugs are part of `testing`.
fn with_test_code(crates: &BTreeSet<String>) -> Vec<&String> {
    let is_for_tests = |feature| ["testing", "test-util", "test-broker"].contains(&feature);
    crates.iter().filter(|line| line.split([' ', ',']).any(is_for_tests)).collect()
}

/// Whether the line is that of a package on which nothing depends, or the gap before one.
fn is_root(line: &str) -> bool {
    const ROOTS: [&str; 3] = ["quorate-features ", "quorate-benches ", "quorate-wire-generator "];
    line.is_empty() || ROOTS.iter().any(|root| line.starts_with(root))
}

#[test]
fn no_release_has_test_code_or_a_deliberate_bug() {
    assert_eq!(with_test_code(&crates("--workspace", "normal,build")), [""; 0]);
    assert!(!with_test_code(&crates("--workspace", "normal,build,dev")).is_empty(), "the search finds what tests have");
}

#[test]
fn beside_this_crate_the_tests_of_one_crate_compile_nothing_again() {
    let edges = "normal,build,dev";
    let (all, alone) = (crates("--workspace", edges), crates("--package quorate-features --features shared", edges));
    let missing: Vec<_> = all.difference(&alone).filter(|line| !is_root(line)).collect();
    assert!(missing.is_empty(), "tests/cargo-features/Cargo.toml does not ask for {missing:#?}");
}

#[test]
fn make_run_has_the_third_party_crates_of_the_tests_and_no_deliberate_bug() {
    let run = crates("--package quorate --package quorate-features --features quorate-features/shared", "normal,build");
    let tests = crates("--workspace", "normal,build,dev");
    let (ours, others): (Vec<_>, Vec<_>) = run.iter().partition(|line| line.starts_with("quorate"));
    assert!(ours.len() > 20 && !ours.iter().any(|line| line.contains("testing")), "{ours:#?}");
    let compiled_again: Vec<_> = others.into_iter().filter(|line| !tests.contains(*line)).collect();
    assert!(compiled_again.is_empty(), "tests have other features of {compiled_again:#?}");
}
