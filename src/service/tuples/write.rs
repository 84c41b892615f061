//! Writes tuples. This file validates a write against the schema; the state machine checks it against the stored data
//! when it applies the log entry.
//!
//! A write is proposed with the revision of the schema that validated it. If the state machine finds another schema
//! active, the write is validated and proposed again. So the state machine never compiles a schema, and no write gets
//! in that its schema forbids.

use std::sync::Arc;

use foldhash::{HashSet, HashSetExt as _};
use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{
    Effect, Error, ErrorCode, IdempotencyKey, Language, Precondition, Revision, TupleFilter, TupleKey, TupleUpdate,
    UpdateKind, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::Schema;
use quorate_state_machine::{Prescanned, ProposalResult, SetTuples, StoreState, StoreStatus, TupleWrite, WriteRefusal};
use quorate_storage::store::metadata_of;

use super::{TupleService, attributes, set_relation, validation};
use crate::backend::{Precheck, ReadContext, keyed};
use crate::request_digest::RepeatableWrite;
use crate::schema_cache::ReadySchema;
use crate::{Call, WriteReceipt, mutants};

/// How often a write is validated at most, if the schema keeps changing meanwhile.
const ATTEMPTS: usize = 5;
/// The most updates and preconditions of a write that is validated on the network thread.
const INLINE_UPDATES: usize = 16;

/// Changes to tuples, all or nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WriteTuples {
    pub updates: Vec<TupleUpdate>,
    /// Conditions that must hold before.
    pub preconditions: Vec<Precondition>,
    /// Metadata for watchers: JSON text, or empty.
    pub metadata_json: String,
    /// The idempotency key, if the write may be repeated.
    pub key: Option<IdempotencyKey>,
}

/// The schema that a write is valid under.
struct ValidatedWrite {
    /// The revision by which apply knows it.
    schema_revision: Revision,
    ready: Arc<ReadySchema>,
}

/// Says that the cluster cannot have the write yet, if only the state to validate it against was out of reach.
fn before_proposal(mut error: Error) -> Error {
    if error.code == ErrorCode::Unavailable {
        error.message.insert_str(0, "nothing was written: ");
        return error.with_effect(Effect::None);
    }
    error
}

