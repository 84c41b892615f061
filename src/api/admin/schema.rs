//! The gRPC handlers of `quorate.v1.SchemaPlanService`, which previews schema changes, and of
//! `quorate.v1.SchemaVersionService`, which lists, compares, releases and rolls out schema versions.

use std::sync::Arc;

use quorate_convert::from_planned;
use quorate_core::model::SchemaVersionId;
use quorate_service::{SchemaVersion, SchemaVersions, Services};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::schema_plan_service_server::SchemaPlanService;
use quorate_wire::quorate::v1::schema_version_service_server::SchemaVersionService;
use tonic::{Request, Response, Status};

use super::history::from_record;
use super::{playground, releases};
use crate::authzed::call;
use crate::to_status;

/// Reports the effects of a schema change before it is made.
pub(crate) struct SchemaPlanning {
    services: Arc<Services>,
}

impl SchemaPlanning {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }
}

impl SchemaPlanService for SchemaPlanning {
    async fn plan_schema(
        &self,
        request: Request<wire::PlanSchemaRequest>,
    ) -> Result<Response<wire::PlanSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let plan = self.services.schemas.plan_schema(call, request.into_inner().schema).await.map_err(to_status)?;
        Ok(Response::new(plan))
    }

    async fn validate_files(
        &self,
        request: Request<wire::ValidateFilesRequest>,
    ) -> Result<Response<wire::ValidateFilesResponse>, Status> {
        playground::validate(&self.services, request).await
    }
}

/// Shows the versions of the schema.
pub(crate) struct SchemaHistory {
    services: Arc<Services>,
}

impl SchemaHistory {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }
}

impl SchemaVersionService for SchemaHistory {
    async fn list_schema_versions(
        &self,
        request: Request<wire::ListSchemaVersionsRequest>,
    ) -> Result<Response<wire::ListSchemaVersionsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let wire::ListSchemaVersionsRequest { before, limit } = request.into_inner();
        let before = if before.is_empty() { None } else { Some(before.parse::<SchemaVersionId>().map_err(to_status)?) };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let SchemaVersions { versions, kept, rollout, zookie } =
            self.services.versions.schema_versions(call, before, limit).await.map_err(to_status)?;
        Ok(Response::new(wire::ListSchemaVersionsResponse {
            versions: versions.into_iter().map(from_version).collect(),
            zookie: zookie.encode(),
            kept: kept.into_iter().map(from_version).collect(),
            rollout: rollout.map(releases::from_rollout),
        }))
    }

    async fn read_schema_version(
        &self,
        request: Request<wire::ReadSchemaVersionRequest>,
    ) -> Result<Response<wire::ReadSchemaVersionResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let id = request.into_inner().id.parse::<SchemaVersionId>().map_err(to_status)?;
        let text = self.services.versions.read_schema_version(call, id).await.map_err(to_status)?;
        Ok(Response::new(wire::ReadSchemaVersionResponse { schema: text.as_ref().to_owned() }))
    }

    async fn diff_schema_versions(
        &self,
        request: Request<wire::DiffSchemaVersionsRequest>,
    ) -> Result<Response<wire::DiffSchemaVersionsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let wire::DiffSchemaVersionsRequest { from, to } = request.into_inner();
        let parse = |id: String| id.parse::<SchemaVersionId>().map_err(to_status);
        let from = parse(from)?;
        let to = parse(to)?;
        let changes = self.services.versions.diff_schema_versions(call, from, to).await.map_err(to_status)?;
        let changes = changes.into_iter().map(|change| from_planned(change, call.language)).collect();
        Ok(Response::new(wire::DiffSchemaVersionsResponse { changes }))
    }

    async fn replace_schema(
        &self,
        request: Request<wire::ReplaceSchemaRequest>,
    ) -> Result<Response<wire::ReplaceSchemaResponse>, Status> {
        releases::replace(&self.services, request).await
    }

    async fn keep_schema(
        &self,
        request: Request<wire::KeepSchemaRequest>,
    ) -> Result<Response<wire::KeepSchemaResponse>, Status> {
        releases::keep(&self.services, request).await
    }

    async fn release_schema(
        &self,
        request: Request<wire::ReleaseSchemaRequest>,
    ) -> Result<Response<wire::ReleaseSchemaResponse>, Status> {
        releases::release(&self.services, request).await
    }

    async fn retire_schema(
        &self,
        request: Request<wire::RetireSchemaRequest>,
    ) -> Result<Response<wire::RetireSchemaResponse>, Status> {
        releases::retire(&self.services, request).await
    }

    async fn get_rollout(
        &self,
        request: Request<wire::GetRolloutRequest>,
    ) -> Result<Response<wire::GetRolloutResponse>, Status> {
        releases::rollout(&self.services, request).await
    }

    async fn start_rollout(
        &self,
        request: Request<wire::StartRolloutRequest>,
    ) -> Result<Response<wire::StartRolloutResponse>, Status> {
        releases::start(&self.services, request).await
    }

    async fn step_rollout(
        &self,
        request: Request<wire::StepRolloutRequest>,
    ) -> Result<Response<wire::StepRolloutResponse>, Status> {
        releases::step(&self.services, request).await
    }

    async fn finish_rollout(
        &self,
        request: Request<wire::FinishRolloutRequest>,
    ) -> Result<Response<wire::FinishRolloutResponse>, Status> {
        releases::finish(&self.services, request).await
    }

    async fn stop_rollout(
        &self,
        request: Request<wire::StopRolloutRequest>,
    ) -> Result<Response<wire::StopRolloutResponse>, Status> {
        releases::stop(&self.services, request).await
    }
}

fn from_version(version: SchemaVersion) -> wire::SchemaVersion {
    let SchemaVersion { id, written_at, bytes, released, candidate, model, record } = version;
    let write = record.map(from_record);
    let model = model.map(|id| id.to_string()).unwrap_or_default();
    wire::SchemaVersion { id: id.to_string(), written_at: written_at.index(), bytes, released, candidate, model, write }
}
