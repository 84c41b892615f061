//! Puts the C++ library, which RocksDB needs, into release binaries: older systems have an older one.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Has the linker find the static library before the shared one, where the compiler has a static one.
pub fn link() {
    let is_native = env::var("TARGET") == env::var("HOST");
    if env::var("PROFILE").as_deref() != Ok("release") || !cfg!(target_os = "linux") || !is_native {
        return;
    }
    let Some(library) = static_library() else { return };
    // The linker takes the first folder that has the library in any form, and this folder has only the static one.
    let folder = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    std::fs::copy(library, folder.join("libstdc++.a")).expect("the build folder is writable");
    println!("cargo::rustc-link-search=native={}", folder.display());
    link_arc4random(&folder);
}

/// Defines the one function that would make the static library need a glibc later than 2.34.
fn link_arc4random(directory: &Path) {
    const SOURCE: &str = "build/arc4random.c";
    let object = directory.join("arc4random.o");
    let status = compiler().args(["-x", "c", "-O2", "-fPIC", "-c", SOURCE, "-o"]).arg(&object).status();
    assert!(status.is_ok_and(|status| status.success()), "cannot compile {SOURCE}");
    println!("cargo::rerun-if-changed={SOURCE}");
    println!("cargo::rustc-link-arg-bins={}", object.display());
}

fn compiler() -> Command {
    let line = env::var("CXX").unwrap_or_default();
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or("c++"));
    command.args(words);
    command
}

fn static_library() -> Option<PathBuf> {
    let output = compiler().arg("-print-file-name=libstdc++.a").output().ok()?;
    // A compiler that lacks the file prints only its name.
    let path = String::from_utf8(output.stdout).ok()?;
    Some(Path::new(path.trim()).to_owned()).filter(|path| path.is_absolute())
}
