//! Converts the requests of `authzed.api.v1` that read, write, delete, import, export and count relationships to the
//! types of the services, and the answers back to messages.

use quorate_consistency::Zookie;
use quorate_convert::{from_tuple, to_consistency, to_json_text, to_tuple};
use quorate_core::model::{
    CounterName, Error, ErrorCode, IdempotencyKey, Language, Tuple, TupleFilter, TupleUpdate, UpdateKind,
};
use quorate_service::{
    Count, DeleteAnswer, DeleteTuples, ExportPage, ExportTuples, ReadTuples, TupleWithCursor, WriteTuples,
};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::delete_relationships_response::DeletionProgress;
use quorate_wire::authzed::v1::experimental_count_relationships_response::CounterResult;
use tonic::{Code, Status};

use super::filters::{to_filter, to_preconditions};

fn invalid(message: &str) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
}

fn to_update(language: Language, update: wire::RelationshipUpdate) -> Result<TupleUpdate, Error> {
    use wire::relationship_update::Operation;
    let kind = match Operation::try_from(update.operation) {
        Ok(Operation::Create) => UpdateKind::Create,
        Ok(Operation::Touch) => UpdateKind::Touch,
        Ok(Operation::Delete) => UpdateKind::Delete,
        Ok(Operation::Unspecified) | Err(_) => {
            return Err(invalid("an update has no operation; use CREATE, TOUCH or DELETE"));
        }
    };
    Ok(TupleUpdate { kind, tuple: to_tuple(language, update.relationship)? })
}

/// Fails at the first malformed update, and says which one it is.
pub(crate) fn to_updates(
    language: Language,
    updates: Vec<wire::RelationshipUpdate>,
) -> Result<Vec<TupleUpdate>, Error> {
    let convert = |(position, update): (usize, _)| {
        to_update(language, update).map_err(|error| {
            let message = format!("updates[{position}]: {}", error.message);
            Error { message, ..error }
        })
    };
    updates.into_iter().enumerate().map(convert).collect()
}

/// Converts a limit, which has 32 bits in the protocol.
pub(super) fn to_limit(limit: u32) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}

pub(in crate::authzed) fn to_write(
    language: Language,
    request: wire::WriteRelationshipsRequest,
    key: Option<IdempotencyKey>,
) -> Result<WriteTuples, Error> {
    Ok(WriteTuples {
        updates: to_updates(language, request.updates)?,
        preconditions: to_preconditions(language, request.optional_preconditions)?,
        metadata_json: to_json_text(request.optional_transaction_metadata.as_ref())?,
        key,
    })
}

pub(in crate::authzed) fn to_delete(
    language: Language,
    request: wire::DeleteRelationshipsRequest,
    key: Option<IdempotencyKey>,
) -> Result<DeleteTuples, Error> {
    Ok(DeleteTuples {
        filter: to_filter(language, request.relationship_filter)?,
        preconditions: to_preconditions(language, request.optional_preconditions)?,
        limit: to_limit(request.optional_limit),
        allow_partial: request.optional_allow_partial_deletions,
        cursor: request.optional_cursor.map(|cursor| cursor.token),
        metadata_json: to_json_text(request.optional_transaction_metadata.as_ref())?,
        key,
    })
}

pub(in crate::authzed) fn to_read(
    language: Language,
    request: wire::ReadRelationshipsRequest,
) -> Result<ReadTuples, Error> {
    Ok(ReadTuples {
        consistency: to_consistency(request.consistency)?,
        filter: to_filter(language, request.relationship_filter)?,
        limit: to_limit(request.optional_limit),
        cursor: request.optional_cursor.map(|cursor| cursor.token),
    })
}

// Imports, exports and counters: conversion between messages and the types of the services.

