//! The gRPC handlers of SpiceDB's `authzed.api.v1.PermissionsService`: checks, lookups, and reads and writes of
//! relationships.

use std::sync::Arc;
use std::time::Instant;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use http::{Extensions, HeaderMap, HeaderName};
use prost::Message as _;
use prost::bytes::Bytes;
use quorate_audit::{AnswerSummary, RequestSummary};
use quorate_convert::{
    ExplanationForm, ExplanationRecipient, encode_batch, encode_found_resource, encode_found_subject, to_check_item,
    to_check_items, with_known_objects,
};
use quorate_core::model::{Error, ErrorCode, KeyBinding, UpdateKind};
use quorate_io::detach_stream;
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::{Call, Explain, QueryState, Services, StreamReceiver};
use quorate_wire::CallMessage;
use quorate_wire::authzed::v1::permissions_service_server::PermissionsService;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, CheckBulkPermissionsResponse, CheckPermissionRequest, CheckPermissionResponse,
    DeleteRelationshipsRequest, DeleteRelationshipsResponse, ExpandPermissionTreeRequest, ExpandPermissionTreeResponse,
    ExportBulkRelationshipsRequest, ExportBulkRelationshipsResponse, ImportBulkRelationshipsRequest,
    ImportBulkRelationshipsResponse, LookupResourcesRequest, LookupSubjectsRequest, ReadRelationshipsRequest,
    WriteRelationshipsRequest, WriteRelationshipsResponse,
};
use quorate_wire::metadata;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::{call, convert, long_call, read_call};
use crate::audit::summary;
use crate::call_info::CallInfo;
use crate::headers::{add_zookie, answer, awaits, contextual_tuples, idempotency_key, respond, with_undo};
use crate::key_binding::{binding, redact_error, redact_tree, require_checks};
use crate::shared_checks::SharedChecks;
use crate::to_status;

/// The metadata, with any value, that requests the trace of a check, as `with_tracing` does. As in SpiceDB, bulk checks
/// ignore it.
static TRACE_HEADER: HeaderName = HeaderName::from_static("io.spicedb.requestdebuginfo");

/// The messages of a list, each encoded as the response type that the protocol names for the call.
type EncodedList = BoxStream<'static, Result<Bytes, Status>>;

/// Serves relationships and checks.
pub(crate) struct Permissions {
    services: Arc<Services>,
}

impl Permissions {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }

    /// Runs an import, for both names of its messages.
    pub(super) async fn import(
        &self,
        metadata: &MetadataMap,
        extensions: &Extensions,
        messages: impl Stream<Item = Result<ImportBulkRelationshipsRequest, Status>> + Send,
    ) -> Result<Response<ImportBulkRelationshipsResponse>, Status> {
        let awaits = awaits(metadata)?;
        let call = long_call(&self.services, metadata, extensions).await?;
        let mut seen = summary::TruncatedList::default();
        let binding = CallInfo::from_extensions(extensions).map_err(to_status)?.binding.clone();
        let batches = messages.map(move |message| convert::to_import(call.language, message)).inspect(move |batch| {
            note_request(|| {
                for tuple in batch.iter().flatten() {
                    summary::add_changed(&mut seen, || format!("create {}", summary::tuple(tuple)));
                }
                RequestSummary::write(&seen)
            });
        });
        let batches = batches.map(move |batch| {
            let batch = batch?;
            binding.require_tuples(batch.iter().map(|tuple| &tuple.key)).map(|()| batch)
        });
        let imported = self.services.tuples.import_tuples(call, batches).await;
        let imported = imported.map_err(|error| to_status(with_undo(error, metadata.as_ref())))?;
        let mut response = Response::new(ImportBulkRelationshipsResponse { num_loaded: imported.count });
        add_zookie(response.metadata_mut(), imported.zookie);
        // An import without a deadline may last for days; its wait may not.
        let deadline = call.stream_deadline.unwrap_or_else(|| Instant::now() + self.services.request_timeout());
        awaits.wait_and_answer(&self.services, Call { deadline, ..call }, imported.zookie, response).await
    }
}

