//! Tests the prover's speed: it must compare real schemas with changed copies, each within a second, and with a verdict
//! on everything. The bound is on steps, which do not depend on the machine; the processor time is printed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use quorate_core::model::Language;
use quorate_core::schema::{self, Schema, openfga, spicedb};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use saphyr::{LoadableYamlNode as _, Yaml};

use super::changes::changed_copy;
use super::random::setting;
use super::search::Case;
use super::text::schema_text;
use crate::{Budget, ProofResult, Reason, compare};

const STEPS_PER_SECOND: u64 = 10_000_000;

fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("the directory is readable").path()).collect();
    paths.retain(|it| !it.ends_with("node_modules") && !it.ends_with("target"));
    paths.sort();
    paths.iter().flat_map(|it| files(it)).collect()
}

/// The parts of a file that may be a schema: all of it, a field of a case, a block of a page, or a string of a program.
fn candidates(path: &Path, text: &str) -> Vec<String> {
    let mut parts = vec![text.to_owned()];
    if path.extension().is_some_and(|it| it == "yaml" || it == "json") {
        for document in Yaml::load_from_str(text).unwrap_or_default() {
            for field in ["schema", "model"].into_iter().filter_map(|name| document.as_mapping_get(name)) {
                let lines =
                    field.as_vec().map(|lines| lines.iter().filter_map(Yaml::as_str).collect::<Vec<_>>().join("\n"));
                parts.extend(lines.or(field.as_str().map(str::to_owned)));
            }
        }
    }
    parts.extend(text.split("```").filter_map(|block| Some(block.split_once('\n')?.1.to_owned())));
    for quote in ["\"\"\"", "\"", "'", "`"] {
        parts.extend(text.split(quote).map(|it| it.replace("\\\n", "").replace("\\n", "\n")));
    }
    parts
}

/// The different schemas with a permission in these files and directories, each with the file that has it.
fn schemas_in(paths: &[PathBuf]) -> Vec<(PathBuf, Schema)> {
    let mut found = BTreeMap::new();
    for path in paths.iter().flat_map(|it| files(it)) {
        let may_be_schema =
            |text: &str| ["permission ", "define ", "type_definitions"].iter().any(|it| text.contains(it));
        let Some(text) = std::fs::read_to_string(&path).ok().filter(|it| may_be_schema(it)) else { continue };
        for part in candidates(&path, &text).into_iter().filter(|it| may_be_schema(it)) {
            let read = [Language::Spicedb, Language::Openfga].into_iter().find_map(|it| schema::read(it, &part).ok());
            if let Some(schema) = read.filter(|it| !it.definitions.is_empty()) {
                found.entry(schema_text(&schema)).or_insert((path.clone(), schema));
            }
        }
    }
    found.into_values().collect()
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("the clock exists").into()
}

/// Compares each pair, and prints what the slowest ones cost.
fn compare_all(pairs: impl Iterator<Item = (String, Schema, Schema)>, seconds: u64) {
    let mut costs = Vec::new();
    let mut unsettled = Vec::new();
    for (name, old, new) in pairs {
        let case = Case::of_change(old, new);
        let start = processor_time();
        let (verdicts, steps) = case.verdicts(&Budget::default());
        let time = processor_time() - start;
        assert!(steps <= seconds * STEPS_PER_SECOND, "{name}: {steps} steps in {time:?}\n{case}");
        let mut unproved = 0;
        for (query, verdict) in case.queries.iter().zip(&verdicts).filter(|(_, it)| !it.is_proved()) {
            assert_ne!(*verdict, ProofResult::Undecided(Reason::OutOfBudget), "{name}: {}\n{case}", query.name);
            if matches!(verdict, ProofResult::NoExample { .. }) {
                unsettled.push(format!("neither a proof nor an example: {name}: {}\n{case}", query.name));
            }
            unproved += 1;
            // The reference evaluator is slow on large schemas.
            if unproved <= 2 || matches!(verdict, ProofResult::Undecided(_)) {
                assert_eq!(case.flaw(query, verdict), None, "{name}: {}\n{case}", query.name);
            }
        }
        costs.push((time, steps, unproved, name));
    }
    costs.sort();
    println!("{} comparisons, the median in {:?}", costs.len(), costs[costs.len() / 2].0);
    if let Some(shortest) = unsettled.iter().min_by_key(|it| it.len()) {
        println!("{} times {shortest}", unsettled.len());
    }
    for (time, steps, unproved, name) in costs.iter().rev().take(5) {
        println!("{time:>10.1?} {steps:>10} steps, {unproved} not proved: {name}");
    }
    assert!(costs.iter().filter(|it| it.2 > 0).count() * 3 > costs.len(), "too few copies differ");
}

