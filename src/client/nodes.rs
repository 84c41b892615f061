//! The nodes of a [`Client`](crate::Client): a name with several addresses is several nodes. Names are resolved before the first
//! call, and again after a failure. TLS and `:authority` keep the name.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_io::{GrpcEndpoint, Resolver};
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::abandoned_calls::AbandonedCalls;
use crate::internal::{Attempt, CallError, CallKind, Failover, ServingNode, SetupError, refuse_exposed_key};

/// The longest wait of a call for name servers. A slower lookup goes on, and serves a later call.
const MAX_LOOKUP_WAIT: Duration = Duration::from_millis(300);
/// The most nodes for one name.
const MAX_ADDRESSES: usize = 32;
/// How often a read is repeated after a proxy's error, and the pause before. A load balancer may have other servers; if it has
/// none, the read still fails quickly.
const PROXY_RETRIES: usize = 4;
const PROXY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct Nodes {
    endpoints: Vec<(String, GrpcEndpoint)>,
    resolver: Resolver,
    needs_lookup: AtomicBool,
    current: Mutex<Resolved>,
    abandoned: Mutex<AbandonedCalls>,
}

/// A call that waits for its answer. If its caller gives up, later calls may begin at another node.
struct OpenCall<'a> {
    nodes: &'a Nodes,
    failover: &'a Failover,
    /// The position of the node at which the call began.
    first: usize,
    begun: Instant,
    timeout: Duration,
    /// Only a read shows that its node is silent. A write can wait for another node, and that node may be the next one.
    is_read: bool,
    has_ended: bool,
}

impl OpenCall<'_> {
    fn end(mut self, error: Option<&CallError>) {
        self.has_ended = true;
        self.nodes.abandoned.lock().note_answer(Instant::now());
        let is_unserved = error.is_some_and(CallError::is_transient);
        // The hedge has failed too, as it does if two nodes are cut off together.
        if self.is_read && is_unserved && self.begun.elapsed() >= self.timeout / 2 {
            self.failover.pass_over(self.first, "a call that began there was not served in time");
        }
        if is_unserved || self.failover.preferred() != self.first {
            self.nodes.needs_lookup.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let is_abandoned = self.is_read && !self.has_ended && self.failover.preferred() == self.first;
        if is_abandoned && self.nodes.abandoned.lock().add(self.begun, Instant::now()) {
            self.failover.pass_over(self.first, "callers have given up waiting for it");
            self.nodes.needs_lookup.store(true, Ordering::Relaxed);
        }
    }
}

/// Ends the need for a lookup even if the caller gives up first. Otherwise a silent name server would fail all impatient callers.
struct OpenLookup<'a> {
    needs_lookup: &'a AtomicBool,
}

