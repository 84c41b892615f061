//! Checks one answer of a chaos run against the oracle (the harness's own reference evaluator), on one state and under
//! the schema version that applies there. All parts of the answer are compared with the same state, so an answer that
//! mixes two states is wrong unless both agree.

use std::collections::BTreeSet;

use super::clocks::Clocks;
use super::qualifiers::decision;
use super::schema_versions::Schemas;
use super::{Property, ReleasePeriod, Verdict};
use crate::history::{Answer, Operation, Qualifiers, Relationship, Request, Workload};
use crate::oracle::{
    ActiveSchemas, DIVIDED, Decision, Rules, State, VERSIONS, decide, members, resources, users, wrong_leaves,
};

/// What an answer is compared with: a state, and the schema versions that may apply to each query.
pub(super) struct Truth<'a> {
    pub(super) state: &'a State,
    pub(super) schemas: &'a Schemas<'a>,
    pub(super) clocks: &'a Clocks,
    pub(super) earlier_release: &'a [ReleasePeriod],
}

/// Verdicts on answers.
pub(super) struct Verdicts {
    /// On all answers.
    pub(super) answers: Verdict,
    /// On answers that depend on which version of the schema answers.
    pub(super) versions: Verdict,
}

impl Verdicts {
    /// Empty verdicts; `answers` is about this property.
    pub(super) fn new(property: Property) -> Self {
        Self { answers: Verdict::new(property), versions: Verdict::new(Property::Versions) }
    }
}

