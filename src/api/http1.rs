//! An HTTP/1.1 server for the JSON gateway, the console and monitoring, with limited connections.
//!
//! If a request is refused, the rest of its body is read and discarded for a while: closing a connection with unread
//! bytes would lose the last answer.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_core::model::limits;
use quorate_io::HTTP1_HEADERS;
use quorate_runtime::log_debug;
use quorate_runtime::security::{Connection, Listener};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use crate::connection_age::{AgeLimit, ConnectionAge};

/// Time limit for the head of the next request, from the end of the previous one.
const NEXT_REQUEST: Duration = Duration::from_secs(75);
/// Time limit for discarding the rest of a body; `LEFTOVER_BYTES` limits its size.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(5);
const LEFTOVER_BYTES: usize = limits::MESSAGE_BYTES;

/// Serves `router` on `listener` until `shutdown`, then lets running requests end. A connection that has aged out ends
/// with the next answer, which says so: a client could have sent a request on one that ends while it is idle.
pub(crate) async fn serve(
    mut listener: Listener,
    router: Router,
    age_limit: AgeLimit,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let connection = tokio::select! {
            connection = listener.accept() => connection,
            _ = connections.join_next(), if !connections.is_empty() => continue,
            () = shutdown.cancelled() => break,
        };
        let Some(connection) = connection else { break };
        connections.spawn(serve_one(connection, router.clone(), age_limit.begin(), shutdown.clone()));
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
    Ok(())
}

async fn serve_one(connection: Connection, router: Router, age: ConnectionAge, shutdown: CancellationToken) {
    let handle = connection.handle().clone();
    let distrusted = &connection.distrusted();
    let age = &age;
    let service = service_fn(|mut request: Request<Incoming>| {
        handle.asked();
        let call = handle.open_call(usize::MAX);
        request.extensions_mut().insert(handle.clone());
        let expects = request.headers().contains_key(EXPECT);
        let request = request.map(|body| Body::new(DrainOnDrop { body: Some(body), expects }));
        let answer = router.clone().oneshot(request);
        async move {
            let mut answer = answer.await?;
            if age.has_aged_out() || distrusted.is_cancelled() {
                answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            // The call is open until its body is dropped. Unlike `map_frame`, `map_err` keeps the body's length.
            let keep_open = move |error: axum::Error| {
                let _call = &call;
                error
            };
            Ok::<_, Infallible>(answer.map(|body| Body::new(body.map_err(keep_open))))
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(NEXT_REQUEST)
        .max_buf_size(limits::REQUEST_HEADER_BYTES)
        .max_headers(HTTP1_HEADERS)
        .serve_connection(TokioIo::new(connection), service);
    let mut serving = std::pin::pin!(serving);
    let served = tokio::select! {
        served = &mut serving => served,
        () = shutdown.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = served {
        log_debug!(%error, "a connection was interrupted");
    }
}

/// A body that is read to its end, within limits, even if it is dropped.
struct DrainOnDrop {
    /// `None` once the body was read to its end.
    body: Option<Incoming>,
    /// Whether the client waits for permission to send the body. Then there is nothing to discard.
    expects: bool,
}

impl HttpBody for DrainOnDrop {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(context);
        match &frame {
            Poll::Ready(None | Some(Err(_))) => self.body = None,
            // The client has begun to send the body.
            Poll::Ready(Some(Ok(_))) => self.expects = false,
            Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !self.expects && !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            // There are at most as many of these tasks as connections.
            runtime.spawn(tokio::time::timeout(LEFTOVER_TIMEOUT, discard(body)));
        }
    }
}

async fn discard(mut body: Incoming) {
    let mut left = LEFTOVER_BYTES;
    while let Some(Ok(frame)) = body.frame().await {
        let Some(less) = left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else { return };
        left = less;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use axum::routing::get;
    use quorate_runtime::security::{ConnectionLimits, ListenerSettings, Protocol};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const AGE: Duration = Duration::from_millis(300);

    /// The head of the next answer, which has no body.
    async fn ask(client: &mut TcpStream) -> String {
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("the connection is open");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(client.read_u8().await.expect("an answer"));
        }
        String::from_utf8(head).expect("text").to_lowercase()
    }

    #[tokio::test]
    async fn an_old_connection_ends_with_an_answer_that_says_so() {
        let bound = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = bound.local_addr().expect("bound");
        let limits = ConnectionLimits { max_total: 1, max_per_address: None };
        let settings = ListenerSettings { name: "gateway", protocol: Protocol::Http1, limits, tls: None };
        let listener = Listener::new(bound, settings).expect("bound");
        let shutdown = CancellationToken::new();
        let router = Router::new().route("/", get(|| async {}));
        let age_limit = AgeLimit::new(Some(AGE), tokio::sync::watch::channel(None).1);
        let serving = tokio::spawn(serve(listener, router, age_limit, shutdown.clone()));
        let begin = Instant::now();
        let mut client = TcpStream::connect(address).await.expect("it listens");
        let mut head = ask(&mut client).await;
        assert!(!head.contains("connection: close") || begin.elapsed() >= AGE, "{head}");
        while !head.contains("connection: close") {
            assert!(begin.elapsed() < Duration::from_secs(20), "it never ends");
            head = ask(&mut client).await;
        }
        assert!(begin.elapsed() >= AGE);
        assert_eq!(client.read(&mut [0; 9]).await.expect("a proper end"), 0);
        shutdown.cancel();
        serving.await.expect("it does not panic").expect("it ends well");
    }
}
