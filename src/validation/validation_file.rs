//! Parses a validation file into data with line numbers, before anything is evaluated: its schema, relationships,
//! assertions, invariants, and the lines of its `validation` block.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_core::engine::CheckItem;
use quorate_core::model::{SubjectRef, TimestampMs, Tuple};

use crate::checks::parse_check;
use crate::proofs::Claims;
use crate::sandbox::{ObjectRelation, WildcardException};
use crate::schema_source::SchemaSource;
use crate::text_format::line_reader::{comment_behind, is_comment};
use crate::text_format::relationship_syntax::NamingRules;
use crate::yaml::{Node, Text};
use crate::{Files, ValidationProblem, expired_already, yaml};

/// The content of a validation file.
#[derive(Debug, Default)]
pub(crate) struct ValidationFile {
    pub(crate) schema: Option<GivenSchema>,
    pub(crate) tuples: Vec<(usize, Tuple)>,
    pub(crate) assertions: Vec<Assertion>,
    pub(crate) expectations: Vec<Expectation>,
    pub(crate) claims: Claims,
}

/// How a validation file gives its schema.
#[derive(Debug)]
pub(crate) enum GivenSchema {
    /// As the text under `schema`.
    Inline(Text),
    /// As the name under `schemaFile`.
    File(Text),
}

impl GivenSchema {
    /// Loads the schema of the validation file at `path`.
    pub(crate) fn load(self, files: &dyn Files, path: &Path) -> Result<SchemaSource, ValidationProblem> {
        match self {
            Self::Inline(text) => Ok(SchemaSource::inline(text)),
            Self::File(name) => SchemaSource::named(files, path, &name),
        }
    }
}

/// The expected answer to a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpectedAnswer {
    Allowed,
    Denied,
    Conditional,
}

/// A check with its expected answer.
#[derive(Debug)]
pub(crate) struct Assertion {
    pub(crate) line: usize,
    pub(crate) text: String,
    pub(crate) item: CheckItem,
    pub(crate) verdict: ExpectedAnswer,
}

/// All subjects that are expected to have a relation or permission.
#[derive(Debug)]
pub(crate) struct Expectation {
    pub(crate) line: usize,
    pub(crate) userset: ObjectRelation,
    pub(crate) subjects: Vec<(usize, ExpectedSubject)>,
}

impl ValidationFile {
    pub(crate) fn parse(text: &str) -> Result<Self, ValidationProblem> {
        yaml::read(text, |root| {
            let mut document = Self::default();
            let mut inline = Text::default();
            let mut named = None;
            for (name, node) in root.members("a validation file")? {
                match name.text.as_str() {
                    "schema" => inline = schema(node, text)?,
                    "schemaFile" if node.is_null() => {}
                    "schemaFile" => named = Some(node.text("schemaFile")?),
                    "relationships" => document.tuples = relationships(node, text)?,
                    "assertions" => document.assertions = assertions(node)?,
                    "validation" => document.expectations = expectations(node)?,
                    "invariants" => document.claims.invariants = Claims::list(node, "invariants")?,
                    "assumptions" => document.claims.assumptions = Claims::list(node, "assumptions")?,
                    other => return Err(unknown(name.line, other, NAMES)),
                }
            }
            document.schema = match (named, inline.text.trim().is_empty()) {
                (None, true) => None,
                (None, false) => Some(GivenSchema::Inline(inline)),
                (Some(file), true) => Some(GivenSchema::File(file)),
                (Some(file), false) => {
                    return Err(ValidationProblem::at_line(file.line, "give `schema` or `schemaFile`, not both"));
                }
            };
            Ok(document)
        })
    }
}

/// One warning for all of `tuples` that have expired at `now`, in the line of the first.
pub(crate) fn expiration_warning(tuples: &[(usize, Tuple)], now: TimestampMs) -> Option<ValidationProblem> {
    let mut expired = tuples.iter().filter(|(_, tuple)| tuple.qualifiers.expired(now));
    let (line, first) = expired.next()?;
    Some(ValidationProblem::at_line(*line, expired_already(first, now, expired.count())?))
}

/// Parses only the relationships, with their lines, and ignores everything else.
pub fn relationships_of(text: &str) -> Result<Vec<(usize, Tuple)>, ValidationProblem> {
    yaml::read(text, |root| {
        let members = root.members("a validation file")?;
        match members.into_iter().find(|(name, _)| name.text == "relationships") {
            Some((_, node)) => relationships(node, text),
            None => Err(ValidationProblem::whole("there are no `relationships`")),
        }
    })
}

