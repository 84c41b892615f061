//! Tests the OpenFGA parser on hostile input: it must not panic, exhaust the stack or take long.

use proptest::prelude::*;

use super::with_definition;
use crate::model::limits;
use crate::schema::openfga::{Model, parse};

#[test]
fn nesting_and_length_are_bounded() {
    let deep = |n: usize| with_definition(&format!("{}aaa{}", "(aaa or ".repeat(n), ")".repeat(n)));
    assert!(parse(&deep(limits::REWRITE_DEPTH - 1)).is_ok());
    let json = |n: usize| {
        let begin = r#"{"union": {"child": [{"this": {}}, "#.repeat(n);
        let end = "]}}".repeat(n);
        format!(
            r#"{{"type_definitions": [{{"type": "a", "relations": {{"r": {begin}{{"this": {{}}}}{end}}},
                 "metadata": {{"relations": {{"r": {{"directly_related_user_types": [{{"type": "a"}}]}}}}}}}}]}}"#
        )
    };
    assert!(parse(&json(limits::REWRITE_DEPTH - 1)).is_ok());
    for text in [deep(limits::REWRITE_DEPTH), deep(100_000), json(limits::REWRITE_DEPTH), json(10_000)] {
        let error = parse(&text).expect_err("nested too deep");
        assert!(error.message.contains("nested more than 128 levels deep"), "{error}");
    }
    assert!(parse(&format!("{{\"unknown\": {}{}}}", "[".repeat(100_000), "]".repeat(100_000))).is_err());
    assert!(parse(&" ".repeat(limits::SCHEMA_BYTES + 1)).expect_err("too long").message.contains("bytes long"));
}

#[test]
fn long_chains_are_validated_in_time() {
    let count = 20_000;
    let chain = |last: &str, operator: &str| {
        let links = (0..count).map(|i| format!("    define p{i}: aaa {operator} p{}\n", i + 1));
        with_definition(&format!("aaa\n{}    define p{count}: {last}", links.collect::<String>()))
    };
    assert!(parse(&chain("[user]", "and")).is_ok());
    assert!(parse(&chain("p0", "or")).expect_err("a circle").message.contains("computed from itself"));
    assert!(parse(&chain("[doc#p0]", "and")).expect_err("no way in").message.contains("nobody can ever have"));
    let wide: String = (0..count).map(|i| format!(" and p{i}")).collect();
    let relations: String = (0..count).map(|i| format!("    define p{i}: [user]\n")).collect();
    assert!(parse(&with_definition(&format!("aaa{wide}\n{relations}"))).is_ok());
}

#[test]
fn too_many_arrow_targets_are_refused() {
    let types: String = (0..1000).map(|n| format!("type t{n}\n  relations\n    define view: [user]\n")).collect();
    let all = (0..1000).map(|n| format!("t{n}")).collect::<Vec<_>>().join(", ");
    let ways = |count: usize| {
        let from = vec!["view from all"; count].join(" or ");
        with_definition(&format!("{from}\n    define all: [{all}]\n{types}"))
    };
    assert!(parse(&ways(100)).is_ok());
    assert!(parse(&ways(101)).expect_err("too many ways").message.contains("100000 possible targets"));
}

/// Words that make deep and nearly valid texts likely.
const WORDS: &[&str] = &[
    "model",
    "module",
    "schema",
    "1.1",
    "type",
    "extend",
    "relations",
    "define",
    "condition",
    "or",
    "and",
    "but not",
    "from",
    "with",
    "user",
    "doc",
    "own",
    ":",
    "*",
    "#",
    "[",
    "]",
    "(",
    ")",
    "{",
    "}",
    ",",
    "int",
    "list<int>",
    "a == 1",
    "'",
    "\"",
    "//",
    " #",
    "\n",
    "\r\n",
    "\t",
    " ",
    "-",
    "/",
    ".",
    "é",
    "\u{0}",
    "\u{2028}",
    "1",
];

/// A model that was read can be written, and keeps its meaning.
fn assert_sound(text: &str) {
    let Ok(model) = Model::read(text) else { return };
    let compiled = model.compile();
    let json = Model::read(&model.to_json().to_string()).expect("what was read can be read as JSON");
    assert_eq!(json.to_json(), model.to_json(), "{text}");
    if let Ok(schema) = compiled {
        assert_eq!(json.compile().expect("it was valid"), schema, "{text}");
        let written = model.to_dsl().expect("it was a text");
        assert_eq!(parse(&written).expect("it was valid").definitions, schema.definitions, "{text}\n{written}");
    }
}

proptest! {
    #[test]
    fn no_text_panics(text in any::<Vec<u8>>()) {
        assert_sound(&String::from_utf8_lossy(&text));
    }

    #[test]
    fn random_token_sequences_do_not_panic(
        words in prop::collection::vec(prop::sample::select(WORDS), 0..40),
        spaced in any::<bool>(),
    ) {
        let soup = words.join(if spaced { " " } else { "" });
        assert_sound(&soup);
        assert_sound(&with_definition(&soup));
        assert_sound(&with_definition(&format!("aaa\ncondition odd({soup}) {{ true }}")));
        assert_sound(&with_definition(&format!("aaa\ncondition odd(a: int) {{ {soup} }}")));
    }
}
