//! Resolves host names for all outgoing connections, apart from the deadline of any call.
//!
//! With a dead first name server, each lookup takes five seconds, which is longer than most calls wait. So a lookup goes on
//! when its call gives up, and the next connection uses the result. Every new connection starts a lookup; if that lookup is
//! slow or fails, the connection takes the last good addresses. Those may be stale, like any DNS record: TLS checks who is
//! at an address, and so does every message between nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, TryFutureExt as _};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a lookup may take before connections use the last good addresses.
const PATIENCE: Duration = Duration::from_millis(250);
/// A lookup that takes longer is logged.
const SLOW: Duration = Duration::from_secs(1);
/// The shortest time between two warnings about one name.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// With more names than this, those without a running lookup are forgotten.
const MAX_NAMES: usize = 1024;
/// Operators' filters name this target.
const LOG_TARGET: &str = "quorate::raft::network::resolver";

type Addresses = Result<Vec<SocketAddr>, String>;
/// Starts the lookup of a name, which ends by calling the function, whether or not anybody still waits.
type LookUp = dyn Fn(String, Box<dyn FnOnce(Addresses) + Send>) -> io::Result<()> + Send + Sync;

/// Opens the TCP connection for a URI.
pub type TcpConnector = HttpConnector<Resolver>;

/// The names that were looked up. Cheap to clone.
#[derive(Clone)]
pub struct Resolver {
    look_up: Arc<LookUp>,
    names: Arc<Mutex<BTreeMap<String, NameState>>>,
    /// See [`Self::pinned_to`].
    pinned: Option<IpAddr>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").field("pinned", &self.pinned).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct NameState {
    last_good: Option<Vec<SocketAddr>>,
    /// The lookup that runs, and when it began.
    pending: Option<(Instant, Shared<oneshot::Receiver<Addresses>>)>,
    /// Whether the last connection took `last_good` without a lookup that confirmed it.
    is_unconfirmed: bool,
    warned: Option<Instant>,
}

impl Default for Resolver {
    /// Uses the resolver of the system, on a thread of its own: callers in several runtimes share a lookup, and no runtime
    /// waits for one when it stops.
    fn default() -> Self {
        Self::with(Arc::new(|host, done| {
            let look_up =
                move || done((host, 0).to_socket_addrs().map(Vec::from_iter).map_err(|error| error.to_string()));
            std::thread::Builder::new().name("dns".to_owned()).spawn(look_up).map(drop)
        }))
    }
}

impl Resolver {
    /// The resolver of this process. Its results outlast the clients that are made for one attempt.
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<Resolver> = LazyLock::new(Resolver::default);
        &SHARED
    }

    /// A resolver with another source of addresses than the system's.
    pub fn with(look_up: Arc<LookUp>) -> Self {
        Self { look_up, names: Arc::default(), pinned: None }
    }

    /// The same resolver for one of a name's servers, for as long as the name has this address. The addresses of the other IP version
    /// remain as a fallback, since a network may route only one version.
    #[must_use]
    pub fn pinned_to(&self, ip: IpAddr) -> Self {
        Self { pinned: Some(ip), ..self.clone() }
    }

    /// A connector for any scheme, without Nagle's delay. A connect timeout that is set on it does not include the lookup.
    pub fn connector(&self) -> TcpConnector {
        let mut tcp = HttpConnector::new_with_resolver(self.clone());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp
    }

    /// The addresses of `host` for a new connection, with `port`.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let (last_good, (began, lookup)) = {
            let mut names = self.names.lock();
            if names.len() > MAX_NAMES {
                names.retain(|_, name| name.pending.is_some());
            }
            let name = names.entry(host.to_owned()).or_default();
            let pending = name.pending.take().map_or_else(|| self.start(host), Ok)?;
            (name.last_good.clone(), name.pending.insert(pending).clone())
        };
        let lookup = lookup.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string())));
        let (mut addresses, is_unconfirmed) = match last_good {
            None => (lookup.await.map_err(io::Error::other)?, false),
            Some(last_good) => match tokio::time::timeout_at(began + PATIENCE, lookup).await {
                Ok(Ok(addresses)) => (addresses, false),
                Ok(Err(_)) | Err(_) => (last_good, true),
            },
        };
        self.names.lock().entry(host.to_owned()).or_default().is_unconfirmed = is_unconfirmed;
        if let Some(pinned) = addresses.iter().copied().find(|address| Some(address.ip()) == self.pinned) {
            addresses.retain(|address| address.is_ipv4() != pinned.is_ipv4());
            addresses.insert(0, pinned);
        }
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// Whether the last connection to `address` went to an IP address that the name may no longer have.
    pub fn is_unconfirmed(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.names.lock().get(host).is_some_and(|name| name.is_unconfirmed)
    }

    fn start(&self, host: &str) -> io::Result<(Instant, Shared<oneshot::Receiver<Addresses>>)> {
        let (began, (sender, receiver)) = (Instant::now(), oneshot::channel());
        let (resolver, name) = (self.clone(), host.to_owned());
        let done = move |found: Addresses| {
            resolver.record(&name, &found, began.elapsed());
            // Nobody may be waiting.
            let _ = sender.send(found);
        };
        (self.look_up)(host.to_owned(), Box::new(done))?;
        Ok((began, receiver.shared()))
    }

    fn record(&self, host: &str, found: &Addresses, took: Duration) {
        let mut names = self.names.lock();
        let name = names.entry(host.to_owned()).or_default();
        name.pending = None;
        name.last_good = found.clone().ok().or(name.last_good.take());
        let hidden_error = found.as_ref().err().filter(|_| name.last_good.is_some());
        if (took <= SLOW && hidden_error.is_none()) || name.warned.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        name.warned = Some(Instant::now());
        drop(names);
        match hidden_error {
            Some(error) => {
                tracing::warn!(target: LOG_TARGET, host, error, "a DNS lookup failed, so the last known address is used");
            }
            None => tracing::warn!(
                target: LOG_TARGET,
                host,
                "a DNS lookup takes longer than {SLOW:?}, which delays new connections: check the name servers"
            ),
        }
    }
}

