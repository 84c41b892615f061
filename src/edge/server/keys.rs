//! Admits requests to an edge by their API keys, with the rules of `quorate_keys` that nodes apply too, and enforces each key's
//! *binding*: the calls and object types that the key is limited to.
//!
//! The code that answers queries is shared by all requests, and does not see their keys. So the binding is stored in a
//! task-local variable, from the authentication of the request until the answer begins.
//!
//! Invariant: rights have no default. A task without a binding, such as one that was spawned for a call, is refused.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures::StreamExt as _;
use http::HeaderMap;
use quorate_audit::TokenHolder;
use quorate_core::model::{Error, ErrorCode, KeyBinding, StoreRef, TypeName, limits};
use quorate_core::schema::PointLimits;
use quorate_keys::{Denied, KeyHolder, Keyring, RateLimits, Scope, StreamEnd};
use quorate_tokens::ExpiringBody;
use tokio::sync::OwnedSemaphorePermit;
use tonic::body::Body;

use super::protocol::Protocol;
use super::routes::EdgeServices;
use crate::call_record::note_refusal;

/// The calls that queries count as, in any protocol.
pub(super) const CHECK: &str = "authzed.api.v1.PermissionsService/CheckPermission";
pub(super) const CHECKS: &str = "authzed.api.v1.PermissionsService/CheckBulkPermissions";
pub(super) const RESOURCES: &str = "authzed.api.v1.PermissionsService/LookupResources";
pub(super) const SUBJECTS: &str = "authzed.api.v1.PermissionsService/LookupSubjects";
pub(super) const SCHEMA: &str = "authzed.api.v1.SchemaService/ReflectSchema";
/// The call by which another edge follows this one.
pub(super) const FOLLOW: &str = "quorate.v1.EdgeService/Follow";
pub(super) const KEY_USE: &str = "quorate.v1.KeyService/ListKeyUse";
const DIGEST: &str = "quorate.v1.EdgeService/DigestScope";
const EDGE_SERVICE: &str = "quorate.v1.EdgeService/";

/// The time limit for discarding the message of a request that exceeds the limits of its key.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

tokio::task_local! {
    static BINDING: KeyBinding;
}

/// Serves a request whose key has this binding.
pub(super) fn with_binding<F: Future>(binding: KeyBinding, answer: F) -> impl Future<Output = F::Output> {
    BINDING.scope(binding, answer)
}

/// The binding of the key of the request that this task serves, if it admits this call.
pub(crate) fn binding_for(call: &str) -> Result<KeyBinding, Error> {
    const MESSAGE: &str = "the call was refused, because the edge lost track of its key; this is a bug";
    let binding = BINDING.try_with(KeyBinding::clone).map_err(|_| Error::new(ErrorCode::Internal, MESSAGE))?;
    binding.require_call(call).map(|()| binding)
}

/// Refuses a call about resources of these types, if the key of the request that this task serves is bound to others.
pub(super) fn require<'t>(call: &str, types: impl IntoIterator<Item = &'t TypeName>) -> Result<KeyBinding, Error> {
    let binding = binding_for(call).and_then(|binding| binding.require_all(types).map(|()| binding));
    binding.inspect_err(|_| note_refusal())
}

/// The keys that an edge knows.
#[derive(Debug)]
pub(super) struct Keys {
    /// The keys of `--client-key`, which may ask every query; `None` if there are none.
    fixed: Option<Keyring>,
    file: Option<Arc<Keyring>>,
    /// The store that the edge follows, if it is named.
    store: Option<StoreRef>,
    /// Whether queries need no key.
    is_open: bool,
    /// Whether every path belongs to the application behind a gateway.
    only_gateways: bool,
}

/// The rights of an admitted request.
pub(super) struct Admission {
    pub(super) binding: KeyBinding,
    /// For the calls of an edge that follows this one.
    points: Option<PointLimits>,
    pub(super) answer: AnswerGuard,
}

