//! The middleware that gives the services whole, decompressed messages, for which there is memory. Messages are counted before they
//! are decoded, so gzip is undone here too, and S2, which AuthZed's Go clients use by default.
//!
//! Invariant: neither the compressed nor the decompressed message exceeds the service's maximum message size.

use std::io::Read as _;

use axum::body::HttpBody as _;
use flate2::read::GzDecoder;
use http::{HeaderName, HeaderValue, Request, Response};
use quorate_wire::request_messages::{Decompress, RequestMessages, too_long};
pub(crate) use quorate_wire::request_messages::{HEAD_BYTES, UNCOMPRESSED};
use tonic::Status;
use tonic::body::Body;

use crate::middleware::{AnswerFuture, Middleware, boxed};
use crate::quotas::RequestPermit;
use crate::s2::{self, S2Error};

pub(crate) const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// The accepted encodings: in a request, and in the answer to a request with an unknown encoding.
pub(crate) const ACCEPTED: HeaderName = HeaderName::from_static("grpc-accept-encoding");
pub(crate) const GZIP: &str = "gzip";
const S2: &str = "s2";

/// Decompresses requests, and counts their messages against the [`RequestPermit`] in their extensions.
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
        let decompress: Option<Decompress> = match request.headers().get(ENCODING) {
            Some(encoding) if encoding == S2 => Some(from_s2),
            Some(encoding) if encoding == GZIP => Some(from_gzip),
            Some(_) | None => None,
        };
        if decompress.is_some() {
            request.headers_mut().remove(ENCODING);
        }
        // A call on the short path has its message elsewhere.
        if !request.body().is_end_stream() {
            let permit = request.extensions_mut().remove::<RequestPermit>();
            let method = request.uri().clone();
            request =
                request.map(|body| Body::new(RequestMessages::new(body, method, self.max_bytes, decompress, permit)));
        }
        if !request.headers().contains_key(ENCODING) {
            return boxed(call(request));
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

fn from_s2(message: &[u8], max_bytes: usize) -> Result<Vec<u8>, Status> {
    s2::decompress(message, max_bytes).map_err(|error| match error {
        S2Error::TooLarge { .. } => too_long(max_bytes),
        S2Error::Damaged(_) => damaged(S2, &error),
    })
}

fn from_gzip(message: &[u8], max_bytes: usize) -> Result<Vec<u8>, Status> {
    let mut plain = Vec::new();
    GzDecoder::new(message)
        .take(max_bytes as u64 + 1)
        .read_to_end(&mut plain)
        .map_err(|error| damaged(GZIP, &error))?;
    if plain.len() > max_bytes { Err(too_long(max_bytes)) } else { Ok(plain) }
}

fn damaged(encoding: &str, error: &dyn std::error::Error) -> Status {
    Status::internal(format!("the message cannot be decompressed with {encoding}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::io::Write as _;

    use http_body_util::{BodyExt as _, StreamBody};
    use hyper::body::Frame;
    use quorate_core::model::limits;
    use tonic::Code;

    use super::*;
    use crate::s2::tests::{LINE, LINES, SHORT, lines};

    fn message(kind: u8, content: &[u8]) -> Vec<u8> {
        [&[kind], &u32::try_from(content.len()).expect("short").to_be_bytes()[..], content].concat()
    }

    fn gzip(content: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(content).expect("a vector grows");
        encoder.finish().expect("a vector grows")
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
        assert_eq!(left, ![S2, GZIP].contains(&encoding), "the service is told of no encoding that was undone");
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
        assert_eq!(read("lzma", sent.clone(), 100).await.expect("not looked into"), sent);
        let zipped = message(1, &gzip(b"plain"));
        assert_eq!(read(GZIP, zipped, 7).await.expect("readable"), message(0, b"plain"));
    }

    #[tokio::test]
    async fn damaged_or_oversized_messages_are_refused() {
        // A block that claims to contain 32 MiB.
        let bomb = [b"\xff\x06\x00\x00S2sTwO", &[0, 9, 0, 0, 0, 0, 0, 0, 0x80, 0x80, 0x80, 0x10, 0][..]].concat();
        let too_long = u32::try_from(limits::MESSAGE_BYTES + 1).expect("it fits").to_be_bytes();
        for (sent, code) in [
            (message(1, &bomb), Code::OutOfRange),
            (message(1, b"noise"), Code::Internal),
            (message(1, SHORT)[..20].to_vec(), Code::Internal),
            ([&[1], &too_long[..]].concat(), Code::OutOfRange),
        ] {
            assert_eq!(read(S2, sent, 9).await.expect_err("refused").code(), code);
        }
        let bomb = gzip(&vec![0; limits::MESSAGE_BYTES + 1]);
        for (content, code) in [(&bomb[..], Code::OutOfRange), (&bomb[..100], Code::Internal)] {
            assert_eq!(read(GZIP, message(1, content), 999).await.expect_err("refused").code(), code);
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
