//! A connector's mapping file: the rules that convert each row of a table to relationships, such as
//! `folder:{id}#parent@folder:{parent_id}`. A row is said to *give* these relationships.
//!
//! A [`Mapping`] is the content of the file. Bound to the real columns of a table, one of its entries becomes a
//! [`BoundTable`], which derives relationships from rows. This module does not depend on the kind of source (the
//! database, topics or identity provider that supplies the rows).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fmt::Write as _;

pub use binder::{BoundLookup, BoundTable};
pub(crate) use problem::Fault;
use problem::Quoted;
pub use problem::{Problem, RowError};
use quorate_core::caveat::{ParameterType, ValueType};
use quorate_core::model::{CaveatName, Language, RelationName, TypeName};
use quorate_core::schema::{AttributeType, Schema};
pub use scim_settings::ScimSettings;
use serde_json::Value as Json;
pub use table_name::TableName;
use template::{ColumnLookup, Template, TupleTemplate};

mod attribute_values;
mod binder;
mod condition;
mod parser;
mod problem;
mod schema_validation;
mod scim_settings;
mod table_name;
mod template;
#[cfg(test)]
mod tests;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mapping {
    source: String,
    tables: Vec<TableMapping>,
    /// The relations of a source that has relationships instead of tables, each with its offset in the file.
    relations: BTreeMap<(TypeName, RelationName), usize>,
    /// The text of the file, for the positions of problems.
    text: String,
    /// The schema language of the store, which says what ids may look like; if it is unknown, the nodes validate the
    /// ids.
    language: Option<Language>,
    /// The types of values whose names the schema gives to ordinary definitions.
    own_types: Vec<ValueType>,
    /// The attributes that it writes, if the schema is known.
    attributes: BTreeMap<(TypeName, RelationName), AttributeType>,
    /// The names of each caveat's parameters of the type `string`, if the schema is known.
    string_parameters: BTreeMap<CaveatName, Vec<String>>,
    /// How to serve an identity provider, if its users and groups are the tables.
    scim: Option<ScimSettings>,
}

/// The mapping of one table: the relationships that its rows give.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableMapping {
    pub name: TableName,
    offset: usize,
    when: Option<Quoted>,
    entries: Vec<Entry>,
    /// Columns that rows of other tables look up here, and the strings that say so.
    looked_up: Vec<(String, Quoted)>,
}

