//! The membership mode: no change of the members stops the writes of a healthy cluster for longer than an election.
//!
//! A node misses an import of a few large entries, and needs many seconds to get them over a narrow uplink. Meanwhile, an
//! operator keeps asking for a change after which writes would wait for that node. The change must also succeed in the end,
//! although the writes never pause, and even if the node is distant or another import is running.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use quorate_core::model::NodeId;
use quorate_raft::MemberChange;
use quorate_runtime::clock::monotonic;
use rand::RngExt as _;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::client::Clients;
use crate::liveness::DEADLINE;
use crate::run::World;
use crate::stability::BATCH_BYTES;
use crate::uplinks::Uplinks;

/// The seeds from this one on are runs of this mode.
pub const FIRST_SEED: u64 = 3_000_000_000_000;
pub const INVARIANT: &str = "a change of members stops no writes";
/// The longest election timeout of the nodes.
const ELECTION_MS: u64 = 2_000;
/// Time limit for a change: several times the longest transfer.
const CHANGE_MS: u64 = 180_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
/// The hosts of the three members. The first one leads at the beginning, and serves the clients.
const FIRST: usize = 1;
const HEALTHY: usize = 2;
const LAGGING: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// An empty node joins the only voter.
    Join,
    /// The lagging node becomes the second voter.
    Promote,
    DemoteHealthy,
    RemoveHealthy,
    DemoteLeader,
    TransferToLagging,
}

const CHANGES: [Change; 6] = [
    Change::Join,
    Change::Promote,
    Change::DemoteHealthy,
    Change::RemoveHealthy,
    Change::DemoteLeader,
    Change::TransferToLagging,
];

impl World {
    /// `None` if the run has ended early, with a violation.
    pub fn try_member_change(&mut self, clients: &Clients) -> Option<()> {
        let clients = Clients { deadline: DEADLINE, ..clients.clone() };
        let (change, rate, seconds) = self.net.random(|rng| {
            let change = CHANGES[rng.random_range(0..CHANGES.len())];
            (change, rng.random_range(80_000..200_000_u64), rng.random_range(8..15_u64))
        });
        let [is_distant, is_importing] = self.net.random(|rng| [rng.random_bool(0.4), rng.random_bool(0.4)]);
        self.net.tell(|| format!("{change:?}, {seconds} s behind, distant: {is_distant}, importing: {is_importing}"));
        let ids: Vec<NodeId> = self.nodes.iter().map(|node| Some(node.status()?.node_id)).collect::<Option<_>>()?;
        self.shrink_for(change, &ids)?;

        self.nodes[LAGGING - 1].crash(false);
        self.run_client(join_all((0..seconds).map(|_| clients.clone().write_batches(FIRST, rate / BATCH_BYTES + 1))))?;
        // Only one node may be behind.
        let end = self.leader()?.last_log;
        self.demand("a follower lags", |world| world.nodes[HEALTHY - 1].status().is_some_and(|it| it.last_log >= end))?;
        if self.net.random(|rng| rng.random_bool(0.4)) {
            let replica = self.nodes[FIRST - 1].replica()?;
            let purge =
                async move { replica.snapshots().make(monotonic() + REQUEST_TIMEOUT).await.expect("a snapshot") };
            let purge = self.nodes[FIRST - 1].spawn(purge);
            self.demand("the log is never purged", |_| purge.is_finished())?;
        }
        self.net.conditions(|conditions| conditions.uplinks = Some(Uplinks::new(rate, 60)));
        let mut lagging = LAGGING;
        if change == Change::Join {
            lagging = self.nodes.len() + 1;
            let newcomer = self.nodes[LAGGING - 1].newcomer(lagging, true);
            self.nodes.push(newcomer);
        }
        self.net.set_distance(lagging, if is_distant { 100 } else { 0 });
        self.nodes[lagging - 1].boot();

        let written_at = Arc::new(AtomicU64::new(self.net.now()));
        self.spawn_client(clients.clone().keep_writing(Arc::clone(&written_at)));
        if is_importing {
            self.spawn_client(clients.keep_importing(rate));
        }
        let request = match change {
            Change::Join => None,
            Change::Promote => Some(MemberChange::Promote { node_id: ids[LAGGING - 1] }),
            Change::DemoteHealthy => Some(MemberChange::Demote { node_id: ids[HEALTHY - 1] }),
            Change::RemoveHealthy => Some(MemberChange::Remove { node_id: ids[HEALTHY - 1] }),
            Change::DemoteLeader => Some(MemberChange::Demote { node_id: ids[FIRST - 1] }),
            Change::TransferToLagging => Some(MemberChange::TransferLeader { to: Some(ids[LAGGING - 1]) }),
        };
        let request = request.map(|request| self.keep_requesting(request));
        self.expect_writes(change, &written_at, |world| {
            world.nodes[lagging - 1].has_joined() && request.as_ref().is_none_or(JoinHandle::is_finished)
        })?;
        let end = self.net.now() + 2 * ELECTION_MS;
        self.expect_writes(change, &written_at, |world| world.net.now() >= end)?;
        self.net.count("changes of members beside a lagging node", 1);
        Some(())
    }