/// One message of an import, or the error that interrupted its stream.
pub(in crate::authzed) fn to_import(
    language: Language,
    message: Result<wire::ImportBulkRelationshipsRequest, Status>,
) -> Result<Vec<Tuple>, Error> {
    match message {
        Ok(message) => message.relationships.into_iter().map(|tuple| to_tuple(language, Some(tuple))).collect(),
        Err(status) => {
            let code = match status.code() {
                Code::OutOfRange | Code::InvalidArgument => ErrorCode::InvalidArgument,
                Code::ResourceExhausted => ErrorCode::ResourceExhausted,
                // The client has probably disconnected.
                _ => ErrorCode::Unavailable,
            };
            Err(Error::new(code, format!("the stream of relationships was interrupted: {}", status.message())))
        }
    }
}

pub(in crate::authzed) fn to_export(
    language: Language,
    request: wire::ExportBulkRelationshipsRequest,
) -> Result<ExportTuples, Error> {
    let filter = request.optional_relationship_filter;
    Ok(ExportTuples {
        consistency: to_consistency(request.consistency)?,
        filter: filter.map(|filter| to_filter(language, Some(filter))).transpose()?,
        page_tuples: to_limit(request.optional_limit),
        cursor: request.optional_cursor.map(|cursor| cursor.token),
    })
}

pub(in crate::authzed) fn from_export(page: ExportPage) -> wire::ExportBulkRelationshipsResponse {
    wire::ExportBulkRelationshipsResponse {
        after_result_cursor: Some(wire::Cursor { token: page.cursor }),
        relationships: page.tuples.iter().map(from_tuple).collect(),
    }
}

pub(in crate::authzed) fn to_counter_name(name: &str) -> Result<CounterName, Error> {
    if name.is_empty() {
        return Err(Error::new(ErrorCode::InvalidArgument, "the counter's name is required"));
    }
    Ok(CounterName::new(name)?)
}

pub(in crate::authzed) fn to_counter(
    language: Language,
    request: wire::ExperimentalRegisterRelationshipCounterRequest,
) -> Result<(CounterName, TupleFilter), Error> {
    Ok((to_counter_name(&request.name)?, to_filter(language, request.relationship_filter)?))
}

pub(in crate::authzed) fn from_count(count: Count) -> wire::ExperimentalCountRelationshipsResponse {
    let result = match count {
        Count::StillCounting => CounterResult::CounterStillCalculating(true),
        Count::Counted { tuples, zookie } => CounterResult::ReadCounterValue(wire::ReadCounterValue {
            relationship_count: tuples,
            read_at: Some(to_zed_token(zookie)),
        }),
    };
    wire::ExperimentalCountRelationshipsResponse { counter_result: Some(result) }
}

// Responses: from the types of the services to messages.

/// The token that names a state.
pub(crate) fn to_zed_token(zookie: Zookie) -> wire::ZedToken {
    wire::ZedToken { token: zookie.encode() }
}

pub(in crate::authzed) fn from_write(zookie: Zookie) -> wire::WriteRelationshipsResponse {
    wire::WriteRelationshipsResponse { written_at: Some(to_zed_token(zookie)) }
}

pub(in crate::authzed) fn from_delete(answer: DeleteAnswer) -> wire::DeleteRelationshipsResponse {
    let progress = if answer.partial { DeletionProgress::Partial } else { DeletionProgress::Complete };
    wire::DeleteRelationshipsResponse {
        deleted_at: Some(to_zed_token(answer.zookie)),
        deletion_progress: progress.into(),
        relationships_deleted_count: answer.count,
        after_result_cursor: answer.cursor.map(|token| wire::Cursor { token }),
    }
}

