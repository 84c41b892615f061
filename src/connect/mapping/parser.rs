//! Parses a connector's mapping file: the TOML rules that convert rows to relationships. Rejects everything unknown,
//! and reports each problem with its position.

use std::collections::BTreeMap;

use quorate_core::model::{CaveatName, RelationName, TypeName};
use quorate_core::text_encoding::look_alike;
use serde_json::Value as Json;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::problem::{Fault, Problem, Quoted};
use super::template::{Template, TupleTemplate};
use super::{CaveatTemplate, ContextValue, Entry, Mapping, TableMapping, add_looked_up};
use crate::mapping::TableName;

/// The most tables in one file.
const MAX_TABLES: usize = 1_000;

type Key<'t> = Spanned<DeString<'t>>;
pub(super) type Node<'t> = Spanned<DeValue<'t>>;

impl Mapping {
    /// Reads the text of a mapping file; returns all its problems if there are any.
    pub fn parse(text: &str) -> Result<Self, Vec<Problem>> {
        let placed = |faults: Vec<Fault>| faults.into_iter().map(|fault| fault.locate(text)).collect::<Vec<_>>();
        let root = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let odd = text[offset.min(text.len())..].lines().next().and_then(|line| line.chars().find_map(look_alike));
            let message = odd.unwrap_or_else(|| error.message().replace('\n', " "));
            placed(vec![Fault::new(offset, format!("this is not TOML: {message}"))])
        })?;
        let mut reader = Reader { text, faults: Vec::new() };
        let scim = root.get_ref().get("scim").and_then(|node| reader.scim(node));
        let mapping = reader.mapping(root.get_ref()).map(|mapping| Self { scim, ..mapping });
        match mapping {
            Some(mapping) if reader.faults.is_empty() => Ok(mapping),
            _ => Err(placed(reader.faults)),
        }
    }
}

pub(super) struct Reader<'t> {
    text: &'t str,
    faults: Vec<Fault>,
}

impl<'t> Reader<'t> {
    pub(super) fn note(&mut self, offset: usize, message: impl Into<String>) {
        self.faults.push(Fault::new(offset, message));
    }

    pub(super) fn kept<T>(&mut self, made: Result<T, Fault>) -> Option<T> {
        made.map_err(|fault| self.faults.push(fault)).ok()
    }

    /// Reports each key of `table` that is not in `known`.
    pub(super) fn only(&mut self, table: &DeTable<'t>, known: &[&str]) {
        for key in table.keys().filter(|key| !known.contains(&key.get_ref().as_ref())) {
            let message = format!("unknown key {:?}; use {}", key.get_ref(), known.join(", "));
            self.note(key.span().start, message);
        }
    }

    pub(super) fn string(&mut self, key: &str, node: &Node<'t>) -> Option<Quoted> {
        let Some(value) = node.get_ref().as_str() else {
            self.note(node.span().start, format!("{key} is a string: \"…\""));
            return None;
        };
        Some(Quoted::new(value, &node.span(), self.text))
    }

    fn mapping(&mut self, root: &DeTable<'t>) -> Option<Mapping> {
        self.only(root, &["source", "tables", "relations", "scim"]);
        let source = match root.get("source") {
            Some(node) => self.string("source", node),
            None => {
                self.note(0, "the name of the source is missing; begin with: source = \"crm\"");
                None
            }
        };
        if let Some(source) = &source
            && !is_source_name(&source.value)
        {
            let message = "the name of a source has 1 to 63 characters of a-z, 0-9, _ and -, and begins with a letter";
            self.faults.push(source.fault(0, message));
        }
        if let Some(node) = root.get("relations") {
            let relations = self.relations(node)?;
            if let Some(tables) = root.get("tables").or_else(|| root.get("scim")) {
                self.note(tables.span().start, "`relations` cannot be combined with tables; remove it");
            }
            return self.made(source, Vec::new(), relations);
        }
        let Some(node) = root.get("tables") else {
            self.note(self.text.len(), "no table is mapped; add one: [tables.folders]");
            return None;
        };
        let Some(tables) = node.get_ref().as_table() else {
            self.note(node.span().start, "tables are written as [tables.folders]");
            return None;
        };
        if tables.is_empty() || tables.len() > MAX_TABLES {
            self.note(node.span().start, format!("a mapping has 1 to {MAX_TABLES} tables"));
        }
        let mut mapped = BTreeMap::new();
        for (key, node) in tables {
            let Some(table) = self.table(key, node) else { continue };
            let offset = key.span().start;
            if let Some(earlier) = mapped.insert(table.name.clone(), table) {
                self.note(offset, format!("{} is mapped twice; put all of its relationships together", earlier.name));
            }
        }
        add_looked_up(&mut mapped);
        self.made(source, mapped.into_values().collect(), BTreeMap::new())
    }

