//! Fuzz tests that parse arbitrary text as a relationship. A parsed relationship must be written back unchanged, except
//! for a final `#...`.

use super::relationship_syntax::{NamingRules, parse_object, parse_relationship, parse_subject, parse_tuple};

/// A parsed relationship is written back unchanged, except for the relation `...`, which means the object itself.
#[test]
fn a_relationship_reads_back_as_written() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        let _ = (parse_object(&text), parse_subject(&text), NamingRules::Any.object_relation(&text));
        if let Ok(key) = parse_relationship(&text) {
            let written = key.to_string();
            assert_eq!(written, text.strip_suffix("#...").unwrap_or(&text));
            assert_eq!(parse_relationship(&written).expect("it is our own"), key);
        }
        if let Ok(tuple) = parse_tuple(&text) {
            assert!(text.starts_with(&tuple.key.to_string()));
        }
    });
}
