//! Tests valid and invalid mapping files of connectors, and the relationships that they derive from rows.

use quorate_core::schema::spicedb;

use super::*;
use crate::row::{Column, ColumnKind, ColumnValue, ElementKind};

const MAPPING: &str = r#"
source = "crm"

[tables.folders]
relationships = ["folder:{id}#parent@folder:{parent_id}"]

[tables.members]
when = "left_at == null"
relationships = [
    "team:{team_id}#member@user:{email|escape}",
    { relationship = "team:{team_id}#admin@user:{email|escape}", when = "role in ['admin', 'owner'] && level > 2" },
]

[tables."hr.shares"]
relationships = [{
    relationship = "folder:{folder}#guest@user:{person}",
    expires = "{valid_until}",
    caveat = "office",
    context = { zone = "Europe/{city}", floor = "{floor}", strict = true },
}]
"#;

fn columns(list: &[(&str, ColumnKind)]) -> Vec<Column> {
    list.iter().map(|(name, kind)| Column { name: (*name).to_owned(), kind: *kind }).collect()
}

fn values(list: &[&str]) -> Vec<ColumnValue> {
    let value = |text: &&str| if *text == "NULL" { ColumnValue::Null } else { ColumnValue::Text((*text).to_owned()) };
    list.iter().map(value).collect()
}

fn bind(mapping: &Mapping, table: &str, list: &[(&str, ColumnKind)]) -> Result<BoundTable, Vec<String>> {
    let table = mapping.tables().iter().find(|mapped| mapped.name.to_string() == table).expect("mapped");
    mapping.bind(table, &columns(list)).map_err(|problems| problems.iter().map(ToString::to_string).collect())
}

fn given(table: &BoundTable, row: &[&str]) -> Result<Vec<String>, String> {
    let tuples = table.relationships(&values(row)).map_err(|error| error.to_string())?;
    Ok(tuples.iter().map(|tuple| tuple.key.to_string()).collect())
}

const MEMBERS: [(&str, ColumnKind); 5] = [
    ("team_id", ColumnKind::Int),
    ("email", ColumnKind::Text),
    ("role", ColumnKind::Text),
    ("level", ColumnKind::Int),
    ("left_at", ColumnKind::Timestamp),
];

#[test]
fn rows_give_relationships() {
    let mapping = Mapping::parse(MAPPING).expect("valid");
    assert_eq!(mapping.source(), "crm");
    let folders =
        bind(&mapping, "public.folders", &[("parent_id", ColumnKind::Int), ("id", ColumnKind::Int)]).expect("valid");
    assert_eq!(given(&folders, &["1", "2"]), Ok(vec!["folder:2#parent@folder:1".to_owned()]));
    assert_eq!(given(&folders, &["NULL", "2"]), Ok(vec![]), "without a parent there is none");
    let padded = bind(&mapping, "public.folders", &[("parent_id", ColumnKind::Padded), ("id", ColumnKind::Padded)])
        .expect("valid");
    assert_eq!(given(&padded, &["a  ", "b "]), Ok(vec!["folder:b#parent@folder:a".to_owned()]));

    let members = bind(&mapping, "public.members", &MEMBERS).expect("valid");
    let member = "team:7#member@user:a=40b";
    let admin = "team:7#admin@user:a=40b";
    for (row, expected) in [
        (["7", "a@b", "admin", "3", "NULL"], vec![member, admin]),
        (["7", "a@b", "admin", "2", "NULL"], vec![member]),
        (["7", "a@b", "NULL", "9", "NULL"], vec![member]),
        (["7", "a@b", "admin", "3", "2026-01-01 00:00:00+00"], vec![]),
    ] {
        assert_eq!(given(&members, &row).expect("valid"), expected, "{row:?}");
    }
}