    /// Leaves three members, and only one voter if `change` adds a voter. `ids` has the id of each host's node.
    fn shrink_for(&mut self, change: Change, ids: &[NodeId]) -> Option<()> {
        let mut requests = vec![MemberChange::TransferLeader { to: Some(ids[FIRST - 1]) }];
        requests.extend(ids[LAGGING..].iter().map(|&node_id| MemberChange::Remove { node_id }));
        if matches!(change, Change::Join | Change::Promote) {
            requests.extend([HEALTHY, LAGGING].map(|host| MemberChange::Demote { node_id: ids[host - 1] }));
        }
        for request in requests {
            let request = self.keep_requesting(request);
            self.demand("the members of an idle cluster cannot be changed", |_| request.is_finished())?;
        }
        self.nodes[LAGGING..].iter_mut().for_each(|node| node.crash(false));
        Some(())
    }

    /// The task ends when the change is made.
    fn keep_requesting(&self, change: MemberChange) -> JoinHandle<()> {
        let node = &self.nodes[FIRST - 1];
        let replica = node.replica().expect("the first node never stops");
        node.spawn(async move {
            while replica.members().change_members(change, monotonic() + REQUEST_TIMEOUT).await.is_err() {
                sleep(PAUSE).await;
            }
        })
    }

    /// Runs until `done`. `written_at` is the time of the last acknowledged write.
    fn expect_writes(&mut self, change: Change, written_at: &AtomicU64, done: impl Fn(&Self) -> bool) -> Option<()> {
        let is_stalled = |world: &Self| world.net.now() > written_at.load(Ordering::Relaxed) + ELECTION_MS;
        if !self.until(CHANGE_MS, &mut None, |world| done(world) || is_stalled(world)) {
            self.stuck(&format!("{change:?} is refused for ever"));
            return None;
        }
        if is_stalled(self) {
            let what = format!("{change:?}: no write was acknowledged for {ELECTION_MS} ms");
            self.net.observe(|observer| observer.violation(INVARIANT, what));
            return None;
        }
        Some(())
    }
}

impl Clients {
    async fn keep_writing(self, written_at: Arc<AtomicU64>) {
        loop {
            let failure = self.clone().write_at(FIRST).await;
            if failure.is_none() {
                written_at.store(self.net.now(), Ordering::Relaxed);
            }
            sleep(PAUSE).await;
        }
    }

    /// With two followers, this takes up to a third of an uplink of so many bytes a second.
    async fn keep_importing(self, rate: u64) {
        loop {
            sleep(Duration::from_millis(6 * BATCH_BYTES * 1000 / rate)).await;
            self.clone().write_batches(FIRST, 1).await;
        }
    }
}
