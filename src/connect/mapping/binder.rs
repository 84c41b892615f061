//! Binds a table's mapping (a connector's rules that convert rows to relationships) to the table's real columns: checks
//! the column names and resolves them to positions. The resulting `BoundTable` derives the relationships of a row.
//! A *lookup* is a value that a rule takes from a row of another table, as in `{user_id -> users.login}`.

use std::collections::BTreeSet;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{
    CaveatUse, Language, ObjectId, ObjectRef, Qualifiers, SubjectRef, TimestampMs, Tuple, TupleKey, UtcTime, escape_id,
    limits, needs_escape,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::AttributeType;
use serde_json::{Map, Value as Json};

use super::attribute_values::{plain_values, value_id};
use super::condition::Condition;
use super::problem::{Fault, Problem, Quoted, RowError};
use super::template::{ColumnLookup, Filters, Part, Template, TupleTemplate};
use super::{CaveatTemplate, ContextValue, Entry, Mapping, TableMapping};
use crate::derived_row::{DerivedRow, UnusableAttribute};
use crate::mapping::TableName;
use crate::row::{Column, ColumnKind, ColumnValue, json_of, moment};

/// The mapping of a table, with columns as numbers.
#[derive(Debug)]
pub struct BoundTable {
    name: TableName,
    /// The columns of the table, followed by one for each lookup.
    columns: Vec<Column>,
    when: Option<Condition>,
    entries: Vec<BoundEntry>,
    /// The columns of the table that the mapping reads, in order.
    used: Vec<usize>,
    lookups: Vec<BoundLookup>,
    is_looked_up: bool,
    language: Option<Language>,
}

/// A value that is looked up in another row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundLookup {
    /// The column that has the key of the other row.
    pub by: usize,
    /// The table of the other row.
    pub table: TableName,
    /// The column whose value is looked up.
    pub column: String,
}

#[derive(Debug)]
struct BoundEntry {
    template: TupleTemplate,
    resource_id: Vec<BoundPart>,
    subject_id: Vec<BoundPart>,
    /// The type of the attribute, if the subject is the value of one.
    value: Option<AttributeType>,
    when: Option<Condition>,
    expires: Option<usize>,
    caveat: Option<(String, Vec<(String, BoundValue)>)>,
}

#[derive(Debug)]
enum BoundPart {
    Text(String),
    Column { at: usize, filters: Filters },
}

#[derive(Debug)]
enum BoundValue {
    Constant(Json),
    /// The value of a column, with the column's type.
    Column(usize),
    /// A text that contains values of columns.
    Text(Vec<BoundPart>),
}

impl Mapping {
    /// Checks the mapping of a table against its columns.
    pub fn bind(&self, table: &TableMapping, columns: &[Column]) -> Result<BoundTable, Vec<Problem>> {
        let mut binder = Binder { table: &table.name, columns, lookups: Vec::new(), faults: Vec::new() };
        let when = table.when.as_ref().and_then(|when| binder.condition(when));
        let entries: Vec<BoundEntry> = table.entries.iter().filter_map(|entry| binder.entry(entry, self)).collect();
        let mut used: Vec<usize> =
            table.looked_up.iter().filter_map(|(column, quoted)| binder.column(column, quoted, 0)).collect();
        let Binder { lookups, faults, .. } = binder;
        if !faults.is_empty() {
            return Err(faults.into_iter().map(|fault| fault.locate(&self.text)).collect());
        }
        used.extend(entries.iter().flat_map(BoundEntry::columns).filter(|at| *at < columns.len()));
        used.extend(when.iter().flat_map(Condition::columns));
        used.extend(lookups.iter().map(|lookup| lookup.by));
        used.sort_unstable();
        used.dedup();
        let found = lookups.iter().map(|BoundLookup { by, table, column }| Column {
            name: format!("{} -> {table}.{column}", columns[*by].name),
            kind: ColumnKind::Text,
        });
        let columns = columns.iter().cloned().chain(found).collect();
        let is_looked_up = !table.looked_up.is_empty();
        let name = table.name.clone();
        let language = self.language;
        Ok(BoundTable { name, columns, when, entries, used, lookups, is_looked_up, language })
    }

    /// The problem for a table that the source does not have, as `message` says.
    pub fn missing_table(&self, table: &TableMapping, message: String) -> Problem {
        Fault::new(table.offset, message).locate(&self.text)
    }
}

