//! Gets the view (read-only snapshot) for a linearizable read, and delays the answer until it is safe, in a cluster
//! whose nodes may hold read leases. A revision is *stable* once every node that may hold a lease has applied it.
//!
//! Invariant: a read context that meets `FullyConsistent` is handed out only when its revision is stable, so no use case
//! has to think of leases. There are two exceptions. A check gets its context at once, and afterwards waits until the
//! data that it has read is stable ([`PendingCheck`]). And code that reads outside a view sees the latest state, and
//! must wait until that state is stable ([`Backend::await_stable_state`]).

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use quorate_consistency::{LocalView, Requirement, UNSTABLE_REVISION, await_stable};
use quorate_core::model::{Error, ErrorCode, Revision};
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{METRICS, seconds};
use quorate_storage::recent_changes::TrackedView;
use quorate_storage::store::ReadView;

use super::Backend;
use crate::Call;

/// The way to a linearizable view.
#[derive(Clone, Copy)]
pub(crate) enum ReadPath<'a> {
    /// By a read index, whatever lease this node has: for the cluster's own decisions.
    Leader,
    /// Under this node's lease if it has one, else by a read index: for the reads of clients.
    Local,
    /// The same for a check, which is evaluated before its revision is stable.
    Check(&'a PendingCheck),
}

/// What the checks of one request have read from a view that was not stable. Their answer, and any error, must pass
/// through [`Backend::when_stable`].
#[derive(Default)]
pub(crate) struct PendingCheck(Mutex<Option<Arc<TrackedView>>>);

/// The error of a call that would have reported a write as done, if it has failed in the wait for the stable index. Other
/// errors stay as they are.
pub(crate) fn unknown_outcome(error: Error) -> Error {
    if !error.details.iter().any(|(name, _)| *name == UNSTABLE_REVISION) {
        return error;
    }
    let message = format!("it is unknown whether the write counts everywhere: {}", error.message);
    Error { code: ErrorCode::OutcomeUnknown, message, ..error }
}

impl Backend {
    /// A view of the call's store that meets `requirement`.
    pub(super) async fn view_by(
        &self,
        call: Call,
        requirement: Requirement,
        path: ReadPath<'_>,
    ) -> Result<Arc<dyn ReadView>, Error> {
        let views = self.views()?;
        if requirement != Requirement::FullyConsistent || matches!(path, ReadPath::Leader) {
            let view = views.view(call.store, requirement, call.deadline).await?;
            if call.is_full && matches!(requirement, Requirement::AtExactSnapshot(_)) {
                self.await_stable_read(view.revision(), call.deadline).await?;
            }
            return Ok(view);
        }
        let unstable = match views.local_view(call.store, call.at_least, call.deadline).await? {
            LocalView::Stable(view) => return Ok(view),
            LocalView::Unstable(view) => view,
        };
        if let ReadPath::Check(PendingCheck(pending)) = path {
            let tracked = Arc::new(unstable);
            *pending.lock() = Some(Arc::clone(&tracked));
            return Ok(tracked);
        }
        let view = unstable.into_base();
        self.await_stable_read(view.revision(), call.deadline).await?;
        Ok(view)
    }

    /// Gives the `answer` of checks, once nothing that they have read has changed after the stable index.
    pub(crate) async fn when_stable<T, E: From<Error>>(
        &self,
        call: Call,
        pending: PendingCheck,
        answer: Result<T, E>,
    ) -> Result<T, E> {
        if let Some(revision) = pending.0.into_inner().map(|view| view.unchanged_since()) {
            self.await_stable_read(revision, call.deadline).await?;
        }
        answer
    }

    /// Waits until all that this node has stored by now is stable. To be called after reading what has no versions, if
    /// the answer shows it: stores, floors, suspensions, shadows, points, the rows of sources, the end of the changelog.
    pub(crate) async fn await_stable_state(&self, deadline: Instant) -> Result<(), Error> {
        let views = self.views()?;
        await_stable(&**views, views.stored_revision()?, deadline).await
    }

    async fn await_stable_read(&self, revision: Revision, deadline: Instant) -> Result<(), Error> {
        let views = self.views()?;
        if views.is_stable(revision) {
            return Ok(());
        }
        let begin = monotonic();
        let waited = await_stable(&**views, revision, deadline).await;
        METRICS.local_reads.read_wait.observe(seconds(monotonic().duration_since(begin)));
        waited
    }
}

#[cfg(test)]
mod tests;
