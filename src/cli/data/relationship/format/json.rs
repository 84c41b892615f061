//! Reads relationships from JSON objects, which may be separate or in an array, on one line or several. This is the
//! format of `quorate relationship read --json`, the JSON gateway, `zed` and most converters. The array may also be a
//! member of an object, as in requests, in answers, and in the output of `fga tuple read`. Relationships as strings are
//! read too.
//!
//! Objects are cut out of the text one by one, so memory is needed only for one of them, whatever the size of the file.

use std::io::{BufRead, ErrorKind};

use quorate_core::model::Tuple;
use quorate_validation::text_format::fields::{
    FIELD_NAMES, FieldRules, FieldValues, RelationshipField, is_for_people, plain,
};
use quorate_validation::text_format::line_reader::{LONGEST_LINE, LineError, Records};
use quorate_validation::text_format::relationship_syntax::parse_tuple;
use serde_json::Value;

/// The members of an object that hold relationships in an array.
const LISTS: [&str; 2] = ["\"relationships\"", "\"tuples\""];
/// The beginning of an answer in a stream of the JSON gateway, without white space.
const ANSWER: &[u8] = b"{\"result\":{";

/// The JSON objects of an input.
pub(super) struct JsonRecords<R> {
    input: R,
    skip: u64,
    rules: FieldRules,
    /// The line of the next byte, counted from 1, the number of bytes before it there, and whether one of them is not
    /// white space.
    line: u64,
    column: u64,
    in_line: bool,
    /// The line on which the value begins that is being read.
    unfinished: Option<u64>,
    ended: bool,
    /// The number of open arrays.
    open: u32,
    /// The objects around the current array.
    around: Option<ListNesting>,
    /// The number of objects that still have to end, because their array has ended.
    ending: usize,
    bytes: u64,
    value: Vec<u8>,
}

/// The objects around an array of relationships.
#[derive(Debug, Clone, Copy)]
struct ListNesting {
    /// The number of arrays that were open before them.
    open: u32,
    /// The number of these objects, each in the one before.
    depth: usize,
}

/// What was cut out of the text.
enum JsonFragment {
    Value,
    /// The beginning of an object, up to its array of relationships.
    Beginning,
}

impl<R: BufRead> JsonRecords<R> {
    /// Reads the objects that begin after the first `skip` lines.
    pub(super) fn new(input: R, skip: u64, rules: FieldRules) -> Self {
        Self {
            input,
            skip,
            rules,
            line: 1,
            column: 0,
            in_line: false,
            unfinished: None,
            ended: false,
            open: 0,
            around: None,
            ending: 0,
            bytes: 0,
            value: Vec::new(),
        }
    }