#[test]
fn ids_that_cannot_be_are_refused_with_the_column() {
    let mapping = Mapping::parse(MAPPING).expect("valid");
    let folders =
        bind(&mapping, "public.folders", &[("parent_id", ColumnKind::Text), ("id", ColumnKind::Text)]).expect("valid");
    for bad in ["a b", "*", "a:b"] {
        let error = given(&folders, &[bad, "2"]).expect_err(bad);
        assert!(error.contains("{parent_id|escape}"), "{error}");
    }
    let error = given(&folders, &["", "2"]).expect_err("an id has a character");
    assert!(!error.contains("escape"), "it would still be empty: {error}");

    let two = "source = \"a\"\n[tables.b]\nrelationships = [\"doc:{one}/{two}#own@usr:x\"]";
    let two =
        bind(&Mapping::parse(two).expect("valid"), "public.b", &[("one", ColumnKind::Text), ("two", ColumnKind::Text)]);
    let error = given(&two.expect("valid"), &["a", "b c"]).expect_err("a space");
    assert!(error.contains("{two|escape}"), "{error}");
}

#[test]
fn ids_are_validated_by_the_schema_language_of_the_store() {
    let text = "source = \"a\"\n[tables.b]\nrelationships = [\"doc-page:{id}#can-view@Group:{mail}#member\"]";
    let mapping = Mapping::parse(text).expect("a model can have these names");
    let in_store = |language, mail| {
        let mapping = mapping.clone().in_language(language);
        given(
            &bind(&mapping, "public.b", &[("id", ColumnKind::Int), ("mail", ColumnKind::Text)]).expect("valid"),
            &["1", mail],
        )
    };
    // The nodes know the language, even if a connector may not read the schema.
    for language in [Some(Language::Openfga), None] {
        assert_eq!(in_store(language, "ada@x"), Ok(vec!["doc-page:1#can-view@Group:ada@x#member".to_owned()]));
        assert!(in_store(language, "a b").expect_err("a space").contains("{mail|escape}"));
    }
    assert!(in_store(Some(Language::Spicedb), "ada@x").expect_err("an @").contains("{mail|escape}"));
}

#[test]
fn conditions_compare_with_null_and_with_values() {
    let of = [
        ("id", ColumnKind::Int),
        ("big", ColumnKind::Int),
        ("until", ColumnKind::Timestamp),
        ("role", ColumnKind::Text),
    ];
    let bound = |when: &str| {
        let relationships = "relationships = [\"doc:{id}#own@usr:x\"]";
        let text = format!("source = \"a\"\n[tables.b]\nwhen = '''{when}'''\n{relationships}");
        bind(&Mapping::parse(&text).expect("valid"), "public.b", &of)
    };
    let holds = |when: &str, big: &str, until: &str| {
        let given = given(&bound(when).expect("valid"), &["1", big, until, "NULL"]);
        !given.unwrap_or_else(|error| panic!("{when}: {error}")).is_empty()
    };
    let lasting = "until == null || until > timestamp(\"2029-01-01T00:00:00Z\")";
    for (until, expected) in [
        ("NULL", true),
        ("2030-01-01 00:00:00+00", true),
        ("2020-01-01 00:00:00+00", false),
        ("9999-12-31 00:00:00+00", true),
        ("infinity", true),
        ("-infinity", false),
    ] {
        assert_eq!(holds(lasting, "1", until), expected, "{until}");
    }
    // A double has the same value for both.
    let one = "9007199254740993";
    let other = "9007199254740992";
    for (when, big, expected) in [
        ("big != null && big == 9007199254740993", one, true),
        ("big != null && big == 9007199254740993", other, false),
        ("big == null || big != 9007199254740993", one, false),
        ("null == big || big % 2 == 1", "3", true),
        ("null == big || big % 2 == 1", "NULL", true),
        ("!(null == big) && big > 1", "NULL", false),
        ("big == null || big > 2.5", "3", true),
        ("role == null && big == 3", "3", true),
    ] {
        assert_eq!(holds(when, big, "NULL"), expected, "{when}: {big}");
    }
    for (when, message) in [("role = \"x\"", "==, &&"), ("role == \"x\" AND big > 1", "==, &&"), ("role > 1", "3:16")] {
        let problems = bound(when).expect_err(when);
        assert!(problems[0].contains(message), "{when}: {problems:?}");
    }
}

