//! The first stage of the codec of nodes and edges: passes the messages of a request on to the decoder whole and decompressed,
//! each once there is memory to decode it. tonic's decoders cannot wait, so this stage is a body.
//!
//! A half-read message never waits for memory: two could wait for each other forever. A complete one waits to be decoded.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::body::Frame;
use prost::bytes::{Bytes, BytesMut};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Uri;
use tonic::codegen::{Body as HttpBody, BoxFuture};

use crate::request_size::RequestType;

/// The size of the head of each message: whether it is compressed (u8), and its length (u32, big-endian).
pub const HEAD_BYTES: usize = 5;
pub const UNCOMPRESSED: u8 = 0;
const COMPRESSED: u8 = 1;
/// A message or a JSON body of up to this length is not counted: whatever it holds, that takes little memory.
pub const UNCOUNTED_BYTES: usize = 1 << 10;
/// A request that takes no more than this when it is decoded claims no memory, and so never waits for any.
const UNCLAIMED_BYTES: usize = 192 << 10;

/// One request's part of the memory of a node or an edge.
pub trait RequestMemory: Send + Unpin + 'static {
    /// The most memory that a decoded message may take.
    fn limit(&self) -> usize;

    /// Notes that the request holds this many bytes that are not decoded. Fails at once if there is no room for them.
    fn hold(&self, bytes: usize) -> Result<(), Status>;

    /// Waits for this much memory, which the request keeps until its answer begins.
    fn reserve(&self, bytes: usize) -> BoxFuture<(), Status>;

    /// Gives back what was reserved: a message of a stream has been used.
    fn release(&self);
}

/// What a request must claim if it takes `bytes` when it is decoded; `None` for nothing. Refuses what can never fit.
pub fn claim_for(bytes: usize, limit: usize) -> Result<Option<usize>, Status> {
    if bytes > limit { Err(never_fits(limit)) } else { Ok((bytes > UNCLAIMED_BYTES).then_some(bytes)) }
}

/// The status of a request that alone needs more than `limit`. Clients do not retry OUT_OF_RANGE, nor HTTP's 400 for it.
pub fn never_fits(limit: usize) -> Status {
    Status::out_of_range(format!(
        "this request has too many items, objects or values: decoded, it would exceed the limit of {} MiB of memory for one \
         request; split it, or omit values that no caveat uses",
        limit >> 20
    ))
}

/// The status of a message that is longer than `max_bytes`.
pub fn too_long(max_bytes: usize) -> Status {
    Status::out_of_range(format!("a message of this request is longer than the limit of {max_bytes} bytes; split it"))
}

/// Decompresses a message, if its content has at most this many bytes.
pub type Decompress = fn(&[u8], usize) -> Result<Vec<u8>, Status>;

/// The body of a gRPC request, with one whole message in each frame.
pub struct RequestMessages<M> {
    body: Body,
    method: Uri,
    max_bytes: usize,
    decompress: Option<Decompress>,
    memory: Option<M>,
    /// The received bytes that are not passed on yet.
    received: BytesMut,
    /// A message that waits for its memory.
    waiting: Option<(Bytes, BoxFuture<(), Status>)>,
    /// Whether the last message was one of a stream, and has reserved memory.
    releases: bool,
}

impl<M: RequestMemory> RequestMessages<M> {
    /// Reads a call of `method`, whose messages have at most `max_bytes`. Without `memory`, they are not counted.
    pub fn new(body: Body, method: Uri, max_bytes: usize, decompress: Option<Decompress>, memory: Option<M>) -> Self {
        Self { body, method, max_bytes, decompress, memory, received: BytesMut::new(), waiting: None, releases: false }
    }

    fn hold(&self, bytes: usize) -> Result<(), Status> {
        self.memory.as_ref().map_or(Ok(()), |memory| memory.hold(bytes))
    }

    /// The length of the first message in `bytes` with its head, once the head is there.
    fn first_length(&self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&[_, length @ ..]) = bytes.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        if length > self.max_bytes { Err(too_long(self.max_bytes)) } else { Ok(Some(HEAD_BYTES + length)) }
    }

    /// Removes the next message, once it is complete.
    fn next_received(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(match self.first_length(&self.received)? {
            // Also gives up the buffer, which may be large.
            Some(length) if length == self.received.len() => Some(std::mem::take(&mut self.received).freeze()),
            Some(length) if length < self.received.len() => Some(self.received.split_to(length).freeze()),
            Some(_) | None => None,
        })
    }

    /// Decompresses and counts a message. Returns it, unless it must wait.
    fn admit(&mut self, mut whole: Bytes) -> Result<Option<Bytes>, Status> {
        if let (COMPRESSED, Some(decompress)) = (whole[0], self.decompress) {
            let message = decompress(&whole[HEAD_BYTES..], self.max_bytes)?;
            let length = u32::try_from(message.len()).expect("no longer than a message may be");
            whole = [&[UNCOMPRESSED][..], &length.to_be_bytes()[..], &message[..]].concat().into();
        }
        // tonic refuses a message that is still compressed.
        let is_counted = whole.len() > UNCOUNTED_BYTES && whole[0] == UNCOMPRESSED;
        let Some(memory) = self.memory.as_ref().filter(|_| is_counted) else { return Ok(Some(whole)) };
        let request = RequestType::at(self.method.path());
        let claim = claim_for(request.decoded_bytes(&whole[HEAD_BYTES..], memory.limit())?, memory.limit())?;
        memory.hold(whole.len() + self.received.len())?;
        let Some(bytes) = claim else { return Ok(Some(whole)) };
        // Only a malformed call has a second message without being a stream, but two claims must not wait for each other.
        memory.release();
        self.waiting = Some((whole, memory.reserve(bytes)));
        self.releases = request.is_stream;
        Ok(None)
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Status>> {
        loop {
            if let Some((_, room)) = &mut self.waiting {
                let reserved = ready!(room.as_mut().poll(context));
                let message = self.waiting.take().map(|(message, _)| Frame::data(message));
                return Poll::Ready(reserved.map(|()| message));
            }
            // The service asks for the next message of a stream when it has used the last.
            if let (true, Some(memory)) = (std::mem::take(&mut self.releases), &self.memory) {
                memory.release();
            }
            let whole = match self.next_received()? {
                Some(whole) => whole,
                None => match ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?.map(Frame::into_data) {
                    // Most messages are one frame, and are not copied.
                    Some(Ok(data)) if self.received.is_empty() && self.first_length(&data)? == Some(data.len()) => data,
                    Some(Ok(data)) => {
                        self.hold(self.received.len() + data.len())?;
                        self.received.extend_from_slice(&data);
                        continue;
                    }
                    Some(Err(_)) | None if !self.received.is_empty() => {
                        return Poll::Ready(Err(Status::internal("the request ends in the middle of a message")));
                    }
                    Some(Err(trailers)) => return Poll::Ready(Ok(Some(trailers))),
                    None => return Poll::Ready(Ok(None)),
                },
            };
            if let Some(message) = self.admit(whole)? {
                return Poll::Ready(Ok(Some(Frame::data(message))));
            }
        }
    }
}

impl<M: RequestMemory> HttpBody for RequestMessages<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = ready!(this.poll_message(context));
        if frame.is_err() {
            (this.body, this.received) = (Body::empty(), BytesMut::new());
        }
        Poll::Ready(frame.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.received.is_empty() && self.body.is_end_stream()
    }
}