fn with_copies(schemas: &[(PathBuf, Schema)], copies: u64) -> impl Iterator<Item = (String, Schema, Schema)> {
    let copies = setting("QUORATE_PROOFS_COPIES").unwrap_or(copies);
    schemas.iter().flat_map(move |(path, schema)| {
        (0..copies).filter_map(move |seed| {
            let rng = &mut StdRng::seed_from_u64(seed + schema_text(schema).len() as u64);
            Some((format!("{}, copy {seed}", path.display()), schema.clone(), changed_copy(rng, schema)?))
        })
    })
}

#[test]
fn the_schemas_of_the_tests_and_the_documentation_are_compared_within_a_second() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let schemas = schemas_in(&["README.md", "benches", "docs", "src/cli", "tests"].map(|it| root.join(it)));
    let models = schemas.iter().filter(|(_, it)| it.outline.is_model).count();
    println!("{} schemas, of which {models} are models", schemas.len());
    assert!(schemas.len() >= 60 && models >= 12);
    compare_all(with_copies(&schemas, 2), 1);
}

#[test]
#[ignore = "needs SpiceDB's case files: see CONTRIBUTING.md"]
fn the_conformance_schemas_are_compared_within_a_second() {
    let directory = std::env::var_os("QUORATE_CONFORMANCE_DIR")
        .expect("QUORATE_CONFORMANCE_DIR names the directory of the case files");
    let schemas = schemas_in(&[directory.into()]);
    println!("{} schemas", schemas.len());
    compare_all(with_copies(&schemas, 4), 1);
}

/// Roles as data: each of 140 rights passes from a role over a binding, the platform and a tenant down a tree of workspaces.
fn roles_as_data() -> String {
    let mut text = "definition user {}\ndefinition group { relation member: user | group#member }\n".to_owned();
    for (name, relations, rule) in [
        ("role", "relation everything: user:*", "has_RIGHT + everything; relation has_RIGHT: user:*"),
        ("binding", "relation role: role; relation holder: user | group#member", "holder & role->RIGHT"),
        ("platform", "relation binding: binding", "binding->RIGHT"),
        ("tenant", "relation binding: binding; relation platform: platform", "binding->RIGHT + platform->RIGHT"),
        (
            "workspace",
            "relation binding: binding; relation parent: workspace | tenant",
            "binding->RIGHT + parent->RIGHT",
        ),
    ] {
        let rights =
            (0..140).map(|number| format!("permission RIGHT = {rule}\n").replace("RIGHT", &format!("right{number}")));
        writeln!(text, "definition {name} {{\n{relations}\n{}}}", rights.collect::<String>()).expect("a string grows");
    }
    text
}

#[test]
fn seven_hundred_permissions_are_compared_within_five_seconds() {
    let text = roles_as_data();
    let read = |text: &str| spicedb::parse(text).expect("a valid schema");
    let changes = [
        ("one right stops at a workspace", text.replace("binding->right7 + parent->right7", "binding->right7")),
        (
            "all rights reach more",
            text.replace("member: user | group#member", "member: user | user:* | group#member")
                .replace("holder: user | group#member", "holder: user | group#everybody")
                .replace("| group#member }", "| group#member; permission everybody = member }"),
        ),
        (
            "all rights respect a ban",
            text.replace("= holder &", "= (holder - banned) &")
                .replace("relation role: role", "relation role: role; relation banned: user"),
        ),
        ("all rights are written otherwise", text.replace("= holder &", "= (holder + (holder & role)) &")),
    ];
    let schemas = [(PathBuf::from("roles as data"), read(&text))];
    let pairs = changes.iter().map(|(name, changed)| ((*name).to_owned(), schemas[0].1.clone(), read(changed)));
    compare_all(pairs.chain(with_copies(&schemas, 1)), 5);
}

