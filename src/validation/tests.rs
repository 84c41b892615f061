//! Tests validation on whole files and the files that they refer to: warnings, splitting into sections, and loading the
//! initial data of stores.

use quorate_core::model::Language;

use crate::*;

const SCHEMA: &str = "use expiration\ndefinition user {}\ndefinition doc {\n relation parent: doc\n \
                      relation viewer: user | user with expiration\n permission view = viewer + parent->veiw\n}\n";
const MODEL: &str = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";
const TUPLE: &str = "- {user: 'user:a', relation: viewer, object: 'doc:1'}\n";

/// The report about the first file.
fn report(files: &[(&str, &str)]) -> Report {
    validate(&Environment::from_files(&SentFiles::from_files(files)), Path::new(files[0].0), files[0].1)
}

fn lines(problems: &[ValidationProblem], path: &str) -> Vec<String> {
    problems.iter().map(|problem| problem.at(Path::new(path))).collect()
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

#[test]
fn warnings_stand_at_their_place_and_fail_nothing() {
    let relationships = "relationships: |-\n  doc:1#viewer@user:a[expiration:2999-01-01T00:00:00Z]\n  \
                         doc:2#viewer@user:a[expiration:2020-01-01T00:00:00Z]\n  \
                         doc:3#viewer@user:a[expiration:2021-01-01T00:00:00Z]\n";
    let found = report(&[("a.yaml", &format!("schema: |-\n{}{relationships}", indented(SCHEMA)))]);
    let warnings = lines(&found.warnings, "a.yaml");
    assert!(found.problems.is_empty() && warnings.len() == 2, "{found:?}");
    assert!(warnings[0].starts_with("a.yaml:7: schema, column 29: the arrow from `parent` to `veiw`"), "{warnings:?}");
    assert_eq!(
        warnings[1],
        "a.yaml:11: the expiration of doc:2#viewer@user:a is in the past (2020-01-01T00:00:00Z), so the relationship \
         counts as deleted; the same is true of 1 more"
    );
    let root = "use import\nimport \"parts/doc.zed\"";
    let found = report(&[("a.yaml", "schemaFile: root.zed"), ("root.zed", root), ("parts/doc.zed", SCHEMA)]);
    assert!(lines(&found.warnings, "a.yaml")[0].starts_with("parts/doc.zed:6: schema, column 29: "), "{found:?}");
}

#[test]
fn an_expiration_under_a_schema_without_any_names_the_missing_line() {
    let names_it = |schema: &str| {
        let text = "schemaFile: s.zed\nrelationships: doc:1#parent@doc:2[expiration:2999-01-01T00:00:00Z]";
        report(&[("a.yaml", text), ("s.zed", schema)]).problems[0].message.contains("needs the line `use expiration`")
    };
    assert!(names_it("definition doc { relation parent: doc }"));
    assert!(!names_it(SCHEMA), "it has the line");
}

#[test]
fn named_files_may_lie_above_and_are_not_quoted_if_they_are_something_else() {
    let modules = "schema: '1.2'\ncontents: [core.fga]";
    let core = MODEL.replace("model\n  schema 1.1", "module core");
    let problems = |text: &str| {
        let files = [("tests/a.fga.yaml", text), ("model.fga", MODEL), ("fga.mod", modules), ("core.fga", &core)];
        let secrets =
            ["secret", "secret.fga", "secret.yaml", "secret.csv", "secret.jsonl"].map(|name| (name, "s3cret: 1"));
        let all = [&files[..], &[("tuples.yaml", TUPLE)], &secrets].concat();
        lines(&report(&all).problems, "tests/a.fga.yaml")
    };
    let test = "tests:\n- check: [{user: 'user:a', object: 'doc:1', assertions: {viewer: true}}]\n";
    for text in [
        format!("model_file: ../model.fga\ntuple_file: ../tuples.yaml\n{test}"),
        format!("model_file: ../fga.mod\ntuple_files: [../tuples.yaml]\n{test}"),
        format!("model_file: ../model.fga\n{test}  tuple_file: ../tuples.yaml\n"),
    ] {
        assert_eq!(problems(&text), [""; 0], "{text}");
    }
    for name in ["secret", "secret.fga", "secret.yaml"] {
        let found = problems(&format!("model_file: ../{name}"));
        assert_eq!(found, [format!("tests/a.fga.yaml:1: model_file \"../{name}\": it is not a model")]);
    }
    let found = report(&[("a.fga.yaml", "model_file: fga.mod"), ("fga.mod", "s3cret: 1")]).problems;
    assert!(found[0].message.ends_with("it is not a model"), "{found:?}");
    for name in ["secret.yaml", "secret.csv", "secret.jsonl"] {
        let found = problems(&format!("model_file: ../model.fga\ntuple_file: ../{name}"));
        assert!(found[0].contains("it is not a file of tuples") && !found[0].contains("s3cret"), "{found:?}");
    }
    assert!(problems("model_file: /model.fga")[0].ends_with("such as ../model.fga"));
}

#[test]
fn a_long_chain_under_validation_is_refused_before_the_stack_ends() {
    let chain: String = (0..110).map(|n| format!("  folder:{n}#parent@folder:{}\n", n + 1)).collect();
    let view = format!("parent->view{}", " - banned".repeat(19));
    let text = format!(
        "schema: 'definition folder {{ relation parent: folder; relation banned: folder; permission view = {view} }}'\n\
         relationships: |-\n  folder:0#banned@folder:0\n{chain}validation:\n  folder:0#view: []\n"
    );
    let work = move || report(&[("a.yaml", &text)]).problems;
    let thread =
        std::thread::Builder::new().stack_size(quorate_core::engine::STACK_BYTES).spawn(work).expect("a thread");
    let problems = thread.join().expect("it ends");
    assert!(problems[0].message.contains("nested more than 2000 levels"), "{:?}", problems[0]);
}

#[test]
fn a_file_is_split_as_it_is_written() {
    let split = |name: &str, text: &str| sections(Path::new(name), text).expect(text);
    let rest = "# Who may.\nassertions:\n  assertTrue: ['doc:1#viewer@user:a'] # why\nvalidation: {}\n";
    let found = split("a.yaml", &format!("---\nschema: \"a\\nb\"\nrelationships: >-\n  c\n\n  d\n{rest}"));
    let parts = (found.language, found.schema.as_str(), found.relationships.as_str(), found.assertions.as_str());
    assert_eq!(parts, (Language::Spicedb, "a\nb", "c\nd", rest));

    let found =
        split("a.yaml", &format!("name: docs\nmodel_file: ../m.fga\ntuples:\n{TUPLE}tests: []\ntuple_file: t.csv\n"));
    assert_eq!((found.language, found.schema_file.as_str()), (Language::Openfga, "../m.fga"));
    assert_eq!(found.relationships, format!("tuples:\n{TUPLE}tuple_file: t.csv\n"));
    assert_eq!(found.assertions, "name: docs\ntests: []\n");

    let json = r#"{"schemaFile": "s.zed", "relationships": ["doc:1#viewer@user:a"], "assertions": {"assertFalse": ["doc:1#view@user:a"]}}"#;
    let found = split("a.json", json);
    let joined =
        format!("schemaFile: s.zed\nrelationships: |-\n{}{}", indented(&found.relationships), found.assertions);
    let problems = report(&[("a.yaml", &joined), ("s.zed", SCHEMA)]).problems;
    assert!(problems.len() == 1 && problems[0].message.ends_with("expected denied, found allowed"), "{problems:?}");
}

/// Loads the first `count` files.
fn load(count: usize, files: &[(&str, &str)]) -> Result<Vec<StoreData>, String> {
    let file = |(name, text): &(&str, &str)| StoreFile { store: None, path: name.into(), text: (*text).to_owned() };
    let loaded: Vec<StoreFile> = files[..count].iter().map(file).collect();
    let data = store_data(&Environment::from_files(&SentFiles::from_files(files)), &loaded, &mut Vec::new());
    data.map_err(|problem| problem.at(problem.file.as_deref().expect("it names its file")))
}

#[test]
fn files_are_joined_to_the_data_of_stores() {
    let tests = format!("name: shop\nmodel_file: m.fga\ntuples:\n{TUPLE}");
    let files = [
        ("a.yaml", "schema: 'definition team { relation member: user }'\nrelationships: team:t#member@user:a"),
        (
            "b.yaml",
            "schemaFile: s.zed\nrelationships: doc:1#viewer@user:a\nassertions: {assertTrue: ['doc:9#view@user:a']}",
        ),
        ("c.yaml", "relationships: doc:1#viewer@user:a[expiration:2999-01-01T00:00:00Z]"),
        ("d.txt", "doc:2#viewer@user:a"),
        ("e.csv", "resource,relation,subject\ndoc:3,viewer,user:a"),
        ("f.fga.yaml", &tests),
        ("s.zed", SCHEMA),
        ("m.fga", MODEL),
    ];
    let [shop, model, default] = <[StoreData; 3]>::try_from(load(8, &files).expect("valid")).expect("three stores");
    assert_eq!((shop.openfga_store.as_deref(), shop.tuples.len()), (Some("shop"), 1));
    assert_eq!((model.openfga_store.as_deref(), model.schema.as_str()), (Some("m"), MODEL));
    assert_eq!(quorate_core::schema::spicedb::parse(&default.schema).expect("valid").definitions.len(), 3);
    assert_eq!((default.openfga_store, default.tuples.len()), (None, 4));
    assert!(default.tuples[0].qualifiers.expires_at.is_some(), "the last one counts");
}

#[test]
fn loaded_tables_are_read_as_an_import_reads_them() {
    let schema = "use attributes\ndefinition user {\n relation boss: user\n attribute active: bool\n}";
    let table = |row: &str| load(2, &[("s.zed", schema), ("t.csv", &format!("resource,relation,subject\n{row}"))]);
    let loaded = table("user:a,active,bool:TRUE").expect("a value");
    assert_eq!(loaded[0].tuples[0].key.to_string(), "user:a#active@bool:true");
    for row in ["user:a,boss,user:ann@example.com", "user:ann@example.com,boss,user:a"] {
        let problem = table(row).expect_err(row);
        assert!(problem.starts_with("t.csv:2: ") && problem.contains("ann=40example=2Ecom"), "{problem}");
    }
}

#[test]
fn data_that_does_not_fit_is_refused_at_its_line() {
    for (second, expected) in [
        (
            "relationships: |-\n  doc:1#viewer@user:a\n  doc:1#owner@user:a",
            "b.yaml:3: relationship doc:1#owner@user:a: ",
        ),
        ("schema: |-\n  definition team {\n    relation member: usr\n  }", "b.yaml:3: schema, column 20: "),
        ("# again\nschema: |-\n  definition user {}", "b.yaml:3: schema, column 1: the name `user` is already used"),
        ("schemaFile: absent.zed", "b.yaml:1: schemaFile \"absent.zed\": "),
    ] {
        let refused = load(2, &[("s.zed", SCHEMA), ("b.yaml", second)]).expect_err(second);
        assert!(refused.starts_with(expected), "{refused}");
    }
    let refused = load(1, &[("d.txt", "doc:2#viewer@user:a")]).expect_err("no schema");
    assert!(refused.starts_with("d.txt: there is no schema"), "{refused}");
}

#[test]
fn tests_of_openfga_are_read_as_its_tools_read_them() {
    let tests = |expected: &str| {
        format!(
            "tuples:\n{TUPLE}tests:\n- name: a\n  check:\n  - user: {expected}\n    object: doc:1\n    assertions:\n      viewer:\n"
        )
    };
    let with_model =
        |user: &str| report(&[("a.yaml", &format!("model_file: a.fga\n{}", tests(user))), ("a.fga", MODEL)]);
    let found = with_model("user:b");
    assert!(found.problems.is_empty(), "{found:?}");
    assert!(lines(&found.warnings, "a.yaml")[0].starts_with("a.yaml:10: nothing is expected of `viewer`"), "{found:?}");
    assert_eq!(with_model("user:a").problems.len(), 1, "an empty expectation is false");
    let found = report(&[("tests.yaml", &tests("user:a"))]);
    assert!(found.problems[0].message.contains("give `model` or `model_file`"), "{found:?}");
}
