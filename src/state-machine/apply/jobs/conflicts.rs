//! Finds two jobs of clients that would give a state which neither of their orders gives, and discards one of them.
//!
//! Example: Zoe is a banned viewer. One job deletes both tuples, and a later job touches both. The ban is stored, so the later job
//! stages nothing for it. If both jobs were published, Zoe would have the grant without the ban.
//!
//! A job therefore *relies* on the tuples that are stored as it wants them, and on being the only one to give an attribute its
//! value. An earlier job that contradicts this is discarded. If that job is already being published, the later job is discarded.

use quorate_core::model::{StoreId, TupleKey, TupleUpdate, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::{Job, JobState, StoreJobs};

/// What one call of a job relies on.
#[derive(Default)]
pub(super) struct Reliance<'a> {
    /// The tuples that are stored as the job wants them.
    pub(super) unchanged: Vec<&'a TupleKey>,
    /// The job's values of attributes that have one value.
    pub(super) values: Vec<&'a TupleKey>,
}

impl Reliance<'_> {
    /// Discards the jobs that have staged the opposite, or else `job`. Tells the other earlier jobs what they must not send.
    pub(super) fn protect<B: StateBatch>(
        &self,
        batch: &mut B,
        jobs: &mut StoreJobs,
        context: CommandContext<'_>,
        (store, job): (StoreId, &mut Job),
    ) -> Result<(), StoreError> {
        if Mutant::JobUndoesRevocations.is_on() {
            return Ok(());
        }
        for earlier in &mut jobs.jobs {
            if earlier.id >= job.id || !earlier.is_open() || earlier.source.is_some() {
                continue;
            }
            match (self.is_contradicted_by(batch, store, earlier)?, earlier.is_publishing()) {
                (true, true) => {
                    job.finish(context, JobState::Discarded);
                    break;
                }
                (true, false) => earlier.finish(context, JobState::Discarded),
                (false, true) => {}
                (false, false) => {
                    self.unchanged.iter().try_for_each(|key| earlier.note_relied_tuple(batch, store, key))?;
                    self.values.iter().try_for_each(|key| earlier.note_relied_value(batch, store, key))?;
                }
            }
        }
        Ok(())
    }

    fn is_contradicted_by<B: StateBatch>(&self, batch: &mut B, store: StoreId, job: &Job) -> Result<bool, StoreError> {
        for key in &self.unchanged {
            if job.staged(batch, store, key)?.is_some() {
                return Ok(true);
            }
        }
        for key in &self.values {
            if job.staged_value(batch, store, key)?.is_some_and(|value| value != **key) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a later job relies on the opposite of an update of `job`.
pub(super) fn contradicts_later_job<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    job: &Job,
    TupleUpdate { kind, tuple }: &TupleUpdate,
) -> Result<bool, StoreError> {
    let wanted = (*kind != UpdateKind::Delete).then_some(&tuple.qualifiers);
    if job.is_relied_tuple(batch, store, &tuple.key)? && batch.lookup(store, &tuple.key)?.as_ref() != wanted {
        return Ok(true);
    }
    Ok(kind.replaces() && job.relied_value(batch, store, &tuple.key)?.is_some_and(|value| value != tuple.key))
}
