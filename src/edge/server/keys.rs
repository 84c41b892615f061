//! Authenticates requests to an edge by their API keys, and enforces each key's *binding*: the calls and object types
//! that the key is limited to.
//!
//! The code that answers queries is shared by all requests, and does not see their keys. So the binding is stored in a
//! task-local variable, from the authentication of the request until the answer begins.
//!
//! Invariant: rights have no default. A task without a binding, such as one that was spawned for a call, is refused.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use quorate_audit::TokenHolder;
use quorate_convert::to_status;
use quorate_core::model::{Error, ErrorCode, KeyBinding, TypeName};
use quorate_keys::RateLimits;
use quorate_tokens::{AdmissionCheck, ExpiringBody};
use quorate_wire::metadata;

use crate::call_record::note_refusal;
use crate::keyring::Keyring;

/// A separate header for gateways, whose requests contain the credentials of somebody else.
pub(super) static KEY: HeaderName = HeaderName::from_static(metadata::KEY);

/// The calls that queries count as, in any protocol.
pub(super) const CHECK: &str = "authzed.api.v1.PermissionsService/CheckPermission";
pub(super) const CHECKS: &str = "authzed.api.v1.PermissionsService/CheckBulkPermissions";
pub(super) const RESOURCES: &str = "authzed.api.v1.PermissionsService/LookupResources";
pub(super) const SUBJECTS: &str = "authzed.api.v1.PermissionsService/LookupSubjects";
pub(super) const SCHEMA: &str = "authzed.api.v1.SchemaService/ReflectSchema";
/// The call by which another edge follows this one.
pub(super) const FOLLOW: &str = "quorate.v1.EdgeService/Follow";

tokio::task_local! {
    static BINDING: KeyBinding;
}

/// Serves a request whose key has this binding.
pub(super) fn with_binding<F: Future>(binding: KeyBinding, answer: F) -> impl Future<Output = F::Output> {
    BINDING.scope(binding, answer)
}

/// The binding of the key of the request that this task serves, if it admits this call.
pub(super) fn binding_for(call: &str) -> Result<KeyBinding, Error> {
    const MESSAGE: &str = "the call was refused, because the edge lost track of its key; this is a bug";
    let binding = BINDING.try_with(KeyBinding::clone).map_err(|_| Error::new(ErrorCode::Internal, MESSAGE))?;
    binding.require_call(call).map(|()| binding)
}

/// Refuses a call about resources of these types, if the key of the request that this task serves is bound to others.
pub(super) fn require<'t>(call: &str, types: impl IntoIterator<Item = &'t TypeName>) -> Result<KeyBinding, Error> {
    let binding = binding_for(call).and_then(|binding| binding.require_all(types).map(|()| binding));
    binding.inspect_err(|_| note_refusal())
}

/// The keys that may ask queries.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    /// The keys of `--client-key`; `None` if there are none.
    fixed: Option<Arc<quorate_keys::Keyring>>,
    /// Further keys, which may change.
    ring: Option<Arc<dyn Keyring>>,
}

pub(super) fn presented_key(headers: &HeaderMap) -> Option<&[u8]> {
    let own = headers.get(&KEY).map(HeaderValue::as_bytes);
    own.or_else(|| bearer(headers.get(header::AUTHORIZATION)?.as_bytes()))
}

fn bearer(value: &[u8]) -> Option<&[u8]> {
    let (scheme, key) = value.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| key.trim_ascii())
}

impl Keys {
    pub(super) fn new(fixed: &[String], ring: Option<Arc<dyn Keyring>>) -> Self {
        let keyring = || Arc::new(quorate_keys::Keyring::of_setting("client_key", fixed, RateLimits::default()));
        Self { fixed: (!fixed.is_empty()).then(keyring), ring }
    }

