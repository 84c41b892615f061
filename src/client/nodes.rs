//! The nodes of a [`Client`](crate::Client): a name with several addresses is several nodes. Names are resolved before the first
//! call, and again after a failure. TLS and `:authority` keep the name.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_io::{GrpcEndpoint, Resolver};
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::internal::{Attempt, CallError, CallKind, Failover, Probing, SetupError, Timeout};

/// The longest wait of a call for name servers. A slower lookup goes on, and serves a later call.
const MAX_LOOKUP_WAIT: Duration = Duration::from_millis(300);
/// The most nodes for one name.
const MAX_ADDRESSES: usize = 32;

#[derive(Debug)]
pub(crate) struct Nodes {
    endpoints: Vec<(String, GrpcEndpoint)>,
    resolver: Resolver,
    timeout: Duration,
    needs_lookup: AtomicBool,
    current: Mutex<Resolved>,
}

#[derive(Debug)]
struct Resolved {
    /// For each endpoint, its addresses if it has several.
    addresses: Vec<Vec<IpAddr>>,
    failover: Arc<Failover>,
}

impl Resolved {
    fn new(
        endpoints: &[(String, GrpcEndpoint)],
        addresses: Vec<Vec<IpAddr>>,
        resolver: &Resolver,
        timeout: Duration,
    ) -> Self {
        let mut nodes = Vec::new();
        for ((name, endpoint), ips) in endpoints.iter().zip(&addresses) {
            if ips.is_empty() {
                nodes.push((name.clone(), endpoint.clone(), resolver.clone()));
            }
            nodes.extend(ips.iter().map(|ip| (format!("{name} ({ip})"), endpoint.clone(), resolver.pinned_to(*ip))));
        }
        Self {
            addresses,
            failover: Arc::new(Failover::with_resolvers(nodes, Timeout::Total(timeout), Probing::Patient)),
        }
    }
}

impl Nodes {
    pub(crate) fn new(
        endpoints: Vec<(String, GrpcEndpoint)>,
        resolver: Resolver,
        timeout: Duration,
    ) -> Result<Self, SetupError> {
        if endpoints.is_empty() {
            return Err(SetupError::NoEndpoint);
        }
        let current = Mutex::new(Resolved::new(&endpoints, vec![Vec::new(); endpoints.len()], &resolver, timeout));
        Ok(Self { endpoints, resolver, timeout, needs_lookup: AtomicBool::new(true), current })
    }

    pub(crate) async fn call<T, F, Answer>(&self, kind: CallKind, send: F) -> Result<Response<T>, CallError>
    where
        F: Fn(Attempt) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + self.timeout;
        if self.needs_lookup.load(Ordering::Relaxed) {
            self.resolve().await;
        }
        let failover = Arc::clone(&self.current.lock().failover);
        let preferred = failover.preferred();
        let answer = failover.call_hedged(kind, deadline, send).await;
        if answer.as_ref().is_err_and(CallError::is_transient) || failover.preferred() != preferred {
            self.needs_lookup.store(true, Ordering::Relaxed);
        }
        answer
    }

    /// Keeps the connections, unless the addresses have changed.
    fn resolve(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let found = join_all((0..self.endpoints.len()).map(|at| self.look_up(at))).await;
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
                *current = Resolved::new(&self.endpoints, addresses, &self.resolver, self.timeout);
            }
            self.needs_lookup.store(false, Ordering::Relaxed);
        })
    }

    /// An entry of [`Resolved::addresses`]; `None` if the lookup fails or is late.
    async fn look_up(&self, at: usize) -> Option<Vec<IpAddr>> {
        let lookup = self.resolver.resolve(self.endpoints[at].1.host_name()?, 0);
        let found = tokio::time::timeout(MAX_LOOKUP_WAIT.min(self.timeout / 8), lookup).await.ok()?.ok()?;
        Some(if found.len() > 1 { found.iter().take(MAX_ADDRESSES).map(SocketAddr::ip).collect() } else { Vec::new() })
    }
}
