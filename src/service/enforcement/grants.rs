//! Decides whether a write that has only added relationships can have taken access away. If not, it need not wait for the
//! nodes and enforcement points.
//!
//! Invariant: the repetition of a write that waited waits too, although it changes nothing. The first attempt may have ended
//! before the write was enforced.

use futures::future::BoxFuture;
use quorate_consistency::Zookie;
use quorate_core::model::{Error, Revision, Tuple};

use super::EnforcementService;
use crate::Call;
use crate::backend::ReadContext;

impl EnforcementService {
    /// Whether the write at `zookie`, which added `tuples`, neither replaced nor restricted anything. False in doubt.
    pub fn has_only_granted(&self, call: Call, zookie: Zookie, tuples: Vec<Tuple>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let previous = Revision::new(zookie.revision.index().saturating_sub(1));
            let Ok(Some(before)) = self.backend.earlier_read_context(call, previous).await else { return false };
            self.backend.pool.run(call.deadline, move || only_grant(&before, &tuples)).await.unwrap_or(false)
        })
    }
}

fn only_grant(before: &ReadContext, tuples: &[Tuple]) -> Result<bool, Error> {
    if before.versions_in_use()?.iter().any(|ready| ready.may_restrict(tuples)) {
        return Ok(false);
    }
    let stored = before.view.tuples();
    for Tuple { key, qualifiers: new } in tuples {
        // Also with equal qualifiers: an earlier attempt may have narrowed them.
        if stored.lookup(key)?.is_some_and(|old| !old.is_empty() || !new.is_empty()) {
            return Ok(false);
        }
    }
    Ok(true)
}
