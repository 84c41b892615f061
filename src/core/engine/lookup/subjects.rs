//! The lookup of subjects: lists the objects of a type, or the usersets of a kind, that have a permission on one
//! object.
//!
//! If no wildcard grants it, every subject is returned once, as it is found. If one does, the answer is everyone (`*`)
//! except for the excluded subjects, and also the subjects that are granted it by name. To find out what a wildcard
//! grants, the lookup checks a subject that no tuple names. A *call* (an operand that attributes decide) that holds for
//! such a subject counts as a wildcard.
//!
//! A lookup can continue after any result. Without a wildcard, the position of a result counts the candidates of the walk up
//! to it; that walk is the same at any later time. With one, results are in order of their ids, and the wildcard is last.

use std::mem;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};

use super::budget::LookupMeter;
use super::circuit::{Batch, LookupCircuit, Source};
use super::memory::table_bytes;
use super::scan::CertainUntil;
use super::subject_walk::{Candidate, SubjectWalk};
use super::{BatchContext, LookupBudget, LookupError};
use crate::engine::check::{Residual, ResourceChecks, SubjectChecks, earlier, kind, resource_member};
use crate::engine::plan::{MemberId, Plan, SubjectKind};
use crate::engine::{CheckContext, suspension};
use crate::model::{Decision, ObjectId, ObjectRef, RelationName, SubjectRef, TimestampMs, TypeName};
use crate::store::TupleReader;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubjectQuery {
    pub resource: ObjectRef,
    pub permission: RelationName,
    pub subject_type: TypeName,
    /// Their relation; `None` for the objects themselves.
    pub subject_relation: Option<RelationName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundSubject {
    /// Its id, or the wildcard.
    pub id: ObjectId,
    /// Never a denial.
    pub decision: Decision,
    /// The subjects that the wildcard does not stand for; in order of their ids.
    pub excluded: Vec<ExcludedSubject>,
    /// The position for [`SubjectLookup::after_position`]. `None` in a list with a wildcard, which continues by
    /// [`SubjectLookup::after_id`].
    pub position: Option<u64>,
}

/// A subject that a wildcard does not stand for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExcludedSubject {
    pub id: ObjectId,
    /// The missing parameters that its exclusion depends on; empty if it is excluded in any case.
    pub missing: Vec<String>,
}

/// A lookup under way. Every call must be given the same plan and the same view.
#[derive(Debug)]
pub struct SubjectLookup {
    wanted: MemberId,
    object: ObjectId,
    kind: SubjectKind,
    query: SubjectQuery,
    check_context: CheckContext,
    walk: SubjectWalk,
    /// The time by which the walk chooses its way.
    walked_at: TimestampMs,
    /// The candidates of the walk that an earlier lookup has handled.
    skip: u64,
    /// The id up to which an earlier lookup has returned a list with a wildcard.
    after: Option<ObjectId>,
    /// The id of the last result in a list with a wildcard.
    last: Option<ObjectId>,
    /// The most results of this batch.
    limit: usize,
    collects_exceptions: bool,
    circuit: LookupCircuit,
    spent: LookupMeter,
    met: HashMap<ObjectId, SubjectEvidence>,
    stage: Stage,
    /// The earliest expiration among what the decisions of earlier batches depend on.
    holds_until: Option<TimestampMs>,
}

/// What the walk found out about a subject.
#[derive(Debug, Clone, Default)]
struct SubjectEvidence {
    given: bool,
    taken_away: bool,
    sure: bool,
    /// What a subject that is not sure must have besides, if nothing else is in doubt.
    rest: Option<Arc<Residual>>,
    /// Whether the subject was checked, and returned if it has the permission.
    is_decided: bool,
}

#[derive(Debug)]
enum Stage {
    /// Nothing was checked yet.
    New,
    /// No wildcard grants the permission: each subject is returned as it is found.
    ByName,
    /// A wildcard grants the permission, with this decision: all subjects are gathered before the first is checked.
    Gathering(Decision),
    /// The gathered subjects are checked, the last one first.
    Deciding {
        everyone: Decision,
        left: Vec<ObjectId>,
        excluded: Vec<ExcludedSubject>,
    },
    Done,
}

/// What decides the candidates of one batch.
struct Deciders<'a> {
    checks: ResourceChecks<'a>,
    /// For the circuit.
    source: Source<'a>,
}