    /// The binding of the key in a request, if the key is valid now.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Option<KeyBinding> {
        if self.fixed.is_none() && self.ring.is_none() {
            return Some(KeyBinding::unlimited());
        }
        // Nobody has an empty key, even if a list of keys does.
        let key = presented_key(headers).filter(|key| !key.is_empty())?;
        if self.fixed_name(key).is_some() {
            return Some(KeyBinding::unlimited());
        }
        self.ring.as_ref()?.may_ask(std::str::from_utf8(key).ok()?).ok()
    }

    /// The name of a key in the audit log. Fixed keys are named by their position.
    pub(super) fn name(&self, key: &[u8]) -> Option<String> {
        let fixed = self.fixed_name(key).map(str::to_owned);
        fixed.or_else(|| self.ring.as_ref()?.name(std::str::from_utf8(key).ok()?))
    }

    /// The holder of a key that is a token.
    pub(super) fn token_holder(&self, key: &[u8]) -> Option<TokenHolder> {
        self.ring.as_ref()?.token_holder(std::str::from_utf8(key).ok()?)
    }

    /// The keyring, and the key in a request.
    fn ring_and_key<'h>(&self, headers: &'h HeaderMap) -> Option<(&dyn Keyring, &'h str)> {
        Some((self.ring.as_deref()?, std::str::from_utf8(presented_key(headers)?).ok()?))
    }

    /// The keyring and the key of a request whose answer is a stream, if that key can be removed.
    pub(super) fn stream_key<'r, B>(&self, request: &'r http::Request<B>) -> Option<(&Arc<dyn Keyring>, &'r str)> {
        let call = request.uri().path().strip_prefix('/')?;
        let ring = self.ring.as_ref().filter(|_| [RESOURCES, SUBJECTS, FOLLOW].contains(&call))?;
        let key = std::str::from_utf8(presented_key(request.headers())?).ok()?;
        // A fixed key is not one for following.
        (call == FOLLOW || self.fixed_name(key.as_bytes()).is_none()).then_some((ring, key))
    }

    /// When the answer to a request must end: if it is a stream, and the key is a token.
    fn stream_end_s<B>(&self, request: &http::Request<B>) -> Option<u64> {
        self.stream_key(request).and_then(|(ring, key)| ring.ends_at_s(key))
    }

    /// Why a request is not admitted.
    fn refusal(&self, headers: &HeaderMap) -> Error {
        const MESSAGE: &str = "the request has no valid key; send `authorization: Bearer KEY` or `quorate-key: KEY`";
        let refused = self.ring_and_key(headers).and_then(|(ring, key)| ring.may_ask(key).err());
        let has = |error: &Error, detail: &str| error.details.iter().any(|(name, _)| *name == detail);
        match refused {
            Some(error) if has(&error, "token") => error,
            Some(error) if has(&error, "bound_to") => Error::new(ErrorCode::Unauthenticated, error.message),
            Some(_) | None => Error::new(ErrorCode::Unauthenticated, MESSAGE),
        }
    }

    fn fixed_name(&self, key: &[u8]) -> Option<&str> {
        self.fixed.as_ref()?.fixed_name(key)
    }
}

/// Whether it is a gRPC request.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Ends the stream of an answer at `end_s`, or once its call is not admitted any more.
fn while_admitted(answer: Response, end_s: u64, is_admitted: Option<AdmissionCheck>) -> Response {
    let Some(is_admitted) = is_admitted else { return answer };
    answer.map(|body| {
        Body::new(ExpiringBody::answer(tonic::body::Body::new(body), end_s, ()).while_admitted(is_admitted))
    })
}

/// Ends the stream of an edge that follows this one when its key is removed, or gets other limits. The service admits it.
pub(super) async fn watch_follower_key(State(keys): State<Keys>, request: Request, next: Next) -> Response {
    let is_admitted = keys.stream_key(&request).map(|(ring, key)| -> AdmissionCheck {
        let ring = Arc::clone(ring);
        let key = key.to_owned();
        let rights = move || ring.edges(&key).ok().map(|(limits, binding)| (limits.types, binding));
        let before = rights();
        Arc::new(move || rights().is_some_and(|now| before.as_ref() == Some(&now)))
    });
    while_admitted(next.run(request).await, u64::MAX, is_admitted)
}

