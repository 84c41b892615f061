//! Invariant of read leases, which let a node (the holder) answer fully consistent reads by itself. No node has a
//! usable lease while it lacks an index that any node considers stable (applied by all holders). Only a node that is
//! not the leader, in a region configured for local reads, keeps a lease. This is checked on the nodes' state, even if
//! no client reads.

use std::collections::BTreeMap;

use quorate_raft::{ReplicaStatus, Role};

use crate::node::Node;

/// A lease that was seen this long ago may have served a read since: nodes run at least every 5 ms.
const STEP_MS: u64 = 10;
/// For so long after its lease, a node is still asked as a holder.
const RECENT_MS: u64 = 2_000;
/// For how many looks a node may keep a lease that it must drop: its task may run after the one that applies.
const GRACE_LOOKS: u32 = 20;

#[derive(Default)]
pub struct Leases {
    /// The highest index that any node has taken for stable.
    pub stable: u64,
    /// How many were held to their last moment.
    pub ran_out: u64,
    nodes: BTreeMap<usize, Holder>,
    broken: Vec<String>,
}

/// A node that has had a lease.
#[derive(Default)]
struct Holder {
    last_seen: u64,
    /// When its lease ends, if it had one at the last look.
    ends: Option<u64>,
    /// For how many looks in a row it has had one that it must drop.
    misplaced: u32,
}

impl Leases {
    /// Looks at a node whose turn has just ended, at the time `now`.
    pub fn look(&mut self, node: &Node, now: u64, status: &ReplicaStatus) {
        let (local_reads, id) = (&status.local_reads, node.id);
        self.stable = self.stable.max(local_reads.stable.index());
        // The clock of a paused node stands still until it goes on.
        if node.is_paused() {
            if let Some(holder) = self.nodes.get_mut(&id).filter(|holder| holder.ends.is_some()) {
                holder.last_seen = now;
            }
            return;
        }
        let Some(left) = local_reads.lease_left else {
            if let Some(holder) = self.nodes.get_mut(&id) {
                let is_over = holder.ends.take().is_some_and(|ends| ends <= now + STEP_MS);
                self.ran_out += u64::from(is_over && now <= holder.last_seen + STEP_MS);
            }
            return;
        };
        let applied = status.applied.revision.index();
        if applied < self.stable {
            self.broken.push(format!("at {now} ms, node {id} has a lease at {applied}, and {} is stable", self.stable));
        }
        let is_named = local_reads.regions.iter().any(|region| region.as_str() == node.region);
        let holder = self.nodes.entry(id).or_default();
        holder.last_seen = now;
        holder.ends = Some(now + u64::try_from(left.as_millis()).expect("short"));
        holder.misplaced = if is_named && status.role != Role::Leader { 0 } else { holder.misplaced + 1 };
        if holder.misplaced == GRACE_LOOKS {
            self.broken.push(format!("at {now} ms, node {id} in {} keeps a lease: {status:?}", node.region));
        }
    }

    /// When the lease of a node ends, if it has one.
    pub fn end_of(&self, node: usize) -> Option<u64> {
        self.nodes.get(&node)?.ends
    }

    /// Whether a node may have had a lease at any time from `ms` on.
    pub fn has_held_since(&self, node: usize, ms: u64) -> bool {
        self.nodes.get(&node).is_some_and(|holder| holder.last_seen + STEP_MS >= ms)
    }

    pub fn recent_holders(&self, now: u64) -> Vec<usize> {
        self.nodes.keys().copied().filter(|node| self.has_held_since(*node, now.saturating_sub(RECENT_MS))).collect()
    }

    pub fn broken(&self) -> &[String] {
        &self.broken
    }
}