    fn made(
        &self,
        source: Option<Quoted>,
        tables: Vec<TableMapping>,
        relations: BTreeMap<(TypeName, RelationName), usize>,
    ) -> Option<Mapping> {
        Some(Mapping {
            source: source?.value,
            tables,
            relations,
            text: self.text.to_owned(),
            language: None,
            own_types: Vec::new(),
            attributes: BTreeMap::new(),
            string_parameters: BTreeMap::new(),
            scim: None,
        })
    }

    /// The relations of a source without tables.
    fn relations(&mut self, node: &Node<'t>) -> Option<BTreeMap<(TypeName, RelationName), usize>> {
        const FORM: &str = "relations are a list: [\"document#viewer\"]";
        let Some(list) = node.get_ref().as_array().filter(|list| !list.is_empty()) else {
            self.note(node.span().start, FORM);
            return None;
        };
        let mut relations = BTreeMap::new();
        for node in list.iter() {
            let quoted = self.string("a relation", node)?;
            let (object_type, relation) = quoted.value.split_once('#').unwrap_or((&quoted.value, ""));
            let object_type = TypeName::of_any(object_type).map_err(|error| quoted.fault(0, error.to_string()));
            let relation = RelationName::of_any(relation).map_err(|error| quoted.fault(0, format!("{error}; {FORM}")));
            relations.insert((self.kept(object_type)?, self.kept(relation)?), node.span().start);
        }
        Some(relations)
    }

    fn table(&mut self, key: &Key<'t>, node: &Node<'t>) -> Option<TableMapping> {
        const KEYS: [&str; 2] = ["relationships", "when"];
        let name = key.get_ref();
        let Some(name) = TableName::parse(name) else {
            self.note(
                key.span().start,
                format!("{name:?} is not a table; write [tables.folders] or [tables.\"hr.staff\"]"),
            );
            return None;
        };
        let Some(table) = node.get_ref().as_table() else {
            self.note(node.span().start, "a table is written as [tables.folders]");
            return None;
        };
        self.only(table, &KEYS);
        let when = table.get("when").and_then(|node| self.string("when", node));
        let Some(node) = table.get("relationships") else {
            self.note(key.span().start, format!("{name} gives no relationships; add: relationships = [\"…\"]"));
            return None;
        };
        let Some(list) = node.get_ref().as_array().filter(|list| !list.is_empty()) else {
            self.note(node.span().start, "relationships are a list: [\"folder:{id}#parent@folder:{parent_id}\"]");
            return None;
        };
        let entries = list.iter().filter_map(|node| self.entry(node)).collect();
        Some(TableMapping { name, offset: key.span().start, when, entries, looked_up: Vec::new() })
    }

