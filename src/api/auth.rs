//! Authentication of requests by bearer keys and tokens, and the limits of each key. Health and reflection are served without a
//! key.

use std::sync::Arc;

use ecow::EcoString;
use futures::future::Either;
use http::{Extensions, HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame};
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::request_attributes::{note_client, note_unread_answer};
use quorate_runtime::security::{CallRights, ConnectionHandle, Denied, KeyHolder, Keyring, Scope, StreamEnd};
use quorate_runtime::sharing::Client;
use quorate_service::{AdmissionControl, ClusterAdmin};
use quorate_tokens::ExpiringBody;
use tonic::Status;
use tonic::body::Body;

use crate::audit::{Recorder, caller, with_token};
use crate::call_info::CallInfo;
use crate::call_metrics::sampling_cpu;
use crate::connection_auth::connection_owner;
use crate::headers::bearer;
use crate::headers::needed_scope;
use crate::methods::{CallKind, Method, Property};
use crate::middleware::{AnswerFuture, Middleware};
use crate::quotas::{MemoryBudget, Quotas, RequestPermit, client_of, delayed_refusal};
use crate::request_body::{RequestBody, aborted_if_broken};
use crate::store_selector::{presumed_store, read_store};
use crate::write_outcome::WriteCall;
use crate::{key_binding, to_status};

/// Accepts a request only if its key has the scope for the call, and neither that key nor all keys together exceed
/// their limits.
#[derive(Clone)]
pub(crate) struct RequireKey {
    keyring: Arc<Keyring>,
    quotas: Arc<Quotas>,
    recorder: Recorder,
    /// Says whether the node is a member; without it, it is taken for one.
    node: Option<Arc<dyn ClusterAdmin>>,
}

impl std::fmt::Debug for RequireKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequireKey").field("keyring", &self.keyring).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) called: CallInfo,
    pub(crate) permit: RequestPermit,
}

/// The extension of a request whose cluster key the node could not look up in time, with the answer to it.
#[derive(Debug, Clone)]
pub(crate) struct UnverifiedKey(pub(crate) Status);

impl RequireKey {
    pub(crate) fn new(keyring: Arc<Keyring>, quotas: Quotas, recorder: Recorder) -> Self {
        Self { keyring, quotas: Arc::new(quotas), recorder, node: None }
    }

    /// The same for a node that may still wait to join a cluster.
    pub(crate) fn of_node(self, node: Arc<dyn ClusterAdmin>) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Admits a request by its headers and its connection's data: reserves its places, and returns the holder of its
    /// key. Records refused callers.
    pub(crate) fn begin(
        &self,
        headers: &HeaderMap,
        extensions: &Extensions,
        method: Option<&'static Method>,
    ) -> Result<Admission, Status> {
        if let Some(UnverifiedKey(status)) = extensions.get() {
            return Err(with_effect(status.clone(), headers, method));
        }
        let holder = self.admit(extensions, headers, method)?;
        let owner = || Some(connection_owner(holder.name.clone(), method));
        if extensions.get::<ConnectionHandle>().is_some_and(|handle| !handle.prove_as(owner)) {
            const FULL: &str = "this node has no room for the connection; see limits.connections";
            return Err(to_status(Error::new(ErrorCode::Unavailable, FULL)));
        }
        let store = presumed_store(headers, holder.presumed_stores());
        let admitted = self.quotas.begin(&holder, store, method);
        let admitted = admitted.map_err(|error| with_effect(to_status(error), headers, method))?;
        let rates = self.quotas.stores();
        let may_copy_suspensions = method.is_some_and(|method| method.has(crate::methods::Property::CopiesSuspensions))
            && self.keyring.admit(bearer(headers), Scope::Suspend).is_ok();
        let KeyHolder { name, token, cluster_key, usage: _, stores, store_names: _, sources, points, binding } = holder;
        let read_store = read_store(&self.keyring, headers, method, stores.as_deref());
        let called = CallInfo {
            may_copy_suspensions,
            method,
            key: Some(name),
            cluster_key,
            token,
            bound: stores,
            read_store,
            sources,
            points,
            rates,
            binding,
        };
        Ok(Admission { called, permit: admitted })
    }

