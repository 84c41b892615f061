//! The state and the bodies of those deliberate bugs that need more than a line. A release never calls this code: see
//! `src/core/mutant/mod.rs`. The state belongs to the process, so only the chaos tests switch these bugs on.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, Error, Precondition, PreconditionKind, Revision};
use quorate_storage::store::ReadView;

use crate::schema_cache::ReadySchema;
use crate::tuples::validation::precondition_failed;

/// By the revision of the schema, and the query.
type Decisions = HashMap<(Option<Revision>, CheckItem), Decision>;

static DECISIONS: LazyLock<Mutex<Decisions>> = LazyLock::new(Mutex::default);

/// `Mutant::CacheWithoutIndex`: the first decision about `item` under this schema, whatever was written since.
pub(crate) fn first_decision(ready: &ReadySchema, item: &CheckItem, decision: Decision) -> Decision {
    DECISIONS.lock().entry((ready.revision, item.clone())).or_insert(decision).clone()
}

static LAST_SCHEMA: Mutex<Option<Arc<ReadySchema>>> = Mutex::new(None);

/// `Mutant::StaleSchema`: notes that a request has used `ready`.
pub(crate) fn note_schema(ready: &Arc<ReadySchema>) {
    *LAST_SCHEMA.lock() = Some(Arc::clone(ready));
}

/// `Mutant::StaleSchema`: the schema that was used last, although another one may be in force.
pub(crate) fn last_schema() -> Option<Arc<ReadySchema>> {
    LAST_SCHEMA.lock().clone()
}

/// `Mutant::ValidatedAtPropose`: verifies preconditions against the state of `view`, whatever the log changes later.
pub(crate) fn verify_preconditions(view: &dyn ReadView, preconditions: &[Precondition]) -> Result<(), Error> {
    for (position, precondition) in (0..).zip(preconditions) {
        let mut is_matched = false;
        view.tuples().scan(&precondition.filter, None, &mut |_| {
            is_matched = true;
            ControlFlow::Break(())
        })?;
        if is_matched != (precondition.kind == PreconditionKind::MustMatch) {
            return Err(precondition_failed(position, preconditions));
        }
    }
    Ok(())
}
