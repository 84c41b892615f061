//! Builds the tree of a YAML document from the parser's events.
//!
//! The library's own tree takes about a hundred times the size of the text, and copies what an alias stands for. In this one a
//! value takes 32 bytes, an alias shares its value, and depth and size are bounded while it is built, with aliases expanded.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use quorate_core::text_encoding::look_alike;
use saphyr::Scalar;
use saphyr_parser::{Event, Parser, ScanError, Span, Tag};

use crate::{FILE_BYTES, ValidationProblem};

/// The maximum nesting of lists and mappings: more than any validation file has, but safe for every stack.
pub(crate) const MAX_DEPTH: usize = 64;
/// What a value counts towards the limit of aliases, besides its text.
const VALUE_BYTES: usize = 16;

/// A value, with the lines in which it begins and ends.
#[derive(Debug, Clone)]
pub(crate) struct Value {
    pub(crate) line: u32,
    pub(crate) last_line: u32,
    pub(crate) data: Data,
}

#[derive(Debug, Clone)]
pub(crate) enum Data {
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f64),
    Text(Rc<str>),
    List(Rc<[Value]>),
    /// Names and their values, in turn.
    Mapping(Rc<[Value]>),
    /// A value with a tag that has no meaning here.
    Other,
}

/// The size of a value with its aliases expanded.
#[derive(Debug, Clone, Copy)]
struct Extent {
    bytes: usize,
    depth: usize,
}

/// A list or a mapping whose end has not been read yet.
struct OpenValue {
    line: usize,
    anchor: usize,
    is_foreign: bool,
    items: Vec<Value>,
    extent: Extent,
}

#[derive(Default)]
struct Builder {
    open: Vec<OpenValue>,
    anchors: HashMap<usize, (Data, Extent)>,
    /// The bytes that all aliases stand for.
    aliased: usize,
    root: Option<Value>,
}

/// Reads the single document in `text`.
pub(crate) fn build(text: &str) -> Result<Value, ValidationProblem> {
    let mut builder = Builder::default();
    // At the start of a line, JSON might turn out to be the name in a mapping, so the parser would hold all its tokens.
    let start = if text.starts_with(['[', '{']) { "--- " } else { "" };
    for event in Parser::new_from_iter(start.chars().chain(text.chars())) {
        let (event, span) = event.map_err(|error| wrong(text, start.len(), &error))?;
        builder.take(event, span)?;
    }
    builder.root.ok_or_else(|| ValidationProblem::whole("the file is empty; it needs at least a schema"))
}

