//! Reports whether an edge can answer, to probes by HTTP and by the gRPC health protocol.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::shared::Shared;

/// How often watchers receive the status, whether it changed or not.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct HealthService(pub(super) Arc<Shared>);

fn answer(shared: &Shared) -> HealthCheckResponse {
    let status = if shared.is_ready() { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(Response::new(answer(&self.0)))
    }

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let shared = Arc::clone(&self.0);
        let pulses = stream::unfold((shared, true), async |(shared, is_first)| {
            if !is_first {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let answer = answer(&shared);
            (!shared.stop.is_cancelled()).then_some((Ok(answer), (shared, false)))
        });
        Ok(Response::new(pulses.boxed()))
    }
}
