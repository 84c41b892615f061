//! `x-request-id`: every response has the id of its request, so that a client's report can be matched with the log. A
//! client may choose the id.

use futures::TryFutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use quorate_audit::is_request_id;
use quorate_runtime::request_attributes::RequestName;
use tonic::body::Body;
use tracing::level_filters::LevelFilter;
use tracing::{Instrument as _, Level, Span};

pub(crate) const HEADER: HeaderName = HeaderName::from_static("x-request-id");

pub(crate) struct RequestId {
    id: HeaderValue,
    span: Span,
}

impl RequestId {
    /// Gives `request` its id. Returns the name for its log lines, unless a span names it.
    pub(crate) fn begin<In>(request: &mut Request<In>) -> (Self, Option<RequestName>) {
        let id = choose(request.headers());
        // For services that need the id.
        request.headers_mut().insert(HEADER, id.clone());
        // Only a detailed log needs a real span: its filter may name the span, and work in other tasks logs within it.
        if LevelFilter::current() < Level::DEBUG {
            let name = request.uri().path_and_query().map(|path| RequestName { path: path.clone(), id: id.clone() });
            return (Self { id, span: Span::none() }, name);
        }
        let span = tracing::info_span!(target: quorate_runtime::log_target!(), "request", method = request.uri().path(), id = id.to_str().unwrap_or_default());
        (Self { id, span }, None)
    }

    /// Adds the id to the answer and to the log.
    pub(crate) fn end<E, F>(self, answer: F) -> impl Future<Output = Result<Response<Body>, E>> + Send + 'static
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let Self { id, span } = self;
        let with_id = answer.map_ok(move |mut response: Response<Body>| {
            response.headers_mut().insert(HEADER, never_indexed(id));
            response
        });
        with_id.instrument(span)
    }
}

/// The client's id, if it is harmless, or a fresh one.
pub(crate) fn choose(headers: &HeaderMap) -> HeaderValue {
    usable(headers.get(HEADER)).unwrap_or_else(fresh)
}

/// Marks the value of a header that hardly ever repeats, so that HTTP/2 does not remember it for later answers. To search
/// and replace such values costs more than it saves, and they would push out those that do repeat.
pub(crate) fn never_indexed(mut value: HeaderValue) -> HeaderValue {
    value.set_sensitive(true);
    value
}

fn usable(value: Option<&HeaderValue>) -> Option<HeaderValue> {
    value.filter(|value| is_request_id(value)).cloned()
}

/// A new random request id.
fn fresh() -> HeaderValue {
    let id: u128 = rand::random();
    let digits: [u8; 32] = std::array::from_fn(|at| b"0123456789abcdef"[(id >> (4 * at)) as usize % 16]);
    HeaderValue::from_bytes(&digits).expect("hexadecimal digits are a valid header value")
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn a_clients_id_is_kept_if_it_is_harmless() {
        let cases = [("abc-1", true), ("", false), ("a b", false)];
        for (text, kept) in cases {
            let value = HeaderValue::from_static(text);
            assert_eq!(usable(Some(&value)).is_some(), kept, "{text:?}");
        }
        assert!(usable(Some(&HeaderValue::try_from("x".repeat(129)).expect("ASCII"))).is_none());
        assert!(usable(None).is_none());
    }

    #[test]
    fn fresh_ids_differ() {
        assert_ne!(fresh(), fresh());
        assert_eq!(fresh().len(), 32);
    }

    #[tokio::test]
    async fn http2_does_not_remember_ids() {
        let answer = std::future::ready(Ok::<_, Infallible>(Response::new(Body::empty())));
        let (named, _) = RequestId::begin(&mut Request::new(()));
        let answered = named.end(answer).await.unwrap_or_else(|never| match never {});
        assert!(answered.headers()[HEADER].is_sensitive());
    }
}
