//! Pairs each invocation in a history with its completion, into an `Operation`: a request with its outcome.

use std::collections::HashMap;

use super::{Answer, Completion, Event, Failure, Invocation, Kind, Process, Request, Store, Workload};

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It took effect.
    Ok(Answer),
    /// It certainly had no effect.
    Fail(Failure),
    /// Whether it had an effect is unknown.
    Info(Failure),
}

/// A request with its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The index of its invocation.
    pub index: u64,
    /// The number of its client.
    pub process: u64,
    pub workload: Workload,
    /// The node that it was sent to.
    pub node: usize,
    pub store: Store,
    /// When it was invoked.
    pub start: u64,
    /// When it was answered. Of no meaning for unknown outcomes, which may take effect at any time.
    pub end: u64,
    pub request: Request,
    pub outcome: Outcome,
}

impl Operation {
    pub fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Ok(answer) => Some(answer),
            Outcome::Fail(_) | Outcome::Info(_) => None,
        }
    }

    /// The index of the answer, if there was one.
    pub fn answered_at(&self) -> Option<u64> {
        self.answer().and_then(Answer::index)
    }
}

/// Why events do not make operations.
#[derive(Debug, thiserror::Error)]
pub enum PairingError {
    /// The value of an event has the wrong shape.
    #[error("event {0}: {1}")]
    Value(u64, serde_json::Error),
    /// A process began an operation before its last one ended.
    #[error("event {0}: process {1} has an operation under way already")]
    Overlap(u64, u64),
    /// A process completed an operation that it never began, or with an answer of another kind.
    #[error("event {0}: it completes nothing that process {1} began")]
    Unmatched(u64, u64),
}

/// Pairs the events of all clients into operations, by their invocations. What never completed has an unknown outcome.
pub fn pair<E: From<PairingError>>(events: impl Iterator<Item = Result<Event, E>>) -> Result<Vec<Operation>, E> {
    let mut pending: HashMap<u64, Operation> = HashMap::new();
    let mut done = Vec::new();
    for event in events {
        let event = event?;
        let Process::Client(process) = event.process else { continue };
        let wrong_value = |error| PairingError::Value(event.index, error);
        if event.kind == Kind::Invoke {
            let Invocation { workload, node, store, request } =
                serde_json::from_value(event.value).map_err(wrong_value)?;
            let never = Failure { reason: "never-completed".to_owned(), message: String::new() };
            let index = event.index;
            let start = event.time;
            let outcome = Outcome::Info(never);
            let operation = Operation { index, process, workload, node, store, start, end: u64::MAX, request, outcome };
            if pending.insert(process, operation).is_some() {
                return Err(PairingError::Overlap(event.index, process).into());
            }
            continue;
        }
        let completion: Completion = serde_json::from_value(event.value).map_err(wrong_value)?;
        let unmatched = || PairingError::Unmatched(event.index, process);
        let mut operation = pending.remove(&process).ok_or_else(unmatched)?;
        operation.end = event.time;
        operation.outcome = match (event.kind, completion) {
            (Kind::Ok, Completion::Answer(answer)) => Outcome::Ok(answer),
            (Kind::Fail, Completion::Error(failure)) => Outcome::Fail(failure),
            (Kind::Info, Completion::Error(failure)) => Outcome::Info(failure),
            (Kind::Invoke | Kind::Ok | Kind::Fail | Kind::Info, _) => return Err(unmatched().into()),
        };
        done.push(operation);
    }
    done.extend(pending.into_values());
    done.sort_by_key(|operation| operation.index);
    Ok(done)
}