struct Binder<'a> {
    table: &'a TableName,
    columns: &'a [Column],
    lookups: Vec<BoundLookup>,
    faults: Vec<Fault>,
}

impl Binder<'_> {
    fn column(&mut self, name: &str, quoted: &Quoted, offset: usize) -> Option<usize> {
        let found = self.columns.iter().position(|column| column.name == name);
        if found.is_none() {
            let names: Vec<&str> = self.columns.iter().map(|column| column.name.as_str()).take(40).collect();
            let message = format!("{} has no column {name:?}; it has: {}", self.table, names.join(", "));
            self.faults.push(quoted.fault(offset, message).with_missing_column(name));
        }
        found
    }

    fn condition(&mut self, quoted: &Quoted) -> Option<Condition> {
        Condition::compile(quoted, self.columns).map_err(|fault| self.faults.push(fault)).ok()
    }

    fn parts(&mut self, template: &Template, quoted: &Quoted) -> Option<Vec<BoundPart>> {
        let bind = |part: &Part| match part {
            Part::Text(text) => Some(BoundPart::Text(text.clone())),
            Part::Column { name, lookup, filters } => {
                let mut at = self.column(name, quoted, template.offset)?;
                if let Some(ColumnLookup { table, column }) = lookup {
                    at = self.columns.len() + self.lookup(at, table, column);
                }
                Some(BoundPart::Column { at, filters: *filters })
            }
        };
        // Binds all parts before failing, so that all problems are reported.
        let parts: Vec<Option<BoundPart>> = template.parts.iter().map(bind).collect();
        parts.into_iter().collect()
    }

    /// The number of this lookup; adds it if it is new.
    fn lookup(&mut self, by: usize, table: &TableName, column: &str) -> usize {
        let wanted = BoundLookup { by, table: table.clone(), column: column.to_owned() };
        self.lookups.iter().position(|lookup| *lookup == wanted).unwrap_or_else(|| {
            self.lookups.push(wanted);
            self.lookups.len() - 1
        })
    }

    fn entry(&mut self, entry: &Entry, mapping: &Mapping) -> Option<BoundEntry> {
        let resource_id = self.parts(&entry.relationship.resource_id, &entry.written);
        let subject_id = self.parts(&entry.relationship.subject_id, &entry.written);
        let when = entry.when.as_ref().and_then(|when| self.condition(when));
        let expires = entry.expires.as_ref().and_then(|(column, quoted)| {
            let at = self.column(column, quoted, 0)?;
            if !matches!(self.columns[at].kind, ColumnKind::Timestamp | ColumnKind::Unknown) {
                self.faults.push(
                    quoted
                        .fault(0, format!("column {column:?} does not contain a time, so it cannot be an expiration")),
                );
            }
            Some(at)
        });
        let caveat = entry.caveat.as_ref().and_then(|caveat| self.caveat(caveat, mapping));
        Some(BoundEntry {
            template: entry.relationship.clone(),
            resource_id: resource_id?,
            subject_id: subject_id?,
            value: mapping.value_type(entry),
            when,
            expires,
            caveat,
        })
    }

    fn caveat(&mut self, caveat: &CaveatTemplate, mapping: &Mapping) -> Option<(String, Vec<(String, BoundValue)>)> {
        let is_string = |name| mapping.string_parameters.get(&caveat.name).is_some_and(|names| names.contains(name));
        let mut context = Vec::new();
        for (name, value) in &caveat.context {
            let value = match value {
                ContextValue::Constant(json) => BoundValue::Constant(json.clone()),
                ContextValue::Template { template, quoted } => match template.only_column() {
                    Some(column) => {
                        let at = self.column(column, quoted, 0)?;
                        if matches!(self.columns[at].kind, ColumnKind::List(_)) && is_string(name) {
                            BoundValue::Text(self.parts(template, quoted)?)
                        } else {
                            BoundValue::Column(at)
                        }
                    }
                    None => BoundValue::Text(self.parts(template, quoted)?),
                },
            };
            context.push((name.clone(), value));
        }
        Some((caveat.name.to_string(), context))
    }
}

impl BoundEntry {
    fn key(&self, resource_id: ObjectId, subject_id: ObjectId) -> TupleKey {
        let TupleTemplate { resource_type, relation, subject_type, subject_relation, .. } = &self.template;
        TupleKey {
            resource: ObjectRef { object_type: resource_type.clone(), object_id: resource_id },
            relation: relation.clone(),
            subject: SubjectRef {
                object: ObjectRef { object_type: subject_type.clone(), object_id: subject_id },
                relation: subject_relation.clone(),
            },
        }
    }

