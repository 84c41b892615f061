//! Encodes a streamed gRPC response so that each frame has a buffer of its own, which is freed once the frame is sent.
//!
//! tonic keeps one buffer for the life of a stream, and a second one for gzip. Both grow to the largest message: after one write of
//! 1,000 relationships, 4,000 idle watches would hold 500 MiB. So a handler whose messages can be large passes them around tonic's
//! server with [`detach_stream`], and the innermost middleware makes the body with [`encode_detached_stream`].
//!
//! Lists take the same way, because tonic compresses all messages of a stream or none. gzip makes a single result no shorter, and the
//! list eight times as expensive, on the network threads, where no queue sees that cost.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http_body_util::StreamBody;
use hyper::body::Body as _;
use parking_lot::Mutex;
use tokio_util::bytes::{BufMut as _, Bytes};
use tonic::body::Body;
use tonic::codec::{BufferSettings, CompressionEncoding, EncodeBody, EncodeBuf, Encoder};
use tonic::{Response, Status};

/// Messages that are ready together share a frame, until the frame has this size.
const FRAME_BYTES: usize = 32 << 10;
/// A smaller message is not compressed. gRPC lets each message say whether it uses the encoding in the headers.
const MIN_COMPRESSED_BYTES: usize = 512;

type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// An extension of a response, which must be `Clone` and `Sync`.
#[derive(Clone)]
struct DetachedStream(Arc<Mutex<Option<Messages<Bytes>>>>);

/// Moves the messages of `response` into its extensions. A server without [`encode_detached_stream`] answers with an error.
///
/// `encode` must give the bytes of an `M`, the message of the call.
pub fn detach_stream<T: Send + 'static, M: Send + 'static>(
    response: Response<Messages<T>>,
    encode: impl FnMut(T) -> Bytes + Send + 'static,
) -> Response<Messages<M>> {
    let error = stream::once(async { Err(Status::internal("the server did not encode a detached stream")) });
    let (metadata, messages, mut extensions) = response.into_parts();
    extensions.insert(DetachedStream(Arc::new(Mutex::new(Some(messages.map_ok(encode).boxed())))));
    Response::from_parts(metadata, error.boxed(), extensions)
}

/// Gives a response from [`detach_stream`] its body. Any other response stays the same.
pub fn encode_detached_stream(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(messages) = response.extensions_mut().remove::<DetachedStream>().and_then(|it| it.0.lock().take()) {
        let is_gzip = response.headers().get("grpc-encoding").is_some_and(|encoding| encoding == "gzip");
        *response.body_mut() = body_of(messages, is_gzip.then_some(CompressionEncoding::Gzip));
    }
    response
}

/// Takes each frame from a new encoder of tonic.
fn body_of(messages: Messages<Bytes>, compression: Option<CompressionEncoding>) -> Body {
    let (mut messages, mut has_ended) = (messages.peekable(), false);
    let compression_of = move |message: &Bytes| compression.filter(|_| message.len() >= MIN_COMPRESSED_BYTES);
    Body::new(StreamBody::new(stream::poll_fn(move |context| {
        if has_ended {
            return Poll::Ready(None);
        }
        let mut messages = Pin::new(&mut messages);
        let first = ready!(messages.as_mut().poll_peek(context));
        let compression = first.and_then(|first| compression_of(first.as_ref().ok()?));
        let rest = stream::poll_fn(|context| match ready!(messages.as_mut().poll_peek(context)) {
            // An encoder first returns the messages before an error, so the next encoder must get that error again.
            Some(Err(status)) => Poll::Ready(Some(Err(status.clone()))),
            // The encoder has the first message, and so ends its frame instead of waiting.
            Some(Ok(message)) if compression_of(message) != compression => Poll::Pending,
            _ => messages.poll_next_unpin(context),
        });
        let encoder = pin!(EncodeBody::new_server(BytesEncoder, rest, compression, Default::default(), None));
        let frame = ready!(encoder.poll_frame(context));
        has_ended = !matches!(&frame, Some(Ok(frame)) if frame.is_data());
        // The buffer of a compressed frame is as large as the uncompressed messages.
        let shrink = |bytes: Bytes| if compression.is_some() { Bytes::copy_from_slice(&bytes) } else { bytes };
        Poll::Ready(frame).map_ok(|frame| frame.map_data(shrink))
    })))
}

struct BytesEncoder;

impl Encoder for BytesEncoder {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    /// The buffer begins small, because a thousand small frames can wait for a slow client.
    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(64, FRAME_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    const COMPRESSIONS: [Option<CompressionEncoding>; 2] = [None, Some(CompressionEncoding::Gzip)];

    fn messages(sizes: &'static [usize]) -> Messages<Bytes> {
        stream::iter(sizes).map(|size| Ok(Bytes::from(vec![7; *size]))).boxed()
    }

    #[tokio::test]
    async fn the_bytes_and_the_status_are_those_of_tonic() {
        let streams: [&[usize]; 4] = [&[], &[0], &[10, FRAME_BYTES], &[10, 3 * FRAME_BYTES, 0, 20]];
        for (sizes, compression) in streams.into_iter().flat_map(|sizes| COMPRESSIONS.map(|it| (sizes, it))) {
            for error in [None, Some(Status::aborted("by the handler"))] {
                let all = || messages(sizes).chain(stream::iter(error.clone().map(Err))).boxed();
                let of_tonic = async |messages: Messages<Bytes>, compression| {
                    let body = EncodeBody::new_server(BytesEncoder, messages, compression, Default::default(), None);
                    body.collect().await.expect("whole")
                };
                let mut expected = Vec::new();
                for size in sizes.chunks(1) {
                    let compression = compression.filter(|_| size[0] >= MIN_COMPRESSED_BYTES);
                    expected.extend(of_tonic(messages(size), compression).await.to_bytes());
                }
                let actual = body_of(all(), compression).collect().await.expect("whole");
                assert_eq!(actual.trailers(), of_tonic(all(), compression).await.trailers(), "{sizes:?}");
                assert_eq!(actual.to_bytes(), expected, "{sizes:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_frame_owns_its_buffer_which_is_not_much_larger() {
        for compression in COMPRESSIONS {
            let mut body = body_of(messages(&[1 << 20]).chain(stream::pending()).boxed(), compression);
            let bytes = body.frame().await.expect("a frame").expect("no error").into_data().expect("data");
            let buffer = bytes.try_into_mut().expect("the stream does not share the buffer");
            assert!(buffer.capacity() <= 2 * buffer.len(), "{}", buffer.capacity());
        }
    }
}
