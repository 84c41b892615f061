//! A task on the leader that writes each member's locality (the region and zone that the member reports) to the
//! replicated cluster settings, and keeps it up to date.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::{Locality, NodeId};
use quorate_runtime::{log_debug, log_info};
use quorate_state_machine::{Applied, ClusterSettings, CommandBody, FeatureLevel, Outcome};

use crate::attempt::Attempt;
use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::propose::Proposer;
use crate::state_machine::AppliedTables;

/// Interval of the checks that reported localities are replicated: a proposal may fail.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct LocalityTask {
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    pub(crate) proposer: Arc<Proposer>,
}

impl LocalityTask {
    /// Replicates reported localities, as long as the replica lives.
    pub(crate) async fn run(self) {
        let mut leader = self.leader.clone();
        let mut announcement_changes = self.peers.announcement_changes();
        let mut settings = self.tables.settings.clone();
        loop {
            let unrecorded = self.misplaced();
            for (node_id, locality) in &unrecorded {
                self.record_locality(*node_id, locality.clone()).await;
            }
            let wait_again = async {
                tokio::select! {
                    // Without a change of the leader, the reports or the settings, there is nothing to do.
                    more = leader.changed() => more,
                    more = announcement_changes.changed() => more.is_ok(),
                    more = settings.changed() => more.is_ok(),
                }
            };
            let limit = if unrecorded.is_empty() { None } else { Some(CHECK_INTERVAL) };
            let more = match limit {
                None => wait_again.await,
                Some(limit) => tokio::time::timeout(limit, wait_again).await.unwrap_or(true),
            };
            if !more {
                return;
            }
        }
    }

    /// The members whose reported locality differs from the replicated one, if this node leads and may change it.
    fn misplaced(&self) -> BTreeMap<NodeId, Locality> {
        let settings = self.tables.settings();
        if !self.leader.leads() || settings.level < FeatureLevel::LOCALITIES {
            return BTreeMap::new();
        }
        let heard = self.peers.heard();
        let own = &self.peers.announcement().locality;
        let announced = self.leader.members().into_iter().filter_map(|id| {
            let announced = if id == self.peers.node_id() {
                Some(own)
            } else {
                heard.get(&id).map(|(_, announced)| &announced.locality)
            };
            announced.map(|locality| (id, locality.clone()))
        });
        announced.filter(|(id, announced)| replicated(&settings, *id) != *announced).collect()
    }

    async fn record_locality(&self, node_id: NodeId, locality: Locality) {
        let body = CommandBody::SetLocality { node_id, locality };
        match self.proposer.propose_housekeeping(body).await {
            Some(Attempt::Applied(Applied { outcome: Outcome::Done, .. })) => {
                log_info!(member = node_id.0, "the region and zone of this member were replicated");
            }
            // The next check shows the outcome.
            other => {
                log_debug!(member = node_id.0, ?other, "the region and zone of this member are not replicated yet")
            }
        }
    }
}

fn replicated(settings: &ClusterSettings, node_id: NodeId) -> Locality {
    settings.localities.get(&node_id).cloned().unwrap_or_default()
}
