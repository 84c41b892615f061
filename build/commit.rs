//! The commit that a release binary is made from, for `quorate --version`. Debug builds do not ask, or each commit would
//! compile everything again.

use std::env;
use std::path::Path;
use std::process::Command;

/// Sets `QUORATE_COMMIT` for the crate: a commit, whether files were changed since, or that there is none to name.
pub fn name() {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    // Packagers without a repository can say it.
    let said = env::var("QUORATE_COMMIT").ok().filter(|commit| !commit.is_empty());
    // The profile of `make test` derives from `release` too, but has assertions.
    let is_release =
        env::var("PROFILE").as_deref() == Ok("release") && env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_none();
    let commit = match said {
        Some(commit) => commit,
        None if is_release => found().unwrap_or_else(|| "built outside of git".to_owned()),
        None => "debug build".to_owned(),
    };
    println!("cargo::rustc-env=QUORATE_COMMIT={commit}");
}

fn found() -> Option<String> {
    // Not that of a repository in which these sources merely lie.
    let top = git(&["rev-parse", "--show-toplevel"])?;
    if Path::new(&top).canonicalize().ok()? != Path::new(".").canonicalize().ok()? {
        return None;
    }
    // The log of HEAD grows with each commit and each checkout.
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    for path in ["src", "build", "build.rs", "Cargo.toml", "Cargo.lock"] {
        println!("cargo::rerun-if-changed={path}");
    }
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changed = !git(&["status", "--porcelain", "--untracked-files=no"])?.is_empty();
    Some(if changed { format!("{commit}, changed") } else { commit })
}

/// What git says, without the end of line; nothing where it is not there or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let said = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| said.trim_end().to_owned())
}
