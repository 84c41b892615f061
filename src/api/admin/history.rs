//! The gRPC handlers of `quorate.v1.HistoryService`: list relationships with the writes that created or deleted them,
//! undo a write, and read the *trail* (the cluster's change log).

use quorate_audit::{AnswerSummary, RequestSummary};
use quorate_convert::{from_timestamp, from_tuple, to_check_item, to_resource, to_tuple};
use quorate_core::model::{
    Author, Error, ErrorCode, IdempotencyKey, Language, ObjectId, OriginalWrite, Revision, SuspensionScope,
    TupleFilter, TupleKey, TypeName, WriteRecord,
};
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::{
    Deletion, ListDeleted, LoggedTuple, Loss, ReadLog, TrailPage, TupleLog, Undo, UndoAnswer, UndoResult, Undone,
};
use quorate_wire::authzed::v1::{ObjectReference, Relationship};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::history_service_server::HistoryService;
use tonic::{Request, Response, Status};

use super::Handlers;
use crate::audit::summary;
use crate::authzed::{call, cluster_call, read_call, to_consistency, to_filter};
use crate::call_info::CallInfo;
use crate::headers::{self, awaits, idempotency_key, is_single_use, parse_operation, respond};
use crate::key_binding::{binding, redact_error, require_checks};
use crate::to_status;

impl HistoryService for Handlers {
    async fn read_relationship_log(
        &self,
        request: Request<wire::ReadRelationshipLogRequest>,
    ) -> Result<Response<wire::ReadRelationshipLogResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let wire::ReadRelationshipLogRequest { consistency, filter, cursor, only } = request.into_inner();
        let read = ReadLog {
            consistency: to_consistency(consistency).map_err(to_status)?,
            filter: to_filter(call.language, filter).map_err(to_status)?,
            cursor: Some(cursor).filter(|cursor| !cursor.is_empty()),
        };
        note_request(|| summary::read(&read.filter));
        binding.require_named(read.filter.resource_type.as_ref()).map_err(to_status)?;
        let log = if only.is_empty() {
            self.services.history.read_log(call, read).await
        } else {
            let keys = to_named(call.language, &read, only).map_err(to_status)?;
            self.services.history.read_named(call, read.consistency, keys).await
        };
        let TupleLog { tuples, cursor, zookie, raised } = log.map_err(to_status)?;
        let relationships = tuples.into_iter().map(from_stored).collect();
        let cursor = cursor.unwrap_or_default();
        Ok(respond(
            wire::ReadRelationshipLogResponse { relationships, cursor, zookie: zookie.encode() },
            raised.as_ref(),
        ))
    }

    async fn list_deleted_relationships(
        &self,
        request: Request<wire::ListDeletedRelationshipsRequest>,
    ) -> Result<Response<wire::ListDeletedRelationshipsResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let is_bound = CallInfo::from_extensions(request.extensions()).map_err(to_status)?.bound.is_some();
        let wire::ListDeletedRelationshipsRequest {
            consistency,
            filter,
            all_versions,
            denying,
            suspensions,
            screened_ids,
        } = request.into_inner();
        let answer = wire::ListDeletedRelationshipsResponse { all_versions, suspensions, ..Default::default() };
        let consistency = to_consistency(consistency).map_err(to_status)?;
        let filter = to_filter(call.language, filter).map_err(to_status)?;
        note_request(|| summary::read(&filter));
        binding.require_named(filter.resource_type.as_ref()).map_err(to_status)?;
        if !screened_ids.is_empty() {
            let objects = to_screened(call.language, filter, &screened_ids).map_err(to_status)?;
            let loss = if suspensions { Loss::Suspensions } else { Loss::Relationships };
            let ids = self.services.history.without_loss(call, consistency, objects, loss).await.map_err(to_status)?;
            let ids_without_results = ids.iter().map(ToString::to_string).collect();
            return Ok(Response::new(wire::ListDeletedRelationshipsResponse { ids_without_results, ..answer }));
        }
        if suspensions {
            let (lifted, truncated) =
                self.services.history.list_lifted(call, consistency, filter).await.map_err(to_status)?;
            let lifted = lifted.into_iter().map(|it| wire::LiftedSuspension {
                index: it.at.index(),
                // A key that is bound to stores does not learn who acts on all of them.
                write: it.record.filter(|_| !is_bound || it.scope != SuspensionScope::AllStores).map(from_record),
                shortened: it.is_shortened,
            });
            let lifted_suspensions = lifted.collect();
            return Ok(Response::new(wire::ListDeletedRelationshipsResponse {
                lifted_suspensions,
                truncated,
                ..answer
            }));
        }
        let denying = denying
            .map(|it| to_check_item(call.language, it.resource, &it.permission, it.subject, it.context.as_ref()));
        let denying = denying.transpose().map_err(to_status)?;
        require_checks(&binding, denying.as_slice()).map_err(to_status)?;
        let log = self.services.history.list_deleted(call, ListDeleted { consistency, filter, all_versions, denying });
        let log = log.await.map_err(|error| to_status(redact_error(&binding, error)))?;
        let from_deletion = |Deletion { logged, is_replaced }| wire::LoggedRelationship {
            replaced: is_replaced,
            ..from_logged(logged)
        };
        let relationships = log.deletions.into_iter().map(from_deletion).collect();
        let truncated = log.is_truncated;
        Ok(Response::new(wire::ListDeletedRelationshipsResponse { relationships, truncated, ..answer }))
    }

    async fn undo_relationships(
        &self,
        request: Request<wire::UndoRelationshipsRequest>,
    ) -> Result<Response<wire::UndoRelationshipsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let key = idempotency_key(request.metadata())?.filter(|key| is_single_use(key, std::iter::empty()));
        let undo = to_undo(request.into_inner(), key).map_err(to_status)?;
        note_request(|| RequestSummary::Undo { undo: undo.zookie.clone(), dry_run: undo.dry_run });
        let UndoAnswer { tuples, write, cursor, zookie, replayed, has_intents, operation_since } =
            self.services.history.undo(call, undo).await.map_err(to_status)?;
        note_answer(|| changes(&tuples));
        let (index, record) = write.unwrap_or_default();
        let answer = wire::UndoRelationshipsResponse {
            relationships: tuples.into_iter().map(from_undone).collect(),
            index: index.index(),
            write: record.map(from_record),
            cursor: cursor.unwrap_or_default(),
            zookie: zookie.encode(),
            traced: has_intents,
            marks_remaining: true,
            operation_since: operation_since.map(|since| since.encode()).unwrap_or_default(),
        };
        awaits.wait_and_answer(&self.services, call, zookie, headers::answer(answer, replayed)).await
    }

    async fn read_trail(
        &self,
        request: Request<wire::ReadTrailRequest>,
    ) -> Result<Response<wire::ReadTrailResponse>, Status> {
        let call = cluster_call(&self.services, &request);
        let wire::ReadTrailRequest { after_index, limit } = request.into_inner();
        let page = self.services.history.read_trail(call, Revision::new(after_index), limit as usize).await;
        let TrailPage { lineage, newest, newest_time, known_after, lines } = page.map_err(to_status)?;
        let lines = lines.iter().map(|line| String::from_utf8_lossy(&line.to_bytes()).trim_end().to_owned());
        Ok(Response::new(wire::ReadTrailResponse {
            lineage: format!("{lineage:016x}"),
            newest_index: newest.index(),
            newest_time: Some(from_timestamp(newest_time)),
            known_after_index: known_after.index(),
            lines: lines.collect(),
        }))
    }
}

