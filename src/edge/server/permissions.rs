//! An edge's gRPC service: the read-only part of `authzed.api.v1.PermissionsService`. Converts requests for `handlers`,
//! and the results back.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, HeaderName};
use prost::bytes::Bytes;
use quorate_convert::{
    ExplanationForm, RequiredFreshness, encode_batch, encode_found_resource, encode_found_subject, is_of_known_objects,
    to_check_item, to_check_items, to_resource_query, to_status, to_subject_query, with_known_objects,
};
use quorate_core::model::{Error, ErrorCode, limits};
use quorate_gate::authzen::{CONSISTENCY, ZOOKIE};
use quorate_wire::CallMessage;
use quorate_wire::authzed::v1::permissions_service_server::PermissionsService;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, CheckBulkPermissionsResponse, CheckPermissionRequest, CheckPermissionResponse,
    Consistency, DeleteRelationshipsRequest, DeleteRelationshipsResponse, ExpandPermissionTreeRequest,
    ExpandPermissionTreeResponse, ExportBulkRelationshipsRequest, ExportBulkRelationshipsResponse,
    ImportBulkRelationshipsRequest, ImportBulkRelationshipsResponse, LookupResourcesRequest, LookupResourcesResponse,
    LookupSubjectsRequest, LookupSubjectsResponse, ReadRelationshipsRequest, WriteRelationshipsRequest,
    WriteRelationshipsResponse,
};
use tokio::sync::OwnedSemaphorePermit;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use super::handlers::{self, Front, Lookup, LookupResult, NodeResponse, Paging, node};
use super::{list_relay, metadata};
use crate::forwarding::forwarded_consistency;
use crate::queries::ListResult;
use crate::shared::Shared;

/// The metadata by which clients request the trace of a check, as an alternative to `with_tracing`.
static TRACE_HEADER: HeaderName = HeaderName::from_static("io.spicedb.requestdebuginfo");

type Answers<T> = BoxStream<'static, Result<T, Status>>;

pub(crate) struct Permissions {
    pub(crate) shared: Arc<Shared>,
}

fn refuse_unsupported<T>() -> Result<T, Status> {
    const MESSAGE: &str = "an edge only answers queries; send this call to a node of the cluster";
    Err(to_status(Error::new(ErrorCode::Unsupported, MESSAGE)))
}

fn listed(all: Vec<Bytes>) -> Response<Answers<Bytes>> {
    Response::new(stream::iter(all.into_iter().map(Ok)).boxed())
}

fn relayed<T: CallMessage>(list: NodeStream<T>, permit: Option<OwnedSemaphorePermit>) -> Response<Answers<Bytes>> {
    let messages = list.into_inner().map(move |message| {
        // The permit is dropped with the node's stream.
        let _permit = &permit;
        message.map(T::into_bytes)
    });
    Response::new(list_relay::relay(messages.boxed()))
}

/// The request for a list without its time limit: [`Shared::forward`] limits the time until the list begins, but a node
/// would end the whole list then.
fn unlimited<T>(mut request: Request<T>) -> Request<T> {
    request.metadata_mut().remove("grpc-timeout");
    request
}

/// A lookup as a node gets it. A cursor belongs to the consistency of its first page, which an edge has raised, unless the
/// client got that page from a node.
#[derive(Clone)]
struct NodeLookup<M> {
    raised: M,
    /// Sent if the node refuses the cursor with the raised consistency.
    original: Option<M>,
}

/// A node's stream of results, with the metadata of its response.
type NodeStream<T> = Response<Streaming<T>>;

impl<M: Clone> NodeLookup<M> {
    fn new(
        mut message: M,
        field: fn(&mut M) -> &mut Option<Consistency>,
        has_cursor: bool,
        required: &RequiredFreshness,
    ) -> Self {
        let raised = forwarded_consistency(required.consistency.clone());
        let original = (has_cursor && raised != *field(&mut message)).then(|| message.clone());
        *field(&mut message) = raised;
        Self { raised: message, original }
    }
}

async fn send_lookup<M, T, F>(
    request: Request<NodeLookup<M>>,
    send: impl Fn(Request<M>) -> F,
) -> Result<Response<NodeStream<T>>, Status>
where
    F: Future<Output = Result<NodeStream<T>, Status>>,
{
    let (metadata, extensions, NodeLookup { raised, original }) = unlimited(request).into_parts();
    let response = send(Request::from_parts(metadata.clone(), extensions.clone(), raised)).await;
    let is_invalid = response.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument);
    match original.filter(|_| is_invalid) {
        Some(original) => send(Request::from_parts(metadata, extensions, original)).await.map(Response::new),
        None => response.map(Response::new),
    }
}

