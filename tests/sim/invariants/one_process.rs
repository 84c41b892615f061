//! Invariant: only one process acts as each member. A node started from a copy of a running member's volume detects
//! that it is a copy, and never replaces the member.

use quorate_raft::Fence;

use crate::net::Net;

/// Checks a copy whose original runs. `is_member` says whether the leader has moved the member to the copy's address.
pub fn expect_copy(net: &Net, host: usize, fence: Option<&Fence>, is_member: bool) {
    if is_member || !matches!(fence, Some(Fence::Copy { .. })) {
        let what = format!("node {host} is a copy, with the fence {fence:?}; its address is a member's: {is_member}");
        net.observe(|observer| observer.violation("a member is one process", what));
    }
}
