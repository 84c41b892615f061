//! The middleware that reads from the metadata which past time a query is about, or the author of a write, and passes
//! that to the service. It runs after the API key was accepted, and requires the further key scopes that some calls
//! need. The mark of a query that a person has typed counts only with the scope `admin`, and is removed otherwise.

use futures::TryFutureExt as _;
use http::{HeaderMap, HeaderName, Request, Response};
use quorate_core::model::Author;
use quorate_core::mutant::Mutant;
use quorate_runtime::security::Scope;
use quorate_service::{Past, with_author};
use quorate_wire::metadata;
use tonic::Status;
use tonic::body::Body;

use crate::auth::RequireKey;
use crate::call_info::{CallInfo, not_admitted};
use crate::headers::{author, past, with_past};
use crate::methods::Property;
use crate::middleware::{AnswerFuture, Middleware, boxed};
use crate::to_status;

pub(crate) static INTERACTIVE: HeaderName = HeaderName::from_static(metadata::INTERACTIVE);

/// The middleware, with the keys that it asks for further scopes.
pub(crate) struct HistoryMetadata<'a>(pub(super) &'a RequireKey);

impl HistoryMetadata<'_> {
    fn read(&self, headers: &HeaderMap, called: Option<&CallInfo>) -> Result<(Past, Option<Author>), Status> {
        let Some((called, method)) = called.and_then(|called| Some((called, called.method?))) else {
            return Err(to_status(not_admitted()));
        };
        let past = past(headers).map_err(to_status)?;
        // The JSON gateway admits a key before it turns `Grpc-Metadata-…` headers into metadata.
        if past.is_declared {
            self.0.require(headers, called, Scope::Audit)?;
        }
        for scope in method.further_scopes() {
            self.0.require(headers, called, *scope)?;
        }
        // The report of a copy is no change for auditors, but only the store's migration may send it.
        let has_author = method.changes() || method.has(Property::AlsoWrites);
        let author = has_author.then(|| author(headers, called.key.as_deref()));
        let author = author.transpose().map_err(to_status)?;
        Ok((past, author.map(|author| Author { cluster_key: called.cluster_key, ..author })))
    }

    /// Whether a request says that a person has typed it, but has no key that a closed cluster answers.
    fn has_unauthorized_mark(&self, headers: &HeaderMap, called: Option<&CallInfo>) -> bool {
        headers.contains_key(&INTERACTIVE)
            && !Mutant::ClosedClusterTrustsHeader.is_on()
            && called.is_none_or(|called| self.0.require(headers, called, Scope::Admin).is_err())
    }
}

impl Middleware<Body> for HistoryMetadata<'_> {
    fn handle<E, F>(&self, mut request: Request<Body>, call: impl FnOnce(Request<Body>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        if self.has_unauthorized_mark(request.headers(), request.extensions().get()) {
            request.headers_mut().remove(&INTERACTIVE);
        }
        match self.read(request.headers(), request.extensions().get()) {
            Err(status) => Box::pin(std::future::ready(Ok(status.into_http()))),
            Ok((_, Some(author))) => Box::pin(with_author(author, call(request))),
            Ok((past, None)) if past == Past::default() => boxed(call(request)),
            Ok((past, None)) => {
                request.extensions_mut().insert(past);
                Box::pin(call(request).map_ok(move |response| with_past(response, past)))
            }
        }
    }
}
