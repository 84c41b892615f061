//! Tests both lookups against the check: every query that can be asked over a few objects must have the same answer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::{advance_resources, advance_subjects};
use crate::engine::lookup::*;
use crate::engine::{Budget, CheckContext, CheckError, Plan, check};
use crate::model::{Decision, ObjectId, ObjectRef, RelationName, SubjectRef, TupleFilter, TypeName};
use crate::store::{StoreError, TupleReader};

/// What the lookups are asked over.
pub(in crate::engine) struct World<'a> {
    pub(in crate::engine) plan: &'a Plan,
    pub(in crate::engine) view: &'a dyn TupleReader,
    pub(in crate::engine) check_context: &'a CheckContext,
    /// Every object that a tuple names.
    pub(in crate::engine) universe: &'a BTreeSet<ObjectRef>,
}

/// Decisions by id; what is denied is absent.
type Decisions = BTreeMap<ObjectId, Decision>;
/// The errors of the checks that have no answer, by id.
type FailedChecks = BTreeMap<ObjectId, CheckError>;

impl World<'_> {
    /// Asks everything; an error says where a lookup and the check disagree.
    pub(in crate::engine) fn lookups_agree_with_checks(&self) -> Result<(), String> {
        let spots = self.spots();
        let usersets =
            spots.iter().map(|(object, name)| SubjectRef { object: object.clone(), relation: Some(name.clone()) });
        let subjects: Vec<SubjectRef> = self.universe.iter().cloned().map(SubjectRef::direct).chain(usersets).collect();
        let members: BTreeSet<(TypeName, RelationName)> =
            spots.iter().map(|(object, name)| (object.object_type.clone(), name.clone())).collect();
        for (resource_type, permission) in &members {
            for subject in &subjects {
                self.resources_agree(resource_type, permission, subject)?;
            }
        }
        let types: BTreeSet<&TypeName> = self.universe.iter().map(|object| &object.object_type).collect();
        let kinds: Vec<(TypeName, Option<RelationName>)> = types
            .into_iter()
            .map(|name| (name.clone(), None))
            .chain(members.iter().map(|(object_type, name)| (object_type.clone(), Some(name.clone()))))
            .collect();
        for (resource, permission) in &spots {
            for (subject_type, subject_relation) in &kinds {
                let query = SubjectQuery {
                    resource: resource.clone(),
                    permission: permission.clone(),
                    subject_type: subject_type.clone(),
                    subject_relation: subject_relation.clone(),
                };
                self.subjects_agree(&query)?;
            }
        }
        Ok(())
    }

    fn spots(&self) -> Vec<(ObjectRef, RelationName)> {
        let definitions = &self.plan.schema().definitions;
        let of = |object: &ObjectRef| {
            let members = definitions[&object.object_type].members.iter();
            members.filter(|(_, member)| member.attribute().is_none()).map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        self.universe.iter().flat_map(|object| of(object).into_iter().map(|name| (object.clone(), name))).collect()
    }

    fn check(
        &self,
        resource: &ObjectRef,
        permission: &RelationName,
        subject: &SubjectRef,
    ) -> Result<Decision, CheckError> {
        let budget = Budget::default();
        Ok(check(self.plan, self.view, resource, permission, subject, self.check_context, &budget)?.decision)
    }

    fn resources_agree(
        &self,
        resource_type: &TypeName,
        permission: &RelationName,
        subject: &SubjectRef,
    ) -> Result<(), String> {
        let query = ResourceQuery {
            resource_type: resource_type.clone(),
            permission: permission.clone(),
            subject: subject.clone(),
        };
        let text = format!("resources {resource_type}#{permission}@{subject}");
        let (mut expected, mut failed_checks) = (Decisions::new(), FailedChecks::new());
        // A list is complete unless it says otherwise, so a call never holds for an object that it cannot name.
        let unnamed = ObjectRef::new(resource_type.as_str(), "unnamed").expect("valid");
        for object in self.universe.iter().filter(|object| object.object_type == *resource_type).chain([&unnamed]) {
            match self.check(object, permission, subject) {
                Ok(Decision::Denied) => {}
                Ok(decision) => drop(expected.insert(object.object_id.clone(), decision)),
                Err(error) => drop(failed_checks.insert(object.object_id.clone(), error)),
            }
        }
        if !failed_checks.is_empty() {
            return self.resources_agree_or_fail(&query, &expected, &failed_checks, &text);
        }
        let (whole, is_of_known_objects) = match self.resources(&query, 0, usize::MAX, BY_CHECKS) {
            // A graph alone cannot name all objects of a type, and says so.
            Err(LookupError::Store(StoreError::NotInMemory)) if self.plan.has_calls() => return Ok(()),
            whole => whole.map_err(|error| format!("{text}: {error}"))?,
        };
        let mut paged = Vec::new();
        while let page @ [_, ..] = self
            .resources(&query, paged.last().map_or(0, |last: &FoundResource| last.position), 2, BY_CHECKS)
            .map_err(|error| format!("{text}: {error}"))?
            .0
            .as_slice()
        {
            paged.extend_from_slice(page);
        }
        if paged != whole {
            return Err(format!("{text}: {whole:?} in one, {paged:?} in pages of 2"));
        }
        let by_circuit = self.resources(&query, 0, usize::MAX, BY_CIRCUIT).map(|(found, _)| found);
        if by_circuit.as_ref().ok() != Some(&whole) {
            return Err(format!("{text}: {whole:?} by checks, {by_circuit:?} by a circuit"));
        }
        let by_id = |found: &[FoundResource]| {
            let mut found: Vec<_> = found.iter().map(|found| (found.id.clone(), found.decision.clone())).collect();
            found.sort_by(|a, b| a.0.cmp(&b.0));
            found
        };
        let other = self.resources(&query, 0, usize::MAX, Method { order: WalkOrder::BreadthFirst, ..BY_CHECKS });
        if other.as_ref().ok().map(|(found, _)| by_id(found)) != Some(by_id(&whole)) {
            return Err(format!("{text}: {whole:?} depth first, {other:?} breadth first"));
        }
        let found: Decisions = whole.iter().map(|found| (found.id.clone(), found.decision.clone())).collect();
        if is_of_known_objects {
            expected.retain(|id, _| found.contains_key(id) || self.is_known(resource_type, id));
        }
        if found.len() != whole.len() || found != expected {
            return Err(format!("{text}: found {whole:?}, checks say {expected:?}"));
        }
        Ok(())
    }

    /// Where some checks fail, the lookup may fail too. If it succeeds, it must be as complete as it seems.
    fn resources_agree_or_fail(
        &self,
        query: &ResourceQuery,
        expected: &Decisions,
        failed_checks: &FailedChecks,
        text: &str,
    ) -> Result<(), String> {
        for method in [BY_CHECKS, BY_CIRCUIT] {
            let Ok((found, is_of_known_objects)) = self.resources(query, 0, usize::MAX, method) else { continue };
            let is_covered = |id: &ObjectId| !is_of_known_objects || self.is_known(&query.resource_type, id);
            if failed_checks.iter().any(|(id, error)| must_fail_a_lookup(error) && is_covered(id)) {
                return Err(format!("{text}: {found:?} seems complete, but these checks fail: {failed_checks:?}"));
            }
            let is_listed = |id: &ObjectId| found.iter().any(|found| found.id == *id);
            let is_right = |found: &FoundResource| {
                failed_checks.contains_key(&found.id) || expected.get(&found.id) == Some(&found.decision)
            };
            if !found.iter().all(is_right) || expected.keys().any(|id| !is_listed(id) && is_covered(id)) {
                return Err(format!("{text}: found {found:?}, checks say {expected:?} and {failed_checks:?}"));
            }
        }
        Ok(())
    }

    /// Whether the object is the resource of a relationship.
    fn is_known(&self, object_type: &TypeName, id: &ObjectId) -> bool {
        let filter = TupleFilter {
            resource_type: Some(object_type.clone()),
            resource_id: Some(id.clone()),
            ..TupleFilter::default()
        };
        let mut is_known = false;
        let scanned = self.view.scan(&filter, None, &mut |row| {
            is_known |= !row.tuple.qualifiers.expired(self.check_context.now.earliest);
            ControlFlow::Continue(())
        });
        scanned.expect("the list has read them");
        is_known
    }

    fn resources(
        &self,
        query: &ResourceQuery,
        position: u64,
        limit: usize,
        method: Method,
    ) -> Result<(Vec<FoundResource>, bool), LookupError> {
        let now = self.check_context.now.earliest;
        let bounds = method.bounds();
        let mut lookup =
            ResourceLookup::new(self.plan, query.clone(), self.check_context.clone(), now, position, bounds)?
                .in_order(self.plan, method.order);
        let (mut all, mut forgets) = (Vec::new(), forgets_once(&query.subject.object, &query.permission));
        loop {
            let batch_context = method.batch(lookup.seen_objects());
            let Some(batch) = advance_resources(&mut lookup, (self.plan, self.view), &batch_context, usize::MAX)?
            else {
                break;
            };
            all.extend(batch);
            if forgets() {
                lookup.forget(self.plan);
            }
        }
        all.truncate(limit);
        Ok((all, lookup.is_of_known_objects()))
    }

    fn subjects_agree(&self, query: &SubjectQuery) -> Result<(), String> {
        let SubjectQuery { resource, permission, subject_type, subject_relation } = query;
        let (mut expected, mut failed_checks) = (Decisions::new(), FailedChecks::new());
        // A subject that no tuple names has what everyone has.
        let unnamed = ObjectRef::new(subject_type.as_str(), "unnamed").expect("valid");
        let of_type = self.universe.iter().filter(|object| object.object_type == *subject_type);
        for object in of_type.chain([&unnamed]) {
            let subject = SubjectRef { object: object.clone(), relation: subject_relation.clone() };
            match self.check(resource, permission, &subject) {
                Ok(decision) => drop(expected.insert(object.object_id.clone(), decision)),
                Err(error) => drop(failed_checks.insert(object.object_id.clone(), error)),
            }
        }
        let kind = subject_relation.as_ref().map(|name| format!("#{name}")).unwrap_or_default();
        let text = format!("subjects {resource}#{permission}@{subject_type}{kind}");
        [BY_CHECKS, BY_CIRCUIT]
            .into_iter()
            .try_for_each(|method| self.subjects_are(query, method, &expected, &failed_checks, &text))
    }

    /// Beside a wildcard, the size of the batches can decide whether a subject that it stands for is also listed by name.
    fn subjects_are(
        &self,
        query: &SubjectQuery,
        method: Method,
        expected: &Decisions,
        failed_checks: &FailedChecks,
        text: &str,
    ) -> Result<(), String> {
        let found = match self.subjects(query, method) {
            // A graph alone cannot name all holders of an attribute, and says so.
            Err(LookupError::Store(StoreError::NotInMemory)) if self.plan.has_calls() => return Ok(()),
            Err(_) if !failed_checks.is_empty() => return Ok(()),
            found => found.map_err(|error| format!("{text}: {error}"))?,
        };
        // If the check of a subject has no answer, the lookup has none either. Usersets are exempt, as below.
        if query.subject_relation.is_none() && failed_checks.values().any(must_fail_a_lookup) {
            return Err(format!("{text}: {found:?} seems complete, but these checks fail: {failed_checks:?}"));
        }
        let listed: BTreeMap<&ObjectId, &FoundSubject> = found.iter().map(|found| (&found.id, found)).collect();
        let was_checked = |id: &ObjectId| expected.contains_key(id) || failed_checks.contains_key(id);
        if listed.len() != found.len() || listed.keys().any(|id| !id.is_wildcard() && !was_checked(id)) {
            return Err(format!("{text}: strange or repeated subjects in {found:?}"));
        }
        let everyone = listed.get(&ObjectId::wildcard());
        for (id, decision) in expected {
            let by_name = listed.get(id).map(|found| &found.decision);
            let excluded = everyone.and_then(|everyone| everyone.excluded.iter().find(|excluded| excluded.id == *id));
            let agrees = match (by_name, everyone, excluded) {
                (Some(listed), _, _) => listed == decision,
                (None, Some(_), Some(excluded)) if excluded.missing.is_empty() => *decision == Decision::Denied,
                (None, Some(_), Some(_)) => matches!(decision, Decision::Conditional { .. }),
                (None, Some(everyone), None) => same_kind(&everyone.decision, decision),
                // A wildcard of the type grants usersets of it too, and they are not listed for it.
                (None, None, _) => *decision == Decision::Denied || query.subject_relation.is_some(),
            };
            if !agrees {
                return Err(format!("{text}: found {found:?}, the check says {decision:?} of {id}"));
            }
        }
        Ok(())
    }

    fn subjects(&self, query: &SubjectQuery, method: Method) -> Result<Vec<FoundSubject>, LookupError> {
        let bounds = method.bounds();
        let mut lookup = SubjectLookup::new(self.plan, query.clone(), self.check_context.clone(), bounds)?;
        let (mut all, mut forgets) = (Vec::new(), forgets_once(&query.resource, &query.permission));
        loop {
            let batch_context = method.batch(lookup.seen_objects());
            let Some(batch) = advance_subjects(&mut lookup, (self.plan, self.view), &batch_context, usize::MAX)? else {
                break;
            };
            all.extend(batch);
            if forgets() {
                lookup.forget(self.plan);
            }
        }
        Ok(all)
    }
}

