//! A simulation scenario that checks that the commit index reaches all nodes. After a burst of writes at the leader,
//! every node must soon apply the last write, although no request there waits for it and no later entry carries its
//! commit index. Some runs begin with this, on a steady network.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use quorate_core::model::Revision;
use quorate_raft::{Propose, Replica};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::CommandBody;
use tokio::time::sleep;

use crate::client::{Answer, Clients};
use crate::net::Request;
use crate::run::World;

/// After this time without a request, followers let the leader hold back their commit indexes.
const QUIET: Duration = Duration::from_millis(2_500);
const BURSTS: usize = 8;
const WRITES: usize = 4;
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Enough for two appends with their fsyncs and a commit index, but less than the time between two heartbeats, which carry the
/// commit index too.
const SOON: Duration = Duration::from_millis(60);

impl World {
    /// `members` are the nodes with their replicas, the leader first.
    pub fn write_in_bursts(&mut self, clients: Clients, members: Vec<(usize, Arc<Replica>)>) {
        let term = self.leader().map(|leader| leader.term);
        self.net.conditions(|conditions| conditions.is_steady = true);
        let late = self.run_client(clients.find_late_nodes(members)).unwrap_or_default();
        self.net.conditions(|conditions| conditions.is_steady = false);
        if self.leader().map(|leader| leader.term) == term {
            for what in late {
                self.net.observe(|observer| observer.violation("commit indexes arrive", what));
            }
        }
    }
}

impl Clients {
    async fn find_late_nodes(self, members: Vec<(usize, Arc<Replica>)>) -> Vec<String> {
        let applied = |replica: &Replica| replica.applied().borrow().revision;
        let (leader, leading) = members[0].clone();
        let mut late = Vec::new();
        sleep(QUIET).await;
        for _ in 0..BURSTS {
            let proposer = Arc::clone(leading.proposer());
            let burst: Request = Box::new(move |_| {
                async move {
                    for _ in 0..WRITES {
                        // It changes nothing.
                        let body = CommandBody::AdvanceWatermark { oldest: Revision::ZERO };
                        let _ = proposer.propose(body, monotonic() + WRITE_TIMEOUT).await;
                    }
                    Ok(Answer::Watching)
                }
                .boxed()
            });
            let _ = self.ask(leader, burst).await;
            let committed = applied(&leading);
            sleep(SOON).await;
            self.net.count("bursts of writes", 1);
            for (node, _) in members.iter().filter(|(_, replica)| applied(replica) < committed) {
                late.push(format!("node {node} has not applied entry {committed} after {SOON:?}"));
            }
        }
        late
    }
}
