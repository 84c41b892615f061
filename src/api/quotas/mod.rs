//! Limits on the use of this node, for each key and for all together: requests per second, concurrent requests,
//! watches, and memory for request bodies.
//!
//! A request reserves its places before its body is read, and releases them when its answer has been sent. Without a
//! free place it is refused at once, because waiting in a queue of unknown length helps nobody.

mod memory;
mod refusals;
mod store_rates;

use std::sync::Arc;

pub(crate) use memory::{MemoryBudget, MemoryShare};
use parking_lot::Mutex;
use quorate_core::model::{Error, ErrorCode, limits};
use quorate_runtime::security::{KeyHolder, RateLimits, Usage};
use quorate_runtime::telemetry::METRICS;
use quorate_service::AdmissionControl;
use refusals::{QuotaOwner, refused, too_many_watches};
pub(crate) use store_rates::StoreRates;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::methods::{CallKind, Method};
use crate::to_status;

/// The limits of a node for requests.
#[derive(Debug, Clone, Copy)]
pub struct RequestLimits {
    /// The limits of all keys together, except for administration of the cluster.
    pub node: RateLimits,
    /// The limits of all keys together, in each named store.
    pub store: RateLimits,
    /// The maximum number of open watches.
    pub watches: usize,
}

/// The current use of the limits.
#[derive(Debug)]
pub(crate) struct Quotas {
    node: Usage,
    stores: Option<Arc<StoreRates>>,
    watches: Arc<Semaphore>,
    max_watches: usize,
    memory: MemoryBudget,
    /// The admission to the evaluation threads.
    admission_control: Option<AdmissionControl>,
}

/// The places of one request. Clones share them; the last one releases them on drop.
#[derive(Debug, Clone)]
pub(crate) struct RequestPermit(Arc<ReservedPermits>);

#[derive(Debug)]
struct ReservedPermits {
    _places: [Option<OwnedSemaphorePermit>; 2],
    _watch: Option<OpenWatch>,
    share: Mutex<MemoryShare>,
}

impl RequestPermit {
    /// Reserves memory for this many more bytes of the request.
    pub(crate) fn reserve_memory(&self, bytes: usize) -> Result<(), Status> {
        let reserved = self.0.share.lock().reserve(bytes);
        reserved.map_err(|status| to_status(Error::new(ErrorCode::ResourceExhausted, status.message())))
    }
}

#[derive(Debug)]
struct OpenWatch {
    _place: OwnedSemaphorePermit,
}

impl OpenWatch {
    fn new(permit: OwnedSemaphorePermit) -> Self {
        METRICS.watches.inc();
        Self { _place: permit }
    }
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        METRICS.watches.dec();
    }
}

impl Quotas {
    pub(crate) fn new(limits: RequestLimits) -> Self {
        Self {
            node: Usage::new(limits.node),
            stores: StoreRates::new(limits.store),
            watches: Arc::new(Semaphore::new(limits.watches)),
            max_watches: limits.watches,
            memory: MemoryBudget::at_most(limits::GRPC_BODIES_BYTES),
            admission_control: None,
        }
    }

    /// Adds `admission_control`, which evaluated calls must pass before their body is read.
    pub(crate) fn with_admission_control(self, admission_control: AdmissionControl) -> Self {
        Self { admission_control: Some(admission_control), ..self }
    }

    /// The request rates of stores, if they are limited.
    pub(crate) fn stores(&self) -> Option<Arc<StoreRates>> {
        self.stores.clone()
    }

    /// Reserves the places of one more request of this key. A watch, which is open for hours and costs nothing while it
    /// waits, counts against the limit of watches instead of that of requests.
    pub(crate) fn begin(&self, holder: &KeyHolder, method: Option<&Method>) -> Result<RequestPermit, Error> {
        let key = if holder.token.is_some() { QuotaOwner::Token(&holder.name) } else { QuotaOwner::Key(&holder.name) };
        let kind = method.map_or(CallKind::Plain, |method| method.kind);
        // Operators must have access even to an overloaded node.
        let node = (!method.is_some_and(Method::is_administration)).then_some(&self.node);
        if let Some(admission_control) = &self.admission_control
            && kind == CallKind::Evaluated
        {
            admission_control.enter()?;
        }
        let mut permits = [None, None];
        let mut watch = None;
        if matches!(kind, CallKind::Watch | CallKind::Follow) {
            watch = Some(self.watch()?);
        } else {
            permits[0] = holder.usage.permit().map_err(|exceeded| refused(exceeded, key))?;
            if let Some(node) = node {
                permits[1] = node.permit().map_err(|exceeded| refused(exceeded, QuotaOwner::Node))?;
            }
        }
        // Counted last, because the rate cannot be given back.
        holder.usage.count().map_err(|exceeded| refused(exceeded, key))?;
        if let Some(node) = node {
            node.count().map_err(|exceeded| refused(exceeded, QuotaOwner::Node))?;
        }
        Ok(RequestPermit(Arc::new(ReservedPermits {
            _places: permits,
            _watch: watch,
            share: Mutex::new(self.memory.share()),
        })))
    }

    fn watch(&self) -> Result<OpenWatch, Error> {
        let permit = Arc::clone(&self.watches).try_acquire_owned();
        permit.map(OpenWatch::new).map_err(|_| too_many_watches(self.max_watches))
    }
}

