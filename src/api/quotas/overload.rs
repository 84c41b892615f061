//! What becomes of a small call at an overloaded node, before any middleware has seen the call: the call waits for its turn, and a
//! write that the log would shed is then refused without being decoded.
//!
//! The usual refusal costs half as much as a check, so that a flood would leave no CPU time for answers. These are prepared.

use std::sync::LazyLock;

use http::{HeaderMap, Request, Response};
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::sharing::Client;
use quorate_runtime::telemetry::METRICS;
use quorate_service::{AdmissionControl, Wait};
use tonic::body::Body;
use tonic::{Code, Status};

use super::refusals;
use crate::auth::RequireKey;
use crate::call_metrics::count_call;
use crate::deadline::{arrival, client_timeout, deadline, expire};
use crate::http2::{Queued, Shed};
use crate::methods::{CallKind, Method};
use crate::middleware::AnswerFuture;
use crate::write_outcome::WriteCall;
use crate::{request_id, to_status};

static SHED_READ: LazyLock<HeaderMap> = LazyLock::new(|| {
    const MESSAGE: &str = "this node has more calls waiting than it can serve in time, and this key is over its share; slow \
                           down and try again";
    headers_of(Error::new(ErrorCode::ResourceExhausted, MESSAGE))
});
static SHED_WRITE: LazyLock<HeaderMap> = LazyLock::new(|| headers_of(AdmissionControl::shed_write()));
static EXPIRED_READ: LazyLock<HeaderMap> = LazyLock::new(|| {
    const MESSAGE: &str = "the deadline passed while the call waited for its turn; try again with a longer deadline";
    headers_of(Error::new(ErrorCode::DeadlineExceeded, MESSAGE))
});
static EXPIRED_WRITE: LazyLock<HeaderMap> = LazyLock::new(|| headers_of(AdmissionControl::expired_write()));

fn headers_of(error: Error) -> HeaderMap {
    to_status(error).into_http::<()>().into_parts().0.headers
}

/// A call without a valid key does not wait, since the middleware refuses it.
pub(crate) fn queues(key: &RequireKey, request: &Request<Body>, has_backlog: bool) -> Option<Queued> {
    let node = key.admission_control().filter(|node| has_backlog || !node.has_time())?;
    let method = Method::from_request(request)?;
    let client = key.client_of(request.headers(), method)?;
    let (arrived, timeout) = (arrival(request.extensions()), client_timeout(request.headers()));
    Some(Queued { wait: Wait::for_turn(arrived, timeout, node.request_timeout(), client.is_change), client })
}

/// An audit log has a line for each failed change. So with one, a write is decoded before it is shed.
pub(crate) fn sheds(key: &RequireKey, request: &Request<Body>) -> Option<Client> {
    let method = Method::from_request(request).filter(|method| method.changes() && !key.recorder().is_on())?;
    let client = || key.client_of(request.headers(), method);
    key.admission_control()?.sheds_write(&client).then(client)?
}

/// Counts a call that is shed, and returns its answer. With an audit log, a late write has none: it goes on, past its deadline, and so
/// fails with a line in that log.
pub(crate) fn refusal(
    key: &RequireKey,
    request: &mut Request<Body>,
    client: &Client,
    why: Shed,
) -> Option<Response<Body>> {
    refusals::count(if client.is_change { "waiting_writes" } else { "waiting_calls" }, client);
    if why == Shed::Late || !client.is_change {
        METRICS.evaluations_shed.inc();
    }
    let is_over = |timeout| arrival(request.extensions()).elapsed() >= timeout;
    let (code, headers) = match (client.is_change, why) {
        (false, _) if client_timeout(request.headers()).is_some_and(is_over) => (Code::DeadlineExceeded, &EXPIRED_READ),
        (false, _) => (Code::ResourceExhausted, &SHED_READ),
        (true, Shed::NoRoom) => (Code::ResourceExhausted, &SHED_WRITE),
        (true, Shed::Late) if key.recorder().is_on() => {
            expire(request.headers_mut());
            return None;
        }
        (true, Shed::Late) => (Code::DeadlineExceeded, &EXPIRED_WRITE),
    };
    count_call(request, code);
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = HeaderMap::clone(headers);
    if let Some(write) = WriteCall::of(Method::from_request(request), request.headers()).filter(|it| it.is_proxy_retry)
    {
        write.explain_answer(response.headers_mut());
    }
    response.headers_mut().insert(request_id::HEADER, request_id::never_indexed(request_id::choose(request.headers())));
    Some(response)
}

/// Answers a call that the middleware has not admitted. An excess evaluation is answered only when its wait would have ended: its
/// client would otherwise be back at once.
pub(crate) fn delayed_refusal<E: Send + 'static>(
    key: &RequireKey,
    request: Request<Body>,
    status: Status,
) -> AnswerFuture<E> {
    let is_excess = |method: &&Method| method.kind == CallKind::Evaluated && status.code() == Code::ResourceExhausted;
    let delay = Method::from_request(&request).filter(is_excess).and_then(|method| {
        let (node, client) = (key.admission_control()?, key.client_of(request.headers(), method)?);
        node.refusal_delay(&client, deadline(request.headers(), request.extensions(), node.request_timeout()))
    });
    Box::pin(async move {
        if let Some(delay) = delay {
            delay.await;
        }
        Ok(status.into_http())
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_runtime::security::Keyring;
    use tonic_types::StatusExt as _;

    use super::*;
    use crate::audit::Recorder;
    use crate::quotas::Quotas;

    #[test]
    fn a_late_call_counts_as_shed_and_a_late_write_says_its_effect() {
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        for (method, (name, value), code, effect) in [
            ("CheckPermission", ("grpc-timeout", "1H"), Code::ResourceExhausted, None),
            ("CheckPermission", ("grpc-timeout", "0n"), Code::DeadlineExceeded, None),
            ("WriteRelationships", ("grpc-timeout", "1H"), Code::DeadlineExceeded, Some("none")),
            ("WriteRelationships", ("x-envoy-attempt-count", "2"), Code::DeadlineExceeded, Some("unknown")),
        ] {
            let request = Request::post(format!("/authzed.api.v1.PermissionsService/{method}")).header(name, value);
            let client = Client { is_change: effect.is_some(), ..Client::default() };
            let shed = METRICS.evaluations_shed.get();
            let answer = refusal(&key, &mut request.body(Body::empty()).expect("valid"), &client, Shed::Late);
            let status = Status::from_header_map(answer.expect("no audit log").headers()).expect("a status");
            let details = status.get_details_error_info().expect("details").metadata;
            let stated = details.get(quorate_core::model::Effect::DETAIL).map(String::as_str);
            assert_eq!((status.code(), stated), (code, effect), "{method} {value}");
            assert!(METRICS.evaluations_shed.get() > shed);
        }
    }
}