    /// Returns the next byte without consuming it; `None` at the end.
    fn peek(&mut self) -> Result<Option<u8>, LineError> {
        loop {
            match self.input.fill_buf() {
                Ok(buffer) => return Ok(buffer.first().copied()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(LineError::reading(self.line, error)),
            }
        }
    }

    fn take(&mut self, byte: u8) {
        self.input.consume(1);
        self.bytes += 1;
        self.in_line = byte != b'\n' && (self.in_line || !byte.is_ascii_whitespace());
        self.column = if byte == b'\n' { 0 } else { self.column + 1 };
        self.line += u64::from(byte == b'\n');
    }

    fn problem(&self, problem: impl Into<String>) -> LineError {
        LineError::Record { line: self.line, problem: problem.into() }
    }

    /// Skips the text between values. Returns the first byte of the next one; `None` at the end.
    fn pass_gap(&mut self) -> Result<Option<u8>, LineError> {
        self.end_objects()?;
        let mut in_comment = false;
        while let Some(byte) = self.peek()? {
            match byte {
                b'\n' => in_comment = false,
                _ if in_comment => {}
                b' ' | b'\t' | b'\r' | b',' => {}
                b'[' => self.open += 1,
                b']' if self.open > 0 => self.open -= 1,
                // The last one begins a fence in Markdown.
                b'#' | b'/' | b'`' if !self.in_line => in_comment = true,
                _ => return Ok(Some(byte)),
            }
            self.take(byte);
            if let (b']', false, Some(around)) = (byte, in_comment, self.around)
                && around.open == self.open
            {
                self.ending = around.depth;
                self.around = None;
                self.end_objects()?;
            }
        }
        self.ended = true;
        if self.open > 0 {
            return Err(self.problem("the file ends inside an array: a part of it is missing"));
        }
        Ok(None)
    }

    /// Passes the end of the objects whose array has ended. After an error, the next call returns it again.
    fn end_objects(&mut self) -> Result<(), LineError> {
        let mut in_text = false;
        let mut escaped = false;
        while self.ending > 0 {
            let Some(byte) = self.peek()? else {
                return Err(self.problem("the file ends inside an object: a part of it is missing"));
            };
            // It might hold more relationships, which must not be lost.
            if byte == b'[' && !in_text {
                return Err(self.problem("an object has a second array; put each into a file of its own"));
            }
            self.take(byte);
            match byte {
                _ if escaped => escaped = false,
                b'\\' if in_text => escaped = true,
                b'"' => in_text = !in_text,
                _ if in_text => {}
                b'{' => self.ending += 1,
                b'}' => self.ending -= 1,
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads a complete value, or an object up to its array of relationships.
    fn cut(&mut self) -> Result<JsonFragment, LineError> {
        self.value.clear();
        let first = self.line;
        let mut depth = 0_usize;
        let mut in_text = false;
        let mut escaped = false;
        while let Some(byte) = self.peek()? {
            self.take(byte);
            self.value.push(byte);
            match byte {
                _ if escaped => escaped = false,
                b'\\' if in_text => escaped = true,
                b'"' => in_text = !in_text,
                _ if in_text => {}
                b'{' => depth += 1,
                b'}' => depth -= 1,
                b'[' if self.around.is_none() && is_list(&self.value, depth) => {
                    self.around = Some(ListNesting { open: self.open, depth });
                    self.open += 1;
                    return Ok(JsonFragment::Beginning);
                }
                _ => {}
            }
            if depth == 0 && !in_text {
                return Ok(JsonFragment::Value);
            }
            if self.value.len() > LONGEST_LINE {
                let problem = "the object that begins here is longer than any relationship".to_owned();
                return Err(LineError::Record { line: first, problem });
            }
        }
        let problem = "the object that begins here has no end: a part of the file is missing".to_owned();
        Err(LineError::Record { line: first, problem })
    }
}

impl<R: BufRead> Records for JsonRecords<R> {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        while let Some(byte) = self.pass_gap()? {
            if byte != b'{' && byte != b'"' {
                return Err(self.problem(format!("expected a JSON object, found {:?}", char::from(byte))));
            }
            let line = self.line;
            let column = self.column;
            self.unfinished = Some(line);
            let cut = self.cut()?;
            self.unfinished = None;
            match cut {
                JsonFragment::Value => {}
                JsonFragment::Beginning => continue,
            }
            // Read ahead, so that the last line counts as complete if nothing follows in it.
            let ended = self.pass_gap();
            if line > self.skip {
                let tuple = tuple(&self.value, line, column, self.rules)
                    .map_err(|problem| LineError::Record { line, problem })?;
                // An error in what follows is returned by the next call.
                return Ok(Some((line, tuple)));
            }
            ended?;
        }
        Ok(None)
    }

    fn last_line(&self) -> u64 {
        // After an error in a value, all of it must be read again.
        if let Some(line) = self.unfinished {
            return line - 1;
        }
        // Before the end of the file, more may follow in this line.
        if self.ended && self.in_line { self.line } else { self.line - 1 }
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Whether `text`, which ends with `[` in an object at this depth, has just named an array of relationships. Deeper ones
/// belong to the context of a caveat.
fn is_list(text: &[u8], depth: usize) -> bool {
    let before = text.strip_suffix(b"[").unwrap_or(text).trim_ascii_end();
    let name = before.strip_suffix(b":").unwrap_or_default().trim_ascii_end();
    let is_answer = || text.iter().filter(|byte| !byte.is_ascii_whitespace()).take(ANSWER.len()).eq(ANSWER);
    LISTS.iter().any(|list| name.ends_with(list.as_bytes())) && (depth == 1 || depth == 2 && is_answer())
}

/// Parses a value that begins on this line of the file, behind so many bytes.
fn tuple(text: &[u8], line: u64, column: u64, rules: FieldRules) -> Result<Tuple, String> {
    let value: Value = serde_json::from_slice(text).map_err(|error| {
        // The parser counts from the beginning of the value.
        let below = error.line().saturating_sub(1) as u64;
        let error_column = error.column() as u64;
        let column = if below == 0 { column + error_column } else { error_column };
        let message = error.to_string();
        let what = message.rsplit_once(" at line ").map_or(message.as_str(), |(what, _)| what);
        format!("this is not JSON: {what} in line {}, column {column}", line + below)
    })?;
    if let Value::String(text) = &value {
        return parse_tuple(text.trim()).map_err(|error| error.to_string());
    }
    let mut parts = FieldValues::default();
    read("", &value, &mut parts)?;
    parts.into_tuple(rules).map_err(|error| error.to_string())
}

/// Adds the fields of `value`, an object at `path`, to `parts`.
fn read(path: &str, value: &Value, parts: &mut FieldValues) -> Result<(), String> {
    let Value::Object(members) = value else { return Err("this is not an object".to_owned()) };
    for (name, value) in members {
        let path = format!("{path}{}", plain(name));
        let unknown = || Err(format!("unknown field {name:?}; use {FIELD_NAMES}"));
        match (value, RelationshipField::named(&path)) {
            (Value::Null, _) => {}
            (_, None) if is_for_people(name) => {}
            // Objects that the protocol wraps around relationships, and the fields beside them.
            (Value::Object(_), _) if ["result", "relationship", "key"].contains(&path.as_str()) => {
                read("", value, parts)?
            }
            _ if ["readat", "afterresultcursor", "timestamp"].iter().any(|known| path.starts_with(known)) => {}
            (Value::Object(_), Some(RelationshipField::CaveatContext)) => {
                parts.add(RelationshipField::CaveatContext, &value.to_string()).map_err(|error| error.to_string())?
            }
            (Value::Object(_), _) => read(&path, value, parts)?,
            (Value::String(text), Some(part)) => parts.add(part, text).map_err(|error| error.to_string())?,
            // Some sources write ids as numbers.
            (Value::Number(number), Some(part)) if !number.is_f64() => {
                parts.add(part, &number.to_string()).map_err(|error| error.to_string())?
            }
            (Value::String(text), None) if text.is_empty() => {}
            (Value::Bool(_) | Value::Number(_) | Value::Array(_), Some(_)) => {
                return Err(format!("{name:?} must be a string"));
            }
            (Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::String(_), None) => return unknown(),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the relationships with their lines, each with the last complete line after it; and the error.
    fn records(text: &str, skip: u64) -> (Vec<(u64, String, u64)>, Option<String>) {
        let mut records = JsonRecords::new(text.as_bytes(), skip, FieldRules::default());
        let mut found = Vec::new();
        loop {
            match records.next() {
                Ok(Some((line, tuple))) => found.push((line, tuple.key.to_string(), records.last_line())),
                Ok(None) => return (found, None),
                Err(error) => return (found, Some(error.to_string())),
            }
        }
    }

    const OWN: &str = r#"{"resource":"doc:1","relation":"viewer","subject":"user:a"}"#;

    #[test]
    fn objects_are_found_however_they_are_laid_out() {
        let key = || "doc:1#viewer@user:a".to_owned();
        for (text, expected) in [
            (format!("{OWN}\n{OWN}\n"), vec![(1, key(), 1), (2, key(), 2)]),
            (format!("// list\n\n{OWN}\n"), vec![(3, key(), 3)]),
            (format!("```json\n{OWN}\n```\n"), vec![(2, key(), 3)]),
            (format!("[\n  {OWN},\n  {OWN}\n]\n"), vec![(2, key(), 2), (3, key(), 4)]),
            // A line is complete only when everything in it has been read.
            (format!("[{OWN},{OWN}]\n"), vec![(1, key(), 0), (1, key(), 1)]),
            (OWN.replace(',', ",\n") + "\n" + OWN + "\n", vec![(1, key(), 3), (4, key(), 4)]),
        ] {
            assert_eq!(records(&text, 0), (expected, None), "{text}");
        }
        for end in ["", "\n"] {
            assert_eq!(records(&format!("{OWN}\n{OWN}\n{OWN}{end}"), 2).0, [(3, key(), 3)]);
        }
    }

    #[test]
    fn an_array_may_be_in_an_object_and_relationships_may_be_strings() {
        let key = || "doc:1#viewer@user:a".to_owned();
        let tuple = OWN.replace("resource", "object").replace("subject", "user");
        for (text, expected) in [
            (format!("{{\"relationships\":[{OWN},{OWN}]}}"), vec![(1, key(), 0), (1, key(), 1)]),
            (
                format!(
                    "{{\n\"continuation_token\": \"\",\n\"tuples\" : [\n{{\"key\":{tuple},\"timestamp\":\"\"}}\n]\n}}\n"
                ),
                vec![(4, key(), 6)],
            ),
            // One answer a line, as the gateway of a server exports them.
            (
                format!("{{\"result\":{{\"relationships\":[{OWN}],\"afterResultCursor\":{{\"token\":\"]\"}}}}}}\n")
                    .repeat(2),
                vec![(1, key(), 1), (2, key(), 2)],
            ),
            ("{\"tuples\":[]}\n".to_owned(), vec![]),
            (OWN.replace('{', "{\"caveat\":{\"context\":{\"tuples\":[1]},\"name\":\"odd\"},"), vec![(1, key(), 1)]),
            ("[\"doc:1#viewer@user:a\",\n\"doc:1#viewer@user:a\"]".to_owned(), vec![(1, key(), 1), (2, key(), 2)]),
        ] {
            assert_eq!(records(&text, 0), (expected, None), "{text}");
        }
        for (text, expected) in [
            (format!("{{\"tuples\":[{OWN}],\"relationships\":[{OWN}]}}"), "a second array"),
            (format!("{{\"tuples\":[{OWN}]"), "ends inside an object"),
            (format!("{{\"deletes\":[{OWN}]}}"), "unknown field \"deletes\""),
            ("[\"doc:1\"]".to_owned(), "is not a relationship"),
            (
                format!("{OWN}\n  {{\"resource\": doc}}"),
                "line 2: this is not JSON: expected value in line 2, column 16",
            ),
            (
                format!("{OWN}\n{{\n\"resource\": doc}}"),
                "line 2: this is not JSON: expected value in line 3, column 13",
            ),
        ] {
            let (_, error) = records(&text, 0);
            assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{text}: {error:?}");
        }
    }

    #[test]
    fn the_forms_of_the_protocol_are_read() {
        let wire = r#"{"resource":{"objectType":"doc","objectId":"1"},"relation":"viewer",
            "subject":{"object":{"objectType":"user","objectId":"a"},"optionalRelation":""},"optionalCaveat":null}"#;
        let snake = r#"{"relationship":{"resource":{"object_type":"doc","object_id":1},"relation":"viewer",
            "subject":{"object":{"object_type":"group","object_id":"g"},"optional_relation":"member"},
            "optional_caveat":{"caveat_name":"odd","context":{"b":[1,"}"]}}}}"#;
        let answer =
            format!(r#"{{"result":{{"readAt":{{"token":"z"}},"relationship":{wire},"afterResultCursor":{{}}}}}}"#);
        let openfga = r#"{"key":{"user":"user:a@b.org","relation":"viewer","object":"doc:1",
            "condition":{"name":"near","context":{}}},"timestamp":"2030-01-01T00:00:00Z"}"#;
        for (text, expected) in [
            (wire, "doc:1#viewer@user:a"),
            (openfga, "doc:1#viewer@user:a@b.org"),
            (snake, "doc:1#viewer@group:g#member"),
            (answer.as_str(), "doc:1#viewer@user:a"),
        ] {
            let tuple = tuple(text.as_bytes(), 1, 1, FieldRules::default()).expect(text);
            assert_eq!(tuple.key.to_string(), expected);
            let caveat = tuple.qualifiers.caveat.map(|caveat| caveat.name + &caveat.context_json);
            let expected = [(snake, r#"odd{"b":[1,"}"]}"#), (openfga, "near")].into_iter().find(|(of, _)| *of == text);
            assert_eq!(caveat.as_deref(), expected.map(|(_, caveat)| caveat));
        }
    }

    #[test]
    fn invalid_records_are_reported_with_their_line() {
        for (text, expected) in [
            (format!("{OWN}\n{{\"resource\":\"doc:1\"}}\n"), "line 2: missing relation"),
            (format!("{OWN}\n{{\"caveats\":\"odd\"}}\n"), "line 2: unknown field \"caveats\""),
            (format!("{OWN}\nnonsense"), "line 2: expected a JSON object, found 'n'"),
            (format!("[{OWN},\n{OWN}\n"), "ends inside an array"),
            (format!("{OWN}\n{{\"resource\":\n\"doc"), "line 2: the object that begins here has no end"),
            (format!("{OWN}\n{{resource:1}}"), "line 2: this is not JSON"),
            (format!("{{\"a\":\"{}\"}}", "x".repeat(LONGEST_LINE)), "line 1: the object that begins here is longer"),
        ] {
            let (_, error) = records(&text, 0);
            assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{text:.100}: {error:?}");
        }
    }
}