/// Whether a row with `value` in the column `it` is among those that the condition selects.
fn selects(when: &str, kind: ColumnKind, value: &str) -> bool {
    let of = [("id", ColumnKind::Int), ("it", kind), ("ok", ColumnKind::Bool), ("name", ColumnKind::Text)];
    let relationships = "relationships = [\"doc:{id}#own@usr:x\"]";
    let text = format!("source = \"a\"\n[tables.b]\nwhen = \"\"\"{when}\"\"\"\n{relationships}");
    let table =
        bind(&Mapping::parse(&text).expect("valid"), "public.b", &of).unwrap_or_else(|all| panic!("{when}: {all:?}"));
    !given(&table, &["1", value, "f", "Ada"]).unwrap_or_else(|error| panic!("{when}: {error}")).is_empty()
}

#[test]
fn null_is_neither_equal_nor_different() {
    for (when, kind, value, expected) in [
        ("(it == null && ok) || it != 'x'", ColumnKind::Text, "NULL", false),
        ("(it == null && ok) || it != 'x'", ColumnKind::Text, "y", true),
        ("(it == null && !ok) || it != 'x'", ColumnKind::Text, "NULL", true),
        ("it == null && !(it == 'x')", ColumnKind::Text, "NULL", false),
        ("(it == null && ok) || it != 5", ColumnKind::Int, "NULL", false),
        ("(it == null && ok) || it != 5.5", ColumnKind::Double, "NULL", false),
        ("(it == null && ok) || !it", ColumnKind::Bool, "NULL", false),
        ("(it == null && ok) || it != name", ColumnKind::Text, "NULL", false),
        ("it == null ? !ok : it == 'x'", ColumnKind::Text, "NULL", true),
        ("it != null && it.a == 1", ColumnKind::Json, "{\"a\":1}", true),
        ("it == null || it.a == 1", ColumnKind::Json, "NULL", true),
    ] {
        assert_eq!(selects(when, kind, value), expected, "{when}: {value}");
    }
}

#[test]
fn conditions_ignore_case_only_for_citext() {
    for (when, value, expected) in [
        ("it == 'Admin'", "aDMIN", true),
        ("'ADMIN' != it", "admin", false),
        ("it in ['Owner', 'Admin']", "ADMIN", true),
        ("!(it in ['Owner', 'Admin'])", "ADMIN", false),
        ("it.startsWith('AD') && it.contains('Mi')", "admin", true),
        ("it == null || it != 'Admin'", "NULL", true),
        ("it != 'Admin'", "NULL", false),
        // Compared with plain text, `citext` is plain text.
        ("it == name", "ada", false),
        ("it == name && name == 'Ada'", "Ada", true),
    ] {
        assert_eq!(selects(when, ColumnKind::Caseless, value), expected, "{when}: {value}");
    }
    assert!(!selects("it == 'Admin'", ColumnKind::Text, "admin"));
}

#[test]
fn conditions_on_arrays_match_whole_elements() {
    let texts = ColumnKind::List(ElementKind::Text);
    let numbers = ColumnKind::List(ElementKind::Int);
    for (when, kind, value, expected) in [
        ("'admin' in it", texts, "{guest,admin}", true),
        ("'admin' in it", texts, "{superadmin}", false),
        ("it.contains('admin')", texts, "{admin}", true),
        ("it.contains('admin')", texts, "{superadmin}", false),
        ("name in it", texts, "{Ada}", true),
        ("!('banned' in it)", texts, "{guest}", true),
        ("!('banned' in it)", texts, "{guest,NULL}", false),
        ("'guest' in it", texts, "{guest,NULL}", true),
        ("!('banned' in it)", texts, "NULL", false),
        ("it == null || 'a' in it", texts, "NULL", true),
        ("'Admin' in it", ColumnKind::List(ElementKind::Caseless), "{ADMIN}", true),
        ("it.exists(one, one.startsWith('a'))", texts, "{b,admin}", true),
        ("size(it) == 2", texts, "{a,b}", true),
        ("3 in it && !(4 in it)", numbers, "{{1,2},{3,5}}", true),
        ("3 in it", ColumnKind::List(ElementKind::Double), "{2.5,3}", true),
    ] {
        assert_eq!(selects(when, kind, value), expected, "{when}: {value}");
    }
}

