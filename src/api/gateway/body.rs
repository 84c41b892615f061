//! Reads and parses the request bodies of the JSON gateway (the node's HTTP API): one message, or a sequence of
//! messages.
//!
//! Limits: no message is longer than the gRPC side accepts, each must arrive in time, and all of them together use no
//! more than their share of the memory. Long texts are parsed outside of the network threads.

use std::mem;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use futures::StreamExt as _;
use futures::stream::{self, Stream};
use prost_reflect::MessageDescriptor;
use quorate_core::model::limits;
use quorate_wire::request_messages::too_long;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::json::{self, ParsedMessage};
use super::json_limits;
use crate::quotas::{MemoryBudget, MemoryShare};

/// Time limit for the next piece of a body.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// The length up to which parsing a text is faster than passing it to another thread.
const SHORT_BYTES: usize = 16 << 10;

/// A message of a request, and the memory that it takes.
#[derive(Debug)]
pub(super) struct RequestMessage {
    pub(super) message: ParsedMessage,
    _share: MemoryShare,
}

/// The one message of a request.
pub(super) async fn one(
    message: MessageDescriptor,
    body: Body,
    memory: &MemoryBudget,
) -> Result<RequestMessage, Status> {
    one_as(message, body, memory, json::parse).await
}

/// Like [`one`], but made from the text by `parse`.
pub(super) async fn one_as(
    message: MessageDescriptor,
    body: Body,
    memory: &MemoryBudget,
    parse: impl FnOnce(MessageDescriptor, &[u8], &mut MemoryShare) -> Result<ParsedMessage, Status> + Send + 'static,
) -> Result<RequestMessage, Status> {
    let (received, mut share) = whole(body, memory).await?;
    run_blocking_if_long(received.len(), move || {
        let message = parse(message, &received, &mut share)?;
        Ok(RequestMessage { message, _share: share })
    })
    .await
}

/// The text of a body, and the memory that it takes.
pub(super) async fn whole(body: Body, memory: &MemoryBudget) -> Result<(Vec<u8>, MemoryShare), Status> {
    let mut reading = PartialBody::new(body, memory);
    while reading.receive().await? {}
    Ok((reading.received, reading.share))
}

/// The messages of a request, as they arrive. Line breaks between them are optional.
pub(super) fn many(
    message: MessageDescriptor,
    body: Body,
    memory: &MemoryBudget,
) -> impl Stream<Item = Result<RequestMessage, Status>> + Send + use<> {
    stream::unfold(Some((message, PartialBody::new(body, memory))), async |reading| {
        let (kind, mut reading) = reading?;
        match reading.next(&kind).await {
            Ok(Some(message)) => Some((Ok(message), Some((kind, reading)))),
            Ok(None) => None,
            Err(status) => Some((Err(status), None)),
        }
    })
}

/// Runs `work` on a text of this many `bytes`, outside of the network threads if the text is long.
async fn run_blocking_if_long<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    if bytes <= SHORT_BYTES {
        return work();
    }
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|_| Err(Status::internal("the body of a request was interrupted")))
}

struct PartialBody {
    body: BodyDataStream,
    memory: MemoryBudget,
    /// The memory for the longest text so far.
    share: MemoryShare,
    longest: usize,
    /// The received bytes that are not parsed yet.
    received: Vec<u8>,
    ended: bool,
    /// The number of bytes at which an incomplete message is parsed again, because each attempt begins at its start.
    enough: usize,
    /// The instant by which the current message must be complete.
    message_deadline: Instant,
}

impl PartialBody {
    fn new(body: Body, memory: &MemoryBudget) -> Self {
        Self {
            body: body.into_data_stream(),
            share: memory.share(),
            memory: memory.clone(),
            longest: 0,
            received: Vec::new(),
            ended: false,
            enough: 1,
            message_deadline: Instant::now() + limits::MESSAGE_TIMEOUT,
        }
    }

    /// Receives the next piece. Returns false at the end.
    async fn receive(&mut self) -> Result<bool, Status> {
        let piece = timeout_at(self.message_deadline.min(Instant::now() + PIECE_TIMEOUT), self.body.next())
            .await
            .map_err(|_| Status::deadline_exceeded("the rest of the request did not arrive in time"))?;
        let Some(piece) = piece else {
            self.ended = true;
            return Ok(false);
        };
        let piece = piece.map_err(|error| Status::cancelled(format!("the request was interrupted: {error}")))?;
        let length = self.received.len() + piece.len();
        if length > limits::MESSAGE_BYTES {
            return Err(too_long(limits::MESSAGE_BYTES));
        }
        if length > self.longest {
            // The parsed message has copies of the values.
            self.share.reserve(2 * (length - self.longest))?;
            self.longest = length;
        }
        self.received.extend_from_slice(&piece);
        Ok(true)
    }

    /// The next message, of the type `kind`, once it is complete.
    async fn next(&mut self, kind: &MessageDescriptor) -> Result<Option<RequestMessage>, Status> {
        self.message_deadline = Instant::now() + limits::MESSAGE_TIMEOUT;
        loop {
            if self.ended || self.received.len() >= self.enough {
                match self.next_complete(kind).await? {
                    Some(message) => return Ok(Some(message)),
                    None if self.ended => return Ok(None),
                    None => self.enough = self.received.len() * 2 + 1,
                }
            }
            self.receive().await?;
        }
    }

