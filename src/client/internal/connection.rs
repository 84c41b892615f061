//! The connection to one node, which is replaced when it stays silent.
//!
//! After an outage without a reset, such as a partition, TCP waits up to two minutes before it sends again on an old
//! connection. A new connection works at once.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_io::{GrpcEndpoint, Resolver};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::proxy_errors::with_proxy_errors;

/// After a probe or an abandoned call has had no answer for this long, the next use opens a new connection. Calls under way go on.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(3);
/// The largest flow-control window of HTTP/2. With hyper's default, three streams that nobody reads fill the window of their
/// connection, and stop every other call on it. The window of each stream still bounds the memory of that stream.
const MAX_WINDOW_BYTES: u32 = (1 << 31) - 1;

#[derive(Debug)]
pub(super) struct Connection {
    endpoint: GrpcEndpoint,
    resolver: Resolver,
    /// The channel, and since when it has been suspected of silence.
    current: Mutex<(Channel, Option<Instant>)>,
}

impl Connection {
    /// Does not connect yet.
    pub(super) fn new(mut endpoint: GrpcEndpoint, resolver: Resolver) -> Self {
        endpoint.endpoint = endpoint.endpoint.initial_connection_window_size(MAX_WINDOW_BYTES);
        Self { current: Mutex::new((endpoint.connect_lazy_with(&resolver), None)), endpoint, resolver }
    }

    pub(super) fn channel(&self) -> Channel {
        let mut current = self.current.lock();
        if current.1.is_some_and(|since| since.elapsed() >= MAX_SILENCE) {
            *current = (self.endpoint.connect_lazy_with(&self.resolver), None);
        }
        current.0.clone()
    }

    /// Asks the node for its health, without a time limit.
    pub(super) async fn probe(&self) -> Result<Response<HealthCheckResponse>, Status> {
        let mut health = HealthClient::new(with_proxy_errors(self.channel()));
        self.suspect_silence();
        let answer = health.check(HealthCheckRequest::default()).await;
        self.note_answer();
        answer
    }

    /// Has the connection replaced, unless an answer arrives within [`MAX_SILENCE`].
    pub(super) fn suspect_silence(&self) {
        self.current.lock().1.get_or_insert_with(Instant::now);
    }

    /// Records that the connection is not silent. A connection that fails reconnects by itself.
    pub(super) fn note_answer(&self) {
        self.current.lock().1 = None;
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use hyper::body::Bytes;
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;
    use tonic::body::Body;
    use tonic::transport::Endpoint;
    use tower::ServiceExt as _;

    use super::*;

    /// hyper's default window of a stream.
    const ANSWER_BYTES: usize = 2 << 20;

    /// Serves one connection. Begins each answer only when flow control has admitted all of the previous one.
    async fn answer_in_turn(listener: TcpListener) {
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let (accepted, mut requests) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(Ok((_, respond))) = connection.accept().await {
                accepted.send(respond).unwrap();
            }
        });
        let mut open = Vec::new();
        while let Some(mut respond) = requests.recv().await {
            let mut answer = respond.send_response(http::Response::new(()), false).unwrap();
            let mut rest = Bytes::from(vec![0; ANSWER_BYTES]);
            while !rest.is_empty() {
                answer.reserve_capacity(rest.len());
                let Some(Ok(capacity)) = poll_fn(|context| answer.poll_capacity(context)).await else { return };
                answer.send_data(rest.split_to(capacity.min(rest.len())), false).unwrap();
            }
            open.push(answer);
        }
    }

    #[tokio::test]
    async fn unread_streams_do_not_stop_other_calls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        tokio::spawn(answer_in_turn(listener));
        let connection = Connection::new(endpoint.into(), Resolver::default());
        let mut unread = Vec::new();
        for count in 0..16 {
            let call = connection.channel().oneshot(http::Request::new(Body::empty()));
            let response = tokio::time::timeout(Duration::from_secs(60), call).await;
            unread.push(response.unwrap_or_else(|_| panic!("no answer beside {count} unread streams")).unwrap());
        }
    }
}
