//! The incoming body of a gRPC request, with a limit on its time.
//!
//! A client that sends half a message and waits occupies memory; without a limit, many of them could occupy all of it.
//! A client that disconnects in the middle is no error of the node, and must not be reported as one.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Bytes, HttpBody};
use http::{Request, Response};
use hyper::body::{Frame, SizeHint};
use quorate_core::model::{Error, ErrorCode, limits};
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use crate::decompression::Decompression;
use crate::middleware::{AnswerFuture, Middleware};
use crate::to_status;

/// Wraps `body` so that it ends with ABORTED if its client interrupts it. The transport reports that with many codes,
/// some of which also mean errors of this node. CANCELLED would fit better, but tonic takes it for the regular end of
/// the client's stream, so half an import would count as a whole one.
pub(crate) fn aborted_if_broken(body: Body) -> CompleteBody {
    CompleteBody { body, ended: false }
}

/// The steps of calls that need no key. A probe that gives up is no error of the node either.
#[derive(Debug, Clone)]
pub(crate) struct OpenMiddleware(pub(crate) Decompression);

impl Middleware<Body> for OpenMiddleware {
    fn handle<E, F>(&self, request: Request<Body>, call: impl FnOnce(Request<Body>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        self.0.handle(request.map(aborted_if_broken).map(Body::new), call)
    }
}

/// A body that is complete, or ends with ABORTED.
pub(crate) struct CompleteBody {
    body: Body,
    ended: bool,
}

impl HttpBody for CompleteBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        let broken = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            Some(Ok(frame)) => return Poll::Ready(Some(Ok(frame))),
            Some(Err(error)) => Some(error.message().to_owned()),
            // If a connection is closed because the client does not respond, the transport only shows this: no more
            // data, but no end of the stream.
            None => (!this.body.is_end_stream()).then(|| "the connection ended".to_owned()),
        };
        this.ended = true;
        Poll::Ready(broken.map(|why| Err(Status::aborted(format!("the request was interrupted: {why}")))))
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A body that arrives in time, or ends with DEADLINE_EXCEEDED.
pub(crate) struct RequestBody<B> {
    body: B,
    /// The timer, which starts when the body first has to wait for data.
    late: Option<Pin<Box<Sleep>>>,
}

impl<B> RequestBody<B> {
    pub(crate) fn new(body: B) -> Self {
        Self { body, late: None }
    }
}

