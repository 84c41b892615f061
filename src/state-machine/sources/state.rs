//! The stored state of a source (a database or topic that a connector reads), such as its lease, read position and row
//! counts, but not its rows. The source's health and a summary of all sources, for operators, are computed from that
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use quorate_core::model::{Lineage, Revision, RowName, SourceFindings, SourceName, StoreId, TimestampMs, TypeRelation};
use quorate_storage::store::{KeyValues, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::super::codec;
use super::keys::SourceKey;
use super::{Row, RowState, keys};
use crate::{SourceTable, StoreStatus};

/// A relation that a source owns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedRelation {
    pub relation: TypeRelation,
    /// The entry since which the source owns it. Relationships written before are not the source's.
    pub since: Revision,
    /// Whether a reconcile has removed the relationships written before.
    pub reconciled: bool,
    /// Whether the source gives up the relation when the next reconcile ends.
    pub leaving: bool,
}

/// Why a source must be reconciled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReconcileReason {
    /// The source was never read.
    New,
    /// Its mapping or its relations have changed.
    MappingChanged,
    /// The connector reads from another origin than before, whose versions cannot be compared with the previous ones.
    SourceChanged,
    /// The cluster may lack data that the source does not send again.
    ClusterRestored,
}

/// Proves that a holder still holds its source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceLeaseToken {
    /// Increases whenever a connector opens the source.
    pub epoch: u64,
    /// The name that the holder chose.
    pub holder: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceProgress {
    pub position: String,
    /// When the source committed what was read last.
    pub committed_at: Option<TimestampMs>,
    /// The size of the unread part of its log.
    pub behind: u64,
    /// The problem that stops the connector; empty if there is none.
    pub trouble: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No reconcile is due.
    Idle,
    /// A reconcile must begin.
    Due,
    /// Rows are sent again.
    Sending,
    /// Rows that were not sent again are removed.
    Sweeping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceCounts {
    pub applied: u64,
    /// Rows that wait for a schema.
    pub unaccepted: u64,
    /// Rows that wait for another row.
    pub waiting: u64,
    pub failed: u64,
    /// Failed rows that the connector should send again.
    pub retried: u64,
    /// Deleted rows whose versions are kept.
    pub gone: u64,
    /// Rows that were not sent since the reconcile began, without deleted ones.
    pub unsent: u64,
    /// Relationships that several rows give.
    pub shared: u64,
}

impl SourceCounts {
    /// The number of rows that exist in the source.
    pub fn rows(&self) -> u64 {
        self.applied.saturating_add(self.unapplied())
    }

    /// The number of existing rows that are not applied.
    pub fn unapplied(&self) -> u64 {
        [self.unaccepted, self.waiting, self.failed, self.retried].into_iter().fold(0, u64::saturating_add)
    }

    /// The count that includes rows in this state.
    pub(crate) fn of(&mut self, state: &RowState) -> &mut u64 {
        match state {
            RowState::Applied(_) => &mut self.applied,
            RowState::Unaccepted { .. } => &mut self.unaccepted,
            RowState::Waits { .. } => &mut self.waiting,
            RowState::Failed { .. } => &mut self.failed,
            RowState::Retried { .. } => &mut self.retried,
            RowState::Gone { .. } => &mut self.gone,
        }
    }
}

/// The stored state of a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceState {
    /// The number in the source's keys in the key-value table: the index of the entry that registered the source.
    pub number: u64,
    /// The relations that it owns, sorted.
    pub relations: Vec<OwnedRelation>,
    /// `None` unless the source is being removed. Then `Some(true)` keeps its relationships, and `Some(false)` deletes them.
    pub removal_keeps_relationships: Option<bool>,
    pub session: SourceLeaseToken,
    /// How long a holder may be silent.
    pub hold_ms: u64,
    /// When the session expires, by the cluster's time.
    pub lapses_at: TimestampMs,
    /// When the holder was last heard from.
    pub heard_at: TimestampMs,
    /// The digest of the mapping that gave its relationships.
    pub mapping: Vec<u8>,
    /// Identifies the database or topics that the connector reads. Row versions are comparable only within one lineage.
    pub source_lineage: String,
    /// The lineage of the cluster that it was last opened in.
    pub cluster_lineage: Lineage,
    pub position: Vec<u8>,
    /// The entry that stored the position.
    pub stored_at: Revision,
    /// The version up to which all changes are stored, and the entry since which that is so.
    pub complete_to: (u64, Revision),
    /// The source repeats nothing below this version.
    pub settled_below: u64,
    /// The last report of its connector.
    pub progress: SourceProgress,
    /// The number of reconciles that have begun.
    pub round: u64,
    /// Versions of rows that were sent before this round cannot be compared.
    pub comparable_since: u64,
    pub phase: Phase,
    pub reasons: BTreeSet<ReconcileReason>,
    /// Whether the reconcile may remove any number of rows.
    pub confirmed: bool,
    pub counts: SourceCounts,
    /// The schema against which all rows that wait for a schema were validated.
    pub validated_by: Option<Revision>,
}

