//! Tests the parsing and formatting of objects, subjects and relationships as text.

use super::*;

#[test]
fn relationships_read_back_as_written() {
    for text in [
        "document:readme#viewer@user:emil",
        "tenant/document:a/b|c=d+e-f_g#viewer@user:*",
        "document:1#viewer@group:eng#member",
        "folder:1#parent@folder:2",
        "document:1#viewer@user:emil[weekday]",
        "document:1#viewer@user:emil[expiration]",
        r#"document:1#viewer@user:emil[tenant/weekday:{"days":[1,2.5],"zone":"[x]"}]"#,
        "document:1#viewer@user:emil[expiration:2030-01-01T00:00:00Z]",
        "document:1#viewer@group:eng#member[weekday][expiration:2030-01-01T00:00:00.250Z]",
        r#"document:1#viewer@user:emil[weekday:{"text":"[expiration:1]"}]"#,
    ] {
        let tuple = parse_tuple(text).unwrap();
        assert_eq!(RelationshipText::from_wire(relationship_to_wire(&tuple)).to_string(), text);
    }
}

#[test]
fn the_space_separated_form_of_zed_is_converted() {
    for (text, expected) in [
        ("document:1 viewer user:emil", Some("document:1#viewer@user:emil")),
        ("document:1\tviewer  group:eng#member", Some("document:1#viewer@group:eng#member")),
        ("document:1 viewer user:emil[day:{\"a\": [1, 2]}]", Some("document:1#viewer@user:emil[day:{\"a\": [1, 2]}]")),
        ("document:1#viewer@user:emil", None),
        ("document:1#viewer@user:emil[day:{\"a\": \"b c:d\"}]", None),
        ("viewers of document:1 and user:emil", None),
        ("note: viewer user:emil", None),
        ("doc:a@b.org viewer user:emil", Some("doc:a@b.org#viewer@user:emil")),
        ("document:1 viewer", None),
        ("document:1 # viewer @ user:emil", None),
        ("", None),
    ] {
        assert_eq!(joined(text).as_deref(), expected, "{text:?}");
    }
}

#[test]
fn the_ellipsis_is_the_object_itself() {
    let key = parse_relationship("document:1#viewer@user:emil#...").unwrap();
    assert_eq!(key.to_string(), "document:1#viewer@user:emil");
}

#[test]
fn parse_errors_name_the_invalid_part_and_the_expected_form() {
    for (text, expected) in [
        ("", "write it as resource#relation@subject"),
        ("document:1", "write it as resource#relation@subject"),
        ("document:1@user:emil", "write it as resource#relation@subject"),
        ("document:1#viewer", "write it as resource#relation@subject"),
        ("document#viewer@user:emil", "\"document\" is not an object"),
        ("document:1#viewer@emil", "\"emil\" is not a subject"),
        ("document:1#viewer@group:eng#", "\"group:eng#\" is not a subject"),
        ("document:1#viewer@user:a@b", "object id \"a@b\" is not valid"),
        ("document:1#Viewer@user:emil", "relation \"Viewer\" is not valid"),
        ("document:*#viewer@user:emil", "only a subject can be a wildcard"),
        ("document:1#viewer@user:emil[tuesday", "not a caveat or an expiration"),
        ("document:1#viewer@user:emil[]", "name of a caveat"),
        ("document:1#viewer@user:emil[tuesday:3]", "not a JSON object"),
        ("document:1#viewer@user:emil[expiration:2030]", "RFC 3339"),
        ("document:1#viewer@user:emil[expiration:tomorrow]", "RFC 3339"),
        ("document:1#viewer@user:emil[expiration:1930-01-01T00:00:00Z]", "before 1970"),
        ("document:1#viewer@user:emil[expiration:2030-01-01T00:00:00Z][tuesday]", "the context of the caveat"),
        ("do:1#viewer@user:emil", "object type \"do\" is not valid"),
        ("document:1#viewer@user:é", "object id \"é\" is not valid"),
        ("document:1#viewer@user:\u{201c}ada\u{201d}", "there is a typographic quotation mark"),
        ("document\u{2013}1", "there is a dash instead of a minus"),
        ("document:1#viewer@user:emil[tuesday:{\u{201c}a\u{201d}:1}]", "there is a typographic quotation mark"),
    ] {
        let message = NamingRules::Spicedb.tuple(text).unwrap_err().to_string();
        assert!(message.contains(expected), "{text:?}: {message}");
    }
}

#[test]
fn names_of_stores_with_openfga_models_are_taken_where_any_store_may_be_meant() {
    for text in
        ["doc:a@b.org#can-view@user:anne@example.org", "Doc:é#Viewer@group:eng@b#Member", "doc:a[1]#viewer@user:b"]
    {
        assert_eq!(parse_tuple(text).unwrap().key.to_string(), text);
    }
    for text in ["doc:1#viewer@user:a b", "doc:1#viewer@user:a:b", "doc:1#viewer@user:a#b#c", "doc:#viewer@user:a"] {
        assert!(parse_tuple(text).unwrap_err().to_string().contains("is not valid"), "{text}");
    }
}

#[test]
fn hostile_text_is_shortened_between_characters() {
    let message = parse_relationship(&"é".repeat(100_000)).unwrap_err().to_string();
    assert!(message.len() < 500, "{}", message.len());
}
