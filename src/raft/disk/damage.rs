//! Records whether a node has a corrupt file, and transfers leadership away from such a node.
//!
//! A damaged node keeps its vote and answers what it can read: RocksDB refuses every block with a wrong checksum, and
//! stopping would cost the cluster a voter. But the node must not send its data to other nodes, so it must not lead: a
//! leader sends snapshots.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::telemetry::METRICS;
use quorate_runtime::{log_debug, log_error, log_info};
use quorate_storage::store::StoreError;
use tokio::sync::watch;

use crate::members::MemberChanges;

/// Interval at which a damaged node looks whether it leads.
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(500);

/// A damaged file of this node: its name, and what is wrong with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage(String);

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a file on this node's own disk is damaged ({}). The node sends its state to nobody: replace it, as \"A disk is \
             corrupt\" in the runbook says",
            self.0
        )
    }
}

/// The first damage that was found, for as long as it lasts.
#[derive(Debug, Default)]
pub(crate) struct DamageStatus(watch::Sender<Option<Damage>>);

impl DamageStatus {
    pub(crate) fn get(&self) -> Option<Damage> {
        self.0.borrow().clone()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Damage>> {
        self.0.subscribe()
    }

    /// Records an error of reading this node's own files, and returns the damage if it is one.
    pub(crate) fn note(&self, error: &StoreError) -> Option<Damage> {
        let StoreError::Corrupt { what, .. } = error else { return None };
        let damage = Damage(what.clone());
        self.0.send_if_modified(|known| {
            let is_first = known.is_none();
            if is_first {
                log_error!("{damage}");
                METRICS.file_damaged.set(1);
                *known = Some(damage.clone());
            }
            is_first
        });
        Some(damage)
    }

    /// Records that all files are whole.
    pub(super) fn clear(&self) {
        if self.0.send_replace(None).is_some() {
            METRICS.file_damaged.set(0);
            log_info!("the damaged file is gone, and all others are whole; test the disk all the same");
        }
    }
}

/// Makes another voter the leader whenever this node leads with a damaged file.
pub(super) async fn hand_over_while_damaged(members: Arc<MemberChanges>, mut damage: watch::Receiver<Option<Damage>>) {
    while damage.wait_for(Option::is_some).await.is_ok() {
        match members.hand_over().await {
            Ok(Some(leader)) => log_info!(leader = leader.0, "another node leads, since this one has a damaged file"),
            Ok(None) => {}
            Err(error) => log_debug!(%error, "this node leads although it has a damaged file"),
        }
        tokio::time::sleep(HAND_OVER_INTERVAL).await;
    }
}
