//! Keeps the replicated localities equal to those that the members report; on the leader.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use quorate_core::model::Locality;
use quorate_runtime::{log_debug, log_info};

use crate::attempt::Attempt;
use crate::leader::LeaderWatch;
use crate::replica::Replica;
use crate::{Applied, ClusterSettings, CommandBody, FeatureLevel, Outcome};

/// Interval of the checks that reported localities are replicated: a proposal may fail.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one proposal before the next check.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

impl Replica {
    /// Replicates reported localities, as long as the replica lives.
    pub(crate) async fn replicate_localities(replica: Weak<Self>, mut leader: LeaderWatch) {
        let Some(mut announcement_changes) = replica.upgrade().map(|replica| replica.peers().announcement_changes())
        else {
            return;
        };
        let Some(mut settings) = replica.upgrade().map(|replica| replica.watch_settings()) else { return };
        loop {
            let Some(now) = replica.upgrade() else { return };
            let unsaid = now.misplaced();
            for (node_id, locality) in &unsaid {
                now.place_member(*node_id, locality.clone()).await;
            }
            drop(now);
            let wait_again = async {
                tokio::select! {
                    // Without a change of the leader, the reports or the settings, there is nothing to do.
                    more = leader.changed() => more,
                    more = announcement_changes.changed() => more.is_ok(),
                    more = settings.changed() => more.is_ok(),
                }
            };
            let limit = if unsaid.is_empty() { None } else { Some(CHECK_INTERVAL) };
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
    fn misplaced(&self) -> BTreeMap<u64, Locality> {
        let settings = self.settings();
        if !self.leader().leads() || settings.level < FeatureLevel::LOCALITIES {
            return BTreeMap::new();
        }
        let heard = self.peers().heard();
        let own = &self.peers().announcement().locality;
        let said = self.leader().members().into_iter().filter_map(|id| {
            let said = if id == self.node_id() { Some(own) } else { heard.get(&id).map(|(_, said)| &said.locality) };
            said.map(|locality| (id, locality.clone()))
        });
        said.filter(|(id, said)| replicated(&settings, *id) != *said).collect()
    }

    async fn place_member(&self, node_id: u64, locality: Locality) {
        let body = CommandBody::PlaceNode { node_id, locality };
        match tokio::time::timeout(PROPOSAL_TIMEOUT, self.proposer().propose_here(rand::random(), body)).await {
            Ok(Attempt::Applied(Applied { outcome: Outcome::Done, .. })) => {
                log_info!(member = node_id, "the region and zone of this member were replicated");
            }
            // The next check shows the outcome.
            other => log_debug!(
                member = node_id,
                ?other,
                "the region and zone of this member are not replicated \
                                                                yet"
            ),
        }
    }
}

fn replicated(settings: &ClusterSettings, node_id: u64) -> Locality {
    settings.localities.get(&node_id).cloned().unwrap_or_default()
}
