//! The jobs of each store, and the gates (ranges of unsafe states) that they have left in history. All are in memory, since every
//! query and every write needs them. Those of one store are a record in the key-value table of the default store:
//!
//! ```text
//! J | store       the number of the store has 4 bytes, big-endian
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{Author, JobGate, Revision, SourceName, StoreId, TimestampMs, Tuple, TypeRelation, limits};
use quorate_storage::store::{KeyValues, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::super::command_context::CommandContext;
use crate::{JobCursor, JobStage, codec};

const PREFIX: u8 = b'J';
/// Beyond so many gates of a store, the oldest are merged.
const GATES: usize = 256;
/// Beyond so many finished jobs of a store, the oldest are forgotten early.
const OUTCOMES: usize = 256;

/// Stands for the jobs of a copy's primary: no job begins with the first entry.
const MIRRORED: u64 = 0;

/// Has only the stores with a job or a gate.
pub type JobTable = BTreeMap<StoreId, Arc<StoreJobs>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    Staging,
    Publishing(JobCursor),
    /// With the entry that wrote the last change.
    Published(Revision),
    Discarded,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The index of the entry that began it.
    pub id: u64,
    /// The source whose rows it changes; `None` for the job of a client.
    pub source: Option<SourceName>,
    pub state: JobState,
    /// Rises with each step of the publication, and with each change of the schema meanwhile.
    pub version: u64,
    pub author: Author,
    pub metadata_json: String,
    pub began_at: TimestampMs,
    /// The last call of its client, or when it was finished.
    pub heard_at: TimestampMs,
    /// The number of its client's calls.
    pub calls: u64,
    /// Whether the connector of its source has more to send, or the source's removal has.
    pub awaits_rows: bool,
    /// Whether a retry of its source's rows has more to apply.
    pub awaits_retry: bool,
    /// The version up to which its source is complete without the job; 0 if the job is part of a reconcile.
    pub complete_before: u64,
    /// The number of staged changes.
    pub changes: u64,
    /// The text of their tuples.
    pub bytes: u64,
    /// By how many tuples they will make the store larger.
    pub growth: i64,
    /// The number of changes that are written.
    pub published: u64,
    /// The relations in which it has staged changes.
    pub relations: BTreeSet<TypeRelation>,
    /// One tuple of each kind that it has staged, without ids, for the search for orphans.
    pub kinds: Vec<Tuple>,
    /// Whether it has staged the value of an attribute that has one.
    pub has_values: bool,
    /// Whether a deletion by filter has cancelled changes.
    pub has_cancellations: bool,
    /// Whether others have named tuples that it must leave out, or must not change.
    pub has_superseded: bool,
}

impl Job {
    /// The most filters whose matches one job deletes, and that an earlier job remembers.
    pub const DELETION_FILTERS: usize = 10_000;

    pub(in crate::apply) fn new(
        context: CommandContext<'_>,
        source: Option<SourceName>,
        metadata_json: String,
    ) -> Self {
        Self {
            id: context.at.index(),
            source,
            state: JobState::Staging,
            version: 0,
            author: context.author.cloned().unwrap_or_default(),
            metadata_json,
            began_at: context.now,
            heard_at: context.now,
            calls: 0,
            awaits_rows: false,
            awaits_retry: false,
            complete_before: 0,
            changes: 0,
            bytes: 0,
            growth: 0,
            published: 0,
            relations: BTreeSet::new(),
            kinds: Vec::new(),
            has_values: false,
            has_cancellations: false,
            has_superseded: false,
        }
    }

    /// Whether it is being staged or published.
    pub fn is_open(&self) -> bool {
        matches!(self.state, JobState::Staging | JobState::Publishing(_))
    }

    pub fn is_publishing(&self) -> bool {
        matches!(self.state, JobState::Publishing(_))
    }

    /// Whether it is finished, and still has keys in the key-value table.
    pub fn has_leftovers(&self) -> bool {
        !self.is_open() && (self.changes > 0 || self.has_values || self.has_cancellations || self.has_superseded)
    }

