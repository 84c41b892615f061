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
}

fn static_library() -> Option<PathBuf> {
    let compiler = env::var("CXX").unwrap_or_else(|_| "c++".to_owned());
    let mut words = compiler.split_whitespace();
    let output = Command::new(words.next()?).args(words).arg("-print-file-name=libstdc++.a").output().ok()?;
    // A compiler that lacks the file prints only its name.
    let path = String::from_utf8(output.stdout).ok()?;
    Some(Path::new(path.trim()).to_owned()).filter(|path| path.is_absolute())
}
