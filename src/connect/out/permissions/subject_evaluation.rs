//! Computes the rows of an output's permission table subject by subject, for permissions that cannot be stored as
//! usersets, such as intersections. Evaluates each subject as a check would if no subject were suspended. Suspensions
//! (blocks that deny a subject everything) have separate rows, so the grants are still right when a suspension ends.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    BatchContext, Budget, CheckContext, FoundSubject, LookupBudget, Plan, SubjectLookup, SubjectQuery, check,
};
use quorate_core::model::{Decision, Error, ObjectId, ObjectRef, SubjectRef, TimestampMs, TypeName};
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
            let query = SubjectQuery {
                resource: object.clone(),
                permission: table_plan.member.clone(),
                subject_type: subject_type.clone(),
                subject_relation: None,
            };
            let check_context = CheckContext::without_suspensions(self.now, CaveatContext::new());
            let mut lookup = SubjectLookup::new(self.plan, query, check_context, LookupBudget::default())?;
            let batch_context = BatchContext { now: self.now.into(), ..BatchContext::default() };
            while let Some(found) = lookup.next_batch(self.plan, self.view, &batch_context)? {
                for found in found {
                    self.found(table_plan, object, subject_type, found, &mut rows)?;
                }
            }
        }
        let grant = |((who, grant_kind), until)| Grant { object: object.object_id.to_string(), who, grant_kind, until };
        Ok(rows.into_iter().map(grant).collect())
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
        if let Some((grant_kind, until)) = self.row(table_plan, object, subject_type, &found.id, &found.decision)? {
            rows.insert((who, grant_kind), until);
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
            // A subject that has less than everyone needs a row of its own.
            if *everyone && decision != Decision::Allowed && !id.is_wildcard() {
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

    /// The result of a check at that time, and until when it holds.
    fn decide(
        &self,
        table_plan: &TablePlan,
        object: &ObjectRef,
        subject_type: &TypeName,
        id: &ObjectId,
        now: TimestampMs,
    ) -> Result<(Decision, Option<TimestampMs>), Error> {
        let id = if id.is_wildcard() { &self.nobody } else { id };
        let subject = SubjectRef::direct(ObjectRef { object_type: subject_type.clone(), object_id: id.clone() });
        let check_context = CheckContext::without_suspensions(now, CaveatContext::new());
        let view = self.view;
        let budget = Budget::default();
        let outcome = check(self.plan, view, object, &table_plan.member, &subject, &check_context, &budget)?;
        Ok((outcome.decision, outcome.holds_until))
    }
}
