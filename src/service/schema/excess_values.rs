//! Finds the objects that have more values than an attribute takes after a schema change. They do not prevent the change,
//! but the attribute is unknown for them.

use std::ops::ControlFlow;

use quorate_core::model::{Error, ObjectRef, TupleFilter, limits};
use quorate_core::schema::{Member, Schema};
use quorate_storage::store::ReadView;
use quorate_wire::quorate::v1::SchemaObstacle;

/// Examples that are kept for each attribute.
const EXAMPLES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct ExcessValues {
    /// One for each attribute, with the values beyond its limit.
    pub(super) found: Vec<SchemaObstacle>,
    /// Whether there are more relationships than were read.
    pub(super) incomplete: bool,
}

/// Reads at most [`limits::PLAN_ROWS`] relationships.
pub(super) fn search(view: &dyn ReadView, old: &Schema, new: &Schema) -> Result<ExcessValues, Error> {
    let mut excess = ExcessValues::default();
    let mut rows = 0;
    for definition in new.definitions.values() {
        for (name, member) in &definition.members {
            let Some(of) = member.attribute() else { continue };
            let Some(before) = old.member(definition.name.as_str(), name.as_str()).and_then(Member::written) else {
                continue;
            };
            if before.attribute.is_some_and(|before| of.is_set || !before.is_set) {
                continue;
            }
            let max_values = if of.is_set { limits::VALUES_PER_SET } else { 1 };
            let reason = format!(
                "attribute `{name}` of definition `{}` becomes `{of}`: it is unknown for objects with more values than \
                 {max_values}",
                definition.name
            );
            let mut found = SchemaObstacle { reason, relationships: 0, examples: Vec::new() };
            let resource_type = Some(definition.name.clone());
            let filter = TupleFilter { resource_type, relation: Some(name.clone()), ..TupleFilter::default() };
            let mut holder: Option<ObjectRef> = None;
            let mut values = 0;
            // The values of one object follow each other.
            view.tuples().scan(&filter, None, &mut |row| {
                rows += 1;
                if rows > limits::PLAN_ROWS {
                    return ControlFlow::Break(());
                }
                let key = row.tuple.key;
                values = if holder.as_ref() == Some(&key.resource) { values + 1 } else { 1 };
                holder = Some(key.resource.clone());
                found.relationships += u64::from(values > max_values);
                if values == max_values + 1 && found.examples.len() < EXAMPLES {
                    found.examples.push(key.to_string());
                }
                ControlFlow::Continue(())
            })?;
            if found.relationships > 0 {
                excess.found.push(found);
            }
        }
    }
    excess.incomplete = rows > limits::PLAN_ROWS;
    Ok(excess)
}