/// What the answer to an admitted request holds until it has been sent.
#[derive(Default)]
pub(super) struct AnswerGuard {
    permit: Option<OwnedSemaphorePermit>,
    end: Option<StreamEnd>,
}

impl AnswerGuard {
    /// The answer of a gRPC call, which keeps the call's place among those of its key, and ends with the key's rights.
    pub(super) fn attach(self, answer: http::Response<Body>) -> http::Response<Body> {
        match self {
            Self { permit: None, end: None } => answer,
            Self { permit, end: None } => answer.map(|body| Body::new(ExpiringBody::answer(body, u64::MAX, permit))),
            Self { permit, end: Some(StreamEnd { at_s, is_admitted }) } => {
                answer.map(|body| Body::new(ExpiringBody::answer(body, at_s, permit).while_admitted(is_admitted)))
            }
        }
    }
}

impl Keys {
    /// The keys of an edge that follows `store`. Without any key, and unless `may_be_open`, every query is refused.
    pub(super) fn new(enabled: &EdgeServices, store: Option<StoreRef>, may_be_open: bool) -> Self {
        let fixed = || Keyring::of_setting("client_key", &enabled.keys, RateLimits::default());
        Self {
            fixed: (!enabled.keys.is_empty()).then(fixed),
            file: enabled.keyring.clone(),
            store,
            is_open: may_be_open && !enabled.has_keys(),
            only_gateways: enabled.serves_only_gateways(),
        }
    }

    pub(super) fn protocol<B>(&self, request: &http::Request<B>) -> Protocol {
        Protocol::of(request, self.only_gateways)
    }

    /// Admits a request, and counts it against the limits of its key. A refused request is not counted.
    pub(super) fn admit<B>(&self, request: &http::Request<B>, protocol: Protocol) -> Result<Admission, Error> {
        const NO_FOLLOWERS: &str =
            "this edge does not serve other edges; start it with --key-file, which has their keys";
        let call = request.uri().path().strip_prefix('/').filter(|_| protocol == Protocol::Grpc).unwrap_or_default();
        if self.file.is_none() && call.starts_with(EDGE_SERVICE) {
            return Err(Error::new(ErrorCode::Unsupported, NO_FOLLOWERS));
        }
        let unlimited = || Admission { binding: KeyBinding::unlimited(), points: None, answer: AnswerGuard::default() };
        if self.is_open {
            return Ok(unlimited());
        }
        // A follower receives everything that the edge holds, so a key for queries is not enough.
        let scope = if call == FOLLOW || call == DIGEST { Scope::Edge } else { Scope::Read };
        let key = protocol.key(request.headers());
        if scope == Scope::Read && self.fixed_name(key).is_some() {
            return Ok(unlimited());
        }
        let Some(file) = &self.file else { return Err(key.map_or(Denied::Missing, |_| Denied::Wrong).into()) };
        let holder = file.admit(key, scope)?;
        if call == KEY_USE {
            holder.require_all_stores()?;
        }
        self.require_store(&holder)?;
        // A follower's stream is open for days, so it takes no place of a request.
        let permit = if call == FOLLOW { Ok(None) } else { holder.usage.permit() };
        // Counted last, because the rate cannot be given back.
        let permit = permit.and_then(|permit| holder.usage.count().map(|()| permit));
        let permit = permit.map_err(|exceeded| holder.refusal(exceeded))?;
        let is_stream = [RESOURCES, SUBJECTS, FOLLOW].contains(&call);
        let end = is_stream.then(|| file.stream_end(key, scope, holder.clone().into()));
        let points = (scope == Scope::Edge).then(|| PointLimits {
            key: holder.name.as_str().into(),
            types: holder.points.types.clone(),
            most: holder.points.max_points,
        });
        Ok(Admission { binding: holder.binding, points, answer: AnswerGuard { permit, end } })
    }

