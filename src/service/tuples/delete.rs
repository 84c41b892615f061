//! Deletes the tuples that match a filter. The state machine determines the matches when it applies the log entry, so
//! that no tuple written before the deletion is missed.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, IdempotencyKey, Precondition, TupleFilter, TupleKey, limits};
use quorate_state_machine::{
    DeleteRefusal, DeleteStep, Deletion, DeletionResult, KeyedRequest, Prescanned, ProposalResult,
};

use super::prescan::FilterDeletion;
use super::{TupleService, validation};
use crate::backend::{Precheck, keyed};
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::request_digest::{PagedRead, RepeatableWrite};
use crate::{Call, WriteReceipt};

/// How often a deletion is validated at most, if the matches of its filters keep changing meanwhile.
const ATTEMPTS: usize = 5;

/// A deletion of the tuples that match a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteTuples {
    pub filter: TupleFilter,
    /// Conditions that must hold before.
    pub preconditions: Vec<Precondition>,
    /// The most tuples to delete; 0 for the most that one request may.
    pub limit: usize,
    /// With a limit: whether the deletion may stop there while more match. Otherwise it is refused, and nothing is
    /// deleted.
    pub allow_partial: bool,
    /// Continues the deletion with this cursor, after what it removed. Filter and limit must be unchanged.
    pub cursor: Option<String>,
    /// Metadata for watchers: JSON text, or empty.
    pub metadata_json: String,
    /// The idempotency key, if the deletion may be repeated.
    pub key: Option<IdempotencyKey>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteAnswer {
    /// The state without the removed tuples.
    pub zookie: Zookie,
    pub count: u64,
    /// Whether its limit ended it, so that more may match. As in SpiceDB, this is also set if exactly as many tuples
    /// matched as the limit allows.
    pub partial: bool,
    /// The cursor for the next request, if the deletion could stop at its limit and did. Opaque.
    pub cursor: Option<String>,
    /// Whether all of this happened when it was sent before, and this is the answer from then.
    pub replayed: bool,
}

