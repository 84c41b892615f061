//! Limits on the use of this node, for each key and for all together: requests per second, concurrent requests,
//! watches, and memory for request bodies.
//!
//! A request reserves its permits before its body is read, and releases them when its answer has been sent. Without a
//! free permit it is refused at once, because waiting in a queue of unknown length helps nobody. Each limit that all
//! clients share is a [`FairLimit`], so only a client that is over its share is refused.

mod memory;
mod node_rate;
mod overload;
mod refusals;
mod store_rates;

use std::sync::{Arc, OnceLock};

use ecow::EcoString;
pub(crate) use memory::{DecodedBudget, MemoryBudget, MemoryShare};
use node_rate::NodeRate;
pub(crate) use overload::{delayed_refusal, queues, refusal, sheds};
use parking_lot::Mutex;
use prost::bytes::Bytes;
use quorate_core::model::{Error, limits};
use quorate_io::process_memory;
use quorate_runtime::security::{KeyHolder, LimitExceeded, RateLimits};
use quorate_runtime::sharing::{Claim, Client, FairLimit, UnreadAnswer, UnreadBytes, UnreadMemory};
use quorate_runtime::telemetry::METRICS;
use quorate_service::AdmissionControl;
use quorate_wire::request_messages::RequestMemory;
use refusals::{QuotaOwner, refused, too_many_watches, too_much_unread};
pub(crate) use store_rates::StoreRates;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::codegen::BoxFuture;

use crate::methods::{CallKind, Method, Property};

/// The largest piece of an answer that is not counted as unread. A call has few of them waiting.
const FREE_ANSWER_BYTES: usize = 1 << 10;
/// A compiled schema takes up to this multiple of the memory that is counted for its text.
const COMPILED_FACTOR: usize = 20;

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
    requests: Option<FairLimit>,
    rate: Option<NodeRate>,
    stores: Option<Arc<StoreRates>>,
    watches: FairLimit,
    max_watches: usize,
    memory: MemoryBudget,
    /// For all protocols over HTTP together.
    pub(crate) json_memory: MemoryBudget,
    /// For reads, and for changes: writes that wait for a quorum hold their memory for long, and must keep no read waiting.
    decoded_memory: [DecodedBudget; 2],
    /// The admission to the evaluation threads.
    admission_control: Option<AdmissionControl>,
}

/// The places of one request. Clones share them; the last one releases them on drop.
#[derive(Debug, Clone)]
pub(crate) struct RequestPermit(Arc<ReservedPermits>);

#[derive(Debug)]
struct ReservedPermits {
    client: Client,
    _of_key: [Option<OwnedSemaphorePermit>; 2],
    _of_node: Option<Claim>,
    _watch: Option<OpenWatch>,
    share: Mutex<MemoryShare>,
    decoded_memory: DecodedBudget,
    decoded_share: Mutex<Option<Claim>>,
    /// The multiple of a message's count that the request claims. That makes the request wait, but never refuses it.
    claim_factor: usize,
    unread_memory: Option<UnreadMemory>,
    unread: OnceLock<UnreadAnswer>,
}

tokio::task_local! {
    /// The permit of the change that this task serves.
    static CHANGE: RequestPermit;
}

/// Releases the memory of the request that this task serves: the change is applied, and only waits to be enforced.
pub(crate) fn release_applied_change() {
    // An error means that no quotas apply.
    let _ = CHANGE.try_with(RequestPermit::release_request);
}

/// A piece of an answer, which counts as unread until the transport drops it.
struct AnswerPiece {
    bytes: Bytes,
    _memory: UnreadBytes,
}

impl AsRef<[u8]> for AnswerPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl RequestPermit {
    pub(crate) fn client(&self) -> &Client {
        &self.0.client
    }

    /// The account of what the client has not read of the answer, if that was opened.
    pub(crate) fn opened_unread(&self) -> Option<&UnreadAnswer> {
        self.0.unread.get()
    }