    /// A key for one store must not give access to another one.
    fn require_store(&self, holder: &KeyHolder) -> Result<(), Error> {
        if holder.stores.as_ref().is_none_or(|stores| self.store.as_ref().is_some_and(|own| stores.contains(own))) {
            return Ok(());
        }
        let message = format!(
            "{} is bound to other stores than this edge follows; the edge's --store has to name it as the key does",
            holder.who()
        );
        Err(Error::new(ErrorCode::ScopeMissing, message).with("bound_to", "other stores"))
    }

    /// Whom the connection of a request counts for; `None` if the request needs a key, and has no known one.
    pub(super) fn connection_owner(&self, headers: &HeaderMap) -> Option<Arc<str>> {
        if self.is_open {
            return Some("anybody".into());
        }
        let key = Protocol::Http.key(headers);
        let fixed = self.fixed_name(key).map(Arc::from);
        fixed.or_else(|| Some(self.file.as_ref()?.identify(key)?.0.as_str().into()))
    }

    /// For the audit log: the name of a key, or the holder of a token. Fixed keys are named by their position.
    pub(super) fn identify(&self, key: Option<&str>) -> (Option<String>, Option<TokenHolder>) {
        if let Some(name) = self.fixed_name(key) {
            return (Some(name.to_owned()), None);
        }
        match self.file.as_ref().and_then(|file| file.identify(key)) {
            Some((_, Some(token))) => (None, Some(token.holder.clone())),
            Some((name, None)) => (Some(name.to_string()), None),
            None => (None, None),
        }
    }

    fn fixed_name(&self, key: Option<&str>) -> Option<&str> {
        self.fixed.as_ref()?.fixed_name(key?.as_bytes())
    }
}

/// Lets admitted requests pass.
pub(super) async fn admit(State(keys): State<Arc<Keys>>, mut request: Request, next: Next) -> Response {
    let protocol = keys.protocol(&request);
    let fetch = keys.file.as_ref().and_then(|file| file.pending(protocol.key(request.headers())?));
    if let Some(fetch) = fetch {
        fetch.await;
    }
    let admitted = keys.admit(&request, protocol);
    let Admission { binding, points, answer: guard } = match admitted {
        Ok(admission) => admission,
        Err(error) => return refuse(request, protocol, error).await,
    };
    if let Some(points) = points {
        request.extensions_mut().insert(points);
    }
    let answer = with_binding(binding, next.run(request)).await;
    match protocol {
        Protocol::Grpc => guard.attach(answer.map(Body::new)).map(axum::body::Body::new),
        // These answers are complete when they begin.
        Protocol::Http | Protocol::ForwardAuth => answer,
    }
}

async fn refuse(request: Request, protocol: Protocol, error: Error) -> Response {
    let (head, body) = request.into_parts();
    let is_over_limit = matches!(error.code, ErrorCode::RateLimited | ErrorCode::ResourceExhausted);
    if !is_over_limit {
        note_refusal();
    } else if protocol != Protocol::ForwardAuth {
        // Messages that arrive after their answers count as errors of the client, and would end a connection with good calls too.
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard(body)).await;
    }
    protocol.refuse(&head.headers, error)
}

async fn discard(body: axum::body::Body) {
    let (mut pieces, mut left) = (body.into_data_stream(), limits::MESSAGE_BYTES);
    while let Some(Ok(piece)) = pieces.next().await {
        let Some(less) = left.checked_sub(piece.len()) else { return };
        left = less;
    }
}

#[cfg(test)]
mod tests {
    use quorate_gate::forward_auth::Origin;
    use quorate_keys::KeyEntry;

    use super::*;

    fn services(keys: &[&str], keyring: Option<Arc<Keyring>>) -> EdgeServices {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        EdgeServices { keys, keyring, rules: None, origin: Origin::Original, allows_anonymous: false }
    }

