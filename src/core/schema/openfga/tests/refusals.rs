//! Tests that invalid OpenFGA models are refused, with the right position in the error.

use super::{model, with_definition};
use crate::model::ErrorCode;
use crate::schema::openfga::parse;

/// The line and column, the message, and which rule of OpenFGA is broken; empty for a rule of the grammar.
fn refused(text: &str) -> (usize, usize, String, String) {
    let error = parse(text).expect_err(text);
    let rule = error.details.iter().find(|(name, _)| *name == "rule").map(|(_, rule)| rule.clone());
    (error.start.line, error.start.column, error.message, rule.unwrap_or_default())
}

#[test]
fn the_grammar_is_that_of_the_official_tools() {
    for (text, line, column, message) in [
        ("", 1, 1, "expected `model` or `module`, found the end of the text"),
        ("definition user {}", 1, 1, "found `definition`"),
        ("model schema 1.1", 1, 7, "expected the end of the line, found `schema`"),
        ("model\n  schema one", 2, 10, "a version of the language"),
        ("module core\ntype user", 1, 8, "a part of a model"),
        ("model\n  schema 1.1\ntype user type doc", 3, 11, "expected the end of the line, found `type`"),
        ("model\n  schema 1.1\nextend type user", 3, 13, "only modules can extend"),
        ("model\n  schema 1.1\ntype user\n  relations\ntype doc", 5, 1, "expected `define`, found `type`"),
        ("model\n  schema 1.1\ntype or", 3, 6, "`or` is a reserved word"),
        ("model\n  schema 1.1\ntype 1st", 3, 6, "the name of the type, found `1`"),
        ("model\n  schema 1.1\ncondition x(a: int) { a == 1 }\ntype user", 4, 1, "types must come before conditions"),
        ("model\n  schema 1.1\ntype user\ncondition x(a: real) { true }", 4, 16, "\"real\" is not a parameter type"),
        ("model\n  schema 1.1\ntype user\ncondition x(a: bytes) { true }", 4, 16, "\"bytes\" is not a parameter type"),
        ("model\n  schema 1.1\ntype user\ncondition x(a: int) { a == '}", 4, 28, "never closed"),
        ("model\n  schema 1.1\ntype user\ncondition x(a: int) { }", 4, 22, "expected the expression"),
        ("model\n  schema 1.1\ntype user\ncondition x(a: int) { a == 1", 4, 29, "`}` at the end of the condition"),
        ("model\n  schema 1.1\ntype user\ncondition x(a: string) { a == 'b #c' }", 4, 31, "a comment begins at ` #`"),
        ("model\n  schema 1.1\ntype a\n  relations\n    define b: [a]\n      or c", 6, 7, "on one line"),
        ("model\n  schema 1.1\ntype a\n  relations\n    define b: [a]\n    Define c: b", 6, 5, "expected `define`, "),
    ] {
        let found = refused(text);
        assert!((found.0, found.1) == (line, column) && found.2.contains(message), "{text:?}: {found:?}");
    }
    for (definition, column, message) in [
        ("", 17, "expected the name of a relation, or types in brackets"),
        ("aaa or bbb and ccc", 28, "put parentheses"),
        ("aaa but not bbb but not ccc", 33, "has only two operands"),
        ("aaa or [user]", 24, "come first"),
        ("aaa or (bbb", 28, "expected `)`, found the end of the line"),
        ("aaa  from", 26, "expected a blank"),
        ("[user:1]", 23, "expected `*`"),
        ("[]", 18, "the name of a type"),
        ("[user with $expression]", 28, "is experimental in OpenFGA and not supported"),
        ("aaa + bbb", 21, "`but not` or the end of the line, found `+`"),
        ("aaa OR bbb", 21, "`but not` or the end of the line, found `OR`"),
        ("aaa or\n      bbb", 21, "on one line with both operands"),
        ("aaa but  not bbb", 21, "with spaces around them"),
        ("aaa or(bbb)", 21, "with spaces around them"),
        ("aaa\t# why", 21, "begins a comment only after a space"),
        ("(aaa\n or bbb)", 21, "expected `)`"),
    ] {
        let found = refused(&with_definition(definition));
        assert!((found.0, found.1) == (10, column) && found.2.contains(message), "{definition:?}: {found:?}");
    }
}

