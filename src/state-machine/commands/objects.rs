//! The command that deletes all tuples of an object. The tuples are determined when the entry is applied, so that no
//! concurrent write is missed.

use std::ops::ControlFlow;

use quorate_core::model::{ObjectRef, StoreId, Tuple, TupleFilter};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{ReadView, StoreError};
use serde::{Deserialize, Serialize};

use crate::{DeleteRefusal, Deletion, DeletionResult, KeyedRequest, Outcome, Proposal};

/// Removal of all tuples that have an object as their resource or subject, or of none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteObject {
    pub store: StoreId,
    pub object: ObjectRef,
    /// Apply refuses if the object has more tuples. Expired tuples count, since they name the object too.
    pub limit: u64,
    pub request: Option<KeyedRequest>,
}

impl DeleteObject {
    /// The tuples of the object in `view`, each once; `None` if they exceed the limit.
    pub fn tuples(&self, view: &dyn ReadView) -> Result<Option<Vec<Tuple>>, StoreError> {
        let mut tuples = Vec::new();
        for filter in TupleFilter::of_object(&self.object) {
            view.tuples().scan(&filter, None, &mut |row| {
                let key = &row.tuple.key;
                if Mutant::ObjectKeepsUsersets.is_on() && filter.subject.is_some() && key.subject.relation.is_some() {
                    return ControlFlow::Continue(());
                }
                // The scan by resource has found the tuples that name the object on both sides.
                if filter.subject.is_none() || key.resource != self.object {
                    tuples.push(row.tuple);
                }
                if tuples.len() as u64 > self.limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        Ok((tuples.len() as u64 <= self.limit).then_some(tuples))
    }
}

impl Proposal for DeleteObject {
    type Effect = DeletionResult;
    type Refusal = DeleteRefusal;

    fn read(outcome: &Outcome) -> Option<Result<DeletionResult, DeleteRefusal>> {
        Deletion::read(outcome)
    }
}
