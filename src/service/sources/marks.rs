//! Adds *marks* to the rows of a source (a database, topic or file that a connector reads). A mark is stored in place
//! of an attribute value that could not be read, so that the attribute counts as unknown and not as absent.
//!
//! Invariant: where a schema reads an absent value as a default or by `has`, a value that a row has lost is never just absent.
//! Nor is an element of a set that can take access away: other rows may fill that set, which would then look complete.
//! Other attributes get no marks here: they grant nothing without one. So a schema that begins to read absence is refused while a
//! row that is not applied may have lost such a value.

use std::collections::BTreeSet;

use foldhash::{HashMap, HashSet};
use quorate_core::model::{
    Error, ErrorCode, ObjectRef, RelationName, RowName, StoreId, StoreName, Tuple, TypeRelation, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{AttributeType, Schema};
use quorate_core::text_encoding::ShellCommand;
use quorate_storage::store::KeyValues;

use super::row_validation::ActiveSchemas;
use super::{RowRemainder, RowState, RowUpdate};
use crate::backend::{ReadContext, SchemaChoice};

/// The attributes whose absence a version of the schema reads.
#[derive(Debug, Default)]
pub(super) struct MarkedAttributes(HashMap<TypeRelation, AttributeType>);

impl MarkedAttributes {
    /// Those of the active version and of all kept ones, as far as they can be stored. Reads storage and may compile.
    pub(super) fn of_all_versions(read_context: &ReadContext) -> Result<Self, Error> {
        let active = read_context.active_schema()?;
        let mut all = Self::of(active.schema());
        for kept in read_context.releases().into_iter().flat_map(|releases| &releases.kept) {
            all.0.extend(Self::of(read_context.ready(SchemaChoice::Kept(kept.kept_at))?.schema()).0);
        }
        let stored = |name: TypeRelation| {
            let of = active.schema().attribute(name.object_type.as_str(), name.relation.as_str())?;
            Some((name, of))
        };
        Ok(Self(all.0.into_keys().filter_map(stored).collect()))
    }

    fn of(schema: &Schema) -> Self {
        let mut found = HashMap::default();
        for definition in schema.definitions.values().filter(|_| schema.outline.uses_defaults) {
            for (name, member) in &definition.members {
                let Some(of) = member.attribute() else { continue };
                let object_type = definition.name.as_str();
                if schema.attribute_default(object_type, name.as_str()).is_some()
                    || schema.asks_presence(object_type, name.as_str())
                {
                    found.insert(TypeRelation { object_type: definition.name.clone(), relation: name.clone() }, of);
                }
            }
        }
        Self(found)
    }

    /// The marks that the row `name` needs, if it gives `given` in place of `sent`. Its source owns `owned`.
    pub(super) fn needed(
        &self,
        name: &RowName,
        sent: &RowUpdate,
        remainder: Option<&RowRemainder>,
        given: &[Tuple],
        owned: &[TypeRelation],
        schemas: &ActiveSchemas,
    ) -> Result<Vec<Tuple>, Error> {
        if Mutant::FailedRowGivesNothing.is_on() {
            return Ok(Vec::new());
        }
        if remainder.is_none() && sent.tuples().eq(given) {
            return Ok(Vec::new());
        }
        let known = || sent.tuples().chain(remainder.into_iter().flat_map(RowRemainder::tuples));
        let mut lost: BTreeSet<(&ObjectRef, &RelationName)> = known().map(object_relation).collect();
        if let Some(remainder) = remainder.filter(|remainder| remainder.may_omit_values()) {
            let owned: Vec<&TypeRelation> = owned.iter().filter(|owned| self.0.contains_key(owned)).collect();
            let holders: HashSet<&ObjectRef> =
                known().map(|tuple| &tuple.key.resource).chain(&remainder.earlier_resources).collect();
            let mut has_holder = false;
            for holder in holders {
                for attribute in owned.iter().copied().filter(|owned| owned.object_type == holder.object_type) {
                    lost.insert((holder, &attribute.relation));
                    has_holder = true;
                }
            }
            // Of a row that could not be read at all, no connector knows more.
            if let Some(attribute) = owned.first().filter(|_| !has_holder && remainder.was_read) {
                return Err(unknown_holder(name, attribute));
            }
        }
        for tuple in given {
            lost.remove(&object_relation(tuple));
        }
        lost.extend(remainder.into_iter().flat_map(|remainder| &remainder.marks).map(object_relation));
        let mark = |(holder, name): (&ObjectRef, &RelationName)| {
            let attribute = TypeRelation { object_type: holder.object_type.clone(), relation: name.clone() };
            match self.0.get(&attribute) {
                Some(of) => Some(of.mark(holder, name)),
                None => schemas.mark_of_restricting_set(holder, name),
            }
        };
        Ok(lost.into_iter().filter_map(mark).collect())
    }
}

fn object_relation(tuple: &Tuple) -> (&ObjectRef, &RelationName) {
    (&tuple.key.resource, &tuple.key.relation)
}

fn unknown_holder(row: &RowName, attribute: &TypeRelation) -> Error {
    let message = format!(
        "nothing was stored: the row {row} fails, and its connector does not say whether a value of `{attribute}` is lost, \
         which would count as not stored; upgrade the connector"
    );
    Error::new(ErrorCode::InvalidArgument, message).with("relation", attribute)
}

/// The state of a row that also gives `marks`.
pub(super) fn with_marks(state: RowUpdate, marks: &[Tuple]) -> RowUpdate {
    if marks.is_empty() {
        return state;
    }
    let marked = |mut tuples: Vec<Tuple>| {
        tuples.extend_from_slice(marks);
        tuples.sort_by(|a, b| a.key.cmp(&b.key));
        tuples.dedup_by(|a, b| a.key == b.key);
        tuples
    };
    match state {
        RowUpdate::Gone => RowUpdate::Gone,
        RowUpdate::Gives(tuples) => RowUpdate::Gives(marked(tuples)),
        // A row that waits can give nothing. Its connector sends it again all the same, when the other row arrives.
        RowUpdate::Waits { .. } => RowUpdate::Gives(marked(Vec::new())),
        RowUpdate::Fails { reason } => RowUpdate::FailsInPart { given: marked(Vec::new()), reason },
        RowUpdate::FailsInPart { given, reason } => RowUpdate::FailsInPart { given: marked(given), reason },
        RowUpdate::Unaccepted { tuples, reason } => {
            RowUpdate::UnacceptedInPart { given: marked(Vec::new()), tuples, reason }
        }
        RowUpdate::UnacceptedInPart { given, tuples, reason } => {
            RowUpdate::UnacceptedInPart { given: marked(given), tuples, reason }
        }
    }
}

/// Why `new` may not decide checks yet: it would take a value that a stored row has lost for an absent one. `None` if it
/// would not.
pub(crate) fn unmarked_value(
    key_values: &dyn KeyValues,
    store: StoreId,
    suggested_name: Option<&StoreName>,
    active: &Schema,
    new: &Schema,
) -> Result<Option<String>, Error> {
    let mut attributes = MarkedAttributes::of(new).0;
    let marked = MarkedAttributes::of(active).0;
    attributes.retain(|name, _| !marked.contains_key(name));
    if attributes.is_empty() {
        return Ok(None);
    }
    let max_rows = usize::try_from(limits::PARKED_ROWS + limits::DEAD_ROWS).unwrap_or(usize::MAX);
    for (source, state) in quorate_state_machine::sources(key_values, store)? {
        let owned = state.relations.iter().map(|owned| &owned.relation);
        let owned: Vec<&TypeRelation> = owned.filter(|owned| attributes.contains_key(owned)).collect();
        if owned.is_empty() {
            continue;
        }
        let rows = quorate_state_machine::SourceRows { key_values, store, number: state.number };
        for name in quorate_state_machine::unapplied_rows(rows, None, max_rows)? {
            let Some(row) = quorate_state_machine::find_row(key_values, store, state.number, &name)? else { continue };
            if let Some(attribute) = owned.iter().find(|attribute| may_have_lost(&row.state, attribute)) {
                let rows = ShellCommand::new("connect sources rows").arg(&source).store(suggested_name);
                return Ok(Some(format!(
                    "the row {name} of the source {source} is not applied, and may have a value of `{attribute}` that would \
                     count as not stored; first correct the rows that `{rows}` lists"
                )));
            }
        }
    }
    Ok(None)
}

/// Whether a row may have a value of `attribute` for which it gives neither a value nor a mark.
fn may_have_lost(state: &RowState, attribute: &TypeRelation) -> bool {
    let is_of_it = |Tuple { key, .. }: &&Tuple| {
        key.resource.object_type == attribute.object_type && key.relation == attribute.relation
    };
    let given: HashSet<_> = state.given().iter().filter(is_of_it).map(object_relation).collect();
    match state {
        RowState::Applied(_) | RowState::Gone { .. } => false,
        RowState::Unaccepted { tuples, .. } => {
            tuples.iter().filter(is_of_it).any(|tuple| !given.contains(&object_relation(tuple)))
        }
        RowState::Waits { .. } | RowState::Failed { .. } | RowState::Retried { .. } => given.is_empty(),
    }
}
