//! One call on a connection: reads its request, waits for the handler's answer until the client's deadline, and sends the answer
//! as fast as the client reads it.
//!
//! A call that is dropped before its answer has ended resets its stream. That is also what a client sees of a panic. An answer that is
//! evicted from the memory for unread answers is reset with ENHANCE_YOUR_CALM, which gRPC's clients report as RESOURCE_EXHAUSTED: a
//! status would have to wait behind the unread bytes.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::DATE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Bytes, Frame};
use jiff::Timestamp;
use parking_lot::Mutex;
use quorate_core::model::limits;
use quorate_runtime::log_debug;
use quorate_runtime::sharing::{Client, UnreadAnswer};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::body::Body;
use tonic::{Code, Status, TimeoutExpired};

use super::backlog::Backlog;
use super::{CallClass, Handler, Shed};
use crate::call_metrics::count_call;
use crate::request_id::never_indexed;

/// A short call that is still open after at most this time moves to a task of its own.
pub(super) const SHORT_TIME: Duration = Duration::from_millis(100);
/// The largest body of a short call. The memory of a body this small is not counted against any limit.
const SHORT_BYTES: usize = 4 << 10;
const _: () = assert!(SHORT_BYTES <= limits::GRPC_FREE_BYTES);
/// A large message is sent in pieces of this size, each of which shows that the client reads.
const PIECE_BYTES: usize = 64 << 10;

/// What a connection shares with its calls.
pub(super) struct Shared<H> {
    pub(super) handler: H,
    backlog: Arc<Backlog<H>>,
    /// When the client last sent a part of a request, or answered a ping.
    pub(super) last_heard: Arc<Mutex<Instant>>,
    /// How often the connection has moved all its short calls to tasks.
    pub(super) moves: AtomicU64,
    /// Each task of a call has a clone.
    tasks: Arc<()>,
    has_sent_trailers: AtomicBool,
}

impl<H> Shared<H> {
    pub(super) fn new(handler: H, backlog: Arc<Backlog<H>>) -> Self {
        Self {
            handler,
            backlog,
            last_heard: Arc::new(Mutex::new(Instant::now())),
            moves: AtomicU64::new(0),
            tasks: Arc::new(()),
            has_sent_trailers: AtomicBool::new(false),
        }
    }

    pub(super) fn spawn(&self, call: BoxFuture<'static, ()>) {
        let counted = Arc::clone(&self.tasks);
        tokio::spawn(async move {
            call.await;
            drop(counted);
        });
    }

    pub(super) fn has_tasks(&self) -> bool {
        Arc::strong_count(&self.tasks) > 1
    }

    /// Puts all fields of the connection's first trailers into HPACK's table, also those that are [`never_indexed`]. Later answers
    /// then refer to names such as `x-request-id` by their index, instead of encoding them again.
    fn index_if_first(&self, trailers: &mut HeaderMap) {
        if !self.has_sent_trailers.load(Ordering::Relaxed) {
            self.has_sent_trailers.store(true, Ordering::Relaxed);
            trailers.values_mut().for_each(|value| value.set_sensitive(false));
        }
    }

    /// Whether a call that began at `place` has a task of its own by now.
    fn has_own_task(&self, place: Place) -> bool {
        place != Place::Connection { moves: self.moves.load(Ordering::Relaxed) }
    }
}

/// The task on which a call has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// With [`Shared::moves`] at that time. The next move gives the call its own task.
    Connection {
        moves: u64,
    },
    OwnTask,
}

pub(super) struct Call<H> {
    pub(super) shared: Arc<Shared<H>>,
    pub(super) respond: SendResponse<Bytes>,
    pub(super) arrived: Instant,
    /// The client's time limit for the headers of the answer. The services keep an earlier one, so this is a last resort.
    pub(super) timeout: Option<Duration>,
    pub(super) class: CallClass,
    pub(super) place: Place,
}

impl<H: Handler> Call<H> {
    /// Answers on a task of its own. `received` is the part of the body that was read already.
    pub(super) fn spawn(mut self, request: Request<RecvStream>, received: Bytes) {
        self.place = Place::OwnTask;
        let shared = Arc::clone(&self.shared);
        let last_heard = Arc::clone(&shared.last_heard);
        let request = request.map(|stream| Body::new(IncomingBody { received, stream, last_heard }));
        shared.spawn(self.answer(request, None).boxed());
    }

