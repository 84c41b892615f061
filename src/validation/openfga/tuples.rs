//! Reads tuples in the formats of OpenFGA's command line: a list in YAML or JSON, a JSON object per line, or a table.

use std::path::Path;
use std::rc::Rc;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{CaveatUse, NameError, ObjectRef, Qualifiers, RelationName, SubjectRef, Tuple, TupleKey};

use crate::files::{path_of, read_named};
use crate::store_data::all;
use crate::text_format::table::Table;
use crate::yaml::{self, Node, Text};
use crate::{Environment, FILE_BYTES, ValidationProblem};

#[derive(Debug, Clone)]
pub(super) struct LocatedTuple {
    pub(super) tuple: Tuple,
    pub(super) line: usize,
    /// The file of the tuple, if it is not the validated one.
    pub(super) file: Option<Rc<Path>>,
}

pub(super) fn list(node: Node<'_>) -> Result<Vec<LocatedTuple>, ValidationProblem> {
    node.list("tuples")?
        .into_iter()
        .map(|item| Ok(LocatedTuple { tuple: tuple(item)?, line: item.line(), file: None }))
        .collect()
}

/// Reads a list of tuples that may also be as `fga tuple read` prints it: each as `key`, beside its time.
pub(super) fn printed(node: Node<'_>) -> Result<Vec<LocatedTuple>, ValidationProblem> {
    let read = |item: Node<'_>| {
        let members = item.members("a tuple")?;
        let key = members.iter().find(|(name, _)| name.text == "key").map(|(_, key)| *key);
        let other = members.iter().find(|(name, _)| name.text != "key" && name.text != "timestamp");
        if let Some((name, _)) = other.filter(|_| key.is_some()) {
            let problem =
                format!("{:?} stands beside `key`, where only `timestamp` may; indent or remove it", name.text);
            return Err(ValidationProblem::at_line(name.line, problem));
        }
        Ok(LocatedTuple { tuple: tuple(key.unwrap_or(item))?, line: item.line(), file: None })
    };
    node.list("tuples")?.into_iter().map(read).collect()
}

/// Loads the tuples from a file that another one in `directory` names.
pub(super) fn load(
    environment: &Environment<'_>,
    directory: &Path,
    named: &Text,
) -> Result<Vec<LocatedTuple>, ValidationProblem> {
    const TOO_LONG: &str = "split it, and list the parts under `tuple_files`";
    environment.in_time()?;
    let refuse = |why: String| ValidationProblem::at_line(named.line, format!("{:?}: {why}", named.text));
    let path = path_of(directory, &named.text);
    let text = read_named(environment.files, directory, &named.text, FILE_BYTES)
        .map_err(|error| ValidationProblem::unreadable(error.advise_if_too_long(TOO_LONG), &path, refuse))?;
    let ending = path.extension().map(|ending| ending.to_string_lossy().to_ascii_lowercase()).unwrap_or_default();
    let says = |line: &str| !(line.trim().is_empty() || line.trim_start().starts_with('#'));
    let found = match ending.as_str() {
        _ if !text.lines().any(says) => Ok(Vec::new()),
        "yaml" | "yml" | "json" => yaml::read(&text, list),
        "jsonl" => lines(&text),
        "csv" => table(&text),
        _ => return Err(refuse("the name of a tuple file must end with .yaml, .json, .jsonl or .csv".to_owned())),
    };
    match found {
        Ok(found) if found.is_empty() => Err(refuse("there are no tuples in it".to_owned())),
        Ok(found) => {
            let file: Rc<Path> = path.into();
            Ok(found.into_iter().map(|it| LocatedTuple { file: Some(Rc::clone(&file)), ..it }).collect())
        }
        Err(problem) if shows_tuples(&text) => Err(problem.with_file(path)),
        // The file may be anywhere, and the problem would quote it.
        Err(_) => {
            Err(refuse("it is not a file of tuples, each with a `user`, a `relation` and an `object`".to_owned()))
        }
    }
}

/// Whether the beginning of `text` names the parts of a tuple.
fn shows_tuples(text: &str) -> bool {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let head = lines.flat_map(str::chars).take(2_000).collect::<String>().to_ascii_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| head.contains(word));
    has(&["relation"]) && has(&["object", "resource"])
}

