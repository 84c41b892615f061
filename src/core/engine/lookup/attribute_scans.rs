//! Where the walks go at a call: to the holders of one value, by the index that all relationships have.
//!
//! What they find is a candidate and nothing more. A check decides, which also sees whether a second value stands there.

use super::LookupError;
use super::budget::LookupMeter;
use super::scan::Scan;
use crate::engine::CheckError;
use crate::engine::check::{OperandValue, SubjectChecks, wrong_type};
use crate::engine::explanation::Verdict;
use crate::engine::plan::{CallPlan, IndexedAttribute, MemberId, Plan, TypeId};
use crate::model::{ObjectId, ObjectRef, SubjectRef};
use crate::schema::AttributeHolder;

/// The scan for the objects on which a call in `member` can hold for the subject of `checks`; `None` if it holds on
/// none. Refuses a call that can hold on objects that no index finds.
pub(super) fn of_objects(
    plan: &Plan,
    member: MemberId,
    call: &CallPlan,
    checks: &mut SubjectChecks<'_>,
    spent: &mut LookupMeter,
) -> Result<Option<Scan>, LookupError> {
    let of = plan.member(member);
    let refused = |reason: &'static str| LookupError::AllObjects {
        definition: of.object_type.clone(),
        permission: of.name.clone(),
        call: call.call.to_string(),
        reason,
    };
    // No operand that is evaluated here reads the object, so any object id will do.
    let at = (member, &ObjectId::wildcard());
    let Some(indexed) = call.indexed(AttributeHolder::Object) else {
        if call.attributes_of(AttributeHolder::Object).next().is_some() {
            return Err(refused("is neither a `bool` nor a single `==` with one attribute of the object"));
        }
        let (verdict, work) = checks.call(call, at, spent.budget())?;
        spent.read(work)?;
        return if verdict == Verdict::False { Ok(None) } else { Err(refused("can hold whatever the object is")) };
    };
    let (value, work) = checks.operand(indexed.value, at, spent.budget())?;
    spent.read(work)?;
    match value {
        OperandValue::Known(value) if value.as_bool() == Some(false) => {
            Err(refused("holds for every object that does not store the `bool`"))
        }
        OperandValue::Known(value) => Ok(by_value(plan, of.type_id, indexed, value.spelling(indexed.of.value))),
        OperandValue::Unknown => Ok(None),
        OperandValue::Missing => Err(refused("compares with a value that the context of the request lacks")),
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
    if attributes.is_empty() {
        return Ok(Vec::new());
    }
    for operand in call.operands.iter().filter(|operand| operand.is_of(AttributeHolder::Object)) {
        let (value, work) = checks.operand(operand, at, spent.budget())?;
        spent.read(work)?;
        if matches!(value, OperandValue::Unknown) {
            return Ok(Vec::new());
        }
    }
    // For excluding, a subject with another value differs from a subject without a value, so the index does not suffice.
    if let Some(indexed) = call.indexed(AttributeHolder::Subject).filter(|_| !call.excludes)
        && let (OperandValue::Known(value), _) = checks.operand(indexed.value, at, spent.budget())?
        && value.as_bool() != Some(false)
    {
        return Ok(by_value(plan, subject_type, indexed, value.spelling(indexed.of.value)).into_iter().collect());
    }
    Ok(attributes.into_iter().map(|attribute| Scan::whole(plan, attribute)).collect())
}

/// The objects of a type whose attribute has the value of this spelling; `None` if none can have it.
fn by_value(plan: &Plan, holder: TypeId, indexed: IndexedAttribute<'_>, spelling: Option<String>) -> Option<Scan> {
    let value = ObjectRef { object_type: indexed.of.subject_type(), object_id: ObjectId::new(&spelling?).ok()? };
    Some(Scan::naming(plan, plan.attribute(holder, indexed.name)?, &SubjectRef::direct(value)))
}
