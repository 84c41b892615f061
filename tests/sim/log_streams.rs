//! Runs the streams that replicate the Raft log between nodes over the simulated network, with the product's own code
//! at both ends.
//!
//! Each direction keeps its order, and breaks with its first lost message. The other direction goes on until the caller
//! notices, so appends of a broken stream may arrive after those of the next one. Without a stream, an append is a call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::{StreamExt as _, stream};
use quorate_raft::PeerServer;
use quorate_raft::simulation::MessageStream;
use quorate_wire::quorate::peer::{StreamReply, StreamRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::net::{Net, Packet, address_of, short_hash};

/// One message of a stream, in either direction.
pub struct Frame {
    /// The connection, whose answer is its end, and the node that has opened it.
    pub call: u64,
    pub caller: usize,
    /// Whether a frame in this direction was lost.
    pub is_broken: Arc<AtomicBool>,
    /// For the trace.
    pub what: String,
    /// Hands it to the process that it has reached. Returns `false` if that knows no such stream.
    pub arrive: Box<dyn FnOnce(&PeerServer) -> bool + Send>,
}

/// One direction of a stream.
struct Pipe {
    net: Net,
    call: u64,
    caller: usize,
    from: usize,
    to: usize,
    /// When its last frame arrives.
    last: u64,
    is_broken: Arc<AtomicBool>,
}

impl Pipe {
    fn send(&mut self, what: String, bytes: usize, arrive: impl FnOnce(&PeerServer) -> bool + Send + 'static) {
        let is_broken = Arc::clone(&self.is_broken);
        let frame = Frame { call: self.call, caller: self.caller, is_broken, what, arrive: Box::new(arrive) };
        self.last = self.net.send_in_order(self.from, self.to, self.last, bytes, Packet::Frame(frame));
    }

    fn send_into<T: Send + 'static>(
        &mut self,
        what: String,
        bytes: usize,
        receiver: &mpsc::UnboundedSender<T>,
        message: T,
    ) {
        let receiver = receiver.clone();
        self.send(what, bytes, move |_| receiver.send(message).is_ok());
    }
}

/// Opens a stream in the process of `caller`.
pub fn open(net: &Net, caller: usize, callee: usize) -> Arc<MessageStream> {
    let (messages, mut queue) = MessageStream::new(address_of(callee));
    let (call, ended) = net.connect(caller, callee);
    let pipe = |from, to| Pipe { net: net.clone(), call, caller, from, to, last: 0, is_broken: Arc::default() };
    let (mut forth, back) = (pipe(caller, callee), pipe(callee, caller));
    let (request_sink, requests) = mpsc::unbounded_channel();
    let (reply_sink, replies) = mpsc::unbounded_channel();
    let sink = reply_sink.clone();
    forth.send("opens".to_owned(), 0, move |peers| {
        tokio::spawn(serve(peers.clone(), requests, back, sink));
        true
    });

    let answered = Arc::new(AtomicU64::new(0));
    let (counting, noting) = (net.clone(), Arc::clone(&answered));
    let ended = async move {
        let _ = ended.await;
        counting.count("streams of the log broken", 1);
        // Only now: the caller learns nothing from the mere end of the other process.
        drop(reply_sink);
    };
    let replies = UnboundedReceiverStream::new(replies).take_until(ended).inspect(move |reply| {
        noting.fetch_max(reply.as_ref().map_or(0, |reply: &StreamReply| reply.number), Ordering::Relaxed);
    });
    tokio::spawn(messages.receive(replies, CancellationToken::new()));
    tokio::spawn(async move {
        while let Some(request) = queue.next().await {
            let overlaps = request.message.is_some() && request.number > answered.load(Ordering::Relaxed) + 1;
            forth.net.count("appends that overlapped", u64::from(overlaps));
            let content = request.message.as_ref().map(|envelope| short_hash(&envelope.payload));
            let bytes = request.message.as_ref().map_or(0, |envelope| envelope.payload.len());
            forth.send_into(format!("request {} {content:?}", request.number), bytes, &request_sink, Ok(request));
        }
    });
    Arc::new(messages)
}

/// Answers a stream in the process that it has reached.
async fn serve(
    peers: PeerServer,
    requests: mpsc::UnboundedReceiver<Result<StreamRequest, Status>>,
    mut back: Pipe,
    sink: mpsc::UnboundedSender<Result<StreamReply, Status>>,
) {
    let replies = peers.take_stream(UnboundedReceiverStream::new(requests)).await;
    let replies = replies.unwrap_or_else(|refusal| stream::iter([Err(refusal)]).boxed());
    let mut replies = replies.chain(stream::iter([Err(Status::unavailable("the stream has ended"))]));
    while let Some(reply) = replies.next().await {
        let what =
            reply.as_ref().map_or_else(|status| status.message().to_owned(), |reply| format!("reply {}", reply.number));
        back.send_into(what, 0, &sink, reply);
    }
}
