//! Decides the candidates of a lookup without a check of each, once those checks have become expensive.
//!
//! Example: with `view = viewer & org->member` and 2,500 teams, the check of each viewer reads all teams of the organization. A
//! *circuit* reads them once. It has a *gate* for each relation, permission and operator that the answer depends on, and it knows at
//! which gates a tuple names each subject. A viewer then costs only the few gates above that viewer's teams.
//!
//! [`draft`] reads the gates from the view, [`layout`] orders and evaluates them, and [`subjects`] evaluates them for one subject
//! after another. A lookup of resources has one subject, so it only keeps the value of each gate.
//!
//! Invariants:
//! - If both a circuit and a check decide, their decisions are the same. A circuit has no limit on depth. It leaves to a check what
//!   depends on a failing caveat, on an exclusion in a cycle with itself, or on a time that is too near an expiration.
//! - Checks pay for the circuit: it does at most half of the work that expensive checks have done, or would have done. So a short
//!   list or a first page builds no circuit, or a small part of one.
//! - A circuit never fails a lookup. If it cannot be read, or becomes too large, the checks go on alone.

mod draft;
mod layout;
mod subjects;
mod value;

pub(super) use draft::Source;
use draft::{Draft, Findings};
use layout::Circuit;
use subjects::SubjectCircuit;

use super::budget::{LookupBudget, LookupMeter};
use crate::engine::check::QualifierEvaluator;
use crate::engine::plan::MemberId;
use crate::model::{Decision, ObjectId, SubjectRef, TimestampMs};
use crate::mutant::Mutant;

/// A check that reads at most this many tuples earns no credit: a circuit would not be cheaper.
const CHEAP_CHECK: u64 = 16;
/// Steps from gate to gate that cost about as much as one tuple.
const STEPS_PER_READ: u64 = 8;

/// The circuit of one lookup, and the work that checks have paid for.
#[derive(Debug)]
pub(super) struct LookupCircuit {
    /// The work that the circuit may still do, in tuples.
    credit: i64,
    /// The work that it has done.
    work: u64,
    /// The number of checks, and the credit that they gave.
    checks: u64,
    paid: u64,
    is_abandoned: bool,
    /// Most lookups never have one.
    state: Option<Box<State>>,
}

#[derive(Debug, Default)]
struct State {
    findings: Findings,
    draft: Option<Draft>,
    subjects: Option<SubjectCircuit>,
}

/// The limits of the batch in which a circuit works.
pub(super) struct Batch<'b> {
    pub(super) spent: &'b mut LookupMeter,
    /// The objects that the lookup remembers beside the circuit.
    pub(super) seen_objects: usize,
}

/// What a circuit says about a candidate of a lookup of resources.
pub(super) enum ResourceOutcome {
    Decided(Decision),
    /// More work on the circuit would not decide this candidate.
    NeedsCheck,
    /// The circuit has worked in this batch, and had to stop. The next batch takes the candidate again.
    Interrupted,
}

impl LookupCircuit {
    pub(super) fn new(bounds: &LookupBudget) -> Self {
        Self { credit: bounds.circuit_credit, work: 0, checks: 0, paid: 0, is_abandoned: false, state: None }
    }

    /// Earns credit for a candidate that a check has decided with this much work.
    pub(super) fn checked(&mut self, work: u64) {
        let payment = work.saturating_sub(CHEAP_CHECK) / 2;
        self.credit = self.credit.saturating_add_unsigned(payment);
        (self.checks, self.paid) = (self.checks + 1, self.paid + payment);
    }

    /// Whether the circuit may do more work. If not, checks decide the candidates.
    pub(super) fn has_credit(&self) -> bool {
        self.credit >= 0 && !self.is_abandoned
    }

    /// Whether the subject of `source` has `member` of `object`.
    pub(super) fn decide_resource(
        &mut self,
        source: &Source<'_>,
        (member, object): (MemberId, &ObjectId),
        mut batch: Batch<'_>,
    ) -> ResourceOutcome {
        let root = (member, object.clone());
        while let Some(State { findings, draft, .. }) = self.current(source, &batch) {
            if let Some(value) = findings.known.get(&root) {
                return match findings.missing.decision(*value) {
                    Some(decision) => ResourceOutcome::Decided(decision),
                    None if draft.is_some() && Mutant::CircuitWaitsForOtherDraft.is_on() => {
                        ResourceOutcome::Interrupted
                    }
                    None => ResourceOutcome::NeedsCheck,
                };
            }
            // This may be the draft of an earlier candidate, whose values help this one.
            let Some(Draft { gates, nodes, .. }) = self.finish_draft(source, &root, &mut batch) else {
                return ResourceOutcome::Interrupted;
            };
            let (circuit, positions) = Circuit::lay_out(gates, false);
            let mut values = Vec::new();
            let steps = circuit.evaluate(&mut values);
            self.charge(steps / STEPS_PER_READ, &mut batch);
            let known = nodes.into_iter().map(|(node, gate)| (node, values[positions[gate as usize] as usize]));
            self.state.get_or_insert_default().findings.known.extend(known);
        }
        ResourceOutcome::NeedsCheck
    }