/// What an undo changes, for the audit log.
fn changes(tuples: &[Undone]) -> AnswerSummary {
    let mut seen = summary::TruncatedList::default();
    for Undone { tuple, result, .. } in tuples {
        if matches!(result, UndoResult::Restored | UndoResult::Deleted) {
            let kind = if *result == UndoResult::Restored { "touch" } else { "delete" };
            summary::add_changed(&mut seen, || format!("{kind} {}", summary::tuple(tuple)));
        }
    }
    AnswerSummary::Undo { updates: seen.shown().to_vec(), size: seen.size() }
}

fn to_undo(request: wire::UndoRelationshipsRequest, key: Option<IdempotencyKey>) -> Result<Undo, Error> {
    let wire::UndoRelationshipsRequest { zookie, operation, since, dry_run, cursor, allow_new_access } = request;
    if operation.is_empty() && !since.is_empty() {
        return Err(Error::new(ErrorCode::InvalidArgument, "`since` needs `operation`; give both, or omit `since`"));
    }
    let operation = if operation.is_empty() { None } else { Some((parse_operation(&operation)?, since)) };
    let cursor = Some(cursor).filter(|cursor| !cursor.is_empty());
    Ok(Undo { zookie, operation, dry_run, allows_new_access: allow_new_access, cursor, key })
}

