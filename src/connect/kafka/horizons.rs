//! Lets the Kafka connector distinguish new changes from changes that Debezium sends again from before a snapshot.
//!
//! Each snapshot begins a *generation*: row versions that are newer than all earlier ones. If a repeated grant got a
//! version in the new generation, the grant would override its own revocation. So a *horizon* records the last commit
//! before each snapshot, and changes from before the horizon keep their earlier generation.
//!
//! A *commit* here is a number that orders transactions: in PostgreSQL the end of the last commit before a change, in a
//! binlog the change's position.

use serde::{Deserialize, Serialize};

use super::message::Origin;

/// The most snapshots that are remembered. An incremental snapshot reads only a part of a table, and Debezium repeats
/// about a minute of changes.
const MAX_HORIZONS: usize = 16;

/// The changes that came before each of the last snapshots. Times are in milliseconds since 1970, and 0 if unknown.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Horizons {
    /// The generations that snapshots began, each with the last commit before it; the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    horizons: Vec<(u64, u64)>,
    /// Those generations with `committed_at` when they began. A later change follows them even in a log that was reset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    horizon_times: Vec<(u64, u64)>,
    /// The commit of the newest change.
    #[serde(default, skip_serializing_if = "is_zero")]
    committed: u64,
    /// The latest time at which the database committed a change.
    #[serde(default, skip_serializing_if = "is_zero")]
    committed_at: u64,
    /// The latest time at which Debezium processed a change.
    #[serde(default, skip_serializing_if = "is_zero")]
    processed_at: u64,
}

pub(super) fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A time of Debezium, or 0 without one.
pub(super) fn milliseconds(time: Option<i64>) -> u64 {
    time.and_then(|time| u64::try_from(time).ok()).unwrap_or_default()
}

impl Horizons {
    pub(super) fn note(&mut self, commit: Option<u64>, origin: &Origin) {
        let time = milliseconds(origin.time);
        if let Some(commit) = commit {
            self.committed = if time > self.committed_at { commit } else { self.committed.max(commit) };
        }
        self.note_time(origin.time);
        self.processed_at = self.processed_at.max(milliseconds(origin.processed));
    }

    /// Notes that the database committed a change at `time`.
    pub(super) fn note_time(&mut self, time: Option<i64>) {
        self.committed_at = self.committed_at.max(milliseconds(time));
    }

    /// The latest time at which the database committed a change.
    pub(super) fn committed_at(&self) -> u64 {
        self.committed_at
    }

    /// Whether a change was committed after all known ones, and so is no repetition, whatever its position is.
    pub(super) fn is_later(&self, origin: &Origin) -> bool {
        self.committed_at > 0 && milliseconds(origin.time) > self.committed_at
    }

    /// The log of another server begins `generation`.
    pub(super) fn begin_log(&mut self, generation: u64) {
        self.push(generation, self.committed);
    }

    /// The generation of a change from before the last snapshot; `None` if it follows that snapshot.
    pub(super) fn earlier_generation(&self, commit: Option<u64>, origin: &Origin) -> Option<u64> {
        let precedes = |(generation, last): &&(u64, u64)| {
            let time = self.horizon_times.iter().find(|(of, _)| of == generation);
            let is_later = time.map(|(_, time)| milliseconds(origin.time) > *time);
            match (commit, is_later) {
                (_, Some(true)) | (None, None) => false,
                (None, Some(false)) => true,
                (Some(commit), _) => commit <= *last,
            }
        };
        let (generation, _) = self.horizons.iter().rev().take_while(precedes).last()?;
        Some(generation.saturating_sub(1))
    }

    /// An incremental snapshot begins `generation`, in the transaction after `commit`.
    pub(super) fn begin_incremental(&mut self, generation: u64, commit: Option<u64>) {
        self.committed = self.committed.max(commit.unwrap_or_default());
        self.push(generation, self.committed);
    }

    /// A blocking snapshot begins `generation`, while Debezium pauses at `commit`. It has all changes that were sent before
    /// it, also where Debezium is repeating them and so pauses before the newest one.
    pub(super) fn begin_blocking(&mut self, generation: u64, commit: Option<u64>, origin: &Origin) {
        if self.committed_at == 0 {
            return self.clear();
        }
        // A change that follows the snapshot may have arrived first, by another partition.
        let is_overtaken = self.processed_at >= milliseconds(origin.processed);
        let paused = commit.unwrap_or_default().saturating_sub(1);
        self.push(generation, if is_overtaken { self.committed.min(paused) } else { self.committed });
    }

    fn push(&mut self, generation: u64, last: u64) {
        if self.horizons.len() >= MAX_HORIZONS {
            let (oldest, _) = self.horizons.remove(0);
            self.horizon_times.retain(|(of, _)| *of > oldest);
        }
        self.horizons.push((generation, last));
        if self.committed_at > 0 {
            self.horizon_times.push((generation, self.committed_at));
        }
    }

    /// Nothing that came before is repeated any more.
    pub(super) fn clear(&mut self) {
        self.horizons.clear();
        self.horizon_times.clear();
    }

    /// The oldest generation that a repeated change can have, if there was a snapshot since.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.horizons.first().map(|(first, _)| first.saturating_sub(1))
    }
}
