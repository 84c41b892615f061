//! The entry points for permission checks: one check, a check with an explanation, and a bulk check over one view (a
//! read-only snapshot of one store).

use foldhash::{HashMap, HashMapExt};

use super::batch::SubjectChecks;
use super::context::CheckContext;
use super::evaluation::Evaluation;
use super::name_resolution::{resource_member, subject_kind};
use super::outcome::CheckOutcome;
use super::qualifiers::QualifierEvaluator;
use crate::caveat::CaveatContext;
use crate::engine::plan::{CallPlan, Plan};
use crate::engine::{Budget, CheckError, Explanation, ExplanationLimits, Verdict, suspension};
use crate::model::{ObjectRef, RelationName, SubjectRef, SuspendedSubjects, TimeBounds, TimestampMs, TypeName};
use crate::schema::Call;
use crate::store::TupleReader;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CheckItem {
    pub resource: ObjectRef,
    pub permission: RelationName,
    pub subject: SubjectRef,
    pub context: CaveatContext,
}

/// Refuses a client's query that names an attribute in place of a permission: its denial would read as "not set".
pub fn refuse_attribute(plan: &Plan, item: &CheckItem) -> Result<(), CheckError> {
    refuse_attribute_of(plan, &item.resource.object_type, &item.permission, &item.subject)
}

/// The same for a query about all objects of a type.
pub(in crate::engine) fn refuse_attribute_of(
    plan: &Plan,
    definition: &TypeName,
    name: &RelationName,
    subject: &SubjectRef,
) -> Result<(), CheckError> {
    match plan.schema().attribute(definition.as_str(), name.as_str()) {
        Some(of) if of.value.name() != subject.object.object_type.as_str() => {
            Err(CheckError::AttributeAsPermission { definition: definition.clone(), name: name.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether `subject` has `permission` on `resource`, as `view` shows the tuples.
///
/// An answer is exact: relationships that form cycles are followed to the least fixpoint, and open conditions follow
/// Kleene's three-valued logic. What cannot be answered within `budget`, or at all, is an error.
pub fn check(
    plan: &Plan,
    view: &dyn TupleReader,
    resource: &ObjectRef,
    permission: &RelationName,
    subject: &SubjectRef,
    check_context: &CheckContext,
    budget: &Budget,
) -> Result<CheckOutcome, CheckError> {
    let member = resource_member(plan, resource, permission)?;
    let kind = subject_kind(plan, subject)?;
    if suspension::since(&check_context.suspended, subject)?.is_some() {
        return Ok(suspension::DENIED);
    }
    // An evaluation is large, so it is made here, where it stays and is never moved.
    let mut evaluation = Evaluation::new(plan, view, subject, kind, QualifierEvaluator::new(plan, check_context));
    let decision = evaluation.decide(member, &resource.object_id, budget)?;
    Ok(evaluation.outcome(decision))
}

/// The same as [`check`], with an explanation, as far as there is room for it.
pub fn explain(
    plan: &Plan,
    view: &dyn TupleReader,
    item: &CheckItem,
    now: TimeBounds,
    suspended: &SuspendedSubjects,
    budget: &Budget,
    explanation_limits: ExplanationLimits,
) -> Result<(CheckOutcome, Explanation), CheckError> {
    let member = resource_member(plan, &item.resource, &item.permission)?;
    let kind = subject_kind(plan, &item.subject)?;
    if let Some(start) = suspension::since(suspended, &item.subject)? {
        return Ok((suspension::DENIED, suspension::explanation(plan, item, start)));
    }
    let check_context = CheckContext { now, context: item.context.clone(), suspended: suspended.clone() };
    SubjectChecks::with_kind(plan, view, &item.subject, kind, &check_context).explain(
        member,
        &item.resource.object_id,
        budget,
        explanation_limits,
    )
}

/// Whether a call in the permission of `item` holds by itself, as it would for granting.
pub fn check_call(
    plan: &Plan,
    view: &dyn TupleReader,
    item: &CheckItem,
    call: &Call,
    now: TimestampMs,
) -> Result<Verdict, CheckError> {
    let at = (resource_member(plan, &item.resource, &item.permission)?, &item.resource.object_id);
    let check_context = CheckContext::without_suspensions(now, item.context.clone());
    let mut checks = SubjectChecks::new(plan, view, &item.subject, &check_context)?;
    Ok(checks.call(&CallPlan::new(plan.schema(), call, false), at, &Budget::default())?.0)
}

/// Answers many queries over one view at one time. Each has a budget of its own. Items with the same subject and
/// context share results, and are answered in their order.
pub fn check_bulk(
    plan: &Plan,
    view: &dyn TupleReader,
    items: &[CheckItem],
    now: TimeBounds,
    suspended: &SuspendedSubjects,
    budget: &Budget,
) -> Vec<Result<CheckOutcome, CheckError>> {
    let mut groups: HashMap<(&SubjectRef, &CaveatContext), usize> = HashMap::with_capacity(items.len());
    let mut check_context: Vec<CheckContext> = Vec::new();
    let mut order: Vec<(usize, usize)> = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        let group = *groups.entry((&item.subject, &item.context)).or_insert_with(|| {
            check_context.push(CheckContext { now, context: item.context.clone(), suspended: suspended.clone() });
            check_context.len() - 1
        });
        order.push((group, index));
    }
    order.sort_unstable();
    let mut results: Vec<Option<Result<CheckOutcome, CheckError>>> = items.iter().map(|_| None).collect();
    // The checks of the last group that had to read the view, with the number of that group. The next group reuses them.
    let mut last: Option<(usize, SubjectChecks<'_>)> = None;
    for (group, index) in order {
        let item = &items[index];
        let result = resource_member(plan, &item.resource, &item.permission).and_then(|member| {
            let kind = subject_kind(plan, &item.subject)?;
            if suspension::since(suspended, &item.subject)?.is_some() {
                return Ok(suspension::DENIED);
            }
            let check_context = &check_context[group];
            let (about, checks) = match &mut last {
                Some(last) => last,
                None => last.insert((group, SubjectChecks::with_kind(plan, view, &item.subject, kind, check_context))),
            };
            if *about != group {
                checks.turn_to(&item.subject, kind, check_context);
                *about = group;
            }
            checks.decide(member, &item.resource.object_id, budget)
        });
        results[index] = Some(result);
    }
    results.into_iter().map(|result| result.expect("every item stands in one group")).collect()
}
