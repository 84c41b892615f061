//! What becomes of a short call at an overloaded node, before any middleware has seen the call: the call waits for its turn, and a
//! write that the log would shed is then refused without being decoded.
//!
//! The usual refusal costs half as much as a check, so that a flood would leave no CPU time for answers. These are prepared.

use std::sync::LazyLock;

use http::{HeaderMap, Request, Response};
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::sharing::Client;
use quorate_runtime::telemetry::METRICS;
use quorate_service::AdmissionControl;
use tonic::Code;
use tonic::body::Body;

use super::refusals;
use crate::auth::RequireKey;
use crate::call_metrics::count_call;
use crate::deadline::client_timeout;
use crate::http2::Queued;
use crate::methods::Method;
use crate::{request_id, to_status};

static SHED_READ: LazyLock<HeaderMap> = LazyLock::new(|| {
    const MESSAGE: &str = "this node has more calls waiting than it can serve in time, and this key is over its share; slow \
                           down and try again";
    headers_of(Error::new(ErrorCode::ResourceExhausted, MESSAGE))
});
static SHED_WRITE: LazyLock<HeaderMap> = LazyLock::new(|| headers_of(AdmissionControl::shed_write()));

fn headers_of(error: Error) -> HeaderMap {
    to_status(error).into_http::<()>().into_parts().0.headers
}

/// A call without a valid key does not wait, since the middleware refuses it.
pub(crate) fn queues(key: &RequireKey, request: &mut Request<Body>, has_backlog: bool) -> Option<Queued> {
    let node = key.admission_control().filter(|node| has_backlog || !node.has_time())?;
    let method = Method::from_request(request)?;
    let client = key.client_of(request.headers(), method)?;
    let time_limit = client_timeout(request.headers()).unwrap_or_else(|| node.request_timeout());
    Some(Queued { patience: (!client.is_change).then_some(time_limit / 2), client })
}

/// An audit log has a line for each failed change. So with one, a write is decoded before it is shed.
pub(crate) fn sheds(key: &RequireKey, request: &mut Request<Body>) -> Option<Client> {
    let method = Method::from_request(request).filter(|method| method.changes() && !key.recorder().is_on())?;
    let client = || key.client_of(request.headers(), method);
    key.admission_control()?.sheds_write(&client).then(client)?
}

/// Counts a call that is shed, and returns its answer.
pub(crate) fn refusal(request: &mut Request<Body>, client: &Client) -> Response<Body> {
    count_call(Method::from_request(request), Code::ResourceExhausted);
    let headers = if client.is_change {
        refusals::count("waiting_writes", client);
        &SHED_WRITE
    } else {
        refusals::count("waiting_calls", client);
        METRICS.evaluations_shed.inc();
        &SHED_READ
    };
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = HeaderMap::clone(headers);
    response.headers_mut().insert(request_id::HEADER, request_id::never_indexed(request_id::choose(request.headers())));
    response
}