impl tower::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.clone();
        async move { resolver.resolve(name.as_str(), 0).await }.map_ok(Vec::into_iter).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long a lookup takes, and the last byte of the address that it finds.
    type Answer = (u64, Option<u8>);

    fn resolver(answer: &Arc<Mutex<Answer>>) -> Resolver {
        let answer = Arc::clone(answer);
        Resolver::with(Arc::new(move |_, done| {
            let (seconds, found) = *answer.lock();
            let found = found.map(|last| vec![SocketAddr::from(([10, 0, 0, last], 0))]);
            let took = tokio::time::sleep(Duration::from_secs(seconds));
            tokio::spawn(took.map(move |()| done(found.ok_or_else(|| "no such name".to_owned()))));
            Ok(())
        }))
    }

    /// What a call finds that waits for two seconds, and whether a lookup has confirmed that.
    async fn call(resolver: &Resolver) -> Option<(String, bool)> {
        let found = tokio::time::timeout(Duration::from_secs(2), resolver.resolve("peer", 1)).await;
        Some((found.ok()?.ok()?.first()?.ip().to_string(), !resolver.is_unconfirmed("peer:50151")))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_outlives_its_call_and_the_last_good_address_stays() {
        let answer = Arc::new(Mutex::new((0, None)));
        let resolver = resolver(&answer);
        let found = |ip: &str, is_confirmed| Some((ip.to_owned(), is_confirmed));
        assert_eq!(call(&resolver).await, None, "the name does not exist yet");

        *answer.lock() = (5, Some(1));
        assert_eq!([call(&resolver).await, call(&resolver).await], [None, None]);
        assert_eq!(call(&resolver).await, found("10.0.0.1", true), "the third call gets the lookup of the first");

        *answer.lock() = (5, Some(2));
        assert_eq!(call(&resolver).await, found("10.0.0.1", false));
        tokio::time::sleep(Duration::from_secs(5)).await;
        *answer.lock() = (0, None);
        assert_eq!(
            call(&resolver).await,
            found("10.0.0.2", false),
            "the slow lookup has ended, and the next one fails"
        );

        *answer.lock() = (0, Some(3));
        assert_eq!(call(&resolver).await, found("10.0.0.3", true));
    }

    #[test]
    fn a_lookup_outlives_the_runtime_that_began_it() {
        let resolver = Resolver::default();
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime().block_on(async { resolver.resolve("localhost", 1).now_or_never() });
        let found = runtime().block_on(resolver.resolve("localhost", 5432)).unwrap();
        assert!(!found.is_empty() && found.iter().all(|at| at.ip().is_loopback() && at.port() == 5432), "{found:?}");
    }
}