impl Builder {
    fn take(&mut self, event: Event<'_>, span: Span) -> Result<(), ValidationProblem> {
        let lines = (span.start.line(), span.end.line());
        let is_foreign = |tag: Option<&Tag>| tag.is_some_and(|tag| !tag.is_yaml_core_schema());
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentStart(_) | Event::DocumentEnd => {
                Ok(())
            }
            Event::SequenceStart(anchor, tag) | Event::MappingStart(anchor, tag) => {
                let extent = Extent { bytes: VALUE_BYTES, depth: 1 };
                let is_foreign = is_foreign(tag.as_deref());
                self.check_depth(lines.0, extent)?;
                self.open.push(OpenValue { line: lines.0, anchor, is_foreign, items: Vec::new(), extent });
                Ok(())
            }
            Event::SequenceEnd => self.close(lines.0, |items| Ok(Data::List(items.into()))),
            Event::MappingEnd => self.close(lines.0, mapping),
            Event::Scalar(text, style, anchor, tag) => {
                let extent = Extent { bytes: VALUE_BYTES + text.len(), depth: 0 };
                let scalar = Scalar::parse_from_cow_and_metadata(text, style, tag.as_ref());
                let data = match scalar.filter(|_| !is_foreign(tag.as_deref())) {
                    Some(Scalar::Null) => Data::Null,
                    Some(Scalar::Boolean(value)) => Data::Boolean(value),
                    Some(Scalar::Integer(value)) => Data::Integer(value),
                    Some(Scalar::FloatingPoint(value)) => Data::Float(value.into_inner()),
                    Some(Scalar::String(text)) => Data::Text(Rc::from(&*text)),
                    None => Data::Other,
                };
                self.add(lines, anchor, data, extent)
            }
            Event::Alias(anchor) => {
                // An alias inside of its own anchor has no value yet.
                let unknown = (Data::Other, Extent { bytes: VALUE_BYTES, depth: 0 });
                let (data, extent) = self.anchors.get(&anchor).cloned().unwrap_or(unknown);
                self.check_depth(lines.0, extent)?;
                self.aliased += extent.bytes;
                if self.aliased > FILE_BYTES {
                    let message =
                        format!("the aliases up to here stand for more than {} MiB; use fewer", FILE_BYTES >> 20);
                    return Err(ValidationProblem::at_line(lines.0, message));
                }
                self.add(lines, 0, data, extent)
            }
        }
    }

    fn check_depth(&self, line: usize, next: Extent) -> Result<(), ValidationProblem> {
        if self.open.len() + next.depth <= MAX_DEPTH {
            return Ok(());
        }
        Err(ValidationProblem::at_line(
            line,
            format!("lists and mappings are nested more than {MAX_DEPTH} levels deep"),
        ))
    }

    fn close(
        &mut self,
        last_line: usize,
        make: impl FnOnce(Vec<Value>) -> Result<Data, ValidationProblem>,
    ) -> Result<(), ValidationProblem> {
        let Some(OpenValue { line, anchor, is_foreign, items, extent }) = self.open.pop() else { return Ok(()) };
        let data = if is_foreign { Data::Other } else { make(items)? };
        self.add((line, last_line), anchor, data, extent)
    }

    /// Adds a finished value to the one around it. The anchor 0 stands for none.
    fn add(
        &mut self,
        lines: (usize, usize),
        anchor: usize,
        data: Data,
        extent: Extent,
    ) -> Result<(), ValidationProblem> {
        if anchor > 0 {
            self.anchors.insert(anchor, (data.clone(), extent));
        }
        let short = |line: usize| u32::try_from(line).unwrap_or(u32::MAX);
        let value = Value { line: short(lines.0), last_line: short(lines.1), data };
        match self.open.last_mut() {
            Some(outer) => {
                outer.extent.bytes += extent.bytes;
                outer.extent.depth = outer.extent.depth.max(extent.depth + 1);
                outer.items.push(value);
            }
            None if self.root.is_none() => self.root = Some(value),
            None => {
                const MESSAGE: &str = "a second document begins here; a validation file has one";
                return Err(ValidationProblem::at_line(lines.0, MESSAGE));
            }
        }
        Ok(())
    }
}

/// Refuses a name that stands twice: one of its values would be skipped.
fn mapping(items: Vec<Value>) -> Result<Data, ValidationProblem> {
    let mut names = HashSet::new();
    for name in items.iter().step_by(2) {
        if let Data::Text(text) = &name.data
            && !names.insert(&**text)
        {
            let message = format!("not YAML: {text:?} is given twice in one mapping; join the two");
            return Err(ValidationProblem::at_line(name.line as usize, message));
        }
    }
    Ok(Data::Mapping(items.into()))
}

/// Describes a syntax error. Names a character nearby that only looks like the right one: the parser takes it for a part
/// of a name or a text, and stops later, often in the next line. The parser saw `added` more characters in the first line.
fn wrong(text: &str, added: usize, error: &ScanError) -> ValidationProblem {
    let line = error.marker().line();
    let column = error.marker().col() + 1;
    let column = if line == 1 { column.saturating_sub(added) } else { column };
    let before: Vec<&str> = text.lines().take(line).collect();
    let mut near = before.iter().enumerate().rev().filter(|(_, text)| !text.trim().is_empty()).take(2);
    let odd = |text: &str| text.chars().enumerate().find_map(|(index, c)| Some((index + 1, look_alike(c)?)));
    let found = near.find_map(|(index, text)| Some((index + 1, odd(text)?)));
    let hint = found.map_or_else(String::new, |(line, (column, what))| {
        format!("; is it because of line {line}, column {column}: {what}?")
    });
    ValidationProblem::at_line(line, format!("not YAML, column {column}: {}{hint}", error.info()))
}
