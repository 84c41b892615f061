//! Tests the compiler wrapper `build/rocksdb/c++`, which compiles many source files as one unit (a unity build), on a
//! few small files: the units, their cache, and files that cannot share a unit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

/// A directory like that of RocksDB's crate, whose list of sources has two files, which make one unit.
struct Crate {
    home: TempDir,
    optimisation: &'static str,
}

impl Crate {
    fn new(first: &str, second: &str) -> Self {
        let home = TempDir::with_prefix_in("compiler-", env!("CARGO_TARGET_TMPDIR")).unwrap();
        let write = |name: &str, text: &str| {
            let path = home.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("crate/rocksdb/first.cc", first);
        write("crate/rocksdb/second.cc", second);
        write("crate/rocksdb/unlisted.cc", "int unlisted() { return 3; }");
        write("crate/rocksdb_lib_sources.txt", "first.cc\nabsent.cc\nsecond.cc\n");
        write("out/unit-layout", "1 parallel\n");
        Self { home, optimisation: "-O1" }
    }

    fn compile_as(&self, package: &str, name: &str) -> Output {
        let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("build/rocksdb/c++"))
            .args([self.optimisation, "-I", ".", "-o"])
            .arg(self.object_path(name))
            .args(["-c", &format!("rocksdb/{name}.cc")])
            .current_dir(self.home.path().join("crate"))
            .env("CARGO_PKG_NAME", package)
            .env("OUT_DIR", self.home.path().join("out"))
            .env("XDG_CACHE_HOME", self.home.path().join("cache"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output
    }

    fn compile(&self, name: &str) -> Output {
        self.compile_as("librocksdb-sys", name)
    }

    fn object_path(&self, name: &str) -> PathBuf {
        self.home.path().join(format!("out/{name}.o"))
    }

    fn object_contains(&self, name: &str, text: &str) -> bool {
        fs::read(self.object_path(name)).unwrap().windows(text.len()).any(|part| part == text.as_bytes())
    }

    fn cached_objects(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.home.path().join("cache/quorate-rocksdb")).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|ending| ending == "o")).collect()
    }
}

#[test]
fn a_unit_is_compiled_once_until_a_source_changes() {
    let sources = Crate::new("const char* first() { return __FILE__; }", "int second() { return 2; }");
    for name in ["first", "second", "unlisted"] {
        sources.compile(name);
    }
    assert!(sources.object_contains("first", "_Z5firstv") && sources.object_contains("first", "_Z6secondv"));
    assert!(!sources.object_contains("first", "./rocksdb"), "a file has the name that it would have by itself");
    assert!(!sources.object_contains("second", "_Z6secondv"), "a function is defined once");
    assert!(sources.object_contains("unlisted", "_Z8unlistedv"), "a file in no unit goes to the compiler as it is");

    let [cached] = &sources.cached_objects()[..] else { panic!("{:?}", sources.cached_objects()) };
    fs::write(cached, "from the cache").unwrap();
    sources.compile("first");
    assert!(sources.object_contains("first", "from the cache"));

    fs::write(sources.home.path().join("crate/rocksdb/second.cc"), "int changed() { return 22; }").unwrap();
    sources.compile("first");
    assert!(sources.object_contains("first", "_Z7changedv"));
}

#[test]
fn files_that_cannot_share_a_unit_are_compiled_one_by_one() {
    let sources = Crate::new(
        "static int same() { return 1; } int first() { return same(); }",
        "static int same() { return 2; } int second() { return same(); }",
    );
    let warning = String::from_utf8(sources.compile("first").stderr).unwrap();
    assert!(warning.contains("file by file"), "{warning}");
    assert!(sources.object_contains("first", "_Z5firstv") && sources.object_contains("first", "_Z6secondv"));
}

#[test]
fn an_unoptimised_build_optimises_the_read_path_alone() {
    let marked =
        |name: &str| format!("#ifdef __OPTIMIZE__\nvoid fast_{name}() {{}}\n#else\nvoid slow_{name}() {{}}\n#endif\n");
    let sources = Crate { optimisation: "-O0", ..Crate::new(&marked("first"), &marked("second")) };
    let root = sources.home.path().join("crate");
    for name in ["arena", "db_iter"] {
        fs::write(root.join(format!("rocksdb/{name}.cc")), marked(name)).unwrap();
    }
    fs::write(root.join("rocksdb_lib_sources.txt"), "arena.cc\nfirst.cc\ndb_iter.cc\nsecond.cc\n").unwrap();
    let names = ["arena", "first", "db_iter", "second"];
    for name in names {
        sources.compile(name);
    }
    let defining =
        |function: &str| Vec::from_iter(names.into_iter().filter(|name| sources.object_contains(name, function)));
    assert_eq!([defining("fast_arena"), defining("fast_db_iter")], [["arena"]; 2]);
    assert_eq!([defining("slow_first"), defining("slow_second")], [["first"]; 2]);
    assert!(defining("slow_arena").is_empty() && defining("slow_db_iter").is_empty());
}

#[test]
fn the_files_of_other_crates_are_left_alone() {
    let sources = Crate::new("int first() { return 1; }", "int second() { return 2; }");
    sources.compile_as("another-sys", "second");
    assert!(sources.object_contains("second", "_Z6secondv"));
}

#[test]
fn a_build_without_a_layout_defines_every_function_once() {
    let sources = Crate::new("int first() { return 1; }", "int second() { return 2; }");
    fs::remove_file(sources.home.path().join("out/unit-layout")).unwrap();
    sources.compile("second");
    sources.compile("first");
    for function in ["_Z5firstv", "_Z6secondv"] {
        let objects = ["first", "second"].into_iter().filter(|name| sources.object_contains(name, function));
        assert_eq!(objects.count(), 1, "{function}");
    }
}
