//! Tests round trips of OpenFGA models through the DSL and JSON, and the joining of modules.

use super::model;
use crate::schema::openfga::{Model, ModuleFile};

const WRITTEN: &str = "model
  schema 1.1

type user

type folder
  relations
    define blocked: [user]
    define can_view: (viewer but not blocked) or can_view from parent
    define parent: [folder]
    define viewer: [user, user:* with odd, folder#viewer] or (blocked and can_view from parent)

condition odd(n: int, of: map<list<string>>) {
  n % 2 == 1
}
";

#[test]
fn a_model_round_trips_through_dsl_and_json() {
    let first = model(WRITTEN);
    assert_eq!(first.to_dsl().expect("it was text"), WRITTEN);
    let json = first.to_json().to_string();
    let second = model(&json);
    assert_eq!((second.to_dsl().expect("it was text"), second.to_json()), (WRITTEN.to_owned(), first.to_json()));
    assert_eq!(second.compile().expect("valid"), first.compile().expect("valid"));
    assert_eq!(
        model("model\n  schema 1.2\ntype user").to_json(),
        serde_json::json!({ "schema_version": "1.2", "type_definitions": [{ "type": "user" }] })
    );
}

#[test]
fn some_json_models_have_no_dsl_form() {
    let with = |name: &str, userset: &str| {
        model(&format!(
            r#"{{"type_definitions": [{{"type": "{name}", "relations": {{"aaa": {userset}}},
                 "metadata": {{"relations": {{"aaa": {{"directly_related_user_types": [{{"type": "{name}"}}]}}}}}}}}]}}"#
        ))
    };
    let other = r#"{"computedUserset": {"relation": "bbb"}}"#;
    for (name, userset, expected) in [
        ("doc", r#"{"this": {}}"#.to_owned(), Some("[doc]")),
        ("doc", format!(r#"{{"union": {{"child": [{other}, {{"this": {{}}}}]}}}}"#), Some("[doc] or bbb")),
        ("doc", format!(r#"{{"difference": {{"base": {other}, "subtract": {{"this": {{}}}}}}}}"#), None),
        ("doc", r#"{"intersection": {"child": [{"this": {}}, {"this": {}}]}}"#.to_owned(), None),
        ("döc", r#"{"this": {}}"#.to_owned(), None),
    ] {
        let text = with(name, &userset).to_dsl();
        let definition =
            text.as_ref().ok().and_then(|text| text.split_once("define aaa: ")).map(|(_, it)| it.trim_end());
        assert_eq!(definition, expected, "{userset}: {text:?}");
    }
}

fn joined(files: &[(&str, &str)]) -> Result<Model, String> {
    let file = |(name, text): &(&str, &str)| ModuleFile { name: (*name).to_owned(), text: (*text).to_owned() };
    let model = Model::join("1.2", files.iter().map(file).collect()).map_err(|error| error.to_string())?;
    model.compile().map_err(|error| error.to_string())?;
    Ok(model)
}

const CORE: &str = "module core\ntype user\ntype org\n  relations\n    define member: [user]\n";

#[test]
fn modules_make_one_model() {
    let wiki = "module wiki\nextend type org\n  relations\n    define can_write: [user with odd] or member\n\
                type page\n  relations\n    define org: [org]\n    define edit: can_write from org\n\
                condition odd(n: int) { n == 1 }";
    let model = joined(&[("core.fga", CORE), ("wiki/wiki.fga", wiki)]).expect("valid");
    let json = model.to_json();
    let org = &json["type_definitions"][1]["metadata"];
    assert_eq!((&org["module"], &org["source_info"]["file"]), (&"core".into(), &"core.fga".into()));
    let added = &org["relations"]["can_write"];
    assert_eq!((&added["module"], &added["source_info"]["file"]), (&"wiki".into(), &"wiki/wiki.fga".into()));
    assert_eq!(org["relations"]["member"].get("module"), None);
    assert_eq!(json["conditions"]["odd"]["metadata"]["module"], "wiki");
    let text = model.to_dsl().expect("it was text");
    assert!(text.contains("type org\n  relations\n    define member: [user]\n    define can_write: "), "{text}");
    assert_eq!(super::schema(&text).definitions, model.compile().expect("valid").definitions);
}

#[test]
fn an_error_in_a_module_names_its_file() {
    for (second, expected) in [
        ("module a\nextend type nope\n  relations\n    define x: [user]", "b.fga: schema error at line 2, column 13"),
        (
            "module a\nextend type org\n  relations\n    define member: [user]",
            "`member` is defined twice in type `org`",
        ),
        ("module a\nextend type org\nextend type org", "extended twice"),
        ("module a\n\ntype user", "b.fga: schema error at line 3, column 6: type `user` is defined twice"),
        ("model\n  schema 1.1\ntype doc", "this is a whole model"),
        ("module a\ntype doc\n  relations\n    define x: [absent]", "b.fga: schema error at line 4, column 16"),
        ("module a\ntype doc\n  relation", "b.fga: schema error at line 3, column 3"),
    ] {
        let error = joined(&[("a.fga", CORE), ("b.fga", second)]).expect_err(second);
        assert!(error.contains(expected), "{second}: {error}");
    }
}