impl Truth<'_> {
    /// The right answer, if it is the same under all of `versions`; else `None`.
    fn agreed<T: Ord>(&self, versions: &BTreeSet<usize>, decide: impl Fn(&State, &Rules) -> T) -> Option<T> {
        let mut found: BTreeSet<T> =
            versions.iter().map(|version| decide(self.state, Rules::version(*version))).collect();
        if found.len() == 1 { found.pop_first() } else { None }
    }

    /// The versions that may answer a list that is asked for an object.
    fn of_list(&self, object: (&str, &str)) -> BTreeSet<usize> {
        self.schemas.active_schemas.iter().map(|active_schemas| active_schemas.of_list(object)).collect()
    }

    /// The right ids of a lookup or an expansion, if they are the same under all schemas that may be active; else `None`.
    fn listed(&self, request: &Request) -> Option<BTreeSet<String>> {
        let under = |schemas: &ActiveSchemas| {
            if let Request::Resources { kind, permission, user, .. } = request {
                Some(schemas.resources(self.state, kind, permission, user))
            } else if let Request::Subjects { kind, id, permission, .. } = request {
                Some(schemas.users(self.state, kind, id, permission))
            } else if let Request::Expand { kind, id, permission, .. } = request {
                Some(users(self.state, Rules::version(schemas.of_list((kind, id))), kind, id, permission))
            } else {
                None
            }
        };
        self.agreed_under(under)?
    }

    /// The right answer, if it is the same under all schemas that may be active; else `None`.
    fn agreed_under<T: Ord>(&self, decide: impl Fn(&ActiveSchemas) -> T) -> Option<T> {
        let mut found: BTreeSet<T> = self.schemas.active_schemas.iter().map(decide).collect();
        if found.len() == 1 { found.pop_first() } else { None }
    }

    /// The versions that may answer a query of a request.
    fn of_query(&self, request: &Request, query: &Relationship) -> BTreeSet<usize> {
        match request {
            Request::Pinned { version, .. } => self.schemas.named(version).into_iter().collect(),
            Request::Check { .. }
            | Request::ContentCheck { .. }
            | Request::Write(_)
            | Request::Schema { .. }
            | Request::Version { .. }
            | Request::Floors { .. }
            | Request::Suspension { .. }
            | Request::List { .. }
            | Request::Resources { .. }
            | Request::Subjects { .. }
            | Request::Expand { .. } => {
                self.schemas.active_schemas.iter().map(|active_schemas| active_schemas.of_check(query)).collect()
            }
        }
    }

    /// Whether an answer about objects of a type depends on which version answers.
    fn is_divided<T: Ord>(&self, kind: &str, decide: impl Fn(&State, &Rules) -> T) -> bool {
        kind == DIVIDED && self.agreed(&(0..VERSIONS).collect(), decide).is_none()
    }

    /// Checks one answer.
    pub(super) fn verify(&self, verdicts: &mut Verdicts, operation: &Operation) {
        let Some(answer) = operation.answer() else { return };
        match (&operation.request, answer) {
            (
                Request::Check { queries, .. } | Request::Pinned { queries, .. },
                Answer::Decided { index, allowed, beside },
            ) => {
                self.decisions(verdicts, operation, *index, queries, allowed, &beside.conditional);
            }
            (Request::ContentCheck { query }, Answer::Decided { index, allowed, beside }) => {
                let queries = std::slice::from_ref(query);
                self.decisions(verdicts, operation, *index, queries, allowed, &beside.conditional);
            }
            (Request::List { kind, id, .. }, Answer::Listed { index: Some(index), relationships, .. }) => {
                let right = self.state.list(kind, id.as_deref());
                all_of(&mut verdicts.answers, operation, *index, relationships, &right);
            }
            (Request::Resources { kind, permission, user, .. }, Answer::Found { index: Some(index), ids, .. }) => {
                let found = |state: &State, rules: &Rules| resources(state, rules, kind, permission, user);
                self.list(verdicts, operation, *index, ids, ("user", user), found);
            }
            (Request::Subjects { kind, id, permission, .. }, Answer::Found { index: Some(index), ids, .. }) => {
                let found = |state: &State, rules: &Rules| users(state, rules, kind, id, permission);
                self.list(verdicts, operation, *index, ids, (kind, id), found);
            }
            (Request::Expand { kind, id, permission, .. }, Answer::Expanded { index, tree, .. }) => {
                let said: Vec<String> = members(tree).into_iter().collect();
                let found = |state: &State, rules: &Rules| users(state, rules, kind, id, permission);
                self.list(verdicts, operation, *index, &said, (kind, id), found);
                let wrong = wrong_leaves(self.state, tree);
                verdicts.answers.expect(wrong.is_empty(), &[operation.index], || {
                    format!("at {index}, node {} expanded {wrong:?}", operation.node)
                });
            }
            (Request::List { .. }, Answer::Listed { index: None, relationships, .. }) => {
                without_index(&mut verdicts.answers, operation, relationships);
            }
            (Request::Resources { .. } | Request::Subjects { .. }, Answer::Found { index: None, ids, .. }) => {
                without_index(&mut verdicts.answers, operation, ids);
            }
            (
                Request::Write(_) | Request::Schema { .. } | Request::Floors { .. } | Request::Suspension { .. },
                Answer::Written { .. },
            )
            | (Request::Version { .. }, Answer::Version { .. }) => {}
            (
                request,
                Answer::Written { .. }
                | Answer::Version { .. }
                | Answer::Decided { .. }
                | Answer::Listed { .. }
                | Answer::Found { .. }
                | Answer::Expanded { .. },
            ) => {
                let what = format!("{answer:?} is no answer to a {}", request.name());
                verdicts.answers.violation(&[operation.index], what);
            }
        }
    }

    /// Whether an empty answer is right; `None` if that depends on the schema.
    pub(super) fn is_empty(&self, request: &Request) -> Option<bool> {
        match request {
            Request::List { kind, id, .. } => Some(self.state.list(kind, id.as_deref()).is_empty()),
            Request::Resources { kind, permission, user, .. } => {
                self.agreed_under(|schemas| schemas.resources(self.state, kind, permission, user).is_empty())
            }
            Request::Subjects { kind, id, permission, .. } => {
                self.agreed_under(|schemas| schemas.users(self.state, kind, id, permission).is_empty())
            }
            Request::Write(_)
            | Request::Schema { .. }
            | Request::Version { .. }
            | Request::Floors { .. }
            | Request::Suspension { .. }
            | Request::Check { .. }
            | Request::Pinned { .. }
            | Request::ContentCheck { .. }
            | Request::Expand { .. } => Some(false),
        }
    }

    fn decisions(
        &self,
        verdicts: &mut Verdicts,
        operation: &Operation,
        index: u64,
        queries: &[Relationship],
        allowed: &[bool],
        conditional: &[usize],
    ) {
        if queries.len() != allowed.len() {
            let what = format!("{} queries and {} answers", queries.len(), allowed.len());
            verdicts.answers.violation(&[operation.index], what);
        }
        for (position, (query, allowed)) in queries.iter().zip(allowed).enumerate() {
            let versions = self.of_query(&operation.request, query);
            let Some(right) = self.right(operation, query, &versions) else {
                verdicts.answers.undecided += 1;
                continue;
            };
            let said = decision(*allowed, conditional.contains(&position));
            let what = || format!("{query} at {index} is {right:?}, and {} said {said:?}", who(operation));
            verdicts.answers.expect(said == right, &[operation.index], what);
            if self.is_divided(&query.kind, |state, rules| decide(state, rules, query)) {
                let what = || format!("{}, where {}", what(), self.describe_versions(&versions));
                verdicts.versions.expect(said == right, &[operation.index], what);
            }
        }
    }

    /// The right answer to a query; `None` if it depends on the schema, or on the moment of the query.
    fn right(&self, operation: &Operation, query: &Relationship, versions: &BTreeSet<usize>) -> Option<Decision> {
        // Only relationships of this workload expire.
        if operation.workload != Workload::Expiration {
            return self.agreed(versions, |state, rules| decide(state, rules, query));
        }
        let (earliest, latest) = self.clocks.between(operation.start, operation.end);
        let at = |time: u64| {
            let terms = Qualifiers { time: Some(time), ..query.terms };
            self.agreed(versions, |state, rules| decide(state, rules, &Relationship { terms, ..query.clone() }))
        };
        at(earliest).filter(|right| at(latest) == Some(*right))
    }

    /// Compares ids with the right ones. `find` lists them under one version, to tell whether the versions differ.
    fn list(
        &self,
        verdicts: &mut Verdicts,
        operation: &Operation,
        index: u64,
        said: &[String],
        asked_for: (&str, &str),
        find: impl Fn(&State, &Rules) -> BTreeSet<String>,
    ) {
        let versions = self.of_list(asked_for);
        // During a rollout, 1.7.0 lists all that the list's version finds, even what a check denies.
        let is_earlier = self.earlier_release.iter().any(|period| period.may_have_answered(operation));
        let is_certain =
            |right: &BTreeSet<String>| !is_earlier || self.agreed(&versions, &find).as_ref() == Some(right);
        let Some(right) = self.listed(&operation.request).filter(is_certain) else {
            verdicts.answers.undecided += 1;
            return;
        };
        let is_right = all_of(&mut verdicts.answers, operation, index, said, &right);
        if operation.request.kinds().iter().any(|kind| self.is_divided(kind, &find)) {
            verdicts.versions.expect(is_right, &[operation.index], || {
                let who = who(operation);
                format!(
                    "{:?} at {index}, by {who}, is {right:?}, where {}",
                    operation.request,
                    self.describe_versions(&versions)
                )
            });
        }
    }

    fn describe_versions(&self, versions: &BTreeSet<usize>) -> String {
        let active_schemas: Vec<&ActiveSchemas> = self.schemas.active_schemas.iter().collect();
        format!("version {versions:?} answers; there are {active_schemas:?}")
    }
}

