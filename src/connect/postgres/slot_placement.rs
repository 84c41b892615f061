//! Decides on which of an address's hosts the PostgreSQL connector creates its replication slot, and leaves no slot behind.
//!
//! Suppose that the address names a primary and its standby, and the primary restarts. Connections reach the standby, which
//! only *stands in*. A slot there would cost a read of all rows, and retain the log once the connector is back at the primary.
//! So the connector first waits for the host that is down. If it does create a slot on a stand-in, it drops that slot when it
//! moves on.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::address::{Address, IS_CUT_OFF, IS_STANDBY};
use super::connection::Connection;
use super::error::PostgresError;
use super::replication_slot::{self, ExportedSnapshot, Slot};
use super::server_choice::Endpoint;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};

/// How long a host may be down before a stand-in gets a slot.
const RESTART_GRACE: Duration = Duration::from_secs(60);
/// Such a standby may still have a slot from its time as the primary, but cannot send changes from that slot.
const CANNOT_DECODE: &str = "pg_is_in_recovery() AND current_setting('server_version_num')::int < 160000";

/// The server of one attempt, and the slot that it had at the start.
pub(super) struct SlotHost {
    /// Leads to that server alone.
    pub(super) address: Address,
    /// That server among the hosts of the configured address.
    pub(super) endpoint: Endpoint,
    pub(super) slot: Option<Slot>,
    is_stand_in: bool,
}

/// What a connector remembers about its slots from one attempt to the next.
#[derive(Default)]
pub(super) struct SlotPlacement(Mutex<State>);

#[derive(Default)]
struct State {
    /// Since when only a stand-in without a slot is reached.
    waits_since: Option<Instant>,
    /// The stand-in on which this process has created a slot.
    stand_in: Option<Address>,
    /// Whether a slot that was dropped had `failover`, and its replacement does not exist yet.
    owes_failover: bool,
}

impl SlotPlacement {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts the server that `connection` has reached, unless the connector should wait for another host of `address`.
    /// `must_reload` says that all rows are read on any host: the source is new, or there was a failover.
    pub(super) async fn accept(
        &self,
        connection: &mut Connection,
        address: &Address,
        name: &str,
        must_reload: bool,
    ) -> Result<SlotHost, ConnectorError> {
        let slot = replication_slot::find(connection, name).await?;
        let endpoint = connection.endpoint;
        let address = address.pinned_to(endpoint);
        let can_decode = !connection.is_true(CANNOT_DECODE).await?;
        let can_continue = can_decode && slot.as_ref().is_some_and(|slot| slot.is_usable);
        let Some(down) = connection.stands_in_for.take().filter(|_| !can_continue) else {
            self.state().waits_since = None;
            return Ok(SlotHost { address, endpoint, slot, is_stand_in: false });
        };
        let waited = self.state().waits_since.get_or_insert_with(Instant::now).elapsed();
        let is_equally_good = must_reload && address.asks_for_standby() && connection.is_true(IS_STANDBY).await?;
        if !can_decode || (waited < RESTART_GRACE && !is_equally_good) || connection.is_true(IS_CUT_OFF).await? {
            return Err(ConnectorError::Later(format!(
                "{down}; waiting for that host, since the replication slot is not on {address}"
            )));
        }
        Ok(SlotHost { address, endpoint, is_stand_in: slot.is_none(), slot })
    }

    /// Creates the slot `name` anew on `host`, with a snapshot of the state at its start.
    pub(super) async fn create(&self, host: &SlotHost, name: &str) -> Result<ExportedSnapshot, PostgresError> {
        let has_failover = {
            let mut state = self.state();
            state.owes_failover |= host.slot.as_ref().is_some_and(|slot| slot.has_failover);
            if host.is_stand_in {
                state.stand_in = Some(host.address.clone());
            }
            state.owes_failover
        };
        let snapshot = replication_slot::create(&host.address, name, has_failover).await?;
        self.state().owes_failover = false;
        Ok(snapshot)
    }

    /// Drops the slot `name` on a former stand-in, now that the connector uses `host`. After a failure, the next attempt retries.
    pub(super) async fn drop_unused(&self, host: &SlotHost, name: &str, listener: EventListener<'_>) {
        let Some(former) = self.state().stand_in.clone().filter(|former| former.hosts != host.address.hosts) else {
            return;
        };
        let dropping = async {
            let mut connection = Connection::open_bounded(&former, true).await?;
            replication_slot::remove(&mut connection, name).await?;
            connection.close().await;
            Ok::<(), PostgresError>(())
        };
        match dropping.await {
            Ok(()) => self.state().stand_in = None,
            Err(error) => listener(ConnectorEvent::Note(format!(
                "the unused replication slot on {former} retains that server's log: {error}; run there: SELECT \
                 pg_drop_replication_slot('{name}')"
            ))),
        }
    }
}
