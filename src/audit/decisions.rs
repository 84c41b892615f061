//! Collects the check decisions of one call, and determines which audit lines they get. Nodes and edges (Quorate's
//! sidecars) both use this, so their lines are the same.
//!
//! | a query | gets |
//! |---|---|
//! | of a chosen type | a line of its own, with the path if it was allowed |
//! | in a call of the sample | a place in the line of its call |
//! | that was denied | a place in the line of its call, if the rate allows that line |
//!
//! All other queries are only counted: most calls get no line, and must not pay for formatting one. The operator
//! chooses the types. A *path* is the relationships that allowed a query.

use std::sync::Arc;

use quorate_core::engine::{CheckItem, Derivation, Explanation, ExplanationLimits, Verdict};
use quorate_core::model::{Decision, Tuple, TupleKey};
use serde_json::Value;

use crate::answer::{AnswerSummary, CheckAnswer};
use crate::line::{Line, PathStep, Selection};
use crate::policy::AuditPolicy;
use crate::request::{ContextualRelationships, RequestSummary};
use crate::summary::{LIST_BYTES, LIST_ITEMS, ListSize, TruncatedList, query_text, values};

/// The limit for the explanation that a path is taken from.
pub const PATH_LIMITS: ExplanationLimits = ExplanationLimits { nodes: 400, bytes: LIST_BYTES };

#[derive(Debug, Clone, PartialEq)]
pub struct Decisions {
    policy: Arc<AuditPolicy>,
    is_sampled: bool,
    is_bulk: bool,
    count: u64,
    recorded: Vec<RecordedCheck>,
    /// All queries, if the call is in the sample.
    all: Queries,
    /// Those that were not allowed, and have no line of their own.
    denied: Queries,
    /// The values in the context of the last query that was listed.
    context: Option<Value>,
    /// The contextual relationships of the call.
    brought: Vec<TupleKey>,
}

/// A query of a chosen type.
#[derive(Debug, Clone, PartialEq)]
struct RecordedCheck {
    query: String,
    answer: CheckAnswer,
    context: Option<Value>,
    path: Option<Vec<PathStep>>,
    is_path_whole: bool,
}

/// Queries, and the answers to those that are shown.
#[derive(Debug, Clone, PartialEq, Default)]
struct Queries {
    texts: TruncatedList,
    answers: Vec<CheckAnswer>,
}

impl Queries {
    fn add(&mut self, item: &CheckItem, answer: &CheckAnswer) {
        if self.texts.include(|| query_text(item)) {
            self.answers.push(answer.clone());
        }
    }
}

impl Decisions {
    pub(crate) fn new(policy: Arc<AuditPolicy>, is_sampled: bool, is_bulk: bool) -> Self {
        let all = Queries::default();
        let denied = Queries::default();
        let recorded = Vec::new();
        let brought = Vec::new();
        Self { policy, is_sampled, is_bulk, count: 0, recorded, all, denied, context: None, brought }
    }

    /// Notes a decision; `None` for a query that failed. Returns a place if the line needs a path: give it to
    /// [`Decisions::explain`].
    pub fn add(&mut self, item: &CheckItem, decision: Option<&Decision>) -> Option<usize> {
        self.note(item, decision.map_or(CheckAnswer::ERROR, CheckAnswer::from), decision == Some(&Decision::Allowed))
    }

    /// Notes a query that a gateway took for this `answer`, because it got no decision.
    pub fn add_refused(&mut self, item: &CheckItem, answer: impl Into<CheckAnswer>) {
        self.note(item, answer.into(), false);
    }

    fn note(&mut self, item: &CheckItem, answer: CheckAnswer, is_allowed: bool) -> Option<usize> {
        self.count += 1;
        let context = || values(&item.context, &self.policy.caveat_values);
        if self.is_sampled {
            self.all.add(item, &answer);
        }
        if self.policy.types.contains(item.resource.object_type.as_str()) {
            let query = query_text(item);
            let context = context();
            self.recorded.push(RecordedCheck { query, answer, context, path: None, is_path_whole: !is_allowed });
            return is_allowed.then(|| self.recorded.len() - 1);
        }
        if !self.is_bulk && (self.is_sampled || !is_allowed) {
            self.context = context();
        }
        if !is_allowed {
            self.denied.add(item, &answer);
        }
        None
    }

    /// Notes the contextual relationships of the call, before its decisions are explained.
    pub fn bring(&mut self, tuples: &[Tuple]) {
        self.brought.extend(tuples.iter().map(|tuple| tuple.key.clone()));
    }

