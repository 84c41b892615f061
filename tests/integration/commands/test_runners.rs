//! The scripts that run the tests, `tests/time_limit.py`, `tests/harness/skip` and `.ci/parts`: a test that hangs, fails
//! or is skipped must not go unnoticed.

use std::path::Path;
use std::process::Command;

/// Runs a script of this repository in `directory`, with a time limit of a second. Returns its success and its output.
fn run(script: &str, args: &[&str], directory: &Path) -> (bool, String) {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(script));
    command.env("TEST_TIME_LIMIT", "1").env("TEST_FILTER", "no-such-name").env_remove("MAKEFLAGS");
    // The output ends only when all that the script started has ended too.
    let output = command.args(args).current_dir(directory).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_test_that_hangs_is_named_and_ended() {
    let slow = "echo 'test a::b has been running for over 60 seconds'; sleep 9999 & sleep 9999";
    let (passed, said) = run("tests/time_limit.py", &["bash", "-c", slow], Path::new("/"));
    assert!(!passed && said.contains("test a::b timed out after "), "{said}");
}

#[test]
fn a_test_that_hangs_cleans_up_and_leaves_no_process() {
    // The trap starts one process that must finish, and one that would outlive the test.
    let slow = "trap '(sleep 9999 &); touch cleaned; exit' TERM; sleep 9999 & \
        echo 'test a::b has been running for over 60 seconds'; wait";
    let directory = tempfile::tempdir().unwrap();
    let (passed, said) = run("tests/time_limit.py", &["bash", "-c", slow], directory.path());
    assert!(!passed && said.contains("test a::b timed out after "), "{said}");
    assert!(directory.path().join("cleaned").exists());
}

#[test]
fn a_name_that_no_test_has_fails() {
    let this = std::env::current_exe().unwrap();
    let (passed, said) = run("tests/time_limit.py", &[this.to_str().unwrap(), "no-such-name"], Path::new("/"));
    assert!(!passed && said.contains("no test here has 'no-such-name' in its name"), "{said}");
}

#[test]
fn a_script_that_hangs_is_named_and_fails_whatever_it_exits_with() {
    let hanging = "trap 'exit 0' TERM; sleep 9999 & wait";
    let (passed, said) = run("tests/time_limit.py", &["--as", "clients", "bash", "-c", hanging], Path::new("/"));
    assert!(!passed && said.contains("test clients timed out after 1 s"), "{said}");
}

#[test]
fn all_parts_run_and_those_that_fail_are_named() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("Makefile"), "good:\n\t@echo done\nbad:\n\t@false\n").unwrap();
    for parts in [&["bad", "good"][..], &["bad", "beside", "good"], &["good", "beside", "bad", "then"]] {
        let (passed, said) = run(".ci/parts", parts, directory.path());
        let failed: Vec<_> = said.lines().filter(|line| line.ends_with("FAILED")).collect();
        assert!(!passed && said.contains("done\n"), "{parts:?}: {said}");
        assert!(failed.len() == 1 && failed[0].starts_with("bad "), "{parts:?}: {said}");
    }
    assert!(run(".ci/parts", &["good"], directory.path()).0);
}

#[test]
fn in_ci_and_in_a_release_only_a_named_test_may_be_skipped() {
    for (ci, names, is_allowed) in [
        ("", "", true),
        ("true", "", false),
        ("true", "helm", true),
        ("true", "mount helm rclone", true),
        ("true", "mount,helm", true),
        ("true", "helmet overwhelm", false),
        ("", "none", false),
        ("", "helm", true),
    ] {
        let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/harness/skip"));
        let output =
            command.env("CI", ci).env("TEST_MAY_SKIP", names).args(["helm", "it is missing"]).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.success(), is_allowed, "CI={ci} TEST_MAY_SKIP={names}: {said}");
        assert_eq!(said == "SKIPPED  helm: it is missing\n", is_allowed, "{said}");
        assert_eq!(said.ends_with("FAILED\n"), !is_allowed, "{said}");
    }
}
