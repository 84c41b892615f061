//! Runs checks and lookups for one query of the validation sandbox (a schema with relationships in memory). Also
//! defines `ObjectRelation`, a relation or permission of one object, which this directory calls a *place*.

use std::fmt;
use std::ops::ControlFlow;

use quorate_core::caveat::CaveatContext;
use quorate_core::engine;
use quorate_core::engine::{
    BatchContext, Budget, CancelToken, CheckContext, CheckItem, Explanation, ExplanationLimits, LookupBudget, Plan,
    ResourceLookup, ResourceQuery, SubjectLookup, SubjectQuery, Verdict,
};
use quorate_core::graph::GraphView;
use quorate_core::model::{
    Decision, Error, ErrorCode, ObjectId, ObjectRef, RelationName, SubjectRef, SuspendedSubjects, TimestampMs,
};
use quorate_core::schema::{Call, Member};
use quorate_core::store::TupleReader as _;

/// A schema and relationships at one time, for one query.
pub(super) struct SandboxData<'a> {
    pub(super) plan: &'a Plan,
    pub(super) tuples: &'a GraphView,
    pub(super) now: TimestampMs,
    pub(super) cancel_token: CancelToken,
}

impl SandboxData<'_> {
    pub(super) fn check(&self, item: &CheckItem) -> Result<Decision, Error> {
        let check_context = CheckContext::without_suspensions(self.now, item.context.clone());
        let CheckItem { resource, permission, subject, context: _ } = item;
        let plan = self.plan;
        let tuples = self.tuples;
        let budget = Budget::on_behalf_of(self.cancel_token.clone());
        let outcome = engine::check(plan, tuples, resource, permission, subject, &check_context, &budget);
        Ok(outcome.map_err(|error| plan.schema().with_suggestion(error.into()))?.decision)
    }

    /// Answers one check, and says why.
    pub(super) fn explain(&self, item: &CheckItem) -> Result<(Decision, Explanation), Error> {
        let budget = Budget::on_behalf_of(self.cancel_token.clone());
        let (outcome, explanation) = engine::explain(
            self.plan,
            self.tuples,
            item,
            self.now.into(),
            &SuspendedSubjects::NONE,
            &budget,
            ExplanationLimits::OF_ONE_CHECK,
        )?;
        Ok((outcome.decision, explanation))
    }

    /// The objects on which a subject has a relation or permission, in the order of their ids.
    pub(super) fn resources(
        &self,
        query: ResourceQuery,
        context: CaveatContext,
    ) -> Result<Vec<(ObjectId, Decision)>, Error> {
        let check_context = CheckContext::without_suspensions(self.now, context);
        let batch_context = self.batch_context();
        let bounds = LookupBudget::default();
        let mut lookup = ResourceLookup::new(self.plan, query, check_context, self.now, 0, bounds)?;
        let mut found = Vec::new();
        while let Some(batch) = lookup.next_batch(self.plan, self.tuples, &batch_context, usize::MAX)? {
            found.extend(batch.into_iter().map(|found| (found.id, found.decision)));
        }
        found.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(found)
    }

    /// The subjects that have a relation or permission, in the order of their ids.
    pub(super) fn lookup_subjects(
        &self,
        query: SubjectQuery,
        context: CaveatContext,
    ) -> Result<Vec<(ObjectId, Decision)>, Error> {
        let check_context = CheckContext::without_suspensions(self.now, context);
        let batch_context = self.batch_context();
        let mut lookup =
            SubjectLookup::new(self.plan, query, check_context, LookupBudget::default())?.collecting_exceptions(false);
        let mut found = Vec::new();
        while let Some(batch) = lookup.next_batch(self.plan, self.tuples, &batch_context)? {
            found.extend(batch.into_iter().map(|found| (found.id, found.decision)));
        }
        found.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(found)
    }

    fn batch_context(&self) -> BatchContext {
        BatchContext { now: self.now.into(), cancel_token: self.cancel_token.clone(), until_seen: None }
    }

    /// Checks without a context.
    pub(super) fn decide(&self, userset: &ObjectRelation, subject: &SubjectRef) -> Result<Decision, Error> {
        let resource = userset.object.clone();
        let permission = userset.relation.clone();
        let subject = subject.clone();
        self.check(&CheckItem { resource, permission, subject, context: CaveatContext::new() })
    }

    /// Whether a call in the permission at `userset` holds, without a context.
    pub(super) fn call(&self, userset: &ObjectRelation, call: &Call, subject: &SubjectRef) -> Result<Verdict, Error> {
        let resource = userset.object.clone();
        let permission = userset.relation.clone();
        let subject = subject.clone();
        let item = CheckItem { resource, permission, subject, context: CaveatContext::new() };
        Ok(engine::check_call(self.plan, self.tuples, &item, call, self.now)?)
    }

    /// The objects that have a value for an attribute of this name.
    pub(super) fn holders(&self, name: &RelationName) -> Vec<ObjectRef> {
        let mut found = Vec::new();
        self.tuples.all(&mut |row| {
            let key = row.tuple.key;
            if key.relation == *name
                && self.plan.schema().attribute(key.resource.object_type.as_str(), name.as_str()).is_some()
            {
                found.push(key.resource);
            }
            ControlFlow::Continue(())
        });
        found
    }

    /// The relation or permission in the schema, if its object type has it.
    pub(super) fn member(&self, userset: &ObjectRelation) -> Option<&Member> {
        self.plan.schema().definitions.get(&userset.object.object_type)?.members.get(&userset.relation)
    }

    /// The subjects of the relationships at `userset` that have not expired.
    pub(super) fn subjects(&self, userset: &ObjectRelation) -> Result<Vec<SubjectRef>, Error> {
        Ok(self.rows(userset)?.into_iter().map(|(subject, _)| subject).collect())
    }

    /// The same, each with whether its relationship has a caveat.
    pub(super) fn rows(&self, userset: &ObjectRelation) -> Result<Vec<(SubjectRef, bool)>, Error> {
        let mut found = Vec::new();
        self.tuples.subjects(&userset.object, &userset.relation, &mut |row| {
            if !row.qualifiers.expired(self.now) {
                let relation = row.subject_relation.unwrap_or_default();
                let subject = SubjectRef::kept(row.subject_type, row.subject_id, relation);
                found.push(subject.map(|subject| (subject, row.qualifiers.caveat.is_some())));
            }
            ControlFlow::Continue(())
        })?;
        let broken = |error| Error::new(ErrorCode::Internal, format!("a stored name: {error}"));
        found.into_iter().collect::<Result<_, _>>().map_err(broken)
    }
}

/// A relation or permission of an object; a *place* in this directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectRelation {
    pub object: ObjectRef,
    pub relation: RelationName,
}

impl fmt::Display for ObjectRelation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.object, self.relation)
    }
}
