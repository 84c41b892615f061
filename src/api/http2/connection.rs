//! The task of one connection: accepts calls, runs the short ones, decides when to send, pings the client, and ends the connection.
//!
//! Invariant: when the task rests, the socket's buffer is empty, or the task will be woken to send it.

use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::future::{BoxFuture, CatchUnwind};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream};
use http::Request;
use hyper::body::Bytes;
use parking_lot::Mutex;
use quorate_core::model::limits;
use quorate_io::http2_limits;
use quorate_runtime::log_debug;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::backlog::Backlog;
use super::call::{Call, Place, SHORT_TIME, Shared};
use super::socket::BufferedSocket;
use super::wakeups::Wakeups;
use super::{CallClass, Handler};
use crate::connection_age::ConnectionAge;
use crate::deadline::{Arrival, client_timeout};

/// The interval of pings on an idle connection, and the time limit for the reply, after which it is closed.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a retired connection waits for its client to close, and how long for a silent client while the node stops.
const LINGER_TIME: Duration = Duration::from_secs(120);
const LAST_SILENCE: Duration = Duration::from_secs(2);
/// After so many rounds without rest, a connection lets other tasks run.
const MAX_ROUNDS: usize = 4;
/// The most calls on the connection's task, which bounds the work of a round. Further short calls get tasks, and so other CPUs.
pub(super) const MAX_SHORT_CALLS: usize = 64;

enum Event {
    /// The connection has aged out, its certificate no longer verifies, or the node stops. Running calls go on.
    Retired,
    /// The client has not answered a ping.
    Unresponsive,
    /// The tasks that were ready have run.
    OthersRan,
    /// [`SHORT_TIME`] has passed since a short call was left open.
    ShortTimeOver,
}

/// When the socket's buffer is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sending {
    Undecided,
    AfterOthers,
    Now,
}

struct Connection<T, H> {
    h2: h2::server::Connection<BufferedSocket<T>, Bytes>,
    socket: BufferedSocket<T>,
    sending: Sending,
    shared: Arc<Shared<H>>,
    /// Each has its own waker, so a round does not pay for those that have not happened.
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// The calls on this task. A panic in one must not end the others.
    short_calls: FuturesUnordered<CatchUnwind<AssertUnwindSafe<BoxFuture<'static, ()>>>>,
    expects_short_time: bool,
    has_large_window: bool,
    is_retired: bool,
}

