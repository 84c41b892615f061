//! Sets one relation of one resource to exactly the given subjects. That is an ordinary write, whose command also deletes
//! the relation's other tuples.

use futures::future::BoxFuture;
use quorate_core::model::{Error, ErrorCode, ObjectRef, RelationName, TupleFilter, limits};
use quorate_core::schema::Schema;
use quorate_state_machine::FeatureLevel;

use super::prescan::FilterDeletion;
use super::write::check_shape;
use super::{TupleService, WriteTuples};
use crate::{Call, WriteReceipt};

/// The most subjects of a relation that is set, before and after.
pub(super) const MAX_SUBJECTS: usize = limits::UPDATES_PER_WRITE;

/// The subjects that one relation of one resource must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetRelation {
    pub resource: ObjectRef,
    pub relation: RelationName,
    /// Touches a tuple of this resource and relation for each subject.
    pub write: WriteTuples,
}

impl SetRelation {
    /// Matches all tuples of the relation.
    pub fn filter(&self) -> TupleFilter {
        TupleFilter {
            resource_type: Some(self.resource.object_type.clone()),
            resource_id: Some(self.resource.object_id.clone()),
            relation: Some(self.relation.clone()),
            ..TupleFilter::default()
        }
    }
}

impl TupleService {
    pub fn set_relation(&self, call: Call, request: SetRelation) -> BoxFuture<'_, Result<WriteReceipt, Error>> {
        Box::pin(async move {
            let count = request.write.updates.len();
            if count > MAX_SUBJECTS {
                let message =
                    format!("nothing was written: the request has {count} subjects; the limit is {MAX_SUBJECTS}");
                return Err(Error::new(ErrorCode::TooManyUpdates, message)
                    .with("update_count", count)
                    .with("maximum_updates_allowed", MAX_SUBJECTS));
            }
            check_shape(&request.write)?;
            let level = FeatureLevel::RELATION_COMMANDS;
            self.backend.require_level(call.deadline, level, "setting a relation needs").await?;
            let replaced = request.filter();
            self.propose_replacing(call, request.write, Some(replaced)).await
        })
    }
}

/// The prescan of the present subjects: after many earlier subjects, finding them means skipping many tombstones.
pub(super) fn removal(replaced: &TupleFilter) -> FilterDeletion {
    // One more than the limit, so that apply refuses a larger relation, in the order of the log.
    FilterDeletion { filter: replaced.clone(), after: None, limit: MAX_SUBJECTS + 1, may_stop: true }
}

/// Refuses an unknown relation, also if there are no subjects, and too many values for an attribute.
pub(super) fn check_replaced(schema: &Schema, replaced: &TupleFilter, subjects: usize) -> Result<(), Error> {
    schema.check_filter(replaced)?;
    let names = replaced.resource_type.as_ref().zip(replaced.relation.as_ref());
    let max_values = limits::VALUES_PER_SET;
    match names.filter(|(object_type, name)| schema.attribute(object_type.as_str(), name.as_str()).is_some()) {
        Some((object_type, name)) if subjects > max_values => {
            let message = format!("the attribute `{object_type}#{name}` can have at most {max_values} values");
            Err(Error::new(ErrorCode::InvalidArgument, message).with("maximum_values_allowed", max_values))
        }
        Some(_) | None => Ok(()),
    }
}

/// The error for a relation that has too many subjects now.
pub(super) fn too_many_subjects() -> Error {
    let message = format!(
        "nothing was written: the relation has more than {MAX_SUBJECTS} subjects; delete and write its relationships by name"
    );
    Error::new(ErrorCode::TooManyDeletes, message).with("limit", MAX_SUBJECTS)
}