    /// Whom a request with these headers would count for; `None` if its key may not make the call.
    pub(crate) fn client_of(&self, headers: &HeaderMap, method: &Method) -> Option<Client> {
        let holder = self.keyring.admit(bearer(headers), self.scope_of(headers, Some(method))).ok()?;
        Some(client_of(&holder, presumed_store(headers, holder.presumed_stores()), Some(method)))
    }

    /// The memory for the bodies of requests over HTTP.
    pub(crate) fn json_memory(&self) -> MemoryBudget {
        self.quotas.json_memory.clone()
    }

    pub(crate) fn admission_control(&self) -> Option<&AdmissionControl> {
        self.quotas.admission_control()
    }

    /// Waits until the node can decide about a request's key: for the keys of an issuer, if a new one has signed the token, or for
    /// the log, if it may have a new cluster key. After an error, the request must not be refused for a wrong key.
    pub(crate) async fn await_key(&self, headers: &HeaderMap) -> Result<(), Status> {
        let Some(key) = bearer(headers) else { return Ok(()) };
        if let Some(fetch) = self.keyring.pending(key) {
            fetch.await;
        }
        match self.keyring.pending_in_cluster(key) {
            Some(catch_up) => catch_up.await.map_err(to_status),
            None => Ok(()),
        }
    }

    /// Whether a request with these headers has a known key, whatever its scopes.
    pub(crate) fn knows(&self, headers: &HeaderMap) -> bool {
        self.holder_name(headers).is_some()
    }

    /// The name of the holder of such a key.
    pub(crate) fn holder_name(&self, headers: &HeaderMap) -> Option<EcoString> {
        self.keyring.identify(bearer(headers)).map(|(name, _)| name)
    }

    /// Checks that the key of an admitted call has `scope` too, without other limits than those that the call obeys.
    pub(crate) fn require(&self, headers: &HeaderMap, called: &CallInfo, scope: Scope) -> Result<(), Status> {
        let covers = |KeyHolder { binding, stores, .. }: KeyHolder| {
            (!binding.is_bound() || binding == called.binding) && (stores.is_none() || stores == called.bound)
        };
        match self.keyring.admit(bearer(headers), scope).map(covers) {
            Ok(true) => return Ok(()),
            Err(Denied::Undecided(error)) => return Err(to_status(error)),
            Ok(false) | Err(_) => {}
        }
        let message = format!("this call also needs the scope {scope}, which the key lacks, or has with other limits");
        Err(to_status(Error::new(ErrorCode::ScopeMissing, message).with("scope", scope)))
    }

    /// The scope under which a request makes a call: the needed one, unless its key has only another that does as well.
    fn scope_of(&self, headers: &HeaderMap, method: Option<&Method>) -> Scope {
        let needed = needed_scope(headers, method);
        let others = method.map_or(&[][..], Method::other_scopes);
        let has = |scope: &Scope| self.keyring.admit(bearer(headers), *scope).is_ok();
        if others.is_empty() || has(&needed) { needed } else { others.iter().copied().find(has).unwrap_or(needed) }
    }

    fn is_wait_of_writer(&self, headers: &HeaderMap, method: Option<&Method>) -> bool {
        let has = |scope: &Scope| self.keyring.admit(bearer(headers), *scope).is_ok();
        method.is_some_and(|method| method.waits_for_write() && method.other_scopes().iter().any(has))
    }

