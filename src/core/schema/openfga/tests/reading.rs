//! Tests that valid OpenFGA models, in the DSL and in JSON, are parsed with the right meaning.

use super::{model, schema, top, with_definition};
use crate::caveat::{CaveatContext, ParameterType};
use crate::model::{CaveatName, Language};
use crate::schema::{Member, WildcardSubjects, read};

#[test]
fn operators_bind_as_they_are_written() {
    for (definition, expected) in [
        ("aaa or bbb or ccc", "(aaa or bbb or ccc)"),
        ("[user] and aaa", "(this and aaa)"),
        ("aaa but not bbb", "(aaa but not bbb)"),
        ("[user, doc#aaa] or (aaa and (bbb but not ccc))", "(this or (aaa and (bbb but not ccc)))"),
        ("([user] or aaa) but not bbb", "((this or aaa) but not bbb)"),
        ("( ([user]) or aaa )", "(this or aaa)"),
        ("aaa from bbb or ccc", "(aaa from bbb or ccc)"),
        ("[ user ,\n      doc:*,\n\n      doc#top ] or aaa  # who may", "(this or aaa)"),
    ] {
        assert_eq!(top(&with_definition(definition)), expected, "{definition}");
    }
}

#[test]
fn a_relation_is_written_computed_or_both() {
    let schema = schema(&with_definition("[user, user, doc#aaa] or aaa"));
    let Some(Member::Relation(written)) = schema.member("doc", "aaa") else { panic!("it is only written") };
    let allowed =
        |allowed: &[crate::schema::TypeRestriction]| allowed.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(allowed(&written.allowed), ["user", "doc"]);
    let both = schema.member("doc", "top").and_then(Member::written).expect("it can be written as well");
    assert_eq!(allowed(&both.allowed), ["user", "doc#aaa"]);
    assert_eq!(schema.everyone, WildcardSubjects::Objects);
    let members: Vec<_> = schema.outline.definitions["doc"].members.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(members, ["aaa", "bbb", "ccc", "ddd", "top"]);
}

#[test]
fn words_of_the_language_can_be_names_where_they_mean_nothing_else() {
    let text = "# of all\nmodel\n  schema 1.2\n\ntype type # it is\ntype a-b/c.d\n  relations\n    define model: [type]\n\n\
                \t  # more\n    define module : model or schema\n    define schema: [type:*, a-b/c.d#relation]\n    \
                define relation: [type]\n";
    let schema = schema(text);
    assert_eq!(schema.definitions["a-b/c.d"].members.len(), 4);
    assert_eq!(schema.definitions.len(), 2);
}

#[test]
fn conditions_are_compiled_with_their_parameters() {
    let text = "model\r\n  schema 1.1\r\ntype user\r\ntype doc\r\n  relations\r\n    \
                define viewer: [user with near, user]\r\n\r\n\
                condition near(ip: ipaddress, nets: list<string>,\n  unused: map<int>) {\n  # the office\n  \
                nets.exists(n, ip.in_cidr(n)) // any\n    || ip == ipaddress('10.0.0.1')\n}\n";
    let schema = schema(text);
    let near = &schema.caveats[&CaveatName::new("near").unwrap()];
    assert_eq!(near.expression(), "nets.exists(n, ip.in_cidr(n))\n    || ip == ipaddress('10.0.0.1')");
    assert_eq!(near.parameters()["unused"], ParameterType::Map(Box::new(ParameterType::Int)));
    let viewer = schema.member("doc", "viewer").and_then(Member::written).expect("written");
    assert_eq!(viewer.allowed.iter().map(ToString::to_string).collect::<Vec<_>>(), ["user with near", "user"]);
}

/// Where the dialects of CEL differ, the rules are OpenFGA's.
#[test]
fn expressions_are_those_of_openfga() {
    for (parameter, expression, is_one) in [
        ("n: uint", "n != 0u && uint(1) == n", true),
        ("n: uint", "n != 0", false),
        ("of: list<uint>", "2u in of", true),
        ("ip: ipaddress", "ip != null && ip != ipaddress('10.0.0.1')", true),
        ("of: map<string>", "of.?a.hasValue()", false),
        ("of: map<string>", "of.isSubtreeOf(of)", false),
        ("unused: int", "true", true),
    ] {
        let text = format!("model\n  schema 1.1\ntype user\ncondition odd({parameter}) {{\n  {expression}\n}}");
        let read = crate::schema::openfga::parse(&text);
        assert_eq!(read.is_ok(), is_one, "{parameter} {expression}: {read:?}");
    }
}

/// The nearest number that fits, as in SpiceDB, could meet a condition that the given one does not.
#[test]
fn a_number_that_its_type_cannot_hold_is_refused() {
    let text = "model\n  schema 1.1\ntype user\ncondition odd(i: int, u: uint, d: double) {\n  \
                i > 0 || u > 0u || d > 0.0\n}";
    let schema = schema(text);
    let odd = &schema.caveats[&CaveatName::new("odd").unwrap()];
    for (context, fits) in [
        (r#"{"i": "9223372036854775807", "u": "18446744073709551615", "d": 1e300}"#, true),
        (r#"{"i": "-9223372036854775808", "u": 1e19}"#, true),
        (r#"{"i": "9223372036854775808"}"#, false),
        (r#"{"i": -1e30}"#, false),
        (r#"{"u": "18446744073709551616"}"#, false),
        (r#"{"u": 1e30}"#, false),
        (r#"{"u": -1}"#, false),
        (r#"{"d": "1e400"}"#, false),
        (r#"{"d": "-inf"}"#, false),
    ] {
        let result = odd.check_context(&CaveatContext::from_json_text(context).unwrap());
        assert_eq!(result.is_ok(), fits, "{context}: {result:?}");
    }
}

#[test]
fn a_json_model_means_the_same_as_its_dsl() {
    let json = r#"{"id": "01J", "schema_version": "1.1", "unknown": [[[1]]], "type_definitions": [
        {"type": "user", "relations": {}, "metadata": null},
        {"type": "doc",
         "relations": {
           "parent": {"this": {}},
           "viewer": {"union": {"child": [
              {"this": {}}, {"computedUserset": {"object": "", "relation": "owner"}},
              {"tuple_to_userset": {"tupleset": {"relation": "parent"}, "computed_userset": {"relation": "viewer"}}}]}},
           "owner": {"difference": {"base": {"this": {}}, "subtract": {"computedUserset": {"relation": "parent"}}}}},
         "metadata": {"relations": {
           "parent": {"directly_related_user_types": [{"type": "doc"}]},
           "viewer": {"directlyRelatedUserTypes": [{"type": "user", "condition": "odd"}, {"type": "user", "wildcard": {}}]},
           "owner": {"directly_related_user_types": [{"type": "doc", "relation": "viewer"}, {"type": "user"}]}}}}],
      "conditions": {"odd": {"name": "odd", "expression": "n % 2 == 1",
        "parameters": {"n": {"type_name": "TYPE_NAME_INT", "generic_types": []}}}}}"#;
    let text = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define parent: [doc]\n    \
                define viewer: [user with odd, user:*] or owner or viewer from parent\n    \
                define owner: [doc#viewer, user] but not parent\ncondition odd(n: int) { n % 2 == 1 }";
    let expected = schema(text);
    assert_eq!(schema(json), expected);
    assert_eq!(schema(&format!("{{\"authorization_model\": {json}}}")), expected);
    assert_eq!(read(Language::Openfga, json), Ok(expected));
    assert_eq!(model(json).to_json(), model(text).to_json());
}
