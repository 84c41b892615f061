//! Reports a proxy's failures as UNAVAILABLE without a reason: an error page such as nginx's 502, and a response that ends before
//! its status. tonic would report both as violations of the protocol, which nobody retries.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::{Response, StatusCode};
use hyper::body::{Body as HttpBody, Bytes, Frame};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::util::MapResponse;

/// A channel that may lead through a proxy.
pub type ProxiedChannel = MapResponse<Channel, fn(Response<Body>) -> Response<Body>>;

pub(super) fn with_proxy_errors(channel: Channel) -> ProxiedChannel {
    ProxiedChannel::new(channel, convert)
}

fn convert(response: Response<Body>) -> Response<Body> {
    let code = response.status();
    if response.headers().contains_key(Status::GRPC_STATUS) {
        response
    } else if code.is_server_error() || matches!(code, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) {
        Status::unavailable(format!("a proxy reports HTTP {code}")).into_http()
    } else if code == StatusCode::OK {
        response.map(|body| Body::new(RequireTrailers { body, has_ended: false }))
    } else {
        response
    }
}

/// A body that fails if it ends without trailers. hyper reports some resets of a stream as such an end.
struct RequireTrailers {
    body: Body,
    has_ended: bool,
}

impl HttpBody for RequireTrailers {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let frame = frame.unwrap_or_else(|| Err(Status::unavailable("the response was cut off, perhaps by a proxy")));
        self.has_ended = !frame.as_ref().is_ok_and(Frame::is_data);
        Poll::Ready(Some(frame))
    }
}
