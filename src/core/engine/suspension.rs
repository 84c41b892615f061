//! Applies suspensions (blocks that deny one subject everything) to the results of queries. A check tests for a
//! suspension before the evaluation; a lookup of subjects or an expansion excludes suspended subjects afterwards. So
//! the evaluation itself does not depend on suspensions.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    CheckError, CheckItem, CheckOutcome, Derivation, ExcludedSubject, ExpandedBody, ExpandedTree, Explanation,
    FoundSubject, Plan, SubjectQuery, Verdict,
};
use crate::model::{Decision, ObjectRef, SubjectRef, SuspendedSubjects, SuspensionStart, SuspensionStatus, TypeName};
use crate::schema::Member;

/// The outcome of every check of a suspended subject.
pub(super) const DENIED: CheckOutcome =
    CheckOutcome { decision: Decision::Denied, reads: 0, caveat_steps: 0, evaluated: 0, holds_until: None };

/// Since when the subject of a query is suspended, if it is. A userset never is.
pub(super) fn since(
    suspended: &SuspendedSubjects,
    subject: &SubjectRef,
) -> Result<Option<SuspensionStart>, CheckError> {
    if subject.relation.is_some() { Ok(None) } else { object_since(suspended, &subject.object) }
}

fn object_since(suspended: &SuspendedSubjects, subject: &ObjectRef) -> Result<Option<SuspensionStart>, CheckError> {
    match suspended.status(subject) {
        None => Ok(None),
        Some(SuspensionStatus::InState(start)) => Ok(Some(start)),
        Some(SuspensionStatus::AfterState(start)) => {
            Err(CheckError::SuspendedLater { subject: subject.clone(), start })
        }
    }
}

/// The suspended subjects that the wildcard of a type would stand for.
fn of_type(suspended: &SuspendedSubjects, subject_type: &TypeName) -> Result<Vec<ObjectRef>, CheckError> {
    let subjects = suspended.subjects().filter(|subject| subject.object_type == *subject_type);
    subjects.map(|subject| object_since(suspended, subject).map(|_| subject.clone())).collect()
}

/// The explanation of the denial for a subject that is suspended since `start`.
pub(super) fn explanation(plan: &Plan, item: &CheckItem, start: SuspensionStart) -> Explanation {
    let member = plan.schema().member(item.resource.object_type.as_str(), item.permission.as_str());
    let root = Derivation {
        resource: item.resource.clone(),
        permission: item.permission.clone(),
        is_relation: matches!(member, Some(Member::Relation(_))),
        verdict: Verdict::False,
        condition: None,
        shown_before: false,
        steps: Vec::new(),
    };
    Explanation { root, truncated: false, suspended: Some(start) }
}

/// Removes the suspended from results of a lookup of subjects, and excludes them from the wildcard.
pub(super) fn exclude_from_list(
    suspended: &SuspendedSubjects,
    query: &SubjectQuery,
    results: Vec<FoundSubject>,
) -> Result<Vec<FoundSubject>, CheckError> {
    if query.subject_relation.is_some() || suspended.is_none() {
        return Ok(results);
    }
    let mut kept = Vec::with_capacity(results.len());
    for mut found in results {
        let subject = ObjectRef { object_type: query.subject_type.clone(), object_id: found.id.clone() };
        if found.id.is_wildcard() {
            let mut by_id: BTreeMap<_, _> = found.excluded.into_iter().map(|it| (it.id, it.missing)).collect();
            by_id.extend(of_type(suspended, &subject.object_type)?.into_iter().map(|it| (it.object_id, Vec::new())));
            found.excluded = by_id.into_iter().map(|(id, missing)| ExcludedSubject { id, missing }).collect();
        } else if object_since(suspended, &subject)?.is_some() {
            continue;
        }
        kept.push(found);
    }
    Ok(kept)
}