    fn columns(&self) -> Vec<usize> {
        let of = |parts: &[BoundPart]| -> Vec<usize> {
            let column = |part: &BoundPart| match part {
                BoundPart::Text(_) => None,
                BoundPart::Column { at, .. } => Some(*at),
            };
            parts.iter().filter_map(column).collect()
        };
        let mut used = of(&self.resource_id);
        used.extend(of(&self.subject_id));
        used.extend(self.expires);
        used.extend(self.when.iter().flat_map(Condition::columns));
        for (_, value) in self.caveat.iter().flat_map(|(_, context)| context) {
            match value {
                BoundValue::Constant(_) => {}
                BoundValue::Column(at) => used.push(*at),
                BoundValue::Text(parts) => used.extend(of(parts)),
            }
        }
        used
    }
}

impl BoundTable {
    pub fn name(&self) -> &TableName {
        &self.name
    }

    /// The columns of the table, in the order in which rows have their values.
    pub fn columns(&self) -> &[Column] {
        &self.columns[..self.columns.len() - self.lookups.len()]
    }

    /// The lookups. Their values follow those of the row itself, in this order.
    pub fn lookups(&self) -> &[BoundLookup] {
        &self.lookups
    }

    /// Whether other rows look up values here.
    pub fn is_looked_up(&self) -> bool {
        self.is_looked_up
    }

    /// Whether a condition compares a column with null and uses it elsewhere, too.
    pub fn compares_with_null(&self) -> bool {
        let conditions = self.entries.iter().filter_map(|entry| entry.when.as_ref());
        conditions.chain(self.when.as_ref()).any(Condition::compares_with_null)
    }

    /// Whether the mapping reads the column with this number.
    pub fn uses(&self, column: usize) -> bool {
        self.used.binary_search(&column).is_ok()
    }

