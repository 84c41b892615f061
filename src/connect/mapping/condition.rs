//! Compiles and evaluates the `when` conditions of a connector's mapping file, which select the rows that a rule
//! applies to. They are written in CEL, like caveats, and refer to columns by name. As in SQL, a
//! condition that depends on a column without a value does not hold; `column == null` tests for that. A name that the
//! language cannot have stands between backquotes.
//!
//! Where CEL differs from SQL, the expression is rewritten before it is compiled: comparisons of `citext` ignore case,
//! and `in` and `contains` on an array test for a whole element.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_core::caveat::{Caveat, CaveatContext, CaveatOutcome, CompileError, ParameterType};
use quorate_core::model::CaveatName;
use serde_json::{Map, Value as Json};

use super::problem::{Fault, Quoted};
use crate::row::{Column, ColumnKind, ColumnValue, ElementKind, elements, json_of, moment};

/// The most evaluation steps for one row; far more than any sensible condition needs.
const MAX_EVALUATION_STEPS: u64 = 100_000;

/// A condition, checked against the columns of a table.
#[derive(Debug)]
pub(super) struct Condition {
    caveat: Caveat,
    columns: Vec<NamedColumn>,
    /// Whether a column that is compared with null stands elsewhere, too.
    compares_with_null: bool,
}

/// A column that a condition names, and the names of the parameters that it gives a value to. A column without a value
/// gives none to them, so the condition does not hold if it depends on one.
#[derive(Debug)]
struct NamedColumn {
    /// The number of the column.
    at: usize,
    /// Its name in the condition.
    name: String,
    kind: ColumnKind,
    /// Whether it has no value.
    is_null: Option<String>,
    /// The text in lower case.
    folded: Option<String>,
    elements: Option<Elements>,
}

/// The parameters of an array that is asked for one of its elements.
#[derive(Debug, Clone)]
struct Elements {
    kind: ElementKind,
    /// The elements that have a value.
    list: String,
    /// False, or nothing if an element has no value: then the array may or may not have any element.
    unknown: String,
}

/// A word or an operator of an expression, or a quoted text, and where it begins.
type Word<'t> = (usize, &'t str);

impl Condition {
    pub(super) fn compile(quoted: &Quoted, columns: &[Column]) -> Result<Self, Fault> {
        let (text, named) = plain(quoted, columns)?;
        let text = text.as_str();
        let words = words(text);
        if !named.iter().any(|column| names(&words, column)) {
            let (condition, columns) = (&quoted.value, listed(columns));
            return Err(
                quoted.fault(0, format!("the condition `{condition:.60}` names no column; the columns are: {columns}"))
            );
        }
        // Some comparisons are only possible between values of any type, such as those of numbers with text.
        let compile = |keeps_types| Self::compile_with(text, &words, &named, keeps_types);
        let has_array = named.iter().any(|column| matches!(column.kind, ColumnKind::List(_)) && names(&words, column));
        let hint =
            if has_array { "; an array is a list, not a text: write 'a' in name, or size(name) == 0" } else { "" };
        let made = compile(true).or_else(|_| compile(false));
        made.map_err(|error| quoted.fault(error.offset.unwrap_or(0), explain(&error, text, &words) + hint))
    }

