//! Computes an upper bound on the staleness (the *age*) of a node's own data, using only the node's monotonic clock.
//!
//! A node notes the time, asks for a read index, and waits until it has applied that index. From then on its state is
//! known to hold everything that was acknowledged before the noted time. No wall clock is compared with another one,
//! and no lease is trusted: the leader confirmed itself with a quorum after the time was noted.
//!
//! An awaited write need not wait for a node whose state is too old to answer from. But such a node may be about to apply a
//! read index from before the write, which would make its state young enough. So the node first notes the write's revision,
//! and answers from no earlier one.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::model::Revision;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::BootInstant;

/// The known limit for the age of this node's state.
#[derive(Debug, Default)]
pub struct ReplicaAge(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Everything acknowledged before this moment has been applied here. Never goes back.
    as_of: Option<BootInstant>,
    /// The last write that has not waited for this node.
    min_revision: Revision,
    /// Whether the node has reported its stop. Its age is then unknown for good.
    has_stopped: bool,
}

impl State {
    fn age(&self) -> Option<Duration> {
        self.as_of.filter(|_| !self.has_stopped).map(BootInstant::age)
    }

    fn is_within(&self, bound: Duration) -> bool {
        self.age().is_some_and(|age| age <= bound)
    }
}

impl ReplicaAge {
    /// Records that everything acknowledged before `asked` has been applied.
    pub fn confirm(&self, asked: BootInstant) {
        let as_of = &mut self.0.lock().as_of;
        *as_of = Some(as_of.map_or(asked, |known| known.max(asked)));
    }

    /// The maximum possible age of the state; `None` if it is unknown.
    pub fn age(&self) -> Option<Duration> {
        self.0.lock().age()
    }

    /// The earliest revision that a read may be answered from; `None` unless the state is known to be no older than `bound`.
    pub fn min_revision_within(&self, bound: Duration) -> Option<Revision> {
        let state = self.0.lock();
        state.is_within(bound).then_some(state.min_revision)
    }

    /// Returns whether the state is too old to answer from. If so, no later read is answered from a revision before `at`.
    pub(super) fn require_if_stale(&self, at: Revision, ceiling: Duration) -> bool {
        let mut state = self.0.lock();
        let is_stale = !state.is_within(ceiling);
        if Mutant::StaleNodeForgetsWrite.is_on() {
            return is_stale;
        }
        if is_stale {
            state.min_revision = state.min_revision.max(at);
        }
        is_stale
    }

    /// From now on, no read is answered without a read index of its own.
    pub(super) fn stop(&self) {
        if Mutant::StoppedNodeAnswers.is_on() {
            return;
        }
        self.0.lock().has_stopped = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CEILING: Duration = Duration::from_secs(600);

    fn before(seconds: u64) -> BootInstant {
        BootInstant::ago(Duration::from_secs(seconds))
    }

    #[test]
    fn a_state_is_as_old_as_its_youngest_confirmation() {
        let freshness = ReplicaAge::default();
        let is_within = |seconds| freshness.min_revision_within(Duration::from_secs(seconds)).is_some();
        assert!(!is_within(u64::MAX), "nothing was confirmed");
        freshness.confirm(before(20));
        assert!(!is_within(19) && is_within(600));
        freshness.confirm(before(10));
        freshness.confirm(before(15));
        assert!(is_within(14), "a confirmation that comes late takes nothing back");
    }

    #[test]
    fn a_node_that_a_write_has_not_waited_for_answers_from_no_earlier_revision() {
        let min_revision = || {
            let freshness = ReplicaAge::default();
            assert!(freshness.require_if_stale(Revision::new(7), CEILING));
            // A read index from before the write.
            freshness.confirm(before(1));
            assert!(!freshness.require_if_stale(Revision::new(9), CEILING), "this write must wait");
            freshness.min_revision_within(CEILING)
        };
        assert_eq!(min_revision(), Some(Revision::new(7)));
        assert_ne!(Mutant::StaleNodeForgetsWrite.during(min_revision), Some(Revision::new(7)));
    }

    #[test]
    fn a_stopped_node_is_never_fresh_again() {
        let is_fresh = || {
            let freshness = ReplicaAge::default();
            freshness.stop();
            freshness.confirm(before(0));
            freshness.min_revision_within(CEILING).is_some()
        };
        assert!(!is_fresh());
        assert!(Mutant::StoppedNodeAnswers.during(is_fresh));
    }
}