impl TupleService {
    pub fn delete_tuples(&self, call: Call, request: DeleteTuples) -> BoxFuture<'_, Result<DeleteAnswer, Error>> {
        Box::pin(async move {
            check_shape(&request)?;
            let digest = cursor_digest(call, &request);
            let after = match &request.cursor {
                None => None,
                Some(token) => {
                    let cursor = Cursor::decode(token)?;
                    cursor.belongs(self.backend.lineage()?, digest)?;
                    cursor.after.deletion()?
                }
            };
            let DeleteTuples { filter, preconditions, limit, allow_partial, cursor, metadata_json, key } = &request;
            let limit = *limit;
            let allow_partial = *allow_partial;
            let cursor = cursor.as_deref();
            let asked =
                RepeatableWrite::Deletion { filter, preconditions, limit, allow_partial, metadata_json, cursor };
            let keyed = keyed(key.clone(), asked);
            let (WriteReceipt { zookie, replayed }, deleted) =
                self.propose_delete(call, &request, after, keyed).await?;
            let DeletionResult { count, partial, last } = deleted;
            let partial = partial || (limit > 0 && count == limit as u64);
            let position = last.map_or(StreamPosition::Deletion, StreamPosition::Tuple);
            let cursor =
                (partial && limit > 0 && allow_partial).then(|| Cursor::after(zookie, digest, position).encode());
            Ok(DeleteAnswer { zookie, count, partial, cursor, replayed })
        })
    }

    /// Validates and proposes a deletion that begins after `after`.
    async fn propose_delete(
        &self,
        call: Call,
        request: &DeleteTuples,
        after: Option<TupleKey>,
        keyed: Option<KeyedRequest>,
    ) -> Result<(WriteReceipt, DeletionResult), Error> {
        let may_stop = request.limit > 0 && request.allow_partial;
        let limit = if request.limit == 0 { limits::DELETES_PER_ENTRY } else { request.limit };
        let mut requirement = Requirement::MinimizeLatency;
        for _ in 0..ATTEMPTS {
            let mut precheck = self.validate_delete(call, request).await?;
            let removal = FilterDeletion { filter: request.filter.clone(), after: after.clone(), limit, may_stop };
            let found = match &precheck {
                Precheck::Valid(()) => self.prescan(call, requirement, &request.preconditions, Some(removal)).await,
                Precheck::Refused(_) => Ok(None),
            };
            let found = match found {
                // Some of the matches may be deleted by now.
                Err(error) if error.code == ErrorCode::TooManyDeletes => {
                    if requirement != Requirement::FullyConsistent {
                        requirement = Requirement::FullyConsistent;
                        continue;
                    }
                    precheck = Precheck::Refused(error);
                    None
                }
                found => found?,
            };
            let delete = |()| {
                let delete = quorate_state_machine::DeleteTuples {
                    store: call.store,
                    preconditions: request.preconditions.clone(),
                    filter: request.filter.clone(),
                    limit: limit as u64,
                    allow_partial: may_stop,
                    metadata_json: request.metadata_json.clone(),
                    request: keyed.clone(),
                };
                let change = if may_stop {
                    Deletion::Step(DeleteStep { delete, after: after.clone() })
                } else {
                    Deletion::Whole(delete)
                };
                Prescanned { change, found }
            };
            let ProposalResult { revision, repeated, outcome } =
                self.backend.propose_or_replay(call, keyed.as_ref(), precheck, delete).await?;
            match outcome {
                Ok(deleted) => return Ok((self.backend.receipt(call.store, revision, repeated)?, deleted)),
                Err(DeleteRefusal::Outdated) => requirement = Requirement::FullyConsistent,
                Err(DeleteRefusal::Owned { relation, source }) => return Err(validation::owned(&relation, &source)),
                Err(DeleteRefusal::PreconditionFailed { position }) => {
                    return Err(validation::precondition_failed(position, &request.preconditions));
                }
                Err(DeleteRefusal::TooManyDeletes { limit }) => {
                    return Err(validation::too_many_deletes(limit, &request.filter));
                }
            }
        }
        const MESSAGE: &str =
            "nothing was deleted: matching relationships kept changing during the deletion; try again";
        Err(Error::new(ErrorCode::Conflict, MESSAGE))
    }

    /// Refuses names that no schema defines: they are most likely misspelt. A deletion can do no harm under any schema,
    /// so the command carries no schema revision.
    async fn validate_delete(&self, call: Call, request: &DeleteTuples) -> Result<Precheck<()>, Error> {
        let shared = Arc::new((request.filter.clone(), request.preconditions.clone()));
        let mut refused = Ok(());
        // This node may lag: only the latest schema refuses for good.
        for requirement in [Requirement::MinimizeLatency, Requirement::FullyConsistent] {
            let read_context = self.backend.read_context(call, requirement).await?;
            let shared = Arc::clone(&shared);
            refused = self
                .backend
                .pool
                .run(call.deadline, move || {
                    let ready = read_context.schema()?;
                    let (filter, preconditions) = shared.as_ref();
                    let names = ready.schema().check_filter(filter);
                    Ok(names.and_then(|()| validation::check_precondition_names(ready.schema(), preconditions)))
                })
                .await?;
            if refused.is_ok() {
                break;
            }
        }
        Ok(refused.into())
    }
}

/// A cursor is only valid for the same deletion.
fn cursor_digest(call: Call, request: &DeleteTuples) -> Digest {
    Digest::new(call.store, PagedRead::Deletion { filter: &request.filter, limit: request.limit })
}

/// Checks everything that needs no state, in SpiceDB's order.
fn check_shape(request: &DeleteTuples) -> Result<(), Error> {
    let conditions = request.preconditions.iter().map(|precondition| &precondition.filter);
    validation::check_subjects(conditions.chain([&request.filter]))?;
    validation::check_metadata(&request.metadata_json)?;
    validation::check_precondition_count(&request.preconditions)?;
    validation::check_limit(request.limit, limits::READ_LIMIT)?;
    if request.cursor.is_some() && (request.limit == 0 || !request.allow_partial) {
        const MESSAGE: &str =
            "a deletion with optional_cursor needs optional_limit and optional_allow_partial_deletions too";
        return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
    }
    validation::check_filter_shape(&request.filter)?;
    validation::check_precondition_filters(&request.preconditions)
}
