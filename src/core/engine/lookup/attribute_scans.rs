//! Finds a lookup's candidates for a *call* (an operand of a permission that attributes decide), by scanning the index
//! for objects with certain attribute values.
//!
//! Example: for `same_team(team, subject.team)` and a subject in the team `red`, the scan returns the objects whose `team` is
//! `red`. A check then decides each candidate, and also notices if an object has a second value.

use std::collections::BTreeSet;

use super::LookupError;
use super::budget::LookupMeter;
use super::scan::Scan;
use crate::caveat::ArgumentValue;
use crate::engine::CheckError;
use crate::engine::check::{OperandValue, SubjectChecks, wrong_type};
use crate::engine::explanation::Verdict;
use crate::engine::plan::{CallPlan, IndexedAttribute, MemberId, Plan, TypeId};
use crate::model::{ObjectId, ObjectRef, SubjectRef};
use crate::schema::AttributeHolder;

/// The scans for the objects on which a call in `member` can hold for the subject of `checks`; `None` if it can hold on
/// objects that no index finds.
pub(super) fn of_objects(
    plan: &Plan,
    member: MemberId,
    call: &CallPlan,
    checks: &mut SubjectChecks<'_>,
    spent: &mut LookupMeter,
) -> Result<Option<Vec<Scan>>, LookupError> {
    // No relationship has this id as its resource, so it stands for an object that stores nothing.
    let at = (member, &ObjectId::wildcard());
    if has_unknown(call, AttributeHolder::Subject, at, checks, spent)? {
        return Ok(Some(Vec::new()));
    }
    let Some(indexed) = call.indexed(AttributeHolder::Object) else {
        let reads_object = call.attributes_of(AttributeHolder::Object).next().is_some();
        return Ok((!reads_object && is_false(call, at, checks, spent)?).then(Vec::new));
    };
    let (value, work) = checks.operand(indexed.value, at, spent.budget())?;
    spent.read(work)?;
    match value {
        // No index has the objects with a default.
        OperandValue::Known(value) => {
            Ok(is_false(call, at, checks, spent)?
                .then(|| by_values(plan, plan.member(member).type_id, indexed, &value)))
        }
        OperandValue::Unknown => Ok(Some(Vec::new())),
        OperandValue::Missing => Ok(None),
        OperandValue::Invalid(reason) => Err(CheckError::Caveat(wrong_type(call, indexed.value, reason)).into()),
    }
}

/// The scans for all subjects of a type for which a call on the object of `at` can have another result than for a
/// subject without attributes.
pub(super) fn of_subjects(
    plan: &Plan,
    call: &CallPlan,
    at: (MemberId, &ObjectId),
    subject_type: TypeId,
    checks: &mut SubjectChecks<'_>,
    spent: &mut LookupMeter,
) -> Result<Vec<Scan>, LookupError> {
    let names = call.attributes_of(AttributeHolder::Subject);
    let attributes: Vec<MemberId> = names.filter_map(|name| plan.attribute(subject_type, name)).collect();
    if attributes.is_empty() || has_unknown(call, AttributeHolder::Object, at, checks, spent)? {
        return Ok(Vec::new());
    }
    // A subject with another value, or with two, differs from one without a value if the call is used for excluding, or holds
    // by a default. Then the index does not suffice.
    if let Some(indexed) = call.indexed(AttributeHolder::Subject).filter(|_| !call.excludes)
        && let (OperandValue::Known(value), _) = checks.operand(indexed.value, at, spent.budget())?
        && is_false(call, at, checks, spent)?
    {
        return Ok(by_values(plan, subject_type, indexed, &value));
    }
    Ok(attributes.into_iter().map(|attribute| Scan::whole(plan, attribute)).collect())
}

/// Whether an attribute of `holder` makes the call unknown, whatever the other arguments are.
fn has_unknown(
    call: &CallPlan,
    holder: AttributeHolder,
    at: (MemberId, &ObjectId),
    checks: &mut SubjectChecks<'_>,
    spent: &mut LookupMeter,
) -> Result<bool, LookupError> {
    for operand in call.operands.iter().filter(|operand| operand.is_of(holder)) {
        let (value, work) = checks.operand(operand, at, spent.budget())?;
        spent.read(work)?;
        if matches!(value, OperandValue::Unknown) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_false(
    call: &CallPlan,
    at: (MemberId, &ObjectId),
    checks: &mut SubjectChecks<'_>,
    spent: &mut LookupMeter,
) -> Result<bool, LookupError> {
    let (verdict, work) = checks.call(call, at, spent.budget())?;
    spent.read(work)?;
    Ok(verdict == Verdict::False)
}

/// The objects of a type whose attribute has `value`, or one of its elements.
fn by_values(plan: &Plan, holder: TypeId, indexed: IndexedAttribute<'_>, value: &ArgumentValue) -> Vec<Scan> {
    let Some(attribute) = plan.attribute(holder, indexed.name) else { return Vec::new() };
    let elements = value.elements();
    let ids: BTreeSet<ObjectId> =
        elements.iter().filter_map(|element| ObjectId::new(&element.spelling(indexed.of.value)?).ok()).collect();
    let values = ids.into_iter().map(|object_id| ObjectRef { object_type: indexed.of.subject_type(), object_id });
    values.map(|value| Scan::naming(plan, attribute, &SubjectRef::direct(value))).collect()
}
