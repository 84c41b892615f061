//! The last row of a table's snapshot does not prove that all others have arrived. Debezium sends rows without waiting for
//! acknowledgements, so a row for another partition can be late, and removing it until it arrives would lift a ban.
//!
//! So in a topic with several partitions, the restrictions that a snapshot lacks are removed only after a quiet time. That time
//! passes only while all partitions are read to their ends: a broker that is down also holds Debezium's rows back.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::quorate::v1 as wire;

use super::ingest::{TopicIngester, Topics};
use super::verdicts::{Absence, Fate};
use crate::change::RowVersion;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::TableName;

/// How long after the last row of a snapshot another one is still expected.
pub(super) const QUIET_TIME_MS: u64 = 10_000;
/// The most that the time between two complete reads counts.
const MAX_STEP_MS: u64 = 2_000;

/// No row has a lower version. So a delayed removal below this version removes nothing, and only makes the sweep wait.
const ONLY_THE_SWEEP: RowVersion = RowVersion { commit: 0, part: 0 };

/// By table: the version below which rows are still to be removed.
pub(super) type DelayedRemovals = BTreeMap<String, (u64, u64)>;

#[derive(Default)]
pub(super) struct LateRows {
    pub(super) removals: DelayedRemovals,
    quiet_ms: u64,
    read_to: u64,
}

impl LateRows {
    pub(super) fn new(removals: DelayedRemovals) -> Self {
        Self { removals, ..Self::default() }
    }

    /// Expects late rows of the same tables. The reload decides anew which rows are missing.
    pub(super) fn for_reload(&self) -> Self {
        let RowVersion { commit, part } = ONLY_THE_SWEEP;
        Self::new(self.removals.keys().map(|table| (table.clone(), (commit, part))).collect())
    }

    /// Makes the sweep wait for late rows of `table`.
    pub(super) fn delay_sweep(&mut self, table: &TableName) {
        self.delay_removal(table, ONLY_THE_SWEEP);
    }

    pub(super) fn are_expected(&self) -> bool {
        !self.removals.is_empty()
    }

    pub(super) fn delay_removal(&mut self, table: &TableName, RowVersion { commit, part }: RowVersion) {
        let below = self.removals.entry(table.to_string()).or_default();
        *below = (commit, part).max(*below);
        self.quiet_ms = 0;
    }

    /// Notes a batch that has all messages up to `time`, and rows of a snapshot of the tables `in_snapshot`.
    pub(super) fn note_batch(&mut self, time: u64, in_snapshot: &BTreeSet<TableName>) {
        if self.read_to > 0 {
            self.quiet_ms += time.saturating_sub(self.read_to).min(MAX_STEP_MS);
        }
        self.read_to = time;
        if in_snapshot.iter().any(|table| self.removals.contains_key(&table.to_string())) {
            self.quiet_ms = 0;
        }
    }

    fn is_due(&self) -> bool {
        self.are_expected() && self.quiet_ms >= QUIET_TIME_MS
    }
}

impl<C: ConnectorApi> TopicIngester<'_, C> {
    /// Removes the rows that have not arrived within the quiet time, except those that need a confirmation.
    pub(super) async fn remove_delayed(&mut self) -> Result<(), ConnectorError> {
        if !self.source.late.is_due() {
            return Ok(());
        }
        for (table, (commit, part)) in self.source.late.removals.clone() {
            let Some(table) = TableName::parse(&table) else { continue };
            let is_kept = |source: &mut Topics, row: &wire::SourceRow| {
                source.settle_missing(row, Absence::Removed) != Fate::Remove
            };
            self.empty_except(&table, RowVersion { commit, part }, is_kept).await?;
        }
        self.source.late.removals.clear();
        self.store(Vec::new(), self.position.clone()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_an_outage_nor_a_running_snapshot_counts_as_quiet_time() {
        let bans = TableName::parse("public.bans").expect("valid");
        let (mut late, mut now) = (LateRows::default(), 1_700_000_000_000);
        late.note_batch(now, &BTreeSet::new());
        late.delay_removal(&bans, RowVersion { commit: 2, part: 0 });
        let mut is_due_after = |batches: u64, step_ms: u64, in_snapshot: &[&TableName]| {
            for _ in 0..batches {
                now += step_ms;
                late.note_batch(now, &in_snapshot.iter().copied().cloned().collect());
            }
            late.is_due()
        };
        assert!(!is_due_after(1, 60_000, &[]), "an outage");
        assert!(!is_due_after(60, 1_000, &[&bans]), "rows keep arriving");
        assert!(!is_due_after(9, 1_000, &[]));
        assert!(is_due_after(1, 1_000, &[]));
    }
}
