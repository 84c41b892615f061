//! The lookup of resources: lists the objects of a type on which a subject has a permission. A walk over the
//! relationships finds candidates, and a check decides those that are not certain.
//!
//! Each object is returned once. The position of a result counts the candidates of the walk up to it, so continuing
//! after a position repeats the walk, but none of the checks.

use super::budget::LookupMeter;
use super::circuit::{Batch, LookupCircuit, ResourceOutcome, Source};
use super::resource_walk::{Candidate, ResourceWalk, WalkOrder};
use super::scan::CertainUntil;
use super::{BatchContext, LookupBudget, LookupError};
use crate::engine::check::{SubjectChecks, member, subject_kind};
use crate::engine::plan::{MemberId, Plan, SubjectKind};
use crate::engine::{CheckContext, CheckError, suspension};
use crate::model::{Decision, ObjectId, RelationName, SubjectRef, TimestampMs, TypeName};
use crate::store::TupleReader;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceQuery {
    pub resource_type: TypeName,
    pub permission: RelationName,
    pub subject: SubjectRef,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundResource {
    pub id: ObjectId,
    /// Never a denial.
    pub decision: Decision,
    /// The position to continue after.
    pub position: u64,
}

/// A lookup under way. Every call must be given the same plan and the same view.
#[derive(Debug)]
pub struct ResourceLookup {
    wanted: MemberId,
    subject: SubjectRef,
    kind: SubjectKind,
    check_context: CheckContext,
    walk: ResourceWalk,
    circuit: LookupCircuit,
    spent: LookupMeter,
    /// Candidates that an earlier lookup has handled.
    skip: u64,
    position: u64,
    /// The error to return after the results that were found before it.
    failed: Option<LookupError>,
    /// Whether the subject is suspended: then there are no results.
    is_suspended: bool,
}

impl ResourceLookup {
    /// Continues after `position`, which is 0 at first. `walked_at` is the time at which the first page was asked for:
    /// tuples that had expired by then are skipped and not counted.
    pub fn new(
        plan: &Plan,
        query: ResourceQuery,
        check_context: CheckContext,
        walked_at: TimestampMs,
        position: u64,
        bounds: LookupBudget,
    ) -> Result<Self, LookupError> {
        let ResourceQuery { resource_type, permission, subject } = query;
        let wanted = member(plan, &resource_type, &permission)?;
        let kind = kind_of(plan, &subject)?;
        let is_suspended = suspension::since(&check_context.suspended, &subject)?.is_some();
        let walk = ResourceWalk::new(plan, wanted, &subject, kind, (walked_at, WalkOrder::DepthFirst));
        Ok(Self {
            wanted,
            subject,
            kind,
            check_context,
            walk,
            circuit: LookupCircuit::new(&bounds),
            spent: LookupMeter::new(bounds),
            skip: position,
            position: 0,
            failed: None,
            is_suspended,
        })
    }

    /// Chooses the order, which is depth first by default. Positions count in that order. To be called before the first batch.
    pub fn in_order(mut self, plan: &Plan, order: WalkOrder) -> Self {
        if order != self.walk.order() {
            self.walk = ResourceWalk::new(plan, self.wanted, &self.subject, self.kind, (self.walk.walked_at(), order));
        }
        self
    }

    /// Takes back the last result of the last batch, which its limit has ended. The next batch decides about it again.
    pub fn put_back(&mut self, last: &FoundResource) {
        self.position = last.position - 1;
        self.walk.put_back(Candidate { object: last.id.clone(), certain: CertainUntil::NEVER });
    }

    /// Takes over the walk of a lookup that returned an earlier page, instead of repeating it.
    pub fn continuing(self, previous: Self) -> Self {
        let now = self.check_context.now.at_least(previous.check_context.now);
        let check_context = CheckContext { now, ..self.check_context };
        Self { check_context, is_suspended: self.is_suspended, spent: self.spent, skip: self.skip, ..previous }
    }

    /// The next results, at most `limit`; an empty list may be followed by more. `None` at the end. After an error there
    /// is no more.
    pub fn next_batch(
        &mut self,
        plan: &Plan,
        view: &dyn TupleReader,
        batch_context: &BatchContext,
        limit: usize,
    ) -> Result<Option<Vec<FoundResource>>, LookupError> {
        if self.is_suspended {
            return Ok(None);
        }
        if let Some(failed) = self.failed.take() {
            return Err(failed);
        }
        self.spent.begin_batch(batch_context)?;
        self.check_context.now = self.check_context.now.at_least(batch_context.now);
        let mut found = Vec::new();
        match self.fill(plan, view, limit.min(self.spent.bounds().batch_results), &mut found) {
            Ok(more) => Ok((more || !found.is_empty()).then_some(found)),
            Err(error) if found.is_empty() || self.spent.is_brief() => Err(error),
            Err(error) => {
                self.failed = Some(error);
                Ok(Some(found))
            }
        }
    }

    /// Whether the list goes through the objects that are the resource of a relationship, since nothing else leads it. Other
    /// objects may then have the permission too, and cannot be named. Known after the first batch.
    pub fn is_of_known_objects(&self) -> bool {
        self.walk.scans_type()
    }

    /// The number of objects that the lookup remembers between batches.
    pub fn seen_objects(&self) -> usize {
        self.walk.seen_objects() + self.circuit.seen_objects()
    }

    /// The number of candidates that the walk has found.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The memory of the objects that it remembers.
    pub fn memory_bytes(&self) -> usize {
        self.walk.memory_bytes() + self.circuit.memory_bytes()
    }

    /// The work so far, in tuples.
    #[cfg(test)]
    pub(super) fn work(&self) -> u64 {
        self.spent.reads() + self.circuit.work()
    }

    /// Differs after each batch that is not the last.
    #[cfg(test)]
    pub(super) fn progress(&self) -> (u64, usize, u64) {
        (self.work(), self.seen_objects(), self.position)
    }

    /// Frees what the lookup remembers. The results stay the same: as for a new page, the next batches repeat the walk, but
    /// none of the checks.
    pub fn forget(&mut self, plan: &Plan) {
        let way = (self.walk.walked_at(), self.walk.order());
        self.walk = ResourceWalk::new(plan, self.wanted, &self.subject, self.kind, way);
        self.skip = self.skip.max(std::mem::take(&mut self.position));
        self.circuit = LookupCircuit::new(self.spent.bounds());
        self.spent = LookupMeter::new(*self.spent.bounds());
    }

    /// Whether it is certain that there is no more, without another batch.
    pub fn is_over(&self) -> bool {
        self.failed.is_none() && self.walk.is_over()
    }

    /// Adds results until the batch is spent or there are `limit`. False at the end.
    fn fill(
        &mut self,
        plan: &Plan,
        view: &dyn TupleReader,
        limit: usize,
        found: &mut Vec<FoundResource>,
    ) -> Result<bool, LookupError> {
        let Self { wanted, subject, kind, check_context, walk, circuit, spent, skip, position, .. } = self;
        let mut checks = SubjectChecks::new(plan, view, subject, check_context)?;
        walk.examine_calls(plan, (subject, *kind), &mut checks, spent)?;
        let source = Source { plan, view, check_context, subject, kind: *kind };
        // The checks of a batch share their results, so the circuit must not use up a batch in which there are checks.
        let mut uses_circuit = circuit.has_credit();
        while !spent.batch_is_spent(walk.seen_objects() + circuit.seen_objects()) && found.len() < limit {
            let Some(Candidate { object, certain }) = walk.take() else {
                if walk.step(plan, view, spent)? {
                    continue;
                }
                return Ok(false);
            };
            *position += 1;
            if *position <= *skip {
                continue;
            }
            let mut known = certain.at(check_context.now.latest).then_some(Decision::Allowed);
            if known.is_none() && uses_circuit {
                let batch = Batch { spent, seen_objects: walk.seen_objects() };
                match circuit.decide_resource(&source, (*wanted, &object), batch) {
                    ResourceOutcome::Decided(decision) => known = Some(decision),
                    ResourceOutcome::NeedsCheck => {}
                    ResourceOutcome::Interrupted => {
                        *position -= 1;
                        walk.put_back(Candidate { object, certain });
                        return Ok(true);
                    }
                }
            }
            let decision = match known {
                Some(decision) => decision,
                None => {
                    uses_circuit = false;
                    let outcome = checks.decide(*wanted, &object, spent.budget())?;
                    circuit.checked(outcome.work());
                    spent.checked(outcome.work())?;
                    outcome.decision
                }
            };
            match decision {
                Decision::Denied => {}
                Decision::Allowed | Decision::Conditional { .. } => {
                    found.push(FoundResource { id: object, decision, position: *position });
                }
            }
        }
        Ok(true)
    }
}

fn kind_of(plan: &Plan, subject: &SubjectRef) -> Result<SubjectKind, LookupError> {
    subject_kind(plan, subject).map_err(|error| match error {
        CheckError::WildcardSubject { subject } => LookupError::WildcardSubject { subject },
        other => other.into(),
    })
}