/// One relationship that a row may give.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    relationship: TupleTemplate,
    written: Quoted,
    when: Option<Quoted>,
    /// The column with its expiration time.
    expires: Option<(String, Quoted)>,
    caveat: Option<CaveatTemplate>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CaveatTemplate {
    name: CaveatName,
    quoted: Quoted,
    context: Vec<(String, ContextValue)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ContextValue {
    Constant(Json),
    Template { template: Template, quoted: Quoted },
}

impl TableMapping {
    /// The relations that the table's rows may write to.
    pub(crate) fn relations(&self) -> impl Iterator<Item = (TypeName, RelationName)> {
        self.entries.iter().map(|entry| (entry.relationship.resource_type.clone(), entry.relationship.relation.clone()))
    }

    /// Whether rows of other tables look up values here.
    pub fn is_looked_up(&self) -> bool {
        !self.looked_up.is_empty()
    }

    /// Whether its rows look up values in other tables.
    pub fn looks_up(&self) -> bool {
        self.entries.iter().any(|entry| entry.relationship.lookups().next().is_some())
    }

    /// For each relationship: its object type, its relation, and the tables in which it looks up values.
    pub fn targets(&self) -> impl Iterator<Item = (&TypeName, &RelationName, Vec<&TableName>)> {
        self.entries.iter().map(|Entry { relationship, .. }| {
            let looked_up = relationship.lookups().map(|lookup| &lookup.table).collect();
            (&relationship.resource_type, &relationship.relation, looked_up)
        })
    }
}

impl Mapping {
    /// The same mapping for a store with this schema language, if it is known.
    pub fn in_language(self, language: Option<Language>) -> Self {
        Self { language, ..self }
    }

    /// The same mapping for a store with this schema. Without one, a subject such as `int:{level}` is a value.
    pub fn under_schema(self, schema: &Schema) -> Self {
        let is_own = |of: &ValueType| schema.definitions.contains_key(of.name()) && !schema.is_value_type(of.name());
        let attributes = self.relations().into_iter().filter_map(|(definition, name)| {
            let of = schema.attribute(definition.as_str(), name.as_str())?;
            Some(((definition, name), of))
        });
        let attributes = attributes.collect();
        let string_parameters = schema.caveats.iter().map(|(name, caveat)| {
            let strings = caveat.parameters().iter().filter(|(_, of)| **of == ParameterType::String);
            (name.clone(), strings.map(|(parameter, _)| parameter.clone()).collect())
        });
        let string_parameters = string_parameters.collect();
        Self { own_types: ValueType::ALL.into_iter().filter(is_own).collect(), attributes, string_parameters, ..self }
    }

    /// The type of a relation that it writes, if the schema is known and has an attribute there.
    pub(crate) fn attribute(&self, definition: &TypeName, name: &RelationName) -> Option<AttributeType> {
        self.attributes.get(&(definition.clone(), name.clone())).copied()
    }

    /// Whether any of its relationships has the value of an attribute as its subject.
    pub fn has_values(&self) -> bool {
        self.tables.iter().flat_map(|table| &table.entries).any(|entry| self.value_type(entry).is_some())
    }

    /// Whether it gives a caveat values from columns. Only the schema says whether an array is a list or a text there.
    pub fn has_context_columns(&self) -> bool {
        let caveats = self.tables.iter().flat_map(|table| &table.entries).filter_map(|entry| entry.caveat.as_ref());
        caveats.flat_map(|caveat| &caveat.context).any(|(_, value)| matches!(value, ContextValue::Template { .. }))
    }

    fn value_type(&self, entry: &Entry) -> Option<AttributeType> {
        let TupleTemplate { resource_type, relation, subject_type, .. } = &entry.relationship;
        let value = ValueType::of_name(subject_type.as_str()).filter(|of| !self.own_types.contains(of))?;
        // Of an attribute that the schema lacks so far, arrays are taken, and the nodes have the last word.
        let is_set = self.attribute(resource_type, relation).map_or(value != ValueType::Bool, |of| of.is_set);
        Some(AttributeType { value, is_set })
    }

    /// The name of the source in the cluster.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The section `[scim]`, if there is one.
    pub fn scim(&self) -> Option<&ScimSettings> {
        self.scim.as_ref()
    }

    pub fn tables(&self) -> &[TableMapping] {
        &self.tables
    }

    /// The relations that rows may write to. Nobody else should write to them.
    pub fn relations(&self) -> BTreeSet<(TypeName, RelationName)> {
        self.tables.iter().flat_map(TableMapping::relations).chain(self.relations.keys().cloned()).collect()
    }

    /// The meaning of the file in a canonical form: equal for two files that differ only in whitespace, comments and
    /// order. Later versions must produce the same text, or each upgrade would make every source be read again.
    pub fn canonical(&self) -> String {
        let mut text = String::from("mapping 1\n");
        for (object_type, relation) in self.relations.keys() {
            writeln!(text, "relation {object_type}#{relation}").expect(WRITE_TO_STRING);
        }
        for table in &self.tables {
            let when =
                |when: &Option<Quoted>| when.as_ref().map_or(String::new(), |when| format!(" when {:?}", when.value));
            writeln!(text, "table {:?} {:?}{}", table.name.schema, table.name.name, when(&table.when))
                .expect(WRITE_TO_STRING);
            let mut lines: Vec<String> =
                table.entries.iter().map(|entry| format!("{entry}{}", when(&entry.when))).collect();
            lines.sort();
            lines.iter().for_each(|line| writeln!(text, "{line}").expect(WRITE_TO_STRING));
        }
        text
    }
}

/// Adds the looked up columns to `tables`, including tables that give no relationships themselves.
fn add_looked_up(tables: &mut BTreeMap<TableName, TableMapping>) {
    let entries = tables.values().flat_map(|table| table.entries.iter().map(|entry| (table.offset, entry)));
    let wanted: Vec<(usize, ColumnLookup, Quoted)> = entries
        .flat_map(|(offset, entry)| {
            entry.relationship.lookups().map(move |lookup| (offset, lookup.clone(), entry.written.clone()))
        })
        .collect();
    for (offset, ColumnLookup { table: name, column }, quoted) in wanted {
        let table = tables.entry(name.clone()).or_insert_with(|| TableMapping {
            name,
            offset,
            when: None,
            entries: Vec::new(),
            looked_up: Vec::new(),
        });
        if !table.looked_up.iter().any(|(known, _)| *known == column) {
            table.looked_up.push((column, quoted));
        }
    }
}

const WRITE_TO_STRING: &str = "a string takes everything";

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.relationship.to_string())?;
        if let Some((column, _)) = &self.expires {
            write!(f, " expires {column:?}")?;
        }
        let Some(caveat) = &self.caveat else { return Ok(()) };
        write!(f, " caveat {:?}", caveat.name.as_str())?;
        caveat.context.iter().try_for_each(|(name, value)| match value {
            ContextValue::Constant(json) => write!(f, " {name:?} is {json}"),
            ContextValue::Template { template, .. } => write!(f, " {name:?} from {:?}", template.to_string()),
        })
    }
}
