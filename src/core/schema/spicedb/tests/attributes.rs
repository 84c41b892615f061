//! Tests schemas with `use attributes`: parsing, errors, and attributes in tuple validation, dependencies and schema
//! changes.

use super::parse;
use crate::model::{ErrorCode, Language, ObjectRef, RelationName, SubjectRef, Tuple, TupleKey};
use crate::schema::{Member, Schema, SchemaChange, computable, diff, matters, stored_for};

fn text(members: &str) -> String {
    format!(
        "use attributes
definition user {{ attribute rank: int; attribute admin: bool; attribute unit: string }}
definition team {{ attribute rank: int; attribute unit: int }}
definition doc {{
    relation reader: user
    relation subject: doc
    attribute level: int
    attribute tags: set<string> // the line ends here
    attribute public: bool
    {members}
}}
caveat cleared(need int, have int) {{ have >= need }}
caveat org/among(all list<string>, one string) {{ one in all }}"
    )
}

fn schema(members: &str) -> Schema {
    parse(&text(members)).unwrap_or_else(|error| panic!("{members}: {error}"))
}

#[test]
fn calls_are_read_and_written_the_same() {
    let shown = |expression: &str| match schema(&format!("permission top = {expression}")).member("doc", "top") {
        Some(Member::Permission(top)) => top.rewrite.to_text(Language::Spicedb),
        other => panic!("{other:?}"),
    };
    for expression in [
        "(reader & cleared(level, subject.rank)) + public + subject.admin",
        "reader - cleared(-9223372036854775808, context.permission)",
        r#"org/among(tags, "a \"b\")") & org/among(["x","y"], context.x)"#,
        "subject.all(reader) + subject->reader",
        "has(tags) - has(subject.rank)",
    ] {
        assert_eq!(shown(expression), expression);
    }
    assert_eq!(shown("cleared(\n // least\n 3, /* own */ level)"), "cleared(3, level)");
}

#[test]
fn mistakes_are_refused_where_they_stand() {
    let cases = [
        ("attribute size: float", 21, "`float` is no type of an attribute"),
        ("attribute size: list<int>", 21, "set<…>"),
        ("attribute size: int = 1.5", 25, "no default for an attribute of type `int`: expected a whole number"),
        ("attribute size: uint = -1", 26, "not negative"),
        ("attribute size: set<int> = 1", 30, "expected a list"),
        ("attribute size: int = []", 25, "found a list"),
        ("attribute size: int = null", 27, "expected a constant"),
        ("attribute size: int = level", 27, "expected a constant"),
        ("attribute size: int = 1 2", 29, "the end of the statement"),
        ("permission top = has(reader)", 22, "is not an attribute"),
        ("permission top = has(level, tags)", 22, "`has` takes one attribute"),
        ("permission top = has(context.x)", 22, "`has` takes one attribute"),
        ("attribute reader: int", 5, "defined twice"),
        ("relation size: int", 20, "write `attribute size: int`"),
        ("relation other: doc#public", 21, "an attribute has no members"),
        ("permission top = level", 22, "only a `bool` stands for itself"),
        ("permission top = subject.rank", 22, "only a `bool` stands for itself"),
        ("permission top = context.on", 22, "pass it to a caveat"),
        ("permission top = reader - subject->public", 31, "define a permission there"),
        ("permission top = level->reader", 22, "only a relation can be followed"),
        ("permission top = reader & clear(level, 1)", 31, "caveat `clear` not found"),
        ("permission top = cleared(level)", 22, "2, not 1"),
        ("permission top = cleared(level, 1, 2)", 22, "2, not 3"),
        ("permission top = cleared(level, rank)", 22, "`subject.rank`"),
        ("permission top = cleared(level, reader)", 22, "is not an attribute"),
        ("permission top = cleared(level, subject.size)", 22, "no definition has an attribute `size`"),
        ("permission top = cleared(level, subject.unit)", 22, "`int` in definition `team` and `string` in"),
        ("permission top = cleared(level, tags)", 22, "parameter `have` of caveat `cleared` has type `int`"),
        ("permission top = cleared(1.5, level)", 22, "parameter `need` of caveat `cleared`: expected a whole"),
        ("permission top = cleared(9223372036854775808, level)", 22, "64 bits"),
        ("permission top = cleared(level, 1x)", 37, "not a constant"),
        ("permission top = org/among(tags, 'a')", 38, "double quotes"),
        ("permission top = cleared(subject->level, 1)", 37, "its own object"),
    ];
    for (member, column, part) in cases {
        let Err(error) = parse(&text(member)) else { panic!("not refused: {member}") };
        assert!(error.message.contains(part), "{member}: {error}");
        assert_eq!((error.start.line, error.start.column), (10, column), "{member}: {error}");
    }
}

#[test]
fn attribute_syntax_needs_use_attributes() {
    let refusal = |text: &str| parse(text).expect_err(text).message;
    assert!(refusal("use attributes\ndefinition duration {}").contains("`use attributes`"));
    assert!(refusal("definition doc { attribute level: int }").contains("`use attributes`"));
    assert!(refusal("definition doc { permission top = cleared(1) }").contains("`use attributes`"));
    let plain = parse("definition int {}\ndefinition doc { relation attribute: int }").unwrap();
    assert_eq!(plain.check_tuple(&tuple("attribute", "int", "03")), Ok(()));
    assert!(parse("use attributes\ndefinition doc { relation attribute: doc; permission top = attribute }").is_ok());
}

