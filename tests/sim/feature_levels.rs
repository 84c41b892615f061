//! The feature level of a run. Every cluster forms at the first level, and raises it to the oldest that nodes serve. Most clusters
//! then go on to the newest level, which new clusters have; the others stay, as after an upgrade of the nodes alone.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_raft::MemberChange;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::FeatureLevel;

use crate::client::{Answer, Clients};
use crate::faults::Faults;
use crate::node::Node;
use crate::run::{RECOVERY_MS, World};
use crate::seeds::RunMode;

/// How long the faults around the first raise last. A quarter of that is before its first attempt.
const RAISE_FAULTS_MS: u64 = 3_000;
const RAISE_DEADLINE: Duration = Duration::from_secs(5);
const RAISE_PAUSE: Duration = Duration::from_millis(100);

/// The level at which the clients of this seed work. 13 shares no factor with the other numbers that divide the seeds.
pub fn level_of(seed: u64) -> FeatureLevel {
    if seed % 13 < 4 && RunMode::of(seed) != RunMode::Keys { FeatureLevel::OLDEST_SERVED } else { FeatureLevel::NEWEST }
}

impl World {
    /// Returns whether all nodes reach `level`. If no node may raise the level until `old_until`, that raise happens under faults.
    pub fn raise_level(&mut self, level: FeatureLevel, old_until: u64, clients: &Clients) -> bool {
        if self.net.now() < old_until {
            self.until((old_until - self.net.now()).saturating_sub(RAISE_FAULTS_MS / 4), &mut None, |_| false);
            self.net.count("raises of the feature level under faults", 1);
            let mut faults = Some(Faults::during_raise(self.net.clone()));
            self.until(RAISE_FAULTS_MS, &mut faults, |_| false);
            if let Some(mut faults) = faults {
                faults.heal(&mut self.nodes);
            }
        }
        self.await_level(FeatureLevel::OLDEST_SERVED)
            && (level == FeatureLevel::OLDEST_SERVED || self.request_level(level, clients).is_some())
            && self.await_level(level)
    }

    fn await_level(&mut self, level: FeatureLevel) -> bool {
        let has_level = |node: &Node| node.replica().is_some_and(|it| it.settings().level >= level);
        self.until(RECOVERY_MS, &mut None, |world| world.nodes.iter().all(has_level))
    }

    /// Asks the first node, as `quorate cluster upgrade` does, until that node has the level.
    fn request_level(&mut self, to: FeatureLevel, clients: &Clients) -> Option<()> {
        self.net.count("runs at the newest feature level", 1);
        let (replica, clients) = (self.nodes[0].replica()?, clients.clone());
        self.run_client(async move {
            while replica.settings().level < to {
                let replica = Arc::clone(&replica);
                let raise = async move {
                    let (change, deadline) = (MemberChange::RaiseLevel { to }, monotonic() + RAISE_DEADLINE);
                    Ok(Answer::Enforced(replica.members().change_members(change, deadline).await.is_ok()))
                };
                clients.ask(1, Box::new(move |_| raise.boxed())).await;
                tokio::time::sleep(RAISE_PAUSE).await;
            }
        })
    }
}