    /// The columns that the mapping reads, with their values in `values`.
    pub fn used<'a>(&'a self, values: &'a [ColumnValue]) -> impl Iterator<Item = (&'a str, &'a ColumnValue)> {
        self.used.iter().filter_map(|at| Some((self.columns.get(*at)?.name.as_str(), values.get(*at)?)))
    }

    /// The most bytes for a row with these values: relationships as the cluster counts them, and stored content.
    pub fn max_bytes(&self, values: &[ColumnValue]) -> usize {
        // Names and separators of a relationship; an escaped character takes three bytes.
        const FIXED: usize = 160;
        const ESCAPED: usize = 3;
        let texts: usize =
            self.used(values).map(|(column, value)| column.len() + value.text().map_or(0, str::len)).sum();
        let count = |entry: &BoundEntry| match (entry.value, entry.subject_id.as_slice()) {
            (Some(AttributeType::BOOL), _) => 2,
            (Some(_), [BoundPart::Column { at, .. }]) => {
                let array = values.get(*at).and_then(ColumnValue::text).filter(|text| text.starts_with(['{', '[']));
                array.map_or(1, |text| text.split(',').count())
            }
            (Some(_) | None, _) => 1,
        };
        self.entries.iter().map(count).sum::<usize>() * (FIXED + ESCAPED * texts) + ESCAPED * texts
    }

    /// Replaces each value that the source omitted by the one that `known` returns for its column.
    pub fn fill<'k>(&self, values: &mut [ColumnValue], known: impl Fn(&str) -> Option<&'k ColumnValue>) {
        for (column, value) in self.columns().iter().zip(values).filter(|(_, value)| **value == ColumnValue::Unchanged)
        {
            if let Some(known) = known(&column.name) {
                *value = known.clone();
            }
        }
    }

    /// Whether the source omitted a value that the mapping reads.
    pub fn lacks_a_value(&self, values: &[ColumnValue]) -> bool {
        self.used.iter().any(|at| values.get(*at) == Some(&ColumnValue::Unchanged))
    }

    /// The distinct relationships of a row, derived from its values followed by those of [`Self::lookups`]. Skips
    /// relationships that need a column without a value.
    pub fn relationships(&self, values: &[ColumnValue]) -> Result<Vec<Tuple>, RowError> {
        self.derive(values).into_result()
    }

    /// Like [`Self::relationships`], but goes on after an error: the other columns may have restrictions.
    pub(crate) fn derive(&self, values: &[ColumnValue]) -> DerivedRow {
        let mut row = DerivedRow::default();
        if values.len() != self.columns.len() {
            row.is_unread = true;
            row.fail_relationship(RowError("the source did not send all columns of the row".to_owned()));
            return row;
        }
        let omitted = self.require_columns(self.used.iter().copied(), values).err();
        let has_omissions = omitted.is_some();
        if let Some(error) = omitted {
            row.note(error);
        }
        let of_table = self.holds(self.when.as_ref(), values);
        if of_table == Ok(false) {
            return row;
        }
        for entry in &self.entries {
            let of_entry = self.holds(entry.when.as_ref(), values);
            if of_entry == Ok(false) {
                continue;
            }
            let omitted = has_omissions.then(|| self.require_columns(entry.columns().into_iter(), values).err());
            let doubt = of_table.clone().err().or(of_entry.err()).or(omitted.flatten());
            self.add(entry, values, doubt, &mut row);
        }
        row
    }

    /// The marks of the attributes that would get their values from missing rows. `is_missing` says that of a column.
    pub(crate) fn awaited_values(&self, values: &[ColumnValue], is_missing: impl Fn(usize) -> bool) -> Vec<Tuple> {
        let mark = |entry: &BoundEntry| {
            let of = entry.value?;
            let is_awaited = |part: &BoundPart| matches!(part, BoundPart::Column { at, .. } if is_missing(*at));
            let applies = |when: &Option<Condition>| self.holds(when.as_ref(), values) != Ok(false);
            if !(entry.subject_id.iter().any(is_awaited) && applies(&self.when) && applies(&entry.when)) {
                return None;
            }
            let object_id = self.id(&entry.resource_id, values).ok()??;
            let holder = ObjectRef { object_type: entry.template.resource_type.clone(), object_id };
            Some(of.mark(&holder, &entry.template.relation))
        };
        self.entries.iter().filter(|_| values.len() == self.columns.len()).filter_map(mark).collect()
    }

    /// Fails if the source left out the value of one of these columns.
    fn require_columns(
        &self,
        mut columns: impl Iterator<Item = usize>,
        values: &[ColumnValue],
    ) -> Result<(), RowError> {
        match columns.find(|at| self.uses(*at) && values[*at] == ColumnValue::Unchanged) {
            None => Ok(()),
            Some(at) => Err(RowError(format!(
                "the database left out column {:?}, whose value did not change and is too long to be kept here: give the \
                 table REPLICA IDENTITY FULL, and start the connector once with --reconcile",
                self.columns[at].name
            ))),
        }
    }

    fn holds(&self, when: Option<&Condition>, values: &[ColumnValue]) -> Result<bool, RowError> {
        let Some(when) = when else { return Ok(true) };
        self.require_columns(when.columns(), values)?;
        when.holds(values).map_err(RowError)
    }

    /// Adds the relationships of one entry: at most one, unless an array gives the values of an attribute. `doubt` says why
    /// it is not known whether the entry applies.
    fn add(&self, entry: &BoundEntry, values: &[ColumnValue], doubt: Option<RowError>, row: &mut DerivedRow) {
        let resource = self.id_or_escaped(&entry.resource_id, values, row);
        let subjects = match entry.value {
            Some(of) => self.value_ids(of, entry, values),
            None => self.id_or_escaped(&entry.subject_id, values, row).map(Vec::from_iter),
        };
        let error = doubt.or_else(|| resource.clone().err()).or_else(|| subjects.as_ref().err().cloned());
        let resource = resource.ok().flatten();
        let subjects = subjects.unwrap_or_default();
        if let Some(error) = error {
            return self.fail(entry, values, resource, subjects.first(), error, row);
        }
        let Some(resource) = resource else { return };
        for subject in subjects {
            match self.tuple(entry, resource.clone(), subject.clone(), values) {
                Ok(None) => {}
                Ok(Some(tuple)) if row.made.contains(&tuple) => {}
                Ok(Some(tuple)) => {
                    if row.made.iter().any(|other| other.key == tuple.key) {
                        let key = &tuple.key;
                        let message =
                            format!("{key} is given twice, with different caveats or expirations; add conditions");
                        row.fail_relationship(RowError(message));
                    }
                    row.made.push(tuple);
                }
                Err(error) => return self.fail(entry, values, Some(resource), Some(&subject), error, row),
            }
        }
    }

    /// Notes that an entry has failed, with the ids that could be made.
    fn fail(
        &self,
        entry: &BoundEntry,
        values: &[ColumnValue],
        resource: Option<ObjectId>,
        subject: Option<&ObjectId>,
        error: RowError,
        row: &mut DerivedRow,
    ) {
        match (entry.value, resource, subject) {
            (Some(of), Some(object_id), _) => {
                let holder = ObjectRef { object_type: entry.template.resource_type.clone(), object_id };
                let attribute = UnusableAttribute { holder, name: entry.template.relation.clone(), of };
                return row.fail_attribute(attribute, error);
            }
            (None, Some(resource), Some(subject)) => {
                row.uncertain.push(Tuple::unqualified(entry.key(resource, subject.clone())));
            }
            (_, None, _) | (None, Some(_), None) => {
                row.is_unread |= self.require_columns(entry.columns().into_iter(), values).is_err();
            }
        }
        row.fail_relationship(error);
    }

    /// The ids of the plain values that an entry gives to an attribute.
    fn value_ids(
        &self,
        of: AttributeType,
        entry: &BoundEntry,
        values: &[ColumnValue],
    ) -> Result<Vec<ObjectId>, RowError> {
        self.check_characters(&entry.subject_id, values)?;
        // Each value is escaped, once.
        let unescaped = |filters: Filters| Filters { escape: false, ..filters };
        let plain: Vec<String> = match entry.subject_id.as_slice() {
            [BoundPart::Column { at, filters }] => {
                let column = &self.columns[*at];
                let Some(text) = column.text(&values[*at]) else { return Ok(Vec::new()) };
                let filtered = |plain: String| {
                    let mut text = String::new();
                    unescaped(*filters).write(&plain, &mut text);
                    text
                };
                plain_values(of, column.kind, *at >= self.columns().len(), text)?.into_iter().map(filtered).collect()
            }
            parts => self.text_with(parts, values, unescaped).into_iter().collect(),
        };
        let ids: Vec<ObjectId> = plain.iter().map(|plain| value_id(of.value, plain)).collect::<Result<_, _>>()?;
        let max_values = limits::VALUES_PER_SET;
        if ids.len() > max_values && ids.iter().collect::<BTreeSet<_>>().len() > max_values {
            let name = &entry.template.relation;
            return Err(RowError(format!("`{name}` would have more than {max_values} values; make it a relation")));
        }
        Ok(ids)
    }

    fn tuple(
        &self,
        entry: &BoundEntry,
        resource_id: ObjectId,
        subject_id: ObjectId,
        values: &[ColumnValue],
    ) -> Result<Option<Tuple>, RowError> {
        let expires_at = match entry.expires.map(|at| self.end(at, values)).transpose()? {
            None | Some(Expiration::Never) => None,
            Some(Expiration::At(time)) => Some(time),
            Some(Expiration::Over) => return Ok(None),
        };
        let key = entry.key(resource_id, subject_id);
        let caveat = entry.caveat.as_ref().map(|caveat| self.caveat(caveat, values)).transpose()?;
        Ok(Some(Tuple { key, qualifiers: Qualifiers { caveat, expires_at } }))
    }

    /// Like [`Self::id`], but escapes an invalid id, and lets `row` fail. The row then keeps its restrictions under the id by which
    /// gateways and AuthZEN ask: `j=2Esmith` for `j.smith`.
    fn id_or_escaped(
        &self,
        parts: &[BoundPart],
        values: &[ColumnValue],
        row: &mut DerivedRow,
    ) -> Result<Option<ObjectId>, RowError> {
        if Mutant::InvalidIdLiftsBan.is_on() {
            return self.id(parts, values);
        }
        let error = match self.id(parts, values) {
            Err(error) if self.check_characters(parts, values).is_ok() => error,
            id => return id,
        };
        let mut text = String::new();
        for part in parts {
            match part {
                BoundPart::Text(fixed) if needs_escape(fixed) => escape_id(fixed, &mut text),
                BoundPart::Text(fixed) => text.push_str(fixed),
                BoundPart::Column { at, filters } => {
                    let value = self.columns[*at].text(&values[*at]).unwrap_or_default();
                    Filters { escape: true, ..*filters }.write(value, &mut text);
                }
            }
        }
        let Ok(id) = ObjectId::new(&text) else { return Err(error) };
        row.fail_relationship(error);
        Ok(Some(id))
    }

    /// The id built from `parts`; `None` if a column has no value.
    fn id(&self, parts: &[BoundPart], values: &[ColumnValue]) -> Result<Option<ObjectId>, RowError> {
        self.check_characters(parts, values)?;
        let Some(text) = self.text(parts, values) else { return Ok(None) };
        let is_fixed = parts.iter().all(|part| matches!(part, BoundPart::Text(_)));
        // A value of a row never becomes the wildcard.
        let made = self.language.map_or_else(|| ObjectId::of_any(&text), |language| ObjectId::of(language, &text));
        let id = made.map_err(|error| error.to_string());
        let id =
            id.and_then(|id| if id.is_wildcard() && !is_fixed { Err("\"*\" is no id".to_owned()) } else { Ok(id) });
        let help = parts.iter().find_map(|part| match part {
            BoundPart::Column { at, filters } => {
                let column = &self.columns[*at];
                Some((&column.name, filters.suggestion(column.text(&values[*at])?)?))
            }
            BoundPart::Text(_) => None,
        });
        id.map(Some).map_err(|error| match help {
            Some((column, help)) => RowError(format!("{error}; write {{{column}{help}}} to keep such values")),
            None => RowError(error),
        })
    }

    /// Two values that are not UTF-8 look the same here, so neither may become an id.
    fn check_characters(&self, parts: &[BoundPart], values: &[ColumnValue]) -> Result<(), RowError> {
        let is_broken = |part: &&BoundPart| match part {
            BoundPart::Text(_) => false,
            BoundPart::Column { at, .. } => values[*at].text().is_some_and(|text| text.contains('\u{FFFD}')),
        };
        match parts.iter().find(is_broken) {
            Some(BoundPart::Column { at, .. }) => {
                Err(RowError(format!("the value of column {:?} is not UTF-8", self.columns[*at].name)))
            }
            Some(BoundPart::Text(_)) | None => Ok(()),
        }
    }

    fn text(&self, parts: &[BoundPart], values: &[ColumnValue]) -> Option<String> {
        self.text_with(parts, values, |filters| filters)
    }

    fn text_with(&self, parts: &[BoundPart], values: &[ColumnValue], adapt: fn(Filters) -> Filters) -> Option<String> {
        let mut text = String::new();
        let value = |at: usize| self.columns[at].text(&values[at]);
        for part in parts {
            match part {
                BoundPart::Text(fixed) => text.push_str(fixed),
                BoundPart::Column { at, filters } => adapt(*filters).write(value(*at)?, &mut text),
            }
        }
        Some(text)
    }

    fn end(&self, at: usize, values: &[ColumnValue]) -> Result<Expiration, RowError> {
        let Some(text) = values[at].text() else { return Ok(Expiration::Never) };
        let of = |problem| RowError(format!("column {:?}: {problem}", self.columns[at].name));
        Ok(match text {
            "infinity" => Expiration::Never,
            "-infinity" => Expiration::Over,
            _ => {
                const HALF_MILLISECOND: i128 = 500_000;
                let rounded = UtcTime::from_nanos(moment(text).map_err(of)?.nanos() + HALF_MILLISECOND);
                rounded.unwrap_or(UtcTime::MAX).millis().map_or(Expiration::Over, Expiration::At)
            }
        })
    }

    fn caveat(
        &self,
        (name, context): &(String, Vec<(String, BoundValue)>),
        values: &[ColumnValue],
    ) -> Result<CaveatUse, RowError> {
        let mut json = Map::new();
        for (parameter, value) in context {
            let value = match value {
                BoundValue::Constant(constant) => Some(constant.clone()),
                BoundValue::Column(at) => values[*at]
                    .text()
                    .map(|text| json_of(self.columns[*at].kind, text))
                    .transpose()
                    .map_err(RowError)?,
                BoundValue::Text(parts) => self.text(parts, values).map(Json::String),
            };
            if let Some(value) = value {
                json.insert(parameter.clone(), value);
            }
        }
        let context = CaveatContext::from_map(json).map_err(|error| RowError(error.to_string()))?;
        let context_json = if context.is_empty() { String::new() } else { context.to_json_text() };
        Ok(CaveatUse { name: name.clone(), context_json })
    }
}

enum Expiration {
    Never,
    At(TimestampMs),
    /// Before 1970.
    Over,
}