impl Drop for OpenLookup<'_> {
    fn drop(&mut self) {
        self.needs_lookup.store(false, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct Resolved {
    /// For each endpoint, its addresses if they belong to several nodes.
    addresses: Vec<Vec<IpAddr>>,
    failover: Arc<Failover>,
}

impl Resolved {
    fn new(endpoints: &[(String, GrpcEndpoint)], addresses: Vec<Vec<IpAddr>>, resolver: &Resolver) -> Self {
        let mut nodes = Vec::new();
        for ((name, endpoint), ips) in endpoints.iter().zip(&addresses) {
            if ips.is_empty() {
                nodes.push((name.clone(), endpoint.clone(), resolver.clone()));
            }
            nodes.extend(ips.iter().map(|ip| (format!("{name} ({ip})"), endpoint.clone(), resolver.pinned_to(*ip))));
        }
        Self { addresses, failover: Arc::new(Failover::of_client(nodes)) }
    }
}

impl Nodes {
    pub(crate) fn new(endpoints: Vec<(String, GrpcEndpoint)>, resolver: Resolver) -> Result<Self, SetupError> {
        if endpoints.is_empty() {
            return Err(SetupError::NoEndpoint);
        }
        let current = Mutex::new(Resolved::new(&endpoints, vec![Vec::new(); endpoints.len()], &resolver));
        Ok(Self { endpoints, resolver, needs_lookup: AtomicBool::new(true), current, abandoned: Mutex::default() })
    }

    /// Fails if a client with a key could not have been built with these endpoints.
    pub(crate) fn refuse_exposed_key(&self) -> Result<(), SetupError> {
        self.endpoints.iter().try_for_each(|(name, node)| {
            refuse_exposed_key(name, node.endpoint.uri().scheme() == Some(&http::uri::Scheme::HTTPS))
        })
    }

    pub(crate) fn serving(&self) -> ServingNode {
        self.current.lock().failover.serving()
    }

    pub(crate) async fn call<T, F, Answer>(
        &self,
        kind: CallKind,
        timeout: Duration,
        send: F,
    ) -> Result<Response<T>, CallError>
    where
        F: Fn(Attempt) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + timeout;
        if self.needs_lookup.load(Ordering::Relaxed) {
            self.resolve(timeout).await;
        }
        let failover = Arc::clone(&self.current.lock().failover);
        let first = failover.preferred();
        let (begun, is_read) = (Instant::now(), kind == CallKind::Read);
        let call = OpenCall { nodes: self, failover: &failover, first, begun, timeout, is_read, has_ended: false };
        let mut retries = if is_read { PROXY_RETRIES } else { 0 };
        let answer = loop {
            let answer = failover.call_hedged(kind, timeout, deadline, &send).await;
            // A retry in the second half of the time would be hedged at once.
            let has_time = Instant::now() + PROXY_PAUSE < deadline - timeout / 2;
            let is_of_proxy = answer.as_ref().is_err_and(|error| error.is_bad_gateway() || error.is_unexplained());
            if retries == 0 || !has_time || !is_of_proxy {
                break answer;
            }
            retries -= 1;
            tracing::info!("retrying a read after a proxy's error");
            tokio::time::sleep(PROXY_PAUSE).await;
        };
        call.end(answer.as_ref().err());
        answer
    }

    /// Keeps the connections, unless the addresses have changed.
    fn resolve(&self, timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _lookup = OpenLookup { needs_lookup: &self.needs_lookup };
            let found = join_all((0..self.endpoints.len()).map(|at| self.look_up(at, timeout))).await;
            let mut current = self.current.lock();
            let mut addresses = current.addresses.clone();
            for (known, found) in addresses.iter_mut().zip(found) {
                // Name servers shuffle their answers.
                if let Some(found) =
                    found.filter(|found| found.len() != known.len() || found.iter().any(|ip| !known.contains(ip)))
                {
                    *known = found;
                }
            }
            if addresses != current.addresses {
                *current = Resolved::new(&self.endpoints, addresses, &self.resolver);
            }
        })
    }

    /// An entry of [`Resolved::addresses`]; `None` if the lookup fails or is late.
    async fn look_up(&self, at: usize, timeout: Duration) -> Option<Vec<IpAddr>> {
        let lookup = self.resolver.resolve(self.endpoints[at].1.host_name()?, 0);
        let found = tokio::time::timeout(MAX_LOOKUP_WAIT.min(timeout / 8), lookup).await.ok()?.ok()?;
        Some(node_addresses(&found))
    }
}

/// The addresses of a name's nodes; none if the name is one server. `localhost`, with one address of each IP version, is one
/// server: a hedge would only double its load, and a connection tries both addresses anyway.
fn node_addresses(found: &[SocketAddr]) -> Vec<IpAddr> {
    let mut seen = HashSet::new();
    let ips: Vec<IpAddr> = found.iter().map(SocketAddr::ip).filter(|ip| seen.insert(*ip)).take(MAX_ADDRESSES).collect();
    let ipv4 = ips.iter().filter(|ip| ip.is_ipv4()).count();
    if ipv4 > 1 || ips.len() - ipv4 > 1 { ips } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_of_each_ip_version_is_one_server() {
        let count = |ips: &[&str]| {
            node_addresses(&Vec::from_iter(ips.iter().map(|ip| SocketAddr::new(ip.parse().unwrap(), 0)))).len()
        };
        assert_eq!([count(&["::1", "127.0.0.1"]), count(&["::1", "127.0.0.1", "127.0.0.1"])], [0, 0]);
        assert_eq!([count(&["10.0.0.1", "10.0.0.2"]), count(&["fd00::1", "fd00::2", "10.0.0.1"])], [2, 3]);
    }
}