    fn entry(&mut self, node: &Node<'t>) -> Option<Entry> {
        const KEYS: [&str; 5] = ["relationship", "when", "expires", "caveat", "context"];
        let Some(table) = node.get_ref().as_table() else {
            let written = self.string("a relationship", node)?;
            let relationship = self.kept(TupleTemplate::parse(&written))?;
            return Some(Entry { relationship, written, when: None, expires: None, caveat: None });
        };
        self.only(table, &KEYS);
        let Some(written) = table.get("relationship") else {
            self.note(node.span().start, "add: relationship = \"folder:{id}#parent@folder:{parent_id}\"");
            return None;
        };
        let written = self.string("relationship", written)?;
        let relationship = self.kept(TupleTemplate::parse(&written));
        let when = table.get("when").and_then(|node| self.string("when", node));
        let expires = table.get("expires").and_then(|node| self.expires(node));
        let caveat = self.caveat(table);
        Some(Entry { relationship: relationship?, written, when, expires, caveat })
    }

    /// The column with the expiration time of a relationship, and the string that names it.
    fn expires(&mut self, node: &Node<'t>) -> Option<(String, Quoted)> {
        let quoted = self.string("expires", node)?;
        let template = self.kept(Template::parse(&quoted.value, 0, &quoted))?;
        let column = template.only_column().map(str::to_owned);
        if column.is_none() {
            self.faults.push(quoted.fault(0, "expires names a column that holds a time: \"{valid_until}\""));
        }
        Some((column?, quoted))
    }

    fn caveat(&mut self, table: &DeTable<'t>) -> Option<CaveatTemplate> {
        let Some(node) = table.get("caveat") else {
            if let Some(context) = table.get("context") {
                self.note(context.span().start, "a context belongs to a caveat; add: caveat = \"…\"");
            }
            return None;
        };
        let quoted = self.string("caveat", node)?;
        let name = CaveatName::new(&quoted.value).map_err(|error| quoted.fault(0, error.to_string()));
        let name = self.kept(name)?;
        let mut context = Vec::new();
        if let Some(node) = table.get("context") {
            let Some(values) = node.get_ref().as_table() else {
                self.note(node.span().start, "a context is written as { zone = \"{time_zone}\" }");
                return None;
            };
            for (key, value) in values {
                context.push((key.get_ref().to_string(), self.context_value(value)?));
            }
        }
        Some(CaveatTemplate { name, quoted, context })
    }

    fn context_value(&mut self, node: &Node<'t>) -> Option<ContextValue> {
        if node.get_ref().is_str() {
            let quoted = self.string("a value of the context", node)?;
            let template = self.kept(Template::parse(&quoted.value, 0, &quoted))?;
            if template.lookups().next().is_some() {
                self.faults.push(quoted.fault(0, "only an id can be looked up in another table"));
            }
            return Some(ContextValue::Template { template, quoted });
        }
        let constant = constant(node.get_ref());
        if constant.is_none() {
            self.note(node.span().start, "a context holds strings, numbers, true, false, and lists and tables of them");
        }
        constant.map(ContextValue::Constant)
    }
}

/// A value of the file as JSON.
fn constant(value: &DeValue<'_>) -> Option<Json> {
    match value {
        DeValue::String(text) => Some(Json::String(text.to_string())),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok().map(Json::from),
        DeValue::Float(number) => {
            number.as_str().parse::<f64>().ok().and_then(serde_json::Number::from_f64).map(Json::Number)
        }
        DeValue::Boolean(value) => Some(Json::Bool(*value)),
        DeValue::Datetime(time) => Some(Json::String(time.to_string())),
        DeValue::Array(values) => {
            values.iter().map(|value| constant(value.get_ref())).collect::<Option<_>>().map(Json::Array)
        }
        DeValue::Table(values) => {
            let value =
                |(key, value): (&Key<'_>, &Node<'_>)| Some((key.get_ref().to_string(), constant(value.get_ref())?));
            values.iter().map(value).collect::<Option<_>>().map(Json::Object)
        }
    }
}

fn is_source_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"_-".contains(&b);
    name.len() <= 63 && name.as_bytes().first().is_some_and(u8::is_ascii_lowercase) && name.bytes().all(allowed)
}
