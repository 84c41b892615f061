//! The gRPC handlers of `quorate.v1.SchemaPlanService`, which previews schema changes, and of
//! `quorate.v1.SchemaVersionService`, which lists, compares, releases and rolls out schema versions.

use quorate_audit::AdminRequest;
use quorate_consistency::Zookie;
use quorate_convert::from_planned;
use quorate_core::model::{Error, ErrorCode, Rollout, RolloutBy, RolloutShare, SchemaVersionId};
use quorate_runtime::request_attributes::note_request;
use quorate_service::{ReleasedSchema, SchemaVersion, SchemaVersions, WriteSchema};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::schema_plan_service_server::SchemaPlanService;
use quorate_wire::quorate::v1::schema_version_service_server::SchemaVersionService;
use tonic::{Request, Response, Status};

use super::Handlers;
use super::history::from_record;
use super::playground;
use crate::audit::summary;
use crate::authzed::call;
use crate::headers::{answer, awaits, idempotency_key};
use crate::to_status;

/// Reports the effects of a schema change before it is made.
impl SchemaPlanService for Handlers {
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
impl SchemaVersionService for Handlers {
    async fn list_schema_versions(
        &self,
        request: Request<wire::ListSchemaVersionsRequest>,
    ) -> Result<Response<wire::ListSchemaVersionsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let wire::ListSchemaVersionsRequest { before, limit } = request.into_inner();
        let before = if before.is_empty() { None } else { Some(to_version(&before)?) };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let SchemaVersions { versions, kept, rollout, zookie } =
            self.services.versions.schema_versions(call, before, limit).await.map_err(to_status)?;
        Ok(Response::new(wire::ListSchemaVersionsResponse {
            versions: versions.into_iter().map(from_version).collect(),
            zookie: zookie.encode(),
            kept: kept.into_iter().map(from_version).collect(),
            rollout: rollout.map(from_rollout),
        }))
    }

