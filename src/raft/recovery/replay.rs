//! Applies the log of a continuous backup to the state of a full backup.
//!
//! Invariant: after each batch, the hash chain (a running hash of all applied entries) is compared with the value that
//! the cluster had at that index.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::model::{Lineage, NodeIdentity, Revision, StoreRecord, TimestampMs};
use quorate_state_machine::apply::{Applier, Apply as _};
use quorate_state_machine::entry::Entry;
use quorate_state_machine::{CommandBody, FoundingKind, InitialAccess, NodeAddress, TrailHead, codec};
use quorate_storage::store::{
    CheckpointStore as _, MetaKey, RocksStore, StateStore as _, StoreError, StoreOptions, verify_tables,
};

use super::backup::{BackupInfo, BackupState, RestoreError};
use super::log_export::{HistoryPosition, split_record};
use super::new_cluster::{self, NewCluster, PreviousCluster, found, previous_clusters};
use crate::log::LogStore;
use crate::replica::{log_dir, state_dir};
use crate::replica_error::ReplicaError;
use crate::state_machine::tuples_of;

/// A batch ends after so many entries and tuples together.
const BATCH_SIZE: usize = 8_192;

/// A state in the history of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePoint {
    /// The last one that is there.
    Latest,
    /// The one after this entry.
    Index(Revision),
    Time(TimestampMs),
}

impl RestorePoint {
    /// Whether the entry at `index`, which was made at `time`, comes after it.
    pub fn is_before(self, index: Revision, time: TimestampMs) -> bool {
        match self {
            Self::Latest => false,
            Self::Index(last) => last < index,
            Self::Time(last) => last < time,
        }
    }
}

/// The state of a backup in a directory of its own, where it can be advanced.
pub struct Replay {
    into: PathBuf,
    state: Arc<RocksStore>,
    applier: Applier<RocksStore>,
    lineage: Lineage,
    /// The store whose deletion is the last entry to apply.
    last_deletion: Option<StoreRecord>,
}

fn damaged(what: String) -> RestoreError {
    StoreError::Corrupt { location: "the log of the backup", what }.into()
}

/// An entry before the store's creation deletes an earlier store with the same id, which has moved away.
fn deletes(entry: &Entry, store: &StoreRecord) -> bool {
    let body = entry.command().map(|command| command.body.change());
    entry.position.index > store.created_at.index()
        && matches!(body, Some(CommandBody::DeleteStore(deletion)) if deletion.ulid == store.ulid)
}

impl Replay {
    /// Makes a state in the directory `into` from the files in `checkpoint`, which are consumed, and must match `expected`.
    pub fn open(checkpoint: &Path, into: &Path, expected: BackupInfo) -> Result<Self, RestoreError> {
        // Earlier versions made backups of damaged files, whose hashes match.
        verify_tables(checkpoint)?;
        let state = Arc::new(RocksStore::open(&state_dir(into), StoreOptions::default())?);
        state.install(checkpoint)?;
        fs::remove_dir_all(checkpoint)?;
        let (applied, identity) = (state.meta(MetaKey::Applied)?, state.meta(MetaKey::Identity)?);
        BackupInfo::of(applied.as_deref(), identity.as_deref())?.0.expect_equal(expected)?;
        let applier = Applier::open(Arc::clone(&state))?;
        Ok(Self { into: into.to_owned(), state, applier, lineage: expected.lineage, last_deletion: None })
    }

    /// Ends the log with the deletion of this store, if it has that. Later entries would let the store's history go.
    pub fn end_with_deletion_of(&mut self, store: StoreRecord) {
        self.last_deletion = Some(store);
    }

    pub fn position(&self) -> HistoryPosition {
        HistoryPosition::new(self.applier.state().revision(), &self.applier.state().chain)
    }

    /// The log's time in the state.
    pub fn log_time(&self) -> TimestampMs {
        self.applier.state().cluster_time
    }

    /// The time of the last change in the state.
    pub fn last_write(&self) -> Result<TimestampMs, RestoreError> {
        let newest = TrailHead::read(&*self.state)?.map(|head| head.newest_time).filter(|time| time.0 > 0);
        Ok(newest.unwrap_or(self.applier.state().cluster_time))
    }

