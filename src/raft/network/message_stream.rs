//! Multiplexes the messages between two nodes over one long-lived stream. As a unary call, each message costs three
//! packets: its headers, its data, and the end of the call. On a stream it costs one. Both the sending and the answering side
//! are here.
//!
//! Requests are numbered, and replies come in any order. The first half of this file sends requests, the second answers
//! them; neither half depends on gRPC.
//!
//! Invariants:
//! - The other node begins requests in the order of their numbers. So a request that was not handed to the connection, or
//!   has a higher number than the last one that a stopping node has begun, certainly did nothing. Any other request without
//!   a reply may still take effect.
//! - A caller that gives up ends the work for it on the other node.
//! - At most [`REQUESTS_IN_FLIGHT`] requests wait for a reply, which also bounds the queue of those to be sent.

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::future::{AbortHandle, Abortable, BoxFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use quorate_wire::quorate::peer::stream_reply::Content;
use quorate_wire::quorate::peer::{Envelope, Reply, StreamFailure, StreamReply, StreamRequest};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Code, Status};

use super::transport::{CallError, OrderedStream};

/// The maximum number of requests on a stream that wait for their replies. A node refuses more.
pub(super) const REQUESTS_IN_FLIGHT: usize = 1_024;

/// The sending side of a stream. The stream ends once this is dropped and all requests have their replies.
pub struct MessageStream(Arc<Requests>);

struct Requests {
    /// The address of the other node, for errors.
    address: String,
    state: Mutex<RequestState>,
}

#[derive(Default)]
struct RequestState {
    /// The number of the last request.
    last: u64,
    /// The number of the last request that was handed to the connection.
    handed_over: u64,
    /// What the connection takes next.
    queue: VecDeque<StreamRequest>,
    pending: BTreeMap<u64, ReplySender>,
    /// Whether the stream takes no further requests.
    is_closed: bool,
    /// Wakes the connection when it can take something.
    connection: Option<Waker>,
}

type ReplySender = oneshot::Sender<Result<Reply, CallError>>;

impl MessageStream {
    /// Creates a stream to the node at `address`. The connection takes its requests from the second value.
    pub fn new(address: String) -> (Self, RequestQueue) {
        let requests = Arc::new(Requests { address, state: Mutex::default() });
        (Self(Arc::clone(&requests)), RequestQueue(requests))
    }

    /// Sends `message`. Returns it if the stream takes no requests at the moment.
    pub(super) fn send(&self, message: Envelope) -> Result<PendingReply, Box<Envelope>> {
        let (sender, reply) = oneshot::channel();
        let mut state = self.0.state.lock();
        if state.is_closed || state.pending.len() >= REQUESTS_IN_FLIGHT {
            return Err(Box::new(message));
        }
        state.last += 1;
        let number = state.last;
        state.pending.insert(number, sender);
        state.queue.push_back(StreamRequest { number, message: Some(message) });
        let connection = state.connection.take();
        drop(state);
        connection.into_iter().for_each(Waker::wake);
        Ok(PendingReply { number, reply, requests: Arc::clone(&self.0) })
    }

    /// Whether the stream has ended, or will end without taking further requests.
    pub fn is_closed(&self) -> bool {
        self.0.state.lock().is_closed
    }

    /// Hands `replies` to those who wait for them, until the stream ends or `abandoned` is cancelled.
    pub fn receive<S>(&self, replies: S, abandoned: CancellationToken) -> impl Future<Output = ()> + Send + use<S>
    where
        S: Stream<Item = Result<StreamReply, Status>> + Send,
    {
        let receiver = Receiver(Arc::clone(&self.0));
        async move {
            let mut replies = pin!(replies);
            let mut abandoned = pin!(abandoned.cancelled());
            let reason = loop {
                tokio::select! {
                    biased;
                    reply = replies.next() => match reply {
                        Some(Ok(reply)) => receiver.0.answer(reply),
                        Some(Err(status)) => break status.message().to_owned(),
                        None => break "the other node has ended the stream".to_owned(),
                    },
                    () = &mut abandoned => break "the connection was interrupted".to_owned(),
                }
            };
            receiver.0.end(&reason);
        }
    }
}

impl OrderedStream for MessageStream {
    fn id(&self) -> usize {
        // Each pending reply keeps this address in use.
        Arc::as_ptr(&self.0).addr()
    }

    fn address(&self) -> &str {
        &self.0.address
    }

