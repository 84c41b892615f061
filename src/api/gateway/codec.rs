//! The tonic codec with which the JSON gateway (the node's HTTP API) calls the gRPC services of this process. The
//! gateway knows most messages only by their descriptors, and the services use generated types.
//!
//! An interrupted or invalid body is an item too: it ends the call as a broken connection would, so that half a request
//! is never taken for a whole one.

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http_body_util::BodyExt as _;
use prost::Message as _;
use prost::bytes::{Buf as _, BufMut as _, Bytes};
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};

use super::body::RequestMessage;
use super::json::ParsedMessage;
use super::typed;
use crate::decompression::HEAD_BYTES;

/// A message of an answer, as the service has encoded it.
#[derive(Debug, Clone)]
pub(super) struct AnswerMessage {
    pub(super) descriptor: MessageDescriptor,
    pub(super) encoded: Bytes,
}

/// Writes any message in the JSON format of one protocol.
pub(super) type WriteJson = fn(&DynamicMessage) -> Result<Vec<u8>, Status>;

impl AnswerMessage {
    /// The JSON that `write`, which is that of the message's protocol, gives for it.
    pub(super) fn into_json(self, write: WriteJson) -> Result<Vec<u8>, Status> {
        if let Some(text) = typed::write(self.descriptor.full_name(), &self.encoded) {
            return Ok(text);
        }
        // Consumes the bytes, so that a large frame is freed before the text is made.
        let message = DynamicMessage::decode(self.descriptor, self.encoded);
        write(&message.map_err(|error| Status::internal(error.to_string()))?)
    }
}

/// Sends any message, and receives messages of one kind.
#[derive(Debug, Clone)]
pub(super) struct DynamicCodec {
    pub(super) answer: MessageDescriptor,
}

impl DynamicCodec {
    /// The messages of an answer. Unlike tonic's decoder, this stream keeps no buffer of the size of the largest message. The stream
    /// needs none: the services of this process put whole messages into each frame, and compress nothing for the JSON gateway.
    pub(super) fn messages(self, body: Body) -> BoxStream<'static, Result<AnswerMessage, Status>> {
        let messages = stream::try_unfold((self, body, Bytes::new()), |(codec, mut body, mut frame)| async move {
            let incomplete = || Status::internal("the answer of a service is incomplete");
            while frame.is_empty() {
                match body.frame().await.ok_or_else(incomplete)??.into_data() {
                    Ok(data) => frame = data,
                    Err(last) => {
                        let status = last.trailers_ref().and_then(Status::from_header_map).ok_or_else(incomplete)?;
                        return if status.code() == Code::Ok { Ok(None) } else { Err(status) };
                    }
                }
            }
            let [_, length @ ..] = *frame.first_chunk::<HEAD_BYTES>().ok_or_else(incomplete)?;
            let end = HEAD_BYTES + u32::from_be_bytes(length) as usize;
            let message = codec.message(frame.slice_ref(frame.get(HEAD_BYTES..end).ok_or_else(incomplete)?));
            // An empty slice does not hold the frame's memory.
            Ok(Some((message, (codec, body, frame.slice(end..)))))
        });
        messages.boxed()
    }

    fn message(&self, encoded: Bytes) -> AnswerMessage {
        AnswerMessage { descriptor: self.answer.clone(), encoded }
    }
}

impl Codec for DynamicCodec {
    type Encode = Result<RequestMessage, Status>;
    type Decode = AnswerMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for DynamicCodec {
    type Item = Result<RequestMessage, Status>;
    type Error = Status;

    fn encode(&mut self, message: Self::Item, bytes: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let request = message?;
        let ParsedMessage { fields, encoded } = &request.message;
        fields.encode(bytes).map_err(|error| Status::internal(error.to_string()))?;
        bytes.put_slice(encoded);
        Ok(())
    }
}

impl Decoder for DynamicCodec {
    type Item = AnswerMessage;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<AnswerMessage>, Status> {
        let length = bytes.remaining();
        Ok(Some(self.message(bytes.copy_to_bytes(length))))
    }
}