impl SubjectLookup {
    pub fn new(
        plan: &Plan,
        query: SubjectQuery,
        check_context: CheckContext,
        bounds: LookupBudget,
    ) -> Result<Self, LookupError> {
        let wanted = resource_member(plan, &query.resource, &query.permission)?;
        let everyone = query.subject(ObjectId::wildcard());
        let kind = kind(plan, &everyone)?;
        let object = query.resource.object_id.clone();
        let walked_at = check_context.now.earliest;
        let walk = SubjectWalk::new(plan, wanted, &object, kind, walked_at);
        let spent = LookupMeter::new(bounds);
        let met = HashMap::new();
        Ok(Self {
            wanted,
            object,
            kind,
            query,
            check_context,
            walk,
            walked_at,
            skip: 0,
            after: None,
            last: None,
            limit: 0,
            collects_exceptions: true,
            circuit: LookupCircuit::new(&bounds),
            spent,
            met,
            stage: Stage::New,
            holds_until: None,
        })
    }

    /// A caller that never reads [`FoundSubject::excluded`] passes false. That field is then incomplete, and the lookup neither
    /// checks the wildcard's exceptions nor fails for their number.
    pub fn collecting_exceptions(self, collects_exceptions: bool) -> Self {
        Self { collects_exceptions, ..self }
    }

    /// Continues after the result with this position, of a lookup that began at `walked_at`.
    pub fn after_position(self, plan: &Plan, walked_at: TimestampMs, position: u64) -> Self {
        let walk = SubjectWalk::new(plan, self.wanted, &self.object, self.kind, walked_at);
        Self { walk, walked_at, skip: position, stage: Stage::ByName, ..self }
    }

    /// Continues after the result with this id, which had no position.
    pub fn after_id(self, id: ObjectId) -> Self {
        let stage = if id.is_wildcard() { Stage::Done } else { Stage::New };
        Self { after: Some(id), stage, ..self }
    }

    /// Takes back the last result of the last batch, which its limit has ended, for a lookup that [continues](Self::continuing) this
    /// one. That lookup decides about the subject again. A wildcard ends the lookup in any case.
    pub fn put_back(&mut self, last: &FoundSubject) {
        match &mut self.stage {
            Stage::ByName => {
                self.met.remove(&last.id);
                self.walk.put_back(last.id.clone());
            }
            Stage::Deciding { left, excluded, .. } => {
                self.met.entry(last.id.clone()).or_default().is_decided = false;
                excluded.pop_if(|excluded| excluded.id == last.id);
                left.push(last.id.clone());
            }
            Stage::New | Stage::Gathering(_) | Stage::Done => {}
        }
    }

    /// Takes over the walk of a lookup that returned an earlier page, instead of repeating it.
    pub fn continuing(self, previous: Self) -> Self {
        if matches!(self.stage, Stage::Done) {
            return self;
        }
        let now = self.check_context.now.at_least(previous.check_context.now);
        let check_context = CheckContext { now, ..self.check_context };
        Self { check_context, skip: self.skip, after: self.after, last: None, spent: self.spent, ..previous }
    }

    /// The next results; an empty list may be followed by more. `None` at the end. After an error there is no more.
    pub fn next_batch(
        &mut self,
        plan: &Plan,
        view: &dyn TupleReader,
        batch_context: &BatchContext,
    ) -> Result<Option<Vec<FoundSubject>>, LookupError> {
        self.next_batch_up_to(plan, view, batch_context, usize::MAX)
    }

    /// The same, with at most `limit` results. What comes after them is not evaluated.
    pub fn next_batch_up_to(
        &mut self,
        plan: &Plan,
        view: &dyn TupleReader,
        batch_context: &BatchContext,
        limit: usize,
    ) -> Result<Option<Vec<FoundSubject>>, LookupError> {
        self.limit = limit.min(self.spent.bounds().batch_results);
        self.spent.begin_batch(batch_context)?;
        self.check_context.now = self.check_context.now.at_least(batch_context.now);
        let check_context = self.check_context.clone();
        let everyone = self.query.subject(ObjectId::wildcard());
        let mut deciders = Deciders {
            checks: ResourceChecks::new(plan, view, self.wanted, &self.object, &check_context),
            source: Source { plan, view, check_context: &check_context, subject: &everyone, kind: self.kind },
        };
        let of_walk = CheckContext { now: self.walked_at.into(), ..check_context.clone() };
        let mut unnamed = SubjectChecks::new(plan, view, &everyone, &of_walk)?;
        let batch = self.batch(plan, view, &mut deciders, &mut unnamed)?;
        self.holds_until = earlier(self.holds_until, deciders.checks.holds_until());
        Ok(batch
            .map(|found| suspension::exclude_from_list(&check_context.suspended, &self.query, found))
            .transpose()?)
    }