/// A check gives up at a cycle through an exclusion, even if another operand decides the answer. A lookup may never enter that cycle.
fn must_fail_a_lookup(error: &CheckError) -> bool {
    !matches!(error, CheckError::CycleThroughExclusion { .. })
}

fn same_kind(a: &Decision, b: &Decision) -> bool {
    match (a, b) {
        (Decision::Conditional { .. }, Decision::Conditional { .. }) => true,
        (a, b) => a == b,
    }
}

/// Says after each batch whether the lookup forgets its walk. It does so at most once, after a batch that depends on its query.
fn forgets_once(object: &ObjectRef, permission: &RelationName) -> impl FnMut() -> bool + use<> {
    let chosen = format!("{object}{permission}").bytes().map(usize::from).sum::<usize>() % 12;
    let mut batches = 0..;
    move || batches.next() == Some(chosen)
}

/// How a lookup decides its candidates.
#[derive(Clone, Copy)]
struct Method {
    circuit_credit: i64,
    /// The reads and the objects that end a batch.
    batch_size: u64,
    order: WalkOrder,
}

const BY_CHECKS: Method = Method { circuit_credit: i64::MIN, batch_size: 3, order: WalkOrder::DepthFirst };
/// Most circuits of these few objects are read within one batch.
const BY_CIRCUIT: Method = Method { circuit_credit: i64::MAX, batch_size: 200, order: WalkOrder::DepthFirst };

impl Method {
    fn bounds(self) -> LookupBudget {
        LookupBudget { batch_reads: self.batch_size, circuit_credit: self.circuit_credit, ..LookupBudget::default() }
    }

    /// A batch that also ends for lack of memory.
    fn batch(self, seen_objects: usize) -> BatchContext {
        BatchContext { until_seen: Some(seen_objects + self.batch_size as usize - 1), ..BatchContext::default() }
    }
}
