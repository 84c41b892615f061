//! Messages between nodes about read leases, which let a node answer linearizable reads without asking the leader. They
//! are sent only at a feature level that every member supports. New enum variants go at the end.

use quorate_core::model::Revision;
use serde::{Deserialize, Serialize};

/// A message about read leases. All but the first are answered by a `bool`: whether the receiver took note.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaseMessage {
    /// To the leader: asks for a lease. Answered by a [`RenewalAnswer`].
    Renew { instance: u64, applied: Revision },
    /// To the leader: a holder has applied this index.
    Applied { instance: u64, applied: Revision },
    /// From the leader: this index is stable.
    Stable(Revision),
    /// From the leader: the receiver is about to be removed, and could not release its lease afterwards.
    Resign,
}

/// The leader's answer to a request for a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RenewalAnswer {
    /// The lease is granted. It is usable once `floor` is applied.
    Granted { floor: Revision },
    /// The node does not lead or could not confirm it, or the holder is behind. The holder may ask again.
    NotNow,
    /// The holder is not registered, or soon will not be.
    Evicted,
}