/// Lets requests with a valid key pass. If there are no keys, every client that reaches the port may ask.
pub(super) async fn admit(State(keys): State<Keys>, request: Request, next: Next) -> Response {
    let is_grpc = is_grpc(request.headers());
    let fetch = keys.ring_and_key(request.headers()).and_then(|(ring, key)| ring.pending(key));
    if let Some(fetch) = fetch {
        fetch.await;
    }
    if let Some(binding) = keys.admit(request.headers()) {
        let end_s = keys.stream_end_s(&request).unwrap_or(u64::MAX);
        let is_admitted = keys.stream_key(&request).map(|(ring, key)| -> AdmissionCheck {
            let ring = Arc::clone(ring);
            let key = key.to_owned();
            let before = binding.clone();
            Arc::new(move || ring.may_ask(&key).is_ok_and(|now| !now.is_bound() || now == before))
        });
        return while_admitted(with_binding(binding, next.run(request)).await, end_s, is_admitted);
    }
    note_refusal();
    let error = keys.refusal(request.headers());
    if is_grpc {
        return to_status(error).into_http::<Body>();
    }
    let is_passing = error.code == ErrorCode::Unavailable;
    (if is_passing { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::UNAUTHORIZED }, error.message).into_response()
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::PointLimits;

    use super::*;

    /// A keyring with one key.
    #[derive(Debug)]
    struct Ring;

    impl Keyring for Ring {
        fn may_ask(&self, key: &str) -> Result<KeyBinding, Error> {
            if key == "third" {
                Ok(KeyBinding::unlimited())
            } else if key == "of a tenant" {
                Err(Error::new(ErrorCode::ScopeMissing, "see --store").with("bound_to", "other stores"))
            } else {
                Err(Error::new(ErrorCode::Unauthenticated, "it is another key"))
            }
        }

        fn edges(&self, _: &str) -> Result<(PointLimits, KeyBinding), Error> {
            Ok((PointLimits::default(), KeyBinding::unlimited()))
        }

        fn ends_at_s(&self, _: &str) -> Option<u64> {
            Some(7)
        }
    }

    #[tokio::test]
    async fn a_call_without_the_binding_of_its_key_is_refused() {
        let document = TypeName::new("document").expect("valid");
        let check = async move || require(CHECK, [&document]).map(drop).map_err(|error| error.code);
        assert_eq!(with_binding(KeyBinding::unlimited(), check()).await, Ok(()));
        assert_eq!(check().await, Err(ErrorCode::Internal));
        let in_another_task = async { tokio::spawn(async { binding_for(CHECK) }).await.expect("no panic") };
        let refused =
            with_binding(KeyBinding::unlimited(), in_another_task).await.expect_err("the task has no binding");
        assert_eq!(refused.code, ErrorCode::Internal);
    }

    #[test]
    fn a_key_of_another_store_is_refused_with_the_reason() {
        let keys = Keys::new(&[], Some(Arc::new(Ring) as Arc<dyn Keyring>));
        let headers = HeaderMap::from_iter([(KEY.clone(), http::HeaderValue::from_static("of a tenant"))]);
        assert!(keys.admit(&headers).is_none());
        let refusal = keys.refusal(&headers);
        assert_eq!((refusal.code, refusal.message.as_str()), (ErrorCode::Unauthenticated, "see --store"));
    }

    #[test]
    fn only_streams_authenticated_by_a_token_expire() {
        let keys = Keys::new(&["first".to_owned()], Some(Arc::new(Ring) as Arc<dyn Keyring>));
        let end_s = |call: &str, key: &str| {
            keys.stream_end_s(&http::Request::post(format!("/{call}")).header(&KEY, key).body(()).expect("valid"))
        };
        assert_eq!(
            [end_s(RESOURCES, "third"), end_s(RESOURCES, "first"), end_s(CHECK, "third")],
            [Some(7), None, None]
        );
    }

    #[test]
    fn only_valid_keys_are_admitted_from_either_header() {
        let with = |name: &'static str, value: &str| {
            HeaderMap::from_iter([(http::HeaderName::from_static(name), value.parse().expect("plain"))])
        };
        let fixed = ["first".to_owned(), "second key".to_owned(), String::new()];
        let keys = Keys::new(&fixed, None);
        assert_eq!(keys.name(b"second key").as_deref(), Some("client_key[1]"));
        for good in [
            with("authorization", "Bearer first"),
            with("authorization", "bearer second key"),
            with("quorate-key", "first"),
        ] {
            assert!(keys.admit(&good).is_some(), "{good:?}");
        }
        for bad in [
            HeaderMap::new(),
            with("authorization", "first"),
            with("authorization", "Basic first"),
            with("authorization", "Bearer "),
            with("authorization", "Bearer firs"),
            with("quorate-key", "third"),
            with("quorate-key", ""),
        ] {
            assert!(keys.admit(&bad).is_none(), "{bad:?}");
        }
        assert!(Keys::new(&[], None).admit(&HeaderMap::new()).is_some());
        assert!(Keys::new(&[], None).admit(&with("authorization", "Bearer of somebody else")).is_some());
        let ring = || Some(Arc::new(Ring) as Arc<dyn Keyring>);
        assert!(Keys::new(&fixed, ring()).admit(&with("quorate-key", "third")).is_some());
        assert!(Keys::new(&fixed, ring()).admit(&with("quorate-key", "first")).is_some());
        assert!(Keys::new(&[], ring()).admit(&with("quorate-key", "first")).is_none());
        assert!(Keys::new(&[], ring()).admit(&HeaderMap::new()).is_none(), "a file of keys lets nobody in without one");
    }
}
