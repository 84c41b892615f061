//! AuthZEN's evaluation endpoints: one check, or a batch of checks that are answered from one snapshot.

use quorate_core::model::Decision;
use serde::Serialize;
use serde_json::{Value, json};

use super::body_size::limit_evaluations;
use super::query::{EvaluationError, Terms};
use super::reply::{Refusal, Reply, code};
use super::request::{Actions, Fields};
use crate::check_messages::limit_contexts;
use crate::decide::{Answer, Answers, Cause, Decide, DecisionError, QueryContext};

/// The evaluations of a batch that are converted without a pause.
const EVALUATIONS_IN_A_TURN: usize = 128;

/// A decision in the format of the protocol. The context is for people; a client may reject an allow whose context it
/// does not understand, so an allow has none.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct Evaluated {
    decision: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<Value>,
}

#[derive(Serialize)]
struct AllEvaluated {
    evaluations: Vec<Evaluated>,
}

/// When to stop evaluating several queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    /// When all are answered.
    TheEnd,
    FirstDeny,
    FirstPermit,
}

/// `/access/v1/evaluation`.
pub(super) async fn one<D: Decide>(
    decide: &D,
    actions: &Actions,
    fields: Fields<'_>,
    asking: &QueryContext<'_>,
) -> Result<Reply, Refusal> {
    let query = Terms::new(decide.language(), actions, fields).query(Fields::default());
    let answer = match query {
        Ok((query, _)) => decide.check(query, asking).await,
        Err(EvaluationError::Unanswerable(unanswered)) => Err(unanswered),
        Err(EvaluationError::Invalid(refusal)) => return Err(refusal),
    };
    match answer {
        Ok(Answer { decision, zookie }) => Ok(Reply::new(&evaluated(Ok(decision)), zookie)),
        // Nobody has access to something that does not exist, nor by a condition that does not hold: this is a denial.
        Err(unanswered) if [Cause::Unknown, Cause::Unfit].contains(&unanswered.cause) => {
            Ok(Reply::new(&evaluated(Err(unanswered)), String::new()))
        }
        Err(unanswered) => Err(unanswered.into()),
    }
}

/// `/access/v1/evaluations`.
pub(super) async fn several<D: Decide>(
    decide: &D,
    actions: &Actions,
    fields: Fields<'_>,
    asking: &QueryContext<'_>,
) -> Result<Reply, Refusal> {
    let items = fields.list("evaluations")?;
    if items.is_empty() {
        return one(decide, actions, fields, asking).await;
    }
    limit_evaluations(items.len())?;
    let until = until(fields)?;
    // Invalid defaults make the whole request invalid; missing defaults may be given in the items.
    for name in ["subject", "action", "resource", "context"] {
        fields.object(name)?;
    }
    let mut queries = Vec::with_capacity(items.len());
    let shared = Terms::new(decide.language(), actions, fields);
    let mut slots = Vec::with_capacity(items.len());
    let mut all_bytes = 0;
    for (at, item) in items.iter().enumerate() {
        // Lets other requests run, and this one end if its deadline has passed or its client has left.
        if (at + 1).is_multiple_of(EVALUATIONS_IN_A_TURN) {
            tokio::task::yield_now().await;
        }
        let no_object = || EvaluationError::Invalid(Refusal::malformed(format!("evaluations[{at}] must be an object")));
        slots.push(match item.as_object().ok_or_else(no_object).and_then(|own| shared.query(Fields::of(own))) {
            Ok((query, bytes)) => {
                all_bytes += bytes;
                limit_contexts(all_bytes)?;
                queries.push(query);
                Ok(())
            }
            Err(EvaluationError::Unanswerable(unanswered)) => Err(unanswered),
            Err(EvaluationError::Invalid(refusal)) => Err(DecisionError::new(Cause::Malformed, refusal.message)),
        });
    }
    let Answers { decisions, zookie } = if queries.is_empty() {
        Answers { decisions: Vec::new(), zookie: String::new() }
    } else {
        decide.check_all(queries, asking).await?
    };
    let mut decisions = decisions.into_iter();
    let mut next =
        || decisions.next().unwrap_or_else(|| Err(DecisionError::unavailable("this query was not answered")));
    let mut evaluations = Vec::with_capacity(slots.len());
    for slot in slots {
        let evaluated = evaluated(slot.and_then(|()| next()));
        let is_over = match until {
            Until::TheEnd => false,
            Until::FirstDeny => !evaluated.decision,
            Until::FirstPermit => evaluated.decision,
        };
        evaluations.push(evaluated);
        if is_over {
            break;
        }
    }
    Ok(Reply::new(&AllEvaluated { evaluations }, zookie))
}

/// Parses `options.evaluations_semantic`.
fn until(fields: Fields<'_>) -> Result<Until, Refusal> {
    match fields.object("options")?.text("options", "evaluations_semantic")? {
        None | Some("execute_all") => Ok(Until::TheEnd),
        Some("deny_on_first_deny") => Ok(Until::FirstDeny),
        Some("permit_on_first_permit") => Ok(Until::FirstPermit),
        Some(_) => Err(Refusal::malformed(
            "options.evaluations_semantic must be execute_all, deny_on_first_deny or permit_on_first_permit",
        )),
    }
}

fn evaluated(decision: Result<Decision, DecisionError>) -> Evaluated {
    let denied = |context: Option<Value>| Evaluated { decision: false, context };
    match decision {
        Ok(Decision::Allowed) => Evaluated { decision: true, context: None },
        Ok(Decision::Denied) => denied(None),
        Ok(Decision::Conditional { missing }) => {
            denied(Some(json!({ "reason": "a condition needs more values", "missing": missing })))
        }
        Err(unanswered) => {
            let status = code(unanswered.cause).as_u16();
            denied(Some(json!({ "error": { "status": status, "message": unanswered.message } })))
        }
    }
}