    /// The number of objects that the lookup remembers between batches.
    pub fn seen_objects(&self) -> usize {
        self.walk.seen_objects() + self.met.len() + self.circuit.seen_objects()
    }

    /// The memory of those objects.
    pub fn memory_bytes(&self) -> usize {
        let met = table_bytes::<(ObjectId, SubjectEvidence)>(self.met.capacity(), self.met.keys());
        let sorted = match &self.stage {
            Stage::Deciding { left, excluded, .. } => {
                left.capacity() * size_of::<ObjectId>() + excluded.capacity() * size_of::<ExcludedSubject>()
            }
            Stage::New | Stage::ByName | Stage::Gathering(_) | Stage::Done => 0,
        };
        self.walk.memory_bytes() + self.circuit.memory_bytes() + met + sorted
    }

    /// The work so far, in tuples.
    #[cfg(test)]
    pub(super) fn work(&self) -> u64 {
        self.spent.reads() + self.circuit.work()
    }

    /// Differs after each batch that is empty and not the last.
    #[cfg(test)]
    pub(super) fn progress(&self) -> (u64, usize, impl PartialEq + std::fmt::Debug + use<>) {
        (self.work(), self.seen_objects(), mem::discriminant(&self.stage))
    }

    /// Frees what the lookup remembers. The results stay the same: as for a new page, the next batches repeat the walk.
    pub fn forget(&mut self, plan: &Plan) {
        match self.stage {
            Stage::ByName => self.skip = self.skip.max(self.met.len() as u64),
            Stage::Gathering(_) | Stage::Deciding { .. } => {
                self.after = self.last.take().or(self.after.take());
                (self.stage, self.holds_until) = (Stage::New, None);
            }
            Stage::New | Stage::Done => {}
        }
        self.walk = SubjectWalk::new(plan, self.wanted, &self.object, self.kind, self.walked_at);
        self.met = HashMap::new();
        self.circuit = LookupCircuit::new(self.spent.bounds());
        self.spent = LookupMeter::new(*self.spent.bounds());
    }

    /// Whether it is certain that there is no more, without another batch.
    pub fn is_over(&self) -> bool {
        match self.stage {
            Stage::Done => true,
            Stage::ByName => self.walk.is_over(),
            Stage::New | Stage::Gathering(_) | Stage::Deciding { .. } => false,
        }
    }

