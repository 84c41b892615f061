//! A stream of gRPC messages that ends with the token of its call.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hyper::body::{Body as HttpBody, Bytes, Frame, SizeHint};
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;

const EXPIRED: &str = "the token has expired; continue with a new one, after what has arrived";

/// The body of a request or an answer, until a time. A first message that is ready passes in any case, and so does the
/// status after it: a write that was admitted must say what became of it.
pub struct ExpiringBody<T = ()> {
    body: Body,
    end: SystemTime,
    /// What the call keeps until its body has been sent.
    _held: T,
    /// Whether the status is sent as trailers; otherwise it is an error.
    is_answer: bool,
    /// Made once the body has to be waited for.
    timer: Option<Pin<Box<Sleep>>>,
    has_begun: bool,
    has_ended: bool,
}

impl ExpiringBody {
    /// The body of a request, which fails at `end_s`, in seconds since 1970.
    #[must_use]
    pub fn request(body: Body, end_s: u64) -> Self {
        Self { is_answer: false, ..Self::answer(body, end_s, ()) }
    }
}

impl<T> ExpiringBody<T> {
    /// The body of an answer, which ends with UNAUTHENTICATED at `end_s`, and keeps `held` for as long as it lives.
    #[must_use]
    pub fn answer(body: Body, end_s: u64, held: T) -> Self {
        let end = UNIX_EPOCH + Duration::from_secs(end_s.min(u32::MAX.into()));
        Self { body, end, _held: held, is_answer: true, timer: None, has_begun: false, has_ended: false }
    }

    fn expire(&mut self) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // Dropping the stream ends the work for it.
        self.body = Body::empty();
        self.has_ended = true;
        let status = Status::unauthenticated(EXPIRED);
        let mut trailers = http::HeaderMap::new();
        let frame = if self.is_answer {
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        } else {
            Err(status)
        };
        Poll::Ready(Some(frame))
    }
}

impl<T: Unpin> HttpBody for ExpiringBody<T> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let own = self.get_mut();
        if own.has_ended {
            return Poll::Ready(None);
        }
        let polled = Pin::new(&mut own.body).poll_frame(context);
        let is_over = match &polled {
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                std::mem::replace(&mut own.has_begun, true) && SystemTime::now() >= own.end
            }
            Poll::Ready(_) => false,
            Poll::Pending => {
                let left = own.end.duration_since(SystemTime::now()).unwrap_or_default();
                own.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(left))).as_mut().poll(context).is_ready()
            }
        };
        if is_over { own.expire() } else { polled }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.body.is_end_stream() { SizeHint::with_exact(0) } else { SizeHint::default() }
    }
}