    async fn read_schema_version(
        &self,
        request: Request<wire::ReadSchemaVersionRequest>,
    ) -> Result<Response<wire::ReadSchemaVersionResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let id = to_version(&request.into_inner().id)?;
        let text = self.services.versions.read_schema_version(call, id).await.map_err(to_status)?;
        Ok(Response::new(wire::ReadSchemaVersionResponse { schema: text.as_ref().to_owned() }))
    }

    async fn diff_schema_versions(
        &self,
        request: Request<wire::DiffSchemaVersionsRequest>,
    ) -> Result<Response<wire::DiffSchemaVersionsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let wire::DiffSchemaVersionsRequest { from, to } = request.into_inner();
        let from = to_version(&from)?;
        let to = to_version(&to)?;
        let changes = self.services.versions.diff_schema_versions(call, from, to).await.map_err(to_status)?;
        let changes = changes.into_iter().map(|change| from_planned(change, call.language)).collect();
        Ok(Response::new(wire::DiffSchemaVersionsResponse { changes }))
    }

    async fn replace_schema(
        &self,
        request: Request<wire::ReplaceSchemaRequest>,
    ) -> Result<Response<wire::ReplaceSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let key = idempotency_key(request.metadata())?;
        let awaits = awaits(request.metadata())?;
        let wire::ReplaceSchemaRequest { schema, replaces } = request.into_inner();
        let active = if replaces.is_empty() { None } else { Some(to_version(&replaces)?) };
        let new = WriteSchema { text: schema, key };
        note_request(|| summary::schema(&new.text, new.key.as_ref()));
        let (written, model) = self.services.schemas.replace_schema(call, new, active).await.map_err(to_status)?;
        let model = model.map(|id| id.to_string()).unwrap_or_default();
        let message = wire::ReplaceSchemaResponse { zookie: written.zookie.encode(), model };
        awaits.wait_and_answer(&self.services, call, written.zookie, answer(message, written.replayed)).await
    }

    async fn keep_schema(
        &self,
        request: Request<wire::KeepSchemaRequest>,
    ) -> Result<Response<wire::KeepSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let key = idempotency_key(request.metadata())?;
        let new = WriteSchema { text: request.into_inner().schema, key };
        note_request(|| summary::schema(&new.text, new.key.as_ref()));
        let ReleasedSchema { version, zookie, replayed } =
            self.services.releases.keep_schema(call, new).await.map_err(to_status)?;
        let message = wire::KeepSchemaResponse { version: version.to_string(), zookie: zookie.encode() };
        Ok(answer(message, replayed))
    }

    async fn release_schema(
        &self,
        request: Request<wire::ReleaseSchemaRequest>,
    ) -> Result<Response<wire::ReleaseSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let version = to_version(&request.into_inner().version)?;
        note_request(|| summary::schema_version(version, None));
        let zookie = self.services.releases.release_schema(call, version).await.map_err(to_status)?.zookie;
        let response = Response::new(wire::ReleaseSchemaResponse { zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn retire_schema(
        &self,
        request: Request<wire::RetireSchemaRequest>,
    ) -> Result<Response<wire::RetireSchemaResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let version = to_version(&request.into_inner().version)?;
        note_request(|| summary::schema_version(version, None));
        let zookie = self.services.releases.retire_schema(call, version).await.map_err(to_status)?.zookie;
        let response = Response::new(wire::RetireSchemaResponse { zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn get_rollout(
        &self,
        request: Request<wire::GetRolloutRequest>,
    ) -> Result<Response<wire::GetRolloutResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let (rollout, zookie) = self.services.releases.rollout(call).await.map_err(to_status)?;
        Ok(Response::new(wire::GetRolloutResponse { rollout: rollout.map(from_rollout), zookie: zookie.encode() }))
    }

    async fn start_rollout(
        &self,
        request: Request<wire::StartRolloutRequest>,
    ) -> Result<Response<wire::StartRolloutResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let request = request.into_inner();
        let by = match request.by() {
            wire::RolloutBy::Subject => RolloutBy::Subject,
            wire::RolloutBy::Resource => RolloutBy::Resource,
            wire::RolloutBy::Unspecified => {
                const MESSAGE: &str = "choose how checks are divided: by their subject, or by their resource";
                return Err(to_status(Error::new(ErrorCode::InvalidArgument, MESSAGE)));
            }
        };
        let version = to_version(&request.version)?;
        let share = to_share(request.share)?;
        note_request(|| summary::schema_version(version, Some(share)));
        let zookie = self.services.releases.start_rollout(call, version, by, share).await.map_err(to_status)?.zookie;
        let response = Response::new(wire::StartRolloutResponse { zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn step_rollout(
        &self,
        request: Request<wire::StepRolloutRequest>,
    ) -> Result<Response<wire::StepRolloutResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let share = to_share(request.into_inner().share)?;
        note_request(|| AdminRequest::RolloutShare { share: share.to_string() });
        let (version, zookie) = noted_version(self.services.releases.step_rollout(call, share).await)?;
        let response = Response::new(wire::StepRolloutResponse { version, zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn finish_rollout(
        &self,
        request: Request<wire::FinishRolloutRequest>,
    ) -> Result<Response<wire::FinishRolloutResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let (version, zookie) = noted_version(self.services.releases.finish_rollout(call).await)?;
        let response = Response::new(wire::FinishRolloutResponse { version, zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn stop_rollout(
        &self,
        request: Request<wire::StopRolloutRequest>,
    ) -> Result<Response<wire::StopRolloutResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let (version, zookie) = noted_version(self.services.releases.stop_rollout(call).await)?;
        let response = Response::new(wire::StopRolloutResponse { version, zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }
}

fn from_version(version: SchemaVersion) -> wire::SchemaVersion {
    let SchemaVersion { id, written_at, bytes, released, candidate, model, record } = version;
    let write = record.map(from_record);
    let model = model.map(|id| id.to_string()).unwrap_or_default();
    wire::SchemaVersion { id: id.to_string(), written_at: written_at.index(), bytes, released, candidate, model, write }
}

/// Returns the version and the zookie after a change to the version being rolled out, and notes that version for the
/// audit log.
fn noted_version(done: Result<ReleasedSchema, Error>) -> Result<(String, Zookie), Status> {
    let ReleasedSchema { version, zookie, .. } = done.map_err(to_status)?;
    note_request(|| summary::schema_version(version, None));
    Ok((version.to_string(), zookie))
}

fn to_version(text: &str) -> Result<SchemaVersionId, Status> {
    text.parse().map_err(to_status)
}

fn to_share(hundredths: u32) -> Result<RolloutShare, Status> {
    RolloutShare::new(hundredths).ok_or_else(|| {
        let message = format!("the share is {hundredths} hundredths of a percent, but the limit is 10000");
        to_status(Error::new(ErrorCode::InvalidArgument, message))
    })
}

fn from_rollout(Rollout { version, by, share, started_at }: Rollout) -> wire::Rollout {
    let by = match by {
        RolloutBy::Subject => wire::RolloutBy::Subject,
        RolloutBy::Resource => wire::RolloutBy::Resource,
    };
    let share = share.hundredths().into();
    wire::Rollout { version: version.to_string(), by: by.into(), share, started_at: started_at.index() }
}