    /// The first received message, if it is complete.
    async fn next_complete(&mut self, kind: &MessageDescriptor) -> Result<Option<RequestMessage>, Status> {
        let message = kind.clone();
        let share = self.memory.share_beside(&self.share);
        let ended = self.ended;
        let mut received = mem::take(&mut self.received);
        let work = move || first(message, &mut received, ended, share).map(|found| (found, received));
        let (found, received) = run_blocking_if_long(self.longest, work).await?;
        self.received = received;
        if found.is_some() {
            self.enough = 1;
        }
        Ok(found)
    }
}

/// Removes the first message from `received`, if it is complete.
fn first(
    message: MessageDescriptor,
    received: &mut Vec<u8>,
    ended: bool,
    mut share: MemoryShare,
) -> Result<Option<RequestMessage>, Status> {
    if received.trim_ascii().is_empty() {
        received.clear();
        return Ok(None);
    }
    if !ended && json::BYTE_ORDER_MARK.starts_with(received) {
        return Ok(None);
    }
    let skipped = received.len() - json::readable(received)?.len();
    received.drain(..skipped);
    let mut texts = serde_json::Deserializer::from_slice(received).into_iter::<&RawValue>();
    match texts.next() {
        Some(Ok(text)) => {
            let message = json::parse(message, text.get().as_bytes(), &mut share)?;
            let used = texts.byte_offset();
            received.drain(..used);
            Ok(Some(RequestMessage { message, _share: share }))
        }
        Some(Err(error)) if error.is_eof() && !ended => Ok(None),
        Some(Err(error)) => Err(json_limits::not_json(&error)),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tonic::Code;

    use super::*;

    fn body(text: &str, piece: usize) -> Body {
        let pieces: Vec<Result<Vec<u8>, Infallible>> = text.as_bytes().chunks(piece).map(|p| Ok(p.to_vec())).collect();
        Body::from_stream(stream::iter(pieces))
    }

    async fn names(text: &str, piece: usize) -> Vec<Result<String, Code>> {
        let message = quorate_convert::descriptors().get_message_by_name("authzed.api.v1.ZedToken").expect("it exists");
        let name = |query: RequestMessage| {
            query.message.fields.get_field_by_name("token").and_then(|f| f.as_str().map(str::to_owned)).expect("a text")
        };
        let messages: Vec<_> = many(message, body(text, piece), &MemoryBudget::default()).collect().await;
        messages.into_iter().map(|message| message.map(name).map_err(|status| status.code())).collect()
    }

    #[tokio::test]
    async fn messages_are_found_however_they_arrive() {
        let named =
            |names: &[&str]| -> Vec<Result<String, Code>> { names.iter().map(|n| Ok((*n).to_owned())).collect() };
        let mut broken = named(&["a"]);
        broken.push(Err(Code::InvalidArgument));
        let cases = [
            ("", named(&[])),
            (" \n ", named(&[])),
            (r#"{"token":"a"}"#, named(&["a"])),
            ("{\"token\":\"a\"}\n{\"token\":\"b}{\"}\n", named(&["a", "b}{"])),
            ("\u{feff}{\"token\":\"a\"}", named(&["a"])),
            (r#"{"token":"a"}{} {"token":"c"}"#, named(&["a", "", "c"])),
            (r#"{"token":"a"}{"token":"#, broken.clone()),
            (r#"{"token":"a"} nonsense {"token":"c"}"#, broken.clone()),
            (r#"{"token":"a"}{"tokens":"b"}{"token":"c"}"#, broken),
        ];
        for (text, expected) in cases {
            for piece in [1, 3, 1000] {
                assert_eq!(names(text, piece).await, expected, "{text} in pieces of {piece}");
            }
        }
    }

    #[tokio::test]
    async fn a_message_is_bounded_and_a_stream_is_not() {
        let long = format!(r#"{{"token":"{}"}}"#, "x".repeat(limits::MESSAGE_BYTES));
        assert_eq!(names(&long, 1 << 16).await, [Err(Code::OutOfRange)]);
        let message = quorate_convert::descriptors().get_message_by_name("authzed.api.v1.ZedToken").expect("it exists");
        assert_eq!(
            one(message, body(&long, 1 << 16), &MemoryBudget::default()).await.expect_err("too long").code(),
            Code::OutOfRange
        );
        let half = format!(r#"{{"token":"{}"}}"#, "x".repeat(limits::MESSAGE_BYTES / 2));
        let many = names(&half.repeat(3), 1 << 20).await;
        assert!(many.len() == 3 && many.iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn bodies_share_a_memory_limit_and_release_their_memory() {
        let message = quorate_convert::descriptors().get_message_by_name("authzed.api.v1.ZedToken").expect("it exists");
        let memory = MemoryBudget::new(1 << 20);
        let text = format!(r#"{{"token":"{}"}}"#, "x".repeat(200 << 10));
        let held = [
            one(message.clone(), body(&text, 1 << 14), &memory).await.expect("room for it"),
            one(message.clone(), body(&text, 1 << 14), &memory).await.expect("room for it"),
        ];
        let refused = one(message.clone(), body(&text, 1 << 14), &memory).await.expect_err("no room");
        assert_eq!(refused.code(), Code::ResourceExhausted);
        drop(held);
        // Only one message of a stream is in memory at a time.
        let all: Vec<_> = many(message, body(&text.repeat(10), 1 << 14), &memory).map(|q| q.map(drop)).collect().await;
        assert!(all.len() == 10 && all.iter().all(Result::is_ok), "{all:?}");
    }
}