fn lines(text: &str) -> Result<Vec<LocatedTuple>, ValidationProblem> {
    let filled = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let read = |(index, line): (usize, &str)| {
        let line_number = index + 1;
        let tuple =
            yaml::read(line, tuple).map_err(|problem| ValidationProblem::at_line(line_number, problem.message))?;
        Ok(LocatedTuple { tuple, line: line_number, file: None })
    };
    filled.map(read).collect()
}

/// Reads an object with `user`, `relation`, `object`, and optionally `condition`.
fn tuple(node: Node<'_>) -> Result<Tuple, ValidationProblem> {
    let mut user = None;
    let mut relation = None;
    let mut object = None;
    let mut caveat = None;
    for (name, node) in node.members("a tuple")? {
        match name.text.as_str() {
            "user" => user = Some(in_node(node, "user", subject)?),
            "relation" => relation = Some(in_node(node, "relation", relation_name)?),
            "object" => object = Some(in_node(node, "object", self::object)?),
            "condition" if node.is_null() => {}
            "condition" => caveat = Some(condition(node)?),
            other => return Err(unknown(&name, other, "user, relation, object, condition")),
        }
    }
    let (Some(subject), Some(relation), Some(resource)) = (user, relation, object) else {
        return Err(node.problem("a tuple has `user`, `relation` and `object`"));
    };
    let qualifiers = Qualifiers { caveat, expires_at: None };
    Ok(Tuple { key: TupleKey { resource, relation, subject }, qualifiers })
}

fn condition(node: Node<'_>) -> Result<CaveatUse, ValidationProblem> {
    let mut name = None;
    let mut stored = CaveatContext::new();
    for (part, node) in node.members("condition")? {
        match part.text.as_str() {
            "name" => name = Some(node.text("the name of a condition")?.text),
            "context" => stored = context(node)?,
            other => return Err(unknown(&part, other, "name, context")),
        }
    }
    let name = name.ok_or_else(|| node.problem("a condition has a `name`"))?;
    Ok(CaveatUse { name, context_json: to_text(&stored) })
}

/// Stored values as text, which is the same for the same values: tuples are compared.
fn to_text(stored: &CaveatContext) -> String {
    if stored.is_empty() { String::new() } else { stored.to_json_text() }
}

/// Reads the values for the parameters of conditions.
pub(super) fn context(node: Node<'_>) -> Result<CaveatContext, ValidationProblem> {
    let members = node.members("context")?.into_iter();
    let values = members.map(|(name, node)| Ok((name.text, node.json()?))).collect::<Result<_, ValidationProblem>>()?;
    CaveatContext::from_map(values).map_err(|error| node.problem(error.to_string()))
}

/// Parses the string in `node` with `parse`.
pub(super) fn in_node<T>(
    node: Node<'_>,
    what: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<T, ValidationProblem> {
    let Text { line, text } = node.text(what)?;
    parse(&text).map_err(|message| ValidationProblem::at_line(line, message))
}

pub(super) fn unknown(name: &Text, text: &str, known: &str) -> ValidationProblem {
    ValidationProblem::at_line(name.line, format!("unknown name {text:?}; use {known}"))
}

/// Parses `type:id`. The id may contain more characters than in SpiceDB.
pub(super) fn object(text: &str) -> Result<ObjectRef, String> {
    let parts = text.split_once(':').filter(|(of, id)| !of.is_empty() && is_id(id) && *id != "*");
    let (of, id) = parts.ok_or_else(|| format!("{text:?} is not an object; write it as type:id"))?;
    ObjectRef::kept(of, id).map_err(in_words)
}

/// Parses `type:id`, `type:*` or `type:id#relation`.
pub(super) fn subject(text: &str) -> Result<SubjectRef, String> {
    let refuse = || format!("{text:?} is not a user; write it as type:id, type:* or type:id#relation");
    let (object, relation) = text.split_once('#').map_or((text, None), |(object, relation)| (object, Some(relation)));
    let (of, id) = object.split_once(':').filter(|(of, id)| !of.is_empty() && is_id(id)).ok_or_else(refuse)?;
    if relation.is_some_and(|relation| relation.is_empty() || id == "*") {
        return Err(refuse());
    }
    SubjectRef::kept(of, id, relation.unwrap_or_default()).map_err(in_words)
}

pub(super) fn relation_name(text: &str) -> Result<RelationName, String> {
    RelationName::kept(text).map_err(in_words)
}

fn is_id(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control() || ":#".contains(c))
}