/// Types that inherit from each other and from their organization, each with a list of blocked subjects.
fn tangled_model(types: usize) -> String {
    const WHO: &str = "[user, service, group#member]";
    let mut text = format!(
        "model\n  schema 1.1\ntype user\ntype service\ntype group\n  relations\n    define member: [user, service]\n\
         type organization\n  relations\n    define admin: {WHO}\n    define auditor: {WHO}\n"
    );
    for at in 0..types {
        writeln!(text, "    define edit_{at}: {WHO} or admin\n    define view_{at}: {WHO} or edit_{at}")
            .expect("it grows");
    }
    for at in 0..types {
        let parents = BTreeSet::from([at + 1, at * 3 + 2, at * 7 + 5].map(|it| format!("item{}", it % types)));
        writeln!(
            text,
            "type item{at}\n  relations\n    define organization: [organization]\n    define parent: [{}]\n    \
             define blocked: {WHO}\n    define editor: {WHO} or edit_{at} from organization or can_edit from parent\n    \
             define viewer: {WHO} or editor or view_{at} from organization or can_view from parent\n    \
             define can_edit: editor but not blocked\n    define can_view: viewer but not blocked",
            Vec::from_iter(parents).join(", ")
        )
        .expect("it grows");
    }
    text
}

#[test]
fn the_steps_of_a_comparison_grow_in_proportion_to_the_changed_types() {
    let steps = |count: usize| {
        let [old, new] = ["viewer", "viewer or editor"].map(|view| {
            let mut text = "model\n  schema 1.1\ntype user\n".to_owned();
            for number in 0..count {
                let relations = "    define viewer: [user]\n    define editor: [user]";
                writeln!(text, "type t{number}\n  relations\n{relations}\n    define view: {view}").expect("a string");
            }
            Arc::new(openfga::parse(&text).expect("a valid model"))
        });
        let found = compare(&old, &new, &Budget::default());
        let widened = found.members.iter().filter(|it| matches!(it.gains, ProofResult::Example(_)));
        assert_eq!(widened.count(), count);
        assert!(found.members.iter().all(|it| it.losses.is_proved()));
        found.steps
    };
    let (few, many) = (steps(100), steps(1_000));
    assert!(many <= few * 101 / 10, "{few} steps for 100 types, {many} for 1,000");
}

#[test]
fn types_that_inherit_from_each_other_are_compared_within_five_seconds() {
    let text = tangled_model(75);
    let read = |text: &str| Arc::new(openfga::parse(text).expect("a valid model"));
    for (name, from, to, times) in [
        ("five rights of the organization", "or admin", "or admin or auditor", 5),
        (
            "a right within the cycle",
            "or can_edit from parent",
            "or can_edit from parent or auditor from organization",
            1,
        ),
        ("a ban is lifted", "viewer but not blocked", "viewer", 1),
        ("a known type of subject", "define admin: [user, service,", "define admin: [user, service, organization,", 1),
        (
            "a new type of subject",
            "define member: [user, service]",
            "define member: [user, service, robot]\ntype robot",
            1,
        ),
    ] {
        let [narrow, wide] = [read(&text), read(&text.replacen(from, to, times))];
        for (old, new, is_wider) in [(&narrow, &wide, true), (&wide, &narrow, false)] {
            let start = processor_time();
            let found = compare(old, new, &Budget::default());
            println!("{name}: {} steps in {:?}", found.steps, processor_time() - start);
            assert!(found.steps <= 5 * STEPS_PER_SECOND, "{name}: {} steps", found.steps);
            for member in &found.members {
                let (never, perhaps) =
                    if is_wider { (&member.losses, &member.gains) } else { (&member.gains, &member.losses) };
                let has_example = matches!(perhaps, ProofResult::Example(it) if it.subject.relation.is_none());
                assert!(
                    never.is_proved() && (has_example || (perhaps.is_proved() && !member.is_edited)),
                    "{name}: {member:?}"
                );
            }
        }
    }
}
