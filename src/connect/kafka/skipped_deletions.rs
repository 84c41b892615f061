//! Remembers the rows that still exist because their deletion counted as a repetition. If Debezium only repeats events, a later
//! message about each of these rows follows. Otherwise a revocation is lost, and the source stays in trouble.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ingest::row_digest;

/// How many rows of a table are remembered in memory, and how many of all tables fit into a position.
const MAX_ROWS_PER_TABLE: usize = 1_000_000;
const MAX_STORED_ROWS: usize = 8;

/// The digests of the rows, by table. `None` stands for rows that were too many: only a read of the whole table settles those.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct SkippedDeletions(BTreeMap<String, Option<BTreeSet<u64>>>);

impl SkippedDeletions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether some rows were too many to remember, so that no message settles them.
    pub(super) fn has_untracked(&self) -> bool {
        self.0.values().any(Option::is_none)
    }

    pub(super) fn add(&mut self, table: &str, key: &str) {
        let known = self.0.entry(table.to_owned()).or_insert_with(|| Some(BTreeSet::new()));
        match known {
            Some(rows) if rows.len() < MAX_ROWS_PER_TABLE => _ = rows.insert(row_digest(table, key) as u64),
            Some(_) | None => *known = None,
        }
    }

    /// Notes a later message about a row.
    pub(super) fn settle_row(&mut self, table: &str, key: &str) {
        let Some(Some(rows)) = self.0.get_mut(table) else { return };
        rows.remove(&(row_digest(table, key) as u64));
        if rows.is_empty() {
            self.settle_table(table);
        }
    }

    pub(super) fn settle_table(&mut self, table: &str) {
        self.0.remove(table);
    }

    /// The form for a position.
    pub(super) fn to_stored(&self) -> Self {
        if self.0.values().flatten().map(BTreeSet::len).sum::<usize>() <= MAX_STORED_ROWS {
            return self.clone();
        }
        Self(self.0.keys().map(|table| (table.clone(), None)).collect())
    }

    pub(super) fn trouble(&self) -> Option<String> {
        let (table, rows) = self.0.first_key_value()?;
        let finding = if rows.is_some() {
            "and its row still exists. That passes while Debezium repeats events after a restart"
        } else {
            "among too many to track. `connect run --reconcile` checks them"
        };
        Some(format!(
            "a deletion in {table} was skipped as a repetition, {finding}. If the database has moved to a server with an earlier \
             clock, revocations are lost: have Debezium take a snapshot of all tables"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skipped(rows: usize) -> SkippedDeletions {
        let mut skipped = SkippedDeletions::default();
        (0..rows).for_each(|key| skipped.add("a", &key.to_string()));
        skipped
    }

    fn restarted(skipped: &SkippedDeletions) -> SkippedDeletions {
        serde_json::from_slice(&serde_json::to_vec(&skipped.to_stored()).expect("plain data")).expect("it was written")
    }

    #[test]
    fn the_trouble_lasts_until_the_last_row_is_settled() {
        for (mut skipped, rows) in [(skipped(100), 100), (restarted(&skipped(MAX_STORED_ROWS)), MAX_STORED_ROWS)] {
            for key in 0..rows {
                assert!(skipped.trouble().is_some(), "{key} of {rows}");
                skipped.settle_row("a", &key.to_string());
            }
            assert_eq!(skipped.trouble(), None);
        }
    }

    #[test]
    fn rows_that_a_restart_has_forgotten_are_settled_only_with_their_table() {
        let mut skipped = restarted(&skipped(MAX_STORED_ROWS + 1));
        skipped.add("a", "0");
        (0..MAX_STORED_ROWS).for_each(|key| skipped.settle_row("a", &key.to_string()));
        assert!(restarted(&skipped).trouble().is_some_and(|trouble| trouble.contains("--reconcile")));
        skipped.settle_table("a");
        assert!(skipped.is_empty());
    }
}
