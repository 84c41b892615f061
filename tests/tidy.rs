//! The project's conventions, as tests: which layer may import which, how a file begins, how long it may be, and which
//! words are forbidden. The rules themselves are tested on sample strings, so that they are known to work.
//!
//! These tests do not depend on the product's crates: they read the sources as text.

#[path = "tidy/crates.rs"]
mod crates;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/lexer.rs"]
mod lexer;
#[path = "tidy/manual.rs"]
mod manual;
#[path = "tidy/mutants.rs"]
mod mutants;
#[path = "tidy/paths.rs"]
mod paths;

use std::fs;
use std::path::{Path, PathBuf};

use layers::{imported_modules, may_import, module_path};
use lexer::{Token, tokens};
use paths::{headings, links, missing_paths};

/// The limit for a file's length: one concept, whole, that reads from top to bottom.
const LINES_PER_FILE: usize = 800;

/// The limit for a page that is read from top to bottom.
const LINES_PER_PAGE: usize = 400;

/// Pages in which readers look things up, and which may therefore be longer.
const LOOKED_UP: [&str; 4] = ["docs/reference/", "docs/runbook.md", "CHANGELOG.md", "changelog/"];

/// A crate that only some files may name, so that it can be replaced there.
struct Confined {
    name: &'static str,
    places: &'static [&'static str],
}

const CONFINED: [Confined; 3] = [
    Confined { name: "batsat", places: &["src/prover/circuit.rs"] },
    Confined { name: "bincode", places: &["src/state-machine/codec.rs", "src/storage/store/codec.rs"] },
    Confined { name: "krafka", places: &["src/connect/kafka/broker.rs"] },
];

/// Where calls are served that may change something.
const SERVING: [&str; 5] =
    ["src/api/", "src/service/", "src/server/node/admin.rs", "src/raft/members/", "src/raft/network/inbound.rs"];

/// Files there whose tasks propose nothing in a caller's name.
const SPAWN_WITHOUT_AUTHOR: [&str; 11] = [
    "src/api/http2/", // spawns whole calls, which set their authors themselves
    "src/api/monitoring.rs",
    "src/service/enforcement/",
    "src/service/lookup/",
    "src/service/openfga/lists.rs",
    "src/service/overload/runtime_lag.rs",
    "src/service/sources/tombstones.rs",
    "src/service/stores/copy_stream.rs",
    "src/service/tuples/export.rs",
    "src/service/tuples/read.rs",
    "src/service/watch.rs",
];