#[test]
fn a_condition_that_reads_an_array_as_text_is_refused() {
    for (when, element) in [
        ("it == '{a,b}'", ElementKind::Text),
        ("it != null && it == '{a,b}'", ElementKind::Text),
        ("it.contains('a,b')", ElementKind::Text),
        ("it.contains('3')", ElementKind::Int),
    ] {
        let of = [("id", ColumnKind::Int), ("it", ColumnKind::List(element))];
        let relationships = "relationships = [\"doc:{id}#own@usr:x\"]";
        let text = format!("source = \"a\"\n[tables.b]\nwhen = \"{when}\"\n{relationships}");
        let Err(problems) = bind(&Mapping::parse(&text).expect("valid"), "public.b", &of) else { panic!("{when}") };
        assert!(problems[0].contains("an array is a list"), "{when}: {problems:?}");
    }
}

#[test]
fn a_condition_names_any_column() {
    let of = [
        ("id", ColumnKind::Int),
        ("left at", ColumnKind::Timestamp),
        ("in", ColumnKind::Bool),
        ("Größe", ColumnKind::Int),
    ];
    let bound = |when: &str| {
        let text = format!("source = \"a\"\n[tables.b]\nwhen = '{when}'\nrelationships = [\"doc:{{id}}#own@usr:x\"]");
        bind(&Mapping::parse(&text).expect("valid"), "public.b", &of)
    };
    let table = bound("`left at` == null && `in` && `Größe` > 1 && id in [1, 2]").expect("valid");
    for (row, expected) in [
        (["1", "NULL", "t", "2"], true),
        (["1", "2030-01-01 00:00:00+00", "t", "2"], false),
        (["1", "NULL", "f", "2"], false),
        (["1", "NULL", "t", "1"], false),
        (["3", "NULL", "t", "2"], false),
    ] {
        assert_eq!(!given(&table, &row).expect("valid").is_empty(), expected, "{row:?}");
    }
    let twice = bound("`id` > 1 && id < 3").expect("a name may stand with and without backquotes");
    assert_eq!(given(&twice, &["2", "NULL", "t", "1"]).expect("valid").len(), 1);
    for (when, message) in [
        (
            "left_at == null",
            "3:9: the condition `left_at == null` names no column; the columns are: id, `left at`, `in`, `Größe`",
        ),
        ("id > 1 && `left` == null", "3:19: there is no column \"left\""),
        ("id > 1 && `left at == null", "3:19: this ` is not closed"),
        ("`left at` == null && `in` > 1", "3:35: >"),
    ] {
        let problems = bound(when).expect_err(when);
        assert!(problems[0].starts_with(message), "{when}: {problems:?}");
    }
}

#[test]
fn a_value_that_was_left_out_and_is_not_known_is_named() {
    let mapping = Mapping::parse(MAPPING).expect("valid");
    let folders =
        bind(&mapping, "public.folders", &[("parent_id", ColumnKind::Text), ("id", ColumnKind::Text)]).expect("valid");
    let error = folders
        .relationships(&[ColumnValue::Unchanged, ColumnValue::Text("2".to_owned())])
        .expect_err("it is not there");
    assert!(
        error.to_string().contains("\"parent_id\"") && error.to_string().contains("REPLICA IDENTITY FULL"),
        "{error}"
    );
}