fn send_resources(
    channel: Channel,
    request: Request<NodeLookup<LookupResourcesRequest>>,
) -> NodeResponse<NodeStream<LookupResourcesResponse>> {
    let send = move |request: Request<LookupResourcesRequest>| {
        let mut client = node(channel.clone());
        async move { client.lookup_resources(request).await }
    };
    send_lookup(request, send).boxed()
}

fn send_subjects(
    channel: Channel,
    request: Request<NodeLookup<LookupSubjectsRequest>>,
) -> NodeResponse<NodeStream<LookupSubjectsResponse>> {
    let send = move |request: Request<LookupSubjectsRequest>| {
        let mut client = node(channel.clone());
        async move { client.lookup_subjects(request).await }
    };
    send_lookup(request, send).boxed()
}

impl Permissions {
    /// The message of a request, with the resolved mode in `field`, and all that the request requires of freshness. Refuses
    /// metadata that only a node supports: ignoring them would change an answer.
    fn message<T>(
        &self,
        mut request: Request<T>,
        field: fn(&mut T) -> &mut Option<Consistency>,
    ) -> Result<(T, RequiredFreshness), Status> {
        metadata::check(&self.shared, request.metadata().as_ref(), &[ZOOKIE, CONSISTENCY]).map_err(to_status)?;
        let required = RequiredFreshness::of_request(&mut request, field).map_err(to_status)?;
        Ok((request.into_inner(), required))
    }
}

impl PermissionsService for Permissions {
    type ReadRelationshipsStream = Answers<Bytes>;
    type LookupResourcesStream = Answers<Bytes>;
    type LookupSubjectsStream = Answers<Bytes>;
    type ExportBulkRelationshipsStream = Answers<ExportBulkRelationshipsResponse>;

    async fn check_permission(
        &self,
        request: Request<CheckPermissionRequest>,
    ) -> Result<Response<CheckPermissionResponse>, Status> {
        let headers: &HeaderMap = request.metadata().as_ref();
        let is_traced = headers.contains_key(&TRACE_HEADER);
        let form = ExplanationForm::from_metadata(request.metadata());
        let (request, required) = self.message(request, |message| &mut message.consistency)?;
        let CheckPermissionRequest { resource, permission, subject, context, with_tracing, .. } = request;
        let item = to_check_item(self.shared.language(), resource, &permission, subject, context.as_ref());
        let item = item.map_err(to_status)?;
        let front = Front::Grpc { required: &required, trace: (with_tracing || is_traced).then_some(form) };
        Ok(Response::new(handlers::check(&self.shared, &item, front).await?))
    }

    async fn check_bulk_permissions(
        &self,
        request: Request<CheckBulkPermissionsRequest>,
    ) -> Result<Response<CheckBulkPermissionsResponse>, Status> {
        let form = ExplanationForm::from_metadata(request.metadata());
        let (request, required) = self.message(request, |message| &mut message.consistency)?;
        if request.items.len() > limits::CHECKS_PER_BULK {
            let message = format!("{} checks at once; the limit is {}", request.items.len(), limits::CHECKS_PER_BULK);
            return Err(to_status(Error::new(ErrorCode::TooManyChecks, message)));
        }
        let items = to_check_items(self.shared.language(), &request.items).map_err(to_status)?;
        let front = Front::Grpc { required: &required, trace: request.with_tracing.then_some(form) };
        let mut response = handlers::check_bulk(&self.shared, items, front).await?;
        for (pair, item) in response.pairs.iter_mut().zip(request.items) {
            pair.request = Some(item);
        }
        Ok(Response::new(response))
    }

    async fn lookup_resources(
        &self,
        request: Request<LookupResourcesRequest>,
    ) -> Result<Response<Self::LookupResourcesStream>, Status> {
        let (request, required) = self.message(request, |message| &mut message.consistency)?;
        let (query, context) = to_resource_query(self.shared.language(), &request).map_err(to_status)?;
        let has_cursor = request.optional_cursor.is_some();
        let lookup = Lookup {
            front: Front::Grpc { required: &required, trace: None },
            paging: if has_cursor || request.optional_limit != 0 { Paging::Cursor } else { Paging::All },
            message: NodeLookup::new(request, |message| &mut message.consistency, has_cursor, &required),
            send: send_resources,
        };
        match handlers::lookup_resources(&self.shared, query, context, lookup).await? {
            LookupResult::Local(ListResult { all, zookie, .. }) => {
                let zookie = zookie.encode();
                Ok(listed(encode_batch(all, |it, out| encode_found_resource(&zookie, &it.id, &it.decision, None, out))))
            }
            LookupResult::Forwarded(response, permit) => {
                let is_of_known_objects = is_of_known_objects(response.metadata());
                Ok(with_known_objects(relayed(response, permit), is_of_known_objects))
            }
        }
    }