    /// Without `keeps_types`, columns that are compared with null have any type. Arrays stay lists: otherwise the comparison of
    /// an array with a text would compile, and never hold.
    fn compile_with(
        text: &str,
        words: &[Word<'_>],
        columns: &[Column],
        keeps_types: bool,
    ) -> Result<Self, CompileError> {
        let mut parameters = BTreeMap::new();
        let mut used = Vec::new();
        let mut rewriting = Rewriting::default();
        let mut compares_with_null = false;
        for (at, column) in columns.iter().enumerate().filter(|(_, column)| names(words, column)) {
            let hidden = |suffix: &str| {
                let mut name = format!("{}_{suffix}", column.name);
                while columns.iter().any(|column| column.name == name) {
                    name.push('_');
                }
                name
            };
            let kind = column.kind;
            let mut named =
                NamedColumn { at, name: column.name.clone(), kind, is_null: None, folded: None, elements: None };
            let tests = null_tests(words, &column.name);
            let is_any = !tests.is_empty() && !keeps_types && !matches!(kind, ColumnKind::List(_));
            parameters.insert(column.name.clone(), if is_any { ParameterType::Any } else { parameter(kind) });
            if !tests.is_empty() {
                let name = hidden("is_null");
                // Earlier versions knew this for whole numbers and times only.
                let is_known = matches!(kind, ColumnKind::Int | ColumnKind::Timestamp);
                let uses = words.iter().filter(|(_, word)| *word == column.name).count();
                compares_with_null |= !is_known && uses > tests.len();
                let test = |is_null: bool| if is_null { name.clone() } else { format!("!{name}") };
                rewriting.0.extend(tests.into_iter().map(|(span, is_null)| (span, test(is_null))));
                parameters.insert(name.clone(), ParameterType::Bool);
                named.is_null = Some(name);
            }
            if kind == ColumnKind::Caseless {
                let name = hidden("folded");
                rewriting.0.extend(caseless_comparisons(words, columns, &column.name, &name));
                parameters.insert(name.clone(), ParameterType::String);
                named.folded = Some(name);
            }
            if let ColumnKind::List(kind) = column.kind {
                let elements = Elements { kind, list: hidden("elements"), unknown: hidden("unknown") };
                rewriting.0.extend(memberships(words, &column.name, &elements));
                parameters.insert(elements.list.clone(), list_of(kind));
                parameters.insert(elements.unknown.clone(), ParameterType::Bool);
                named.elements = Some(elements);
            }
            used.push(named);
        }
        let name = CaveatName::new("when").expect("a constant");
        let caveat = Caveat::compile(&name, &parameters, &rewriting.apply(text)).map_err(|mut error| {
            error.offset = error.offset.map(|at| rewriting.original(at));
            error
        })?;
        Ok(Self { caveat, columns: used, compares_with_null })
    }

    /// The numbers of the columns that it reads.
    pub(super) fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.columns.iter().map(|column| column.at)
    }

    /// Whether a column that is compared with null stands elsewhere, too. Earlier versions took `null` for its value there.
    pub(super) fn compares_with_null(&self) -> bool {
        self.compares_with_null
    }

    /// Whether the condition holds for a row.
    pub(super) fn holds(&self, values: &[ColumnValue]) -> Result<bool, String> {
        let mut context = Map::new();
        for column in &self.columns {
            let value = &values[column.at];
            if let Some(name) = &column.is_null {
                context.insert(name.clone(), Json::Bool(*value == ColumnValue::Null));
            }
            if let Some(text) = value.text() {
                column.add_to_context(text, &mut context)?;
            }
        }
        let context = CaveatContext::from_map(context).map_err(|error| error.to_string())?;
        let outcome = self.caveat.evaluate_row(&context, &mut MAX_EVALUATION_STEPS.clone());
        match outcome.map_err(|error| error.to_string())? {
            CaveatOutcome::True => Ok(true),
            CaveatOutcome::False | CaveatOutcome::Missing(_) => Ok(false),
        }
    }
}

impl NamedColumn {
    /// Adds what the value `text` means to the parameters.
    fn add_to_context(&self, text: &str, context: &mut Map<String, Json>) -> Result<(), String> {
        if let Some(name) = &self.folded {
            context.insert(name.clone(), Json::from(text.to_lowercase()));
        }
        if let Some(Elements { kind, list, unknown }) = &self.elements {
            let (mut found, lacks_one) = elements(*kind, text)?;
            if !lacks_one {
                context.insert(unknown.clone(), Json::Bool(false));
            }
            // Outside of a test for an element, times are texts as the source writes them.
            let is_time = *kind == ElementKind::Timestamp;
            let shown = if is_time { elements(ElementKind::Text, text)?.0 } else { found.clone() };
            context.insert(self.name.clone(), Json::from(shown));
            if *kind == ElementKind::Caseless {
                for element in &mut found {
                    *element = Json::from(element.as_str().unwrap_or_default().to_lowercase());
                }
            }
            context.insert(list.clone(), Json::from(found));
        }
        if !matches!(self.kind, ColumnKind::List(_)) {
            context.insert(self.name.clone(), json_of(self.kind, text)?);
        }
        Ok(())
    }
}

