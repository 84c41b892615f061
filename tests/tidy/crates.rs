//! Checks the Cargo manifests of the workspace. Cargo keeps a crate from using a crate that it does not depend on;
//! these rules keep the dependencies from growing in the wrong direction.

use std::collections::BTreeSet;

use toml::{Table, Value};

use crate::{files, read, report};

/// Dependencies that only these crates may have.
const CONFINED: [(&str, &[&str]); 5] = [
    ("openraft", &["raft"]),
    ("rocksdb", &["raft", "storage"]),
    ("quorate-raft", &["consistency", "server", "service"]),
    ("quorate-state-machine", &["consistency", "raft", "server", "service"]),
    ("quorate-storage", &["consistency", "raft", "server", "service", "state-machine"]),
];

/// Crates that only a node has. Every other crate must do without them, and so without RocksDB and Raft.
pub(crate) const NODE: [&str; 8] =
    ["api", "consistency", "raft", "runtime", "server", "service", "state-machine", "storage"];

fn manifest(path: &str) -> Table {
    read(path).parse().unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The directory and the manifest of each crate below `src/`.
fn crates() -> Vec<(String, Table)> {
    let manifests = files("src", "toml").into_iter().filter_map(|path| {
        let directory = path.strip_prefix("src/")?.strip_suffix("/Cargo.toml")?.to_owned();
        Some((directory, manifest(&path)))
    });
    let crates: Vec<_> = manifests.collect();
    assert!(crates.len() > NODE.len(), "the walk found too few crates");
    crates
}

fn dependencies(manifest: &Table) -> impl Iterator<Item = (&String, &Value)> {
    manifest.get("dependencies").and_then(Value::as_table).into_iter().flatten()
}

fn dependency_complaint(directory: &str, dependency: &str) -> Option<String> {
    // Two crates of the command line run nodes and open their files.
    if ["cli/admin", "cli/daemon"].contains(&directory) && dependency.starts_with("quorate-") {
        return None;
    }
    if let Some((_, users)) = CONFINED.iter().find(|(name, users)| *name == dependency && !users.contains(&directory)) {
        return Some(format!("src/{directory} depends on {dependency}, which only {} may", users.join(", ")));
    }
    let is_of_node = dependency.strip_prefix("quorate-").is_some_and(|name| NODE.contains(&name));
    (is_of_node && !NODE.contains(&directory))
        .then(|| format!("src/{directory} is no part of a node, but {dependency} is"))
}

#[test]
fn dependencies_only_descend() {
    let mut complaints = Vec::new();
    for (directory, manifest) in crates() {
        complaints.extend(dependencies(&manifest).filter_map(|(name, _)| dependency_complaint(&directory, name)));
    }
    report(complaints);
    for (directory, dependency) in [("api", "quorate-raft"), ("service", "openraft"), ("edge", "quorate-runtime")] {
        assert!(dependency_complaint(directory, dependency).is_some(), "{directory} → {dependency}");
    }
}

#[test]
fn every_crate_is_called_as_its_directory_and_is_built_like_the_others() {
    let (root, measuring) = (manifest("Cargo.toml"), manifest("build/measure.toml"));
    let members = root["workspace"]["default-members"].as_array().expect("a list");
    let members: BTreeSet<&str> = members.iter().filter_map(Value::as_str).collect();
    let mut complaints = Vec::new();
    for (directory, manifest) in crates() {
        let name = format!("quorate-{}", directory.replace('/', "-"));
        if manifest["package"]["name"].as_str() != Some(&name) {
            complaints.push(format!("the crate in src/{directory} is not called {name}"));
        }
        if !members.contains(format!("src/{directory}").as_str()) {
            complaints
                .push(format!("src/{directory} is not among the default-members: `cargo test` would leave it out"));
        }
        if root["profile"]["dev"]["package"].get(&name).is_none() {
            complaints.push(format!("{name} is not in [profile.dev.package]: every test build would optimise it"));
        }
        if measuring["profile"]["release"]["package"].get(&name).is_none() {
            complaints.push(format!("{name} is not in build/measure.toml: each change would compile it whole"));
        }
    }
    report(complaints);
}

/// The sources of the package in `folder`, without those of packages below it.
fn sources_of(directory: &str, packages: &[String]) -> String {
    let owner =
        |file: &str| packages.iter().filter(|package| file.starts_with(*package)).max_by_key(|package| package.len());
    let all = ["src", "tests", "benches", "jepsen"].into_iter().flat_map(|top| files(top, "rs"));
    all.filter(|file| owner(file).is_some_and(|owner| owner == directory)).map(|file| read(&file)).collect()
}

/// The dependencies that the sources do not name. One that is there for its features, or has its reason in a comment, passes.
fn unused_dependencies(manifest: &str, sources: &str) -> Vec<String> {
    let sections = manifest.split("\n[").filter(|section| section.lines().next().is_some_and(is_dependencies));
    let lines = sections.flat_map(|section| section.lines().skip(1)).filter(|line| !line.contains('#'));
    let names = lines.filter(|line| !line.contains("features")).filter_map(|line| line.split([' ', '.']).next());
    let is_named = |name: &str| {
        let library = if name == "quorate-server" { "quorate".to_owned() } else { name.replace('-', "_") };
        ["::", " as "].iter().any(|next| sources.contains(&format!("{library}{next}")))
    };
    names.filter(|name| !name.is_empty() && !is_named(name)).map(str::to_owned).collect()
}

fn is_dependencies(heading: &str) -> bool {
    ["dependencies]", "dev-dependencies]", "build-dependencies]"].contains(&heading)
}

#[test]
fn no_dependency_is_unused() {
    let mut packages: Vec<String> = crates().into_iter().map(|(directory, _)| format!("src/{directory}/")).collect();
    packages.extend(["", "benches/engine/", "jepsen/"].map(str::to_owned));
    let mut complaints = Vec::new();
    for directory in &packages {
        let unused = unused_dependencies(&read(&format!("{directory}Cargo.toml")), &sources_of(directory, &packages));
        complaints.extend(unused.iter().map(|name| format!("{directory}Cargo.toml: no source names {name}")));
    }
    report(complaints);
    let manifest = "\n[dependencies]\nrand.workspace = true\nserde-json = \"1\"\nprost = \"1\" # for generated code";
    assert_eq!(unused_dependencies(manifest, "serde_json::Value"), ["rand"]);
}

#[test]
fn no_release_has_the_code_that_tests_share() {
    let names_testing = |features: &Value| features.to_string().contains("testing\"");
    let mut complaints = Vec::new();
    for (directory, manifest) in crates().into_iter().chain([("..".to_owned(), manifest("Cargo.toml"))]) {
        let features = manifest.get("features").and_then(Value::as_table).into_iter().flatten();
        let features = features.filter(|(name, _)| *name != "testing");
        for (name, _) in dependencies(&manifest).chain(features).filter(|(_, value)| names_testing(value)) {
            complaints.push(format!("src/{directory}: {name} turns on `testing`, which only a dev-dependency may"));
        }
    }
    report(complaints);
}
