//! A simulation scenario that repairs a wrong time in the log: all clocks jump, an operator confirms the jump, and the
//! clocks return. Some runs end with this. The answers before and after must match the oracle (the reference model),
//! also on a member that was down during the repair.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::ErrorCode;
use quorate_raft::Replica;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::CommandBody;
use rand::RngExt;

use crate::client::Clients;
use crate::history::{EPOCH, Mode};
use crate::invariants::clock_jumps::{self, JUMP_MS};
use crate::invariants::no_new_enemy;
use crate::model::Model;
use crate::node::Node;
use crate::run::World;
use crate::workload::{Query, renewal, schema};

const INVARIANT: &str = "a repair of the time holds";
/// The users who get a grant.
const USERS: u32 = 3;
/// How long the grants last: some end by either time, some only by the wrong one, and some by neither.
const LASTS_MS: [u64; 4] = [1, 3_600_000, JUMP_MS / 2, 2 * JUMP_MS];
const ATTEMPTS: usize = 40;
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT_MS: u64 = 60_000;

impl World {
    /// `members` are the nodes with their replicas, the leader first.
    pub fn repair_time(&mut self, clients: &Clients, members: Vec<(usize, Arc<Replica>)>) {
        let (leader, replica) = members[0].clone();
        let members: Vec<usize> = members.into_iter().map(|(node, _)| node).collect();
        let were_far_off = self.net.observe(|observer| observer.clocks.were_far_off());
        if were_far_off {
            return;
        }
        let now = EPOCH + self.net.now();
        let grant = |user| (user, now + LASTS_MS[self.net.random(|rng| rng.random_range(0..LASTS_MS.len()))]);
        let grants: Vec<(u32, u64)> = (0..USERS).map(grant).collect();
        // The first schema accepts expirations, and all that the others do.
        let writer = clients.clone();
        self.run_client(async move {
            let op = writer.number();
            let _ = writer.send(op, &schema(0, op)).await;
            writer.grant(grants).await;
        });

        self.nodes.iter().for_each(|node| node.jump_clock(u64::MAX));
        let confirming = Arc::clone(&replica);
        let confirmed = self.nodes[leader - 1].spawn(async move {
            confirming.time_repair().confirm_time().await;
            // The leader's bound on the time of a command is a second old.
            tokio::time::sleep(Duration::from_secs(2)).await;
        });
        self.until(TIMEOUT_MS, &mut None, |_| confirmed.is_finished());
        self.run_client(clients.clone().grant(vec![(USERS, now + 2 * JUMP_MS)]));
        self.run_client(clients.clone().check_grants(members.clone()));

        let absent = self.net.random(|rng| rng.random_bool(0.5).then(|| members[rng.random_range(1..members.len())]));
        if let Some(absent) = absent {
            self.nodes[absent - 1].crash(true);
        }
        self.nodes.iter().for_each(Node::return_clock);
        let repaired = self.nodes[leader - 1].spawn(async move {
            while replica.time_repair().repair_time(false, monotonic() + Duration::from_secs(5)).await.is_err() {
                tokio::time::sleep(PAUSE).await;
            }
            // Without a wrong time in the log, no repair has ended the distrust about the jump back.
            replica.time_repair().confirm_time().await;
        });
        if !self.until(TIMEOUT_MS, &mut None, |_| repaired.is_finished()) {
            return self.stuck("the time is not repaired");
        }
        if let Some(absent) = absent {
            self.nodes[absent - 1].boot();
        }
        self.run_client(clients.clone().grant(vec![(USERS, now + 3_600_000)]));
        self.run_client(clients.clone().check_grants(members));
        self.verify_repair(clients);
    }

    fn verify_repair(&self, clients: &Clients) {
        let (log, clocks) = self.net.observe(|observer| (observer.committed(), observer.clocks.clone()));
        let repair = log.iter().rposition(|entry| {
            entry.command.as_ref().is_some_and(|command| matches!(&*command.body, CommandBody::RepairTime(_)))
        });
        self.net.count("repairs of the time", u64::from(repair.is_some()));
        let mut broken = clock_jumps::broken(&log[repair.map_or(0, |at| at + 1)..]);
        let model = Model::replay(&log, clocks, &clients.store);
        broken.extend(no_new_enemy::broken(&clients.activity.lock().history, &model));
        for what in broken {
            self.net.observe(|observer| observer.violation(INVARIANT, what));
        }
    }
}

impl Clients {
    /// Makes each user a viewer until a time, if the schema accepts that.
    async fn grant(self, grants: Vec<(u32, u64)>) {
        for (user, ends) in grants {
            for _ in 0..ATTEMPTS {
                let op = self.number();
                let outcome = self.send(op, &renewal(op, user, ends)).await;
                if !matches!(outcome, Err(ErrorCode::Unavailable | ErrorCode::OutcomeUnknown)) {
                    break;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    async fn check_grants(self, nodes: Vec<usize>) {
        for node in nodes {
            for user in 0..=USERS {
                for _ in 0..ATTEMPTS {
                    if self.check(Some(Mode::Full), Query { document: 0, user, today: None }, node).await.is_ok() {
                        break;
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
}
