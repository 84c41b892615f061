//! The command that suspends subjects, and ends suspensions. A suspension denies one subject everything, whatever its
//! relationships say.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{
    ObjectRef, SourceName, StoreId, SuspensionHistory, SuspensionScope, SuspensionTerms, TimestampMs, limits,
};
use serde::{Deserialize, Serialize};

use crate::{Outcome, Proposal, Refusal};

/// A change to the suspensions of some subjects, all or nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSuspensions {
    pub scope: SuspensionScope,
    pub subjects: BTreeSet<ObjectRef>,
    pub change: SuspensionChange,
}

/// What happens to the suspensions of a subject. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SuspensionChange {
    /// Suspends the subject. Replaces the terms of a suspension of the same origin.
    Suspend(Arc<SuspensionTerms>),
    /// Ends the suspension of one origin.
    Resume {
        /// The origin; `None` for an operator.
        origin: Option<SourceName>,
    },
    /// Ends the suspensions whose time is over. The proposer has found them; apply checks each again, and leaves those
    /// that were prolonged since.
    Expire {
        /// The time by a majority of the clocks; the cluster's time is not used.
        until: TimestampMs,
    },
    /// Like `Suspend`, but leaves a suspension that lasts longer as it is: for whoever may not resume.
    Extend(Arc<SuspensionTerms>),
}

impl ChangeSuspensions {
    /// The store that the change is about; `None` if it is about all stores.
    pub(crate) fn store(&self) -> Option<StoreId> {
        match self.scope {
            SuspensionScope::AllStores => None,
            SuspensionScope::Store(store) => Some(store),
        }
    }

    /// The next command that ends suspensions whose time is over at `until`, if there are any.
    pub fn due(history: &SuspensionHistory, until: TimestampMs) -> Option<Self> {
        let due = history.timed().take_while(|suspension| suspension.terms.until.is_some_and(|end| end <= until));
        let mut due = due.take(limits::SUSPENDED_PER_CALL).peekable();
        let scope = due.peek()?.scope;
        let subjects = due.filter(|it| it.scope == scope).map(|suspension| suspension.subject.clone()).collect();
        Some(Self { scope, subjects, change: SuspensionChange::Expire { until } })
    }
}

/// The limit on suspensions is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooManySuspensions {
    pub limit: u64,
}

impl Proposal for ChangeSuspensions {
    /// The number of suspensions that ended.
    type Effect = u64;
    type Refusal = TooManySuspensions;

    fn read(outcome: &Outcome) -> Option<Result<u64, TooManySuspensions>> {
        match outcome {
            Outcome::Done => Some(Ok(0)),
            Outcome::Deleted { count, .. } => Some(Ok(*count)),
            Outcome::Refused(Refusal::TooManySuspensions { limit }) => Some(Err(TooManySuspensions { limit: *limit })),
            _ => None,
        }
    }
}