    /// `unnamed` checks a subject that no tuple names, for the walk.
    fn batch<'a>(
        &mut self,
        plan: &'a Plan,
        view: &dyn TupleReader,
        deciders: &mut Deciders<'_>,
        unnamed: &mut SubjectChecks<'a>,
    ) -> Result<Option<Vec<FoundSubject>>, LookupError> {
        match mem::replace(&mut self.stage, Stage::Done) {
            Stage::New => {
                self.stage = self.begin(deciders)?;
                // Without a wildcard, `begin` read nothing, so the batch goes on.
                let is_spent = self.spent.batch_is_spent(self.seen_objects());
                if is_spent { Ok(Some(Vec::new())) } else { self.batch(plan, view, deciders, unnamed) }
            }
            Stage::ByName => self.by_name(plan, view, deciders, unnamed),
            Stage::Gathering(everyone) => self.gather(plan, view, unnamed, everyone),
            Stage::Deciding { everyone, left, excluded } => self.decide_candidates(deciders, everyone, left, excluded),
            Stage::Done => Ok(None),
        }
    }

    fn begin(&mut self, deciders: &mut Deciders<'_>) -> Result<Stage, LookupError> {
        // A wildcard stands for objects; usersets are returned by name only, as in SpiceDB.
        let asks_for_objects = matches!(self.kind, SubjectKind::Object(_));
        if !(asks_for_objects && self.walk.wildcards_take_part()) {
            return Ok(Stage::ByName);
        }
        match self.decide(deciders, ObjectId::wildcard(), None)? {
            // A list that began with a wildcard keeps its order, even if the wildcard has expired since.
            Decision::Denied if self.after.is_none() => Ok(Stage::ByName),
            everyone @ (Decision::Denied | Decision::Allowed | Decision::Conditional { .. }) => {
                self.walk.find_all_excluded();
                Ok(Stage::Gathering(everyone))
            }
        }
    }

    fn by_name<'a>(
        &mut self,
        plan: &'a Plan,
        view: &dyn TupleReader,
        deciders: &mut Deciders<'_>,
        unnamed: &mut SubjectChecks<'a>,
    ) -> Result<Option<Vec<FoundSubject>>, LookupError> {
        let mut found = Vec::new();
        while !self.spent.batch_is_spent(self.seen_objects()) && found.len() < self.limit {
            let Some(Candidate { object, status }) = self.walk.take() else {
                if self.walk.step(plan, view, unnamed, &mut self.spent)? {
                    continue;
                }
                return Ok((!found.is_empty()).then_some(found));
            };
            // Without a wildcard, a subject must be granted the permission somewhere to have it.
            if !status.given {
                continue;
            }
            self.spent.seen(self.met.len())?;
            if mem::replace(&mut self.met.entry(object.clone()).or_default().is_decided, true) {
                continue;
            }
            let position = self.met.len() as u64;
            if position <= self.skip {
                continue;
            }
            let is_certain = status.certain.at(self.check_context.now.latest);
            let decision = match status.rest.filter(|_| is_certain) {
                None if is_certain => Decision::Allowed,
                rest => self.decide(deciders, object.clone(), rest.as_deref())?,
            };
            if decision != Decision::Denied {
                found.push(FoundSubject { id: object, decision, excluded: Vec::new(), position: Some(position) });
            }
        }
        self.stage = Stage::ByName;
        Ok(Some(found))
    }

    fn gather<'a>(
        &mut self,
        plan: &'a Plan,
        view: &dyn TupleReader,
        unnamed: &mut SubjectChecks<'a>,
        everyone: Decision,
    ) -> Result<Option<Vec<FoundSubject>>, LookupError> {
        while !self.spent.batch_is_spent(self.seen_objects()) {
            let Some(Candidate { object, status }) = self.walk.take() else {
                if self.walk.step(plan, view, unnamed, &mut self.spent)? {
                    continue;
                }
                self.stage = self.deciding_stage(everyone);
                return Ok(Some(Vec::new()));
            };
            self.spent.seen(self.met.len())?;
            let met = self.met.entry(object).or_default();
            met.given |= status.given;
            met.taken_away |= !status.given;
            // A grant that expires is left to a check, since the wildcard's answer is valid only as long as that grant.
            if status.given && status.certain == CertainUntil::ALWAYS {
                met.sure |= status.rest.is_none();
                met.rest = met.rest.take().or(status.rest);
            }
        }
        self.stage = Stage::Gathering(everyone);
        Ok(Some(Vec::new()))
    }

    fn deciding_stage(&self, everyone: Decision) -> Stage {
        let relevant =
            self.met.iter().filter(|(id, met)| self.collects_exceptions || (met.given && !self.was_returned(id)));
        let mut left: Vec<ObjectId> = relevant.map(|(id, _)| id.clone()).collect();
        // Those of earlier pages matter only to the wildcard's exceptions, so only the last page checks them again.
        left.sort_unstable_by(|a, b| (self.was_returned(b), b).cmp(&(self.was_returned(a), a)));
        Stage::Deciding { everyone, left, excluded: Vec::new() }
    }

    /// Whether the subject belongs on an earlier page.
    fn was_returned(&self, id: &ObjectId) -> bool {
        self.after.as_ref().is_some_and(|after| id <= after)
    }

    fn decide_candidates(
        &mut self,
        deciders: &mut Deciders<'_>,
        everyone: Decision,
        mut left: Vec<ObjectId>,
        mut excluded: Vec<ExcludedSubject>,
    ) -> Result<Option<Vec<FoundSubject>>, LookupError> {
        let mut found = Vec::new();
        while !self.spent.batch_is_spent(self.seen_objects()) && found.len() < self.limit {
            if everyone == Decision::Denied || !self.collects_exceptions {
                while left.pop_if(|id| self.was_returned(id)).is_some() {}
            }
            if everyone == Decision::Denied && left.is_empty() {
                return Ok(Some(found));
            }
            let Some(id) = left.pop() else {
                if self.holds_until.is_some_and(|expires_at| expires_at <= self.check_context.now.latest) {
                    // The subjects that the wildcard stands for may have changed since the first of them was checked.
                    self.holds_until = None;
                    self.stage = match self.decide(deciders, ObjectId::wildcard(), None)? {
                        Decision::Denied => Stage::Done,
                        everyone @ (Decision::Allowed | Decision::Conditional { .. }) => self.deciding_stage(everyone),
                    };
                    return Ok(Some(found));
                }
                excluded.sort_unstable_by(|a, b| a.id.cmp(&b.id));
                found.push(FoundSubject { id: ObjectId::wildcard(), decision: everyone, excluded, position: None });
                return Ok(Some(found));
            };
            let SubjectEvidence { given, taken_away, sure, rest, .. } = self.met.get(&id).cloned().unwrap_or_default();
            let decision = if sure { Decision::Allowed } else { self.decide(deciders, id.clone(), rest.as_deref())? };
            if self.collects_exceptions
                && let Some(missing) = exclusion(&everyone, &decision, taken_away)
            {
                let max_excluded = self.spent.bounds().max_excluded;
                if excluded.len() >= max_excluded {
                    return Err(LookupError::ExcludedExceeded { max_excluded });
                }
                excluded.push(ExcludedSubject { id: id.clone(), missing });
            }
            let given = given && decision != Decision::Denied && !self.was_returned(&id);
            if given && !mem::replace(&mut self.met.entry(id.clone()).or_default().is_decided, true) {
                self.last = Some(id.clone());
                found.push(FoundSubject { id, decision, excluded: Vec::new(), position: None });
            }
        }
        self.stage = Stage::Deciding { everyone, left, excluded };
        Ok(Some(found))
    }

    /// Whether a subject has the permission. If a `rest` is given, having all of `rest` suffices.
    fn decide(
        &mut self,
        deciders: &mut Deciders<'_>,
        id: ObjectId,
        rest: Option<&Residual>,
    ) -> Result<Decision, LookupError> {
        let subject = self.query.subject(id);
        let batch = Batch { seen_objects: self.walk.seen_objects() + self.met.len(), spent: &mut self.spent };
        if self.circuit.has_credit()
            && let Some(decision) =
                self.circuit.decide_subject(&deciders.source, (self.wanted, &self.object), &subject, batch)
        {
            self.holds_until = earlier(self.holds_until, self.circuit.holds_until());
            self.spent.read(1)?;
            return Ok(decision);
        }
        let outcome = deciders.checks.decide(&subject, rest, self.spent.budget())?;
        self.circuit.checked(outcome.work());
        // A check that reads nothing is still work.
        self.spent.read(outcome.work().max(1))?;
        Ok(outcome.decision)
    }
}

impl SubjectQuery {
    pub(super) fn subject(&self, object_id: ObjectId) -> SubjectRef {
        let object = ObjectRef { object_type: self.subject_type.clone(), object_id };
        SubjectRef { object, relation: self.subject_relation.clone() }
    }
}

/// Whether a subject has less than everyone has, and which missing parameters that depends on.
///
/// If both are conditional, the conditions are not compared: a subject that is taken away somewhere is reported as
/// excluded, depending on its missing parameters, which is the safe side.
fn exclusion(everyone: &Decision, subject: &Decision, taken_away: bool) -> Option<Vec<String>> {
    match (everyone, subject) {
        (_, Decision::Denied) => Some(Vec::new()),
        (_, Decision::Allowed) => None,
        (Decision::Conditional { missing: shared }, Decision::Conditional { missing }) => {
            let own: Vec<String> = missing.iter().filter(|name| !shared.contains(name)).cloned().collect();
            taken_away.then(|| if own.is_empty() { missing.clone() } else { own })
        }
        (Decision::Allowed | Decision::Denied, Decision::Conditional { missing }) => Some(missing.clone()),
    }
}