    /// Checks that a request with these headers may make a call, and returns the holder of its key.
    fn admit(
        &self,
        extensions: &Extensions,
        headers: &HeaderMap,
        method: Option<&Method>,
    ) -> Result<KeyHolder, Status> {
        let (known, known_token, error) = match self.keyring.admit(bearer(headers), self.scope_of(headers, method)) {
            Ok(holder) => {
                let in_stores =
                    if method.is_some_and(Method::is_of_one_store) { Ok(()) } else { holder.require_all_stores() };
                let may_make = |export: &Method| key_binding::admit(&holder.binding, Some(export)).is_ok();
                let in_binding = || match key_binding::admit(&holder.binding, method) {
                    Err(_) if self.is_wait_of_writer(headers, method) => Ok(()),
                    Err(_) if method.is_some_and(|method| method.needed_by().any(may_make)) => Ok(()),
                    admitted => admitted,
                };
                let Err(error) = in_stores.and_then(|()| in_binding()) else {
                    return Ok(holder);
                };
                (Some(holder.name), holder.token, error)
            }
            Err(denied) => {
                let (known, known_token) = match &denied {
                    // Nobody was refused: the client asks another node.
                    Denied::Undecided(error) => return Err(with_effect(to_status(error.clone()), headers, method)),
                    Denied::Scope { name, .. } | Denied::Expired { name, .. } => (Some(name.clone()), None),
                    Denied::TokenScope { token, .. } => (None, Some(Arc::clone(token))),
                    Denied::Missing | Denied::Wrong | Denied::Token(_) => (None, None),
                };
                (known, known_token, Error::from(denied))
            }
        };
        let status = to_status(error);
        let refused = || with_token(caller(extensions, headers, method, known.as_deref()), known_token.as_deref());
        self.recorder.refuse(refused, &status);
        // An edge drops its copy if the cluster rejects its key. A node that waits to join does not speak for the cluster.
        let is_edge = method.is_some_and(|method| method.kind == CallKind::Follow);
        if is_edge && self.node.as_ref().is_some_and(|node| node.position().is_none()) {
            const MESSAGE: &str = "this node is not a member of a cluster yet; follow another one";
            return Err(to_status(Error::new(ErrorCode::Unavailable, MESSAGE)));
        }
        Err(status)
    }

    /// When the streams of an admitted request end; `None` for a key that never changes, and for most checks, which have no stream.
    fn stream_end(&self, request: &Request<Body>, method: &Method) -> Option<StreamEnd> {
        let called = request.extensions().get::<CallInfo>()?;
        let may_end = match method.checks {
            None => called.cluster_key.is_some() || self.keyring.has_file(),
            Some(_) => may_outlast_its_key(request),
        };
        if !may_end {
            return None;
        }
        let CallInfo { cluster_key, token, bound: stores, points, binding, .. } = called.clone();
        let scope = self.scope_of(request.headers(), Some(method));
        Some(self.keyring.stream_end(
            bearer(request.headers()),
            scope,
            CallRights { cluster_key, token, stores, points, binding },
        ))
    }

    pub(crate) fn keyring(&self) -> &Arc<Keyring> {
        &self.keyring
    }

    /// Records the calls that it has admitted.
    pub(crate) fn recorder(&self) -> &Recorder {
        &self.recorder
    }
}

/// Whether a client could hold back the body of a request until its cluster key is removed, and so ask about a later state.
fn may_outlast_its_key(request: &Request<Body>) -> bool {
    !request.body().is_end_stream() && request.extensions().get::<CallInfo>().is_some_and(|it| it.cluster_key.is_some())
}

/// The refusal of a request; that of a write says whether it may have had an effect.
pub(crate) fn with_effect(status: Status, headers: &HeaderMap, method: Option<&Method>) -> Status {
    WriteCall::of(method, headers).and_then(|write| write.explained(&status)).unwrap_or(status)
}