#[test]
fn the_rules_are_those_of_the_server() {
    for (definition, rule, message) in [
        ("top", "invalid-userset-rewrite", "defined as itself"),
        ("absent", "missing-definition", "`absent` is not defined in type `doc`"),
        ("aaa from absent", "missing-definition", "`absent` is not defined"),
        (
            "user",
            "missing-definition",
            "`user` is not defined in type `doc`; to let tuples name a `user`, write `[user]`",
        ),
        ("absent from aaa", "invalid-relation-on-tupleset", "has a relation `absent`"),
        ("[absent]", "invalid-relation-type", "type `absent` is not defined"),
        ("[doc#absent]", "invalid-relation-type", "`absent` is not defined in type `doc`"),
        ("[user with absent]", "condition-not-defined", "condition `absent` is not defined"),
        ("[doc#top]", "relation-no-entry-point", "nobody can ever have relation `top` of type `doc`"),
        ("aaa and top from aaa", "relation-no-entry-point", "nobody can ever have"),
        ("aaa\n    define end: ddd from top", "tupleuserset-not-direct", "is used after `from`"),
        ("[doc:*]\n    define end: ddd from top", "invalid-relation-type", "can only allow objects"),
        ("[doc#aaa]\n    define end: ddd from top", "invalid-relation-type", "can only allow objects"),
        ("aaa or end\n    define end: aaa and top", "relation-no-entry-point", "is computed from itself"),
        ("aaa\n    define aaa: [user]", "duplicated-error", "`aaa` is defined twice in type `doc`"),
        ("aaa\n    define self: [user]", "reserved-relation-keywords", "`self` or `this`"),
        ("aaa\ntype this", "reserved-type-keywords", "`self` or `this`"),
        ("aaa\ntype doc", "duplicated-error", "type `doc` is defined twice"),
        ("aaa\ncondition x(a: int) { a }", "", "of a condition must be a bool"),
        (
            "aaa\ncondition x(a: int) { a == 1 }\ncondition x(a: int) { a == 1 }",
            "duplicated-error",
            "`x` is defined twice",
        ),
        ("aaa\ncondition x(a: int, a: int) { a == 1 }", "duplicated-error", "parameter `a`"),
    ] {
        let (_, _, found, broken) = refused(&with_definition(definition));
        assert!(found.contains(message) && broken == rule, "{definition:?}: {broken:?} {found}");
    }
    let (line, _, message, rule) = refused("model\n  schema 1.0\ntype user");
    assert_eq!((line, rule.as_str()), (2, "schema-version-unsupported"), "{message}");
    assert_eq!(refused("model\n  schema 1.1\n").3, "missing-definition");
    let long = "x".repeat(51);
    assert_eq!(refused(&with_definition(&format!("aaa\n    define {long}: aaa"))).3, "invalid-name");
}

/// Two paths to the same relation are not a loop: a loop has no other entry point.
#[test]
fn relations_with_an_entry_point_are_accepted() {
    for definition in [
        "[user, doc#top]",
        "aaa or top from aaa",
        "end\n    define end: [user] or more\n    define more: ddd and ddd",
        "two\n    define two: one and other\n    define other: one\n    define one: [doc#aaa]",
    ] {
        assert!(parse(&with_definition(definition)).is_ok(), "{definition}");
    }
}

#[test]
fn an_expression_is_refused_at_its_place_in_the_file() {
    let condition = |line: &str| format!("aaa\ncondition x(a: int) {{\n  a == 1 && # one\n  {line}\n}}");
    let (line, column, message, _) = refused(&with_definition(&condition("a == b")));
    assert_eq!((line, column), (13, 8), "{message}");
    let json = r#"{"type_definitions": [{"type": "user"}],
        "conditions": {"x": {"name": "x", "expression": "a ==\n b", "parameters": {"a": {"type_name": "TYPE_NAME_INT"}}}}}"#;
    let (line, column, message, _) = refused(json);
    assert!((line, column) == (2, 57) && message.contains("unknown name b"), "{line}:{column} {message}");
}

/// A stored model may have one.
#[test]
fn a_constant_that_cannot_be_read_is_refused_in_a_new_model() {
    for (expression, expected) in [
        (r#"a > duration("1d")"#, Some("duration() cannot read")),
        (r#"a > duration("24h") && timestamp("2024-01-01") > timestamp(0)"#, Some("timestamp() cannot read")),
        (r#""a".matches("[")"#, Some("the pattern lacks a ]")),
        (r#"a > duration("24h") && "a".matches("[a]") && int("1") == 1"#, None),
        // As in OpenFGA, only where it is evaluated.
        (r#"ipaddress("none") != null"#, None),
    ] {
        let text = with_definition(&format!("aaa\ncondition x(a: duration) {{\n  {expression}\n}}"));
        let model = model(&text);
        assert!(model.compile().is_ok(), "{expression}");
        match (model.compile_new(), expected) {
            (Ok(_), None) => {}
            (Err(refused), Some(why)) => {
                let error = refused.error;
                assert!(error.start.line == 12 && error.message.contains(why), "{expression}: {error:?}");
            }
            (result, _) => panic!("{expression}: {result:?}"),
        }
    }
}

#[test]
fn json_that_is_no_model_is_refused_where_it_is_none() {
    let with = |userset: &str| {
        format!("{{\"type_definitions\": [{{\"type\": \"a\",\n \"relations\": {{\"r\": {userset}}}}}]}}")
    };
    for (json, line, column, message) in [
        ("{\"a\": 1,\n é}".to_owned(), 2, 2, "not JSON"),
        ("{\n \"type_definitions\": {}}".to_owned(), 2, 22, "the type definitions must be a list"),
        ("{\"type_definitions\": [{\"type\": 7}]}".to_owned(), 1, 32, "type must be a string"),
        ("{\"type_definitions\": [{}]}".to_owned(), 1, 23, "is not a valid name of a type"),
        (with("{}"), 2, 21, "is one of `this`"),
        (with("{\"union\": {\"child\": []}}"), 2, 21, "less than two operands"),
        (with("{\"difference\": {\"base\": {\"this\": {}}}}"), 2, 36, "lacks `subtract`"),
        (with("{\"this\": {}}"), 2, 21, "has no types"),
    ] {
        let found = refused(&json);
        assert!((found.0, found.1) == (line, column) && found.2.contains(message), "{json}: {found:?}");
    }
    let other_name =
        r#"{"type_definitions": [{"type": "a"}], "conditions": {"x": {"name": "y", "expression": "true"}}}"#;
    assert_eq!(refused(other_name).3, "different-nested-condition-name");
    assert!(model(&other_name.replace("\"y\"", "\"x\"")).compile().is_ok(), "a condition may take nothing");
    let error = crate::model::Error::from(parse("model").expect_err("no version"));
    assert_eq!(error.code, ErrorCode::SchemaParse);
}