/// Puts `tree` under an exclusion of the suspended subjects that it names, or that its wildcards stand for. A tree
/// without any stays as it is.
pub(super) fn exclude_from_tree(suspended: &SuspendedSubjects, tree: ExpandedTree) -> Result<ExpandedTree, CheckError> {
    let mut open = vec![&tree];
    let mut excluded = BTreeSet::new();
    let mut wildcards = BTreeSet::new();
    while let Some(node) = open.pop() {
        match &node.body {
            ExpandedBody::Union(nodes) | ExpandedBody::Intersection(nodes) | ExpandedBody::Exclusion(nodes) => {
                open.extend(nodes);
            }
            ExpandedBody::Subjects(subjects) => {
                for subject in subjects {
                    if subject.is_wildcard() {
                        wildcards.insert(&subject.object.object_type);
                    } else if since(suspended, subject)?.is_some() {
                        excluded.insert(subject.object.clone());
                    }
                }
            }
        }
    }
    for subject_type in wildcards {
        excluded.extend(of_type(suspended, subject_type)?);
    }
    if excluded.is_empty() {
        return Ok(tree);
    }
    let object = tree.object.clone();
    let relation = tree.relation.clone();
    let node = |body| ExpandedTree { object: object.clone(), relation: relation.clone(), body };
    let leaf = node(ExpandedBody::Subjects(excluded.into_iter().map(SubjectRef::direct).collect()));
    Ok(node(ExpandedBody::Exclusion(vec![tree, leaf])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testbed::{Fixture, SchemaText, computed, minus, object, relation_name, subject, type_name};
    use crate::engine::{
        BatchContext, CancelToken, ExplanationLimits, LookupBudget, LookupError, ResourceLookup, ResourceQuery,
        SubjectLookup, expand, explain,
    };
    use crate::model::{Revision, SubjectMap, SuspensionLookup, TimestampMs};

    const START: SuspensionStart = SuspensionStart { index: Revision::new(7), time: TimestampMs(1_796_119_200_500) };

    /// One subject that was suspended after the state of the query.
    #[derive(Debug)]
    struct Later(ObjectRef);

    impl SuspensionLookup for Later {
        fn status(&self, subject: &ObjectRef) -> Option<SuspensionStatus> {
            (*subject == self.0).then_some(SuspensionStatus::AfterState(START))
        }

        fn subjects(&self) -> Box<dyn Iterator<Item = &ObjectRef> + '_> {
            Box::new(std::iter::once(&self.0))
        }
    }

    fn documents(suspended: SuspendedSubjects) -> Fixture {
        let schema = SchemaText::with_users()
            .definition("group")
            .relation("member", "user")
            .definition("doc")
            .relation("viewer", "user user:* group#member")
            .relation("banned", "user")
            .permission("view", minus(computed("viewer"), computed("banned")));
        let tuples = [
            "doc:open#viewer@user:*",
            "doc:open#banned@user:eve",
            "doc:open#banned@user:zoe",
            "doc:plan#viewer@user:ada",
            "doc:plan#viewer@user:tom",
            "doc:team#viewer@group:eng#member",
            "doc:own#viewer@user:ada",
            "group:eng#member@user:tom",
        ];
        let mut fixture = Fixture::new(schema, &tuples);
        fixture.check_context.suspended = suspended;
        fixture
    }

    fn suspended() -> Fixture {
        let subjects = ["user:tom", "user:eve", "group:eng"].map(|text| (object(text), START));
        documents(SuspendedSubjects::new(subjects.into_iter().collect::<SubjectMap<_>>()))
    }

    fn resources(fixture: &Fixture, asked: &str) -> Result<Vec<String>, LookupError> {
        let query = ResourceQuery {
            resource_type: type_name("doc"),
            permission: relation_name("view"),
            subject: subject(asked),
        };
        let context = fixture.check_context.clone();
        let bounds = LookupBudget::default();
        let mut lookup = ResourceLookup::new(&fixture.plan, query, context, TimestampMs(0), 0, bounds)?;
        let mut ids = Vec::new();
        while let Some(found) = lookup.next_batch(&fixture.plan, &*fixture.view, &BatchContext::default(), 10)? {
            ids.extend(found.iter().map(|found| found.id.to_string()));
        }
        ids.sort();
        Ok(ids)
    }

    /// The users who view a document, each followed by those that it does not stand for.
    fn users(fixture: &Fixture, document: &str) -> Result<Vec<String>, LookupError> {
        let resource = object(document);
        let permission = relation_name("view");
        let query = SubjectQuery { resource, permission, subject_type: type_name("user"), subject_relation: None };
        let mut lookup =
            SubjectLookup::new(&fixture.plan, query, fixture.check_context.clone(), LookupBudget::default())?;
        let mut ids = Vec::new();
        while let Some(batch) = lookup.next_batch(&fixture.plan, &*fixture.view, &BatchContext::default())? {
            for found in batch {
                ids.push(found.id.to_string());
                ids.extend(found.excluded.iter().map(|excluded| format!("-{}", excluded.id)));
            }
        }
        Ok(ids)
    }

    #[test]
    fn a_suspended_subject_is_denied_whatever_gives_it_the_permission() {
        let cases = [
            ("doc:plan#view@user:tom", false),
            ("doc:plan#viewer@user:tom", false),
            ("doc:open#view@user:tom", false),
            ("doc:team#view@user:tom", false),
            ("doc:open#view@user:eve", false),
            ("doc:open#view@user:ada", true),
            ("doc:team#view@group:eng#member", true),
        ];
        let fixture = suspended();
        fixture.expect(&cases);
        let together = fixture.ask_bulk(&cases.map(|(query, _)| query)).into_iter().map(Result::unwrap);
        assert_eq!(together.collect::<Vec<_>>(), cases.map(|(_, allowed)| allowed));
        assert!(matches!(fixture.ask("doc:plan#edit@user:tom"), Err(CheckError::UnknownRelation { .. })));
    }

    #[test]
    fn lists_lack_the_suspended_and_the_wildcard_excludes_them() {
        assert_eq!(resources(&documents(SuspendedSubjects::NONE), "user:tom").unwrap(), ["open", "plan", "team"]);
        let fixture = suspended();
        assert!(resources(&fixture, "user:tom").unwrap().is_empty());
        assert_eq!(resources(&fixture, "group:eng#member").unwrap().last().unwrap(), "team");
        assert_eq!(users(&fixture, "doc:plan").unwrap(), ["ada"]);
        assert!(users(&fixture, "doc:team").unwrap().is_empty());
        assert_eq!(users(&fixture, "doc:open").unwrap(), ["*", "-eve", "-tom", "-zoe"]);
    }

    #[test]
    fn a_tree_excludes_the_suspended_that_it_would_include() {
        let fixture = suspended();
        let tree = |document: &str, suspended: &SuspendedSubjects| {
            let resource = object(document);
            let view = relation_name("view");
            let cancel_token = CancelToken::default();
            expand(&fixture.plan, &*fixture.view, &resource, &view, TimestampMs(0), suspended, &cancel_token).unwrap()
        };
        let none = &SuspendedSubjects::NONE;
        let some = &fixture.check_context.suspended;
        assert_eq!(tree("doc:own", some), tree("doc:own", none));
        for (document, excluded) in [("doc:plan", &["user:tom"][..]), ("doc:open", &["user:eve", "user:tom"])] {
            let ExpandedBody::Exclusion(sides) = tree(document, some).body else { panic!("{document}") };
            assert_eq!(sides[0], tree(document, none));
            assert_eq!(sides[1].body, ExpandedBody::Subjects(excluded.iter().map(|text| subject(text)).collect()));
        }
    }

    #[test]
    fn an_explanation_says_since_when() {
        let fixture = suspended();
        let resource = object("doc:plan");
        let permission = relation_name("view");
        let context = Default::default();
        let item = CheckItem { resource, permission, subject: subject("user:tom"), context };
        let now = TimestampMs(0);
        let explanation_limits = ExplanationLimits { nodes: 10, bytes: 1000 };
        let suspended = &fixture.check_context.suspended;
        let (outcome, why) =
            explain(&fixture.plan, &*fixture.view, &item, now.into(), suspended, &fixture.budget, explanation_limits)
                .unwrap();
        assert_eq!(
            (outcome.decision, why.root.verdict, why.suspended),
            (Decision::Denied, Verdict::False, Some(START))
        );
        assert_eq!(START.to_string(), "2026-12-01T10:00:00Z (index 7)");
    }

    #[test]
    fn a_state_from_before_the_suspension_has_no_answer_that_is_about_the_subject() {
        let fixture = documents(SuspendedSubjects::new(Later(object("user:tom"))));
        assert!(matches!(fixture.ask("doc:plan#view@user:tom"), Err(CheckError::SuspendedLater { .. })));
        let together = fixture.ask_bulk(&["doc:plan#view@user:tom", "doc:plan#view@user:ada"]);
        assert!(matches!(together[..], [Err(CheckError::SuspendedLater { .. }), Ok(true)]));
        for list in [resources(&fixture, "user:tom"), users(&fixture, "doc:plan"), users(&fixture, "doc:open")] {
            assert!(matches!(list, Err(LookupError::Check(CheckError::SuspendedLater { .. }))), "{list:?}");
        }
        assert_eq!(users(&fixture, "doc:own").unwrap(), ["ada"]);
    }
}
