//! A simulation scenario that checks that reads do not wait for disks. While fsync is slow on every node but the
//! leader, and writes keep coming, each node must get a read index in time. Some runs end with this, when no other
//! fault is active.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use quorate_core::model::Revision;
use quorate_raft::{Propose, Replica};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::CommandBody;

use crate::client::{Answer, Clients};
use crate::net::Request;

/// How long each fsync of a slow disk takes, in milliseconds.
pub const SYNC_MS: u64 = 1500;
/// Shorter than an fsync.
const DEADLINE: Duration = Duration::from_millis(1000);
const ROUNDS: usize = 16;
const PAUSE: Duration = Duration::from_millis(250);

impl Clients {
    /// `members` are the nodes with their replicas, the leader first.
    pub async fn read_beside_slow_disks(self, members: Vec<(usize, Arc<Replica>)>) {
        let (leader, leading) = members[0].clone();
        self.net.conditions(|conditions| conditions.crawling.extend(members[1..].iter().map(|(node, _)| *node)));
        for (node, replica) in members.iter().cycle().take(ROUNDS).cloned() {
            let leading = Arc::clone(&leading);
            let write: Request = Box::new(move |_| {
                // It changes nothing, and nobody waits for it.
                let body = CommandBody::AdvanceWatermark { oldest: Revision::ZERO };
                tokio::spawn(async move { leading.proposer().propose(body, monotonic() + DEADLINE).await });
                async { Ok(Answer::Watching) }.boxed()
            });
            let read: Request = Box::new(move |_| {
                async move { replica.read_index().get(monotonic() + DEADLINE).await.map(|_| Answer::Watching) }.boxed()
            });
            match join(self.ask(leader, write), self.ask(node, read)).await.1 {
                Some(Ok(_)) => self.net.count("reads beside slow disks", 1),
                failed => {
                    let what = format!("node {node} got no read index: {failed:?}");
                    self.net.observe(|observer| observer.violation("reads need no disk", what));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.net.conditions(|conditions| conditions.crawling.clear());
    }
}
