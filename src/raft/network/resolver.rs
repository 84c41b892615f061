//! Resolves the host names of other nodes, apart from the deadline of any call.
//!
//! With a dead first name server, each lookup takes five seconds, which is longer than any call waits. So a lookup goes on
//! when its call gives up, and the next connection uses the result. Every new connection starts a lookup; if that lookup is
//! slow or fails, the connection takes the last good addresses. The receiver checks who is meant, so a stale address is safe.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quorate_runtime::log_warn;
use tokio::time::Instant;

/// How long a lookup may take before connections use the last good addresses.
const PATIENCE: Duration = Duration::from_millis(250);
/// A lookup that takes longer is logged.
const SLOW: Duration = Duration::from_secs(1);
/// The shortest time between two warnings about one name.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

type Addresses = Result<Vec<SocketAddr>, String>;
type LookUp = dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync;

/// The names that one node has looked up. Cheap to clone.
#[derive(Clone)]
pub(super) struct Resolver {
    look_up: Arc<LookUp>,
    names: Arc<Mutex<BTreeMap<String, NameState>>>,
}

#[derive(Default)]
struct NameState {
    last_good: Option<Vec<SocketAddr>>,
    /// The lookup that runs, and when it began.
    pending: Option<(Instant, Shared<BoxFuture<'static, Addresses>>)>,
    /// Whether the last connection took `last_good` without a lookup that confirmed it.
    is_unconfirmed: bool,
    warned: Option<Instant>,
}

impl Default for Resolver {
    /// Uses the resolver of the system.
    fn default() -> Self {
        Self::with(Arc::new(|host| async move { Ok(tokio::net::lookup_host((host, 0)).await?.collect()) }.boxed()))
    }
}

impl Resolver {
    fn with(look_up: Arc<LookUp>) -> Self {
        Self { look_up, names: Arc::default() }
    }

    /// The addresses of `host` for a new connection, without a port.
    pub(super) async fn resolve(self, host: String) -> io::Result<std::vec::IntoIter<SocketAddr>> {
        let (last_good, (began, lookup)) = {
            let mut names = self.names.lock();
            let name = names.entry(host.clone()).or_default();
            let pending = name.pending.get_or_insert_with(|| {
                let task = tokio::spawn(self.clone().refresh(host.clone()));
                (
                    Instant::now(),
                    task.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared(),
                )
            });
            (name.last_good.clone(), pending.clone())
        };
        let (addresses, is_unconfirmed) = match last_good {
            None => (lookup.await.map_err(io::Error::other)?, false),
            Some(last_good) => match tokio::time::timeout_at(began + PATIENCE, lookup).await {
                Ok(Ok(addresses)) => (addresses, false),
                Ok(Err(_)) | Err(_) => (last_good, true),
            },
        };
        self.names.lock().entry(host).or_default().is_unconfirmed = is_unconfirmed;
        Ok(addresses.into_iter())
    }

    /// Whether the last connection to `address` went to an IP address that the name may no longer have.
    pub(super) fn is_unconfirmed(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.names.lock().get(host).is_some_and(|name| name.is_unconfirmed)
    }

    async fn refresh(self, host: String) -> Addresses {
        let mut lookup = (self.look_up)(host.clone());
        let found = match tokio::time::timeout(SLOW, &mut lookup).await {
            Ok(found) => found,
            Err(_) => {
                if self.may_warn(&host) {
                    log_warn!(
                        host,
                        "a DNS lookup takes longer than {SLOW:?}, which delays new connections: check the name servers"
                    );
                }
                lookup.await
            }
        };
        let found = found.map_err(|error| error.to_string());
        let has_fallback = {
            let mut names = self.names.lock();
            let name = names.entry(host.clone()).or_default();
            name.pending = None;
            name.last_good = found.clone().ok().or(name.last_good.take());
            name.last_good.is_some()
        };
        if let Err(error) = &found
            && has_fallback
            && self.may_warn(&host)
        {
            log_warn!(host, error, "a DNS lookup failed, so the last known address is used");
        }
        found
    }

    fn may_warn(&self, host: &str) -> bool {
        let mut names = self.names.lock();
        let warned = &mut names.entry(host.to_owned()).or_default().warned;
        let is_due = warned.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due {
            *warned = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long a lookup takes, and the last byte of the address that it finds.
    type Answer = (u64, Option<u8>);

    fn resolver(answer: &Arc<Mutex<Answer>>) -> Resolver {
        let answer = Arc::clone(answer);
        Resolver::with(Arc::new(move |_| {
            let (seconds, found) = *answer.lock();
            async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                found
                    .map(|last| vec![SocketAddr::from(([10, 0, 0, last], 0))])
                    .ok_or_else(|| io::Error::other("no such name"))
            }
            .boxed()
        }))
    }

    /// What a call finds that waits for two seconds, and whether a lookup has confirmed that.
    async fn call(resolver: &Resolver) -> Option<(String, bool)> {
        let found = tokio::time::timeout(Duration::from_secs(2), resolver.clone().resolve("peer".to_owned())).await;
        Some((found.ok()?.ok()?.next()?.ip().to_string(), !resolver.is_unconfirmed("peer:50151")))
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
}
