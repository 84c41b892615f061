//! Converts the values of attributes between the plain form that people write (`double:1.5`, `string:"R&D team"`) and
//! the escaped object ids that the API needs (`double:1=2E5`). To *spell* a value is to convert it to its id.
//!
//! A text that is already a valid id in some store is converted only if the schema says that it is a value, and a
//! value's id is never converted again. So printed output can be parsed again.

use quorate_core::caveat::{ValueError, ValueType};
use quorate_core::model::{ObjectId, SubjectRef, Tuple};
use quorate_core::schema::Schema;

use super::dates::{DateOrder, to_rfc3339};

/// The id for a plain value, also as spreadsheets save it: `TRUE`, `3.0`, `31.12.2030 18:00`, `1:30:00`.
pub fn spell(of: ValueType, plain: &str, dates: Option<DateOrder>) -> Result<String, String> {
    let error = match of.spell(plain) {
        Ok(id) => return Ok(id),
        Err(error) => error.to_string(),
    };
    let other = match of {
        ValueType::Timestamp => Some(to_rfc3339("the value", plain, dates)?),
        // Three zeros may stand for thousands.
        ValueType::Int | ValueType::Uint => plain.strip_suffix(".0").or(plain.strip_suffix(".00")).map(str::to_owned),
        ValueType::Duration => clock_duration(plain),
        ValueType::Bool | ValueType::Double | ValueType::String | ValueType::IpAddress => None,
    };
    other.and_then(|other| of.spell(&other).ok()).ok_or(error)
}

/// `1h30m00s` for `1:30:00`. Two parts could be hours and minutes, or minutes and seconds.
fn clock_duration(text: &str) -> Option<String> {
    let parts: Vec<u32> = text.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let [hours, minutes @ 0..60, seconds @ 0..60] = parts[..] else { return None };
    Some(format!("{hours}h{minutes}m{seconds}s"))
}

/// The id for `text`, which is a value in any spelling: its id, plain, or in quotes.
pub fn value_id(of: ValueType, text: &str, dates: Option<DateOrder>) -> Result<String, String> {
    quoted_id(of.name(), text).unwrap_or_else(|| unquoted_id(of, text, dates))
}

/// The same for a text whose quotes belong to the value.
fn unquoted_id(of: ValueType, text: &str, dates: Option<DateOrder>) -> Result<String, String> {
    let Err(error) = of.check(text) else { return Ok(text.to_owned()) };
    let id = spell(of, text, dates);
    match &error {
        // `a=2eb` may be that text, or the id of `a.b` with a mistake.
        ValueError::Misspelled { right, .. } if ObjectId::new(text).is_ok() && id.as_ref() != Ok(right) => {
            Err(error.to_string())
        }
        ValueError::Misspelled { .. } | ValueError::Invalid { .. } | ValueError::TooLong(_) => id,
    }
}

/// The type of the value that `subject` may be, unless it is spelled as the API needs it.
pub fn unspelled(subject: &SubjectRef) -> Option<ValueType> {
    let of = ValueType::of_name(subject.object.object_type.as_str()).filter(|_| !subject.is_wildcard())?;
    (subject.relation.is_some() || of.check(subject.object.object_id.as_str()).is_err()).then_some(of)
}

/// Gives `subject` the id of its value, if `schema` has such values.
pub fn spell_subject(schema: &Schema, subject: &mut SubjectRef, dates: Option<DateOrder>) -> Result<(), String> {
    let Some(of) = unspelled(subject).filter(|of| schema.is_value_type(of.name())) else { return Ok(()) };
    let id = &subject.object.object_id;
    // Values have no relations, so the sign belongs to the text.
    let text = subject.relation.as_ref().map_or_else(|| id.to_string(), |relation| format!("{id}#{relation}"));
    *subject = SubjectRef::new(of.name(), &unquoted_id(of, &text, dates)?, "").map_err(|error| error.to_string())?;
    Ok(())
}

/// The same for the subject of `tuple`, if `schema` has an attribute there.
pub fn spell_tuple(schema: &Schema, Tuple { key, .. }: &mut Tuple, dates: Option<DateOrder>) -> Result<(), String> {
    if schema.attribute(key.resource.object_type.as_str(), key.relation.as_str()).is_none() {
        return Ok(());
    }
    spell_subject(schema, &mut key.subject, dates).map_err(|problem| format!("in `{key}`: {problem}"))
}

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
pub fn quoted_id(of: &str, text: &str) -> Option<Result<String, String>> {
    let of = ValueType::of_name(of)?;
    let (plain, _) = quoted(text).filter(|(_, length)| *length == text.len())?;
    Some(spell(of, &plain, None))
}

/// The id for a value without quotes that is no valid id. What could be a separator or a comment in a file must stand
/// in quotes.
pub(super) fn bare_id(of: &str, text: &str) -> Option<String> {
    let of = ValueType::of_name(of).filter(|_| !text.is_empty() && ObjectId::new(text).is_err())?;
    let is_separator = |c: char| c.is_control() || ",;|#\"[]".contains(c);
    let is_whole = !text.contains(is_separator) && !text.contains(" //") && text.trim() == text;
    spell(of, text, None).ok().filter(|_| is_whole)
}

