//! The incoming body of a gRPC request, with limits on its memory and its time.
//!
//! A client that sends half a message and waits occupies memory; without a limit, many of them could occupy all of it.
//! A client that disconnects in the middle is no error of the node, and must not be reported as one.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Bytes, HttpBody};
use futures::future::{BoxFuture, TryFutureExt as _};
use http::{Request, Response};
use hyper::body::{Frame, SizeHint};
use quorate_core::model::{Error, ErrorCode, limits};
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use crate::decompression::{Decompression, HEAD_BYTES, UNCOMPRESSED};
use crate::middleware::{AnswerFuture, Middleware};
use crate::quotas::RequestPermit;
use crate::to_status;

/// A compressed message is assumed to grow by this factor.
const COMPRESSION_RATIO: usize = 8;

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

pub(crate) struct RequestBody<B> {
    body: B,
    admitted: RequestPermit,
    received: usize,
    head: [u8; HEAD_BYTES],
    /// The frame that completes the message, held back until there is memory to decode the message.
    last_frame: Option<BoxFuture<'static, Result<Frame<Bytes>, Status>>>,
    /// The timer, which starts when the body first has to wait for data.
    late: Option<Pin<Box<Sleep>>>,
}

impl<B> RequestBody<B> {
    /// Wraps `body`, and counts its memory against `admitted`.
    pub(crate) fn new(body: B, admitted: RequestPermit) -> Self {
        Self { body, admitted, received: 0, head: [0; HEAD_BYTES], last_frame: None, late: None }
    }
}

impl<B: HttpBody<Data = Bytes, Error = Status> + Unpin> HttpBody for RequestBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let exhausted = |full: Status| to_status(Error::new(ErrorCode::ResourceExhausted, full.message()));
        if let Some(last_frame) = &mut this.last_frame {
            let frame = ready!(last_frame.as_mut().poll(context));
            this.last_frame = None;
            return Poll::Ready(Some(frame.map_err(exhausted)));
        }
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
            let late = this.late.get_or_insert_with(|| Box::pin(sleep(limits::MESSAGE_TIMEOUT)));
            ready!(late.as_mut().poll(context));
            const LATE: &str = "this request did not arrive completely in time";
            return Poll::Ready(Some(Err(to_status(Error::new(ErrorCode::DeadlineExceeded, LATE)))));
        };
        if let Some(Ok(frame)) = &frame
            && let Some(bytes) = frame.data_ref()
        {
            let before = this.received;
            this.received = before.saturating_add(bytes.len());
            let counted = this.received.saturating_sub(before.max(limits::GRPC_FREE_BYTES));
            this.admitted.reserve_memory(counted).map_err(exhausted)?;
            this.head.iter_mut().skip(before).zip(bytes.iter()).for_each(|(known, byte)| *known = *byte);
            let [kind, length @ ..] = this.head;
            let end = HEAD_BYTES.saturating_add(u32::from_be_bytes(length) as usize);
            let plain = if kind == UNCOMPRESSED { end } else { end.saturating_mul(COMPRESSION_RATIO) };
            if before < end && end <= this.received && plain > limits::GRPC_FREE_BYTES {
                let frame = Frame::data(bytes.clone());
                this.last_frame = Some(Box::pin(this.admitted.clone().reserve_decoded(plain).map_ok(|()| frame)));
                return Pin::new(this).poll_frame(context);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.last_frame.is_none() && self.body.is_end_stream()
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
    use tonic::Code;

    use super::*;
    use crate::quotas::Quotas;

    fn admitted(quotas: &Quotas) -> RequestPermit {
        let holder = KeyHolder::unbound("k", RateLimits::default());
        quotas.begin(&holder, "default".into(), None).expect("nothing is bounded")
    }

    fn pieces(count: usize, bytes: usize) -> Body {
        let pieces = (0..count).map(move |_| Ok::<_, Infallible>(Frame::data(Bytes::from(vec![0; bytes]))));
        Body::new(StreamBody::new(futures::stream::iter(pieces)))
    }

    #[tokio::test]
    async fn bodies_take_memory_until_their_requests_end() {
        let quotas = Quotas::default();
        let one = limits::GRPC_BODIES_BYTES / 2;
        let first = admitted(&quotas);
        let second = admitted(&quotas);
        let third = admitted(&quotas);
        for of in [&first, &second] {
            RequestBody::new(pieces(1024, one / 1024), of.clone()).collect().await.expect("room");
        }
        let refused = RequestBody::new(pieces(1024, one / 1024), third.clone()).collect().await;
        assert_eq!(refused.expect_err("no room").code(), Code::ResourceExhausted);
        RequestBody::new(pieces(1, limits::GRPC_FREE_BYTES), admitted(&quotas)).collect().await.expect("a small one");
        drop(first);
        RequestBody::new(pieces(512, one / 1024), third).collect().await.expect("room again");
    }

    /// Reads a message of `length` bytes, whose head arrives in two frames.
    async fn read_message(permit: &RequestPermit, kind: u8, length: u32) -> Result<(), Code> {
        let sent = Bytes::from([vec![kind], length.to_be_bytes().to_vec(), vec![7; length as usize]].concat());
        let parts = [sent.slice(..2), sent.slice(2..9), sent.slice(9..)];
        let frames = futures::stream::iter(parts.map(|part| Ok::<_, Status>(Frame::data(part))));
        let read = RequestBody::new(StreamBody::new(frames), permit.clone()).collect().await;
        assert!(read.map_err(|status| status.code())?.to_bytes() == sent);
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_message_waits_for_the_memory_to_decode_it_and_delays_no_other_client() {
        for (kind, length) in [(UNCOMPRESSED, 2 << 20), (1, 256 << 10)] {
            let quotas = Quotas::default();
            let [first, second, third, fourth] = [(); 4].map(|()| admitted(&quotas));
            read_message(&first, kind, length).await.expect("room");
            read_message(&second, kind, length).await.expect("room");
            let mut waiting = Box::pin(read_message(&third, kind, length));
            assert!(tokio::time::timeout(Duration::from_secs(30), &mut waiting).await.is_err());
            read_message(&admitted(&quotas), kind, 1_000).await.expect("a small one");
            let quiet = quotas.begin(&KeyHolder::unbound("k", RateLimits::default()), "quiet".into(), None);
            read_message(&quiet.expect("nothing is bounded"), kind, length).await.expect("another client");
            first.release_request();
            waiting.await.expect("room again");
            assert_eq!(read_message(&fourth, kind, length).await, Err(Code::ResourceExhausted));
        }
    }

    #[tokio::test]
    async fn a_body_that_its_client_breaks_off_is_aborted() {
        for lost in [Status::internal("reset"), Status::unknown("broken pipe"), Status::cancelled("gone")] {
            let half = [Ok(Frame::data(Bytes::from_static(b"half"))), Err(lost)];
            let body = Body::new(StreamBody::new(futures::stream::iter(half)));
            let arriving = RequestBody::new(aborted_if_broken(body), admitted(&Quotas::default()));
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
        let arriving = RequestBody::new(Body::new(StreamBody::new(never)), admitted(&Quotas::default()));
        let arrived =
            tokio::time::timeout(2 * limits::MESSAGE_TIMEOUT, arriving.collect()).await.expect("not for ever");
        assert_eq!(arrived.expect_err("late").code(), Code::DeadlineExceeded);
    }
}
