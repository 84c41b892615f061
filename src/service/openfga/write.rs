//! Serves OpenFGA's `Write`. This file validates a write against a model; the state machine checks it against the
//! stored relationships when it applies the log entry.
//!
//! A named model never changes, so a write that it accepts stays valid. If the latest model is used, the state machine
//! refuses the write when a later model came in between; then the write is validated again.

use foldhash::{HashSet, HashSetExt as _};
use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::caveat::{CaveatContext, to_stored_form};
use quorate_core::model::{
    Error, ErrorCode, IdempotencyKey, ModelUlid, Revision, TimestampMs, Tuple, TupleKey, TupleUpdate, UpdateKind,
};
use quorate_state_machine::{OpenfgaChange, OpenfgaRefusal, OpenfgaWrite};

use super::error::{FAILED, shown};
use super::{OpenfgaError, OpenfgaService, validation};
use crate::backend::{Precheck, keyed};
use crate::request_digest::RepeatableWrite;
use crate::tuples::validation::owned;
use crate::{Call, WriteReceipt};

/// How often a write is validated at most, if later models keep coming in between.
const ATTEMPTS: usize = 5;

/// Changes to relationships, all or nothing. The deletions come first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Write {
    /// The model that must accept the written relationships; `None` for the latest. Deletions are not validated.
    pub model: Option<ModelUlid>,
    pub deletes: Vec<TupleKey>,
    pub writes: Vec<Tuple>,
    /// When each relationship to write was written in the system that it comes from; what has no time here is written
    /// now.
    pub times: Vec<Option<TimestampMs>>,
    /// Whether relationships to delete may be missing.
    pub ignore_missing: bool,
    /// Whether relationships to write may exist already, with the same condition.
    pub ignore_existing: bool,
    /// The idempotency key, if the write may be repeated.
    pub key: Option<IdempotencyKey>,
}

impl OpenfgaService {
    /// Changes relationships. The zookie names the state that has all of the changes. Also returns the model that
    /// validated them, unless the write took effect before.
    pub fn write(
        &self,
        call: Call,
        mut write: Write,
    ) -> BoxFuture<'_, Result<(WriteReceipt, Option<ModelUlid>), OpenfgaError>> {
        Box::pin(async move {
            write.writes.iter_mut().for_each(in_one_form);
            let request = keyed(write.key.clone(), asked(&write).write());
            let times = Some(&write.times).filter(|times| !times.is_empty());
            let mut requirement = Requirement::MinimizeLatency;
            for _ in 0..ATTEMPTS {
                let validated = self.validate(call, requirement, &write).await;
                let (precheck, model, problem) = match validated {
                    Ok((model, latest)) => (Precheck::Valid(latest), Some(model), None),
                    // It may repeat a write that was valid.
                    Err(problem) => {
                        let refused = Error::new(ErrorCode::InvalidArgument, problem.to_string());
                        (Precheck::Refused(refused), None, Some(problem))
                    }
                };
                let change = |latest| {
                    let Write { deletes, writes, ignore_missing, ignore_existing, .. } = write.clone();
                    let write = OpenfgaWrite {
                        store: call.store,
                        latest,
                        deletes,
                        ignores_missing: ignore_missing,
                        writes,
                        ignores_existing: ignore_existing,
                        request: request.clone(),
                    };
                    match times.cloned() {
                        Some(times) => OpenfgaChange::WriteDated { write, times },
                        None => OpenfgaChange::WriteTuples(write),
                    }
                };
                let result =
                    match (self.backend.propose_or_replay(call, request.as_ref(), precheck, change).await, problem) {
                        (Ok(result), _) => result,
                        // Without the latest state, it is unknown whether this repeats a write that took effect.
                        (Err(error), Some(problem)) if error.code != ErrorCode::Unavailable => return Err(problem),
                        (Err(error), _) => return Err(error.into()),
                    };
                match result.outcome {
                    Ok(()) => {
                        let written = self.backend.receipt(call.store, result.revision, result.repeated)?;
                        return Ok((written, model.filter(|_| !result.repeated)));
                    }
                    Err(OpenfgaRefusal::Outdated { current }) => {
                        requirement = current.map_or(Requirement::FullyConsistent, Requirement::AtLeastAsFresh);
                    }
                    Err(refusal @ OpenfgaRefusal::Differs(_)) => {
                        // If the stored contexts cannot be read, the refusal stands.
                        let respelled = self.with_stored_contexts(call, write.writes.clone()).await.ok();
                        let respelled = respelled.filter(|tuples| *tuples != write.writes);
                        write.writes = respelled.ok_or_else(|| refused(&refusal))?;
                    }
                    Err(refusal) => return Err(refused(&refusal)),
                }
            }
            const MESSAGE: &str = "nothing was written: the model kept changing; try again";
            Err(OpenfgaError::Conflict(MESSAGE.to_owned()))
        })
    }

    /// Gives each tuple the stored text of its context, if both mean the same. The state machine compares texts, and 1.3.0 stored
    /// the number 1790000000000000001 as the string `"1790000000000000001."`.
    async fn with_stored_contexts(&self, call: Call, mut tuples: Vec<Tuple>) -> Result<Vec<Tuple>, Error> {
        let view = self.backend.read_context(call, Requirement::FullyConsistent).await?.view;
        let respell = move || {
            for tuple in &mut tuples {
                in_one_form(tuple);
                let Some(qualifiers) = view.tuples().lookup(&tuple.key)? else { continue };
                let mut stored = Tuple { key: tuple.key.clone(), qualifiers: qualifiers.clone() };
                in_one_form(&mut stored);
                if stored == *tuple {
                    tuple.qualifiers = qualifiers;
                }
            }
            Ok(tuples)
        };
        self.backend.pool.run(call.deadline, respell).await
    }

    /// The model that validates, and the revision of the latest one if the result depends on that. Faults are reported
    /// in OpenFGA's order.
    async fn validate(
        &self,
        call: Call,
        requirement: Requirement,
        write: &Write,
    ) -> Result<(ModelUlid, Option<Revision>), OpenfgaError> {
        let model_context = self.model_context_at(call, requirement, write.model).await?;
        if write.deletes.is_empty() && write.writes.is_empty() {
            return Err(OpenfgaError::NothingToWrite);
        }
        let validate = |schema| write.writes.iter().try_for_each(|tuple| validation::written(schema, tuple));
        let validated = match (validate(model_context.ready.schema()), write.model) {
            // This node may lag, and another model may be the latest: only the latest refuses for good.
            (Err(_), None) if requirement != Requirement::FullyConsistent => {
                let model_context = self.model_context_at(call, Requirement::FullyConsistent, None).await?;
                validate(model_context.ready.schema())
                    .map(|()| (model_context.model, model_context.validation_revision()))
            }
            (validated, _) => validated.map(|()| (model_context.model, model_context.validation_revision())),
        };
        let (model, at) = validated?;
        check_size(write, self.limits.max_tuples_per_write)?;
        Ok((model, (write.model.is_none() && !write.writes.is_empty()).then_some(at)))
    }
}

