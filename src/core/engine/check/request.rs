//! The entry points: one check, and many over one view.

use foldhash::{HashMap, HashMapExt};

use super::batch::SubjectChecks;
use super::evaluation::Evaluation;
use super::qualifiers::QualifierEvaluator;
use crate::caveat::CaveatContext;
use crate::engine::plan::{CallPlan, MemberId, Plan, SubjectKind, TypeId};
use crate::engine::{Budget, CheckError, Explanation, ExplanationLimits, Verdict, suspension};
use crate::model::{Decision, ObjectRef, RelationName, SubjectRef, SuspendedSubjects, TimestampMs, TypeName};
use crate::schema::{Call, WildcardSubjects};
use crate::store::TupleReader;

/// One question.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CheckItem {
    /// The resource.
    pub resource: ObjectRef,
    /// The relation or permission.
    pub permission: RelationName,
    /// The subject.
    pub subject: SubjectRef,
    /// Parameters of caveats.
    pub context: CaveatContext,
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
    // It is large, and nothing moves it from here.
    let mut evaluation = Evaluation::new(plan, view, subject, kind, QualifierEvaluator::new(plan, check_context));
    let decision = evaluation.decide(member, &resource.object_id, budget)?;
    Ok(evaluation.outcome(decision))
}

/// The same as [`check`], with an explanation, as far as there is room for it.
pub fn explain(
    plan: &Plan,
    view: &dyn TupleReader,
    item: &CheckItem,
    now: TimestampMs,
    suspended: &SuspendedSubjects,
    budget: &Budget,
    explanation_limits: ExplanationLimits,
) -> Result<(CheckOutcome, Explanation), CheckError> {
    let member = resource_member(plan, &item.resource, &item.permission)?;
    let subject = (&item.subject, subject_kind(plan, &item.subject)?);
    if let Some(start) = suspension::since(suspended, &item.subject)? {
        return Ok((suspension::DENIED, suspension::explanation(plan, item, start)));
    }
    let check_context = CheckContext { now, context: item.context.clone(), suspended: suspended.clone() };
    SubjectChecks::of(plan, view, subject, &check_context).explain(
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

/// Answers many questions over one view at one time. Each has a budget of its own. Items with the same subject and
/// context share results, and are answered in their order.
pub fn check_bulk(
    plan: &Plan,
    view: &dyn TupleReader,
    items: &[CheckItem],
    now: TimestampMs,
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
    // Of the last group that had a question for the view.
    let mut last: Option<(usize, SubjectChecks<'_>)> = None;
    for (group, index) in order {
        let item = &items[index];
        let result = resource_member(plan, &item.resource, &item.permission).and_then(|member| {
            let subject = (&item.subject, subject_kind(plan, &item.subject)?);
            if suspension::since(suspended, &item.subject)?.is_some() {
                return Ok(suspension::DENIED);
            }
            let check_context = &check_context[group];
            let (about, checks) = match &mut last {
                Some(last) => last,
                None => last.insert((group, SubjectChecks::of(plan, view, subject, check_context))),
            };
            if *about != group {
                checks.turn_to(subject, check_context);
                *about = group;
            }
            checks.decide(member, &item.resource.object_id, budget)
        });
        results[index] = Some(result);
    }
    results.into_iter().map(|result| result.expect("every item stands in one group")).collect()
}

// Finds the names of a question in the plan.

/// The member that is asked for on one object.
pub(in crate::engine) fn resource_member(
    plan: &Plan,
    resource: &ObjectRef,
    permission: &RelationName,
) -> Result<MemberId, CheckError> {
    if resource.object_id.is_wildcard() {
        return Err(CheckError::WildcardResource { resource: resource.clone() });
    }
    member(plan, &resource.object_type, permission)
}

/// The kind of subject that is asked for. It may be a wildcard in languages where a wildcard stands for objects alone:
/// it has what is written for everyone.
pub(in crate::engine) fn subject_kind(plan: &Plan, subject: &SubjectRef) -> Result<SubjectKind, CheckError> {
    if subject.is_wildcard() && plan.schema().everyone == WildcardSubjects::WithUsersets {
        return Err(CheckError::WildcardSubject { subject: subject.object.clone() });
    }
    kind(plan, subject)
}

/// The kind of `subject`, which may be a wildcard.
pub(in crate::engine) fn kind(plan: &Plan, subject: &SubjectRef) -> Result<SubjectKind, CheckError> {
    match &subject.relation {
        None => definition(plan, &subject.object.object_type).map(SubjectKind::Object),
        Some(relation) => member(plan, &subject.object.object_type, relation).map(SubjectKind::Userset),
    }
}

/// The type of that name.
pub(in crate::engine) fn definition(plan: &Plan, name: &TypeName) -> Result<TypeId, CheckError> {
    plan.type_id(name)
        .ok_or_else(|| CheckError::UnknownDefinition { is_model: plan.schema().outline.is_model, name: name.clone() })
}

/// The relation or permission of that name.
pub(in crate::engine) fn member(
    plan: &Plan,
    object_type: &TypeName,
    name: &RelationName,
) -> Result<MemberId, CheckError> {
    let found = plan.member_id(definition(plan, object_type)?, name);
    found.ok_or_else(|| CheckError::UnknownRelation {
        is_model: plan.schema().outline.is_model,
        definition: object_type.clone(),
        name: name.clone(),
    })
}

// What comes of a check.

/// The answer, and what it cost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckOutcome {
    /// The answer.
    pub decision: Decision,
    /// Tuples looked up or visited.
    pub reads: u64,
    /// Steps that evaluations of caveats took.
    pub caveat_steps: u64,
    /// Relations and permissions of objects that were evaluated; none when the answer was known from an earlier item.
    pub evaluated: u64,
    /// The earliest expiration among what the answer depends on; the answer cannot change before that. `None` if
    /// nothing expires.
    pub holds_until: Option<TimestampMs>,
}

/// Steps of a caveat that cost about as much as one tuple.
pub(super) const CAVEAT_STEPS_PER_READ: u64 = 100;

impl CheckOutcome {
    /// The total cost, in tuples.
    pub(in crate::engine) fn work(&self) -> u64 {
        self.reads + self.caveat_steps / CAVEAT_STEPS_PER_READ
    }
}

// The input of a check besides its question: the time, the parameters of caveats, and who is suspended.

/// The time and the context that relationships are evaluated with. The engine reads no clock.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Default))]
pub struct CheckContext {
    /// A relationship that expires at this time or before does not count.
    pub now: TimestampMs,
    /// Parameters of caveats. What is stored with a relationship takes precedence.
    pub context: CaveatContext,
    /// The subjects that are denied everything.
    pub suspended: SuspendedSubjects,
}

impl CheckContext {
    /// The context at `now` where there are no suspensions, such as in a file of tests.
    #[must_use]
    pub fn without_suspensions(now: TimestampMs, context: CaveatContext) -> Self {
        Self { now, context, suspended: SuspendedSubjects::NONE }
    }
}
