//! The calls of `quorate.v1.SchemaVersionService` that change which schema versions exist, and which clients get which.

use quorate_audit::AdminRequest;
use quorate_consistency::Zookie;
use quorate_core::model::{Error, ErrorCode, Rollout, RolloutBy, RolloutShare, SchemaVersionId};
use quorate_runtime::request_attributes::note_what;
use quorate_service::{ReleasedSchema, Services, WriteSchema};
use quorate_wire::quorate::v1 as wire;
use tonic::{Request, Response, Status};

use crate::audit::summary;
use crate::authzed::call;
use crate::headers::{answer, awaits, idempotency_key};
use crate::to_status;

type Answer<T> = Result<Response<T>, Status>;

pub(super) async fn replace(
    services: &Services,
    request: Request<wire::ReplaceSchemaRequest>,
) -> Answer<wire::ReplaceSchemaResponse> {
    let call = call(services, &request).await?;
    let key = idempotency_key(request.metadata())?;
    let awaits = awaits(request.metadata())?;
    let wire::ReplaceSchemaRequest { schema, replaces } = request.into_inner();
    let active = if replaces.is_empty() { None } else { Some(to_version(&replaces)?) };
    let new = WriteSchema { text: schema, key };
    note_what(|| summary::schema(&new.text, new.key.as_ref()));
    let (written, model) = services.schemas.replace_schema(call, new, active).await.map_err(to_status)?;
    let model = model.map(|id| id.to_string()).unwrap_or_default();
    let message = wire::ReplaceSchemaResponse { zookie: written.zookie.encode(), model };
    awaits.answer(services, call, written.zookie, answer(message, written.replayed)).await
}

pub(super) async fn keep(
    services: &Services,
    request: Request<wire::KeepSchemaRequest>,
) -> Answer<wire::KeepSchemaResponse> {
    let call = call(services, &request).await?;
    let key = idempotency_key(request.metadata())?;
    let new = WriteSchema { text: request.into_inner().schema, key };
    note_what(|| summary::schema(&new.text, new.key.as_ref()));
    let ReleasedSchema { version, zookie, replayed } =
        services.releases.keep_schema(call, new).await.map_err(to_status)?;
    let message = wire::KeepSchemaResponse { version: version.to_string(), zookie: zookie.encode() };
    Ok(answer(message, replayed))
}

pub(super) async fn release(
    services: &Services,
    request: Request<wire::ReleaseSchemaRequest>,
) -> Answer<wire::ReleaseSchemaResponse> {
    let call = call(services, &request).await?;
    let awaits = awaits(request.metadata())?;
    let version = to_version(&request.into_inner().version)?;
    note_what(|| summary::schema_version(version, None));
    let zookie = services.releases.release_schema(call, version).await.map_err(to_status)?.zookie;
    let response = Response::new(wire::ReleaseSchemaResponse { zookie: zookie.encode() });
    awaits.answer(services, call, zookie, response).await
}

pub(super) async fn retire(
    services: &Services,
    request: Request<wire::RetireSchemaRequest>,
) -> Answer<wire::RetireSchemaResponse> {
    let call = call(services, &request).await?;
    let awaits = awaits(request.metadata())?;
    let version = to_version(&request.into_inner().version)?;
    note_what(|| summary::schema_version(version, None));
    let zookie = services.releases.retire_schema(call, version).await.map_err(to_status)?.zookie;
    let response = Response::new(wire::RetireSchemaResponse { zookie: zookie.encode() });
    awaits.answer(services, call, zookie, response).await
}

pub(super) async fn rollout(
    services: &Services,
    request: Request<wire::GetRolloutRequest>,
) -> Answer<wire::GetRolloutResponse> {
    let call = call(services, &request).await?;
    let (rollout, zookie) = services.releases.rollout(call).await.map_err(to_status)?;
    Ok(Response::new(wire::GetRolloutResponse { rollout: rollout.map(from_rollout), zookie: zookie.encode() }))
}

pub(super) async fn start(
    services: &Services,
    request: Request<wire::StartRolloutRequest>,
) -> Answer<wire::StartRolloutResponse> {
    let call = call(services, &request).await?;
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
    note_what(|| summary::schema_version(version, Some(share)));
    let zookie = services.releases.start_rollout(call, version, by, share).await.map_err(to_status)?.zookie;
    let response = Response::new(wire::StartRolloutResponse { zookie: zookie.encode() });
    awaits.answer(services, call, zookie, response).await
}

pub(super) async fn step(
    services: &Services,
    request: Request<wire::StepRolloutRequest>,
) -> Answer<wire::StepRolloutResponse> {
    let call = call(services, &request).await?;
    let awaits = awaits(request.metadata())?;
    let share = to_share(request.into_inner().share)?;
    note_what(|| AdminRequest::RolloutShare { share: share.to_string() });
    let (version, zookie) = noted_version(services.releases.step_rollout(call, share).await)?;
    let response = Response::new(wire::StepRolloutResponse { version, zookie: zookie.encode() });
    awaits.answer(services, call, zookie, response).await
}

pub(super) async fn finish(
    services: &Services,
    request: Request<wire::FinishRolloutRequest>,
) -> Answer<wire::FinishRolloutResponse> {
    let call = call(services, &request).await?;
    let awaits = awaits(request.metadata())?;
    let (version, zookie) = noted_version(services.releases.finish_rollout(call).await)?;
    let response = Response::new(wire::FinishRolloutResponse { version, zookie: zookie.encode() });
    awaits.answer(services, call, zookie, response).await
}

pub(super) async fn stop(
    services: &Services,
    request: Request<wire::StopRolloutRequest>,
) -> Answer<wire::StopRolloutResponse> {
    let call = call(services, &request).await?;
    let awaits = awaits(request.metadata())?;
    let (version, zookie) = noted_version(services.releases.stop_rollout(call).await)?;
    let response = Response::new(wire::StopRolloutResponse { version, zookie: zookie.encode() });
    awaits.answer(services, call, zookie, response).await
}

/// Returns the version and the zookie after a change to the version being rolled out, and notes that version for the
/// audit log.
fn noted_version(done: Result<ReleasedSchema, Error>) -> Result<(String, Zookie), Status> {
    let ReleasedSchema { version, zookie, .. } = done.map_err(to_status)?;
    note_what(|| summary::schema_version(version, None));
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

pub(super) fn from_rollout(Rollout { version, by, share, started_at }: Rollout) -> wire::Rollout {
    let by = match by {
        RolloutBy::Subject => wire::RolloutBy::Subject,
        RolloutBy::Resource => wire::RolloutBy::Resource,
    };
    let share = share.hundredths().into();
    wire::Rollout { version: version.to_string(), by: by.into(), share, started_at: started_at.index() }
}