    async fn lookup_subjects(
        &self,
        request: Request<LookupSubjectsRequest>,
    ) -> Result<Response<Self::LookupSubjectsStream>, Status> {
        let (request, required) = self.message(request, |message| &mut message.consistency)?;
        let (query, context, wildcards) = to_subject_query(self.shared.language(), &request).map_err(to_status)?;
        let has_cursor = request.optional_cursor.is_some();
        let lookup = Lookup {
            front: Front::Grpc { required: &required, trace: None },
            paging: if has_cursor || request.optional_concrete_limit != 0 { Paging::Cursor } else { Paging::All },
            message: NodeLookup::new(request, |message| &mut message.consistency, has_cursor, &required),
            send: send_subjects,
        };
        match handlers::lookup_subjects(&self.shared, query, context, wildcards, lookup).await? {
            LookupResult::Local(ListResult { all, zookie, .. }) => {
                let zookie = zookie.encode();
                let wanted = all.into_iter().filter(|found| wildcards || !found.id.is_wildcard());
                let wanted: Vec<_> = wanted.collect();
                Ok(listed(encode_batch(wanted, |found, out| encode_found_subject(&zookie, found, None, out))))
            }
            LookupResult::Forwarded(response, permit) => Ok(relayed(response, permit)),
        }
    }

    async fn read_relationships(
        &self,
        _: Request<ReadRelationshipsRequest>,
    ) -> Result<Response<Self::ReadRelationshipsStream>, Status> {
        refuse_unsupported()
    }

    async fn write_relationships(
        &self,
        _: Request<WriteRelationshipsRequest>,
    ) -> Result<Response<WriteRelationshipsResponse>, Status> {
        refuse_unsupported()
    }

    async fn delete_relationships(
        &self,
        _: Request<DeleteRelationshipsRequest>,
    ) -> Result<Response<DeleteRelationshipsResponse>, Status> {
        refuse_unsupported()
    }

    async fn expand_permission_tree(
        &self,
        _: Request<ExpandPermissionTreeRequest>,
    ) -> Result<Response<ExpandPermissionTreeResponse>, Status> {
        refuse_unsupported()
    }

    async fn import_bulk_relationships(
        &self,
        _: Request<Streaming<ImportBulkRelationshipsRequest>>,
    ) -> Result<Response<ImportBulkRelationshipsResponse>, Status> {
        refuse_unsupported()
    }

    async fn export_bulk_relationships(
        &self,
        _: Request<ExportBulkRelationshipsRequest>,
    ) -> Result<Response<Self::ExportBulkRelationshipsStream>, Status> {
        refuse_unsupported()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_core::model::KeyBinding;
    use quorate_wire::authzed::v1::{ObjectReference, SubjectReference};

    use super::*;
    use crate::edge::Edge;
    use crate::server::keys;
    use crate::settings::Settings;
    use crate::testing::Node;

    #[tokio::test]
    async fn an_edge_that_loads_calls_no_name_wrong_that_its_store_may_have() {
        let questions = vec!["Document#can-view".parse().expect("valid")];
        let edge = Edge::connect(Settings::new("test", questions, Node::start().await.endpoints)).expect("it begins");
        let permissions = Permissions { shared: Arc::clone(&edge.shared) };
        let object =
            |of: &str| Some(ObjectReference { object_type: of.to_owned(), object_id: "ann@example.org".to_owned() });
        for (resource_type, expected) in [("Document", Code::Unavailable), ("a b", Code::InvalidArgument)] {
            let request = CheckPermissionRequest {
                resource: object(resource_type),
                permission: "can-view".to_owned(),
                subject: Some(SubjectReference { object: object("user"), optional_relation: String::new() }),
                ..CheckPermissionRequest::default()
            };
            let check = permissions.check_permission(Request::new(request));
            let refused = keys::with_binding(KeyBinding::unlimited(), check).await.expect_err("it has no state");
            assert_eq!(refused.code(), expected, "{resource_type}: {refused:?}");
        }
    }

    #[test]
    fn a_node_does_not_end_a_list_that_takes_long_to_read() {
        let mut request = Request::new(());
        request.set_timeout(Duration::from_secs(3));
        assert!(!request.metadata().is_empty());
        assert!(unlimited(request).metadata().is_empty());
    }
}
