//! The codec of all generated clients and servers: that of tonic, with a quicker encoder.
//!
//! prost writes tags and lengths byte by byte, and tonic's buffer makes a call of `memmove` for each. With the many short fields
//! of a list, that costs more than to copy the whole message once.

use std::marker::PhantomData;

use prost::Message;
use prost::bytes::BufMut as _;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Sends `Sent`, and receives `Received`.
pub(crate) struct MessageCodec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> Default for MessageCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: Message + 'static, Received: Message + Default + 'static> Codec for MessageCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = MessageEncoder<Sent>;
    type Decoder = ProstDecoder<Received>;

    fn encoder(&mut self) -> Self::Encoder {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::default())
    }
}

pub(crate) struct MessageEncoder<Sent>(PhantomData<Sent>);

impl<Sent: Message> Encoder for MessageEncoder<Sent> {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, message: Sent, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message.encode_to_vec());
        Ok(())
    }
}
