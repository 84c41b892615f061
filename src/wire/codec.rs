//! The codec of all generated clients and servers: that of tonic, with a quicker encoder.
//!
//! prost writes tags and lengths byte by byte, and tonic's buffer makes a call of `memmove` for each. With the many short fields
//! of a list, that costs more than to copy the whole message once.
//!
//! The code for the bytes of each message is compiled here, once. prost's is generic, so every crate that makes or serves a call
//! would compile its own.

use std::any::Any;
use std::marker::PhantomData;

use prost::bytes::{Buf as _, BufMut as _, Bytes};
use prost::{DecodeError, Message};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Response, Status};

/// A request or a response of some call.
pub trait CallMessage: Sized + Send + Sync + 'static {
    fn into_bytes(self) -> Bytes;
    fn from_buffer(buffer: &mut DecodeBuf<'_>) -> Result<Self, DecodeError>;
}

macro_rules! call_message {
    ($message:ty) => {
        impl CallMessage for $message {
            #[inline(never)]
            fn into_bytes(self) -> Bytes {
                Bytes::from(Message::encode_to_vec(&self))
            }

            #[inline(never)]
            fn from_buffer(buffer: &mut DecodeBuf<'_>) -> Result<Self, DecodeError> {
                <Self as Message>::decode(buffer)
            }
        }
    };
}

include!("generated/call_messages.rs");

/// A message that is already encoded.
impl CallMessage for Bytes {
    fn into_bytes(self) -> Bytes {
        self
    }

    fn from_buffer(buffer: &mut DecodeBuf<'_>) -> Result<Self, DecodeError> {
        let length = buffer.remaining();
        Ok(buffer.copy_to_bytes(length))
    }
}

/// Sends `Sent`, and receives `Received`.
pub(crate) struct MessageCodec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> Default for MessageCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: CallMessage, Received: CallMessage> Codec for MessageCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = MessageEncoder<Sent>;
    type Decoder = MessageDecoder<Received>;

    fn encoder(&mut self) -> Self::Encoder {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        MessageDecoder(PhantomData)
    }
}

pub(crate) struct MessageEncoder<Sent>(PhantomData<Sent>);

impl<Sent: CallMessage> Encoder for MessageEncoder<Sent> {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, message: Sent, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message.into_bytes());
        Ok(())
    }
}

pub(crate) struct MessageDecoder<Received>(PhantomData<Received>);

impl<Received: CallMessage> Decoder for MessageDecoder<Received> {
    type Item = Received;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Received>, Status> {
        Received::from_buffer(buffer).map(Some).map_err(undecodable)
    }
}

/// A decoded message of any type.
pub(crate) struct AnyMessage(Box<dyn Any + Send + Sync>);

impl AnyMessage {
    fn decode<M: CallMessage>(buffer: &mut DecodeBuf<'_>) -> Result<Self, DecodeError> {
        Ok(Self(Box::new(M::from_buffer(buffer)?)))
    }

    pub(crate) fn into_message<M: CallMessage>(self) -> M {
        *self.0.downcast::<M>().expect("the codec of a call decodes the type of that call")
    }
}

/// A [`MessageCodec`] whose type does not name its messages, so that all calls share one copy of tonic's generic code.
#[derive(Clone, Copy)]
pub(crate) struct AnyCodec(fn(&mut DecodeBuf<'_>) -> Result<AnyMessage, DecodeError>);

impl<Sent: CallMessage, Received: CallMessage> MessageCodec<Sent, Received> {
    pub(crate) fn erased(&self) -> AnyCodec {
        AnyCodec(AnyMessage::decode::<Received>)
    }

    pub(crate) fn encoded(&self, request: Request<Sent>) -> Request<Bytes> {
        request.map(Sent::into_bytes)
    }

    pub(crate) fn typed(&self, answer: Result<Response<AnyMessage>, Status>) -> Result<Response<Received>, Status> {
        Ok(answer?.map(AnyMessage::into_message::<Received>))
    }
}

impl Codec for AnyCodec {
    type Encode = Bytes;
    type Decode = AnyMessage;
    type Encoder = MessageEncoder<Bytes>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Decoder for AnyCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<AnyMessage>, Status> {
        (self.0)(buffer).map(Some).map_err(undecodable)
    }
}

/// gRPC's code for a message that cannot be decoded is INTERNAL.
fn undecodable(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}