fn parameter(kind: ColumnKind) -> ParameterType {
    match kind {
        ColumnKind::Bool => ParameterType::Bool,
        ColumnKind::Int => ParameterType::Int,
        ColumnKind::Double => ParameterType::Double,
        ColumnKind::Timestamp => ParameterType::Timestamp,
        ColumnKind::Json | ColumnKind::Unknown => ParameterType::Any,
        ColumnKind::Text | ColumnKind::Padded | ColumnKind::Caseless => ParameterType::String,
        ColumnKind::List(kind) => list_of(kind),
    }
}

fn list_of(kind: ElementKind) -> ParameterType {
    ParameterType::List(Box::new(match kind {
        ElementKind::Bool => ParameterType::Bool,
        ElementKind::Int => ParameterType::Int,
        // Whole numbers may stand for others, too.
        ElementKind::Double => ParameterType::Any,
        ElementKind::Text | ElementKind::Padded | ElementKind::Caseless | ElementKind::Timestamp => {
            ParameterType::String
        }
    }))
}

/// Adds what to write instead, if a condition looks like SQL.
fn explain(error: &CompileError, text: &str, words: &[Word<'_>]) -> String {
    const SQL: [&str; 5] = ["and", "or", "not", "is", "like"];
    let is_sql = |(_, word): &Word<'_>| SQL.iter().any(|sql| word.eq_ignore_ascii_case(sql));
    let rest = error.offset.and_then(|at| text.get(at..)).unwrap_or_default();
    if words.iter().any(is_sql) || (rest.starts_with('=') && !rest.starts_with("==")) {
        return format!("{error}; a condition is not SQL: write ==, &&, || and !, and name == null");
    }
    error.to_string()
}

/// The text of `quoted` with a plain name of the same length for each one between backquotes, and the columns with these
/// names. Fails if there is no such column.
fn plain(quoted: &Quoted, columns: &[Column]) -> Result<(String, Vec<Column>), Fault> {
    let text = quoted.value.as_str();
    let mut named = columns.to_vec();
    let mut spans = Vec::new();
    for (begin, word) in words(text) {
        let Some(name) = word.strip_prefix('`') else { continue };
        let name = name.strip_suffix('`').ok_or_else(|| quoted.fault(begin, "this ` is not closed"))?;
        let at = columns.iter().position(|column| column.name == name);
        let at = at.ok_or_else(|| {
            let message = format!("there is no column {name:?}; the columns are: {}", listed(columns));
            quoted.fault(begin, message).with_missing_column(name)
        })?;
        if is_plain(name) {
            // The column's name may also stand elsewhere without backquotes.
            spans.push((begin..begin + word.len(), format!(" {name} ")));
            continue;
        }
        let mut plain = format!("_{at:0>digits$}", digits = word.len() - 1);
        while columns.iter().any(|column| column.name == plain) {
            plain.push('_');
        }
        named[at].name.clone_from(&plain);
        spans.push((begin..begin + word.len(), plain));
    }
    Ok((Rewriting(spans).apply(text), named))
}

/// Whether the language can have this name without backquotes.
fn is_plain(name: &str) -> bool {
    const RESERVED: [&str; 4] = ["in", "true", "false", "null"];
    let is_word = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    is_word && !name.starts_with(|first: char| first.is_ascii_digit()) && !RESERVED.contains(&name)
}

/// The names of columns, as a condition has them.
fn listed(columns: &[Column]) -> String {
    let name =
        |column: &Column| if is_plain(&column.name) { column.name.clone() } else { format!("`{}`", column.name) };
    columns.iter().map(name).collect::<Vec<_>>().join(", ")
}

/// The words, operators and quoted texts of an expression.
fn words(text: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut at = 0;
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let length = match first {
            '"' | '\'' | '`' => end_of_quoted(rest, first),
            first if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            '=' | '!' | '<' | '>' if rest[1..].starts_with('=') => 2,
            first => first.len_utf8(),
        };
        if !first.is_whitespace() {
            words.push((at, &rest[..length]));
        }
        at += length;
    }
    words
}