impl PermissionsService for Permissions {
    type ReadRelationshipsStream = EncodedList;

    async fn read_relationships(
        &self,
        request: Request<ReadRelationshipsRequest>,
    ) -> Result<Response<Self::ReadRelationshipsStream>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let read = convert::to_read(call.language, request.into_inner()).map_err(to_status)?;
        note_request(|| summary::read(&read.filter));
        binding.require_named(read.filter.resource_type.as_ref()).map_err(to_status)?;
        let answer = self.services.tuples.read_tuples(call, read).await.map_err(to_status)?;
        let zookie = answer.zookie.encode();
        let rows = encode_batches(answer.pages, binding, move |row, out| {
            convert::from_read(&zookie, row).encode(out).expect("a vector grows as needed");
        });
        Ok(detach_stream(respond(rows, answer.raised.as_ref()), CallMessage::into_bytes))
    }

    async fn write_relationships(
        &self,
        request: Request<WriteRelationshipsRequest>,
    ) -> Result<Response<WriteRelationshipsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let key = idempotency_key(request.metadata())?;
        let awaits = awaits(request.metadata())?;
        let write = convert::to_write(call.language, request.into_inner(), key).map_err(to_status)?;
        note_request(|| summary::write(&write));
        binding.require_tuples(write.updates.iter().map(|it| &it.tuple.key)).map_err(to_status)?;
        binding.require_preconditions(&write.preconditions).map_err(to_status)?;
        let additions =
            awaits.additions(write.updates.iter().map(|it| (it.kind != UpdateKind::Delete).then_some(&it.tuple)));
        let written = self.services.tuples.write_tuples(call, write).await.map_err(to_status)?;
        let awaits = awaits.unless_granted(&self.services, call, written.zookie, additions).await;
        let response = answer(convert::from_write(written.zookie), written.replayed);
        awaits.wait_and_answer(&self.services, call, written.zookie, response).await
    }

    async fn delete_relationships(
        &self,
        request: Request<DeleteRelationshipsRequest>,
    ) -> Result<Response<DeleteRelationshipsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let key = idempotency_key(request.metadata())?;
        let awaits = awaits(request.metadata())?;
        let delete = convert::to_delete(call.language, request.into_inner(), key).map_err(to_status)?;
        note_request(|| summary::delete(&delete));
        binding.require_filter(&delete.filter).map_err(to_status)?;
        binding.require_preconditions(&delete.preconditions).map_err(to_status)?;
        let deleted = self.services.tuples.delete_tuples(call, delete).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::Deleted { deleted: deleted.count, partial: deleted.partial });
        let zookie = deleted.zookie;
        let replayed = deleted.replayed;
        let response = answer(convert::from_delete(deleted), replayed);
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn check_permission(
        &self,
        request: Request<CheckPermissionRequest>,
    ) -> Result<Response<CheckPermissionResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let recipient =
            ExplanationRecipient { binding: &binding, form: ExplanationForm::from_metadata(request.metadata()) };
        let headers: &HeaderMap = request.metadata().as_ref();
        let asked_by_header = headers.contains_key(&TRACE_HEADER);
        let contextual = contextual_tuples(call.language, request.metadata()).map_err(to_status)?;
        let request = request.into_inner();
        let explain = Explain::from(request.with_tracing || asked_by_header);
        let resource = request.resource;
        let subject = request.subject;
        let context = request.context.as_ref();
        let query = to_check_item(call.language, resource, &request.permission, subject, context).map_err(to_status)?;
        let consistency = convert::to_consistency(request.consistency).map_err(to_status)?;
        note_request(|| summary::with_contextual(summary::check(&query), &contextual));
        binding.require(&query.resource.object_type).map_err(to_status)?;
        let state = QueryState { consistency: &consistency, contextual: &contextual };
        let answer = self.services.checks.check(call, state, query, explain).await.map_err(redacted(&binding))?;
        let raised = answer.raised.clone();
        Ok(respond(convert::from_check(answer, recipient), raised.as_ref()))
    }

    async fn expand_permission_tree(
        &self,
        request: Request<ExpandPermissionTreeRequest>,
    ) -> Result<Response<ExpandPermissionTreeResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let contextual = contextual_tuples(call.language, request.metadata()).map_err(to_status)?;
        let (consistency, resource, permission) =
            convert::to_expand(call.language, request.into_inner()).map_err(to_status)?;
        note_request(|| summary::with_contextual(summary::expand(&resource, &permission), &contextual));
        binding.require(&resource.object_type).map_err(to_status)?;
        let state = QueryState { consistency: &consistency, contextual: &contextual };
        let mut answer =
            self.services.lookups.expand(call, state, resource, permission).await.map_err(redacted(&binding))?;
        redact_tree(&binding, &mut answer.tree);
        let raised = answer.raised.clone();
        Ok(respond(convert::from_expand(answer), raised.as_ref()))
    }

    type LookupResourcesStream = EncodedList;

    async fn lookup_resources(
        &self,
        request: Request<LookupResourcesRequest>,
    ) -> Result<Response<Self::LookupResourcesStream>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let contextual = contextual_tuples(call.language, request.metadata()).map_err(to_status)?;
        let search_page = search_page(request.metadata())?;
        let lookup =
            convert::to_lookup_resources(call.language, request.into_inner(), contextual).map_err(to_status)?;
        note_request(|| summary::with_contextual(summary::resources(&lookup.query), &lookup.contextual));
        binding.require(&lookup.query.resource_type).map_err(to_status)?;
        let answer = self.services.lookups.search_resources(call, lookup, search_page).await;
        let mut answer = answer.map_err(redacted(&binding))?;
        let is_of_known_objects = answer.is_of_known_objects().await;
        let zookie = answer.zookie.encode();
        let results = encode_batches(answer.batches, binding, move |found, out| {
            encode_found_resource(&zookie, &found.id, &found.decision, Some(found.cursor.as_str()), out);
        });
        let response = with_known_objects(respond(results, answer.raised.as_ref()), is_of_known_objects);
        Ok(detach_stream(response, CallMessage::into_bytes))
    }

    type LookupSubjectsStream = EncodedList;

    async fn lookup_subjects(
        &self,
        request: Request<LookupSubjectsRequest>,
    ) -> Result<Response<Self::LookupSubjectsStream>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let contextual = contextual_tuples(call.language, request.metadata()).map_err(to_status)?;
        let search_page = search_page(request.metadata())?;
        let (lookup, limit, cursor) =
            convert::to_lookup_subjects(call.language, request.into_inner(), contextual).map_err(to_status)?;
        note_request(|| summary::with_contextual(summary::subjects(&lookup.query), &lookup.contextual));
        binding.require(&lookup.query.resource.object_type).map_err(to_status)?;
        let answer = self.services.lookups.search_subjects(call, lookup, (limit, cursor), search_page).await;
        let answer = answer.map_err(redacted(&binding))?;
        let zookie = answer.zookie.encode();
        let cursors = answer.cursors;
        let results = encode_batches(answer.batches, binding, move |found, out| {
            let cursor = cursors.after(&found);
            encode_found_subject(&zookie, found, Some(cursor.as_str()), out);
        });
        let mut response = respond(results, answer.raised.as_ref());
        if let Some(size) = search_page.filter(|_| answer.is_resumable_search) {
            response.metadata_mut().insert(metadata::SEARCH_PAGE, size.into());
        }
        Ok(detach_stream(response, CallMessage::into_bytes))
    }

    async fn import_bulk_relationships(
        &self,
        request: Request<Streaming<ImportBulkRelationshipsRequest>>,
    ) -> Result<Response<ImportBulkRelationshipsResponse>, Status> {
        let (metadata, extensions, messages) = request.into_parts();
        self.import(&metadata, &extensions, messages).await
    }

    type ExportBulkRelationshipsStream = BoxStream<'static, Result<ExportBulkRelationshipsResponse, Status>>;

    async fn export_bulk_relationships(
        &self,
        request: Request<ExportBulkRelationshipsRequest>,
    ) -> Result<Response<Self::ExportBulkRelationshipsStream>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let export = convert::to_export(call.language, request.into_inner()).map_err(to_status)?;
        note_request(|| summary::export(export.filter.as_ref()));
        binding.require_named(export.filter.as_ref().and_then(|it| it.resource_type.as_ref())).map_err(to_status)?;
        let answer = self.services.tuples.export_tuples(call, export).await.map_err(to_status)?;
        let responses = answer.pages.map(|page| page.map(convert::from_export).map_err(to_status));
        let mut response = respond(responses.boxed(), answer.raised.as_ref());
        let zookie = answer.zookie.encode().parse().expect("a zookie is plain text");
        response.metadata_mut().insert(metadata::EXPORTED_AT, zookie);
        Ok(detach_stream(response, CallMessage::into_bytes))
    }

    async fn check_bulk_permissions(
        &self,
        request: Request<CheckBulkPermissionsRequest>,
    ) -> Result<Response<CheckBulkPermissionsResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let contextual = contextual_tuples(call.language, request.metadata()).map_err(to_status)?;
        let recipient =
            ExplanationRecipient { binding: &binding, form: ExplanationForm::from_metadata(request.metadata()) };
        let shared = request.extensions().get::<SharedChecks>().cloned();
        let mut request = request.into_inner();
        let consistency = convert::to_consistency(request.consistency).map_err(to_status)?;
        let queries = match shared {
            Some(shared) => {
                request.items.resize_with(shared.0.len(), Default::default);
                shared.validated(call.language)
            }
            None => to_check_items(call.language, &request.items),
        };
        let queries = queries.map_err(to_status)?;
        note_request(|| summary::with_contextual(summary::checks(&queries), &contextual));
        require_checks(&binding, &queries).map_err(to_status)?;
        let state = QueryState { consistency: &consistency, contextual: &contextual };
        let explain = Explain::from(request.with_tracing);
        let answer = self.services.checks.check_bulk(call, state, queries, explain).await.map_err(to_status)?;
        let raised = answer.raised.clone();
        Ok(respond(convert::from_bulk_check(request.items, answer, recipient), raised.as_ref()))
    }
}

