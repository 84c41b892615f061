//! The commands of *jobs*: changes to tuples that take several log entries. A job's net changes are *staged*, where no query
//! sees them, and *published* at its end.

use std::collections::BTreeSet;

use quorate_core::model::{
    Revision, SourceName, StoreId, TimestampMs, TupleFilter, TupleKey, TupleUpdate, TypeRelation,
};
use serde::{Deserialize, Serialize};

use crate::{ChangeSource, CommandBody, Ingest};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJob {
    pub store: StoreId,
    pub change: JobChange,
}

impl From<ChangeJob> for CommandBody {
    fn from(command: ChangeJob) -> Self {
        Self::ChangeJob(Box::new(command))
    }
}

/// Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobChange {
    /// Begin a client's job. Its id is the index of this entry.
    Begin {
        /// The metadata of its writes: a JSON object, or empty.
        metadata_json: String,
    },
    Stage(StageUpdates),
    /// Discard a client's job, unless it has ended.
    Abandon {
        job: u64,
    },
    /// Store rows of a source, as a part of its job.
    Rows {
        ingest: Ingest,
        part: JobPart,
    },
    /// Sweep, retry or remove rows of a source, as a part of its job.
    Source {
        change: ChangeSource,
        part: JobPart,
    },
    Publish(PublishStep),
    /// Discard a client's job that has been idle for too long, or remove what a finished job has left.
    Clear {
        job: u64,
        /// Keys of the job in the key-value table.
        leftovers: Vec<Vec<u8>>,
        /// Whether no others were found.
        last: bool,
    },
    /// Begin a client's job that will read the matches of `filters`, and delete them.
    BeginDeletion {
        metadata_json: String,
        filters: Vec<TupleFilter>,
    },
}

/// The place of a command in its job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobPart {
    /// Whether the job stays open after the command; after a sweep, even if that is complete.
    pub continues: bool,
    pub early: Option<EarlyRevocations>,
}

/// The changes that are written at once, since they can only take access away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyRevocations {
    /// The schema by which the relations were chosen; apply refuses when another is in force.
    pub schema_revision: Option<Revision>,
    /// The relations that never restrict, for deletions.
    pub grants: BTreeSet<TypeRelation>,
    /// The relations that only restrict, for new tuples.
    pub bans: BTreeSet<TypeRelation>,
    /// Whether the changes are later than the job, which may wait for long. Otherwise bans of usersets are staged, and so are the
    /// deletions of a row that also adds something.
    pub is_beside: bool,
}

/// Changes of a client's job, all or nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageUpdates {
    pub job: u64,
    /// The number of the job's earlier calls. A command with a lower number is a repetition.
    pub sequence: u64,
    /// The schema that the updates were validated against, if they were.
    pub schema_revision: Option<Revision>,
    /// No tuple twice.
    pub updates: Vec<TupleUpdate>,
    /// When each update was made in another system, as far as that is known.
    pub times: Vec<Option<TimestampMs>>,
    pub part: JobPart,
    /// Whether the updates are written at once. `sequence` is then ignored: a repetition cannot undo a later write or deletion,
    /// since the job leaves out what those name.
    pub write_now: bool,
}

/// One entry of a publication. Apply has no compiled schema, so the proposer names the changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishStep {
    pub job: u64,
    /// The source whose job it is.
    pub source: Option<SourceName>,
    /// The version of the job that the step was planned for; apply refuses if the job has another.
    pub version: u64,
    /// The tuples whose staged changes are written.
    pub keys: Vec<TupleKey>,
    /// Where the next step begins; `None` after the last one.
    pub next: Option<JobCursor>,
    /// The relations of the gate, if this step opens one.
    pub gated: Vec<TypeRelation>,
}

/// How far a publication has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCursor {
    pub stage: JobStage,
    /// The last change that this stage has written.
    pub after: Option<TupleKey>,
}

impl From<JobStage> for JobCursor {
    fn from(stage: JobStage) -> Self {
        Self { stage, after: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobStage {
    /// Nothing is published yet.
    Ended,
    /// The first pass.
    Deletions,
    /// The second pass is next, and nobody knows yet how it can be cut.
    Restrictions,
    /// The second pass, cut between subjects.
    RestrictionsBySubject,
    /// The second pass, cut anywhere.
    GatedRestrictions,
    /// The third pass.
    Grants,
    /// The schema has changed during the passes, so no order is known to be safe for the rest.
    GatedRest,
}

impl JobStage {
    /// Whether dependent queries must fail while the publication is at this stage.
    pub fn is_gated(self) -> bool {
        matches!(self, Self::GatedRestrictions | Self::GatedRest)
    }
}

/// Why a command is refused because of a job. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobRefusal {
    /// The job never existed, was discarded, or is forgotten.
    Unknown,
    /// The job has ended, or expects another call.
    OutOfOrder { expected: u64 },
    /// The limit on a store's jobs is reached.
    TooMany { limit: u64 },
    /// The job changes too many relations.
    TooManyRelations { limit: u64 },
    /// The command must wait until this job is finished.
    Unfinished { job: u64 },
}