/// One message of the answer to a read.
pub(in crate::authzed) fn from_read(zookie: &str, row: TupleWithCursor) -> wire::ReadRelationshipsResponse {
    wire::ReadRelationshipsResponse {
        read_at: Some(wire::ZedToken { token: zookie.to_owned() }),
        relationship: Some(from_tuple(&row.tuple)),
        after_result_cursor: Some(wire::Cursor { token: row.cursor }),
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use quorate_core::model::{
        CaveatUse, Lineage, ObjectRef, Qualifiers, RelationName, Revision, StoreId, SubjectRef, TimestampMs, Tuple,
        TupleKey,
    };

    use super::*;

    #[test]
    fn an_update_needs_an_operation() {
        use wire::relationship_update::Operation;
        let object = |object_type: &str| {
            Some(wire::ObjectReference { object_type: object_type.to_owned(), object_id: "a".to_owned() })
        };
        let relationship = wire::Relationship {
            resource: object("document"),
            relation: "viewer".to_owned(),
            subject: Some(wire::SubjectReference { object: object("user"), optional_relation: String::new() }),
            ..Default::default()
        };
        let cases = [
            (Operation::Create as i32, Ok(UpdateKind::Create)),
            (Operation::Touch as i32, Ok(UpdateKind::Touch)),
            (Operation::Delete as i32, Ok(UpdateKind::Delete)),
            (0, Err(ErrorCode::InvalidArgument)),
            (9, Err(ErrorCode::InvalidArgument)),
        ];
        for (operation, expected) in cases {
            let update = wire::RelationshipUpdate { operation, relationship: Some(relationship.clone()) };
            assert_eq!(
                to_update(Language::Spicedb, update).map(|update| update.kind).map_err(|error| error.code),
                expected
            );
        }
    }

    const SPICEDB: Language = Language::Spicedb;

    #[test]
    fn a_counter_needs_a_name_and_a_filter() {
        let filter = Some(wire::RelationshipFilter { resource_type: "document".to_owned(), ..Default::default() });
        let request = |name: &str, relationship_filter| wire::ExperimentalRegisterRelationshipCounterRequest {
            name: name.to_owned(),
            relationship_filter,
        };
        assert!(to_counter(SPICEDB, request("abc", filter.clone())).is_ok());
        for refused in [request("", filter.clone()), request("a b", filter), request("abc", None)] {
            assert_eq!(to_counter(SPICEDB, refused).expect_err("malformed").code, ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn an_export_of_everything_has_no_filter() {
        assert_eq!(to_export(SPICEDB, Default::default()), Ok(ExportTuples::default()));
        let empty = wire::ExportBulkRelationshipsRequest {
            optional_relationship_filter: Some(Default::default()),
            ..Default::default()
        };
        assert_eq!(to_export(SPICEDB, empty).expect("validated by the service").filter, Some(TupleFilter::default()));
    }

    const ZOOKIE: Zookie =
        Zookie { lineage: Lineage(3), shard: 0, revision: Revision::new(4), store: StoreId::DEFAULT };

    #[test]
    fn a_tuple_keeps_all_of_its_parts() {
        let tuple = Tuple {
            key: TupleKey {
                resource: ObjectRef::new("document", "a").expect("valid"),
                relation: RelationName::new("viewer").expect("valid"),
                subject: SubjectRef::new("team", "b", "member").expect("valid"),
            },
            qualifiers: Qualifiers {
                caveat: Some(CaveatUse { name: "c".to_owned(), context_json: r#"{"k":1.0}"#.to_owned() }),
                expires_at: Some(TimestampMs(1500)),
            },
        };
        let response = from_read(&ZOOKIE.encode(), TupleWithCursor { tuple, cursor: "next".to_owned() });
        let relationship = response.relationship.expect("given");
        let subject = relationship.subject.expect("given");
        assert_eq!(relationship.resource.expect("given").object_id, "a");
        assert_eq!((relationship.relation.as_str(), subject.optional_relation.as_str()), ("viewer", "member"));
        assert!(relationship.optional_caveat.expect("given").context.expect("given").fields.contains_key("k"));
        assert_eq!(relationship.optional_expires_at, Some(Timestamp { seconds: 1, nanos: 500_000_000 }));
        assert_eq!(response.after_result_cursor.expect("given").token, "next");
        assert_eq!(response.read_at.expect("given").token, ZOOKIE.encode());
    }
}
