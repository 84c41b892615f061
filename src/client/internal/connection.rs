//! The connection to one node, which is replaced when it stays silent.
//!
//! After an outage without a reset, such as a partition, TCP waits up to two minutes before it sends again on an old
//! connection. A new connection works at once.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_io::GrpcEndpoint;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// After a probe has had no answer for this long, the next use opens a new connection. Calls under way go on.
const MAX_SILENCE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Connection {
    endpoint: GrpcEndpoint,
    /// The channel, and when the first probe since its last answer began.
    current: Mutex<(Channel, Option<Instant>)>,
}

impl Connection {
    /// Does not connect yet.
    pub(super) fn new(endpoint: GrpcEndpoint) -> Self {
        Self { current: Mutex::new((endpoint.connect_lazy(), None)), endpoint }
    }

    pub(super) fn channel(&self) -> Channel {
        let mut current = self.current.lock();
        if current.1.is_some_and(|since| since.elapsed() >= MAX_SILENCE) {
            *current = (self.endpoint.connect_lazy(), None);
        }
        current.0.clone()
    }

    /// Asks the node for its health, without a time limit.
    pub(super) async fn probe(&self) -> Result<Response<HealthCheckResponse>, Status> {
        let mut health = HealthClient::new(self.channel());
        self.current.lock().1.get_or_insert_with(Instant::now);
        let answer = health.check(HealthCheckRequest::default()).await;
        self.note_answer();
        answer
    }

    /// Records that the connection is not silent. A connection that fails reconnects by itself.
    pub(super) fn note_answer(&self) {
        self.current.lock().1 = None;
    }
}