    /// Waits for the whole body, which many clients send after the headers. If the body is large or late, the call takes no turn,
    /// and the handler's limits for bodies apply.
    pub(super) async fn answer_in_turn(self, request: Request<RecvStream>) {
        let (head, mut stream) = request.into_parts();
        let mut received = Bytes::new();
        let is_whole = poll_fn(|context| match poll_whole(&mut stream, &mut received, context) {
            Poll::Pending if self.shared.has_own_task(self.place) => Poll::Ready(false),
            polled => polled,
        });
        let mut is_whole = is_whole.await;
        if !is_whole && self.place == Place::OwnTask {
            let whole = poll_fn(|context| poll_whole(&mut stream, &mut received, context));
            is_whole = Box::pin(timeout(SHORT_TIME, whole)).await.unwrap_or(false);
        }
        if !is_whole {
            return self.spawn(Request::from_parts(head, stream), received);
        }
        let request = Request::from_parts(head, Body::empty());
        if let Some(queued) = self.shared.handler.queues(&request, self.shared.backlog.has_calls()) {
            Arc::clone(&self.shared.backlog).push(self, request, received, queued);
        } else if let Some(client) = self.shared.handler.sheds(&request) {
            self.shed(request, received, &client, Shed::NoRoom);
        } else {
            self.answer(request, Some(received)).await;
        }
    }

    /// Answers a call that has waited, unless its client has cancelled it meanwhile. A short call begins on the caller's task, and
    /// gets its own only if it has to wait.
    pub(super) fn resume(mut self, request: Request<Body>, whole: Bytes) {
        if self.respond.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
            return count_call(&request, Code::Cancelled);
        }
        match self.shared.handler.sheds(&request) {
            Some(client) => self.shed(request, whole, &client, Shed::NoRoom),
            None if self.class == CallClass::Short => self.begin_here(request, whole),
            None => self.spawn_whole(request, whole),
        }
    }

    fn begin_here(mut self, request: Request<Body>, whole: Bytes) {
        self.place = Place::OwnTask;
        let shared = Arc::clone(&self.shared);
        let mut answer = self.answer(request, Some(whole)).boxed();
        // A panic must not end the caller's task. A new task polls its future at once, so no wake-up is lost.
        if let Ok(None) = catch_unwind(AssertUnwindSafe(|| (&mut answer).now_or_never())) {
            shared.spawn(answer);
        }
    }

    pub(super) fn shed(mut self, mut request: Request<Body>, whole: Bytes, client: &Client, why: Shed) {
        match self.shared.handler.refusal(&mut request, client, why) {
            // An error means that the client has cancelled the call.
            Some(refusal) => _ = self.respond.send_response(refusal.map(drop), true),
            None => self.spawn_whole(request, whole),
        }
    }

    fn spawn_whole(mut self, request: Request<Body>, whole: Bytes) {
        self.place = Place::OwnTask;
        Arc::clone(&self.shared).spawn(self.answer(request, Some(whole)).boxed());
    }

    async fn answer(self, mut request: Request<Body>, mut whole: Option<Bytes>) {
        let Self { shared, mut respond, arrived, timeout, class, place } = self;
        if let Some(body) = whole.take_if(|_| class != CallClass::Short) {
            *request.body_mut() = Body::new(Full::new(body));
        }
        let answered = {
            let mut answer = pin!(shared.handler.answer(request, whole));
            let mut timer = None;
            poll_fn(|context| {
                if let Poll::Ready((response, ending)) = answer.as_mut().poll(context) {
                    return Poll::Ready(Some((response, Some(ending))));
                }
                if respond.poll_reset(context).is_ready() {
                    return Poll::Ready(None);
                }
                // A longer timeout needs no timer yet: before it ends, the call moves to its own task, which polls it again.
                let timeout = timeout.filter(|timeout| *timeout <= SHORT_TIME || shared.has_own_task(place));
                let Some(timeout) = timeout else { return Poll::Pending };
                ready!(timer.get_or_insert_with(|| Box::pin(sleep_until(arrived + timeout))).poll_unpin(context));
                Poll::Ready(Some((Status::cancelled(TimeoutExpired(()).to_string()).into_http::<Body>(), None)))
            })
            .await
        };
        let Some((response, ending)) = answered else { return };
        if let Err(error) = send(&shared, &mut respond, response, ending).await {
            log_debug!(%error, "an answer was not sent completely");
        }
    }
}

async fn send<H: Handler>(
    shared: &Shared<H>,
    respond: &mut SendResponse<Bytes>,
    response: Response<Body>,
    ending: Option<H::Ending>,
) -> Result<(), h2::Error> {
    let (mut head, body) = response.into_parts();
    head.headers.insert(DATE, date());
    if body.is_end_stream() {
        // So the call is counted before its client knows that it has ended.
        drop(ending);
        return respond.send_response(Response::from_parts(head, ()), true).map(drop);
    }
    let unread = head.extensions.remove::<UnreadAnswer>();
    let mut stream = respond.send_response(Response::from_parts(head, ()), false)?;
    let sent = send_body(shared, &mut stream, body, ending, unread.as_ref()).await;
    if let Err(error) = &sent {
        // This also drops the bytes that wait for the client.
        stream.send_reset(error.reason().unwrap_or(Reason::CANCEL));
    }
    sent
}

