//! The workload for edges (sidecars with a partial replica). A user is granted access in one of several ways, then
//! revoked for good by a write that waits until every edge and node enforces it. Meanwhile other clients check such
//! users at all edges and nodes, including those that were paused, cut off or restarted.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rand::RngExt as _;

use super::client::{ClientProcess, OF_FAULTS, RunContext};
use super::initial_data::MEMOS;
use crate::history::{Mode, Relationship, Request, Update, Workload};

/// Queries in one check: an edge that comes back gets many in its first moment.
const QUERIES: usize = 8;
/// How long a user stays let in at most, in milliseconds.
const STAYS_MS: u64 = 400;
/// Pause of a client between two queries to an edge.
const PAUSE: Duration = Duration::from_millis(20);
/// Time for a write to reach all edges.
const SPREADS: Duration = Duration::from_millis(300);
/// How long a fault tries to let its user in: other faults stop writes for seconds.
const GRANTED_WITHIN: Duration = Duration::from_secs(8);

/// The updates that let in the user with the document's name, and the one that shuts the user out.
fn way(name: &str, which: usize) -> (Vec<Update>, Update) {
    let of = |text: &str| Relationship::of(&text.replace('*', name));
    let viewer = of("document:*#viewer@user:*");
    let banned = of("document:*#banned@user:*");
    let through = |first: &str, last: &str| {
        let last = of(last);
        (vec![Update::Touch(of(first)), Update::Touch(last.clone())], Update::Delete(last))
    };
    match which {
        0 => (vec![Update::Touch(viewer.clone())], Update::Delete(viewer)),
        1 => (vec![Update::Touch(viewer)], Update::Touch(banned)),
        2 => through("document:*#viewer@group:*#member", "group:*#member@user:*"),
        _ => through("document:*#parent@folder:*", "folder:*#viewer@user:*"),
    }
}

fn query(name: &str) -> Relationship {
    Relationship::of(&format!("document:{name}#view@user:{name}"))
}

/// One such user, whom a fault shuts out and asks about at moments of its own.
pub struct Revocation {
    hand: ClientProcess,
    enforcing: ClientProcess,
    name: String,
    update: Update,
}

impl Revocation {
    /// Lets a user in. `None` if no write was acknowledged for a while.
    pub async fn prepare(stage: &RunContext) -> Option<Self> {
        let number = OF_FAULTS + stage.clients_of_faults.fetch_add(2, Ordering::Relaxed);
        let mut hand = ClientProcess::new(stage, Workload::Edge, number).at_edges();
        let enforcing = ClientProcess::new(stage, Workload::Edge, number + 1).enforcing();
        let began = Instant::now();
        while began.elapsed() < GRANTED_WITHIN && !hand.is_over() {
            // Another user each time: a write with an unknown outcome may let its user in after the revocation.
            let name = hand.name();
            let (grants, update) = way(&name, 0);
            let node = stage.cluster.leader().await.unwrap_or(1);
            let is_granted = hand.write(node, grants).await.is_some();
            stage.wait(SPREADS).await;
            if is_granted {
                return Some(Self { hand, enforcing, name, update });
            }
        }
        None
    }

    /// Shuts the user out at this node, by a write that waits for all.
    pub async fn revoke(&mut self, node: usize) {
        self.enforcing.write(node, vec![self.update.clone()]).await;
    }

    /// Asks this node or edge about the user.
    pub async fn ask(&mut self, at: usize) {
        self.hand.check(at, Mode::Minimal, &[query(&self.name)]).await;
    }
}

/// Lets users in, and shuts them out by the second client, whose writes wait for the edges.
pub(super) async fn run_writer([mut hand, mut enforcing]: [ClientProcess; 2]) {
    while !hand.is_over() {
        let name = hand.name();
        let (grants, revokes) = way(&name, hand.random.random_range(0..4));
        let node = hand.any_node();
        if hand.write(node, grants).await.is_none() {
            continue;
        }
        hand.suspect(query(&name));
        let stays = hand.random.random_range(0..STAYS_MS);
        tokio::time::sleep(Duration::from_millis(stays)).await;
        let node = hand.any_node();
        enforcing.write(node, vec![revokes]).await;
        let node = hand.other_node(node);
        hand.check(node, Mode::Minimal, &[query(&name)]).await;
    }
}

/// Asks the nodes.
pub(super) async fn run_node_reader(mut hand: ClientProcess) {
    while !hand.is_over() {
        let queries = hand.suspects(QUERIES);
        if !queries.is_empty() {
            let node = hand.any_node();
            hand.check(node, Mode::Minimal, &queries).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Asks one edge.
pub(super) async fn run_reader(mut hand: ClientProcess, edge: usize) {
    while !hand.is_over() {
        let queries = hand.suspects(QUERIES);
        let Some(newest) = queries.last().cloned() else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let mode = match (hand.random.random_range(0..16), hand.any_token()) {
            (0 | 1, Some(token)) => Mode::Fresh(token),
            (2, _) => Mode::Full,
            (_, _) => Mode::Minimal,
        };
        let request = match hand.random.random_range(0..16) {
            0 => {
                let kind = newest.kind;
                let permission = newest.relation;
                Request::Resources { mode, kind, permission, user: newest.subject.id, page: None }
            }
            1 => Request::Subjects { mode, kind: newest.kind, id: newest.id, permission: newest.relation },
            2 => {
                // Answered by whichever version of the schema answers there.
                let memo = hand.random.random_range(0..MEMOS);
                let users = ["r", "w", "both"].map(|user| Relationship::of(&format!("memo:m{memo}#see@user:{user}")));
                Request::Check { mode, queries: users.to_vec() }
            }
            // A single check and a bulk check are different requests.
            3 => Request::Check { mode, queries: vec![newest] },
            _ => Request::Check { mode, queries },
        };
        hand.ask(edge, request).await;
        tokio::time::sleep(PAUSE).await;
    }
}
