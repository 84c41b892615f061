//! The middleware that decompresses requests in the S2 format, which the gRPC library does not know and AuthZed's Go
//! clients use by default. The library itself handles gzip.
//!
//! Invariant: neither the compressed nor the decompressed message exceeds the service's maximum message size.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::HttpBody;
use http::{HeaderName, HeaderValue, Request, Response};
use hyper::body::Frame;
use prost::bytes::{BufMut as _, Bytes, BytesMut};
use tonic::Status;
use tonic::body::Body;

use crate::middleware::{AnswerFuture, Middleware, boxed};
use crate::s2::{self, S2Error};

pub(crate) const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// The accepted encodings: in a request, and in the answer to a request with an unknown encoding.
pub(crate) const ACCEPTED: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const S2: &str = "s2";

/// The size of the head of each message: whether it is compressed (u8), and its length (u32, big-endian).
pub(crate) const HEAD_BYTES: usize = 5;
pub(crate) const UNCOMPRESSED: u8 = 0;
const COMPRESSED: u8 = 1;

/// Decompresses requests in S2.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Decompression {
    /// The maximum size of a message, in bytes.
    pub(crate) max_bytes: usize,
}

impl Middleware<Body> for Decompression {
    fn handle<E, F>(&self, mut request: Request<Body>, call: impl FnOnce(Request<Body>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let Self { max_bytes } = *self;
        let Some(encoding) = request.headers().get(ENCODING) else { return boxed(call(request)) };
        if encoding.as_bytes() == S2.as_bytes() {
            request.headers_mut().remove(ENCODING);
            request = request.map(|body| Body::new(DecompressedBody { body, held: BytesMut::new(), max_bytes }));
        }
        let answer = call(request);
        Box::pin(async move {
            let mut response = answer.await?;
            if let Some(accepted) = response.headers_mut().get_mut(ACCEPTED) {
                let others = accepted.to_str().unwrap_or("identity");
                *accepted = HeaderValue::try_from(format!("{S2},{others}")).expect("names of encodings");
            }
            Ok(response)
        })
    }
}

/// The messages of a request, decompressed.
struct DecompressedBody {
    body: Body,
    /// The received part of the next message.
    held: BytesMut,
    max_bytes: usize,
}

impl DecompressedBody {
    /// The next message with its head, once it is complete.
    fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((head, _)) = self.held.split_first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let [kind, length @ ..] = *head;
        let length = u32::from_be_bytes(length) as usize;
        let max_bytes = self.max_bytes;
        if length > max_bytes {
            return Err(Status::out_of_range(format!("the message has {length} bytes; the limit is {max_bytes}")));
        }
        if self.held.len() < HEAD_BYTES + length {
            return Ok(None);
        }
        let whole = self.held.split_to(HEAD_BYTES + length);
        if kind != COMPRESSED {
            return Ok(Some(whole.freeze()));
        }
        let message = s2::decompress(&whole[HEAD_BYTES..], max_bytes).map_err(|error| {
            let problem = format!("the message cannot be decompressed with {S2}: {error}");
            match error {
                S2Error::TooLarge { .. } => Status::resource_exhausted(problem),
                S2Error::Damaged(_) => Status::internal(problem),
            }
        })?;
        let mut plain = BytesMut::with_capacity(HEAD_BYTES + message.len());
        plain.put_u8(UNCOMPRESSED);
        plain.put_u32(u32::try_from(message.len()).expect("no larger than a message may be"));
        plain.put(message.as_slice());
        Ok(Some(plain.freeze()))
    }
}

impl HttpBody for DecompressedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let Some(message) = this.next().transpose() {
                return Poll::Ready(Some(message.map(Frame::data)));
            }
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.held.put(data),
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                None if !this.held.is_empty() => {
                    this.held.clear();
                    return Poll::Ready(Some(Err(Status::internal("the request ends in the middle of a message"))));
                }
                ended => return Poll::Ready(ended),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_empty() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt as _, StreamBody};
    use quorate_core::model::limits;
    use tonic::Code;

    use super::*;
    use crate::s2::tests::{LINE, LINES, SHORT, lines};

    fn message(kind: u8, content: &[u8]) -> Vec<u8> {
        [&[kind], &u32::try_from(content.len()).expect("short").to_be_bytes()[..], content].concat()
    }

    /// The bytes that a service reads if `sent` arrives in pieces.
    async fn read(encoding: &'static str, sent: Vec<u8>, piece: usize) -> Result<Vec<u8>, Status> {
        let pieces: Vec<_> =
            sent.chunks(piece).map(|piece| Ok::<_, Infallible>(Frame::data(piece.to_vec().into()))).collect();
        let mut request = Request::new(Body::new(StreamBody::new(futures::stream::iter(pieces))));
        request.headers_mut().insert(ENCODING, HeaderValue::from_static(encoding));
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let service = |request: Request<Body>| async move {
            let left = request.headers().contains_key(ENCODING);
            let read = request.into_body().collect().await.map(|body| body.to_bytes().to_vec());
            sender.send((left, read)).expect("it is waited for");
            Ok::<_, Infallible>(Response::new(Body::empty()))
        };
        Decompression { max_bytes: limits::MESSAGE_BYTES }
            .handle(request, service)
            .await
            .unwrap_or_else(|never| match never {});
        let (left, read) = receiver.await.expect("it was read");
        assert_eq!(left, encoding != S2, "the service is told of no encoding that was undone");
        read
    }

    #[tokio::test]
    async fn messages_arrive_as_if_they_had_not_been_compressed() {
        let sent = [message(1, SHORT), message(0, b"plain"), message(1, LINES), message(1, &[])].concat();
        let expected =
            [message(0, LINE.as_bytes()), message(0, b"plain"), message(0, &lines()), message(0, &[])].concat();
        for piece in [1, 7, sent.len()] {
            assert!(read(S2, sent.clone(), piece).await.expect("readable") == expected, "in pieces of {piece}");
        }
        assert_eq!(read("gzip", sent.clone(), 100).await.expect("not looked into"), sent);
    }

    #[tokio::test]
    async fn damaged_or_oversized_messages_are_refused() {
        // A block that claims to contain 32 MiB.
        let bomb = [b"\xff\x06\x00\x00S2sTwO", &[0, 9, 0, 0, 0, 0, 0, 0, 0x80, 0x80, 0x80, 0x10, 0][..]].concat();
        let too_long = u32::try_from(limits::MESSAGE_BYTES + 1).expect("it fits").to_be_bytes();
        for (sent, code) in [
            (message(1, &bomb), Code::ResourceExhausted),
            (message(1, b"noise"), Code::Internal),
            (message(1, SHORT)[..20].to_vec(), Code::Internal),
            ([&[1], &too_long[..]].concat(), Code::OutOfRange),
        ] {
            assert_eq!(read(S2, sent, 9).await.expect_err("refused").code(), code);
        }
    }

    #[tokio::test]
    async fn the_answer_to_an_unknown_encoding_names_this_one_too() {
        let refuse = |_: Request<Body>| async {
            let mut response = Response::new(Body::empty());
            response.headers_mut().insert(ACCEPTED, HeaderValue::from_static("gzip,identity"));
            Ok::<_, Infallible>(response)
        };
        let request = Request::builder().header(ENCODING, "unknown").body(Body::empty()).expect("valid");
        let answer = Decompression { max_bytes: 9 }.handle(request, refuse).await;
        let response = answer.unwrap_or_else(|never| match never {});
        assert_eq!(response.headers()[ACCEPTED], "s2,gzip,identity");
    }
}