/// Parses only the checks in the assertions, with their lines, and ignores their expected answers and everything else.
pub fn checks_of(text: &str) -> Result<Vec<(usize, CheckItem)>, ValidationProblem> {
    yaml::read(text, |root| {
        let members = root.members("a validation file")?;
        match members.into_iter().find(|(name, _)| name.text == "assertions") {
            Some((_, node)) => Ok(assertions(node)?.into_iter().map(|one| (one.line, one.item)).collect()),
            None => Err(ValidationProblem::whole("there are no `assertions`")),
        }
    })
}

const NAMES: &str = "schema, schemaFile, relationships, assertions, validation, invariants, assumptions";
const ASSERTIONS: &str = "assertTrue, assertFalse, assertCaveated";

/// Refuses unknown names: a misspelt one would silently skip its assertions.
fn unknown(line: usize, name: &str, known: &str) -> ValidationProblem {
    ValidationProblem::at_line(line, format!("unknown name {name:?}; use {known}"))
}

/// Returns the schema, with the line in the file on which its first line is.
fn schema(node: Node<'_>, file: &str) -> Result<Text, ValidationProblem> {
    if node.is_null() {
        return Ok(Text::default());
    }
    let schema = node.text("schema")?;
    let lines: Vec<&str> = file.lines().collect();
    let visible = schema.text.lines().enumerate().find(|(_, line)| !line.trim().is_empty());
    let first =
        visible.and_then(|(index, line)| Some(find(&lines, node, node.line(), line.trim())?.saturating_sub(index)));
    Ok(Text { line: first.unwrap_or(schema.line).max(1), ..schema })
}

/// The maximum number of lines, blank or comments, between two lines of a text. This limits the time of a search that
/// finds nothing.
const MAX_BETWEEN: usize = 1_000;

/// Finds the line that equals `wanted`, from line `from` on, within `node`. YAML folds and indents texts, so their
/// lines cannot be counted.
fn find(lines: &[&str], node: Node<'_>, from: usize, wanted: &str) -> Option<usize> {
    let first = from.saturating_sub(1);
    let within = lines.get(first..lines.len().min(node.end_line()))?;
    within.iter().take(MAX_BETWEEN).position(|line| line.trim() == wanted).map(|userset| first + userset + 1)
}

fn relationships(node: Node<'_>, file: &str) -> Result<Vec<(usize, Tuple)>, ValidationProblem> {
    if node.is_null() {
        return Ok(Vec::new());
    }
    // The format has one text with a line for each; some people write a list.
    if node.is_list() {
        let items = node.list("relationships")?.into_iter().map(|item| item.text("a relationship"));
        return items.map(|item| item.and_then(|Text { line, text }| relationship(line, text.trim()))).collect();
    }
    let lines: Vec<&str> = file.lines().collect();
    let mut tuples = Vec::new();
    let mut line = node.line();
    let mut from = line;
    for text in node.text("relationships")?.text.lines().map(str::trim) {
        if is_comment(text) {
            continue;
        }
        if let Some(found) = find(&lines, node, from, text) {
            // Continue after this line, since the same text may occur again.
            (line, from) = (found, found + 1);
        }
        tuples.push(relationship(line, text)?);
    }
    Ok(tuples)
}

fn relationship(line: usize, text: &str) -> Result<(usize, Tuple), ValidationProblem> {
    let tuple = NamingRules::Spicedb.tuple(text).map_err(|error| {
        ValidationProblem::at_line(line, comment_behind::<Tuple>(text).unwrap_or_else(|| error.to_string()))
    })?;
    Ok((line, tuple))
}

fn assertions(node: Node<'_>) -> Result<Vec<Assertion>, ValidationProblem> {
    let mut assertions = Vec::new();
    for (name, list) in node.members("assertions")? {
        let verdict = match name.text.as_str() {
            "assertTrue" => ExpectedAnswer::Allowed,
            "assertFalse" => ExpectedAnswer::Denied,
            "assertCaveated" => ExpectedAnswer::Conditional,
            other => return Err(unknown(name.line, other, ASSERTIONS)),
        };
        for item in list.list(&name.text)? {
            let Text { line, text } = item.text("an assertion")?;
            let item = parse_check(NamingRules::Spicedb, &text)
                .map_err(|message| ValidationProblem::at_line(line, message))?;
            assertions.push(Assertion { line, text, item, verdict });
        }
    }
    Ok(assertions)
}

fn expectations(node: Node<'_>) -> Result<Vec<Expectation>, ValidationProblem> {
    let expectation = |(name, list): (Text, Node<'_>)| {
        let (object, relation) = NamingRules::Spicedb
            .object_relation(&name.text)
            .map_err(|error| ValidationProblem::at_line(name.line, error.to_string()))?;
        let subject = |item: Node<'_>| {
            let Text { line, text } = item.text("an expected subject")?;
            Ok((line, parse_expected(&text).map_err(|message| ValidationProblem::at_line(line, message))?))
        };
        let subjects = list.list(&name.text)?.into_iter().map(subject).collect::<Result<_, ValidationProblem>>()?;
        Ok(Expectation { line: name.line, userset: ObjectRelation { object, relation }, subjects })
    };
    node.members("validation")?.into_iter().map(expectation).collect()
}