#[test]
fn no_beginning_of_a_text_panics() {
    let whole = text(
        r#"attribute size: set<int> = [1]; permission top = org/among(["ü"], /* c */ "é") & cleared(-1, context.x) - subject.admin"#,
    );
    let read = whole.char_indices().filter(|(end, _)| parse(&whole[..*end]).is_ok()).count();
    assert!(read < 10 && parse(&whole).is_ok(), "{read}");
}

fn tuple(relation: &str, of: &str, id: &str) -> Tuple {
    let resource = ObjectRef::new("doc", "a").unwrap();
    let relation = RelationName::new(relation).unwrap();
    Tuple::unqualified(TupleKey { resource, relation, subject: SubjectRef::new(of, id, "").unwrap() })
}

#[test]
fn only_a_value_in_its_spelling_is_written_or_deleted() {
    let schema = schema("");
    assert_eq!(schema.check_tuple(&tuple("tags", "string", "=")), Ok(()));
    let cases = [
        (tuple("level", "int", "03"), ErrorCode::InvalidArgument, "write `int:3`"),
        (tuple("level", "int", "high"), ErrorCode::InvalidArgument, "a whole number"),
        (tuple("level", "double", "3"), ErrorCode::InvalidSubjectType, "has type `int`"),
        (tuple("tags", "string", "*"), ErrorCode::InvalidSubjectType, "has type `set<string>`"),
    ];
    for (tuple, code, part) in cases {
        for error in [schema.check_tuple(&tuple).unwrap_err(), schema.check_deletion(&tuple).unwrap_err()] {
            assert!(error.code == code && error.message.contains(part), "{error}");
        }
    }
}

#[test]
fn a_permission_depends_on_the_attribute_of_every_type_of_subject() {
    let schema = schema("permission top = cleared(level, subject.rank)");
    let held = stored_for(&schema, &["doc#top".parse().unwrap()]).unwrap();
    let held: Vec<String> = held.iter().map(|(of, name)| format!("{of}#{name}")).collect();
    assert_eq!(held, ["doc#level", "team#rank", "user#rank"]);
    for (definition, member) in [("team", ""), ("user", "rank"), ("doc", "level")] {
        let found = computable(&schema, definition, member, "").unwrap();
        assert!(found.iter().any(|it| it.name.as_str() == "top"), "{definition}#{member}: {found:?}");
    }
}

#[test]
fn a_set_that_becomes_single_is_a_change() {
    let set = schema("attribute size: set<int>");
    let single = schema("attribute size: int");
    let changes = diff(&set, &single).unwrap();
    let [SchemaChange::SubjectTypeRemoved(before, _), SchemaChange::SubjectTypeAdded(after, _)] = &changes[..] else {
        panic!("{changes:?}");
    };
    assert_eq!([before, after].map(|it| it.attribute.unwrap().to_string()), ["set<int>", "int"]);
    assert!(matters(&set, &single));
}

#[test]
fn a_default_is_any_constant_in_one_form() {
    let cases = [
        ("bool = true", "true"),
        ("int = -9223372036854775808 // the least", "-9223372036854775808"),
        ("uint = 18446744073709551615", "18446744073709551615"),
        ("double = 1.50", "1.5"),
        (r#"string = "R&D }""#, r#""R&D }""#),
        (r#"string = """#, r#""""#),
        (r#"timestamp = "2030-01-01T01:00:00+01:00""#, r#""2030-01-01T00:00:00Z""#),
        (r#"duration = "1h""#, r#""3600s""#),
        (r#"ipaddress = "10.0.0.1""#, r#""10.0.0.1""#),
        ("set<string>=[]", "[]"),
        ("set<int> = [2,\n 1, 2]", "[1,2]"),
    ];
    for (declared, expected) in cases {
        let schema = schema(&format!("attribute size: {declared}\n permission top = public"));
        assert_eq!(schema.attribute_default("doc", "size").unwrap().to_string(), expected);
        assert!(schema.outline.uses_defaults && schema.member("doc", "top").is_some());
    }
    let refusal = |declared: String| parse(&text(&format!("attribute size: {declared}"))).unwrap_err().message;
    assert!(refusal(format!("set<int> = {:?}", (0..101).collect::<Vec<_>>())).contains("at most 100 values"));
    assert!(refusal(format!("string = {:?}", ".".repeat(400))).contains("at most 1024 bytes"));
}

#[test]
fn a_caveat_named_has_keeps_its_meaning() {
    let own = parse(&(text("permission top = has(level)") + "\ncaveat has(level int) { level > 0 }")).unwrap();
    assert!(!own.outline.uses_defaults && !own.asks_presence("doc", "level"));
    let built_in = schema("permission top = has(level)");
    assert!(built_in.outline.uses_defaults && built_in.asks_presence("doc", "level"));
    assert!(!schema("relation has: user; permission top = has").outline.uses_defaults);
    // Earlier versions cannot read this either.
    assert!(
        parse("use attributes\nuse partial\npartial unused { attribute size: int = 1 }").unwrap().outline.uses_defaults
    );
}

#[test]
fn another_default_is_a_change() {
    let [none, one, same] = ["", " = [1, 2]", " = [2, 1]"].map(|it| schema(&format!("attribute size: set<int>{it}")));
    assert!(diff(&one, &same).unwrap().is_empty() && !matters(&one, &same) && matters(&none, &one));
    let changes = diff(&none, &one).unwrap();
    let [SchemaChange::SubjectTypeRemoved(before, _), SchemaChange::SubjectTypeAdded(after, _)] = &changes[..] else {
        panic!("{changes:?}");
    };
    assert!(before.default.is_none() && after.default.is_some());
}
