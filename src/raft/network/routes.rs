//! Redirects calls to members that have moved while the Raft membership still has their old addresses, and records
//! which process last answered for each member. In memory only: members that have moved say so again after a restart
//! (`src/raft/members/discovery.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_core::model::NodeId;

/// Unverified addresses that are kept for one member. Those at which it does not answer are soon dropped.
const MAX_CLAIMS: usize = 4;

/// Calls for a member go to `new` while the membership has `old`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) old: String,
    pub(crate) new: String,
}

/// What this node knows of the members' places beyond the membership, by node id.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    claims: Mutex<BTreeMap<NodeId, BTreeSet<String>>>,
    verified: Mutex<BTreeMap<NodeId, Route>>,
    /// The routes that wait for an operator's word, since each may lead to a copy.
    withheld: Mutex<BTreeMap<NodeId, Route>>,
    /// By member: the process that answered the latest message, and when that message was sent.
    processes: Mutex<BTreeMap<NodeId, (u64, Instant)>>,
    /// The processes, this one too, of which an operator has said that their originals have ended.
    confirmed: Mutex<BTreeMap<NodeId, u64>>,
}

impl Routes {
    /// Where a call goes that is meant for `node_id` at `address`.
    pub(crate) fn resolve(&self, node_id: NodeId, address: &str) -> String {
        let verified = self.verified.lock();
        let route = verified.get(&node_id).filter(|route| route.old == address);
        route.map_or(address, |route| route.new.as_str()).to_owned()
    }

    /// Replaces all routes, and returns the earlier ones.
    pub(crate) fn replace(&self, routes: BTreeMap<NodeId, Route>) -> BTreeMap<NodeId, Route> {
        std::mem::replace(&mut *self.verified.lock(), routes)
    }

    /// Replaces the routes that wait for an operator's word, and returns the earlier ones.
    pub(crate) fn withhold(&self, routes: BTreeMap<NodeId, Route>) -> BTreeMap<NodeId, Route> {
        std::mem::replace(&mut *self.withheld.lock(), routes)
    }

    pub(crate) fn withheld(&self) -> BTreeMap<NodeId, Route> {
        self.withheld.lock().clone()
    }

    pub(super) fn add_claim(&self, node_id: NodeId, address: &str) {
        let mut claims = self.claims.lock();
        let addresses = claims.entry(node_id).or_default();
        if addresses.len() < MAX_CLAIMS {
            addresses.insert(address.to_owned());
        }
    }

    pub(crate) fn drop_claim(&self, node_id: NodeId, address: &str) {
        if let Some(addresses) = self.claims.lock().get_mut(&node_id) {
            addresses.remove(address);
        }
    }

    /// The addresses at which members are said to be, other than their own in the membership.
    pub(crate) fn claims(&self) -> Vec<(NodeId, String)> {
        let claims = self.claims.lock();
        claims.iter().flat_map(|(id, addresses)| addresses.iter().map(move |at| (*id, at.clone()))).collect()
    }

    pub(super) fn record_process(&self, node_id: NodeId, process: u64, asked: Instant) {
        let mut processes = self.processes.lock();
        // A late reply of an earlier process must not bring that process back.
        if processes.get(&node_id).is_none_or(|(_, latest)| *latest <= asked) {
            processes.insert(node_id, (process, asked));
        }
    }

    /// The process that last answered a call for `node_id`.
    pub(crate) fn process_of(&self, node_id: NodeId) -> Option<u64> {
        self.last_answer(node_id).map(|(process, _)| process)
    }

    /// The same, and when that call was sent.
    pub(crate) fn last_answer(&self, node_id: NodeId) -> Option<(u64, Instant)> {
        self.processes.lock().get(&node_id).copied()
    }

    pub(crate) fn confirm(&self, node_id: NodeId, process: u64) {
        self.confirmed.lock().insert(node_id, process);
    }

    /// Whether an operator has confirmed that `node_id` has moved, and is `process` now.
    pub(crate) fn is_confirmed(&self, node_id: NodeId, process: u64) -> bool {
        self.confirmed.lock().get(&node_id) == Some(&process)
    }

    /// Forgets what a membership with these addresses has settled.
    pub(super) fn settle(&self, members: &BTreeMap<NodeId, String>) {
        self.claims.lock().retain(|id, addresses| {
            let Some(known) = members.get(id) else { return false };
            addresses.remove(known);
            true
        });
        for routes in [&self.verified, &self.withheld] {
            routes.lock().retain(|id, route| members.get(id) == Some(&route.old));
        }
        self.processes.lock().retain(|id, _| members.contains_key(id));
        self.confirmed.lock().retain(|id, _| members.contains_key(id));
    }
}