/// Brings a condition's context into one form, since its text is compared with the stored one.
fn in_one_form(tuple: &mut Tuple) {
    let caveat = tuple.qualifiers.caveat.as_mut().filter(|caveat| !caveat.context_json.is_empty());
    // An invalid context is refused when the write is validated.
    if let Some(caveat) = caveat
        && let Ok(context) = CaveatContext::from_json_text(&caveat.context_json)
    {
        caveat.context_json = if context.is_empty() { String::new() } else { context.to_json_text() };
        to_stored_form(&mut caveat.context_json);
    }
}

/// Checks that there are no duplicates, and not too many changes.
fn check_size(write: &Write, limit: usize) -> Result<(), OpenfgaError> {
    let mut seen = HashSet::with_capacity(write.deletes.len() + write.writes.len());
    let mut keys = write.deletes.iter().chain(write.writes.iter().map(|tuple| &tuple.key));
    if let Some(twice) = keys.find(|key| !seen.insert(*key)) {
        return Err(OpenfgaError::DuplicateTuple(twice.clone()));
    }
    if seen.len() > limit { Err(OpenfgaError::TooMany { limit }) } else { Ok(()) }
}

fn refused(refusal: &OpenfgaRefusal) -> OpenfgaError {
    match refusal {
        OpenfgaRefusal::Exists(key) => {
            OpenfgaError::WriteFailed(format!("cannot write a tuple which already exists: {}: {FAILED}", shown(key)))
        }
        OpenfgaRefusal::Missing(TupleKey { resource, relation, subject }) => {
            OpenfgaError::missing(&subject.to_string(), relation.as_str(), &resource.to_string())
        }
        OpenfgaRefusal::Differs(key) => OpenfgaError::Conflict(format!(
            "transactional write failed due to conflict: attempted to write a tuple which already exists with a different \
             condition: {}",
            shown(key)
        )),
        OpenfgaRefusal::Owned { relation, source } => owned(relation, source).into(),
        OpenfgaRefusal::Outdated { .. } | OpenfgaRefusal::ModelExists => {
            OpenfgaError::Other(Error::new(ErrorCode::Internal, format!("a write came to {refusal:?}")))
        }
    }
}

/// The content of a write, in the form that digests use.
struct WriteContent {
    updates: Vec<TupleUpdate>,
    options: String,
}

impl WriteContent {
    fn write(&self) -> RepeatableWrite<'_> {
        RepeatableWrite::Tuples { updates: &self.updates, preconditions: &[], metadata_json: &self.options }
    }
}

/// The updates and options of a write, for the digest that detects a repetition.
fn asked(write: &Write) -> WriteContent {
    let deletes = write.deletes.iter().cloned().map(Tuple::unqualified).map(|it| (UpdateKind::Delete, it));
    let writes = write.writes.iter().cloned().map(|it| (UpdateKind::Create, it));
    let updates = deletes.chain(writes).map(|(kind, tuple)| TupleUpdate { kind, tuple }).collect();
    let model = write.model.map(|model| model.to_string()).unwrap_or_default();
    let mut options = format!("openfga {model} {} {}", write.ignore_missing, write.ignore_existing);
    for time in &write.times {
        options.push_str(&time.map_or_else(|| " -".to_owned(), |TimestampMs(millis)| format!(" {millis}")));
    }
    WriteContent { updates, options }
}