pub(super) async fn serve<T, H>(
    socket: T,
    handler: H,
    backlog: Arc<Backlog<H>>,
    age: ConnectionAge,
    distrusted: CancellationToken,
    shutdown: CancellationToken,
) where
    T: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
{
    let (socket, for_h2) = BufferedSocket::pair(socket);
    let handshake = h2::server::Builder::new()
        .initial_window_size(http2_limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(http2_limits::INITIAL_WINDOW_BYTES)
        .max_send_buffer_size(http2_limits::SEND_BUFFER_BYTES)
        .max_concurrent_streams(http2_limits::STREAMS)
        .max_header_list_size(limits::REQUEST_HEADER_BYTES as u32)
        .max_pending_accept_reset_streams(http2_limits::PENDING_RESETS)
        .max_local_error_reset_streams(Some(http2_limits::ERROR_RESETS))
        .max_concurrent_reset_streams(http2_limits::REMEMBERED_RESETS)
        .reset_stream_duration(http2_limits::RESET_MEMORY)
        .handshake::<_, Bytes>(for_h2);
    let shaken = tokio::select! {
        biased;
        shaken = handshake => shaken,
        () = shutdown.cancelled() => return,
    };
    let mut h2 = match shaken {
        Ok(h2) => h2,
        Err(error) => return log_debug!(%error, "a connection did not begin with HTTP/2"),
    };
    socket.ignore_flushes();
    let shared = Arc::new(Shared::new(handler, backlog));
    let pings = h2.ping_pong().expect("nobody else has taken the pings");
    let events = FuturesUnordered::new();
    events.push(keep_alive(pings, Arc::clone(&shared.last_heard)).boxed());
    events.push(shutdown.clone().cancelled_owned().map(|()| Event::Retired).boxed());
    events.push(distrusted.cancelled_owned().map(|()| Event::Retired).boxed());
    events.push(age.aged_out().map(|()| Event::Retired).boxed());
    let mut connection = Connection {
        h2,
        socket,
        sending: Sending::Undecided,
        shared,
        events,
        short_calls: FuturesUnordered::new(),
        expects_short_time: false,
        has_large_window: false,
        is_retired: false,
    };
    let wakeups = Arc::new(Wakeups::default());
    let waker = Waker::from(Arc::clone(&wakeups));
    let served = poll_fn(|task| connection.poll(task, &wakeups, &mut Context::from_waker(&waker))).await;
    match served {
        Err(error) => log_debug!(%error, "a connection was interrupted"),
        Ok(()) if connection.is_retired => _ = timeout(LINGER_TIME, linger(connection.into_socket(), &shutdown)).await,
        Ok(()) => {}
    }
}

/// Reads until the client closes. The kernel may still have the end of an answer: if the socket were closed now, the client's next
/// frame would cause a reset, which discards that end.
async fn linger(mut socket: impl AsyncRead + Unpin, shutdown: &CancellationToken) {
    let mut ignored = vec![0; 1 << 10];
    loop {
        tokio::select! {
            read = socket.read(&mut ignored) => if !matches!(read, Ok(1..)) { return },
            () = shutdown.cancelled().then(|()| sleep(LAST_SILENCE)) => return,
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin, H: Handler> Connection<T, H> {
    fn into_socket(self) -> BufferedSocket<T> {
        self.socket
    }

    /// Ready when the connection has ended. `context` wakes `task` through `wakeups`.
    fn poll(&mut self, task: &mut Context<'_>, wakeups: &Wakeups, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        for round in 1..=MAX_ROUNDS {
            wakeups.begin_round();
            if let Poll::Ready(ended) = self.poll_round(context) {
                return Poll::Ready(ended.map_err(io::Error::other));
            }
            // The next round may have more to send.
            if wakeups.is_woken() && round < MAX_ROUNDS {
                continue;
            }
            if let Poll::Ready(Err(error)) = self.poll_send(context) {
                return Poll::Ready(Err(error));
            }
            if wakeups.rest(task.waker()) {
                return Poll::Pending;
            }
        }
        // The first poll has the runtime wake this task once the others have run, also if the future is gone by then.
        pin!(yield_now()).poll(task).map(Ok)
    }

    fn poll_round(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        while let Poll::Ready(Some(event)) = self.events.poll_next_unpin(context) {
            match event {
                Event::Retired => {
                    self.is_retired = true;
                    self.h2.graceful_shutdown();
                }
                Event::Unresponsive => {
                    self.is_retired = false;
                    self.h2.abrupt_shutdown(Reason::NO_ERROR);
                }
                Event::OthersRan => self.sending = Sending::Now,
                Event::ShortTimeOver => self.move_calls_to_tasks(),
            }
        }
        if !self.has_large_window && self.shared.handler.is_authenticated() {
            self.has_large_window = true;
            self.h2.set_target_window_size(http2_limits::AUTHENTICATED_WINDOW_BYTES);
        }
        let mut now = None;
        while let Poll::Ready(accepted) = self.h2.poll_accept(context) {
            match accepted {
                Some(Ok((request, respond))) => self.begin(request, respond, *now.get_or_insert_with(Instant::now)),
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => return Poll::Ready(Ok(())),
            }
        }
        if let Some(now) = now {
            *self.shared.last_heard.lock() = now;
        }
        // All that are ready run before the next round queues their frames, so nothing is gained by waiting for others.
        while let Poll::Ready(Some(_)) = self.short_calls.poll_next_unpin(context) {
            self.sending = Sending::Now;
        }
        if !self.short_calls.is_empty() && !self.expects_short_time {
            self.expects_short_time = true;
            self.expect(sleep(SHORT_TIME).map(|()| Event::ShortTimeOver).boxed(), context);
        }
        Poll::Pending
    }

    fn begin(&mut self, mut request: Request<RecvStream>, respond: SendResponse<Bytes>, arrived: Instant) {
        let timeout = client_timeout(request.headers());
        request.extensions_mut().insert(Arrival(arrived.into_std()));
        let class = self.shared.handler.classify(&request, timeout);
        let mut call =
            Call { shared: Arc::clone(&self.shared), respond, arrived, timeout, class, place: Place::OwnTask };
        match class {
            CallClass::Short if self.short_calls.len() < MAX_SHORT_CALLS => {
                call.place = Place::Connection { moves: self.shared.moves.load(Ordering::Relaxed) };
                self.short_calls.push(AssertUnwindSafe(call.answer_in_turn(request).boxed()).catch_unwind());
            }
            CallClass::Short | CallClass::Queueable => self.shared.spawn(call.answer_in_turn(request).boxed()),
            CallClass::Other => call.spawn(request, Bytes::new()),
        }
    }

    fn move_calls_to_tasks(&mut self) {
        self.expects_short_time = false;
        self.shared.moves.fetch_add(1, Ordering::Relaxed);
        for call in std::mem::take(&mut self.short_calls) {
            self.shared.spawn(call.map(drop).boxed());
        }
    }

    /// A task that has an answer wakes the connection, which the runtime then runs before all other tasks. So each answer would
    /// get a write of its own. While other calls are open, the tasks that are ready run first, as in gRPC for Go. A client that
    /// makes one call at a time is answered at once.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.sending != Sending::Now && self.shared.has_tasks() {
            if self.sending == Sending::Undecided && self.socket.has_unsent() {
                self.sending = Sending::AfterOthers;
                self.expect(yield_now().map(|()| Event::OthersRan).boxed(), context);
            }
            return Poll::Pending;
        }
        self.sending = Sending::Now;
        ready!(self.socket.poll_send(context))?;
        self.sending = Sending::Undecided;
        Poll::Ready(Ok(()))
    }

    fn expect(&mut self, event: BoxFuture<'static, Event>, context: &Context<'_>) {
        self.events.push(event);
        // Only a poll starts the wait for the event.
        context.waker().wake_by_ref();
    }
}

/// Pings the client whenever it has sent no part of a request for a while.
async fn keep_alive(mut pings: PingPong, last_heard: Arc<Mutex<Instant>>) -> Event {
    loop {
        let due = *last_heard.lock() + KEEPALIVE_INTERVAL;
        if Instant::now() < due {
            sleep_until(due).await;
        } else if matches!(timeout(KEEPALIVE_TIMEOUT, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            *last_heard.lock() = Instant::now();
        } else {
            return Event::Unresponsive;
        }
    }
}
