//! Lookup tables that the checkers share: the highest log index that any answer had named before a given time, the time
//! at which each index was first seen, and the attempts and indexes of each write.

use std::collections::{BTreeMap, BTreeSet};

use super::local_reads::{is_stable, may_be_local};
use super::{Record, Settings};
use crate::history::{Operation, Outcome, Request};

/// The highest index answered before a moment.
pub(super) struct Timeline<'a> {
    settings: &'a Settings,
    /// All answers: whatever state a node answered from was committed by then.
    committed: HighestIndex,
    /// The answers whose index every holder of a read lease had applied. Empty without local reads.
    stable: HighestIndex,
}

impl<'a> Timeline<'a> {
    /// The timeline of one store, without the edges.
    pub(super) fn of(record: &'a Record) -> Self {
        Self::of_operations(&record.settings, &record.operations.iter().collect::<Vec<_>>())
    }

    /// The timeline of all stores and edges.
    pub(super) fn of_all(record: &'a Record) -> Self {
        Self::of_operations(&record.settings, &record.everywhere().collect::<Vec<_>>())
    }

    fn of_operations(settings: &'a Settings, operations: &[&Operation]) -> Self {
        let stable = operations.iter().copied().filter(|operation| is_stable(settings, operation));
        Self { settings, committed: HighestIndex::of(operations.iter().copied()), stable: HighestIndex::of(stable) }
    }

    /// The highest index answered before `time`, and by which operation; 0 if none.
    pub(super) fn before(&self, time: u64) -> (u64, u64) {
        self.committed.before(time)
    }

    /// The same among the answers that `read` must not go back behind: all, unless it may have been a local read.
    pub(super) fn owed_by(&self, read: &Operation, time: u64) -> (u64, u64) {
        if may_be_local(self.settings, read) { self.stable.before(time) } else { self.before(time) }
    }
}

struct HighestIndex {
    /// Ends of operations in order, each with the highest index so far and the operation that named it.
    steps: Vec<(u64, u64, u64)>,
}

impl HighestIndex {
    fn of<'a>(operations: impl Iterator<Item = &'a Operation>) -> Self {
        let answered = |o: &Operation| o.answered_at().map(|index| (o.end, index, o.index));
        let mut steps: Vec<(u64, u64, u64)> = operations.filter_map(answered).collect();
        steps.sort_unstable();
        let mut highest = (0, 0);
        for (_, index, operation) in &mut steps {
            highest = highest.max((*index, *operation));
            (*index, *operation) = highest;
        }
        Self { steps }
    }

    fn before(&self, time: u64) -> (u64, u64) {
        let count = self.steps.partition_point(|(end, _, _)| *end < time);
        count.checked_sub(1).map_or((0, 0), |last| (self.steps[last].1, self.steps[last].2))
    }
}

/// When somebody first knew of each index.
pub(super) struct FirstSeen(Vec<(u64, u64)>);

impl FirstSeen {
    pub(super) fn of(operations: &[Operation]) -> Self {
        // Answers by index, each with the earliest end of it and of all that name a higher index.
        let mut known: Vec<(u64, u64)> = operations.iter().filter_map(|o| Some((o.answered_at()?, o.end))).collect();
        known.sort_unstable();
        let mut earliest = u64::MAX;
        for (_, end) in known.iter_mut().rev() {
            earliest = earliest.min(*end);
            *end = earliest;
        }
        Self(known)
    }

    /// The earliest end of an answer that named this index or a later one.
    pub(super) fn at(&self, index: u64) -> Option<u64> {
        let at = self.0.partition_point(|(named, _)| *named < index);
        self.0.get(at).map(|(_, end)| *end)
    }

    /// Whether the entry at an index can be of a request that was sent at this time.
    pub(super) fn allows(&self, index: u64, sent: u64) -> bool {
        self.at(index).is_none_or(|known| sent < known)
    }
}

/// All attempts at one write or schema change.
pub(super) struct Change<'a> {
    /// Its name.
    pub(super) op: &'a str,
    /// The attempts, in order.
    pub(super) attempts: Vec<&'a Operation>,
    /// The indexes at which it was acknowledged. More than one is a violation.
    pub(super) acknowledged: BTreeSet<u64>,
    /// Its indexes in the log. More than one is a violation.
    pub(super) logged: Vec<u64>,
}

impl Change<'_> {
    /// When it was first sent.
    pub(super) fn start(&self) -> u64 {
        self.attempts.iter().map(|attempt| attempt.start).min().unwrap_or_default()
    }

    /// All indexes that answers or the log give it.
    pub(super) fn indexes(&self) -> BTreeSet<u64> {
        self.acknowledged.iter().chain(&self.logged).copied().collect()
    }

    /// Whether every attempt certainly failed.
    pub(super) fn failed(&self) -> bool {
        self.attempts.iter().all(|attempt| matches!(attempt.outcome, Outcome::Fail(_)))
    }

    /// The attempts, by the indexes that anomalies name.
    pub(super) fn operations(&self) -> Vec<u64> {
        self.attempts.iter().map(|attempt| attempt.index).collect()
    }
}

/// All changes by name. Ignores entries of the log that name an unknown operation; see [`super::exactly_once`].
pub(super) fn changes(record: &Record) -> BTreeMap<&str, Change<'_>> {
    let mut changes: BTreeMap<&str, Change<'_>> = BTreeMap::new();
    for operation in &record.operations {
        let op = match &operation.request {
            Request::Write(write) => &write.op,
            Request::Schema { op, .. } | Request::Version { op, .. } => op,
            Request::Floors { .. }
            | Request::Suspension { .. }
            | Request::Check { .. }
            | Request::Pinned { .. }
            | Request::ContentCheck { .. }
            | Request::List { .. }
            | Request::Resources { .. }
            | Request::Subjects { .. }
            | Request::Expand { .. } => continue,
        };
        let change = changes.entry(op).or_insert_with(|| Change {
            op,
            attempts: Vec::new(),
            acknowledged: BTreeSet::new(),
            logged: Vec::new(),
        });
        change.attempts.push(operation);
        change.acknowledged.extend(operation.answered_at());
    }
    for entry in &record.log {
        if let Some(change) = entry.op.as_deref().and_then(|op| changes.get_mut(op)) {
            change.logged.push(entry.index);
        }
    }
    changes
}
