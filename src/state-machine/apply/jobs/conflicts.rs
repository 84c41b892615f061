//! Finds two jobs of clients that would give a state which neither of their orders gives, and discards one of them.
//!
//! Example: Zoe is a banned viewer. One job deletes both tuples, and a later job touches both. The ban is stored, so the later job
//! stages nothing for it. If both jobs were published, Zoe would have the grant without the ban.
//!
//! A job therefore *relies* on the tuples that are stored as it wants them, and on being the only one to give an attribute its
//! value. An earlier job that contradicts this is discarded. If that job is already being published, the later job is discarded.
//!
//! A job that deletes the matches of filters relies on having read them all. Otherwise it could delete the ban that an import has
//! written, and miss the grant that the import writes next. It does not begin while a job with possible matches is being published.

use quorate_core::model::{FilterIndex, StoreId, TupleFilter, TupleKey, TupleUpdate, UpdateKind};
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

/// A client's job that is being published, and may write matches of `filters`.
pub(super) fn publisher_of_matches(jobs: &StoreJobs, filters: &[TupleFilter]) -> Option<u64> {
    let may_have_staged = may_have_staged_matches(filters);
    jobs.open().find(|job| job.source.is_none() && job.is_publishing() && may_have_staged(job)).map(|job| job.id)
}

/// Discards the jobs of clients that may have staged matches of `filters`, and tells the others that they must send none.
pub(super) fn protect_deletion<B: StateBatch>(
    batch: &mut B,
    jobs: &mut StoreJobs,
    context: CommandContext<'_>,
    store: StoreId,
    filters: &[TupleFilter],
) -> Result<(), StoreError> {
    if filters.is_empty() || Mutant::JobUndoesRevocations.is_on() {
        return Ok(());
    }
    let may_have_staged = may_have_staged_matches(filters);
    for earlier in jobs.jobs.iter_mut().filter(|job| job.source.is_none() && job.state == JobState::Staging) {
        let mut all = earlier.relied_filters(batch, store)?;
        all.extend_from_slice(filters);
        if may_have_staged(earlier) || all.len() > Job::DELETION_FILTERS {
            earlier.finish(context, JobState::Discarded);
        } else {
            earlier.note_relied_filters(batch, store, &all)?;
        }
    }
    Ok(())
}

/// Apply must not scan a job, so this compares only the types and relations of its tuples.
fn may_have_staged_matches(filters: &[TupleFilter]) -> impl Fn(&Job) -> bool {
    let without_ids = |filter: &TupleFilter| {
        let mut filter = TupleFilter { resource_id: None, resource_id_prefix: None, traits: None, ..filter.clone() };
        if let Some(subject) = &mut filter.subject {
            subject.subject_id = None;
        }
        filter
    };
    let filters: Vec<TupleFilter> = filters.iter().map(without_ids).collect();
    move |job| {
        let filters = FilterIndex::new(filters.iter().enumerate());
        job.kinds.iter().any(|kind| filters.first_match(&kind.key, &kind.qualifiers).is_some())
    }
}

/// Whether a later job relies on the opposite of one of these updates of `job`.
pub(super) fn contradicts_later_job<'u, B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    job: &Job,
    updates: impl Iterator<Item = &'u TupleUpdate>,
) -> Result<bool, StoreError> {
    if !job.has_superseded {
        return Ok(false);
    }
    let deleted = job.relied_filters(batch, store)?;
    let deleted = FilterIndex::new(deleted.iter().enumerate());
    for TupleUpdate { kind, tuple } in updates {
        let wanted = (*kind != UpdateKind::Delete).then_some(&tuple.qualifiers);
        if wanted.is_some_and(|qualifiers| deleted.first_match(&tuple.key, qualifiers).is_some())
            || (job.is_relied_tuple(batch, store, &tuple.key)? && batch.lookup(store, &tuple.key)?.as_ref() != wanted)
            || (kind.replaces() && job.relied_value(batch, store, &tuple.key)?.is_some_and(|value| value != tuple.key))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