    pub(crate) fn open_unread(&self) -> Option<&UnreadAnswer> {
        let memory = self.0.unread_memory.as_ref()?;
        Some(self.0.unread.get_or_init(|| memory.open(self.0.client.clone())))
    }

    /// Counts a piece of the answer as unread for as long as it exists, which may be longer than the call.
    pub(crate) fn count_until_sent(&self, bytes: Bytes) -> Bytes {
        let Some(unread) = (bytes.len() > FREE_ANSWER_BYTES).then(|| self.open_unread()).flatten() else {
            return bytes;
        };
        Bytes::from_owner(AnswerPiece { _memory: unread.charge(bytes.len()), bytes })
    }

    /// Lets `change` call [`release_applied_change`].
    pub(crate) fn serve_change<F: Future>(self, change: F) -> impl Future<Output = F::Output> {
        CHANGE.scope(self, change)
    }

    /// Releases the memory of the request when the answer begins: no request must wait for a stream, which may never end.
    pub(crate) fn release_request(&self) {
        self.0.share.lock().release();
        *self.0.decoded_share.lock() = None;
    }
}

impl RequestMemory for RequestPermit {
    fn limit(&self) -> usize {
        self.0.decoded_memory.limit()
    }

    fn hold(&self, bytes: usize) -> Result<(), Status> {
        self.0.share.lock().grow_to(bytes.saturating_sub(limits::GRPC_FREE_BYTES))
    }

    fn reserve(&self, bytes: usize) -> BoxFuture<(), Status> {
        let permits = Arc::clone(&self.0);
        let bytes = bytes.saturating_mul(permits.claim_factor);
        Box::pin(async move {
            let claim =
                permits.decoded_memory.reserve(permits.client.clone(), bytes, limits::REQUEST_MEMORY_WAIT).await?;
            *permits.decoded_share.lock() = Some(claim);
            Ok(())
        })
    }

    fn release(&self) {
        *self.0.decoded_share.lock() = None;
    }
}

/// Whom a call of `holder` in `store` counts for.
pub(crate) fn client_of(holder: &KeyHolder, store: EcoString, method: Option<&Method>) -> Client {
    let (is_token, is_change) = (holder.token.is_some(), method.is_some_and(Method::changes));
    Client { store, key: holder.name.clone(), is_token, is_change }
}

#[derive(Debug)]
struct OpenWatch {
    _slot: Claim,
}