    fn admit(keys: &Keys, call: &str, (name, value): (&str, &str)) -> Result<Admission, ErrorCode> {
        let request = http::Request::post(format!("/{call}")).header(name, value).body(()).expect("valid");
        keys.admit(&request, Protocol::Grpc).map_err(|error| error.code)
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
    fn only_valid_keys_are_admitted_from_either_header() {
        let keys = Keys::new(&services(&["first", "second key", ""], None), None, true);
        assert_eq!(keys.identify(Some("second key")).0.as_deref(), Some("client_key[1]"));
        for (header, expected) in [
            (("authorization", "Bearer first"), None),
            (("authorization", "bearer second key"), None),
            (("quorate-key", "first"), None),
            (("x-other", "first"), Some(ErrorCode::Unauthenticated)),
            (("authorization", "first"), Some(ErrorCode::Unauthenticated)),
            (("authorization", "Basic first"), Some(ErrorCode::Unauthenticated)),
            (("authorization", "Bearer "), Some(ErrorCode::Unauthenticated)),
            (("quorate-key", ""), Some(ErrorCode::Unauthenticated)),
            (("authorization", "Bearer firs"), Some(ErrorCode::PermissionDenied)),
            (("quorate-key", "third"), Some(ErrorCode::PermissionDenied)),
        ] {
            assert_eq!(admit(&keys, CHECK, header).err(), expected, "{header:?}");
        }
    }

    #[test]
    fn an_edge_without_keys_answers_only_if_it_may_be_open_and_nobody_follows_it() {
        for may_be_open in [true, false] {
            let keys = Keys::new(&services(&[], None), None, may_be_open);
            for header in [("x-other", "1"), ("authorization", "Bearer of somebody else")] {
                assert_eq!(admit(&keys, CHECK, header).is_ok(), may_be_open);
                assert_eq!(admit(&keys, FOLLOW, header).err(), Some(ErrorCode::Unsupported));
            }
        }
    }

    #[test]
    fn a_key_of_the_file_is_good_for_its_scopes_its_store_and_its_places() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("keys.toml");
        let store = |name: &str| name.parse::<StoreRef>().expect("valid");
        let add = |name: &str, scopes: &[Scope], stores: Option<Vec<StoreRef>>| {
            let (key, entry) = KeyEntry::generate(name, scopes);
            KeyEntry { stores, concurrent: std::num::NonZeroU32::new(1), ..entry }.append_to(&file).expect("writable");
            key
        };
        let reader = add("reader", &[Scope::Read], None);
        let edge = add("edge", &[Scope::Edge], None);
        let bound = add("bound", &[Scope::Edge], Some(vec![store("acme")]));
        let keyring = Arc::new(Keyring::new::<&str>(&[], Some(file.clone())).expect("three keys"));
        for (own, expected) in [(None, false), (Some("acme"), true), (Some("other"), false)] {
            let keys = Keys::new(&services(&["fixed"], Some(Arc::clone(&keyring))), own.map(store), true);
            let begin = |call: &str, key: &str| admit(&keys, call, ("quorate-key", key));
            let may = |call| {
                ["fixed", reader.as_str(), edge.as_str(), bound.as_str(), ""].map(|key| begin(call, key).is_ok())
            };
            assert_eq!(may(CHECK), [true, true, false, false, false]);
            assert_eq!([may(FOLLOW), may(DIGEST)], [[false, false, true, expected, false]; 2], "{own:?}");

            let ends = |call: &str, key: &str| begin(call, key).expect("admitted").answer.end.is_some();
            assert_eq!(
                [ends(RESOURCES, &reader), ends(RESOURCES, "fixed"), ends(CHECK, &reader)],
                [true, false, false]
            );

            let _following = [begin(FOLLOW, &edge), begin(FOLLOW, &edge)].map(|it| it.expect("it takes no place"));
            let open = begin(RESOURCES, &reader).expect("the only place");
            assert_eq!(begin(CHECK, &reader).err(), Some(ErrorCode::ResourceExhausted));
            drop(open);
        }
    }
}