    /// Applies the entries in `records` up to `point`, and returns whether that was all of them. Those that the state has
    /// already are skipped, since the logs of two full backups overlap; the last of them must have the state's hash.
    pub fn apply(&mut self, mut records: &[u8], point: RestorePoint) -> Result<bool, RestoreError> {
        let (mut batch, mut size, mut expected) = (Vec::new(), 0, 0);
        let (mut is_whole, start) = (true, self.position());
        while is_whole && !records.is_empty() {
            let (hash, record) =
                split_record(&mut records).ok_or_else(|| damaged("it ends within an entry".to_owned()))?;
            let entry: Entry =
                codec::decode(record).map_err(|error| damaged(format!("{error}; a later version may read it")))?;
            if entry.position.index == start.index.index() && hash != start.hash {
                return Err(damaged(format!(
                    "at entry {}, it has another history than the log before it",
                    start.index
                )));
            }
            if entry.position.index <= start.index.index() {
                continue;
            }
            let time = entry.command().map(|command| command.proposed_at).unwrap_or_default();
            if point.is_before(Revision::new(entry.position.index), time) {
                is_whole = false;
                break;
            }
            (size, expected) = (size + 1 + tuples_of(&entry), hash);
            is_whole = !self.last_deletion.as_ref().is_some_and(|store| deletes(&entry, store));
            batch.push(entry);
            if size >= BATCH_SIZE {
                self.apply_batch(&std::mem::take(&mut batch), expected)?;
                size = 0;
            }
        }
        self.apply_batch(&batch, expected)?;
        Ok(is_whole)
    }

    fn apply_batch(&mut self, entries: &[Entry], expected: u64) -> Result<(), RestoreError> {
        let first = self.position().index.index() + 1;
        if let Some((missing, _)) = (first..).zip(entries).find(|(index, entry)| entry.position.index != *index) {
            return Err(damaged(format!("entry {missing} is missing")));
        }
        self.applier.apply(entries)?;
        let HistoryPosition { index, hash } = self.position();
        if entries.is_empty() || hash == expected {
            return Ok(());
        }
        Err(damaged(format!("at entry {index}, it gives another state than the cluster had")))
    }

    pub fn into_state(self) -> Result<BackupState, StoreError> {
        BackupState::of(self.state)
    }

    /// Makes the state that of a new cluster of one node. The databases are synced; the names in their directory are not.
    ///
    /// The node gets an id that the old cluster never assigned, as far as the backup knows. Zookies of the old cluster
    /// keep their meaning in the new one, up to the index of the state. Queries about the time from when the backup was
    /// `taken` until now are refused.
    ///
    /// `in_location` are the clusters that have backups in the same location. Those that the state does not descend from, such
    /// as the cluster of an abandoned restore, may have revocations that the state lacks, so all their zookies are refused.
    pub async fn found(
        self,
        lineage: Lineage,
        in_location: BTreeSet<Lineage>,
        taken: Option<TimestampMs>,
        access: InitialAccess,
    ) -> Result<NodeIdentity, RestoreError> {
        let applied = self.applier.state().clone();
        let ancestors = previous_clusters(&*self.state)?;
        let mut previous: Vec<PreviousCluster> = in_location
            .into_iter()
            .filter(|other| *other != self.lineage && ancestors.iter().all(|known| known.lineage != *other))
            .map(|other| PreviousCluster { lineage: other, through: Revision::ZERO })
            .collect();
        previous.extend(ancestors);
        let last = PreviousCluster { lineage: self.lineage, through: applied.revision() };
        let membership = NodeIdentity { lineage, node_id: applied.next_node_id };
        let log = LogStore::open(&log_dir(&self.into)).map_err(ReplicaError::from)?;
        let founding = NewCluster {
            membership,
            address: NodeAddress::default(),
            term: applied.last.map_or(0, |last| last.term),
            previous_clusters: new_cluster::record(previous, last),
            taken,
            kind: FoundingKind::Restore,
            from: self.lineage,
            access,
            abandoned: Vec::new(),
        };
        found(&self.state, &log, applied, &founding).await?;
        self.state.sync()?;
        Ok(membership)
    }
}