    fn enqueue(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, CallError>> {
        match self.send(envelope) {
            Ok(pending) => pending.boxed(),
            Err(_) => std::future::ready(Err(self.0.not_sent("its stream takes no further message"))).boxed(),
        }
    }
}

impl Drop for MessageStream {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Ends the stream if the task that receives its replies ends early, which happens when the node stops.
struct Receiver(Arc<Requests>);

impl Drop for Receiver {
    fn drop(&mut self) {
        self.0.end("this node is stopping");
    }
}

impl Requests {
    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let connection = state.connection.take();
        drop(state);
        connection.into_iter().for_each(Waker::wake);
    }

    fn answer(&self, StreamReply { number, content, .. }: StreamReply) {
        let outcome = match content {
            Some(Content::Reply(reply)) => Ok(reply),
            Some(Content::Failure(failure)) => {
                let status = Status::with_details(Code::from(failure.code), failure.reason, failure.details.into());
                Err(CallError::from_status(self.address.clone(), &status))
            }
            Some(Content::Stopping(_)) => return self.stop_after(number),
            None => Err(self.lost("its reply cannot be read")),
        };
        let mut state = self.state.lock();
        let caller = state.pending.remove(&number);
        // The connection takes the end of a closed stream once nothing is pending.
        let connection = if state.is_closed && state.pending.is_empty() { state.connection.take() } else { None };
        drop(state);
        connection.into_iter().for_each(Waker::wake);
        // If there is no caller, the caller has just given up.
        if let Some(caller) = caller {
            let _ = caller.send(outcome);
        }
    }

    /// The other node is stopping, and has begun no request after `last`.
    fn stop_after(&self, last: u64) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let ignored = state.pending.split_off(&last.saturating_add(1));
        state.queue.retain(|request| request.message.is_none());
        drop(state);
        self.close();
        for caller in ignored.into_values() {
            let _ = caller.send(Err(self.not_sent("it is stopping")));
        }
    }

    /// The stream has ended, and there will be no further reply.
    fn end(&self, reason: &str) {
        let mut state = self.state.lock();
        state.queue.clear();
        let pending = std::mem::take(&mut state.pending);
        let handed_over = state.handed_over;
        drop(state);
        self.close();
        for (number, caller) in pending {
            let error = if number > handed_over { self.not_sent(reason) } else { self.lost(reason) };
            let _ = caller.send(Err(error));
        }
    }

    fn not_sent(&self, reason: &str) -> CallError {
        CallError::NotSent { address: self.address.clone(), reason: reason.to_owned() }
    }

    fn lost(&self, reason: &str) -> CallError {
        CallError::Lost { address: self.address.clone(), reason: reason.to_owned() }
    }

    /// Nobody waits for the reply to `number` any more.
    fn cancel(&self, number: u64) {
        let mut state = self.state.lock();
        if state.pending.remove(&number).is_none() {
            return; // It has been answered.
        }
        if number > state.handed_over {
            state.queue.retain(|request| request.number != number);
        } else {
            state.queue.push_back(StreamRequest { number, message: None });
        }
        let connection = state.connection.take();
        drop(state);
        connection.into_iter().for_each(Waker::wake);
    }
}

/// The requests of a stream, in the order in which the connection takes them.
pub struct RequestQueue(Arc<Requests>);