    /// Whether `subject` has `member` of `object`, which are the same in every call; `None` if a check must decide. The subject
    /// of `source` is the wildcard.
    pub(super) fn decide_subject(
        &mut self,
        source: &Source<'_>,
        (member, object): (MemberId, &ObjectId),
        subject: &SubjectRef,
        mut batch: Batch<'_>,
    ) -> Option<Decision> {
        if self.current(source, &batch)?.subjects.is_none() {
            let draft = self.finish_draft(source, &(member, object.clone()), &mut batch)?;
            self.state.as_mut()?.subjects = Some(SubjectCircuit::new(draft));
        }
        let State { findings, subjects, .. } = &mut **self.state.as_mut()?;
        let (value, steps) = subjects.as_mut()?.value(&Source { subject, ..*source }, &mut findings.missing);
        let decision = findings.missing.decision(value);
        if decision.is_some() {
            // An avoided check earns as much credit as the average check did.
            self.credit = self.credit.saturating_add_unsigned(self.paid / self.checks.max(1));
        }
        self.charge(steps / STEPS_PER_READ, &mut batch);
        decision
    }

    /// The earliest expiration among what the circuit has read.
    pub(super) fn holds_until(&self) -> Option<TimestampMs> {
        self.state.as_ref()?.findings.holds_until
    }

    pub(super) fn seen_objects(&self) -> usize {
        self.state.as_deref().map_or(0, State::seen_objects)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let Some(State { findings, draft, subjects }) = self.state.as_deref() else { return 0 };
        findings.memory_bytes()
            + draft.as_ref().map_or(0, Draft::memory_bytes)
            + subjects.as_ref().map_or(0, SubjectCircuit::memory_bytes)
    }

    #[cfg(test)]
    pub(super) fn work(&self) -> u64 {
        self.work
    }

    /// The state, which is emptied if one of its tuples has expired. `None` if the circuit may not work now.
    fn current(&mut self, source: &Source<'_>, batch: &Batch<'_>) -> Option<&State> {
        if self.is_abandoned || batch.spent.is_brief() {
            return None;
        }
        if Mutant::CircuitOutlivesExpiration.is_on() {
            return Some(self.state.get_or_insert_default());
        }
        if self.holds_until().is_some_and(|expires_at| expires_at <= source.check_context.now.latest) {
            self.state = None;
        }
        Some(self.state.get_or_insert_default())
    }

    /// Continues the unfinished draft, or begins one at `root`. `None` if the credit or the batch ends before the draft is complete,
    /// or if the draft had to be dropped.
    fn finish_draft(
        &mut self,
        source: &Source<'_>,
        root: &(MemberId, ObjectId),
        batch: &mut Batch<'_>,
    ) -> Option<Draft> {
        let mut conditions = QualifierEvaluator::new(source.plan, source.check_context);
        while self.has_credit() && !batch.spent.batch_is_spent(batch.seen_objects + self.seen_objects()) {
            let State { findings, draft, .. } = &mut **self.state.as_mut()?;
            let under_way = draft.get_or_insert_with(|| Draft::new(root));
            let Ok(work) = under_way.step(source, findings, &mut conditions) else {
                // If the error matters to the answer, a check reports the same error.
                (self.is_abandoned, self.state) = (true, None);
                self.charge(1, batch);
                return None;
            };
            if under_way.seen_objects() + findings.known.len() > batch.spent.bounds().max_seen {
                // Start again without the values of earlier drafts. Give up if this draft alone is too large.
                (self.is_abandoned, self.state) = (findings.known.is_empty(), None);
                self.charge(work, batch);
                return None;
            }
            let complete = draft.take_if(|draft| draft.is_complete());
            self.charge(work, batch);
            if complete.is_some() {
                return complete;
            }
        }
        None
    }

    fn charge(&mut self, work: u64, batch: &mut Batch<'_>) {
        self.credit = self.credit.saturating_sub_unsigned(work);
        self.work += work;
        batch.spent.prolong_batch(work);
    }
}

impl State {
    fn seen_objects(&self) -> usize {
        self.findings.known.len()
            + self.draft.as_ref().map_or(0, Draft::seen_objects)
            + self.subjects.as_ref().map_or(0, SubjectCircuit::seen_objects)
    }
}