/// Only watches are limited, at a number that no test reaches.
#[cfg(test)]
impl Default for Quotas {
    fn default() -> Self {
        Self::new(RequestLimits { node: RateLimits::default(), store: RateLimits::default(), watches: 10_000 })
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use quorate_core::model::ErrorCode;

    use super::*;

    const CHECK: &str = "/authzed.api.v1.PermissionsService/CheckPermission";
    const WATCH: &str = "/authzed.api.v1.WatchService/Watch";
    const STATUS: &str = "/quorate.v1.ClusterService/Status";

    fn begin(quotas: &Quotas, holder: &KeyHolder, path: &str) -> Result<RequestPermit, Error> {
        quotas.begin(holder, Some(Method::at(path).expect("one of ours")))
    }

    fn holder(rate_limits: RateLimits) -> KeyHolder {
        KeyHolder::unbound("billing", rate_limits)
    }

    #[test]
    fn a_key_and_the_node_are_bounded_each_and_operators_get_through() {
        let two = RateLimits { concurrent: NonZeroU32::new(2), ..RateLimits::default() };
        let quotas = Quotas::new(RequestLimits { node: two, store: RateLimits::default(), watches: 1 });
        let bounded = holder(RateLimits { concurrent: NonZeroU32::new(1), ..two });
        let free = holder(RateLimits::default());
        let first = begin(&quotas, &bounded, CHECK).expect("room");
        let error = begin(&quotas, &bounded, CHECK).expect_err("one at a time");
        assert!(error.code == ErrorCode::ResourceExhausted && error.message.contains("billing"), "{error:?}");
        let second = begin(&quotas, &free, CHECK).expect("room for another key");
        assert!(begin(&quotas, &free, CHECK).expect_err("full").message.contains("this node"));
        begin(&quotas, &free, STATUS).expect("operators get through");
        let watch = begin(&quotas, &bounded, WATCH).expect("a watch takes no place of a request");
        assert_eq!(begin(&quotas, &free, WATCH).expect_err("one only").details, [("limit", "watches".to_owned())]);
        drop((first.clone(), watch));
        let error = begin(&quotas, &bounded, CHECK).expect_err("a clone is not the last one");
        assert!(error.message.contains("billing"), "{error:?}");
        drop((first, second));
        begin(&quotas, &bounded, CHECK).expect("given back");
        begin(&quotas, &bounded, WATCH).expect("given back");
    }

    #[test]
    fn too_many_in_a_second_are_told_when_to_come_again() {
        let rate = RateLimits { rate: NonZeroU32::new(2), ..RateLimits::default() };
        let quotas =
            Quotas::new(RequestLimits { node: RateLimits::default(), store: RateLimits::default(), watches: 1 });
        let bounded = holder(rate);
        begin(&quotas, &bounded, CHECK).expect("the first");
        begin(&quotas, &bounded, STATUS).expect("the second");
        let error = begin(&quotas, &bounded, CHECK).expect_err("the third within a second");
        assert_eq!(error.code, ErrorCode::RateLimited);
        assert!(error.retry_after.is_some_and(|wait| !wait.is_zero()));
        begin(&quotas, &holder(rate), CHECK).expect("another key");
    }

    #[test]
    fn all_keys_together_are_bounded_in_a_second_too() {
        let node = RateLimits { rate: NonZeroU32::new(2), ..RateLimits::default() };
        let quotas = Quotas::new(RequestLimits { node, store: RateLimits::default(), watches: 1 });
        let holders = [holder(RateLimits::default()), holder(RateLimits::default())];
        for holder in &holders {
            begin(&quotas, holder, CHECK).expect("one of two");
        }
        let error = (0..1000).find_map(|_| begin(&quotas, &holders[0], CHECK).err()).expect("two a second");
        assert_eq!((error.code, &error.details), (ErrorCode::RateLimited, &vec![("limit_of", "node".to_owned())]));
        begin(&quotas, &holders[1], STATUS).expect("operators get through");
    }

    #[test]
    fn what_would_wait_for_too_long_is_refused_before_it_is_read() {
        let quotas = Quotas::new(RequestLimits {
            node: RateLimits { concurrent: NonZeroU32::new(1), ..RateLimits::default() },
            store: RateLimits::default(),
            watches: 1,
        })
        .with_admission_control(AdmissionControl::closed());
        let holder = holder(RateLimits::default());
        let error =
            begin(&quotas, &holder, "/authzed.api.v1.PermissionsService/CheckBulkPermissions").expect_err("closed");
        assert_eq!(error.code, ErrorCode::ResourceExhausted);
        assert!(error.retry_after.is_some_and(|wait| !wait.is_zero()));
        begin(&quotas, &holder, CHECK).expect("a single check is tried at once");
    }

    #[test]
    fn what_finds_no_place_is_not_counted() {
        let rate_limits =
            RateLimits { rate: NonZeroU32::new(1), burst: NonZeroU32::new(2), concurrent: NonZeroU32::new(1) };
        let quotas =
            Quotas::new(RequestLimits { node: RateLimits::default(), store: RateLimits::default(), watches: 1 });
        let bounded = holder(rate_limits);
        let first = begin(&quotas, &bounded, CHECK).expect("room");
        for _ in 0..3 {
            assert_eq!(begin(&quotas, &bounded, CHECK).expect_err("no place").code, ErrorCode::ResourceExhausted);
        }
        drop(first);
        begin(&quotas, &bounded, CHECK).expect("the second that is counted");
    }
}