impl OpenWatch {
    fn new(permit: Claim) -> Self {
        METRICS.watches.inc();
        Self { _slot: permit }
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
            requests: limits.node.concurrent.map(|requests| FairLimit::new(requests.get() as usize)),
            rate: NodeRate::new(limits.node),
            stores: StoreRates::new(limits.store),
            watches: FairLimit::new(limits.watches),
            max_watches: limits.watches,
            memory: MemoryBudget::new(process_memory::bodies_limit()),
            json_memory: MemoryBudget::default(),
            decoded_memory: [(); 2].map(|()| DecodedBudget::new()),
            admission_control: None,
        }
    }

    /// Adds `admission_control`, which evaluated calls must pass before their body is read.
    pub(crate) fn with_admission_control(self, admission_control: AdmissionControl) -> Self {
        Self { admission_control: Some(admission_control), ..self }
    }

    pub(crate) fn admission_control(&self) -> Option<&AdmissionControl> {
        self.admission_control.as_ref()
    }

    /// The request rates of stores, if they are limited.
    pub(crate) fn stores(&self) -> Option<Arc<StoreRates>> {
        self.stores.clone()
    }

    /// Reserves the places of one more request of this key. A watch, which is open for hours and costs nothing while it
    /// waits, counts against the limit of watches instead of that of requests.
    pub(crate) fn begin(
        &self,
        holder: &KeyHolder,
        store: EcoString,
        method: Option<&Method>,
    ) -> Result<RequestPermit, Error> {
        let client = client_of(holder, store, method);
        let Client { is_token, is_change, .. } = client;
        let key = if is_token { QuotaOwner::Token(&holder.name) } else { QuotaOwner::Key(&holder.name) };
        let kind = method.map_or(CallKind::Plain, |method| method.kind);
        // Operators must have access even to an overloaded node.
        let counts_for_node = !method.is_some_and(Method::is_administration);
        if let Some(admission_control) = &self.admission_control
            && kind == CallKind::Evaluated
        {
            admission_control.enter(&client)?;
            if admission_control.unread_answers().is_flooded_by(&client) {
                return Err(too_much_unread(&client));
            }
        }
        let (mut of_key, mut of_node, mut watch) = ([None, None], None, None);
        if matches!(kind, CallKind::Watch | CallKind::Follow) {
            let slot = self.watches.try_claim(&client, 1).ok_or_else(|| too_many_watches(self.max_watches, &client))?;
            watch = Some(OpenWatch::new(slot));
        } else {
            of_key = holder.usage.permit_as(is_change).map_err(|exceeded| refused(exceeded, key, &client))?;
            if let Some(requests) = self.requests.as_ref().filter(|_| counts_for_node) {
                let full = || refused(LimitExceeded::Concurrency, QuotaOwner::Node, &client);
                of_node = Some(requests.try_claim(&client, 1).ok_or_else(full)?);
            }
        }
        // Counted last, because the rate cannot be given back.
        holder.usage.count_as(is_change).map_err(|exceeded| refused(exceeded, key, &client))?;
        if let Some(rate) = self.rate.as_ref().filter(|_| counts_for_node) {
            rate.count(&client).map_err(|exceeded| refused(exceeded, QuotaOwner::Node, &client))?;
        }
        Ok(RequestPermit(Arc::new(ReservedPermits {
            _of_key: of_key,
            _of_node: of_node,
            _watch: watch,
            share: Mutex::new(self.memory.share_of(client.clone())),
            decoded_memory: self.decoded_memory[usize::from(is_change)].clone(),
            decoded_share: Mutex::default(),
            claim_factor: if method.is_some_and(|it| it.has(Property::Compiles)) { COMPILED_FACTOR } else { 1 },
            unread_memory: self.admission_control.as_ref().map(|control| control.unread_answers().clone()),
            unread: OnceLock::new(),
            client,
        })))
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
    const BULK: &str = "/authzed.api.v1.PermissionsService/CheckBulkPermissions";
    const WATCH: &str = "/authzed.api.v1.WatchService/Watch";
    const STATUS: &str = "/quorate.v1.ClusterService/Status";

    fn begin(quotas: &Quotas, holder: &KeyHolder, path: &str) -> Result<RequestPermit, Error> {
        quotas.begin(holder, "default".into(), Some(Method::at(path).expect("one of ours")))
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
    fn a_rate_limited_request_gets_a_retry_delay() {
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
    fn a_request_that_would_wait_too_long_is_refused_before_it_is_read() {
        let quotas = Quotas::new(RequestLimits {
            node: RateLimits { concurrent: NonZeroU32::new(1), ..RateLimits::default() },
            store: RateLimits::default(),
            watches: 1,
        })
        .with_admission_control(AdmissionControl::closed_to(&Client::new("default", "billing")));
        let holder = holder(RateLimits::default());
        let error = begin(&quotas, &holder, BULK).expect_err("closed");
        assert_eq!(error.code, ErrorCode::ResourceExhausted);
        assert!(error.retry_after.is_some_and(|wait| !wait.is_zero()));
        begin(&quotas, &holder, CHECK).expect("a single check is tried at once");
        quotas.begin(&holder, "quiet".into(), Method::at(BULK)).expect("another store is below its share");
    }

    #[test]
    fn no_shared_limit_keeps_out_another_store_or_a_revocation() {
        let (none, ten) = (RateLimits::default(), NonZeroU32::new(10));
        let open = RateLimits { concurrent: ten, ..none };
        let rate = RateLimits { rate: ten, ..none };
        for (node, path) in [(open, CHECK), (rate, CHECK), (none, WATCH)] {
            let quotas = Quotas::new(RequestLimits { node, store: none, watches: 10 });
            let holder = holder(none);
            let mut held = Vec::new();
            let error = std::iter::repeat_with(|| begin(&quotas, &holder, path).map(|permit| held.push(permit)))
                .find_map(Result::err)
                .expect("there is a limit");
            assert!(error.message.contains("the key billing is over its share in the store default"), "{error:?}");
            quotas.begin(&holder, "quiet".into(), Method::at(path)).expect("another store");
            begin(&quotas, &KeyHolder::unbound("search", none), path).expect("another key");
            begin(&quotas, &holder, "/authzed.api.v1.PermissionsService/DeleteRelationships").expect("a revocation");
            begin(&quotas, &holder, "/quorate.v1.SuspensionService/Suspend").expect("a suspension");
        }
    }

    #[test]
    fn answers_count_as_unread_after_their_call_has_ended() {
        let quotas = Quotas::default().with_admission_control(AdmissionControl::closed_to(&Client::default()));
        let holder = holder(RateLimits::default());
        let answer = Bytes::from(vec![0; 1 << 20]);
        let answers = std::iter::from_fn(|| Some(begin(&quotas, &holder, BULK).ok()?.count_until_sent(answer.clone())));
        let unread: Vec<Bytes> = answers.take(1_000).collect();
        assert!((96..=384).contains(&unread.len()), "{}", unread.len());
        quotas.begin(&holder, "quiet".into(), Method::at(BULK)).expect("another store");
        drop(unread);
        begin(&quotas, &holder, BULK).expect("they were sent");
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_wait_keep_no_large_read_of_their_key_waiting() {
        let (quotas, holder) = (Quotas::default(), holder(RateLimits::default()));
        let decode = async |path| {
            let permit = begin(&quotas, &holder, path).expect("room");
            permit.reserve(limits::MESSAGE_BYTES).await.map(|()| permit)
        };
        let mut writes = Vec::new();
        while let Ok(write) = decode("/authzed.api.v1.PermissionsService/WriteRelationships").await {
            writes.push(write);
        }
        decode(BULK).await.expect("reads have memory of their own");
    }

    #[tokio::test(start_paused = true)]
    async fn the_largest_schemas_are_compiled_one_at_a_time_and_ordinary_ones_together() {
        let (quotas, holder) = (Quotas::default(), holder(RateLimits::default()));
        let compile = async |path, bytes| {
            let permit = begin(&quotas, &holder, path).expect("room");
            permit.reserve(bytes).await.map(|()| permit)
        };
        for path in ["/authzed.api.v1.SchemaService/DiffSchema", "/authzed.api.v1.SchemaService/WriteSchema"] {
            let largest = compile(path, 3 * limits::SCHEMA_BYTES).await.expect("alone, it fits");
            compile(path, 3 * limits::SCHEMA_BYTES).await.expect_err("no room for a second");
            drop(largest);
            let mut ordinary = Vec::new();
            for _ in 0..4 {
                ordinary.push(compile(path, 300_000).await.expect("room"));
            }
        }
    }

    #[tokio::test]
    async fn a_change_that_only_waits_for_enforcement_holds_no_memory() {
        let (quotas, holder) = (Quotas::default(), holder(RateLimits::default()));
        let write = begin(&quotas, &holder, "/authzed.api.v1.PermissionsService/WriteRelationships").expect("room");
        write.reserve(100_000).await.expect("room");
        assert!(quotas.decoded_memory[1].held() > 0);
        write.clone().serve_change(async { release_applied_change() }).await;
        assert_eq!(quotas.decoded_memory[1].held(), 0);
    }

    #[test]
    fn a_refused_request_does_not_count_against_the_quota() {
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
