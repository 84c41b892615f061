//! The commands about sources, and their results. A source is a database or topic whose rows a connector turns into
//! relationships; a row *gives* the relationships that are derived from it.

use std::collections::BTreeSet;

use quorate_core::model::{
    Lineage, Revision, RowName, RowVersion, SourceName, StoreId, TimestampMs, Tuple, TupleKey, TypeRelation,
};
use serde::{Deserialize, Serialize};

use super::{ReconcileReason, SourceCounts, SourceLeaseToken, SourceProgress};
use crate::commands::command::{Outcome, Refusal};
use crate::commands::results::Proposal;

/// New rows of a source, with the relationships that they give, and its new read position. Applied completely or not at
/// all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingest {
    pub store: StoreId,
    pub source: SourceName,
    pub session: SourceLeaseToken,
    /// The schema that the relationships were validated against; `None` where there are none.
    pub schema_revision: Option<Revision>,
    /// The read position before these rows. Apply refuses if another position is stored.
    pub from: Vec<u8>,
    /// The read position after these rows.
    pub to: Vec<u8>,
    /// The changed rows, each at most once.
    pub changes: Vec<RowChange>,
    /// The progress, for people.
    pub progress: Option<SourceProgress>,
    /// All changes of the source up to this version are stored once these are; zero if unknown.
    pub complete_to: u64,
    /// The source repeats nothing below this version; zero if unknown.
    pub settled_below: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChange {
    pub row: RowName,
    pub version: RowVersion,
    pub state: RowUpdate,
    /// Data that the connector keeps with the row.
    pub content: Vec<u8>,
}

/// The relationships that a row gives, and why it gives none or not all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowUpdate {
    /// The row gives these relationships, each at most once.
    Gives(Vec<Tuple>),
    Gone,
    /// The row gives these relationships once a schema accepts them.
    Unaccepted {
        tuples: Vec<Tuple>,
        /// What is wrong with one of them.
        reason: String,
    },
    /// The row waits for another row.
    Waits {
        /// The reason, for people.
        reason: String,
    },
    /// The row cannot be applied.
    Fails {
        /// The reason, for people.
        reason: String,
    },
    /// The row fails, but gives some relationships.
    FailsInPart {
        /// The relationships that it gives, each at most once.
        given: Vec<Tuple>,
        /// Why it gives no more, for people.
        reason: String,
    },
    /// The row gives some relationships now, and others in their place once a schema accepts those.
    UnacceptedInPart {
        /// The relationships that it gives now, each at most once.
        given: Vec<Tuple>,
        /// The relationships that wait for a schema.
        tuples: Vec<Tuple>,
        /// What is wrong with one of them.
        reason: String,
    },
}

impl RowUpdate {
    /// Whether the row gives relationships although it is not applied.
    pub fn is_partial(&self) -> bool {
        matches!(self, Self::FailsInPart { .. } | Self::UnacceptedInPart { .. })
    }

    /// All relationships in it, accepted or not.
    pub fn tuples(&self) -> impl Iterator<Item = &Tuple> {
        let [first, second]: [&[Tuple]; 2] = match self {
            Self::Gives(tuples) | Self::Unaccepted { tuples, .. } | Self::FailsInPart { given: tuples, .. } => {
                [tuples.as_slice(), &[]]
            }
            Self::UnacceptedInPart { given, tuples, .. } => [given.as_slice(), tuples.as_slice()],
            Self::Gone | Self::Waits { .. } | Self::Fails { .. } => [&[], &[]],
        };
        first.iter().chain(second)
    }
}

/// A change to a source that brings no rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSource {
    pub store: StoreId,
    pub source: SourceName,
    pub change: SourceChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceChange {
    /// Add the source if it does not exist; from now on it owns these relations.
    Register {
        /// All relations that the source owns.
        relations: BTreeSet<TypeRelation>,
    },
    /// Make a connector its holder.
    Open(OpenSource),
    /// End the session of the holder.
    Release(SourceLeaseToken),
    /// Begin a reconcile: rows that are not sent again from now on are to be removed.
    BeginReconcile {
        session: SourceLeaseToken,
        /// The new read position, whatever was stored before.
        position: Vec<u8>,
    },
    /// Start removing the rows that were not sent again.
    StartSweep {
        session: SourceLeaseToken,
        /// Refuse if more than this share of the rows would be removed, in hundredths of a percent.
        share: u32,
    },
    /// Allow the sweep of this reconcile to remove any number of rows.
    ConfirmSweep,
    /// Remove some of the rows that were not sent again.
    Sweep(SweepStep),
    /// Try rows again.
    Retry {
        /// The schema that the relationships of the accepted rows were validated against.
        schema_revision: Revision,
        /// The rows whose relationships that schema accepts.
        accepted: Vec<RowName>,
        /// Whether all rows that wait for a schema were validated against that schema.
        all: bool,
        /// Failed rows that the connector should send again.
        handed_back: Vec<RowName>,
    },
    /// Forget versions of deleted rows.
    Forget { rows: Vec<RowName> },
    /// Start removing the source: accept no more rows from it.
    Remove {
        /// Whether the relationships that it gave remain.
        keep: bool,
    },
    /// Remove some of the data of the source, and with the last step the source itself.
    RemoveStep {
        rows: Vec<RowName>,
        /// The source's other keys in the key-value table.
        others: Vec<Vec<u8>>,
        /// Whether this is the last step: nothing else was found.
        last: bool,
    },
    /// Set the maximum silence, whatever the holder chooses; 0 lifts it.
    SetMaxSilence { max_silence_ms: u64 },
    /// The stored position has all changes that the source had at this time, by the cluster's clock.
    Current { session: SourceLeaseToken, time: TimestampMs },
    /// The holder's choice of the maximum silence, or 0 for none. It is in force unless `SetMaxSilence` overrides it.
    ChooseMaxSilence { session: SourceLeaseToken, max_silence_ms: u64 },
    /// End the override, so that the holder's choice is in force.
    ClearMaxSilence,
    /// Like `Current`, but also counts while a reconcile waits, since nothing that it would remove can grant access.
    CurrentInReconcile { session: SourceLeaseToken, time: TimestampMs },
}

