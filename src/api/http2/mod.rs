//! The HTTP/2 server of the gRPC API, on the crate `h2`. tonic's server cannot choose the task of a call, nor the moment at which
//! a connection writes to its socket, and both cost more than a check does.
//!
//! A short call runs on its connection's task, without a task or a timer of its own, unless it turns out to take long. Every other
//! call gets a task at once. While the node is overloaded, small calls wait for their turn in the `backlog`.
//!
//! This module does not know which calls exist, or who may make them: the [`Handler`] decides that.

mod backlog;
mod call;
mod connection;
#[cfg(test)]
mod fuzz;
mod socket;
#[cfg(test)]
mod tests;
mod wakeups;

use std::sync::Arc;
use std::time::Duration;

use backlog::Backlog;
use http::{HeaderMap, Request, Response};
use hyper::body::Bytes;
use quorate_runtime::security::{ConnectionHandle, Listener};
use quorate_runtime::sharing::Client;
use quorate_service::Wait;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::authority::AuthorityRewriter;
use crate::connection_age::AgeLimit;

/// How a call with a small request is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallClass {
    /// May wait for its turn, and needs so little work that it runs on the connection's task, if there is room.
    Short,
    /// May wait for its turn, and has its own task.
    Queueable,
    /// Gets its task at once.
    Other,
}

/// The place of a call in the backlog.
pub(crate) struct Queued {
    pub(crate) client: Client,
    pub(crate) wait: Wait,
}

/// Why a call is shed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shed {
    /// Its wait is over.
    Late,
    /// Too many calls are waiting already.
    NoRoom,
}

/// Answers the calls of one connection.
pub(crate) trait Handler: Send + Sync + 'static {
    /// What a call keeps from the headers of its answer until the trailers.
    type Ending: Send;

    /// Whether the client has presented a valid key on this connection.
    fn is_authenticated(&self) -> bool;

    /// `timeout` is the client's time limit.
    fn classify<B>(&self, request: &Request<B>, timeout: Option<Duration>) -> CallClass;

    /// Whether a short or queueable call must wait for its turn. `has_backlog` says whether other calls are waiting.
    fn queues(&self, request: &Request<Body>, has_backlog: bool) -> Option<Queued>;

    /// The client of a call that is to be shed, now that its turn has come.
    fn sheds(&self, request: &Request<Body>) -> Option<Client>;

    /// The answer to a call of `client` that is shed. It has no body. With `None`, [`Handler::answer`] refuses the call.
    fn refusal(&self, request: &mut Request<Body>, client: &Client, why: Shed) -> Option<Response<Body>>;

    /// A short call may come with its `whole` body, which `request` then lacks.
    fn answer(
        &self,
        request: Request<Body>,
        whole: Option<Bytes>,
    ) -> impl Future<Output = (Response<Body>, Self::Ending)> + Send;

    /// Completes the trailers of an answer that has a body.
    fn end(ending: Self::Ending, trailers: &mut HeaderMap);
}

/// Serves `listener` until `shutdown`, then lets running calls end. A connection that has aged out takes no new calls.
pub(crate) async fn serve<H: Handler>(
    mut listener: Listener,
    handler: impl Fn(ConnectionHandle) -> H,
    age_limit: AgeLimit,
    shutdown: CancellationToken,
) {
    let (mut connections, backlog) = (JoinSet::new(), Backlog::new());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = connections.join_next(), if !connections.is_empty() => continue,
            () = shutdown.cancelled() => break,
        };
        let Some(accepted) = accepted else { break };
        let (handler, distrusted) = (handler(accepted.handle().clone()), accepted.distrusted());
        connections.spawn(connection::serve(
            AuthorityRewriter::new(accepted),
            handler,
            Arc::clone(&backlog),
            age_limit.begin(),
            distrusted,
            shutdown.clone(),
        ));
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}
