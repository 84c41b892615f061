//! Tests spellings, refusals, comments and `--check`. `tests/sdk/generated_names.py` gives the files to real compilers.

use super::*;

const MODEL: &str = "model\n  schema 1.1\n";

/// Generates from the first of these files. An error has no directory in its paths.
fn generate(language: TargetLanguage, files: &[(&str, &str)]) -> Result<String, String> {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        fs::write(directory.path().join(name), text).expect("writable");
    }
    let generated = Source::from_file(&directory.path().join(files[0].0))
        .and_then(|source| Ok(code::file(language, "names", &names::of(&source, language)?)));
    generated.map_err(|failure| failure.message().replace(&format!("{}/", directory.path().display()), ""))
}

#[test]
fn a_model_has_its_comments_and_spellings() {
    let types = "# Not about the type.\n\n# A key.\ntype acme/APIKey\n  relations\n    # Who sees it.\n    #\n    \
                 #   Or not.\n    define canView: [acme/APIKey] # beside\n    define type: canView\n";
    let text = generate(TargetLanguage::Go, &[("model.fga", &format!("{MODEL}{types}").replace('\n', "\r\n"))]);
    let constants = "\t// The type `acme/APIKey`.\n\t//\n\t// A key.\n\tAcmeApiKey_TYPE = \"acme/APIKey\"\n\n\
        \t// The relation `acme/APIKey#canView`.\n\t//\n\t// Who sees it.\n\t//\n\t// Or not.\n\
        \tAcmeApiKey_CAN_VIEW = \"canView\"\n\n\t// The relation `acme/APIKey#type`.\n\tAcmeApiKey_TYPE_ = \"type\"\n";
    assert_eq!(text, Ok(format!("// {}\n\npackage names\n\nconst (\n{constants})\n", code::HEADER)));
}

#[test]
fn comments_lose_their_delimiters_and_control_characters() {
    for (comments, expected) in [
        ("", &[][..]),
        ("/**/\n//", &[]),
        ("/// a\n//\n//\n//b /* c", &["a", "", "b /* c"]),
        ("/**\n* a\n*\n* // b\n**/\n// c\n/* d */", &["a", "", "// b", "c", "d"]),
        ("/* a\rb\u{2028}c\t\u{202e}\0\u{feff} */", &["a", r"b c \u202e\u0000\ufeff"]),
        ("// +build ignore\n// >>> 1", &[r"\+build ignore", r"\>>> 1"]),
    ] {
        assert_eq!(comment::of_schema(comments), expected, "{comments:?}");
    }
}

#[test]
fn neither_the_order_nor_the_rules_of_a_schema_change_the_file() {
    let one = "definition user {}\ndefinition page {\nrelation owner: user\npermission edit = owner\n}";
    let other = "definition page {\npermission edit = nil\nrelation owner: user:*\n}\ndefinition user {}";
    let [one, other] = [one, other].map(|text| generate(TargetLanguage::Rust, &[("a.zed", text)]).expect("valid"));
    assert_eq!(one, other);
}

#[test]
fn a_name_without_a_spelling_of_its_own_is_refused_with_its_line() {
    let members = format!("{MODEL}type user\n  relations\n    define can-view: [user]\n    define canView: [user]\n");
    let json = |second: &str| {
        format!("{{\"schema_version\": \"1.1\", \"type_definitions\": [\n{{\"type\": \"user\"}},\n{second}]}}")
    };
    let odd_type = json(r#"{"type": "a\"b"}"#);
    let odd_member = json(
        r#"{"type": "page", "relations": {
            "größe": {"this": {}}}, "metadata": {"relations": {"größe": {"directly_related_user_types": [{"type": "user"}]}}}}"#,
    );
    let cases: [(&[(&str, &str)], &str); 8] = [
        (
            &[("a.zed", "/*\ndefinition acme_user {}\n*/\ndefinition acme/user {}\ndefinition acme_user {}")],
            "a.zed:5: `acme_user` and `acme/user` (a.zed:4) are both spelled AcmeUser",
        ),
        (
            &[
                ("a.zed", "use import\nimport \"b.zed\"\ndefinition page {\n...part\nrelation can_view: page\n}"),
                ("b.zed", "use partial\n\npartial part {\nrelation can__view: page\n}"),
            ],
            "a.zed:5: `can_view` and `can__view` (b.zed:4) are both spelled CAN_VIEW",
        ),
        (&[("a.fga", &members)], "a.fga:6: `canView` and `can-view` (a.fga:5) are both spelled CAN_VIEW"),
        (
            &[
                ("fga.mod", "schema: '1.2'\ncontents: [a.fga, b.fga]\n"),
                ("a.fga", "module a\ntype user\n  relations\n    define Owner: [user]\n"),
                ("b.fga", "module b\n\nextend type user\n  relations\n    define owner: [user]\n"),
            ],
            "b.fga:5: `owner` and `Owner` (a.fga:4) are both spelled OWNER",
        ),
        (&[("a.fga", &format!("{MODEL}type _1\n"))], "a.fga:3: `_1` cannot be the name of a constant"),
        (&[("a.json", &odd_type)], "a.json:3: `a\"b` cannot be the name of a constant"),
        (&[("a.json", &odd_member)], "a.json:4: `größe` cannot be the name of a constant"),
        (&[("a.zed", "// nothing\n")], "a.zed has no definitions; nothing was generated"),
    ];
    for (files, expected) in cases {
        assert_eq!(generate(TargetLanguage::Python, files), Err(expected.to_owned()));
    }
}

#[test]
fn only_a_stale_generated_file_is_replaced() {
    let directory = tempfile::tempdir().expect("a directory");
    let output = directory.path().join("names/names.go");
    let (old, new) = (format!("// {}\nold\n", code::HEADER), format!("// {}\nnew\n", code::HEADER));
    let outcome = |text: &str, only_check| update(&output, text, only_check).map_err(|failure| failure.exit());
    let content = || fs::read_to_string(&output).ok();
    assert_eq!((outcome(&old, true), content()), (Err(Exit::Failed), None));
    assert_eq!((outcome(&old, false), outcome(&old, true)), (Ok(true), Ok(false)));
    assert_eq!((outcome(&new, true), content()), (Err(Exit::Failed), Some(old)));
    assert_eq!((outcome(&new, false), content()), (Ok(true), Some(new.clone())));
    fs::write(&output, new.replace('\n', "\r\n")).expect("writable");
    assert_eq!((outcome(&new, true), outcome(&new, false)), (Ok(false), Ok(false)));
    fs::write(&output, "package mine\n").expect("writable");
    assert_eq!((outcome(&new, false), content().as_deref()), (Err(Exit::Usage), Some("package mine\n")));
}
