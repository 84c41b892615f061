//! Answers queries from a backup, with the API of a node, for as long as one command runs. It listens on the loopback
//! address, with a random key that only its caller learns.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_api::{ApiServices, Listeners, RequestLimits};
use quorate_consistency::{BackupViews, ReplicaChanges};
use quorate_core::model::{StoreRef, TimestampMs};
use quorate_raft::{BackupState, Propose, ProposeError, RestorePoint};
use quorate_runtime::security::{ConnectionLimits, Keyring, Protocol, RateLimits};
use quorate_service::{ServiceLimits, Services, StoreReader};
use quorate_state_machine::{Applied, CommandBody};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ServeError;
use super::listeners::{bind, start_listener};
use super::test_server::StoreAdmin;

/// Long, since a backup may lie on a slow disk, and nobody else waits.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
const EVALUATIONS: usize = 4;
const CONNECTIONS: usize = 64;

/// A running server of a backup. It stops when this is dropped.
pub struct BackupServer {
    pub address: SocketAddr,
    pub key: String,
    /// The time of the last entry in the backup.
    pub log_time: TimestampMs,
    /// Whether the backup has the deletion of the store that is copied.
    pub has_deletion: bool,
    /// Reads the records of the store that is copied.
    pub copied: Option<StoreReader>,
    _stop: DropGuard,
}

impl BackupServer {
    /// Serves the state of a backup that was taken at `taken`, for queries about `point`. If a store is to be `copied`, its
    /// state of then is the newest one. Boxed for the reason given at [`serve`](super::serve).
    #[inline(never)]
    pub fn start(
        state: BackupState,
        taken: TimestampMs,
        point: RestorePoint,
        copied: Option<&StoreRef>,
    ) -> BoxFuture<'_, Result<Self, ServeError>> {
        Box::pin(Self::run(state, taken, point, copied))
    }

    async fn run(
        state: BackupState,
        taken: TimestampMs,
        point: RestorePoint,
        copied: Option<&StoreRef>,
    ) -> Result<Self, ServeError> {
        let (log_time, store) = (state.applied.cluster_time, Arc::clone(&state.store));
        let mut views = BackupViews::new(state, taken, point);
        let has_deletion = copied.is_some_and(|copied| views.has_deletion_of(copied));
        let copied = copied.map(|copied| views.rewind(copied, point)).transpose();
        let copied =
            copied.map_err(|error| ServeError::Start(error.message))?.map(|(store, view)| StoreReader { store, view });
        let applied = watch::channel(views.applied()).1;
        let removed = watch::channel(false).1;
        let changes = ReplicaChanges::from_store(store, applied, removed);
        let services = Arc::new(Services::new(ServiceLimits {
            concurrent_evaluations: EVALUATIONS,
            evaluation_wait: REQUEST_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
        }));
        services.attach(Arc::new(views), Arc::new(NoLog), Arc::new(changes));
        services.set_ready(true);

        let bound = bind((Ipv4Addr::LOCALHOST, 0).into(), "queries to the backup").await?;
        let address = bound.local_addr().map_err(|error| ServeError::Start(error.to_string()))?;
        let connections = ConnectionLimits { max_total: CONNECTIONS, max_per_address: None };
        let listeners = Listeners {
            grpc: start_listener(bound, "client", Protocol::Http2, connections, &None)?,
            json_gateway: None,
            json_gateway_address: None,
            id_escaping: Default::default(),
            allowed_origins: Vec::new(),
            console: None,
            metrics: None,
            connection_age: None,
        };
        let key = format!("{:032x}", rand::random::<u128>());
        let keyring = Keyring::new(&[&key], None).map_err(|error| ServeError::Start(error.to_string()))?;
        let served = ApiServices { services, cluster: Arc::new(StoreAdmin::nobody(address.to_string())), audit: None };
        let limits = RequestLimits { node: RateLimits::default(), store: RateLimits::default(), watches: 0 };
        let stop = CancellationToken::new();
        // If it fails, so do the calls, which say so.
        tokio::spawn(quorate_api::serve(listeners, served, Arc::new(keyring), limits, stop.clone()));
        Ok(Self { address, key, log_time, has_deletion, copied, _stop: stop.drop_guard() })
    }
}

/// Refuses every command.
struct NoLog;

impl Propose for NoLog {
    fn propose(&self, _: CommandBody, _: Instant) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        std::future::ready(Err(ProposeError::NotProposed("a backup is only read".into()))).boxed()
    }
}