/// The keys of the relationships in `only` that match the filter of `read`.
fn to_named(language: Language, read: &ReadLog, only: Vec<Relationship>) -> Result<Vec<TupleKey>, Error> {
    if read.cursor.is_some() || read.filter.traits.is_some() {
        return Err(Error::new(
            ErrorCode::InvalidArgument,
            "`only` excludes a cursor, and a filter by caveat or expiration",
        ));
    }
    let keys = only.into_iter().map(|named| Ok(to_tuple(language, Some(named))?.key));
    let mut keys: Vec<TupleKey> = keys.collect::<Result<_, Error>>()?;
    keys.retain(|key| read.filter.matches(key));
    Ok(keys)
}

fn to_screened(language: Language, filter: TupleFilter, ids: &[String]) -> Result<(TypeName, Vec<ObjectId>), Error> {
    let Some(object_type) = filter.resource_type else {
        return Err(Error::new(ErrorCode::InvalidFilter, "`screened_ids` needs a filter with a resource type"));
    };
    let id = |id: &String| {
        let resource = ObjectReference { object_type: object_type.to_string(), object_id: id.clone() };
        Ok(to_resource(language, Some(resource))?.object_id)
    };
    let ids = ids.iter().map(id).collect::<Result<_, Error>>()?;
    Ok((object_type, ids))
}

/// Converts the record of a write to its message.
pub(super) fn from_record(WriteRecord { time, author }: WriteRecord) -> wire::WriteRecord {
    let Author { key, reason, operation, actor, .. } = author;
    let operation = if operation == 0 { String::new() } else { format!("{operation:016x}") };
    wire::WriteRecord { time: Some(from_timestamp(time)), key, reason, operation, actor: actor.unwrap_or_default() }
}

/// Converts a relationship that exists. One that was moved shows the write that first made it, and the move beside that.
fn from_stored(mut logged: LoggedTuple) -> wire::LoggedRelationship {
    let Some(original) = logged.record.as_mut().and_then(|record| record.author.moved_from.take()) else {
        return from_logged(logged);
    };
    let OriginalWrite { time, key, reason, actor } = *original;
    let record = time.map(|time| WriteRecord { time, author: Author { actor, ..Author::new(key, reason, 0) } });
    let moved = std::mem::replace(&mut logged.record, record).map(from_record);
    wire::LoggedRelationship { moved, ..from_logged(LoggedTuple { time, ..logged }) }
}

fn from_logged(LoggedTuple { tuple, written, time, record }: LoggedTuple) -> wire::LoggedRelationship {
    wire::LoggedRelationship {
        relationship: Some(from_tuple(&tuple)),
        index: written.revision.index(),
        zookie: written.encode(),
        time: time.map(from_timestamp),
        write: record.map(from_record),
        replaced: false,
        moved: None,
    }
}

fn from_undone(Undone { tuple, result, remains }: Undone) -> wire::UndoneRelationship {
    let (result, detail) = match result {
        UndoResult::Restored => (wire::UndoResult::Restored, String::new()),
        UndoResult::Deleted => (wire::UndoResult::Deleted, String::new()),
        UndoResult::AsBefore => (wire::UndoResult::AsBefore, String::new()),
        UndoResult::ChangedSince => (wire::UndoResult::ChangedSince, String::new()),
        UndoResult::Contradicted(at) => {
            (wire::UndoResult::ChangedSince, format!("the write at index {at} speaks against the undo"))
        }
        UndoResult::Moved(at) => (
            wire::UndoResult::ChangedSince,
            format!("the write at index {at} has moved it to another relation; delete it there"),
        ),
        UndoResult::OwnedBySource(source) => (wire::UndoResult::OwnedBySource, source.to_string()),
        UndoResult::RefusedBySchema(why) => (wire::UndoResult::RefusedBySchema, why),
        UndoResult::NewAccess(query) => (
            wire::UndoResult::NewAccess,
            format!("it may allow {query}, which is denied now, and was before the write"),
        ),
        UndoResult::WithoutRestriction => {
            (wire::UndoResult::NewAccess, "a restriction of the same write cannot be restored".to_owned())
        }
        UndoResult::Unordered(at) => (
            wire::UndoResult::Undecided,
            format!("the write at index {at} confirmed it as it is, and it is unknown which form is stricter"),
        ),
        UndoResult::TooManyConsequences => {
            (wire::UndoResult::Undecided, "too much depends on it to show that it lets in nobody new".to_owned())
        }
    };
    wire::UndoneRelationship { relationship: Some(from_tuple(&tuple)), result: result.into(), detail, remains }
}