impl Middleware<Body> for RequireKey {
    fn handle<E, F>(&self, mut request: Request<Body>, call: impl FnOnce(Request<Body>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let method = Method::from_request(&request);
        let write = WriteCall::of(method, request.headers());
        let is_stream = method.is_some_and(|method| [CallKind::Import, CallKind::Follow].contains(&method.kind));
        let admitted = match request.extensions_mut().remove::<RequestPermit>() {
            // The gateway has checked the key itself before it read the body, and limits its bodies itself.
            Some(admitted) => admitted,
            None => match self.begin(request.headers(), request.extensions(), method) {
                Ok(Admission { called, permit: admitted }) => {
                    request.extensions_mut().insert(called);
                    request = request
                        .map(aborted_if_broken)
                        .map(|body| if is_stream { Body::new(body) } else { Body::new(RequestBody::new(body)) });
                    admitted
                }
                Err(status) => return delayed_refusal(self, request, status),
            },
        };
        // Even if a service has the call: nothing says who may make it.
        if method.is_none() {
            return Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http())));
        }
        let end = method.and_then(|method| self.stream_end(&request, method));
        // A read checks its key again before it answers. A write does not: apply refuses the write of a removed key, and the client
        // must learn of a write that was committed.
        let rechecks_key =
            end.is_some() && write.is_none() && !admitted.client().is_change && may_outlast_its_key(&request);
        if let Some(StreamEnd { at_s, is_admitted }) = end.as_ref().filter(|_| is_stream) {
            let guarded = |body: Body| ExpiringBody::request(body, *at_s).while_admitted(Arc::clone(is_admitted));
            request = request.map(|body| Body::new(guarded(body)));
        }
        // Single checks are frequent and small, so their unread bytes are not tracked in advance.
        if method.is_some_and(|method| !method.has(Property::OneCheck)) {
            admitted.open_unread();
        }
        if !request.body().is_end_stream() {
            request.extensions_mut().insert(admitted.clone());
        }
        with_permit(sampling_cpu(call(request)), admitted, write, end.map(|end| (end, rechecks_key)))
    }
}