impl TupleService {
    /// Changes tuples. The zookie names the state that has all of the changes.
    pub fn write_tuples(&self, call: Call, request: WriteTuples) -> BoxFuture<'_, Result<WriteReceipt, Error>> {
        Box::pin(async move {
            check_shape(&request)?;
            if request.updates.is_empty() && request.preconditions.is_empty() && request.key.is_none() {
                // Nothing to write, to validate or to remember: the present state satisfies the request.
                let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
                return Ok(WriteReceipt { zookie: read_context.zookie, replayed: false });
            }
            self.propose_write(call, request).await
        })
    }

    /// Validates and proposes a write whose shape was checked.
    pub(super) fn propose_write(
        &self,
        call: Call,
        request: WriteTuples,
    ) -> impl Future<Output = Result<WriteReceipt, Error>> {
        self.propose_replacing(call, request, None)
    }

    /// The same for a write that also deletes the other tuples of the relation that `replaced` matches, if there is one.
    pub(super) async fn propose_replacing(
        &self,
        call: Call,
        request: WriteTuples,
        replaced: Option<TupleFilter>,
    ) -> Result<WriteReceipt, Error> {
        let WriteTuples { updates, preconditions, metadata_json, key } = &request;
        let replaced = replaced.as_ref();
        let asked = match replaced {
            None => RepeatableWrite::Tuples { updates, preconditions, metadata_json },
            Some(filter) => RepeatableWrite::Set { filter, updates, preconditions, metadata_json },
        };
        let keyed = keyed(key.clone(), asked);
        // Clients of OpenFGA read when a relationship was written. A repeated write has another time, but the same
        // digest.
        let metadata_json = if call.language == Language::Openfga && metadata_json.is_empty() {
            metadata_of(self.backend.views()?.now())
        } else {
            metadata_json.clone()
        };
        let request = Arc::new(request);
        let mut requirement = Requirement::MinimizeLatency;
        for _ in 0..ATTEMPTS {
            // An earlier attempt with the same key may have taken effect.
            let explain = |error| if request.key.is_some() { error } else { before_proposal(error) };
            let validated = self.validate(call, requirement, &request, replaced).await.map_err(explain)?;
            let found = match &validated {
                Precheck::Valid(_) => {
                    self.prescan(call, requirement, &request.preconditions, replaced.map(set_relation::removal)).await?
                }
                Precheck::Refused(_) => None,
            };
            let write = |ValidatedWrite { schema_revision, ready }| {
                let preconditions =
                    if Mutant::ValidatedAtPropose.is_on() { Vec::new() } else { request.preconditions.clone() };
                let write = quorate_state_machine::WriteTuples {
                    store: call.store,
                    schema_revision,
                    preconditions,
                    updates: attributes::marked(ready.schema(), &request.updates),
                    metadata_json: metadata_json.clone(),
                    request: keyed.clone(),
                };
                let change = match replaced.cloned() {
                    None => TupleWrite::Updates(write),
                    Some(filter) => {
                        TupleWrite::Set(SetTuples { write, filter, limit: set_relation::MAX_SUBJECTS as u64 })
                    }
                };
                Prescanned { change, found }
            };
            let ProposalResult { revision, repeated, outcome } =
                self.backend.propose_or_replay(call, keyed.as_ref(), validated, write).await?;
            match outcome {
                Ok(()) => return self.backend.receipt(call.store, revision, repeated),
                Err(WriteRefusal::SchemaChanged { current }) => {
                    requirement = current.map_or(Requirement::FullyConsistent, Requirement::AtLeastAsFresh);
                }
                Err(WriteRefusal::Outdated) => requirement = Requirement::FullyConsistent,
                Err(WriteRefusal::PreconditionFailed { position }) => {
                    return Err(validation::precondition_failed(position, &request.preconditions));
                }
                Err(WriteRefusal::TooManySubjects) => return Err(set_relation::too_many_subjects()),
                Err(WriteRefusal::AlreadyExists { key }) => return Err(validation::already_exists(&key)),
                Err(WriteRefusal::Owned { relation, source }) => return Err(validation::owned(&relation, &source)),
            }
        }
        const MESSAGE: &str = "nothing was written: the schema, or relationships that the preconditions match, kept \
                               changing during the write; try again";
        Err(Error::new(ErrorCode::Conflict, MESSAGE))
    }

    /// The updates of a job as the log gets them, and the revision of the schema that accepts them.
    pub(crate) async fn validate_staged(
        &self,
        call: Call,
        requirement: Requirement,
        request: &Arc<WriteTuples>,
    ) -> Result<(Option<Revision>, Vec<TupleUpdate>), Error> {
        match self.validate(call, requirement, request, None).await? {
            Precheck::Valid(ValidatedWrite { schema_revision, ready }) => {
                Ok((Some(schema_revision), attributes::marked(ready.schema(), &request.updates)))
            }
            Precheck::Refused(error) => Err(error),
        }
    }

    /// A schema under which `request` is valid.
    ///
    /// This node may lag, so that its schema refuses what the latest one allows: only the latest one refuses for good.
    async fn validate(
        &self,
        call: Call,
        first: Requirement,
        request: &Arc<WriteTuples>,
        replaced: Option<&TupleFilter>,
    ) -> Result<Precheck<ValidatedWrite>, Error> {
        match self.validate_at(call, first, request, replaced).await? {
            Precheck::Valid(write) => Ok(Precheck::Valid(write)),
            Precheck::Refused(_) => self.validate_at(call, Requirement::FullyConsistent, request, replaced).await,
        }
    }

    async fn validate_at(
        &self,
        call: Call,
        requirement: Requirement,
        request: &Arc<WriteTuples>,
        replaced: Option<&TupleFilter>,
    ) -> Result<Precheck<ValidatedWrite>, Error> {
        let read_context = self.backend.read_context(call, requirement).await?;
        // Comparing the names of a few tuples takes less time than handing them to the pool. Refusals are left to the pool.
        let is_small = request.updates.len() + request.preconditions.len() <= INLINE_UPDATES;
        let is_small = if Mutant::ValidatedAtPropose.is_on() { false } else { is_small };
        if is_small
            && replaced.is_none()
            && self.backend.pool.has_threads()
            && let Some(ready) = read_context.sole_cached_schema()
            && let Some(schema_revision) = read_context.validation_revision(ready.revision)
            && !attributes::adds_to_sets(ready.schema(), &request.updates)
            && check_names(ready.schema(), request).is_ok()
        {
            return Ok(Precheck::Valid(ValidatedWrite { schema_revision, ready }));
        }
        let (request, replaced) = (Arc::clone(request), replaced.cloned());
        // A connector may have filled a set beyond the limit for clients, and the store must be able to move.
        let is_moving =
            StoreStatus::read(self.backend.views()?.key_values(), call.store)?.state == StoreState::Receiving;
        self.backend
            .pool
            .run(call.deadline, move || {
                let ready = read_context.active_schema()?;
                let Some(schema_revision) = read_context.validation_revision(ready.revision) else {
                    let first = request.updates.first().map(|update| &update.tuple.key.resource.object_type);
                    let unknown =
                        first.map(|name| format!("object definition `{name}` not found: ")).unwrap_or_default();
                    let message = format!("{unknown}there is no schema yet; write one first");
                    return Ok(Precheck::Refused(Error::new(ErrorCode::UnknownDefinition, message)));
                };
                if Mutant::ValidatedAtPropose.is_on()
                    && let Err(refused) =
                        mutants::verify_preconditions(read_context.view.as_ref(), &request.preconditions)
                {
                    return Ok(Precheck::Refused(refused));
                }
                let others = others(&read_context)?;
                let validated = check_names(ready.schema(), &request).and_then(|()| check_beside(&others, &request));
                let validated = validated.and(match &replaced {
                    Some(replaced) => set_relation::check_replaced(ready.schema(), replaced, request.updates.len()),
                    None if is_moving => Ok(()),
                    None => attributes::check_sets(ready.schema(), &request.updates, read_context.view.as_ref())?,
                });
                Ok(validated.map(|()| ValidatedWrite { schema_revision, ready }).into())
            })
            .await
    }
}

