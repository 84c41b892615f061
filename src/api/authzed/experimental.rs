//! `authzed.api.v1.ExperimentalService`: relationship counters, and earlier names of calls that other services have
//! now.
//!
//! An earlier name has its own messages with the same fields and numbers, so requests and answers are passed on as
//! bytes. Nothing is converted or decided twice.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message;
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::request_attributes::note_request;
use quorate_service::Services;
use quorate_wire::authzed::v1::experimental_service_server::ExperimentalService;
use quorate_wire::authzed::v1::permissions_service_server::PermissionsService as _;
use quorate_wire::authzed::v1::schema_service_server::SchemaService as _;
use quorate_wire::authzed::v1::{
    BulkCheckPermissionRequest, BulkCheckPermissionResponse, BulkExportRelationshipsRequest,
    BulkExportRelationshipsResponse, BulkImportRelationshipsRequest, BulkImportRelationshipsResponse,
    ExperimentalComputablePermissionsRequest, ExperimentalComputablePermissionsResponse,
    ExperimentalCountRelationshipsRequest, ExperimentalCountRelationshipsResponse,
    ExperimentalDependentRelationsRequest, ExperimentalDependentRelationsResponse, ExperimentalDiffSchemaRequest,
    ExperimentalDiffSchemaResponse, ExperimentalReflectSchemaRequest, ExperimentalReflectSchemaResponse,
    ExperimentalRegisterRelationshipCounterRequest, ExperimentalRegisterRelationshipCounterResponse,
    ExperimentalUnregisterRelationshipCounterRequest, ExperimentalUnregisterRelationshipCounterResponse,
};
use tonic::{Request, Response, Status, Streaming};

use super::permissions::Permissions;
use super::schema::Schema;
use super::{call, convert};
use crate::audit::summary;
use crate::headers::{answer, idempotency_key};
use crate::to_status;

/// Serves counters and earlier names.
pub(crate) struct Experimental {
    services: Arc<Services>,
    permissions: Permissions,
    schema: Schema,
}

impl Experimental {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        let permissions = Permissions::new(Arc::clone(&services));
        let schema = Schema::new(Arc::clone(&services));
        Self { services, permissions, schema }
    }
}

/// The same message under its other name.
fn transcode<A: Message, B: Message + Default>(message: &A) -> Result<B, Status> {
    B::decode(message.encode_to_vec().as_slice()).map_err(|error| {
        to_status(Error::new(ErrorCode::Internal, format!("a message and its earlier name differ: {error}")))
    })
}

/// The same request under its other name, with its metadata.
fn transcode_request<A: Message, B: Message + Default>(request: Request<A>) -> Result<Request<B>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    Ok(Request::from_parts(metadata, extensions, transcode(&message)?))
}

/// The same response under its other name.
fn transcode_response<A: Message, B: Message + Default>(response: Response<A>) -> Result<Response<B>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, transcode(&message)?, extensions))
}

impl ExperimentalService for Experimental {
    async fn bulk_import_relationships(
        &self,
        request: Request<Streaming<BulkImportRelationshipsRequest>>,
    ) -> Result<Response<BulkImportRelationshipsResponse>, Status> {
        let (metadata, extensions, messages) = request.into_parts();
        let messages = messages.map(|message| transcode(&message?));
        transcode_response(self.permissions.import(&metadata, &extensions, messages).await?)
    }

    type BulkExportRelationshipsStream = BoxStream<'static, Result<BulkExportRelationshipsResponse, Status>>;

    async fn bulk_export_relationships(
        &self,
        request: Request<BulkExportRelationshipsRequest>,
    ) -> Result<Response<Self::BulkExportRelationshipsStream>, Status> {
        let pages = self.permissions.export_bulk_relationships(transcode_request(request)?).await?;
        // The pages are detached, and have the same bytes under both names. Only the stream's type changes.
        Ok(pages.map(|pages| pages.map(|page| transcode(&page?)).boxed()))
    }

    async fn bulk_check_permission(
        &self,
        request: Request<BulkCheckPermissionRequest>,
    ) -> Result<Response<BulkCheckPermissionResponse>, Status> {
        transcode_response(self.permissions.check_bulk_permissions(transcode_request(request)?).await?)
    }

    async fn experimental_reflect_schema(
        &self,
        request: Request<ExperimentalReflectSchemaRequest>,
    ) -> Result<Response<ExperimentalReflectSchemaResponse>, Status> {
        transcode_response(self.schema.reflect_schema(transcode_request(request)?).await?)
    }

    async fn experimental_computable_permissions(
        &self,
        request: Request<ExperimentalComputablePermissionsRequest>,
    ) -> Result<Response<ExperimentalComputablePermissionsResponse>, Status> {
        transcode_response(self.schema.computable_permissions(transcode_request(request)?).await?)
    }

    async fn experimental_dependent_relations(
        &self,
        request: Request<ExperimentalDependentRelationsRequest>,
    ) -> Result<Response<ExperimentalDependentRelationsResponse>, Status> {
        transcode_response(self.schema.dependent_relations(transcode_request(request)?).await?)
    }

    async fn experimental_diff_schema(
        &self,
        request: Request<ExperimentalDiffSchemaRequest>,
    ) -> Result<Response<ExperimentalDiffSchemaResponse>, Status> {
        transcode_response(self.schema.diff_schema(transcode_request(request)?).await?)
    }

    async fn experimental_register_relationship_counter(
        &self,
        request: Request<ExperimentalRegisterRelationshipCounterRequest>,
    ) -> Result<Response<ExperimentalRegisterRelationshipCounterResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let key = idempotency_key(request.metadata())?;
        let (name, filter) = convert::to_counter(call.language, request.into_inner()).map_err(to_status)?;
        note_request(|| summary::counter(name.as_str(), Some(&filter), key.as_ref()));
        let written = self.services.counters.register_counter(call, name, filter, key).await.map_err(to_status)?;
        Ok(answer(ExperimentalRegisterRelationshipCounterResponse {}, written.replayed))
    }

    async fn experimental_count_relationships(
        &self,
        request: Request<ExperimentalCountRelationshipsRequest>,
    ) -> Result<Response<ExperimentalCountRelationshipsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let name = convert::to_counter_name(&request.into_inner().name).map_err(to_status)?;
        let count = self.services.counters.count_tuples(call, name).await.map_err(to_status)?;
        Ok(Response::new(convert::from_count(count)))
    }

    async fn experimental_unregister_relationship_counter(
        &self,
        request: Request<ExperimentalUnregisterRelationshipCounterRequest>,
    ) -> Result<Response<ExperimentalUnregisterRelationshipCounterResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let key = idempotency_key(request.metadata())?;
        let name = convert::to_counter_name(&request.into_inner().name).map_err(to_status)?;
        note_request(|| summary::counter(name.as_str(), None, key.as_ref()));
        let written = self.services.counters.unregister_counter(call, name, key).await.map_err(to_status)?;
        Ok(answer(ExperimentalUnregisterRelationshipCounterResponse {}, written.replayed))
    }
}
