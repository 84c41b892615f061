//! Elections: whether this node could lead and stands first (`eligibility`), how long it waits (`timeouts`), the
//! leader's `heartbeats`, and the election that begins as soon as the leader's process is gone (`leader_exit`).

pub(crate) mod eligibility;
pub(crate) mod heartbeats;
pub(crate) mod leader_exit;
pub(crate) mod timeouts;