/// Where a text ends that begins with `quote`. Names between backquotes have no escapes.
fn end_of_quoted(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    for (at, character) in text.char_indices().skip(1) {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if quote != '`' => is_escaped = true,
            _ if character == quote => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// The places where `name` stands for the column, and not for a field of a value.
fn occurrences<'w>(words: &'w [Word<'_>], name: &'w str) -> impl Iterator<Item = usize> + 'w {
    let is_it = move |at: &usize| words[*at].1 == name && (*at == 0 || words[*at - 1].1 != ".");
    (0..words.len()).filter(is_it)
}

fn names(words: &[Word<'_>], column: &Column) -> bool {
    words.iter().any(|(_, word)| *word == column.name)
}

/// Where `column` is compared with null, and whether it has to be null there.
fn null_tests(words: &[Word<'_>], column: &str) -> Vec<(Range<usize>, bool)> {
    let mut tests = Vec::new();
    for (at, three) in words.windows(3).enumerate() {
        let [(begin, one), (_, operator), (last, two)] = three else { continue };
        // A field of that name is no column.
        let is_field = at > 0 && words[at - 1].1 == ".";
        let is_it = (*one, *two) == (column, "null") || (*one, *two) == ("null", column);
        if is_it && !is_field && ["==", "!="].contains(operator) {
            tests.push((*begin..last + two.len(), *operator == "=="));
        }
    }
    tests
}

const COMPARISONS: [&str; 6] = ["==", "!=", "<", "<=", ">", ">="];
/// The functions of a text that `citext` has in another form, without regard to case.
const TEXT_FUNCTIONS: [&str; 4] = ["contains", "startsWith", "endsWith", "matches"];

/// A quoted text without escapes.
fn is_literal(word: &str) -> bool {
    word.starts_with(['"', '\'']) && !word.contains('\\')
}

/// What to write so that case does not count where `column` is compared with fixed texts, or with others of its kind:
/// `folded` for the column, and the texts in lower case. Compared with plain text, case counts, as in SQL.
fn caseless_comparisons(
    words: &[Word<'_>],
    columns: &[Column],
    column: &str,
    folded: &str,
) -> Vec<(Range<usize>, String)> {
    let word = |at: usize| words.get(at).map_or("", |(_, word)| *word);
    let span = |at: usize| words[at].0..words[at].0 + words[at].1.len();
    let is_caseless = |at: usize| {
        let is_it = |column: &Column| column.kind == ColumnKind::Caseless && column.name == word(at);
        columns.iter().any(is_it)
    };
    let mut rewritten = Vec::new();
    for at in occurrences(words, column) {
        let mut texts = Vec::new();
        let mut is_compared = false;
        let neighbours = [(at + 1, at + 2), (at.wrapping_sub(1), at.wrapping_sub(2))];
        for (operator, other) in neighbours {
            if COMPARISONS.contains(&word(operator)) {
                is_compared |= is_literal(word(other)) || is_caseless(other);
                texts.extend(Some(other).filter(|other| is_literal(word(*other))));
            }
        }
        if word(at + 1) == "in" && word(at + 2) == "[" {
            let end = (at + 3..words.len()).find(|at| word(*at) == "]").unwrap_or(at + 3);
            let listed: Vec<usize> = (at + 3..end).filter(|at| word(*at) != ",").collect();
            if listed.iter().all(|at| is_literal(word(*at))) {
                is_compared = true;
                texts.extend(listed);
            }
        }
        let is_call = word(at + 1) == "." && TEXT_FUNCTIONS.contains(&word(at + 2)) && word(at + 3) == "(";
        if is_call && is_literal(word(at + 4)) && word(at + 5) == ")" {
            is_compared = true;
            texts.push(at + 4);
        }
        if is_compared {
            rewritten.push((span(at), folded.to_owned()));
            rewritten.extend(texts.into_iter().map(|at| (span(at), word(at).to_lowercase())));
        }
    }
    rewritten
}

/// What to write where the array `column` is asked for an element: `'a' in column` or `column.contains('a')`.
/// As in SQL, it is unknown whether an array has an element if another one has no value.
fn memberships(
    words: &[Word<'_>],
    column: &str,
    Elements { kind, list, unknown }: &Elements,
) -> Vec<(Range<usize>, String)> {
    const BEFORE: [&str; 8] = ["", "(", "&", "|", ",", "?", ":", "["];
    const AFTER: [&str; 7] = ["", ")", "&", "|", ",", "?", ":"];
    let word = |at: usize| words.get(at).map_or("", |(_, word)| *word);
    let is_element = |at: usize| {
        let is_name = || {
            !matches!(kind, ElementKind::Caseless | ElementKind::Timestamp)
                && word(at).starts_with(|c: char| c.is_alphanumeric() || c == '_')
        };
        is_literal(word(at)) || is_name()
    };
    let mut rewritten = Vec::new();
    for at in occurrences(words, column) {
        let (first, element, last) = if word(at.wrapping_sub(1)) == "in" {
            (at.wrapping_sub(2), at.wrapping_sub(2), at)
        } else if [word(at + 1), word(at + 2), word(at + 3), word(at + 5)] == [".", "contains", "(", ")"] {
            // Such characters belong to the array's text, not to an element. Left as it is, the call does not compile.
            if word(at + 4).contains(['{', '}', ',']) {
                continue;
            }
            (at, at + 4, at + 5)
        } else {
            continue;
        };
        let is_alone = BEFORE.contains(&word(first.wrapping_sub(1))) && AFTER.contains(&word(last + 1));
        // A call may follow anything but an `in`.
        if !is_element(element) || element != at + 4 && !is_alone {
            continue;
        }
        let text = match kind {
            ElementKind::Caseless => word(element).to_lowercase(),
            ElementKind::Timestamp => moment(word(element).trim_matches(['"', '\'']))
                .map_or_else(|_| word(element).to_owned(), |time| format!("'{time}'")),
            _ => word(element).to_owned(),
        };
        let span = words[first].0..words[last].0 + words[last].1.len();
        rewritten.push((span, format!("({text} in {list} || {unknown})")));
    }
    rewritten
}

/// Other texts for some parts of an expression.
#[derive(Debug, Default)]
struct Rewriting(Vec<(Range<usize>, String)>);

impl Rewriting {
    /// The parts in order, without those that overlap another one.
    fn parts(&self) -> Vec<&(Range<usize>, String)> {
        let mut parts: Vec<_> = self.0.iter().collect();
        parts.sort_by_key(|(span, _)| (span.start, std::cmp::Reverse(span.end)));
        let mut end = 0;
        parts.retain(|(span, _)| {
            let is_next = span.start >= end;
            end = if is_next { span.end } else { end };
            is_next
        });
        parts
    }

    fn apply(&self, text: &str) -> String {
        let mut made = String::new();
        let mut end = 0;
        for (span, by) in self.parts() {
            made.push_str(&text[end..span.start]);
            made.push_str(by);
            end = span.end;
        }
        made + &text[end..]
    }

    /// Where the byte `at` of the new text comes from.
    fn original(&self, at: usize) -> usize {
        // How much longer the text has become so far.
        let mut longer = 0_usize;
        let mut shorter = 0_usize;
        for (span, by) in self.parts() {
            let begin = span.start + longer - shorter;
            if at < begin {
                break;
            }
            if at < begin + by.len() {
                return span.start;
            }
            longer += by.len();
            shorter += span.len();
        }
        at + shorter - longer
    }
}
