//! Computes the rows of an output's permission table subject by subject, for permissions that cannot be stored as
//! usersets, such as intersections. Evaluates each subject as a check would if no subject were suspended. Suspensions
//! (blocks that deny a subject everything) have separate rows, so the grants are still right when a suspension ends.
//!
//! A row lasts for as long as it is right even if every ban is renewed and no grant is: the output may stop at any time.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    BatchContext, Budget, CheckContext, FoundSubject, LookupBudget, Plan, SubjectLookup, SubjectQuery, check,
};
use quorate_core::model::{Decision, Error, ObjectId, ObjectRef, SubjectRef, TimeBounds, TimestampMs, TypeName};
use quorate_core::store::TupleReader;

use super::rows::{Grant, GrantKind};
use super::table_plan::{TableKind, TablePlan};

/// The most expirations checked for one row, one after the other. A longer grant gets the last of them, and is
/// evaluated again then.
const MAX_EXPIRATIONS: usize = 16;

pub(super) struct SubjectEvaluator<'s> {
    pub(super) plan: &'s Plan,
    pub(super) view: &'s dyn TupleReader,
    pub(super) now: TimestampMs,
    /// An id that no relationship names: it has exactly what everyone has.
    pub(super) nobody: ObjectId,
}

impl SubjectEvaluator<'_> {
    /// The subjects that have the permission of `table_plan` on `object`.
    pub(super) fn grants(&self, table_plan: &TablePlan, object: &ObjectRef) -> Result<Vec<Grant>, Error> {
        let TableKind::Each { subjects, .. } = &table_plan.kind else { return Ok(Vec::new()) };
        let mut rows = BTreeMap::new();
        for subject_type in subjects {
            for found in self.subjects(table_plan, object, subject_type, self.now)? {
                self.found(table_plan, object, subject_type, found, &mut rows)?;
            }
        }
        let grant = |((who, grant_kind), until)| Grant { object: object.object_id.to_string(), who, grant_kind, until };
        Ok(rows.into_iter().map(grant).collect())
    }

    /// The subjects that have the permission from now to `latest`.
    fn subjects(
        &self,
        table_plan: &TablePlan,
        object: &ObjectRef,
        subject_type: &TypeName,
        latest: TimestampMs,
    ) -> Result<Vec<FoundSubject>, Error> {
        let query = SubjectQuery {
            resource: object.clone(),
            permission: table_plan.member.clone(),
            subject_type: subject_type.clone(),
            subject_relation: None,
        };
        let mut lookup = SubjectLookup::new(self.plan, query, self.check_context(latest), LookupBudget::default())?;
        let mut all = Vec::new();
        while let Some(found) = lookup.next_batch(self.plan, self.view, &BatchContext::default())? {
            all.extend(found);
        }
        Ok(all)
    }

    /// What expires between now and `latest` grants nothing, and still excludes.
    fn check_context(&self, latest: TimestampMs) -> CheckContext {
        let now = TimeBounds { earliest: self.now, latest: latest.max(self.now) };
        CheckContext { now, ..CheckContext::without_suspensions(self.now, CaveatContext::new()) }
    }

    fn found(
        &self,
        table_plan: &TablePlan,
        object: &ObjectRef,
        subject_type: &TypeName,
        found: FoundSubject,
        rows: &mut BTreeMap<(String, GrantKind), Option<TimestampMs>>,
    ) -> Result<(), Error> {
        for excluded in found.excluded {
            let who = format!("{subject_type}:{}", excluded.id);
            if !excluded.missing.is_empty() {
                rows.insert((who.clone(), GrantKind::Conditional), None);
            }
            rows.insert((who, GrantKind::Excluded), None);
        }
        let who = format!("{subject_type}:{}", found.id);
        let Some((grant_kind, until)) = self.row(table_plan, object, subject_type, &found.id, &found.decision)? else {
            return Ok(());
        };
        rows.insert((who, grant_kind), until);
        if !found.id.is_wildcard() || !matches!(table_plan.kind, TableKind::Each { expires: true, .. }) {
            return Ok(());
        }
        // A subject that loses the permission before everyone does, as when its exception from a ban ends, needs rows of its own.
        let last_moment = TimestampMs(until.map_or(u64::MAX, |until| until.0).saturating_sub(1));
        let at_the_end = self.subjects(table_plan, object, subject_type, last_moment)?;
        for excluded in at_the_end.into_iter().flat_map(|found| found.excluded) {
            let who = format!("{subject_type}:{}", excluded.id);
            if rows.insert((who.clone(), GrantKind::Excluded), None).is_none() {
                let decision = self.decide(table_plan, object, subject_type, &excluded.id, self.now)?.0;
                let row = self.row(table_plan, object, subject_type, &excluded.id, &decision)?;
                rows.extend(row.map(|(grant_kind, until)| ((who, grant_kind), until)));
            }
        }
        Ok(())
    }

    /// The grants for pairs of an object and a subject.
    pub(super) fn pairs(
        &self,
        table_plan: &TablePlan,
        pairs: &BTreeSet<(ObjectId, SubjectRef)>,
    ) -> Result<Vec<Grant>, Error> {
        let TableKind::Each { subjects, everyone, .. } = &table_plan.kind else { return Ok(Vec::new()) };
        let mut grants = Vec::new();
        for (object_id, subject) in pairs {
            let subject_type = &subject.object.object_type;
            if !subjects.contains(subject_type) {
                continue;
            }
            let object = ObjectRef { object_type: table_plan.definition.clone(), object_id: object_id.clone() };
            let id = &subject.object.object_id;
            let decision = self.decide(table_plan, &object, subject_type, id, self.now)?.0;
            let grant = |grant_kind, until| Grant {
                object: object_id.to_string(),
                who: subject.to_string(),
                grant_kind,
                until,
            };
            let row = self.row(table_plan, &object, subject_type, id, &decision)?;
            grants.extend(row.map(|(grant_kind, until)| grant(grant_kind, until)));
            // A subject that may have less than everyone, now or later, needs a row of its own.
            if *everyone && row != Some((GrantKind::Allowed, None)) && !id.is_wildcard() {
                let everyone = self.decide(table_plan, &object, subject_type, &self.nobody, self.now)?.0;
                grants.extend((everyone != Decision::Denied).then(|| grant(GrantKind::Excluded, None)));
            }
        }
        Ok(grants)
    }

    /// The row for a decision, with its expiration; `None` for a denial.
    fn row(
        &self,
        table_plan: &TablePlan,
        object: &ObjectRef,
        subject_type: &TypeName,
        id: &ObjectId,
        decision: &Decision,
    ) -> Result<Option<(GrantKind, Option<TimestampMs>)>, Error> {
        let grant_kind = match decision {
            Decision::Denied => return Ok(None),
            Decision::Allowed => GrantKind::Allowed,
            Decision::Conditional { .. } => GrantKind::Conditional,
        };
        let TableKind::Each { expires: true, .. } = table_plan.kind else { return Ok(Some((grant_kind, None))) };
        let mut at = self.now;
        for _ in 0..MAX_EXPIRATIONS {
            let (later, holds_until) = self.decide(table_plan, object, subject_type, id, at)?;
            if std::mem::discriminant(&later) != std::mem::discriminant(decision) {
                break;
            }
            match holds_until {
                None => return Ok(Some((grant_kind, None))),
                Some(next) => at = next,
            }
        }
        Ok(Some((grant_kind, Some(at))))
    }

    /// The result of a check from now to `latest`, and until when it holds.
    fn decide(
        &self,
        table_plan: &TablePlan,
        object: &ObjectRef,
        subject_type: &TypeName,
        id: &ObjectId,
        latest: TimestampMs,
    ) -> Result<(Decision, Option<TimestampMs>), Error> {
        let id = if id.is_wildcard() { &self.nobody } else { id };
        let subject = SubjectRef::direct(ObjectRef { object_type: subject_type.clone(), object_id: id.clone() });
        let check_context = self.check_context(latest);
        let view = self.view;
        let budget = Budget::default();
        let outcome = check(self.plan, view, object, &table_plan.member, &subject, &check_context, &budget)?;
        Ok((outcome.decision, outcome.holds_until))
    }
}
