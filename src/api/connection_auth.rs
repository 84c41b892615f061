//! The middleware that tracks, from its requests, whether a connection is in use and whether its client has
//! authenticated (is *proved*). Until the client has, only a few calls may be open on the connection at the same time:
//! each could occupy memory with an answer that the client does not read.

use ecow::EcoString;
use http::{HeaderMap, Request, Response};
use quorate_runtime::security::{ConnectionHandle, ConnectionOwner, MAX_UNAUTHENTICATED_CALLS, OpenCall};
use tonic::body::Body;

use crate::auth::RequireKey;
use crate::methods::Method;
use crate::middleware::{AnswerFuture, Middleware, MiddlewareLayer, boxed};
use crate::response::has_ended;

/// Notes a client's request at its connection. The key is checked before the request is processed, because many may come at
/// once over a new connection. The call must keep the result until its answer has been sent.
pub(crate) fn note_request(
    handle: &ConnectionHandle,
    key: &RequireKey,
    headers: &HeaderMap,
    method: Option<&Method>,
) -> OpenCall {
    handle.asked();
    handle.prove_as(|| Some(connection_owner(key.holder_name(headers)?, method)));
    handle.open_call(MAX_UNAUTHENTICATED_CALLS)
}

pub(crate) fn connection_owner(key: EcoString, method: Option<&Method>) -> ConnectionOwner {
    ConnectionOwner { key: key.as_str().into(), is_administration: method.is_some_and(Method::is_administration) }
}

/// Notes the requests of a node at their connection. A successful answer authenticates the node: only nodes make such calls. The
/// number of open calls is not limited before, since a new connection between nodes may begin with many.
#[derive(Debug, Clone)]
pub struct ConnectionAuth;

/// Creates the layer for connections from nodes without certificates.
pub fn proving_nodes() -> MiddlewareLayer<ConnectionAuth> {
    MiddlewareLayer(ConnectionAuth)
}

impl<In> Middleware<In> for ConnectionAuth {
    fn handle<E, F>(&self, request: Request<In>, call: impl FnOnce(Request<In>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let Some(handle) = request.extensions().get::<ConnectionHandle>().cloned() else {
            return boxed(call(request));
        };
        handle.asked();
        if handle.is_proved() {
            return boxed(call(request));
        }
        let answer = call(request);
        Box::pin(async move {
            let response = answer.await?;
            if !has_ended(response.headers()) {
                handle.prove();
            }
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::time::Duration;

    use http_body_util::Full;
    use quorate_runtime::security::{Connection, ConnectionLimits, Keyring, Listener, ListenerSettings, Protocol};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpStream};
    use tonic::Status;
    use tonic::codegen::Bytes;

    use super::*;
    use crate::audit::Recorder;
    use crate::quotas::Quotas;

    /// An accepted connection, and its other end.
    async fn connect() -> (Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let limits = ConnectionLimits { max_total: 10, max_per_address: None };
        let settings = ListenerSettings { name: "test", protocol: Protocol::Http2, limits, tls: None };
        let mut listener = Listener::new(listener, settings).expect("it has an address");
        let client = TcpStream::connect(listener.address()).await.expect("the system takes it");
        (listener.accept().await.expect("it is taken"), client)
    }

    async fn ask_as_node(over: &Connection, answer: Response<Body>) {
        let mut request = Request::new(());
        request.extensions_mut().insert(over.handle().clone());
        let answered = ConnectionAuth.handle(request, |_| std::future::ready(Ok::<_, Infallible>(answer))).await;
        assert!(answered.is_ok());
    }

    fn good() -> Response<Body> {
        Response::new(Body::new(Full::new(Bytes::from_static(b"message"))))
    }

    fn ask(over: &Connection, key: Option<&str>) -> OpenCall {
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let value = key.map(|key| format!("Bearer {key}").parse::<http::HeaderValue>().expect("ASCII"));
        let headers = HeaderMap::from_iter(value.map(|value| (http::header::AUTHORIZATION, value)));
        note_request(over.handle(), &RequireKey::new(keyring, Quotas::default(), Recorder::off()), &headers, None)
    }

    #[tokio::test]
    async fn a_known_key_authenticates_its_connection() {
        let (over, _client) = connect().await;
        for (key, proved) in [(None, false), (Some("other"), false), (Some("key"), true)] {
            drop(ask(&over, key));
            assert_eq!(over.handle().is_proved(), proved, "{key:?}");
        }
    }

    #[tokio::test]
    async fn a_peer_connection_is_authenticated_by_a_successful_answer_only() {
        let (over, _client) = connect().await;
        ask_as_node(&over, Status::failed_precondition("another cluster").into_http()).await;
        assert!(!over.handle().is_proved());
        ask_as_node(&over, good()).await;
        assert!(over.handle().is_proved());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unauthenticated_connection_is_closed_at_too_many_open_calls() {
        let (mut over, _client) = connect().await;
        for _ in 0..2 * MAX_UNAUTHENTICATED_CALLS {
            drop(ask(&over, None));
        }
        let mut held = Vec::new();
        for _ in 0..MAX_UNAUTHENTICATED_CALLS {
            held.push(ask(&over, None));
        }
        let minute = Duration::from_secs(60);
        tokio::time::timeout(minute, over.read(&mut [0])).await.expect_err("it is still there");
        held.push(ask(&over, None));
        tokio::time::timeout(minute, over.read(&mut [0])).await.expect("it has ended").expect_err("with an error");
    }
}
