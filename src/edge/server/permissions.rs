//! The read-only part of `authzed.api.v1.PermissionsService`: answers from memory if the edge can, and otherwise
//! forwards to a node.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, HeaderName};
use quorate_convert::{
    ProofForm, ProofRecipient, RequiredFreshness, Zookie, from_decision, from_found_resource, from_found_subject,
    from_missing, from_object, from_subject, is_of_known_objects, to_check_item, to_check_items, to_decision,
    to_resource_question, to_rpc_status, to_status, to_subject_question, with_known_objects,
};
use quorate_core::engine::FoundResource;
use quorate_core::model::{Decision, Error, ErrorCode, limits};
use quorate_gate::authzen::{CONSISTENCY, ZOOKIE};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as PairResponse;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::authzed::v1::permissions_service_server::PermissionsService;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsPair, CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem,
    CheckBulkPermissionsResponse, CheckBulkPermissionsResponseItem, CheckPermissionRequest, CheckPermissionResponse,
    Consistency, DeleteRelationshipsRequest, DeleteRelationshipsResponse, ExpandPermissionTreeRequest,
    ExpandPermissionTreeResponse, ExportBulkRelationshipsRequest, ExportBulkRelationshipsResponse,
    ImportBulkRelationshipsRequest, ImportBulkRelationshipsResponse, LookupResourcesRequest, LookupResourcesResponse,
    LookupSubjectsRequest, LookupSubjectsResponse, ReadRelationshipsRequest, ReadRelationshipsResponse,
    WriteRelationshipsRequest, WriteRelationshipsResponse, ZedToken,
};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use super::{keys, metadata};
use crate::call_record::note_forwarded;
use crate::forwarding::forwarded_consistency;
use crate::freshness::Freshness;
use crate::queries::ListResult;
use crate::shared::Shared;

/// The metadata by which clients request the trace of a check, as an alternative to `with_tracing`.
static TRACE_HEADER: HeaderName = HeaderName::from_static("io.spicedb.requestdebuginfo");

type Answers<T> = BoxStream<'static, Result<T, Status>>;

/// Answers questions about permissions.
pub(crate) struct Permissions {
    pub(crate) shared: Arc<Shared>,
}

/// A client for a node, which takes answers of any size that a node sends.
pub(super) fn node(channel: Channel) -> PermissionsServiceClient<Channel> {
    PermissionsServiceClient::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES)
}

fn token(zookie: Zookie) -> ZedToken {
    ZedToken { token: zookie.encode() }
}

fn token_text(token: Option<&ZedToken>) -> &str {
    token.map_or("", |token| &token.token)
}

/// The decision of a node about one of many questions; `None` if it has none.
fn decision_of(pair: &CheckBulkPermissionsPair) -> Option<Decision> {
    match pair.response.as_ref()? {
        PairResponse::Item(item) => to_decision(item.permissionship(), item.partial_caveat_info.as_ref()),
        PairResponse::Error(_) => None,
    }
}

fn refuse_unsupported<T>() -> Result<T, Status> {
    const MESSAGE: &str = "an edge only answers questions; send this call to a node of the cluster";
    Err(to_status(Error::new(ErrorCode::Unsupported, MESSAGE)))
}

fn listed<T: Send + 'static>(all: Vec<T>) -> Response<Answers<T>> {
    Response::new(stream::iter(all.into_iter().map(Ok)).boxed())
}

fn relay_stream<T: Send + 'static>(answers: Streaming<T>) -> Response<Answers<T>> {
    Response::new(answers.boxed())
}

/// The request for a list without its time limit: [`Shared::forward`] limits the time until the list begins, but a node
/// would end the whole list then.
fn unlimited<T>(mut request: Request<T>) -> Request<T> {
    request.metadata_mut().remove("grpc-timeout");
    request
}

/// Asks a node for resources. A cursor belongs to the consistency of its first page, which an edge has raised, unless the
/// client got that page from a node.
async fn forward_resources(
    channel: Channel,
    request: Request<LookupResourcesRequest>,
) -> Result<Response<Streaming<LookupResourcesResponse>>, Status> {
    let (metadata, extensions, asked) = request.into_parts();
    let consistency = forwarded_consistency(asked.consistency.clone());
    let may_be_of_node = asked.optional_cursor.is_some() && consistency != asked.consistency;
    let raised = LookupResourcesRequest { consistency, ..asked.clone() };
    let mut client = node(channel);
    match client.lookup_resources(Request::from_parts(metadata.clone(), extensions.clone(), raised)).await {
        Err(status) if may_be_of_node && status.code() == Code::InvalidArgument => {}
        answer => return answer,
    }
    client.lookup_resources(Request::from_parts(metadata, extensions, asked)).await
}