fn in_words(error: NameError) -> String {
    error.to_string()
}

/// Reads a table as `relationship import` does: spreadsheets save the same file in many ways.
fn table(text: &str) -> Result<Vec<LocatedTuple>, ValidationProblem> {
    let mut found = Vec::new();
    for (line, mut tuple) in all(Table::new(text.as_bytes(), 0))? {
        if let Some(caveat) = &mut tuple.qualifiers.caveat {
            let stored = if caveat.context_json.is_empty() { "{}" } else { caveat.context_json.as_str() };
            let stored = CaveatContext::from_json_text(stored)
                .map_err(|error| ValidationProblem::at_line(line, error.to_string()))?;
            caveat.context_json = to_text(&stored);
        }
        found.push(LocatedTuple { tuple, line, file: None });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(found: Result<Vec<LocatedTuple>, ValidationProblem>) -> Vec<String> {
        match found {
            Ok(found) => found
                .into_iter()
                .map(|LocatedTuple { tuple, line, file: _ }| {
                    let caveat = tuple.qualifiers.caveat.map(|it| format!(" {}{}", it.name, it.context_json));
                    format!("{line} {}{}", tuple.key, caveat.unwrap_or_default())
                })
                .collect(),
            Err(problem) => vec![problem.in_words()],
        }
    }

    #[test]
    fn yaml_json_lines_and_tables_give_the_same_tuples() {
        let yaml = "- {user: 'user:anne@x.org', relation: viewer, object: doc:1}\n\
                    - user: group:a#member\n  relation: viewer\n  object: doc:1\n  \
                    condition:\n    name: near\n    context: {b: 1, a: [x]}\n";
        let lines = r#"{"user":"user:anne@x.org","relation":"viewer","object":"doc:1"}

{"user":"group:a#member","relation":"viewer","object":"doc:1","condition":{"name":"near","context":{"a":["x"],"b":1}}}"#;
        let table = r#"user_type,user_id,user_relation,relation,object_type,object_id,condition_name,condition_context
user,anne@x.org,,viewer,doc,1,,
group,a,member,viewer,doc,1,near,"{""a"":[""x""],""b"":1}""#;
        let expected = |first: usize, second: usize| {
            let near = r#"near{"a":["x"],"b":1}"#;
            vec![
                format!("{first} doc:1#viewer@user:anne@x.org"),
                format!("{second} doc:1#viewer@group:a#member {near}"),
            ]
        };
        assert_eq!(shown(yaml::read(yaml, list)), expected(1, 2));
        assert_eq!(shown(super::lines(lines)), expected(1, 3));
        assert_eq!(shown(super::table(table)), expected(2, 3));
        let by_a_spreadsheet = "User Type;User ID;User Relation;Relation;Object Type;Object ID;;\n\
                                user;anne@x.org;;viewer;doc;1;;\n;;;;;;;\n";
        assert_eq!(shown(super::table(by_a_spreadsheet)), expected(2, 3)[..1]);
    }

    #[test]
    fn an_invalid_tuple_is_refused_at_its_line() {
        for (yaml, expected) in [
            ("- user: user:a\n  relation: r", "line 1: a tuple has"),
            ("- user: a\n  relation: r\n  object: doc:1", "line 1: \"a\" is not a user"),
            ("- user: user:*#r", "line 1: \"user:*#r\" is not a user"),
            ("- user: user:a\n  object: doc:*", "line 2: \"doc:*\" is not an object"),
            ("- user: user:a b", "is not a user"),
            ("- who: user:a", "unknown name \"who\""),
        ] {
            let found = shown(yaml::read(yaml, list));
            assert!(found.len() == 1 && found[0].contains(expected), "{yaml}: {found:?}");
        }
        let problem = table("user_type,user_id,relation,object_type,object_id\nuser,a,r,doc\n").expect_err("no id");
        assert_eq!(problem, ValidationProblem::at_line(2, "missing id of the resource"));
    }
}