    /// Whether it is a client's job that is due to be discarded, or forgotten. A time in the future is from before a repair of
    /// the log's time.
    pub fn is_overdue(&self, now: TimestampMs) -> bool {
        let idle = now.0.abs_diff(self.heard_at.0);
        self.source.is_none()
            && match self.state {
                JobState::Staging => idle >= limits::JOB_IDLE_MS,
                JobState::Publishing(_) => false,
                JobState::Published(_) | JobState::Discarded => idle >= limits::JOB_OUTCOME_MS,
            }
    }

    /// Ends the staging. A job without net changes is published by that.
    pub(in crate::apply) fn end(&mut self, context: CommandContext<'_>) {
        if self.changes == 0 {
            self.finish(context, JobState::Published(context.at));
        } else {
            self.state = JobState::Publishing(JobStage::Ended.into());
        }
    }

    pub(in crate::apply) fn finish(&mut self, context: CommandContext<'_>, state: JobState) {
        (self.state, self.heard_at, self.growth) = (state, context.now, 0);
        (self.relations, self.kinds, self.metadata_json) = Default::default();
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoreJobs {
    /// The oldest first.
    pub jobs: Vec<Job>,
    /// The oldest first.
    pub gates: Vec<JobGate>,
    /// No gate covers this state or a later one.
    safe_from: Revision,
}

impl StoreJobs {
    /// Reads the record of `store` from disk.
    pub fn read(key_values: &dyn KeyValues, store: StoreId) -> Result<Option<Self>, StoreError> {
        let record = key_values.stored_value(StoreId::DEFAULT, &key(store))?;
        record.map(|record| Ok(decode(&record)?.1)).transpose()
    }

    pub fn find(&self, id: u64) -> Option<&Job> {
        self.jobs.iter().find(|job| job.id == id)
    }

    /// The jobs that are being staged or published.
    pub fn open(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().filter(|job| job.is_open())
    }

    /// The open job of a source, which has at most one.
    pub fn of_source(&self, source: &SourceName) -> Option<&Job> {
        self.open().find(|job| job.source.as_ref() == Some(source))
    }

    /// At least the gates that cover the state at `revision`; none, at no cost, for a state after the last one.
    pub fn gates_since(&self, revision: Revision) -> &[JobGate] {
        if revision >= self.safe_from { &[] } else { &self.gates }
    }

    /// Whether the gate of a job lasts.
    pub fn is_gated(&self, job: u64) -> bool {
        self.gates.iter().any(|gate| gate.job == job && gate.until.is_none())
    }

    /// Ends the gate of a job, if one lasts: the state at `at` is safe.
    pub(super) fn end_gate(&mut self, job: u64, at: Revision) {
        for gate in self.gates.iter_mut().filter(|gate| gate.job == job) {
            gate.until.get_or_insert(at);
        }
    }

    pub(super) fn put(&mut self, job: Job) {
        match self.jobs.iter_mut().find(|known| known.id == job.id) {
            Some(known) => *known = job,
            None => self.jobs.push(job),
        }
    }

    /// Forgets what nobody asks for, and bounds the rest.
    fn trim(&mut self, now: TimestampMs) {
        let is_outcome = |job: &Job| !job.is_open() && !job.has_leftovers();
        self.jobs.retain(|job| !is_outcome(job) || (job.source.is_none() && !job.is_overdue(now)));
        if self.jobs.iter().filter(|job| is_outcome(job)).count() > OUTCOMES
            && let Some(oldest) = self.jobs.iter().position(is_outcome)
        {
            self.jobs.remove(oldest);
        }
        let mut ended = (0..self.gates.len()).filter(|at| self.gates[*at].until.is_some());
        if self.gates.len() > GATES
            && let (Some(first), Some(second)) = (ended.next(), ended.next())
        {
            let JobGate { relations, until, .. } = self.gates.remove(second);
            let merged = &mut self.gates[first];
            merged.until = merged.until.max(until);
            merged.relations =
                merged.relations.drain(..).chain(relations).collect::<BTreeSet<_>>().into_iter().collect();
        }
        let ends = self.gates.iter().map(|gate| gate.until.unwrap_or(Revision::new(u64::MAX)));
        self.safe_from = ends.max().unwrap_or_default();
    }
}

fn key(store: StoreId) -> Vec<u8> {
    [&[PREFIX], &store.get().to_be_bytes()[..]].concat()
}

fn decode(record: &[u8]) -> Result<(StoreId, StoreJobs), StoreError> {
    codec::decode_large(record).map_err(|error| StoreError::Corrupt { location: "jobs", what: error.to_string() })
}

pub(in crate::apply) fn read(store: &(impl StateStore + ?Sized)) -> Result<JobTable, StoreError> {
    let mut records = Vec::new();
    store.kept(StoreId::DEFAULT, &[PREFIX], &[PREFIX + 1], &mut |_, value| {
        records.push(decode(value));
        ControlFlow::Continue(())
    })?;
    records.into_iter().map(|record| record.map(|(store, jobs)| (store, Arc::new(jobs)))).collect()
}

/// Changes the jobs of a store, and writes them if that made a difference.
pub(super) fn update<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    change: impl FnOnce(&mut B, &mut StoreJobs) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let before = table.get(&store).cloned().unwrap_or_default();
    let mut jobs = StoreJobs::clone(&before);
    change(batch, &mut jobs)?;
    jobs.trim(context.now);
    if jobs == *before {
        return Ok(());
    }
    if jobs == StoreJobs::default() {
        Arc::make_mut(table).remove(&store);
        return batch.put_value(StoreId::DEFAULT, &key(store), None);
    }
    batch.put_value(StoreId::DEFAULT, &key(store), Some(&codec::encode(&(store, &jobs))))?;
    Arc::make_mut(table).insert(store, Arc::new(jobs));
    Ok(())
}

/// Discards the unfinished jobs of clients in a store that is about to be emptied and filled from a primary.
pub(in crate::apply) fn discard_before_fill<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
) -> Result<(), StoreError> {
    update(batch, table, context, store, |_, jobs| {
        for mut job in jobs.open().filter(|job| job.source.is_none()).cloned().collect::<Vec<_>>() {
            jobs.end_gate(job.id, context.at);
            job.finish(context, JobState::Discarded);
            jobs.put(job);
        }
        Ok(())
    })
}