async fn send_body<H: Handler>(
    shared: &Shared<H>,
    stream: &mut SendStream<Bytes>,
    mut body: Body,
    ending: Option<H::Ending>,
    unread: Option<&UnreadAnswer>,
) -> Result<(), h2::Error> {
    let mut trailers = loop {
        let frame = match poll_fn(|context| poll_next_frame(&mut body, stream, context)).await? {
            Some(Ok(frame)) => frame,
            Some(Err(_)) => return Err(Reason::INTERNAL_ERROR.into()),
            None => return stream.send_data(Bytes::new(), true),
        };
        match frame.into_data() {
            Ok(data) => send_data(stream, data, unread).await?,
            Err(frame) => break frame.into_trailers().unwrap_or_default(),
        }
    };
    if let Some(ending) = ending {
        H::end(ending, &mut trailers);
    }
    shared.index_if_first(&mut trailers);
    stream.send_trailers(trailers)?;
    drop(body);
    match unread {
        Some(unread) if unread.bytes() > 0 => unless_evicted(Some(unread), unread.emptied()).await,
        _ => Ok(()),
    }
}

async fn send_data(
    stream: &mut SendStream<Bytes>,
    mut data: Bytes,
    unread: Option<&UnreadAnswer>,
) -> Result<(), h2::Error> {
    while !data.is_empty() {
        // One byte is enough to see that the client reads. More would be missing from the window of other calls.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            let capacity = unless_evicted(unread, poll_fn(|context| stream.poll_capacity(context))).await?;
            capacity.ok_or_else(|| h2::Error::from(Reason::CANCEL))??;
        }
        if let Some(unread) = unread {
            unread.note_read();
        }
        stream.send_data(data.split_to(data.len().min(PIECE_BYTES)), false)?;
    }
    Ok(())
}

/// Waits for `read`, which depends on the client.
async fn unless_evicted<R>(unread: Option<&UnreadAnswer>, read: impl Future<Output = R>) -> Result<R, h2::Error> {
    let Some(unread) = unread else { return Ok(read.await) };
    tokio::select! {
        biased;
        read = read => Ok(read),
        // Boxed, so that the future of every call stays small.
        () = unread.evicted().boxed() => Err(Reason::ENHANCE_YOUR_CALM.into()),
    }
}

type NextFrame = Option<Result<Frame<Bytes>, Status>>;

/// Fails if the client resets the stream while the body has nothing to send.
fn poll_next_frame(
    body: &mut Body,
    stream: &mut SendStream<Bytes>,
    context: &mut Context<'_>,
) -> Poll<Result<NextFrame, h2::Error>> {
    match Pin::new(body).poll_frame(context) {
        Poll::Ready(frame) => Poll::Ready(Ok(frame)),
        Poll::Pending => stream.poll_reset(context).map(|reset| Err(reset.map_or_else(|error| error, h2::Error::from))),
    }
}

/// The value of the header `date` (RFC 9110, 5.6.7). If dates were indexed, they would fill HPACK's table within a minute, and each
/// answer would compare its date with all of them.
fn date() -> HeaderValue {
    thread_local! {
        static LAST: RefCell<Option<(i64, HeaderValue)>> = const { RefCell::new(None) };
    }
    let now = Timestamp::now();
    LAST.with_borrow_mut(|last| {
        last.take_if(|(second, _)| *second != now.as_second());
        let (_, date) = last.get_or_insert_with(|| {
            let text = now.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
            (now.as_second(), never_indexed(HeaderValue::try_from(text).expect("a date is plain text")))
        });
        date.clone()
    })
}

/// The next bytes of a request. The client may send as many more.
fn poll_data(stream: &mut RecvStream, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
    let data = ready!(stream.poll_data(context));
    if let Some(Ok(data)) = &data
        && !data.is_empty()
    {
        // It fails only for more bytes than were received.
        let _ = stream.flow_control().release_capacity(data.len());
    }
    Poll::Ready(data)
}

/// Adds to `received`. Ready with whether that is the whole body, it is small, and no trailers follow.
fn poll_whole(stream: &mut RecvStream, received: &mut Bytes, context: &mut Context<'_>) -> Poll<bool> {
    while received.len() <= SHORT_BYTES {
        match ready!(poll_data(stream, context)) {
            Some(Ok(data)) if data.is_empty() => {}
            Some(Ok(data)) if received.is_empty() => *received = data,
            Some(Ok(data)) => *received = Bytes::from([&received[..], &data[..]].concat()),
            // The stream repeats its error to the next reader.
            Some(Err(_)) => break,
            None => return Poll::Ready(stream.is_end_stream()),
        }
    }
    Poll::Ready(false)
}

struct IncomingBody {
    received: Bytes,
    stream: RecvStream,
    last_heard: Arc<Mutex<Instant>>,
}

impl HttpBody for IncomingBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let this = self.get_mut();
        if !this.received.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.received)))));
        }
        if let Some(data) = ready!(poll_data(&mut this.stream, context)) {
            *this.last_heard.lock() = Instant::now();
            return Poll::Ready(Some(data.map(Frame::data)));
        }
        let trailers = ready!(this.stream.poll_trailers(context));
        Poll::Ready(trailers.map(|trailers| trailers.map(Frame::trailers)).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.received.is_empty() && self.stream.is_end_stream()
    }
}