/// Expects everything that is right, each once, and nothing else. Returns whether that holds.
fn all_of<T: Ord + Clone + std::fmt::Debug>(
    verdict: &mut Verdict,
    operation: &Operation,
    index: u64,
    said: &[T],
    right: &BTreeSet<T>,
) -> bool {
    let distinct: BTreeSet<T> = said.iter().cloned().collect();
    let is_right = distinct.len() == said.len() && distinct == *right;
    verdict.expect(is_right, &[operation.index], || {
        let missing = right.difference(&distinct);
        let extra = distinct.difference(right);
        let missing: Vec<_> = missing.collect();
        let extra: Vec<_> = extra.collect();
        let twice = said.len() - distinct.len();
        format!(
            "{:?} at {index}, by {}: missing {missing:?}, too many {extra:?}, {twice} twice",
            operation.request,
            who(operation)
        )
    });
    is_right
}

/// Only an empty answer may name no index. The replay checks which state it can be of.
fn without_index<T>(verdict: &mut Verdict, operation: &Operation, said: &[T]) {
    if !said.is_empty() {
        verdict.violation(&[operation.index], format!("{} things were found, of no state", said.len()));
    }
}

pub(super) fn who(operation: &Operation) -> String {
    let mode = operation.request.mode().map_or("no", |mode| mode.name());
    let what = if operation.workload == Workload::Edge { "node or edge" } else { "node" };
    format!("{what} {} ({mode} read)", operation.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Mode, Outcome, ReadMetadata, RolloutBy, Store, Update};
    use crate::oracle::Rollout;
    use crate::synthetic_record;

    #[test]
    fn only_an_earlier_release_may_list_a_user_whom_a_check_denies() {
        let mut state = State::default();
        state.apply(&[Update::Touch(Relationship::of("memo:plan#reader@user:amy"))]);
        // Amy is in the share and the memo is not, so the list has version 0 and her check version 1.
        let rollout = Rollout { name: "41-6b04da1d".to_owned(), version: 1, by: RolloutBy::Subject, share: 180 };
        let mut schemas = Schemas::of(std::iter::empty());
        schemas.active_schemas.insert(ActiveSchemas { in_force: 0, rollout: Some(rollout) });
        let clocks = Clocks::of(&synthetic_record::clean(1, 1));
        let earlier_release = &[ReleasePeriod { node: 1, from: 10, until: Some(20) }];
        let truth = Truth { state: &state, schemas: &schemas, clocks: &clocks, earlier_release };
        for (node, start, violations) in [(1, 15, 0), (1, 5, 1), (1, 25, 1), (2, 15, 1)] {
            let [kind, id, permission, amy] = ["memo", "plan", "see", "amy"].map(str::to_owned);
            let operation = Operation {
                index: 1,
                process: 1,
                workload: Workload::Schema,
                node,
                store: Store::Default,
                start,
                end: start + 1,
                request: Request::Subjects { mode: Mode::Minimal, kind, id, permission },
                outcome: Outcome::Ok(Answer::Found { index: Some(1), beside: ReadMetadata::default(), ids: vec![amy] }),
            };
            let mut verdicts = Verdicts::new(Property::Answers);
            truth.verify(&mut verdicts, &operation);
            assert_eq!(verdicts.answers.violations, violations, "node {node} at {start}");
        }
    }
}