// One line of a `validation` block: `[user:emil] is <document:1#viewer>/<group:eng#member>`.
//
// A line can name exceptions from a wildcard: `[user:* - {user:ivo, user:eva[...]}]`. `[...]` means that it depends on
// parameters of caveats.

/// An expected subject, and the relations through which it is a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExpectedSubject {
    pub(crate) subject: SubjectRef,
    pub(crate) conditional: bool,
    pub(crate) excluded: Vec<WildcardException>,
    pub(crate) usersets: BTreeSet<ObjectRelation>,
}

const FORM: &str = "write it as [subject] is <object#relation>, for example [user:emil] is <document:1#viewer>";
const CONDITIONAL: &str = "[...]";

pub(crate) fn parse_expected(text: &str) -> Result<ExpectedSubject, String> {
    let bad_form = || format!("{text:?} is not an expected subject; {FORM}");
    let (before, rest) = text.split_once('[').ok_or_else(bad_form)?;
    let (inside, after) = rest.rsplit_once(']').ok_or_else(bad_form)?;
    let after = after.trim();
    let after = if after.is_empty() { after } else { after.strip_prefix("is").ok_or_else(bad_form)? };
    if !before.trim().is_empty() {
        return Err(bad_form());
    }
    let (subject, excluded) = match inside.split_once(" - ") {
        None => (inside, Vec::new()),
        Some((subject, list)) => {
            let list = list.trim().strip_prefix('{').and_then(|list| list.strip_suffix('}')).ok_or_else(bad_form)?;
            (subject, list.split(',').map(without).collect::<Result<_, _>>()?)
        }
    };
    let WildcardException { subject, conditional } = without(subject)?;
    Ok(ExpectedSubject { subject, conditional, excluded, usersets: usersets(after).ok_or_else(bad_form)?? })
}

/// Parses a subject, which may be marked as conditional.
fn without(text: &str) -> Result<WildcardException, String> {
    let text = text.trim();
    let (name, conditional) = match text.strip_suffix(CONDITIONAL) {
        Some(name) => (name, true),
        None => (text, false),
    };
    Ok(WildcardException {
        subject: NamingRules::Spicedb.subject(name).map_err(|error| error.to_string())?,
        conditional,
    })
}

/// Parses `<a:1#b>/<c:2#d>`; `None` if the brackets are wrong.
fn usersets(text: &str) -> Option<Result<BTreeSet<ObjectRelation>, String>> {
    let text = text.trim();
    if text.is_empty() {
        return Some(Ok(BTreeSet::new()));
    }
    let userset = |name: &str| {
        let (object, relation) = NamingRules::Spicedb.object_relation(name).map_err(|error| error.to_string())?;
        Ok(ObjectRelation { object, relation })
    };
    Some(text.strip_prefix('<')?.strip_suffix('>')?.split(">/<").map(userset).collect())
}

/// Formats a subject as in a line of a `validation` block.
pub(crate) fn show(subject: &SubjectRef, conditional: bool) -> String {
    format!("{subject}{}", if conditional { CONDITIONAL } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assertions::line_of;
    use crate::sandbox::Membership;

    #[test]
    fn lines_read_back_as_written() {
        for text in [
            "[user:emil] is <document:1#viewer>",
            "[group:eng#member] is <document:1#viewer>/<group:all#member>",
            "[user:emil[...]] is <document:a/b#viewer>",
            "[user:* - {user:eva[...], user:ivo}] is <document:1#viewer>",
            "[user:*[...] - {user:ivo}] is <document:1#viewer>",
        ] {
            let ExpectedSubject { subject, conditional, excluded, usersets } = parse_expected(text).expect(text);
            assert_eq!(line_of(&Membership { subject, conditional, excluded, usersets }), text);
        }
        assert!(parse_expected(" [ user:emil ] ").expect("no relations").usersets.is_empty());
    }

    #[test]
    fn malformed_lines_are_refused() {
        for text in [
            "",
            "user:emil",
            "[user:emil",
            "[] is <document:1#viewer>",
            "[user:emil] <document:1#viewer>",
            "[user:emil] is document:1#viewer",
            "[user:emil] is <document:1>",
            "[user:* - user:ivo] is <document:1#viewer>",
            "[user:* - {}] is <document:1#viewer>",
            "x [user:emil] is <document:1#viewer>",
        ] {
            assert!(parse_expected(text).is_err(), "{text}");
        }
    }
}
