//! The gRPC handlers of SpiceDB's `authzed.api.v1.SchemaService`: read, write, compare and reflect on the schema.

use std::sync::Arc;

use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::request_attributes::note_request;
use quorate_service::{ComputableQuery, Services, WriteSchema};
use quorate_wire::authzed::v1::schema_service_server::SchemaService;
use quorate_wire::authzed::v1::{
    ComputablePermissionsRequest, ComputablePermissionsResponse, DependentRelationsRequest, DependentRelationsResponse,
    DiffSchemaRequest, DiffSchemaResponse, ReadSchemaRequest, ReadSchemaResponse, ReflectSchemaRequest,
    ReflectSchemaResponse, WriteSchemaRequest, WriteSchemaResponse,
};
use tonic::{Request, Response, Status};

use super::convert::{
    from_computable, from_dependent, from_diff, from_reflection, to_consistency, to_reflection_filters, to_zed_token,
};
use super::{call, read_call};
use crate::audit::summary;
use crate::headers::{answer, awaits, idempotency_key};
use crate::openfga::with_model;
use crate::to_status;

pub(crate) struct Schema {
    services: Arc<Services>,
}

impl Schema {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }
}

impl SchemaService for Schema {
    async fn read_schema(&self, request: Request<ReadSchemaRequest>) -> Result<Response<ReadSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let answer = self.services.schemas.read_schema(call).await.map_err(to_status)?;
        Ok(Response::new(ReadSchemaResponse {
            schema_text: answer.text.as_ref().to_owned(),
            read_at: Some(to_zed_token(answer.zookie)),
        }))
    }

    async fn reflect_schema(
        &self,
        request: Request<ReflectSchemaRequest>,
    ) -> Result<Response<ReflectSchemaResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let request = request.into_inner();
        let consistency = to_consistency(request.consistency).map_err(to_status)?;
        // Each filter is compared with each definition.
        const MAX_FILTERS: usize = 1_000;
        if request.optional_filters.len() > MAX_FILTERS {
            let count = request.optional_filters.len();
            let message = format!(
                "the request has {count} filters, but the limit is {MAX_FILTERS}; omit them for the whole schema"
            );
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        let filters = to_reflection_filters(request.optional_filters);
        let answer = self.services.schemas.reflect_schema(call, &consistency, filters).await.map_err(to_status)?;
        Ok(Response::new(from_reflection(answer)))
    }

    async fn computable_permissions(
        &self,
        request: Request<ComputablePermissionsRequest>,
    ) -> Result<Response<ComputablePermissionsResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let request = request.into_inner();
        let consistency = to_consistency(request.consistency).map_err(to_status)?;
        let query = ComputableQuery {
            definition: request.definition_name,
            member: request.relation_name,
            definition_prefix: request.optional_definition_name_filter,
        };
        let answer =
            self.services.schemas.computable_permissions(call, &consistency, query).await.map_err(to_status)?;
        Ok(Response::new(from_computable(answer)))
    }

    async fn dependent_relations(
        &self,
        request: Request<DependentRelationsRequest>,
    ) -> Result<Response<DependentRelationsResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let DependentRelationsRequest { consistency, definition_name, permission_name } = request.into_inner();
        let consistency = to_consistency(consistency).map_err(to_status)?;
        let answer = self
            .services
            .schemas
            .dependent_relations(call, &consistency, definition_name, permission_name)
            .await
            .map_err(to_status)?;
        Ok(Response::new(from_dependent(answer)))
    }

    async fn diff_schema(&self, request: Request<DiffSchemaRequest>) -> Result<Response<DiffSchemaResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let DiffSchemaRequest { consistency, comparison_schema } = request.into_inner();
        let consistency = to_consistency(consistency).map_err(to_status)?;
        let answer =
            self.services.schemas.diff_schema(call, &consistency, comparison_schema).await.map_err(to_status)?;
        Ok(Response::new(from_diff(answer)))
    }

    async fn write_schema(
        &self,
        request: Request<WriteSchemaRequest>,
    ) -> Result<Response<WriteSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let key = idempotency_key(request.metadata())?;
        let awaits = awaits(request.metadata())?;
        let new = WriteSchema { text: request.into_inner().schema, key };
        note_request(|| summary::schema(&new.text, new.key.as_ref()));
        let (written, model) = self.services.schemas.write_schema_or_model(call, new).await.map_err(to_status)?;
        let message = WriteSchemaResponse { written_at: Some(to_zed_token(written.zookie)) };
        let response = answer(message, written.replayed);
        let response = if let Some(model) = model { with_model(response, model) } else { response };
        awaits.wait_and_answer(&self.services, call, written.zookie, response).await
    }
}