impl<B: HttpBody<Data = Bytes, Error = Status> + Unpin> HttpBody for RequestBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
            let late = this.late.get_or_insert_with(|| Box::pin(sleep(limits::MESSAGE_TIMEOUT)));
            ready!(late.as_mut().poll(context));
            const LATE: &str = "this request did not arrive completely in time";
            return Poll::Ready(Some(Err(to_status(Error::new(ErrorCode::DeadlineExceeded, LATE)))));
        };
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use futures::StreamExt as _;
    use http_body_util::{BodyExt as _, Full, StreamBody};
    use quorate_runtime::security::{KeyHolder, RateLimits};
    use quorate_wire::RequestType;
    use quorate_wire::request_messages::{HEAD_BYTES, RequestMessages};
    use tonic::Code;

    use super::*;
    use crate::quotas::{Quotas, RequestPermit};

    fn admitted(quotas: &Quotas) -> RequestPermit {
        let holder = KeyHolder::unbound("k", RateLimits::default());
        quotas.begin(&holder, "default".into(), None).expect("nothing is bounded")
    }

    fn pieces(count: usize, bytes: usize) -> Body {
        let pieces = (0..count).map(move |_| Ok::<_, Infallible>(Frame::data(Bytes::from(vec![0; bytes]))));
        Body::new(StreamBody::new(futures::stream::iter(pieces)))
    }

    const BULK: &str = "/authzed.api.v1.PermissionsService/CheckBulkPermissions";
    const IMPORT: &str = "/authzed.api.v1.PermissionsService/ImportBulkRelationships";

    fn framed(message: &[u8]) -> Bytes {
        [&[0], &u32::try_from(message.len()).expect("short").to_be_bytes()[..], message].concat().into()
    }

    /// A call whose first head arrives in two frames.
    fn call(permit: &RequestPermit, path: &'static str, sent: &Bytes) -> RequestMessages<RequestPermit> {
        let parts = [sent.slice(..2), sent.slice(2..9), sent.slice(9..)];
        let body = Body::new(StreamBody::new(futures::stream::iter(parts.map(|it| Ok::<_, Status>(Frame::data(it))))));
        RequestMessages::new(body, http::Uri::from_static(path), limits::MESSAGE_BYTES, None, Some(permit.clone()))
    }

    /// Reads a bulk check of this many empty items.
    async fn read_items(permit: &RequestPermit, count: usize) -> Result<(), Status> {
        let sent = framed(&[0x12, 0].repeat(count));
        assert!(call(permit, BULK, &sent).collect().await?.to_bytes() == sent);
        Ok(())
    }

    #[tokio::test]
    async fn bodies_take_memory_until_their_requests_end() {
        let quotas = Quotas::default();
        let unfinished = framed(&vec![0; limits::MESSAGE_BYTES]).slice(..limits::MESSAGE_BYTES);
        let mut held = Vec::new();
        for _ in 0..limits::GRPC_BODIES_BYTES / limits::MESSAGE_BYTES {
            held.push(admitted(&quotas));
            let read = call(&held[held.len() - 1], BULK, &unfinished).collect().await;
            assert_eq!(read.expect_err("it ends too soon").code(), Code::Internal);
        }
        let last = admitted(&quotas);
        let read = async || call(&last, BULK, &unfinished).collect().await.expect_err("it ends too soon").code();
        assert_eq!(read().await, Code::ResourceExhausted);
        read_items(&admitted(&quotas), 100).await.expect("a small one");
        held.pop();
        assert_eq!(read().await, Code::Internal, "there is room again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_message_waits_for_the_memory_to_decode_it_and_delays_no_other_client() {
        const ITEMS: usize = 40_000;
        let quotas = Quotas::default();
        let [first, second, third, fourth] = [(); 4].map(|()| admitted(&quotas));
        read_items(&first, ITEMS).await.expect("room");
        read_items(&second, ITEMS).await.expect("room");
        let mut waiting = Box::pin(read_items(&third, ITEMS));
        assert!(tokio::time::timeout(Duration::from_secs(30), &mut waiting).await.is_err());
        read_items(&admitted(&quotas), 100).await.expect("a small one");
        let quiet = quotas.begin(&KeyHolder::unbound("k", RateLimits::default()), "quiet".into(), None);
        read_items(&quiet.expect("nothing is bounded"), ITEMS).await.expect("another client");
        let never = read_items(&fourth, 1_000_000).await.expect_err("too many");
        assert!(never.code() == Code::OutOfRange && never.message().contains("limit of 256 MiB"), "{never}");
        first.release_request();
        waiting.await.expect("room again");
        assert_eq!(read_items(&fourth, ITEMS).await.expect_err("no room").code(), Code::ResourceExhausted);
    }

    #[tokio::test(start_paused = true)]
    async fn an_import_holds_the_memory_of_one_message_and_none_while_it_waits_for_the_next() {
        let quotas = Quotas::default();
        // More than the whole budget of a test.
        let message = framed(&[0x0a, 0].repeat(100_000));
        let (importer, other) = (admitted(&quotas), admitted(&quotas));
        let mut import = call(&importer, IMPORT, &Bytes::from(message.repeat(3)));
        for _ in 0..3 {
            assert!(import.frame().await.expect("a message").expect("room").data_ref() == Some(&message));
        }
        assert_eq!(read_items(&other, 1_000).await.expect_err("no room").code(), Code::ResourceExhausted);
        assert!(import.frame().await.is_none());
        read_items(&other, 1_000).await.expect("room again");
    }

    #[test]
    fn an_element_that_overruns_its_parent_hides_nothing_from_the_count() {
        // An item of 2 bytes, whose context claims the 4 bytes after the item.
        let overrun = framed(&[0x12, 2, 0x22, 4, 0x0a, 0, 0x0a, 0]);
        let refused = RequestType::at(BULK).decoded_bytes(&overrun[HEAD_BYTES..], usize::MAX).expect_err("malformed");
        assert_eq!(refused.code(), Code::Internal);
    }

    #[tokio::test]
    async fn a_body_that_its_client_breaks_off_is_aborted() {
        for lost in [Status::internal("reset"), Status::unknown("broken pipe"), Status::cancelled("gone")] {
            let half = [Ok(Frame::data(Bytes::from_static(b"half"))), Err(lost)];
            let body = Body::new(StreamBody::new(futures::stream::iter(half)));
            let arriving = RequestBody::new(aborted_if_broken(body));
            assert_eq!(arriving.collect().await.expect_err("it broke off").code(), Code::Aborted);
        }
    }

    #[tokio::test]
    async fn a_body_without_an_end_of_stream_is_aborted() {
        // A stream body never reports its end, like an HTTP/2 body whose connection was closed.
        let broken = aborted_if_broken(pieces(2, 9)).collect().await;
        assert_eq!(broken.expect_err("it has no end").code(), Code::Aborted);
        let whole = aborted_if_broken(Body::new(Full::new(Bytes::from_static(b"whole")))).collect().await;
        assert_eq!(whole.expect("it has one").to_bytes(), "whole");
        assert!(
            aborted_if_broken(Body::empty()).collect().await.expect("nothing, and all of it").to_bytes().is_empty()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_that_never_comes_is_not_waited_for() {
        let never = futures::stream::pending::<Result<Frame<Bytes>, Infallible>>().boxed();
        let arriving = RequestBody::new(Body::new(StreamBody::new(never)));
        let arrived =
            tokio::time::timeout(2 * limits::MESSAGE_TIMEOUT, arriving.collect()).await.expect("not for ever");
        assert_eq!(arrived.expect_err("late").code(), Code::DeadlineExceeded);
    }
}
