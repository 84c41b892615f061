//! The state machine's own bookkeeping, stored with the data: the last applied log position, the members, the cluster's
//! time, and the hash chain (a running hash of all applied entries).

use std::collections::BTreeSet;

use quorate_core::model::{NodeId, Revision, TimestampMs};
use quorate_storage::store::{MetaKey, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::entry::{LogPosition, Members};

/// The applied state, written in the same batch as the effects of the entries that it covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedState {
    pub last: Option<LogPosition>,
    /// The entry that set the members.
    pub members_since: Option<LogPosition>,
    /// The members as of the last applied entry.
    pub members: Members,
    /// `H(i) = blake3(H(i-1), entry, outcome)`. Nodes that agree up to an index have the same value there.
    pub chain: [u8; 32],
    /// The largest leader time seen in an entry. Decreases only by a repair.
    pub cluster_time: TimestampMs,
    /// The next node id to assign. Never decreases, so that no id is used twice.
    pub next_node_id: NodeId,
    /// The oldest remembered request: its revision, and the cluster's time then. Saves a search for it.
    pub oldest_request: Option<(Revision, TimestampMs)>,
    /// Former members. A node that comes back is told that it was removed.
    pub retired: BTreeSet<NodeId>,
}

impl AppliedState {
    pub(super) fn read<S: StateStore + ?Sized>(store: &S) -> Result<Self, StoreError> {
        let Some(record) = store.meta(MetaKey::Applied)? else { return Ok(Self::default()) };
        codec::decode(&record).map_err(|e| StoreError::Corrupt { location: "applied state", what: e.to_string() })
    }

    /// The revision of the last applied entry.
    pub fn revision(&self) -> Revision {
        self.last.as_ref().map_or(Revision::ZERO, |id| Revision::new(id.index))
    }
}

impl Default for AppliedState {
    fn default() -> Self {
        Self {
            last: None,
            members_since: None,
            members: Members::default(),
            chain: [0; 32],
            cluster_time: TimestampMs(0),
            next_node_id: NodeId::FIRST.next(),
            oldest_request: None,
            retired: BTreeSet::new(),
        }
    }
}