/// A connector's request to hold a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSource {
    /// The epoch that the connector saw; apply refuses if the current one differs.
    pub replaces: u64,
    /// The name that the holder chose.
    pub holder: String,
    /// How long the holder may be silent.
    pub hold_ms: u64,
    /// The digest of its mapping.
    pub mapping: Vec<u8>,
    pub lineage: String,
    pub cluster: Lineage,
    /// The relations that its mapping gives.
    pub relations: BTreeSet<TypeRelation>,
}

/// A part of the rows that were not sent again. Apply checks each row, and leaves those that were sent since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepStep {
    pub session: SourceLeaseToken,
    /// The version as of which the rows are gone.
    pub version: u64,
    pub rows: Vec<RowName>,
    /// Relationships that no row gives.
    pub strays: Vec<TupleKey>,
    /// Whether this is the last step: nothing else was found.
    pub last: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceReport {
    pub rows: u64,
    /// The number of ignored rows, whose stored state was newer.
    pub outdated: u64,
    /// The number of relationships removed because no row gives them.
    pub strays: u64,
    /// Whether the command has completed its task: the source was added, reconciled, or removed.
    pub finished: bool,
    pub epoch: u64,
    /// The source's counts after the command.
    pub counts: SourceCounts,
    /// The schema against which all rows that wait for a schema were validated.
    pub validated_by: Option<Revision>,
}

/// Why a command about a source is refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceRefusal {
    Unknown,
    /// Another session holds the source, or the source is being removed.
    Lost(SourceLeaseToken),
    /// Another read position is stored.
    Elsewhere {
        position: Vec<u8>,
        stored_at: Revision,
    },
    /// The source must be reconciled first.
    ReconcileDue {
        reasons: BTreeSet<ReconcileReason>,
    },
    /// The source would exceed a limit.
    Full {
        what: SourceBound,
        limit: u64,
    },
    /// The source does not own a relation that it would write.
    NotOwned {
        relation: TypeRelation,
    },
    OwnedBy {
        relation: TypeRelation,
        source: SourceName,
    },
    /// The limit on sources, in all stores together, is reached.
    TooMany {
        limit: u64,
    },
    /// More rows would be removed than the command allows.
    WouldSweep {
        /// The number of rows that would be removed.
        rows: u64,
        /// The number of all rows.
        of_rows: u64,
    },
    NoReconcile,
    /// The command must wait until this job is finished.
    UnfinishedJob {
        job: u64,
    },
}

/// What a source has a limited number of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceBound {
    /// Rows that wait.
    Parked,
    /// Rows that failed.
    Dead,
    /// Deleted rows whose versions are kept.
    Tombstones,
}

/// Why rows or changes are refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeRefusal {
    /// The source refuses them.
    Source(SourceRefusal),
    /// The active schema is not the one that the relationships were validated against.
    SchemaChanged {
        /// The active schema.
        current: Option<Revision>,
    },
}

impl Proposal for Ingest {
    type Effect = SourceReport;
    type Refusal = ChangeRefusal;

    fn read(outcome: &Outcome) -> Option<Result<SourceReport, ChangeRefusal>> {
        read(outcome)
    }
}

impl Proposal for ChangeSource {
    type Effect = SourceReport;
    type Refusal = ChangeRefusal;

    fn read(outcome: &Outcome) -> Option<Result<SourceReport, ChangeRefusal>> {
        read(outcome)
    }
}

fn read(outcome: &Outcome) -> Option<Result<SourceReport, ChangeRefusal>> {
    match outcome {
        Outcome::SourceChanged(report) | Outcome::SourceStaged(report) => Some(Ok(report.clone())),
        Outcome::Refused(Refusal::Source(refusal)) => Some(Err(ChangeRefusal::Source(refusal.clone()))),
        Outcome::Refused(Refusal::SchemaChanged { current }) => {
            Some(Err(ChangeRefusal::SchemaChanged { current: *current }))
        }
        _ => None,
    }
}
