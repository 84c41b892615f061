//! Checks that a test switches on each mutant. A mutant that no test names proves nothing, and only clutters the product's code.

use std::collections::HashSet;

use super::{files, read, report, rust_files};

const TABLE: &str = "src/core/mutant/table.rs";

/// Each mutant of the table, after the name of its list.
fn mutants(table: &str) -> Vec<(&str, &str)> {
    let mut list = "";
    let mut found = Vec::new();
    for line in table.lines().skip_while(|line| *line != "mutants! {").map(str::trim).filter(|it| !it.starts_with("//"))
    {
        if let Some(name) = line.strip_suffix(" {") {
            list = name;
        } else if let Some(name) = line.strip_suffix(',') {
            found.push((list, name));
        }
    }
    found
}

/// The part of a file that is test code.
fn test_code<'a>(name: &str, text: &'a str) -> &'a str {
    let is_test = ["tests/", "jepsen/"].iter().any(|directory| name.starts_with(directory))
        || ["/tests/", "/tests.rs", "/model_check", "/simulation/"].iter().any(|part| name.contains(part));
    if is_test { text } else { text.split_once("#[cfg(test)]\nmod tests {").map_or("", |(_, tests)| tests) }
}

/// The names outside comments and hooks, without case and hyphens: `skip-wait`, as in `QUORATE_MUTANT`, names `SkipWait`.
fn names(code: &str) -> impl Iterator<Item = String> {
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//") && !line.contains(".is_on()"));
    let words = lines.flat_map(|line| line.split(|it: char| !it.is_ascii_alphanumeric() && !"-_:".contains(it)));
    let words = words.map(|word| word.rsplit_once("mutant::").map_or(word, |(_, name)| name));
    words.map(|word| word.replace('-', "").to_ascii_lowercase())
}

fn unnamed<'a>(table: &'a str, names: &HashSet<String>) -> Vec<&'a str> {
    let is_named = |name: String| names.contains(&name.to_ascii_lowercase());
    let is_used = |(list, mutant): &(&str, &str)| {
        is_named(format!("Mutant::{list}")) || is_named(format!("Mutant::{mutant}")) || is_named((*mutant).to_owned())
    };
    mutants(table).into_iter().filter(|it| !is_used(it)).map(|(_, mutant)| mutant).collect()
}

#[test]
fn a_test_names_every_mutant() {
    let sources = rust_files().into_iter().chain(files("tests", "py")).filter(|name| name != "tests/tidy/mutants.rs");
    let mut named = HashSet::new();
    for name in sources {
        named.extend(names(test_code(&name, &read(&name))));
    }
    let table = read(TABLE);
    assert!(mutants(&table).len() > 100, "{TABLE} has another form than this test expects");
    let advice = "no test names it, alone or by its list; let a test catch it, or delete it";
    report(unnamed(&table, &named).iter().map(|mutant| format!("{TABLE}: {mutant}: {advice}")).collect());
}

#[test]
fn a_hook_or_a_comment_does_not_name_a_mutant() {
    let table = "mutants! {\n ONE {\n /// Two,\n First,\n SecondBug,\n Third,\n Fourth,\n }\n TWO {\n Fifth,\n }\n}";
    let code =
        "Mutant::First.during(f); run(\"second-bug\"); Mutant::TWO\n// Mutant::Third\nif Mutant::Fourth.is_on() {}";
    assert_eq!(unnamed(table, &names(code).collect()), ["Third", "Fourth"]);
}