/// Adds a job, or replaces its record.
pub(in crate::apply) fn save<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    job: Job,
) -> Result<(), StoreError> {
    update(batch, table, context, store, |_, jobs| {
        jobs.put(job);
        Ok(())
    })
}

/// Gives a copy of another store the gate that its primary has after this entry; without `relations`, none.
pub(in crate::apply) fn mirror_gate<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    relations: &[TypeRelation],
) -> Result<(), StoreError> {
    let lasting =
        table.get(&store).and_then(|jobs| jobs.gates.iter().find(|it| it.job == MIRRORED && it.until.is_none()));
    if lasting.map_or(&[][..], |gate| &gate.relations) == relations {
        return Ok(());
    }
    update(batch, table, context, store, |_, jobs| {
        jobs.end_gate(MIRRORED, context.at);
        if !relations.is_empty() {
            jobs.gates.push(JobGate { job: MIRRORED, relations: relations.to_vec(), from: context.at, until: None });
        }
        Ok(())
    })
}

/// Removes the jobs of a store that is being deleted. Its gates stay with its history, from which it can be restored.
pub(in crate::apply) fn forget<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
) -> Result<(), StoreError> {
    update(batch, table, context, store, |_, jobs| {
        for job in std::mem::take(&mut jobs.jobs) {
            jobs.end_gate(job.id, context.at);
        }
        jobs.end_gate(MIRRORED, context.at);
        Ok(())
    })
}