/// The size of the AuthZEN page that a lookup is for.
fn search_page(given: &MetadataMap) -> Result<Option<usize>, Status> {
    let Some(value) = given.get(metadata::SEARCH_PAGE) else { return Ok(None) };
    value.to_str().ok().and_then(|text| text.parse().ok()).map(Some).ok_or_else(|| {
        let message = format!("{} must be a number of results", metadata::SEARCH_PAGE);
        to_status(Error::new(ErrorCode::InvalidArgument, message))
    })
}

/// Converts the error of a query for a key with this binding.
fn redacted(binding: &KeyBinding) -> impl FnOnce(Error) -> Status {
    move |error| to_status(redact_error(binding, error))
}

/// Encodes each batch when the client has room for its first message.
fn encode_batches<T: Send + 'static>(
    batches: StreamReceiver<Vec<T>>,
    binding: KeyBinding,
    encode: impl Fn(T, &mut Vec<u8>) + Send + 'static,
) -> EncodedList {
    let messages = batches.flat_map(move |batch| match batch {
        Ok(batch) => stream::iter(encode_batch(batch, &encode).into_iter().map(Ok::<Bytes, Status>)).left_stream(),
        Err(error) => stream::iter([Err::<Bytes, Status>(redacted(&binding)(error))]).right_stream(),
    });
    messages.boxed()
}
