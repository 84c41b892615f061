//! The values of attributes as people write them: `double:1.5`, `string:"R&D team"`. On the wire they are escaped ids.
//!
//! A text that is a valid id is never changed, so whatever was printed can be read again.

use quorate_core::caveat::{ValueError, ValueType};
use quorate_core::model::ObjectId;

/// The length of the value in quotes that a subject begins with, including its type.
pub(super) fn quoted_length(subject: &str) -> Option<usize> {
    let (name, id) = subject.split_once(':')?;
    Some(name.len() + 1 + ValueType::of_name(name).and_then(|_| quoted(id))?.1)
}

/// The JSON string that `text` begins with, and its length.
fn quoted(text: &str) -> Option<(String, usize)> {
    let mut texts = serde_json::Deserializer::from_str(text).into_iter::<String>();
    let plain = texts.next().filter(|_| text.starts_with('"'))?.ok()?;
    Some((plain, texts.byte_offset()))
}

/// The id for a value in quotes, if `text` is one; the error says what is wrong with it.
#[must_use]
pub fn quoted_id(of: &str, text: &str) -> Option<Result<String, ValueError>> {
    let of = ValueType::of_name(of)?;
    let (plain, _) = quoted(text).filter(|(_, length)| *length == text.len())?;
    Some(of.spell(&plain))
}

/// The id for a value without quotes that is no valid id. What could be a separator in a file must stand in quotes.
pub(super) fn bare_id(of: &str, text: &str) -> Option<String> {
    let of = ValueType::of_name(of).filter(|_| !text.is_empty() && ObjectId::new(text).is_err())?;
    let is_word = !text.contains(|c: char| c.is_whitespace() || c.is_control() || ",;|#\"[]".contains(c));
    of.spell(text).ok().filter(|_| is_word)
}

/// A subject with its value in quotes, if that is escaped.
#[must_use]
pub fn shown(subject: &str) -> String {
    let (of, id) = subject.split_once(':').unwrap_or_default();
    match ValueType::of_name(of).and_then(|of| of.plain(id)).filter(|plain| plain != id) {
        Some(plain) => format!("{of}:{}", serde_json::Value::String(plain)),
        None => subject.to_owned(),
    }
}

/// A line that may begin with a relationship, with the subject of that [`shown`].
#[must_use]
pub fn shown_in_line(line: &str) -> String {
    let (first, rest) = line.split_at(line.find([' ', '[']).unwrap_or(line.len()));
    first
        .split_once('@')
        .map_or_else(|| line.to_owned(), |(before, subject)| format!("{before}@{}{rest}", shown(subject)))
}

#[cfg(test)]
mod tests {
    use crate::text_format::relationship_syntax::{NamingRules, RelationshipText, parse_tuple, relationship_to_wire};

    #[test]
    fn what_is_shown_can_be_read_again() {
        let cases = [
            (r#"string:"R&D [a] #1, \"b\"""#, "string:R=26D=20=5Ba=5D=20=231=2C=20=22b=22", None),
            (r#"string:"""#, "string:=", None),
            (r#"string:"a=2Eb""#, "string:a=3D2Eb", None),
            ("string:a=2Eb", "string:a=2Eb", Some(r#"string:"a.b""#)),
            (r#"int:"03""#, "int:3", Some("int:3")),
            ("int:03", "int:03", None),
            (
                "timestamp:2030-01-01T01:00:00+01:00",
                "timestamp:2030-01-01T00=3A00=3A00Z",
                Some(r#"timestamp:"2030-01-01T00:00:00Z""#),
            ),
            ("user:a=2Eb", "user:a=2Eb", None),
        ];
        for (written, wire, printed) in cases {
            let tuple = parse_tuple(&format!("doc:a#some@{written}")).expect(written);
            assert_eq!(tuple.key.subject.to_string(), wire);
            let text = RelationshipText::from_wire(relationship_to_wire(&tuple)).to_string();
            assert_eq!(text, format!("doc:a#some@{}", printed.unwrap_or(written)));
            assert_eq!(parse_tuple(&text), Ok(tuple));
        }
        let error = parse_tuple(r#"doc:a#some@int:"high""#).expect_err("no number");
        assert!(error.to_string().contains("a whole number"), "{error}");
    }

    #[test]
    fn a_single_word_needs_no_quotes() {
        assert_eq!(NamingRules::Spicedb.subject("double:1.5").expect("a value").to_string(), "double:1=2E5");
        assert!(NamingRules::Spicedb.subject("string:a,b").is_err(), "it may be two cells of a table");
    }
}
