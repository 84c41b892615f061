//! Wraps the body of a gRPC stream, so that the stream ends when the caller's token expires, or when the caller's API
//! key or grant (the rule that gives a token its rights) is removed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hyper::body::{Body as HttpBody, Bytes, Frame, SizeHint};
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;

const EXPIRED: &str = "the token has expired; continue with a new one, after what has arrived";
const KEY_EXPIRED: &str = "the key of this call has expired; continue with a new one, after what has arrived";
const REMOVED: &str =
    "the key or grant of this call was removed or changed; continue with a valid one, after what has arrived";
const UNKNOWN: &str =
    "this node cannot verify the key of this call any more; continue at another one, after what has arrived";
/// How often a stream without messages asks whether its call is still admitted.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Says whether a call would be admitted again now, with at least the rights that it began with.
pub type AdmissionCheck = Arc<dyn Fn() -> Admitted + Send + Sync>;

/// The answer of an [`AdmissionCheck`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admitted {
    Yes,
    No,
    /// The key is unchanged, but its time of expiry has come.
    Expired,
    /// The server may have missed the removal of the key. The stream ends too, but its client should ask another server.
    Unknown,
}

/// The body of a request or an answer, until a time. A first message that is ready passes in any case, and so does the
/// status after it: a write that was admitted must say what became of it.
pub struct ExpiringBody<T = ()> {
    body: Body,
    end: SystemTime,
    is_admitted: Option<AdmissionCheck>,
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
    pub fn request(body: Body, end_s: u64) -> Self {
        Self { is_answer: false, ..Self::answer(body, end_s, ()) }
    }
}

impl<T> ExpiringBody<T> {
    /// The body of an answer, which ends with UNAUTHENTICATED at `end_s`, and keeps `held` for as long as it lives.
    pub fn answer(body: Body, end_s: u64, held: T) -> Self {
        let end = UNIX_EPOCH + Duration::from_secs(end_s.min(u32::MAX.into()));
        Self {
            body,
            end,
            is_admitted: None,
            _held: held,
            is_answer: true,
            timer: None,
            has_begun: false,
            has_ended: false,
        }
    }

    /// The same body, which also ends once `is_admitted` says no. That is asked before each message.
    pub fn while_admitted(self, is_admitted: AdmissionCheck) -> Self {
        Self { is_admitted: Some(is_admitted), ..self }
    }

    /// The same body, in which a first message that is ready at once is no exception.
    pub fn including_first(self) -> Self {
        Self { has_begun: true, ..self }
    }

    fn reason_to_end(&self) -> Option<Status> {
        let admitted = self.is_admitted.as_ref().map_or(Admitted::Yes, |is_admitted| is_admitted());
        // An expired token is not admitted either, so the time is read last.
        match admitted {
            _ if SystemTime::now() >= self.end => Some(Status::unauthenticated(EXPIRED)),
            Admitted::Yes => None,
            Admitted::No => Some(Status::unauthenticated(REMOVED)),
            Admitted::Expired => Some(Status::unauthenticated(KEY_EXPIRED)),
            Admitted::Unknown => Some(Status::unavailable(UNKNOWN)),
        }
    }

    /// The reason to end a body that has nothing ready. If there is none, the task is woken when there may be one.
    fn poll_timer(&mut self, context: &mut Context<'_>) -> Option<Status> {
        loop {
            let left = self.end.duration_since(SystemTime::now()).unwrap_or_default();
            let wait = if self.is_admitted.is_some() { left.min(IDLE_CHECK_INTERVAL) } else { left };
            if self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(wait))).as_mut().poll(context).is_pending()
            {
                return None;
            }
            self.timer = None;
            if let Some(reason) = self.reason_to_end() {
                return Some(reason);
            }
        }
    }

    fn expire(&mut self, status: Status) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // Dropping the stream ends the work for it.
        self.body = Body::empty();
        self.has_ended = true;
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
        let has_begun = std::mem::replace(&mut own.has_begun, true);
        let reason = match &polled {
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && has_begun => own.reason_to_end(),
            Poll::Ready(_) => None,
            Poll::Pending => own.poll_timer(context),
        };
        match reason {
            Some(reason) => own.expire(reason),
            None => polled,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.body.is_end_stream() { SizeHint::with_exact(0) } else { SizeHint::default() }
    }
}
