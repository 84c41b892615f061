//! The gRPC handlers of `quorate.v1.JobService`: stages and publishes changes that are too many for one write.

use quorate_convert::from_timestamp;
use quorate_core::model::{JobGate, Revision, TimestampMs};
use quorate_runtime::request_attributes::note_request;
use quorate_service::{JobList, JobPhase, JobStatus, StageChanges, WriteTuples};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::job_service_server::JobService;
use tonic::{Request, Response, Status};

use super::Handlers;
use crate::audit::summary;
use crate::authzed::{call, convert};
use crate::headers::idempotency_key;
use crate::key_binding::binding;
use crate::to_status;

pub(super) fn from_job(job: JobStatus) -> wire::Job {
    let phase = match job.phase {
        JobPhase::Staging => wire::JobPhase::Staging,
        JobPhase::Publishing => wire::JobPhase::Publishing,
        JobPhase::Published => wire::JobPhase::Published,
        JobPhase::Discarded => wire::JobPhase::Discarded,
    };
    wire::Job {
        id: job.id,
        phase: phase.into(),
        source: job.source.map(|source| source.to_string()).unwrap_or_default(),
        staged_changes: job.staged,
        published_changes: job.published,
        fails_queries: job.fails_queries,
        zookie: job.zookie.map(|zookie| zookie.encode()).unwrap_or_default(),
        zookie_before: job.zookie_before.encode(),
        began_at: Some(from_timestamp(job.began_at)),
    }
}

fn from_gate(JobGate { relations, from, until, .. }: JobGate) -> wire::JobGate {
    let relations = relations.iter().map(ToString::to_string).collect();
    wire::JobGate { from_index: from.index(), until_index: until.map_or(0, Revision::index), relations }
}

/// `None` for a time that is not after 1970.
fn to_time(time: prost_types::Timestamp) -> Option<TimestampMs> {
    let millis = time.seconds.checked_mul(1_000)?.checked_add(i64::from(time.nanos / 1_000_000))?;
    u64::try_from(millis).ok().filter(|millis| *millis > 0).map(TimestampMs)
}

impl JobService for Handlers {
    async fn begin_job(
        &self,
        request: Request<wire::BeginJobRequest>,
    ) -> Result<Response<wire::BeginJobResponse>, Status> {
        let call = call(&self.services, &request).await?;
        idempotency_key(request.metadata())?;
        let binding = binding(&request)?;
        let wire::BeginJobRequest { metadata_json, deletion_filters } = request.into_inner();
        let filters = deletion_filters.into_iter().map(|filter| convert::to_filter(call.language, Some(filter)));
        let filters: Vec<_> = filters.collect::<Result<_, _>>().map_err(to_status)?;
        filters.iter().try_for_each(|filter| binding.require_filter(filter)).map_err(to_status)?;
        let job = self.services.jobs.begin(call, metadata_json, filters).await.map_err(to_status)?;
        Ok(Response::new(wire::BeginJobResponse { job: Some(from_job(job)) }))
    }

    async fn stage_changes(
        &self,
        request: Request<wire::StageChangesRequest>,
    ) -> Result<Response<wire::StageChangesResponse>, Status> {
        let call = call(&self.services, &request).await?;
        idempotency_key(request.metadata())?;
        let binding = binding(&request)?;
        let wire::StageChangesRequest { job, sequence, updates, revoke_early, ends, written_at, any_model, write_now } =
            request.into_inner();
        let updates = convert::to_updates(call.language, updates).map_err(to_status)?;
        let write = WriteTuples { updates, ..WriteTuples::default() };
        note_request(|| summary::write(&write));
        binding.require_tuples(write.updates.iter().map(|it| &it.tuple.key)).map_err(to_status)?;
        let written_at = written_at.into_iter().map(to_time).collect();
        let stage = StageChanges {
            job,
            sequence,
            updates: write.updates,
            revoke_early,
            ends,
            written_at,
            any_model,
            write_now,
        };
        let job = self.services.jobs.stage(call, stage).await.map_err(to_status)?;
        Ok(Response::new(wire::StageChangesResponse { job: Some(from_job(job)) }))
    }

    async fn wait_for_job(
        &self,
        request: Request<wire::WaitForJobRequest>,
    ) -> Result<Response<wire::WaitForJobResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let job = self.services.jobs.wait(call, request.into_inner().job).await.map_err(to_status)?;
        Ok(Response::new(wire::WaitForJobResponse { job: Some(from_job(job)) }))
    }

    async fn abandon_job(
        &self,
        request: Request<wire::AbandonJobRequest>,
    ) -> Result<Response<wire::AbandonJobResponse>, Status> {
        let call = call(&self.services, &request).await?;
        idempotency_key(request.metadata())?;
        // Only the key that began a job can abandon it.
        binding(&request)?;
        let job = self.services.jobs.abandon(call, request.into_inner().job).await.map_err(to_status)?;
        Ok(Response::new(wire::AbandonJobResponse { job: Some(from_job(job)) }))
    }

    async fn list_jobs(
        &self,
        request: Request<wire::ListJobsRequest>,
    ) -> Result<Response<wire::ListJobsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let JobList { open, gates } = self.services.jobs.list(call).await.map_err(to_status)?;
        let (jobs, gates) = (open.into_iter().map(from_job).collect(), gates.into_iter().map(from_gate).collect());
        Ok(Response::new(wire::ListJobsResponse { jobs, gates }))
    }
}
