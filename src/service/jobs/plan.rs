//! Chooses the next step of a job's publication. A job that fits into one entry is one step. A larger one takes the three passes of
//! [`JobOrder`]; its second pass is one step if it fits, else cut between subjects if that is safe, else gated.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_core::model::{ObjectRef, TupleKey, TypeRelation, limits};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{JobOrder, Pass};
use quorate_state_machine::{Job, JobCursor, JobRecords, JobStage, PublishStep, StagedChange};
use quorate_storage::store::StoreError;

/// An amount of changes.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    changes: u64,
    bytes: u64,
}

impl Size {
    fn add(&mut self, change: &StagedChange) {
        self.changes += 1;
        self.bytes += change.tuple.text_bytes() as u64;
    }
}

pub(super) struct Planner<'a> {
    pub(super) records: JobRecords<'a>,
    pub(super) order: &'a JobOrder<'a>,
    /// The most changes of one step.
    pub(super) entry_changes: usize,
}

impl Planner<'_> {
    /// The step of `job` that begins at `cursor`. Passes without changes take no step.
    pub(super) fn step(&self, job: &Job, mut cursor: JobCursor) -> Result<PublishStep, StoreError> {
        let mut gated = Vec::new();
        loop {
            let (pass, then) = match cursor.stage {
                JobStage::Ended if !self.fits(Size { changes: job.changes, bytes: job.bytes }) => {
                    cursor = JobStage::Deletions.into();
                    continue;
                }
                JobStage::Restrictions => {
                    gated = self.unsafe_restrictions()?;
                    let stage =
                        if gated.is_empty() { JobStage::RestrictionsBySubject } else { JobStage::GatedRestrictions };
                    cursor = stage.into();
                    continue;
                }
                JobStage::Deletions => (Some(Pass::Deletions), Some(JobStage::Restrictions)),
                JobStage::RestrictionsBySubject | JobStage::GatedRestrictions => {
                    (Some(Pass::Restrictions), Some(JobStage::Grants))
                }
                JobStage::Ended | JobStage::Grants | JobStage::GatedRest => (None, None),
            };
            let (mut keys, following) = self.take(pass, cursor.after.as_ref())?;
            if let Some(following) = following.as_ref().filter(|_| cursor.stage == JobStage::RestrictionsBySubject)
                && let Some(last) = keys.iter().rposition(|key| key.subject.object != following.subject.object)
                && !Mutant::JobSplitsSubjects.is_on()
            {
                keys.truncate(last + 1);
            }
            let next = match following {
                Some(_) => Some(JobCursor { stage: cursor.stage, after: keys.last().cloned() }),
                None => then.map(JobCursor::from),
            };
            match next {
                Some(next) if keys.is_empty() => cursor = next,
                next => {
                    let (job, source, version) = (job.id, job.source.clone(), job.version);
                    return Ok(PublishStep { job, source, version, keys, next, gated });
                }
            }
        }
    }

    fn fits(&self, Size { changes, bytes }: Size) -> bool {
        changes <= 1 || (changes <= self.entry_changes as u64 && bytes <= limits::IMPORT_ENTRY_BYTES as u64)
    }

    fn pass_of(&self, change: &StagedChange) -> Pass {
        self.order.pass(&change.tuple.key, change.net())
    }

    /// As many changes of a pass, or of all passes, as fit into a step; and the first that does not fit.
    fn take(
        &self,
        pass: Option<Pass>,
        after: Option<&TupleKey>,
    ) -> Result<(Vec<TupleKey>, Option<TupleKey>), StoreError> {
        let (mut keys, mut size, mut following) = (Vec::new(), Size::default(), None);
        self.records.changes(after, &mut |change| {
            if pass.is_none_or(|pass| pass == self.pass_of(&change)) {
                size.add(&change);
                if !self.fits(size) {
                    following = Some(change.tuple.key);
                    return ControlFlow::Break(());
                }
                keys.push(change.tuple.key);
            }
            ControlFlow::Continue(())
        })?;
        Ok((keys, following))
    }

    /// The relations of the second pass if it needs a gate; none if it fits into a step, or can be cut between subjects.
    fn unsafe_restrictions(&self) -> Result<Vec<TypeRelation>, StoreError> {
        let (mut all, mut of_subject) = (Size::default(), Size::default());
        let mut subject: Option<ObjectRef> = None;
        let mut relations = BTreeSet::new();
        let mut can_be_cut = true;
        self.records.changes(None, &mut |change| {
            if self.pass_of(&change) == Pass::Restrictions {
                let key = &change.tuple.key;
                if subject.as_ref() != Some(&key.subject.object) {
                    (subject, of_subject) = (Some(key.subject.object.clone()), Size::default());
                }
                all.add(&change);
                of_subject.add(&change);
                can_be_cut = can_be_cut && self.fits(of_subject) && self.order.is_of_one_subject(key);
                relations.insert(TypeRelation {
                    object_type: key.resource.object_type.clone(),
                    relation: key.relation.clone(),
                });
            }
            ControlFlow::Continue(())
        })?;
        let is_safe = self.fits(all) || can_be_cut || Mutant::JobSplitsSubjects.is_on();
        Ok(if is_safe { Vec::new() } else { relations.into_iter().collect() })
    }
}
