//! Makes a lookup agree with checks while a rollout divides its results between two schema versions.
//!
//! A lookup walks the relationships under one version. The other version checks each result that falls into its own share. So a
//! list has nothing that a check denies, and everything that both versions allow.

use std::collections::BTreeMap;

use super::{
    BatchContext, ExcludedSubject, FoundResource, FoundSubject, LookupBudget, LookupError, ResourceQuery,
    SubjectLookup, SubjectQuery,
};
use crate::engine::check::{ResourceChecks, resource_member};
use crate::engine::{Budget, CancelToken, CheckContext, CheckItem, Plan, check_bulk};
use crate::model::{Decision, ObjectId, ObjectRef, Rollout, SubjectRef, TimestampMs};
use crate::mutant::Mutant;
use crate::store::TupleReader;

/// The check of a lookup's results by the version that the lookup does not walk. `Q` is the lookup's query.
#[derive(Debug, Clone)]
pub struct RolloutCheck<Q> {
    query: Q,
    rollout: Rollout,
    /// Whether the lookup walks the version that is being rolled out.
    walks_new: bool,
    check_context: CheckContext,
}

impl<Q> RolloutCheck<Q> {
    /// Of the active and the new version: the one to walk, and the one that checks.
    pub fn walked_and_checking<V>(&self, [active, new]: [V; 2]) -> (V, V) {
        if self.walks_new { (new, active) } else { (active, new) }
    }

    /// Whether the checking version decides about this resource or subject.
    fn decides(&self, object: &ObjectRef) -> bool {
        self.rollout.has(object) != self.walks_new && !Mutant::ListIgnoresOtherVersion.is_on()
    }

    fn context(&self, batch_context: &BatchContext) -> CheckContext {
        CheckContext { now: self.check_context.now.at_least(batch_context.now), ..self.check_context.clone() }
    }

    /// Replaces each of `decisions` by the result of its check.
    fn check(
        &self,
        (plan, view): (&Plan, &dyn TupleReader),
        batch_context: &BatchContext,
        (decisions, items): (Vec<&mut Decision>, Vec<CheckItem>),
    ) -> Result<(), LookupError> {
        let CheckContext { now, suspended, .. } = self.context(batch_context);
        let budget = Budget::on_behalf_of(batch_context.cancel_token.clone());
        for (decision, outcome) in decisions.into_iter().zip(check_bulk(plan, view, &items, now, &suspended, &budget)) {
            *decision = outcome?.decision;
        }
        Ok(())
    }
}

impl RolloutCheck<ResourceQuery> {
    /// For a rollout that divides the checks by resource.
    pub fn of_resources(rollout: Rollout, query: ResourceQuery, check_context: CheckContext) -> Self {
        Self { walks_new: rollout.has(&query.subject.object), query, rollout, check_context }
    }

    /// What remains of a batch. `plan` is that of the checking version.
    pub fn apply(
        &self,
        plan: &Plan,
        view: &dyn TupleReader,
        batch_context: &BatchContext,
        mut found: Vec<FoundResource>,
    ) -> Result<Vec<FoundResource>, LookupError> {
        let ResourceQuery { resource_type, permission, subject } = &self.query;
        let checks = found.iter_mut().filter_map(|found| {
            let resource = ObjectRef { object_type: resource_type.clone(), object_id: found.id.clone() };
            self.decides(&resource).then(|| {
                let context = self.check_context.context.clone();
                let item = CheckItem { resource, permission: permission.clone(), subject: subject.clone(), context };
                (&mut found.decision, item)
            })
        });
        self.check((plan, view), batch_context, checks.unzip())?;
        found.retain(|found| found.decision != Decision::Denied);
        Ok(found)
    }
}