    /// Gives the allowed query at `index` its path.
    pub fn explain(&mut self, index: usize, explanation: &Explanation) {
        let mut path = Vec::new();
        self.collect_path(&explanation.root, &mut path);
        let mut bytes = 0;
        let fits = |step: &&PathStep| {
            bytes += step.relationship.len() + step.values.as_ref().map_or(0, |values| values.to_string().len());
            bytes <= LIST_BYTES
        };
        let shown = path.iter().take(LIST_ITEMS).take_while(fits).count();
        if let Some(recorded) = self.recorded.get_mut(index) {
            recorded.is_path_whole = shown == path.len() && !explanation.truncated;
            path.truncate(shown);
            recorded.path = Some(path);
        }
    }

    /// Collects the relationships by which `derivation` holds, from the resource to the subject.
    fn collect_path(&self, derivation: &Derivation, path: &mut Vec<PathStep>) {
        for step in derivation.steps.iter().filter(|step| !step.is_excluded()) {
            let verdicts = [step.tuple.as_ref().map(|it| it.verdict), step.derivation.as_ref().map(|it| it.verdict)];
            if verdicts.into_iter().flatten().any(|verdict| verdict != Verdict::True) {
                continue;
            }
            if let Some(tuple) = &step.tuple {
                let brought = self.brought.contains(&tuple.key);
                path.push(PathStep {
                    relationship: tuple.key.to_string(),
                    written_at: (!brought).then(|| tuple.written_at.index()),
                    brought,
                    caveat: tuple.caveat.as_ref().map(|caveat| caveat.name.clone()),
                    values: tuple.caveat.as_ref().and_then(|it| values(&it.context, &self.policy.caveat_values)),
                });
            }
            if let Some(derivation) = &step.derivation {
                self.collect_path(derivation, path);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether the call is in the sample.
    pub fn is_sampled(&self) -> bool {
        self.is_sampled
    }

    /// Whether the call may get a line.
    pub fn is_wanted(&self) -> bool {
        self.is_sampled || !self.recorded.is_empty() || self.denied.texts.size().count > 0
    }

    /// Whether the call must not be answered before its lines are written.
    pub fn is_required(&self) -> bool {
        self.policy.checks_required && !self.recorded.is_empty()
    }

    /// The lines, each made from that of the `call`. `admits_denial` says whether the rate allows one about denials.
    pub(crate) fn into_lines(self, admits_denial: impl FnOnce() -> bool, call: impl FnOnce() -> Line) -> Vec<Line> {
        let has_denied = self.denied.texts.size().count > 0;
        // Denials matter more than the first items of a long call.
        let shows_all = !has_denied || self.all.answers.len() as u64 == self.count;
        let listed = if self.is_sampled && (self.is_bulk || self.recorded.is_empty()) {
            Some(if shows_all { (Selection::Sample, &self.all) } else { (Selection::Denied, &self.denied) })
        } else {
            (has_denied && admits_denial()).then_some((Selection::Denied, &self.denied))
        };
        if listed.is_none() && self.recorded.is_empty() {
            return Vec::new();
        }
        let call = call();
        if self.is_empty() {
            // The call failed before anything was decided.
            return vec![Line { selected: Some(Selection::Sample), ..call }];
        }
        // All lines repeat what the request says beside its queries.
        let request = call.what.as_ref();
        let gateway = request.and_then(RequestSummary::gateway);
        let brought = request.and_then(RequestSummary::contextual).cloned().or_else(|| {
            ContextualRelationships::from_list(&TruncatedList::from_items(&self.brought, ToString::to_string))
        });
        let line = |selected, what, answer| Line {
            what: Some(what),
            answer: Some(answer),
            selected: Some(selected),
            ..call.clone()
        };
        let check_line = |selected, query: &str, context: &Option<Value>, answer: &CheckAnswer| {
            let what = RequestSummary::Check {
                check: query.to_owned(),
                context: context.clone(),
                brought: brought.clone(),
                gateway: gateway.cloned().map(Box::new),
            };
            line(selected, what, AnswerSummary::Check(answer.clone()))
        };
        let call_line = listed.map(|(selected, Queries { texts, answers })| match (texts.shown(), &answers[..]) {
            ([query], [answer]) if !self.is_bulk => check_line(selected, query, &self.context, answer),
            (queries, _) => {
                let size = ListSize::new(self.count, queries.len());
                let denied = (selected == Selection::Denied).then_some(texts.size().count);
                let what = RequestSummary::Checks { checks: queries.to_vec(), size, brought: brought.clone() };
                line(selected, what, AnswerSummary::Checks { decisions: answers.clone(), size, denied })
            }
        });
        let own_lines = self.recorded.iter().map(|recorded| Line {
            path: recorded.path.clone(),
            path_incomplete: !recorded.is_path_whole,
            ..check_line(Selection::Type, &recorded.query, &recorded.context, &recorded.answer)
        });
        call_line.into_iter().chain(own_lines).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::caveat::CaveatContext;
    use quorate_core::model::{ObjectRef, RelationName, SubjectRef};
    use serde_json::json;

    use super::*;
    use crate::{Caller, Kind, NameSet};

    fn item(of_type: &str, id: usize) -> CheckItem {
        CheckItem {
            resource: ObjectRef::new(of_type, &id.to_string()).expect("valid"),
            permission: RelationName::new("view").expect("valid"),
            subject: SubjectRef::new("user", "tom", "").expect("valid"),
            context: CaveatContext::from_json_text(r#"{"amount": 5, "pin": "1234"}"#).expect("a context"),
        }
    }

    /// The lines of a call whose queries are about these types, and allowed or not.
    fn lines(is_sampled: bool, has_rate: bool, asked: &[(&str, bool)]) -> Vec<Value> {
        let names = |name: &str| NameSet::new(&[name.to_owned()]).expect("a name");
        let policy = AuditPolicy { types: names("payment"), caveat_values: names("amount"), ..AuditPolicy::default() };
        let mut decisions = Decisions::new(Arc::new(policy), is_sampled, asked.len() > 1);
        for (id, (of_type, is_allowed)) in asked.iter().enumerate() {
            let decision = if *is_allowed { Decision::Allowed } else { Decision::Denied };
            let index = decisions.add(&item(of_type, id), Some(&decision));
            assert_eq!(index.is_some(), *is_allowed && *of_type == "payment");
        }
        let lines = decisions.into_lines(|| has_rate, || Line::new(Kind::Read, Caller::default()));
        lines.iter().map(|line| serde_json::from_slice(&line.to_bytes()).expect("JSON")).collect()
    }

    #[test]
    fn one_query_has_at_most_one_line_for_the_strongest_reason() {
        for (is_sampled, has_rate, asked, expected) in [
            (false, true, ("document", true), None),
            (true, false, ("document", true), Some("sample")),
            (false, true, ("document", false), Some("denied")),
            (false, false, ("document", false), None),
            (true, false, ("document", false), Some("sample")),
            (false, false, ("payment", false), Some("type")),
            (true, true, ("payment", true), Some("type")),
        ] {
            let found = lines(is_sampled, has_rate, &[asked]);
            let selected: Vec<_> = found.iter().filter_map(|line| line["selected"].as_str()).collect();
            assert_eq!(selected, Vec::from_iter(expected), "{is_sampled} {has_rate} {asked:?}");
            for line in found {
                let what = json!({ "check": format!("{}:0#view@user:tom", asked.0), "context": { "amount": 5 } });
                let answer = json!(if asked.1 { "allowed" } else { "denied" });
                assert_eq!((&line["what"], &line["answer"]), (&what, &answer));
                assert_eq!(line["path_incomplete"] == true, asked == ("payment", true), "no path was given: {line}");
            }
        }
    }

    #[test]
    fn a_long_call_hides_neither_a_denial_nor_a_chosen_type() {
        let mut asked = vec![("document", true); 500];
        (asked[300], asked[400]) = (("document", false), ("payment", true));
        for is_sampled in [false, true] {
            let found = lines(is_sampled, true, &asked);
            assert_eq!(found.len(), 2);
            let what = json!({ "count": 500, "checks": ["document:300#view@user:tom"], "left_out": 499 });
            let answer = json!({ "count": 500, "decisions": ["denied"], "left_out": 499, "denied": 1 });
            assert_eq!((&found[0]["what"], &found[0]["answer"]), (&what, &answer));
            assert_eq!(found[1]["what"]["check"], "payment:400#view@user:tom");
        }
        let short = lines(true, false, &[("document", true), ("document", false)]);
        assert_eq!(short[0]["answer"], json!({ "count": 2, "decisions": ["allowed", "denied"] }));
    }
}