impl Stream for RequestQueue {
    type Item = StreamRequest;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<StreamRequest>> {
        let mut state = self.0.state.lock();
        if let Some(request) = state.queue.pop_front() {
            if request.message.is_some() {
                state.handed_over = request.number;
            }
            return Poll::Ready(Some(request));
        }
        // While replies are due, their callers may still give up.
        if state.is_closed && state.pending.is_empty() {
            return Poll::Ready(None);
        }
        state.connection = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for RequestQueue {
    /// The connection takes nothing more.
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The reply to one request. Dropping it ends the work for the request.
pub(super) struct PendingReply {
    number: u64,
    reply: oneshot::Receiver<Result<Reply, CallError>>,
    requests: Arc<Requests>,
}

impl Future for PendingReply {
    type Output = Result<Reply, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = std::task::ready!(self.reply.poll_unpin(context));
        Poll::Ready(outcome.unwrap_or_else(|_| Err(self.requests.lost("this node is stopping"))))
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        self.requests.cancel(self.number);
    }
}

// The other side of a stream: begins the work for each request, and sends the replies as they come.

/// Answers `first`, and then what comes from `requests`, each by `answer`, which is called in their order. Once `stop` is
/// cancelled, no further request is begun, and the stream ends with the last reply.
pub(super) fn replies<S, A>(
    first: StreamRequest,
    requests: S,
    stop: CancellationToken,
    answer: A,
) -> Result<impl Stream<Item = Result<StreamReply, Status>> + Send, Status>
where
    S: Stream<Item = Result<StreamRequest, Status>> + Send + Unpin,
    A: FnMut(Envelope) -> BoxFuture<'static, Result<Reply, Status>> + Send,
{
    let mut serving = Serving {
        requests: Some(requests),
        stop: Box::pin(stop.cancelled_owned()),
        is_stopping: false,
        answer,
        last: 0,
        work: FuturesUnordered::new(),
        aborts: BTreeMap::new(),
    };
    serving.begin(first)?;
    Ok(stream::unfold(serving, async |mut serving| Some((serving.next().await?, serving))))
}

struct Serving<S, A> {
    /// `None` once the other node sends nothing more.
    requests: Option<S>,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
    is_stopping: bool,
    answer: A,
    /// The number of the last request that was begun.
    last: u64,
    work: FuturesUnordered<Abortable<BoxFuture<'static, StreamReply>>>,
    /// By the numbers of the requests in `work`.
    aborts: BTreeMap<u64, AbortHandle>,
}

impl<S, A> Serving<S, A>
where
    S: Stream<Item = Result<StreamRequest, Status>> + Unpin,
    A: FnMut(Envelope) -> BoxFuture<'static, Result<Reply, Status>>,
{
    /// The next message to the other node; `None` after the last one.
    async fn next(&mut self) -> Option<Result<StreamReply, Status>> {
        loop {
            if self.work.is_empty() && (self.is_stopping || self.requests.is_none()) {
                return None;
            }
            let requests = &mut self.requests;
            let request = async {
                match requests {
                    Some(requests) => requests.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                // An error means that the caller has given up.
                Some(done) = self.work.next() => if let Ok(reply) = done {
                    self.aborts.remove(&reply.number);
                    return Some(Ok(reply));
                },
                () = &mut self.stop, if !self.is_stopping => {
                    self.is_stopping = true;
                    let content = Some(Content::Stopping(true));
                    return Some(Ok(StreamReply { number: self.last, content, ..StreamReply::default() }));
                }
                request = request => match request.map(|request| request.and_then(|request| self.begin(request))) {
                    Some(Ok(None)) => {}
                    Some(Ok(Some(refusal))) => return Some(Ok(refusal)),
                    Some(Err(status)) => {
                        // Nobody is left who could read the other replies.
                        (self.requests, self.work) = (None, FuturesUnordered::new());
                        return Some(Err(status));
                    }
                    None => self.requests = None,
                }
            }
        }
    }

    /// Begins the work for `request`, or ends that work if the caller has given up. Returns the reply if the request is
    /// refused.
    fn begin(&mut self, StreamRequest { number, message }: StreamRequest) -> Result<Option<StreamReply>, Status> {
        let Some(message) = message else {
            self.aborts.remove(&number).inspect(AbortHandle::abort);
            return Ok(None);
        };
        if self.is_stopping {
            return Ok(None); // The other node knows the last request that counts.
        }
        if number <= self.last {
            return Err(Status::invalid_argument(format!("request {number} follows request {}", self.last)));
        }
        self.last = number;
        if self.aborts.len() >= REQUESTS_IN_FLIGHT {
            let busy = format!("{REQUESTS_IN_FLIGHT} earlier requests on this stream have no reply yet");
            return Ok(Some(reply(number, Err(Status::failed_precondition(busy)))));
        }
        let (abort, registration) = AbortHandle::new_pair();
        let work = (self.answer)(message).map(move |outcome| reply(number, outcome)).boxed();
        self.work.push(Abortable::new(work, registration));
        self.aborts.insert(number, abort);
        Ok(None)
    }
}

fn reply(number: u64, outcome: Result<Reply, Status>) -> StreamReply {
    let content = match outcome {
        Ok(reply) => Content::Reply(reply),
        Err(status) => Content::Failure(StreamFailure {
            code: status.code() as i32,
            reason: status.message().to_owned(),
            details: status.details().to_vec(),
        }),
    };
    StreamReply { number, content: Some(content), ..StreamReply::default() }
}

#[cfg(test)]
mod tests;