impl RolloutCheck<SubjectQuery> {
    /// For a rollout that divides the checks by subject. `plans` are those of the active and the new version.
    ///
    /// If only one version has a wildcard, the lookup walks the other, which alone can name all subjects that both allow. Every
    /// page must choose alike, so `walked_at` is the time of the first page; it is `None` after a page that had no positions.
    pub fn of_subjects(
        rollout: Rollout,
        query: SubjectQuery,
        check_context: CheckContext,
        (plans, view): ([&Plan; 2], &dyn TupleReader),
        walked_at: Option<TimestampMs>,
        cancel_token: &CancelToken,
    ) -> Result<Self, LookupError> {
        let mut walks_new = rollout.has(&query.resource);
        if let Some(walked_at) = walked_at.filter(|_| query.subject_relation.is_none()) {
            let at_first = CheckContext { now: walked_at.into(), ..check_context.clone() };
            let has_wildcard = |plan: &Plan| -> Result<bool, LookupError> {
                let wanted = resource_member(plan, &query.resource, &query.permission)?;
                let mut checks = ResourceChecks::new(plan, view, wanted, &query.resource.object_id, &at_first);
                let budget = Budget::on_behalf_of(cancel_token.clone());
                Ok(checks.decide(&query.subject(ObjectId::wildcard()), None, &budget)?.decision != Decision::Denied)
            };
            let (in_active, in_new) = (has_wildcard(plans[0])?, has_wildcard(plans[1])?);
            if in_active != in_new {
                walks_new = in_active;
            }
        }
        Ok(Self { query, rollout, walks_new, check_context })
    }

    /// What remains of a batch. `plan` is that of the checking version; `collects_exceptions` is as in the lookup.
    pub fn apply(
        &self,
        plan: &Plan,
        view: &dyn TupleReader,
        batch_context: &BatchContext,
        mut found: Vec<FoundSubject>,
        collects_exceptions: bool,
    ) -> Result<Vec<FoundSubject>, LookupError> {
        let SubjectQuery { resource, permission, .. } = &self.query;
        let checks = found.iter_mut().filter(|found| !found.id.is_wildcard()).filter_map(|found| {
            let subject: SubjectRef = self.query.subject(found.id.clone());
            self.decides(&subject.object).then(|| {
                let context = self.check_context.context.clone();
                let item = CheckItem { resource: resource.clone(), permission: permission.clone(), subject, context };
                (&mut found.decision, item)
            })
        });
        self.check((plan, view), batch_context, checks.unzip())?;
        if let Some(everyone) = found.iter_mut().find(|found| found.id.is_wildcard()) {
            match self.wildcard(plan, view, batch_context, collects_exceptions)? {
                Some(other) => self.narrow(everyone, other),
                None => everyone.decision = Decision::Denied,
            }
        }
        found.retain(|found| found.decision != Decision::Denied);
        Ok(found)
    }

    /// The wildcard of the checking version, with its exceptions.
    fn wildcard(
        &self,
        plan: &Plan,
        view: &dyn TupleReader,
        batch_context: &BatchContext,
        collects_exceptions: bool,
    ) -> Result<Option<FoundSubject>, LookupError> {
        let mut lookup =
            SubjectLookup::new(plan, self.query.clone(), self.context(batch_context), LookupBudget::default())?
                .collecting_exceptions(collects_exceptions);
        // The limit on remembered objects is that of the other lookup.
        let batch_context = BatchContext { until_seen: None, ..batch_context.clone() };
        while let Some(mut batch) = lookup.next_batch(plan, view, &batch_context)? {
            if let Some(everyone) = batch.pop_if(|last| last.id.is_wildcard()) {
                return Ok(Some(everyone));
            }
        }
        Ok(None)
    }

    /// Leaves `everyone` only what the wildcard of the checking version has too.
    fn narrow(&self, everyone: &mut FoundSubject, other: FoundSubject) {
        if let Decision::Conditional { mut missing } = other.decision {
            if let Decision::Conditional { missing: own } = &everyone.decision {
                merge(&mut missing, own);
            }
            everyone.decision = Decision::Conditional { missing };
        }
        let mut by_id: BTreeMap<ObjectId, Vec<String>> =
            everyone.excluded.drain(..).map(|excluded| (excluded.id, excluded.missing)).collect();
        for ExcludedSubject { id, mut missing } in other.excluded {
            if !self.decides(&self.query.subject(id.clone()).object) {
                continue;
            }
            // An exclusion without missing parameters holds in any case.
            match by_id.get(&id) {
                Some(own) if own.is_empty() => missing.clear(),
                Some(own) if !missing.is_empty() => merge(&mut missing, own),
                Some(_) | None => {}
            }
            by_id.insert(id, missing);
        }
        everyone.excluded = by_id.into_iter().map(|(id, missing)| ExcludedSubject { id, missing }).collect();
    }
}

/// Adds names of parameters, which stay sorted and unique.
fn merge(names: &mut Vec<String>, more: &[String]) {
    names.extend_from_slice(more);
    names.sort_unstable();
    names.dedup();
}