/// Asks a node for subjects, as [`forward_resources`] does for resources.
async fn forward_subjects(
    channel: Channel,
    request: Request<LookupSubjectsRequest>,
) -> Result<Response<Streaming<LookupSubjectsResponse>>, Status> {
    let (metadata, extensions, asked) = request.into_parts();
    let consistency = forwarded_consistency(asked.consistency.clone());
    let may_be_of_node = asked.optional_cursor.is_some() && consistency != asked.consistency;
    let raised = LookupSubjectsRequest { consistency, ..asked.clone() };
    let mut client = node(channel);
    match client.lookup_subjects(Request::from_parts(metadata.clone(), extensions.clone(), raised)).await {
        Err(status) if may_be_of_node && status.code() == Code::InvalidArgument => {}
        answer => return answer,
    }
    client.lookup_subjects(Request::from_parts(metadata, extensions, asked)).await
}

fn pair(item: CheckBulkPermissionsRequestItem, answer: Result<Decision, Error>) -> CheckBulkPermissionsPair {
    let response = match answer {
        Ok(decision) => PairResponse::Item(CheckBulkPermissionsResponseItem {
            permissionship: from_decision(&decision).into(),
            partial_caveat_info: from_missing(&decision),
            debug_trace: None,
        }),
        Err(error) => PairResponse::Error(to_rpc_status(error)),
    };
    CheckBulkPermissionsPair { request: Some(item), response: Some(response) }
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

#[tonic::async_trait]
impl PermissionsService for Permissions {
    type ReadRelationshipsStream = Answers<ReadRelationshipsResponse>;
    type LookupResourcesStream = Answers<LookupResourcesResponse>;
    type LookupSubjectsStream = Answers<LookupSubjectsResponse>;
    type ExportBulkRelationshipsStream = Answers<ExportBulkRelationshipsResponse>;

    async fn check_permission(
        &self,
        request: Request<CheckPermissionRequest>,
    ) -> Result<Response<CheckPermissionResponse>, Status> {
        let headers: &HeaderMap = request.metadata().as_ref();
        let is_traced = headers.contains_key(&TRACE_HEADER);
        let form = ProofForm::from_metadata(request.metadata());
        let (mut request, required) = self.message(request, |message| &mut message.consistency)?;
        request.with_tracing |= is_traced;
        let resource = request.resource.take();
        let subject = request.subject.take();
        let language = self.shared.language();
        let context = request.context.as_ref();
        let item = to_check_item(language, resource, &request.permission, subject, context).map_err(to_status)?;
        let binding = keys::require(keys::CHECK, [&item.resource.object_type]).map_err(to_status)?;
        // Only a node can trace an answer.
        let freshness = if request.with_tracing {
            Freshness::NodeOnly
        } else {
            Freshness::from_consistency(request.consistency.as_ref())
        };
        let why = match self.shared.ask(&item, &freshness).await {
            Ok(answer) => {
                self.shared.metrics.answered.inc();
                return Ok(Response::new(CheckPermissionResponse {
                    checked_at: Some(token(answer.zookie)),
                    permissionship: from_decision(&answer.decision).into(),
                    partial_caveat_info: from_missing(&answer.decision),
                    debug_trace: None,
                    optional_expires_at: None,
                }));
            }
            Err(why) => why,
        };
        request.resource = Some(from_object(&item.resource));
        request.subject = Some(from_subject(&item.subject));
        request.consistency = forwarded_consistency(request.consistency);
        let recipient = ProofRecipient { binding: &binding, form };
        let upstream_form = recipient.upstream_form();
        let ask = self.shared.forward(why, required, request, move |channel, request| {
            let request = upstream_form.request::<CheckPermissionRequest>(request);
            async move { node(channel).check_permission(request).await }.boxed()
        });
        // Boxed, so that the future of each check is small: few are forwarded.
        let mut answer = Box::pin(ask).await?;
        let decision = to_decision(answer.permissionship(), answer.partial_caveat_info.as_ref());
        note_forwarded([(&item, decision.as_ref())], token_text(answer.checked_at.as_ref()));
        answer.debug_trace = answer.debug_trace.map(|debug| recipient.relay(debug));
        Ok(Response::new(answer))
    }

    async fn check_bulk_permissions(
        &self,
        request: Request<CheckBulkPermissionsRequest>,
    ) -> Result<Response<CheckBulkPermissionsResponse>, Status> {
        let form = ProofForm::from_metadata(request.metadata());
        let (mut request, required) = self.message(request, |message| &mut message.consistency)?;
        if request.items.len() > limits::CHECKS_PER_BULK {
            let message = format!("{} checks at once; the limit is {}", request.items.len(), limits::CHECKS_PER_BULK);
            return Err(to_status(Error::new(ErrorCode::TooManyChecks, message)));
        }
        let items = to_check_items(self.shared.language(), &request.items).map_err(to_status)?;
        let types = items.iter().map(|item| &item.resource.object_type);
        let binding = keys::require(keys::CHECKS, types).map_err(to_status)?;
        let freshness = if request.with_tracing {
            Freshness::NodeOnly
        } else {
            Freshness::from_consistency(request.consistency.as_ref())
        };
        let why = match self.shared.ask_all(items, &freshness).await {
            Ok((answers, zookie)) => {
                self.shared.metrics.answered.inc_by(answers.len() as u64);
                let pairs = request.items.into_iter().zip(answers).map(|(item, answer)| pair(item, answer)).collect();
                return Ok(Response::new(CheckBulkPermissionsResponse { checked_at: Some(token(zookie)), pairs }));
            }
            Err(why) => why,
        };
        request.consistency = forwarded_consistency(request.consistency);
        let recorded = self.shared.audit_log().map(|_| to_check_items(self.shared.language(), &request.items));
        let recorded = recorded.transpose().map_err(to_status)?;
        let recipient = ProofRecipient { binding: &binding, form };
        let upstream_form = recipient.upstream_form();
        let ask = self.shared.forward(why, required, request, move |channel, request| {
            let request = upstream_form.request::<CheckBulkPermissionsRequest>(request);
            async move { node(channel).check_bulk_permissions(request).await }.boxed()
        });
        let mut answer = ask.await?;
        if let Some(items) = recorded {
            let decisions: Vec<Option<Decision>> = answer.pairs.iter().map(decision_of).collect();
            let decided = items.iter().zip(decisions.iter().map(Option::as_ref));
            note_forwarded(decided, token_text(answer.checked_at.as_ref()));
        }
        for pair in &mut answer.pairs {
            if let Some(PairResponse::Item(item)) = &mut pair.response {
                item.debug_trace = item.debug_trace.take().map(|debug| recipient.relay(debug));
            }
        }
        Ok(Response::new(answer))
    }

    async fn lookup_resources(
        &self,
        request: Request<LookupResourcesRequest>,
    ) -> Result<Response<Self::LookupResourcesStream>, Status> {
        let (request, required) = self.message(request, |message| &mut message.consistency)?;
        let (question, context) = to_resource_question(self.shared.language(), &request).map_err(to_status)?;
        keys::require(keys::RESOURCES, [&question.resource_type]).map_err(to_status)?;
        // All pages must come from one state, which an edge does not keep.
        let is_paged = request.optional_limit != 0 || request.optional_cursor.is_some();
        let freshness =
            if is_paged { Freshness::NodeOnly } else { Freshness::from_consistency(request.consistency.as_ref()) };
        let why = match self.shared.resources(question, context, &freshness).await {
            Ok(ListResult { all, zookie, .. }) => {
                self.shared.metrics.answered.inc();
                let zookie = zookie.encode();
                let to_message = |found: FoundResource| from_found_resource(&zookie, &found.id, &found.decision, None);
                return Ok(listed(all.into_iter().map(to_message).collect()));
            }
            Err(why) => why,
        };
        let ask = self.shared.forward(why, required, request, |channel, request| {
            forward_resources(channel, unlimited(request)).map(|answer| answer.map(Response::new)).boxed()
        });
        let answer = ask.await?;
        let is_of_known_objects = is_of_known_objects(answer.metadata());
        Ok(with_known_objects(relay_stream(answer.into_inner()), is_of_known_objects))
    }

    async fn lookup_subjects(
        &self,
        request: Request<LookupSubjectsRequest>,
    ) -> Result<Response<Self::LookupSubjectsStream>, Status> {
        let (request, required) = self.message(request, |message| &mut message.consistency)?;
        let (question, context, wildcards) =
            to_subject_question(self.shared.language(), &request).map_err(to_status)?;
        keys::require(keys::SUBJECTS, [&question.resource.object_type]).map_err(to_status)?;
        let is_paged = request.optional_concrete_limit != 0 || request.optional_cursor.is_some();
        let freshness =
            if is_paged { Freshness::NodeOnly } else { Freshness::from_consistency(request.consistency.as_ref()) };
        let why = match self.shared.subjects(question, context, &freshness).await {
            Ok(ListResult { all, zookie, .. }) => {
                self.shared.metrics.answered.inc();
                let zookie = zookie.encode();
                let wanted = all.into_iter().filter(|found| wildcards || !found.id.is_wildcard());
                return Ok(listed(wanted.map(|found| from_found_subject(&zookie, found, None)).collect()));
            }
            Err(why) => why,
        };
        let ask = self
            .shared
            .forward(why, required, request, |channel, request| forward_subjects(channel, unlimited(request)).boxed());
        Ok(relay_stream(ask.await?))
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
