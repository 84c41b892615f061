//! The calls of `--workload new-enemy` to one node or edge, in both protocols. All are about whether Bob views a document.

use std::fmt;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, with_grpc_code};
use quorate_cli_common::consistency::{at_least, fully_consistent};
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{
    CheckPermissionRequest, Consistency, Relationship, RelationshipUpdate, WriteRelationshipsRequest,
};
use quorate_wire::metadata;
use quorate_wire::openfga::v1::{
    CheckRequest, CheckRequestTupleKey, ConsistencyPreference, TupleKeyWithoutCondition, WriteRequest,
    WriteRequestDeletes,
};
use quorate_wire::quorate::v1::ContentChangeCheckRequest;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response};

use super::dataset::Query;

/// Bob's id. No real user may have it, because a suspension in all stores also holds in the scratch store.
pub(super) const BOB: &str = "new-enemy-bob";

#[derive(Debug, Clone, Copy)]
pub(super) enum Protocol {
    Authzed,
    Openfga,
}

impl Protocol {
    pub(super) fn random() -> Self {
        if rand::random() { Self::Authzed } else { Self::Openfga }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Authzed => "authzed.api.v1",
            Self::Openfga => "openfga.v1",
        })
    }
}

pub(super) enum Freshness {
    Any,
    AtLeast(String),
    Full,
}

impl fmt::Display for Freshness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("minimal latency"),
            Self::AtLeast(zookie) => write!(f, "the zookie {zookie}"),
            Self::Full => f.write_str("full consistency"),
        }
    }
}

pub(super) struct CheckAnswer {
    pub(super) is_allowed: bool,
    pub(super) zookie: String,
}

pub(super) struct Revocation {
    pub(super) zookie: String,
    pub(super) is_enforced: bool,
    /// Whether some edges run with `--max-staleness`, so that no write waits for them.
    pub(super) has_unawaited_edges: bool,
}

/// A connection to one endpoint, and the id of the scratch store.
pub(super) struct StoreClient {
    pub(super) connection: Connection,
    pub(super) store: String,
}

fn check_request(document: &str, user: &str, consistency: Consistency) -> CheckPermissionRequest {
    Query::new(document.to_owned(), "viewer", user, false).to_check(consistency)
}

fn write_request(operation: Operation, document: &str) -> WriteRelationshipsRequest {
    let CheckPermissionRequest { resource, permission, subject, .. } =
        check_request(document, BOB, Consistency::default());
    let relationship = Some(Relationship { resource, relation: permission, subject, ..Relationship::default() });
    let updates = vec![RelationshipUpdate { operation: operation.into(), relationship }];
    WriteRelationshipsRequest { updates, ..WriteRelationshipsRequest::default() }
}

fn text(metadata: &MetadataMap, name: &str) -> String {
    metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

impl StoreClient {
    /// Returns the zookie. The grant is never sent twice: a late copy could follow the revocation.
    pub(super) async fn grant(&self, document: &str) -> Result<String, CallError> {
        let request = write_request(Operation::Touch, document);
        let answer =
            self.connection.write(async |node| node.permissions().write_relationships(request.clone()).await).await?;
        Ok(answer.written_at.unwrap_or_default().token)
    }

    /// A repetition is harmless, so this is sent like a read, which keeps the metadata of the answer.
    pub(super) async fn revoke(&self, protocol: Protocol, document: &str) -> Result<Revocation, CallError> {
        let answer = match protocol {
            Protocol::Authzed => {
                let request = write_request(Operation::Delete, document);
                let call = self
                    .connection
                    .read_response(async |node| node.permissions().write_relationships(request.clone()).await);
                call.await
                    .map(Response::into_parts)
                    .map(|(metadata, answer, _)| (answer.written_at.unwrap_or_default().token, metadata))
            }
            Protocol::Openfga => {
                let key = TupleKeyWithoutCondition {
                    user: format!("user:{BOB}"),
                    relation: "viewer".to_owned(),
                    object: format!("doc:{document}"),
                };
                let deletes = Some(WriteRequestDeletes { tuple_keys: vec![key], on_missing: "ignore".to_owned() });
                let request = WriteRequest { store_id: self.store.clone(), deletes, ..WriteRequest::default() };
                let call = self
                    .connection
                    .read_response(async |node| node.openfga().write(request.clone()).await.map_err(with_grpc_code));
                call.await.map(Response::into_parts).map(|(metadata, ..)| (text(&metadata, metadata::ZOOKIE), metadata))
            }
        };
        let (zookie, metadata) = match answer {
            Ok(answer) => answer,
            // The revocation is stored, and the error has the metadata of an answer.
            Err(error) if error.is_not_enforced() => {
                let metadata = error.into_status().metadata().clone();
                (text(&metadata, metadata::ZOOKIE), metadata)
            }
            Err(error) => return Err(error),
        };
        Ok(Revocation {
            zookie,
            is_enforced: text(&metadata, metadata::ENFORCED) == "true",
            has_unawaited_edges: metadata.contains_key(metadata::UNAWAITED_POINTS),
        })
    }

    /// The zookie that an application would store with content that Alice saves now.
    pub(super) async fn change_content(&self, document: &str) -> Result<String, CallError> {
        let CheckPermissionRequest { resource, permission, subject, .. } =
            check_request(document, "alice", Consistency::default());
        let request = ContentChangeCheckRequest { resource, permission, subject, context: None };
        let answer =
            self.connection.read(async |node| node.consistency().content_change_check(request.clone()).await).await?;
        Ok(answer.zookie.unwrap_or_default().token)
    }

    pub(super) async fn check(
        &self,
        protocol: Protocol,
        document: &str,
        freshness: &Freshness,
    ) -> Result<CheckAnswer, CallError> {
        match protocol {
            Protocol::Authzed => {
                let consistency = match freshness {
                    Freshness::Any => Consistency { requirement: Some(Requirement::MinimizeLatency(true)) },
                    Freshness::AtLeast(zookie) => at_least(zookie),
                    Freshness::Full => fully_consistent(),
                };
                let request = check_request(document, BOB, consistency);
                let answer = self
                    .connection
                    .read(async |node| node.permissions().check_permission(request.clone()).await)
                    .await?;
                let is_allowed = answer.permissionship() == Permissionship::HasPermission;
                Ok(CheckAnswer { is_allowed, zookie: answer.checked_at.unwrap_or_default().token })
            }
            Protocol::Openfga => {
                let consistency = match freshness {
                    Freshness::Any | Freshness::AtLeast(_) => ConsistencyPreference::MinimizeLatency,
                    Freshness::Full => ConsistencyPreference::HigherConsistency,
                };
                let request = || {
                    let (user, relation, object) =
                        (format!("user:{BOB}"), "viewer".to_owned(), format!("doc:{document}"));
                    let mut request = Request::new(CheckRequest {
                        store_id: self.store.clone(),
                        tuple_key: Some(CheckRequestTupleKey { user, relation, object }),
                        consistency: consistency.into(),
                        ..CheckRequest::default()
                    });
                    if let Freshness::AtLeast(zookie) = freshness
                        && let Ok(zookie) = zookie.parse()
                    {
                        request.metadata_mut().insert(metadata::ZOOKIE, zookie);
                    }
                    request
                };
                let call = self
                    .connection
                    .read_response(async |node| node.openfga().check(request()).await.map_err(with_grpc_code));
                let answer = call.await?;
                Ok(CheckAnswer {
                    is_allowed: answer.get_ref().allowed,
                    zookie: text(answer.metadata(), metadata::ZOOKIE),
                })
            }
        }
    }
}
