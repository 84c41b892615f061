//! Invariant: a node that lost acknowledged entries is fenced (it neither votes nor answers), and stays fenced. A
//! crash, a power cut or a partition fences no node.

use quorate_raft::{Fence, ReplicaStatus, Role};

use crate::net::Net;

/// Checks a node that has only ever had its own volume.
pub fn expect_none(net: &Net, host: usize, status: &ReplicaStatus) {
    if status.role == Role::Fenced {
        let what = format!("node {host}: {:?}", status.warnings);
        net.observe(|observer| observer.violation("a power cut fences nobody", what));
    }
}

/// Checks a node that runs from an image which lacks what it acknowledged to the leader.
pub fn expect_lost_entries(net: &Net, host: usize, fence: Option<&Fence>) {
    if !matches!(fence, Some(Fence::LostEntries { .. })) {
        let what = format!("node {host} runs from an old image, with the fence {fence:?}");
        net.observe(|observer| observer.violation("lost entries fence a node", what));
    }
}
