//! Tests checks for which the time is known only within bounds, as after a clock jump: such a check allows only if the
//! relationships allow at both bounds, and at every time in between.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;

use super::property::{NOW, OBJECTS, context_json, queries, raw_case, schema, tuples, views};
use crate::engine::testbed::{Fixture, SchemaText, all, computed, context, minus, object};
use crate::engine::{
    BatchContext, Budget, CheckContext, CheckItem, ExplanationLimits, LookupBudget, LookupError, Plan, ResourceLookup,
    ResourceQuery, SubjectLookup, SubjectQuery, check, explain,
};
use crate::model::{Decision, ObjectRef, SuspendedSubjects, TimeBounds, TimestampMs};
use crate::store::TupleReader;

#[test]
fn a_tuple_that_may_have_expired_grants_nothing_and_excludes() {
    let schema = SchemaText::with_users()
        .definition("org")
        .relation("member", "user")
        .definition("doc")
        .relation("viewer", "user")
        .relation("banned", "user")
        .relation("org", "org")
        .permission("view", minus(computed("viewer"), computed("banned")))
        .permission("outside", minus(computed("viewer"), all("org", "member")));
    let stored = [
        "doc:x#viewer@user:ends until 150",
        "doc:x#viewer@user:lasts until 201",
        "doc:x#viewer@user:banned",
        "doc:x#banned@user:banned until 150",
        "doc:x#viewer@user:free",
        "doc:x#banned@user:free until 100",
        // From 150 on, `free` is a member of all that remain.
        "doc:x#org@org:a",
        "doc:x#org@org:b until 150",
        "org:a#member@user:free",
    ];
    let mut fixture = Fixture::new(schema, &stored);
    fixture.check_context.now = TimeBounds::between(TimestampMs(200), TimestampMs(100));
    fixture.expect(&[
        ("doc:x#view@user:ends", false),
        ("doc:x#view@user:lasts", true),
        ("doc:x#view@user:banned", false),
        ("doc:x#view@user:free", true),
        ("doc:x#outside@user:free", false),
        ("doc:x#outside@user:lasts", true),
    ]);
}

/// Whether one of the two lookups allows `item`, whose subject is an object.
fn is_listed(plan: &Plan, view: &dyn TupleReader, item: &CheckItem, now: TimeBounds) -> Result<bool, LookupError> {
    let CheckItem { resource, permission, subject, context } = item.clone();
    let check_context = CheckContext { now, context, suspended: SuspendedSubjects::NONE };
    let batch_context = BatchContext::default();
    let mut is_allowed = false;
    let query = ResourceQuery { resource_type: resource.object_type.clone(), permission: permission.clone(), subject };
    let mut lookup = ResourceLookup::new(plan, query, check_context.clone(), now.earliest, 0, LookupBudget::default())?;
    while let Some(batch) = lookup.next_batch(plan, view, &batch_context, usize::MAX)? {
        is_allowed |= batch.iter().any(|found| found.id == resource.object_id && found.decision == Decision::Allowed);
    }
    let ObjectRef { object_type: subject_type, object_id: id } = item.subject.object.clone();
    let query = SubjectQuery { resource, permission, subject_type, subject_relation: None };
    let mut lookup = SubjectLookup::new(plan, query, check_context, LookupBudget::default())?;
    while let Some(batch) = lookup.next_batch(plan, view, &batch_context)? {
        for found in batch.iter().filter(|found| found.decision == Decision::Allowed) {
            is_allowed |=
                found.id == id || (found.id.is_wildcard() && found.excluded.iter().all(|other| other.id != id));
        }
    }
    Ok(is_allowed)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    /// The tuples expire at `NOW`, or a millisecond later.
    #[test]
    fn an_allow_holds_at_every_time_within_the_bounds(case in raw_case()) {
        let schema = schema(&case);
        let [(_, view), _] = views(&tuples(&case, &schema));
        let universe: BTreeSet<ObjectRef> = OBJECTS.iter().map(|text| object(text)).collect();
        let given = context(&context_json(&case.context));
        let items = queries(&schema, &universe, &given);
        let plan = Plan::new(Arc::new(schema));
        let budget = Budget::default();
        let times = [NOW.0 - 1, NOW.0, NOW.0 + 1].map(TimestampMs);
        let now = TimeBounds::between(times[0], times[2]);
        let limits = ExplanationLimits { nodes: 100, bytes: 1 << 16 };
        for item in &items {
            let CheckItem { resource, permission, subject, .. } = item;
            let within = explain(&plan, &*view, item, now, &SuspendedSubjects::NONE, &budget, limits);
            let is_allowed = within.is_ok_and(|(outcome, _)| outcome.decision == Decision::Allowed)
                || (subject.relation.is_none() && is_listed(&plan, &*view, item, now).unwrap_or(false));
            for time in times.into_iter().filter(|_| is_allowed) {
                let then = CheckContext::without_suspensions(time, given.clone());
                // A cycle through an exclusion may leave no answer.
                if let Ok(outcome) = check(&plan, &*view, resource, permission, subject, &then, &budget) {
                    prop_assert_eq!(outcome.decision, Decision::Allowed, "{:?} at {:?}", item, time);
                }
            }
        }
    }
}
