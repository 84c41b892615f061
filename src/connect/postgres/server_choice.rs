//! Chooses the server for a connection among the hosts of a PostgreSQL address, as `target_session_attrs` asks for it.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_io::Resolver;

use super::address::{Address, IS_READ_ONLY, IS_STANDBY, TargetSession};
use super::connection::{Connection, Purpose};
use super::error::{CANNOT_CONNECT_NOW, PostgresError, TOO_MANY_CONNECTIONS};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
const SKIPPED_HOST_TIMEOUT: Duration = Duration::from_secs(1);

/// One of the servers that an address leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Endpoint {
    /// The index among the hosts of the address.
    pub(super) host: usize,
    /// `None` for a Unix socket.
    pub(super) socket: Option<SocketAddr>,
}

/// Why a server is not used, with the index of its host unless the server only does not match `target_session_attrs`.
type Failure = (Option<usize>, PostgresError);

impl Address {
    /// The address of `endpoint` alone. Slots and snapshots belong to one server.
    pub(super) fn pinned_to(&self, endpoint: Endpoint) -> Self {
        let hosts = vec![self.hosts[endpoint.host].clone()];
        Self { hosts, pinned: endpoint.socket, last_used: Arc::default(), ..self.clone() }
    }

    /// The address of the host of `endpoint`, whatever role its server has by now. The host's name is resolved again.
    pub(super) fn host_of(&self, endpoint: Endpoint) -> Self {
        let target = TargetSession { required: None, preferred: &[] };
        Self { target, pinned: None, last_used: Arc::new(Mutex::new(endpoint.socket)), ..self.pinned_to(endpoint) }
    }

    /// Whether `target_session_attrs` requires or prefers a server that accepts no writes.
    pub(super) fn asks_for_standby(&self) -> bool {
        matches!(self.target.required, Some(IS_STANDBY | IS_READ_ONLY)) || self.target.preferred.contains(&IS_STANDBY)
    }

    /// Whether the name of a host still resolves to `endpoint`.
    pub(super) async fn resolves_to(&self, endpoint: Endpoint) -> bool {
        self.resolve().await.0.contains(&endpoint)
    }

    async fn resolve(&self) -> (Vec<Endpoint>, Vec<Failure>) {
        let (mut endpoints, mut failures) = (Vec::new(), Vec::new());
        for (host, (name, port)) in self.hosts.iter().enumerate() {
            if name.starts_with('/') || self.pinned.is_some() {
                endpoints.push(Endpoint { host, socket: self.pinned });
                continue;
            }
            match tokio::time::timeout(RESOLVE_TIMEOUT, Resolver::shared().resolve(name, *port)).await {
                Ok(Ok(sockets)) => endpoints.extend(sockets.into_iter().map(|it| Endpoint { host, socket: Some(it) })),
                Ok(Err(error)) => failures.push((Some(host), self.unreachable(error))),
                Err(late) => failures.push((Some(host), self.unreachable(late.into()))),
            }
        }
        (endpoints, failures)
    }
}

/// Tries the IP addresses of all hosts, until a server is as `target_session_attrs` prefers it.
pub(super) async fn connect(address: &Address, purpose: Purpose) -> Result<Connection, PostgresError> {
    let timed_out = || address.unreachable(io::ErrorKind::TimedOut.into());
    let (mut candidates, mut failures) = address.resolve().await;
    let last_used = || address.last_used.lock().unwrap_or_else(PoisonError::into_inner);
    let last = *last_used();
    // The order of hosts decides, as for the application. That of a name's addresses may change with each lookup.
    candidates.sort_by_key(|endpoint| (endpoint.host, endpoint.socket != last));
    let skipped = candidates.iter().position(|endpoint| last.is_some() && endpoint.socket == last).unwrap_or(0);
    let limits = std::iter::repeat_n(SKIPPED_HOST_TIMEOUT, skipped).chain(std::iter::repeat(address.connect_timeout));
    candidates.extend_from_within(..skipped);
    let mut best: Option<(usize, Connection)> = None;
    for (endpoint, limit) in candidates.into_iter().zip(limits) {
        let opening = Box::pin(try_server(address, endpoint, purpose));
        match tokio::time::timeout(limit, opening).await.unwrap_or_else(|_| Err(timed_out())) {
            Ok(Some((flaws, connection))) if best.as_ref().is_some_and(|best| best.0 <= flaws) => {
                connection.close().await;
            }
            Ok(Some(found)) => best = Some(found),
            Ok(None) => {
                let message = format!("{} does not match target_session_attrs", address.hosts[endpoint.host].0);
                failures.push((None, address.unreachable(io::Error::other(message))));
            }
            Err(error) => failures.push((Some(endpoint.host), error)),
        }
        if matches!(best, Some((0, _))) {
            break;
        }
    }
    // A server that refuses the login may be the primary, which no lesser one must replace. One that starts or stops is down.
    let is_down =
        |error: &PostgresError| matches!(error, PostgresError::Connection { .. }) || error.is(CANNOT_CONNECT_NOW);
    let refusal = failures.iter().position(|(_, error)| !is_down(error));
    let Some((flaws, mut connection)) = best.filter(|(flaws, _)| *flaws == 0 || refusal.is_none()) else {
        let cause = refusal.or_else(|| failures.iter().position(|(host, _)| host.is_some())).unwrap_or(0);
        return Err(failures.into_iter().nth(cause).map_or_else(timed_out, |(_, error)| error));
    };
    let Endpoint { host: chosen, socket } = connection.endpoint;
    *last_used() = socket;
    let may_be_better = |host: usize| host < chosen || host > chosen && flaws > 0;
    // A primary replaces another one for good. A standby, or a primary in the place of a standby, only stands in.
    if let Some((_, error)) = failures.into_iter().find(|(host, _)| host.is_some_and(may_be_better))
        && (address.target.preferred.contains(&IS_STANDBY) || connection.is_true(IS_STANDBY).await?)
    {
        connection.stands_in_for = Some(error);
    }
    Ok(connection)
}

/// Logs in at one server, and counts the preferred conditions that the server does not meet. `None` if the server does not meet
/// the required one.
async fn try_server(
    address: &Address,
    endpoint: Endpoint,
    purpose: Purpose,
) -> Result<Option<(usize, Connection)>, PostgresError> {
    let mut connection = match Connection::open_at(address, endpoint, purpose).await {
        // Replication connections have a limit of their own, which the application does not use up.
        Err(full) if full.is(TOO_MANY_CONNECTIONS) && purpose == Purpose::SimpleQueries => {
            Connection::open_at(address, endpoint, Purpose::Replication).await.map_err(|_| full)?
        }
        opened => opened?,
    };
    if let Some(condition) = address.target.required
        && !connection.is_true(condition).await?
    {
        connection.close().await;
        return Ok(None);
    }
    let preferred = if address.hosts.len() > 1 { address.target.preferred } else { &[] };
    let mut flaws = 0;
    for condition in preferred {
        flaws += usize::from(!connection.is_true(condition).await?);
    }
    Ok(Some((flaws, connection)))
}
