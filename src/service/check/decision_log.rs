//! Records the decisions of checks for the audit log. For the resource types that the operator has chosen, an allowed
//! check also gets its *path*: the relationships that allowed it.
//!
//! A path comes from the same snapshot as the decision. The search for a path never changes an answer: if the path
//! cannot be found in time, the audit line says so.

use quorate_audit::PATH_LIMITS;
use quorate_core::engine::{Budget, CancelToken, CheckItem};
use quorate_core::model::{Decision, Error};
use quorate_runtime::request_attributes::with_decisions;

use super::CheckService;
use crate::backend::ReadContext;
use crate::evaluation::EvaluationContext;
use crate::{Call, ItemAnswer};

/// An allowed query whose line needs a path, and its place among the decisions of the call.
pub(crate) type Unexplained = (usize, CheckItem);

/// Notes decisions, if the call is recorded; `None` stands for an error. Returns those that need a path.
pub(crate) fn note<'a>(decided: impl IntoIterator<Item = (&'a CheckItem, Option<&'a Decision>)>) -> Vec<Unexplained> {
    let noted = with_decisions(|decisions| {
        let unexplained = |(item, decision): (&CheckItem, _)| Some((decisions.add(item, decision)?, item.clone()));
        decided.into_iter().filter_map(unexplained).collect()
    });
    noted.unwrap_or_default()
}

/// The same for a check that was decided on the network thread. Its path is usually as quick to find there.
pub(crate) fn note_inline(context: &EvaluationContext, item: &CheckItem, decision: &Decision) -> Vec<Unexplained> {
    let mut unexplained = note([(item, Some(decision))]);
    if let [(index, _)] = unexplained[..]
        && let Some(explanation) = context.explain_inline(item, PATH_LIMITS)
    {
        with_decisions(|decisions| decisions.explain(index, &explanation));
        unexplained.clear();
    }
    unexplained
}

/// The same for the answers to many queries.
pub(crate) fn note_all(items: &[CheckItem], answers: &[Result<ItemAnswer, Error>]) -> Vec<Unexplained> {
    note(items.iter().zip(answers.iter().map(|answer| answer.as_ref().ok().map(|answer| &answer.decision))))
}

impl CheckService {
    /// Finds and notes the paths of these queries, which were decided on `read_context`.
    pub(crate) async fn note_paths(&self, call: Call, read_context: &ReadContext, queries: Vec<Unexplained>) {
        if queries.is_empty() {
            return;
        }
        let part = EvaluationContext(read_context.clone());
        let explain = move |cancel_token: &CancelToken| {
            let budget = Budget::on_behalf_of(cancel_token.clone());
            let explained = |(index, item): &Unexplained| {
                let ready = part.ready(part.version(item)).ok()?;
                Some((*index, part.explained(&ready, item, PATH_LIMITS, &budget).ok()?.explained?))
            };
            Ok(queries.iter().filter_map(explained).collect::<Vec<_>>())
        };
        // Boxed, or this rare future would enlarge the future of every check.
        let found = Box::pin(self.backend.pool.evaluate(call.deadline, explain)).await.unwrap_or_default();
        with_decisions(|decisions| found.iter().for_each(|(index, it)| decisions.explain(*index, &it.explanation)));
    }
}