/// Words that mark unfinished work. Written in two halves, so that this file does not contain them.
const UNFINISHED: [&str; 5] = [
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("unimple", "mented!"),
    concat!("to", "do!("),
    concat!("allow(dead", "_code)"),
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All files under `folder` with this ending, or with any if it is empty, by their path from the root, in order.
fn files(directory: &str, ending: &str) -> Vec<String> {
    fn walk(directory: &Path, ending: &str, found: &mut Vec<PathBuf>) {
        let Ok(entries) = fs::read_dir(directory) else { return };
        for entry in entries {
            let path = entry.expect("the source tree is readable").path();
            // npm puts this beside the sources of the package for Node.js.
            if path.ends_with("node_modules") {
                continue;
            }
            // No rule for Rust sources applies to generated code.
            if ending == "rs" && path.ends_with("src/wire/generated") {
                continue;
            }
            if path.is_dir() {
                walk(&path, ending, found);
            } else if ending.is_empty() || path.extension().is_some_and(|e| e == ending) {
                found.push(path);
            }
        }
    }
    let mut found = Vec::new();
    walk(&root().join(directory), ending, &mut found);
    let mut names: Vec<String> = found
        .into_iter()
        .map(|path| path.strip_prefix(root()).expect("it was found under the root").to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

fn rust_files() -> Vec<String> {
    let mut names: Vec<String> =
        ["src", "build", "tests", "benches", "jepsen"].iter().flat_map(|directory| files(directory, "rs")).collect();
    names.push("build.rs".to_owned());
    assert!(names.len() > 20, "the walk over the sources found almost nothing: {names:?}");
    names
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Fails with all complaints at once: fixing them one by one would be tedious.
fn report(complaints: Vec<String>) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn imports_in_the_core_only_descend() {
    let mut complaints = Vec::new();
    // Benchmarks use a crate as anybody does.
    for name in files("src/core", "rs").into_iter().filter(|name| !name.contains("/benches/")) {
        complaints.extend(import_complaints(&name, &read(&name)));
    }
    report(complaints);
}

fn import_complaints(name: &str, text: &str) -> Vec<String> {
    let module = module_path(name);
    let Some(from) = module.first() else {
        return Vec::new(); // The crate's root stands above all layers.
    };
    let mut complaints: Vec<String> = imported_modules(&module, text)
        .into_iter()
        .filter_map(|(line, to)| may_import(from, &to).err().map(|why| format!("{name}:{line}: {why}")))
        .collect();
    complaints.dedup();
    complaints
}

/// Whether `text` has a path with `first::second` in it.
fn names_path(text: &str, first: &str, second: &str) -> bool {
    let path = [Token::Word(first), Token::Colons, Token::Word(second)];
    tokens(text).windows(3).any(|three| three.iter().map(|placed| placed.token).eq(path))
}

/// Cargo cannot check this: the engine shares its crate with the model.
#[test]
fn storage_replication_and_consistency_know_no_evaluation() {
    let sources = ["src/storage", "src/state-machine", "src/raft", "src/consistency"]
        .into_iter()
        .flat_map(|directory| files(directory, "rs"));
    let complaints = sources.filter(|name| names_path(&read(name), "quorate_core", "engine"));
    report(complaints.map(|name| format!("{name}: imports the engine")).collect());
}

/// The library in `src/server` is called `quorate`, so its own lines have the right target anyway.
#[test]
fn the_crates_of_a_node_log_under_the_targets_that_operators_know() {
    let directories = crates::NODE.into_iter().filter(|directory| *directory != "server");
    let mut complaints = Vec::new();
    for name in directories.flat_map(|directory| files(&format!("src/{directory}"), "rs")) {
        let text = read(&name);
        let without_tests = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for level in ["debug", "info", "warn", "error"] {
            if names_path(without_tests, "tracing", level) {
                complaints.push(format!("{name}: use `log_{level}!` of quorate-runtime, which keeps the target"));
            }
        }
    }
    report(complaints);
}

#[test]
fn unit_tests_lie_inline_or_in_a_module_called_tests() {
    let is_astray =
        |name: &String| name.ends_with("_tests.rs") || name.contains("_tests/") || name.ends_with("/tests/mod.rs");
    report(
        files("src", "rs")
            .into_iter()
            .filter(is_astray)
            .map(|name| format!("{name}: belongs in or below tests.rs"))
            .collect(),
    );
}

#[test]
fn every_file_says_first_what_it_is_for() {
    let first_line_is = |name: &str, start: &str| read(name).lines().next().is_some_and(|line| line.starts_with(start));
    let rust = rust_files().into_iter().filter(|name| !first_line_is(name, "//! ")).map(|n| (n, "//!"));
    let proto = files("proto", "proto").into_iter().filter(|name| !first_line_is(name, "// ")).map(|n| (n, "//"));
    report(
        rust.chain(proto).map(|(name, start)| format!("{name}: the first line does not begin with {start}")).collect(),
    );
}

#[test]
fn no_file_is_long() {
    let length = |name: String| (read(&name).lines().count(), name);
    let complaints = rust_files().into_iter().map(length).filter(|(lines, _)| *lines > LINES_PER_FILE);
    report(complaints.map(|(lines, name)| format!("{name}: {lines} lines, at most {LINES_PER_FILE}")).collect());
}

#[test]
fn no_protocol_imports_the_file_that_java_cannot_compile() {
    const EXCLUDED: &str = "quorate/v1/schema.proto";
    assert!(read("docs/examples/lists/pom.xml").contains(&format!("<exclude>{EXCLUDED}</exclude>")));
    let import = format!("import \"{EXCLUDED}\"");
    let importers = files("proto/quorate/v1", "proto").into_iter().filter(|name| read(name).contains(&import));
    report(importers.map(|name| format!("{name} imports {EXCLUDED}, which the manual's pom.xml leaves out")).collect());
}

#[test]
fn own_protocols_explain_every_call() {
    let complaints = files("proto/quorate", "proto").into_iter().flat_map(|name| {
        let text = read(&name);
        unexplained_calls(&text).into_iter().map(|call| format!("{name}: no comment above {call}")).collect::<Vec<_>>()
    });
    report(complaints.collect());
}

/// The `rpc` lines that have no comment directly above.
fn unexplained_calls(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let unexplained = |at: &usize| lines[*at].starts_with("rpc ") && !(*at > 0 && lines[*at - 1].starts_with("//"));
    (0..lines.len()).filter(unexplained).map(|at| lines[at].to_owned()).collect()
}

/// People who come from SpiceDB look fields up there. A missing one would seem to be supported.
#[test]
fn the_compatibility_page_names_every_call_and_field() {
    let page = read("docs/reference/spicedb.md") + &read("tests/differential/README.md");
    let unnamed = |file: String| {
        let missing: Vec<String> =
            wire_names(&read(&file)).filter(|name| !page.contains(&format!("`{name}`"))).collect();
        missing
            .into_iter()
            .map(move |name| format!("{file}: neither spicedb.md nor tests/differential/README.md names {name}"))
    };
    report(files("proto/authzed", "proto").into_iter().flat_map(unnamed).collect());
    assert_eq!(
        wire_names("  rpc Check(A) returns (B);\n  repeated A.B items = 2;\n}").collect::<Vec<_>>(),
        ["Check", "items"]
    );
    assert_eq!(wire_names("  ERROR_REASON_BAD = 1;\n  KIND_GOOD = 2;\n").collect::<Vec<_>>(), ["BAD"]);
}

/// The calls, the fields and the reasons of errors that a `.proto` text declares.
fn wire_names(text: &str) -> impl Iterator<Item = String> + '_ {
    text.lines().filter_map(|line| {
        let line = line.split("//").next().unwrap_or_default().trim();
        if let Some(call) = line.strip_prefix("rpc ") {
            return call.split('(').next().map(str::to_owned);
        }
        let (declared, number) = line.split_once(" = ")?;
        let words: Vec<&str> = declared.split_whitespace().collect();
        let is_number = number.trim_end_matches(';').split(' ').next().is_some_and(|n| n.parse::<u32>().is_ok());
        if let Some(reason) = declared.strip_prefix("ERROR_REASON_") {
            return (reason != "UNSPECIFIED").then(|| reason.to_owned());
        }
        // An enum's value has no type before its name.
        (is_number && words.len() > 1).then(|| words[words.len() - 1].to_owned())
    })
}

/// The documentation, and all sources that it may name.
fn pages_and_sources() -> (Vec<String>, Vec<String>) {
    let with_pages = ["docs", "benches", "changelog", "deploy", "jepsen", "src", "tests"];
    let mut pages: Vec<String> = with_pages.iter().flat_map(|directory| files(directory, "md")).collect();
    let top =
        fs::read_dir(root()).expect("the root is readable").map(|entry| entry.expect("it has entries").file_name());
    pages.extend(top.map(|name| name.to_string_lossy().into_owned()).filter(|name| name.ends_with(".md")));
    let directories = ["src", "build", "tests", "benches", "jepsen", "proto", "docs", "deploy"];
    (pages, directories.iter().flat_map(|directory| files(directory, "")).collect())
}

#[test]
fn paths_in_the_documentation_and_in_comments_exist() {
    let (pages, sources) = pages_and_sources();
    let comment = |line: &str| line.split_once("//").map_or(String::new(), |(_, comment)| comment.to_owned());
    let comments = files("src", "rs").into_iter().map(|name| {
        let text = read(&name).lines().map(comment).collect::<Vec<_>>().join("\n");
        (name, text)
    });
    let complaints =
        pages.into_iter().map(|name| (name.clone(), read(&name))).chain(comments).flat_map(|(name, text)| {
            let missing = missing_paths(&text, &sources).into_iter();
            missing.map(move |(line, path)| format!("{name}:{line}: there is no {path}")).collect::<Vec<_>>()
        });
    report(complaints.collect());
}

#[test]
fn links_in_the_documentation_lead_somewhere() {
    let mut complaints = Vec::new();
    for name in pages_and_sources().0 {
        let text = read(&name);
        for (line, path, heading) in links(&text) {
            let target = match path {
                "" => root().join(&name),
                path => root().join(&name).with_file_name(path),
            };
            let leads = match heading {
                Some(heading) => {
                    fs::read_to_string(&target).is_ok_and(|text| headings(&text).iter().any(|h| h == heading))
                }
                None => target.exists(),
            };
            if !leads {
                complaints.push(format!("{name}:{line}: {path}#{} does not exist", heading.unwrap_or_default()));
            }
        }
    }
    report(complaints);
}

#[test]
fn no_page_is_long() {
    let pages = pages_and_sources().0.into_iter().filter(|name| !LOOKED_UP.iter().any(|it| name.starts_with(it)));
    let long = pages.map(|name| (read(&name).lines().count(), name)).filter(|(lines, _)| *lines > LINES_PER_PAGE);
    report(long.map(|(lines, name)| format!("{name}: {lines} lines, at most {LINES_PER_PAGE}")).collect());
}

#[test]
fn the_index_names_every_page() {
    let index = read("docs/README.md");
    let listed: Vec<String> = links(&index).into_iter().map(|(_, path, _)| format!("docs/{path}")).collect();
    let is_exempt = |name: &str| name == "docs/README.md" || name.starts_with("docs/examples/");
    let unlisted = files("docs", "md").into_iter().filter(|name| !is_exempt(name) && !listed.contains(name));
    report(unlisted.map(|name| format!("docs/README.md has no link to {name}")).collect());
}

#[test]
fn the_page_about_clients_begins_with_lines_of_the_examples() {
    let page = read("docs/develop/clients.md");
    for (language, file) in
        [("python", "first_check.py"), ("js", "first_check.mjs"), ("go", "first_check.go"), ("java", "FirstCheck.java")]
    {
        let block = page.split(&format!("```{language}\n")).nth(1).and_then(|rest| rest.split("```").next());
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words(&read(&format!("docs/examples/{file}"))).contains(&words(block.expect(language))), "{file}");
    }
}

#[test]
fn no_source_has_a_marker_of_unfinished_work() {
    let mut complaints = Vec::new();
    for name in rust_files().into_iter().chain(files("proto", "proto")) {
        complaints.extend(unfinished(&read(&name)).into_iter().map(|(line, word)| format!("{name}:{line}: {word}")));
    }
    report(complaints);
}

fn unfinished(text: &str) -> Vec<(usize, &'static str)> {
    let lines = text.lines().enumerate();
    lines.flat_map(|(at, line)| UNFINISHED.into_iter().filter(|w| line.contains(w)).map(move |w| (at + 1, w))).collect()
}

#[test]
fn replaceable_crates_are_named_where_they_belong() {
    let mut complaints = Vec::new();
    for name in files("src", "rs") {
        complaints.extend(confinement_complaints(&name, &read(&name)));
    }
    report(complaints);
}

fn confinement_complaints(name: &str, text: &str) -> Vec<String> {
    let names_crate = |confined: &&Confined| {
        let token = Token::Word(confined.name);
        tokens(text).iter().any(|t| t.token == token)
    };
    let astray = |confined: &&Confined| !confined.places.iter().any(|place| name.starts_with(place));
    let complain = |c: &Confined| format!("{name}: names {}, which belongs in {}", c.name, c.places.join(", "));
    CONFINED.iter().filter(names_crate).filter(astray).map(complain).collect()
}

/// The author of a change belongs to the task that serves the call, and `tokio::spawn` would drop it.
#[test]
fn what_is_spawned_for_a_call_keeps_its_author() {
    let serves_calls = |name: &String| SERVING.iter().any(|place| name.starts_with(place));
    let only_reads = |name: &String| SPAWN_WITHOUT_AUTHOR.iter().any(|place| name.starts_with(place));
    let names = files("src", "rs")
        .into_iter()
        .filter(|name| serves_calls(name) && !only_reads(name) && !name.contains("tests"));
    report(names.filter(|name| spawns(&read(name))).map(|name| format!("{name}: use `spawn_for_call`")).collect());
}

fn spawns(text: &str) -> bool {
    names_path(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text), "tokio", "spawn")
}

#[test]
fn the_rules_bite() {
    assert!(spawns("tokio::spawn(write())") && !spawns("#[cfg(test)]\nmod tests { tokio::spawn(write()) }"));
    assert!(import_complaints("src/core/engine/check.rs", "use crate::store::ReadView;").is_empty());
    assert_eq!(import_complaints("src/core/schema/mod.rs", "fn f() { crate::store::open() }").len(), 1);
    assert_eq!(import_complaints("src/core/graph/view.rs", "use crate::{model::Tuple, engine::Plan};").len(), 1);
    assert_eq!(import_complaints("src/core/novelty/mod.rs", "use crate::model::Tuple;").len(), 1);
    assert!(import_complaints("src/core/lib.rs", "use crate::store::ReadView;").is_empty());

    assert!(names_path("use quorate_core::engine::Plan;", "quorate_core", "engine"));
    assert!(!names_path("// tracing::warn!", "tracing", "warn"));

    assert!(confinement_complaints("src/state-machine/codec.rs", "bincode::encode()").is_empty());
    assert_eq!(confinement_complaints("src/raft/openraft_types.rs", "bincode::encode()").len(), 1);
    assert!(confinement_complaints("src/service/write.rs", "// bincode keeps it").is_empty());

    let sources = ["src/raft/log/keys.rs".to_owned(), "docs/runbook.md".to_owned()];
    let named =
        "see `src/raft/log/`, `log/keys.rs`, `keys.rs` and `docs/runbook.md`, but not `src/cli/NAME.rs` or `a/b`";
    assert_eq!(missing_paths(named, &sources), []);
    let gone = "one\n`src/raft/told.rs`, `told.rs`, `raft/told/`";
    let lines = missing_paths(gone, &sources);
    assert_eq!(
        lines.iter().map(|(line, path)| (*line, path.as_str())).collect::<Vec<_>>(),
        [(2, "src/raft/told.rs"), (2, "told.rs"), (2, "raft/told/"),]
    );
    assert_eq!(links("[a](b.md#c-d) [e](https://f) [g](#h)"), [(1, "b.md", Some("c-d")), (1, "", Some("h"))]);
    assert_eq!(headings("# A `b`: c, d\n```\n# a comment\n```\n## Step 1"), ["a-b-c-d", "step-1"]);

    assert_eq!(unfinished(concat!("ok\n// TO", "DO: later")).len(), 1);
    assert_eq!(unexplained_calls("// Why.\nrpc A(B) returns (C);\nrpc D(E) returns (F);"), ["rpc D(E) returns (F);"]);
}