impl SourceState {
    /// A new source, registered by the entry at `at`.
    pub fn new(at: Revision) -> Self {
        Self {
            number: at.index(),
            relations: Vec::new(),
            removal_keeps_relationships: None,
            session: SourceLeaseToken::default(),
            hold_ms: 0,
            lapses_at: TimestampMs(0),
            heard_at: TimestampMs(0),
            mapping: Vec::new(),
            source_lineage: String::new(),
            cluster_lineage: Lineage::NONE,
            position: Vec::new(),
            stored_at: at,
            complete_to: (0, at),
            settled_below: 0,
            progress: SourceProgress::default(),
            round: 0,
            comparable_since: 0,
            phase: Phase::Due,
            reasons: BTreeSet::from([ReconcileReason::New]),
            confirmed: false,
            counts: SourceCounts::default(),
            validated_by: None,
        }
    }

    /// Encodes the state for the key-value table.
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes the result of [`SourceState::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        codec::decode(bytes).map_err(|error| StoreError::Corrupt { location: "sources", what: error.to_string() })
    }

    /// Whether no older state of this row can arrive any more, so that its version need not be kept.
    pub fn is_settled(&self, row: &Row) -> bool {
        row.version.number < self.settled_below || row.round < self.comparable_since
    }

    pub fn owned(&self, object_type: &str, relation: &str) -> Option<&OwnedRelation> {
        let index = |owned: &OwnedRelation| {
            let TypeRelation { object_type: of, relation: name } = &owned.relation;
            (of.as_str(), name.as_str()).cmp(&(object_type, relation))
        };
        self.relations.binary_search_by(index).ok().map(|at| &self.relations[at])
    }
}

/// Finds the source of this name.
pub fn find_source(
    key_values: &dyn KeyValues,
    store: StoreId,
    name: &SourceName,
) -> Result<Option<SourceState>, StoreError> {
    key_values.stored_value(store, &SourceKey::Source(name).key())?.map(|bytes| SourceState::decode(&bytes)).transpose()
}

/// Returns the sources of a store, sorted by name.
pub fn sources(key_values: &dyn KeyValues, store: StoreId) -> Result<Vec<(SourceName, SourceState)>, StoreError> {
    let (from, until) = keys::of_sources();
    let mut found = Vec::new();
    key_values.kept(store, &from, &until, &mut |key, value| {
        found.push((key[1..].to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    let corrupt = |what: String| StoreError::Corrupt { location: "sources", what };
    let read = |(name, value): (Vec<u8>, Vec<u8>)| {
        let name = std::str::from_utf8(&name).map_err(|error| corrupt(error.to_string()))?;
        let name = SourceName::new(name).map_err(|error| corrupt(error.to_string()))?;
        Ok((name, SourceState::decode(&value)?))
    };
    found.into_iter().map(read).collect()
}

/// Returns at most `max_count` rows that were deleted at `since` or later, the oldest deletions first.
pub fn tombstones(
    source_rows: keys::SourceRows<'_>,
    since: TimestampMs,
    max_count: usize,
) -> Result<Vec<RowName>, StoreError> {
    keys::deleted_since(source_rows, since, max_count)
}

// The status of a source, for operators.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SourceHealth {
    /// A connector holds the source and reports no problem.
    Held,
    /// Nobody holds the source: the last connector released it.
    Released,
    /// The last connector ended without releasing the source.
    Silent,
    /// The last connector reported a problem that stops it.
    Troubled,
}

impl SourceHealth {
    pub const ALL: [Self; 4] = [Self::Held, Self::Released, Self::Silent, Self::Troubled];

    pub fn name(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Released => "released",
            Self::Silent => "silent",
            Self::Troubled => "troubled",
        }
    }
}

impl SourceState {
    /// What the connector found out about the source.
    pub fn findings(&self) -> SourceFindings {
        let found = SourceFindings::of(&self.position);
        let asks = self.phase == Phase::Sending && !self.confirmed;
        SourceFindings { unconfirmed: if asks { found.unconfirmed } else { 0 }, ..found }
    }

    /// Whether a connector holds the source at this time.
    pub fn is_held(&self, now: TimestampMs) -> bool {
        self.lapses_at > now
    }

    /// The status at this time.
    pub fn health(&self, now: TimestampMs) -> SourceHealth {
        if !self.progress.trouble.is_empty() {
            SourceHealth::Troubled
        } else if self.is_held(now) {
            SourceHealth::Held
        } else if self.session.holder.is_empty() {
            SourceHealth::Released
        } else {
            SourceHealth::Silent
        }
    }
}

/// The sources of all stores together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceSummary {
    /// The number of sources by status.
    pub health: BTreeMap<SourceHealth, u64>,
    /// What the connectors found, added up; `compared_at` is that of the source that was not compared for the longest time.
    pub findings: SourceFindings,
    /// The number of sources that have exceeded their maximum silence.
    pub unavailable: u64,
    /// The number of sources that have been silent for over a third of their maximum silence, or have exceeded it.
    pub overdue: u64,
    /// The number of rows that cannot be applied.
    pub failed_rows: u64,
}

impl SourceSummary {
    fn add(&mut self, state: &SourceState, now: TimestampMs) {
        *self.health.entry(state.health(now)).or_default() += 1;
        self.failed_rows = self.failed_rows.saturating_add(state.counts.failed).saturating_add(state.counts.unaccepted);
        let SourceFindings { compared_at, compared_rows, differences, unconfirmed, incomplete } = state.findings();
        let all = &mut self.findings;
        let times = [all.compared_at, compared_at].into_iter().filter(|at| *at > 0);
        all.compared_at = times.min().unwrap_or_default();
        all.compared_rows = all.compared_rows.saturating_add(compared_rows);
        all.differences = all.differences.saturating_add(differences);
        all.unconfirmed = all.unconfirmed.saturating_add(unconfirmed);
        all.incomplete |= incomplete;
    }

    pub fn read(store: &dyn StateStore, now: TimestampMs) -> Result<Self, StoreError> {
        let table = SourceTable::read(store)?;
        let mut found = Self::default();
        for (of, source) in table.sources() {
            // Nothing depends on the sources of a sealed store.
            if StoreStatus::read(store, of)?.state.decides()
                && let Some(state) = find_source(store, of, &source)?
            {
                found.add(&state, now);
                let mut limits = table.silences.get(&of).into_iter().flat_map(|limits| limits.iter());
                if let Some(limit) = limits.find(|limit| limit.source == source) {
                    found.unavailable += u64::from(limit.is_exceeded(now));
                    found.overdue += u64::from(now.0.saturating_sub(limit.counted_from.0) > limit.max_silence_ms / 3);
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::Revision;

    use super::*;
    use crate::SourceLeaseToken;

    #[test]
    fn source_health_distinguishes_a_silent_connector_from_a_released_source() {
        let mut state = SourceState::new(Revision::new(1));
        let health = |state: &SourceState| state.health(TimestampMs(1_000));
        assert_eq!(health(&state), SourceHealth::Released, "nobody ever held it");
        state.session = SourceLeaseToken { epoch: 1, holder: "one".into() };
        state.lapses_at = TimestampMs(1_001);
        assert_eq!(health(&state), SourceHealth::Held);
        state.lapses_at = TimestampMs(1_000);
        assert_eq!(health(&state), SourceHealth::Silent);
        state.progress.trouble = "no connection".into();
        assert_eq!(health(&state), SourceHealth::Troubled);

        let mut all = SourceSummary::default();
        state.phase = Phase::Sending;
        for (compared_at, unconfirmed) in [(0, 1), (70, 0), (50, 2)] {
            let findings = SourceFindings { compared_at, unconfirmed, ..SourceFindings::default() };
            state.position = findings.within(b"{}".to_vec());
            all.add(&state, TimestampMs(1_000));
        }
        assert_eq!((all.findings.compared_at, all.findings.unconfirmed), (50, 3), "the oldest one, and all that wait");
        assert_eq!(all.health, BTreeMap::from([(SourceHealth::Troubled, 3)]));
    }
}