/// Keeps the reserved places of a request until its answer has been sent. The error of a `write` gets its outcome, and a
/// stream its `end`, which says whether it also concerns the first message.
fn with_permit<E: Send + 'static>(
    answer: impl Future<Output = Result<Response<Body>, E>> + Send + 'static,
    admitted: RequestPermit,
    write: Option<WriteCall>,
    end: Option<(StreamEnd, bool)>,
) -> AnswerFuture<E> {
    Box::pin(async move {
        note_client(admitted.client().clone());
        let unread = admitted.opened_unread().cloned();
        unread.iter().cloned().for_each(note_unread_answer);
        let is_change = admitted.client().is_change;
        let answer =
            if is_change { Either::Left(admitted.clone().serve_change(answer)) } else { Either::Right(answer) };
        let mut response = answer.await?;
        admitted.release_request();
        // For the transport, which evicts the answer if its client does not read.
        if let Some(unread) = unread {
            response.extensions_mut().insert(unread);
        }
        if let Some(write) = write {
            write.explain_answer(response.headers_mut());
        }
        if let Some((StreamEnd { at_s, is_admitted }, rechecks_key)) = end {
            response = response.map(|body| {
                let body = ExpiringBody::answer(body, at_s, ()).while_admitted(is_admitted);
                Body::new(if rechecks_key { body.including_first() } else { body })
            });
        }
        let counted = move |frame: Frame<_>| frame.map_data(|bytes| admitted.count_until_sent(bytes));
        Ok(response.map(|body| Body::new(body.map_frame(counted))))
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::StreamExt as _;
    use http_body_util::{Full, StreamBody};
    use quorate_audit::{AuditLog, AuditOptions};
    use quorate_runtime::security::{KeyEntry, RateLimits};
    use tonic::Code;
    use tonic::codegen::Bytes;

    use super::*;
    use crate::tests::TestAdmin;

    #[test]
    fn admission_follows_the_authorization_header() {
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let cases = [
            (None, Err(Code::Unauthenticated)),
            (Some("Bearer key"), Ok(())),
            (Some("bearer key"), Ok(())),
            (Some("Bearer other"), Err(Code::PermissionDenied)),
            (Some("Bearer "), Err(Code::Unauthenticated)),
            (Some("Basic key"), Err(Code::Unauthenticated)),
            (Some("key"), Err(Code::Unauthenticated)),
        ];
        for (header, expected) in cases {
            let mut headers = HeaderMap::new();
            if let Some(header) = header {
                headers.insert("authorization", header.parse().expect("ASCII"));
            }
            let key = RequireKey::new(Arc::clone(&keyring), Quotas::default(), Recorder::off());
            let admitted = key.admit(&Extensions::new(), &headers, None);
            assert_eq!(admitted.map(|_| ()).map_err(|status| status.code()), expected, "{header:?}");
        }
    }

    fn request(authorization: Option<&str>) -> Request<Body> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = "/authzed.api.v1.PermissionsService/CheckPermission".parse().expect("a path");
        let value = authorization.map(|text| text.parse::<http::HeaderValue>().expect("ASCII"));
        request.headers_mut().extend(value.map(|value| (http::header::AUTHORIZATION, value)));
        request
    }

    #[tokio::test]
    async fn a_request_has_its_place_until_its_answer_has_gone_out() {
        let one = RateLimits { concurrent: std::num::NonZeroU32::new(1), ..RateLimits::default() };
        let keyring = Arc::new(Keyring::bounded(&["key"], None, one).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        let ask = async || {
            let message = || Body::new(Full::new(Bytes::from_static(b"message")));
            let answer = |_| async move { Ok::<_, Infallible>(Response::new(message())) };
            key.handle(request(Some("Bearer key")), answer).await.unwrap_or_else(|never| match never {})
        };
        let code = |response: &Response<Body>| Status::from_header_map(response.headers()).map(|status| status.code());
        let first = ask().await;
        assert_eq!(code(&first), None, "answered by the service");
        assert_eq!(code(&ask().await), Some(Code::ResourceExhausted));
        drop(first);
        assert_eq!(code(&ask().await), None);
    }

    #[tokio::test]
    async fn a_call_without_a_row_does_not_reach_its_service() {
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        let mut request = request(Some("Bearer key"));
        *request.uri_mut() = "/authzed.api.v1.PermissionsService/Later".parse().expect("a path");
        let service = |_| async { Ok::<_, Infallible>(Response::new(Body::empty())) };
        let answer = key.handle(request, service).await.unwrap_or_else(|never| match never {});
        assert_eq!(Status::from_header_map(answer.headers()).map(|status| status.code()), Some(Code::Unimplemented));
        assert!(!answer.headers().contains_key("grpc-message"), "the outer middleware words it");
    }

    #[test]
    fn known_keys_are_recognized_whatever_their_scope() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (writer, entry) = KeyEntry::generate("writer", &[Scope::Write]);
        std::fs::write(file.path(), entry.to_toml()).expect("writable");
        let keyring = Arc::new(Keyring::new(&["key"], Some(file.path().to_owned())).expect("two keys"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        let knows = |text: &str| key.knows(request(Some(text)).headers());
        assert!(knows("Bearer key") && knows(&format!("Bearer {writer}")), "whatever it is good for");
        assert!(!knows("Bearer other") && !knows("Bearer ") && !knows("Basic key"));
        assert!(!key.knows(request(None).headers()));
        let admit = |path: &str| {
            let request = request(Some(&format!("Bearer {writer}")));
            key.admit(&Extensions::new(), request.headers(), Method::at(path)).map(drop).map_err(|status| status.code())
        };
        assert_eq!(admit("/authzed.api.v1.PermissionsService/WriteRelationships"), Ok(()));
        for other in ["authzed.api.v1.SchemaService/WriteSchema", "quorate.v1.ClusterService/Remove", "no/such"] {
            assert_eq!(admit(&format!("/{other}")), Err(Code::PermissionDenied), "{other}");
        }
    }

    #[test]
    fn a_writer_can_wait_and_an_exporter_can_list_gates_whatever_their_calls_are() {
        const CHECKS: &str = "only.read.calls = [\"CheckPermission\"]\n";
        for (scopes, limits, may_wait, may_list) in [
            (&[Scope::Write][..], "only.write.calls = [\"WriteRelationships\"]\n", true, false),
            (&[Scope::Read, Scope::Write], CHECKS, true, false),
            (&[Scope::Read], CHECKS, false, false),
            (&[Scope::Read], "only.read.calls = [\"ExportBulkRelationships\"]\n", false, true),
            (&[Scope::Read], "only.read.calls = [\"Watch\"]\n", false, true),
            (&[Scope::Read], "only.read.calls = [\"ReadChanges\"]\n", false, true),
        ] {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let (secret, entry) = KeyEntry::generate("limited", scopes);
            std::fs::write(file.path(), entry.to_toml() + limits).expect("writable");
            let keyring = Arc::new(Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key"));
            let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
            let request = request(Some(&format!("Bearer {secret}")));
            let admits = |call: &str| {
                key.admit(&Extensions::new(), request.headers(), Method::at(&format!("/quorate.v1.{call}"))).is_ok()
            };
            let admitted = ["EdgeService/WaitEnforced", "JobService/WaitForJob", "JobService/ListJobs"].map(admits);
            assert_eq!(admitted, [may_wait, may_wait, may_list], "{scopes:?}, {limits}");
        }
    }

    #[test]
    fn a_key_that_is_bound_to_stores_makes_no_call_about_the_cluster() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (tenant, entry) = KeyEntry::generate("tenant", &Scope::ALL);
        std::fs::write(file.path(), entry.to_toml() + "stores = [\"acme\"]\n").expect("writable");
        let keyring = Arc::new(Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        let request = request(Some(&format!("Bearer {tenant}")));
        for (path, expected) in [
            ("authzed.api.v1.SchemaService/WriteSchema", None),
            ("quorate.v1.StoreService/GetStore", None),
            ("quorate.v1.StoreService/ListStores", Some(Code::PermissionDenied)),
            ("quorate.v1.BackupService/CreateBackup", Some(Code::PermissionDenied)),
            ("quorate.v1.ClusterService/Status", Some(Code::PermissionDenied)),
            ("no/such", Some(Code::PermissionDenied)),
        ] {
            let admitted = key.admit(&Extensions::new(), request.headers(), Method::at(&format!("/{path}")));
            assert_eq!(admitted.err().map(|status| status.code()), expected, "{path}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_is_not_waited_for_for_ever_unless_it_is_an_import() {
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        for (method, ends) in [("CheckPermission", true), ("ImportBulkRelationships", false)] {
            let mut request = request(Some("Bearer key"));
            *request.uri_mut() = format!("/authzed.api.v1.PermissionsService/{method}").parse().expect("a path");
            let never = futures::stream::pending::<Result<Frame<Bytes>, Infallible>>().boxed();
            *request.body_mut() = Body::new(StreamBody::new(never));
            let read = |request: Request<Body>| async move {
                request.into_body().collect().await.expect_err("it never comes");
                Ok::<_, Infallible>(Response::new(Body::empty()))
            };
            let answered = tokio::time::timeout(std::time::Duration::from_secs(3600), key.handle(request, read)).await;
            assert_eq!(answered.is_ok(), ends, "{method}");
        }
    }

    #[tokio::test]
    async fn a_refused_caller_is_recorded_without_the_key() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("audit.log");
        let options = AuditOptions::of_file(path.clone());
        let audit_log = Arc::new(AuditLog::open(options).expect("the directory is writable"));
        let recorder = Recorder::new(Some(Arc::clone(&audit_log)), Arc::new(TestAdmin));
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), recorder);
        let refused = request(Some("Bearer hunter2"));
        key.admit(&Extensions::new(), refused.headers(), None).map(drop).expect_err("it is no key");
        audit_log.flush().await;
        let text = std::fs::read_to_string(&path).expect("a file");
        assert!(text.contains(r#""kind":"refused""#) && !text.contains("hunter2"), "{text}");
    }
}
