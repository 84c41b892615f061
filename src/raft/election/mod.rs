//! Elections: whether this node may campaign, how long it waits, and the one that begins as soon as the leader's process is
//! gone.

pub(crate) mod eligibility;
pub(crate) mod heartbeats;
pub(crate) mod leader_exit;
pub(crate) mod timeouts;