/// A subject with its value in quotes, if that is escaped.
pub fn shown(subject: &str) -> String {
    let (of, id) = subject.split_once(':').unwrap_or_default();
    match ValueType::of_name(of).and_then(|of| of.plain(id)).filter(|plain| plain != id) {
        Some(plain) => format!("{of}:{}", serde_json::Value::String(plain)),
        None => subject.to_owned(),
    }
}

/// A line that may begin with a relationship, with the subject of that [`shown`].
pub fn shown_in_line(line: &str) -> String {
    let (first, rest) = line.split_at(line.find([' ', '[']).unwrap_or(line.len()));
    first
        .split_once('@')
        .map_or_else(|| line.to_owned(), |(before, subject)| format!("{before}@{}{rest}", shown(subject)))
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::spicedb;

    use super::*;
    use crate::text_format::relationship_syntax::{NamingRules, RelationshipText, parse_tuple, relationship_to_wire};

    #[test]
    fn printed_values_can_be_parsed_again() {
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
    fn a_text_without_separators_needs_no_quotes() {
        assert_eq!(NamingRules::Spicedb.subject("double:1.5").expect("a value").to_string(), "double:1=2E5");
        assert!(NamingRules::Spicedb.subject("string:a,b").is_err(), "it may be two cells of a table");
        assert_eq!(NamingRules::Spicedb.subject("string:a b").expect("a value").to_string(), "string:a=20b");
        for text in ["string:a // b", "string:a # b", "string:a\tb", "string: a", "string:a "] {
            NamingRules::Any.subject(text).expect_err(text);
        }
    }

    #[test]
    fn each_spelling_of_a_value_gives_its_id() {
        for (of, id, texts) in [
            (ValueType::Bool, "true", &["true", "TRUE", "\"True\"", "1"][..]),
            (ValueType::Int, "3", &["3", "03", "+3", "3.0", "3.00"]),
            (ValueType::Double, "1=2E5", &["1=2E5", "1.50", "\"1.5\""]),
            (ValueType::String, "R=26D=20team", &["R=26D=20team", "R&D team", "\"R&D team\""]),
            (ValueType::String, "a=3Db", &["a=b"]),
            (ValueType::String, ValueType::UNKNOWN_ID, &[ValueType::UNKNOWN_ID]),
            (ValueType::Timestamp, "1964-12-31T00=3A00=3A00Z", &["1964-12-31", "31.12.1964", "\"12/31/1964 0:00\""]),
            (ValueType::Timestamp, "2030-12-31T18=3A00=3A00Z", &["2030-12-31 18:00", "2030-12-31T19:00+01:00"]),
            (ValueType::Duration, "5400s", &["1h30m", "1:30:00", "01:30:00"]),
        ] {
            for text in texts {
                assert_eq!(value_id(of, text, None).as_deref(), Ok(id), "{text}");
            }
        }
        for (of, text, problem) in [
            (ValueType::Bool, "yes", "true or false"),
            (ValueType::Int, "3.000", "a whole number"),
            (ValueType::Double, "1,500", "a finite number"),
            (ValueType::String, "a=2eb", "write `string:a=2Eb`"),
            (ValueType::Timestamp, "03/04/2030", "can mean two days"),
            (ValueType::Duration, "1:30", "a duration"),
        ] {
            let error = value_id(of, text, None).expect_err(text);
            assert!(error.contains(problem), "{text}: {error}");
        }
        let ordered = value_id(ValueType::Timestamp, "03/04/2030", Some(DateOrder::DayFirst));
        assert_eq!(ordered.as_deref(), Ok("2030-04-03T00=3A00=3A00Z"));
    }

    #[test]
    fn an_id_is_a_value_only_where_the_schema_says_so() {
        let attributes = "use attributes\ndefinition doc {\n attribute host: ipaddress\n attribute open: bool\n \
                          attribute unit: string\n}";
        let relations = "definition bool {}\ndefinition doc { relation open: bool }";
        for (schema, written, subject) in [
            (attributes, "host@ipaddress:10.0.0.1", "ipaddress:10=2E0=2E0=2E1"),
            (attributes, "other@ipaddress:10.0.0.1", "ipaddress:10.0.0.1"),
            (attributes, "open@bool:TRUE", "bool:true"),
            (attributes, "unit@string:Team#1", "string:Team=231"),
            (attributes, "unit@string:*", "string:*"),
            (relations, "open@bool:TRUE", "bool:TRUE"),
        ] {
            let mut tuple = parse_tuple(&format!("doc:a#{written}")).expect(written);
            spell_tuple(&spicedb::parse(schema).expect(schema), &mut tuple, None).expect(written);
            assert_eq!(tuple.key.subject.to_string(), subject);
        }
    }
}