#[test]
fn expirations_and_caveat_contexts_come_from_columns() {
    let mapping = Mapping::parse(MAPPING).expect("valid");
    let of = [
        ("folder", ColumnKind::Text),
        ("person", ColumnKind::Text),
        ("valid_until", ColumnKind::Timestamp),
        ("city", ColumnKind::Text),
        ("floor", ColumnKind::Int),
    ];
    let shares = bind(&mapping, "hr.shares", &of).expect("valid");
    let limits = |time: &str| {
        let given = shares.relationships(&values(&["f", "p", time, "Oslo", "3"])).expect("valid");
        given.into_iter().next().map(|tuple| tuple.qualifiers)
    };
    for (time, expected) in [
        ("2030-01-01 00:00:00.25+00", Some(Some(1_893_456_000_250))),
        ("2030-01-01 01:00:00+01", Some(Some(1_893_456_000_000))),
        ("2030-01-01 00:00:00", Some(Some(1_893_456_000_000))),
        ("2030-01-01", Some(Some(1_893_456_000_000))),
        ("NULL", Some(None)),
        ("infinity", Some(None)),
        ("9999-12-31 00:00:00+00", Some(Some(253_402_214_400_000))),
        ("10000-02-29 00:00:00+00", Some(Some(253_402_300_799_999))),
        ("-infinity", None),
        ("1969-12-31 00:00:00+00", None),
    ] {
        let limits = limits(time);
        assert_eq!(limits.as_ref().map(|limits| limits.expires_at.map(|at| at.0)), expected, "{time}");
        let context = limits.and_then(|limits| limits.caveat).map(|caveat| caveat.context_json);
        let expected = expected.map(|_| r#"{"floor":3,"strict":true,"zone":"Europe/Oslo"}"#.to_owned());
        assert_eq!(context, expected);
    }
    assert!(shares.relationships(&values(&["f", "p", "soon", "Oslo", "3"])).is_err());
    let mut row = values(&["f", "p", "NULL", "Oslo", "3"]);
    row[3] = ColumnValue::Unchanged;
    assert!(shares.lacks_a_value(&row) && shares.relationships(&row).is_err());
}

#[test]
fn an_array_keeps_its_text_for_a_string_parameter() {
    let text = "source = 'a'\n[tables.b]\nrelationships = [{ relationship = 'doc:1#own@usr:1', caveat = 'tagged', \
                context = { whole = '{tags}', each = '{tags}' } }]";
    let schema = "caveat tagged(whole string, each list<string>) { whole in each }\ndefinition usr {}\n\
                  definition doc { relation own: usr with tagged }";
    let mapping = Mapping::parse(text).expect("valid").under_schema(&spicedb::parse(schema).expect("valid"));
    let table = bind(&mapping, "public.b", &[("tags", ColumnKind::List(ElementKind::Text))]).expect("valid");
    let tuples = table.relationships(&values(&["{a,b}"])).expect("valid");
    let caveat = tuples[0].qualifiers.caveat.as_ref().expect("it has one");
    assert_eq!(caveat.context_json, r#"{"each":["a","b"],"whole":"{a,b}"}"#);
}

#[test]
fn mapping_errors_have_line_column_and_remedy() {
    for (text, expected) in [
        ("source = crm", "1:10: this is not TOML"),
        ("[tables.a]\nrelationships = [\"a\"]", "1:1: the name of the source is missing"),
        ("source = \"CRM\"\n[tables.a]\nrelationships = [\"doc:{a}#own@usr:{b}\"]", "1:11: the name of a source has"),
        ("source = \"a\"", "1:13: no table is mapped"),
        (
            "source = \"a\"\n[tables.b]\n  relations = 1\nrelationships = [\"doc:{a}#own@usr:{b}\"]",
            "3:3: unknown key \"relations\"",
        ),
        ("source = \"a\"\n[tables.b]", "2:9: public.b gives no relationships"),
        ("source = \"a\"\n[tables.b]\nrelationships = [\"é\", 1]", "3:19: \"é\" is not a relationship"),
        (
            "source = \"a\"\n[tables.b]\nrelationships = [{ relationship = \"doc:{a}#own@usr:{b}\", expires = \"x\" }]",
            "names a column",
        ),
        (
            "source = \"a\"\n[tables.b]\nrelationships = [{ relationship = \"doc:{a}#own@usr:{b}\", context = {} }]",
            "belongs to a caveat",
        ),
        (
            "source = \"a\"\n[tables.b]\nrelationships = [\"doc:{a}#own@usr:{b}\"]\n[tables.\"public.b\"]\nrelationships = [\"doc:{a}#own@usr:{b}\"]",
            "mapped twice",
        ),
    ] {
        let problems: Vec<String> = Mapping::parse(text).expect_err(text).iter().map(ToString::to_string).collect();
        assert!(problems.iter().any(|problem| problem.contains(expected)), "{text}\n{problems:?}");
    }
}

#[test]
fn columns_and_conditions_are_validated_against_the_table() {
    let mapping = Mapping::parse(MAPPING).expect("valid");
    let problems = bind(&mapping, "public.folders", &[("id", ColumnKind::Int), ("parent", ColumnKind::Int)])
        .expect_err("no column");
    assert_eq!(problems, ["5:45: public.folders has no column \"parent_id\"; it has: id, parent"]);
    let mut texts = MEMBERS;
    texts[3].1 = ColumnKind::Text;
    let problems = bind(&mapping, "public.members", &texts).expect_err("a text is no number");
    assert!(problems.len() == 1 && problems[0].starts_with("11:"), "{problems:?}");
}

#[test]
fn validation_refuses_relationships_that_the_schema_does_not_allow() {
    let schema = |guest: &str| {
        let text = format!(
            "use expiration
            caveat office(zone string, floor int, strict bool) {{ strict || floor > 1 || zone == '' }}
            definition user {{}}
            definition team {{ relation member: user
                relation admin: user }}
            definition folder {{ relation parent: folder
                relation guest: {guest} }}"
        );
        spicedb::parse(&text).expect("valid")
    };
    let mapping = Mapping::parse(MAPPING).expect("valid");
    assert_eq!(mapping.validate(&schema("user with office and expiration")), []);
    let problems = mapping.validate(&schema("user"));
    assert_eq!(problems.len(), 1);
    assert!(problems[0].line == 16 && problems[0].message.contains("not allowed"), "{problems:?}");
    let other = MAPPING.replace("strict = true", "strickt = true");
    let problems = Mapping::parse(&other).expect("valid").validate(&schema("user with office and expiration"));
    assert!(problems.len() == 1 && problems[0].message.contains("\"strickt\""), "{problems:?}");
}

#[test]
fn only_a_change_of_meaning_changes_the_canonical_text() {
    let canonical = |text: &str| Mapping::parse(text).expect("valid").canonical();
    let same = MAPPING.replace("[tables.folders]", "# A comment.\n[tables.\"public.folders\"]");
    assert_eq!(canonical(MAPPING), canonical(&same));
    for (from, to) in [("left_at == null", "left_at != null"), ("{floor}", "{storey}"), ("|escape", ""), ("> 2", "> 3")]
    {
        assert_ne!(canonical(MAPPING), canonical(&MAPPING.replace(from, to)), "{from}");
    }
    // Later versions must produce the same canonical text.
    assert_eq!(
        canonical("source = \"a\"\n[tables.b]\nwhen = \"x\"\nrelationships = [\"doc:{a}#own@usr:{b|escape}\"]"),
        "mapping 1\ntable \"public\" \"b\" when \"x\"\n\"doc:{a}#own@usr:{b|escape}\"\n"
    );
}

#[test]
fn columns_give_plain_values_to_attributes() {
    const VALUES: &str = r#"source = "hr"
        [tables.staff]
        relationships = ["user:{id}#unit@string:{unit}", "user:{id}#admin@bool:{admin}", "user:{id}#tags@string:{tags}",
            "user:{id}#since@timestamp:{since}", "user:{id}#rate@double:{rate|escape}"]"#;
    let kinds = [
        ("id", ColumnKind::Int),
        ("unit", ColumnKind::Text),
        ("admin", ColumnKind::Bool),
        ("tags", ColumnKind::List(ElementKind::Text)),
        ("since", ColumnKind::Timestamp),
        ("rate", ColumnKind::Double),
    ];
    let schema = "use attributes\ndefinition user { attribute unit: string; attribute admin: bool\n\
                  attribute tags: set<string>; attribute since: timestamp; attribute rate: double }";
    let schema = spicedb::parse(schema).expect("valid");
    let mapping = Mapping::parse(VALUES).expect("valid").under_schema(&schema);
    assert!(mapping.validate(&schema).is_empty() && mapping.has_values());
    let staff = bind(&mapping, "public.staff", &kinds).expect("it fits");
    let row = given(&staff, &["7", "", "t", r#"{a.b,"c, d",NULL}"#, "2030-01-01 01:00:00+01", "1.50"]).expect("valid");
    let subjects: Vec<&str> = row.iter().filter_map(|text| Some(text.split_once('@')?.1)).collect();
    let time = "timestamp:2030-01-01T00=3A00=3A00Z";
    assert_eq!(subjects, ["string:=", "bool:true", "string:a=2Eb", "string:c=2C=20d", time, "double:1=2E5"]);
    assert_eq!(given(&staff, &["7", "NULL", "NULL", "{}", "NULL", "NULL"]), Ok(Vec::new()));
    assert!(given(&staff, &["7", "a", "t", "{}", "NULL", "NaN"]).expect_err("no number").contains("a finite number"));

    // A definition that only has the name of such a type keeps its ids.
    let own =
        Mapping::parse(VALUES).expect("valid").under_schema(&spicedb::parse("definition bool {}").expect("valid"));
    let staff = bind(&own, "public.staff", &kinds).expect("it fits");
    assert_eq!(given(&staff, &["7", "NULL", "t", "{}", "NULL", "NULL"]).expect("valid"), ["user:7#admin@bool:t"]);
}

#[test]
fn a_row_with_an_invalid_id_fails_and_has_its_relationships_with_the_id_escaped() {
    let text = "source = 'a'\ntables.b.relationships = ['doc:{tenant|escape}/{id}#banned@user:{login|lower}']";
    let mapping = Mapping::parse(text).expect("valid").in_language(Some(Language::Spicedb));
    let list = ["tenant", "id", "login"].map(|name| (name, ColumnKind::Text));
    let table = bind(&mapping, "public.b", &list).expect("it fits");
    for (row, expected, has_failed) in [
        (["a.b", "1", "ZXZl=="], "doc:a=2Eb/1#banned@user:zxzl==", false),
        (["a.b", "1.0", "ZXZl=="], "doc:a=2Eb/1=2E0#banned@user:zxzl==", true),
        (["a", "1", "J.Smith"], "doc:a/1#banned@user:j=2Esmith", true),
        (["a", "1", "*"], "doc:a/1#banned@user:=2A", true),
        (["a", "1", ""], "", true),
        (["a", "1", "j\u{FFFD}"], "", true),
    ] {
        let derived = table.derive(&values(&row));
        let made: String = derived.made.iter().map(|tuple| tuple.key.to_string()).collect();
        assert_eq!((made.as_str(), derived.has_failed()), (expected, has_failed), "{row:?}");
    }
}

#[test]
fn validation_refuses_relations_and_leavers_that_the_schema_lacks() {
    let schema = "definition user {}\ndefinition doc { relation banned: user\n permission view = banned }";
    let schema = quorate_core::schema::read(Language::Spicedb, schema).expect("valid");
    let problems = |text: &str| -> Vec<String> {
        let mapping = Mapping::parse(&format!("source = 'a'\n{text}")).expect("valid");
        mapping.validate(&schema).iter().map(ToString::to_string).collect()
    };
    assert_eq!(
        problems("relations = ['doc#banned', 'doc#baned', 'doc#view']"),
        ["2:28: the schema has no relation doc#baned", "2:41: the schema has no relation doc#view"]
    );
    let scim = "scim = { listen = '127.0.0.1:0', token_file = 'token', suspend = 'user:{externalId}' }\n\
                tables.users.relationships = ['doc:a#banned@user:{externalId}']";
    assert_eq!(problems(scim), [""; 0]);
    assert!(problems(&scim.replace("'user:", "'usr:")).concat().contains("no definition usr"));
}
