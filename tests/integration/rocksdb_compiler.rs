//! The script `c++` on a few small files: pieces, what is kept, and files that cannot stand together.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// A folder that looks like the one of RocksDB's crate, and the folder of pieces, with one piece of two files.
struct Crate {
    home: PathBuf,
}

impl Crate {
    fn new(name: &str, first: &str, second: &str) -> Self {
        let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _ = fs::remove_dir_all(&home);
        for folder in ["crate", "pieces"] {
            fs::create_dir_all(home.join(folder)).unwrap();
        }
        fs::write(home.join("crate/first.cc"), first).unwrap();
        fs::write(home.join("crate/second.cc"), second).unwrap();
        fs::write(home.join("crate/alone.cc"), "int alone() { return 3; }").unwrap();
        fs::write(home.join("pieces/first.cc"), "#include \"first.cc\"\n#include \"second.cc\"\n").unwrap();
        fs::write(home.join("pieces/second.cc"), "").unwrap();
        fs::write(home.join("pieces/empty.o"), "empty").unwrap();
        Self { home }
    }

    fn compile(&self, file: &str) -> Output {
        let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("c++"))
            .args(["-O1", "-I", ".", "-o"])
            .arg(self.home.join(file).with_extension("o"))
            .args(["-c", file])
            .current_dir(self.home.join("crate"))
            .env("QUORATE_CXX", "c++")
            .env("QUORATE_PIECES", self.home.join("pieces"))
            .env("QUORATE_SOURCES", "one")
            .env("XDG_CACHE_HOME", self.home.join("cache"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output
    }

    fn object(&self, name: &str) -> Vec<u8> {
        fs::read(self.home.join(name)).unwrap()
    }

    /// Whether an object defines what this name stands for.
    fn defines(&self, object: &str, mangled: &str) -> bool {
        self.object(object).windows(mangled.len()).any(|part| part == mangled.as_bytes())
    }

    fn kept(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.home.join("cache/quorate-rocksdb")).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(|path| path.extension().is_some_and(|ending| ending == "o")).collect()
    }
}

#[test]
fn a_piece_is_compiled_once() {
    let sources = Crate::new("once", "const char* first() { return __FILE__; }", "int second() { return 2; }");
    for file in ["first.cc", "second.cc", "alone.cc"] {
        sources.compile(file);
    }
    assert!(sources.defines("first.o", "_Z5firstv") && sources.defines("first.o", "_Z6secondv"));
    assert!(!sources.defines("first.o", "./first.cc"), "the name of a file is as if it were compiled by itself");
    assert_eq!(sources.object("second.o"), b"empty");
    assert!(sources.defines("alone.o", "_Z5alonev"), "what is in no piece goes to the compiler as it is");

    let [kept] = &sources.kept()[..] else { panic!("{:?}", sources.kept()) };
    fs::write(kept, "kept").unwrap();
    sources.compile("first.cc");
    assert_eq!(sources.object("first.o"), b"kept");
}

#[test]
fn files_that_cannot_stand_together_are_compiled_one_by_one() {
    let sources = Crate::new(
        "apart",
        "static int same() { return 1; } int first() { return same(); }",
        "static int same() { return 2; } int second() { return same(); }",
    );
    let said = sources.compile("first.cc").stderr;
    assert!(String::from_utf8_lossy(&said).contains("file by file"), "{}", String::from_utf8_lossy(&said));
    assert!(sources.defines("first.o", "_Z5firstv") && sources.defines("first.o", "_Z6secondv"));
}