/// The schemas that validate a write beside the active one: the version that is being rolled out, since all
/// relationships must be valid under it whenever it comes into force, and the version that the request names.
fn others(read_context: &ReadContext) -> Result<Vec<(String, Arc<ReadySchema>)>, Error> {
    let mut others = Vec::new();
    if let Some((rollout, version)) = read_context.rollout() {
        others.push((format!("version {}, which is being rolled out,", rollout.version), read_context.ready(version)?));
    }
    if let Some(pinned) = read_context.pinned() {
        others.push(("the version that the request names".to_owned(), read_context.ready(pinned)?));
    }
    Ok(others)
}

/// Refuses a written tuple that one of the `others`, further versions of the schema, does not accept.
fn check_beside(others: &[(String, Arc<ReadySchema>)], request: &WriteTuples) -> Result<(), Error> {
    let written = || request.updates.iter().filter(|update| update.kind != UpdateKind::Delete);
    for (name, ready) in others {
        written().try_for_each(|update| ready.schema().check_tuple(&update.tuple)).map_err(|mut error| {
            error.message = format!("{name} does not accept the relationship: {}", error.message);
            error
        })?;
    }
    Ok(())
}

fn check_names(schema: &Schema, request: &WriteTuples) -> Result<(), Error> {
    validation::check_precondition_names(schema, &request.preconditions)?;
    request.updates.iter().try_for_each(|TupleUpdate { kind, tuple }| match kind {
        UpdateKind::Create | UpdateKind::Touch | UpdateKind::CreateValue | UpdateKind::TouchValue => {
            schema.check_tuple(tuple)
        }
        UpdateKind::Delete => schema.check_deletion(tuple),
    })?;
    attributes::check_single(schema, &request.updates)
}

/// Checks everything that needs no state, in SpiceDB's order, which decides the error for a request with two faults.
pub(super) fn check_shape(request: &WriteTuples) -> Result<(), Error> {
    validation::check_subjects(request.preconditions.iter().map(|precondition| &precondition.filter))?;
    validation::check_metadata(&request.metadata_json)?;
    let count = request.updates.len();
    let max_updates = limits::UPDATES_PER_WRITE;
    if count > max_updates {
        let message =
            format!("too many updates ({count}) for WriteRelationships call (maximum: {max_updates}); split it");
        return Err(Error::new(ErrorCode::TooManyUpdates, message)
            .with("update_count", count)
            .with("maximum_updates_allowed", max_updates));
    }
    validation::check_precondition_count(&request.preconditions)?;
    let mut seen = HashSet::with_capacity(count);
    for TupleUpdate { kind: _, tuple } in &request.updates {
        if !seen.insert(&tuple.key) {
            return Err(twice(&tuple.key));
        }
    }
    validation::check_precondition_filters(&request.preconditions)
}

/// The error for a relationship that one write updates twice.
fn twice(key: &TupleKey) -> Error {
    let message = format!("found more than one update with relationship `{key}` in this request; leave one out");
    Error::new(ErrorCode::DuplicateUpdate, message)
        .with("definition_name", &key.resource.object_type)
        .with("relationship", key)
}
