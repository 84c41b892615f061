//! Entry points for simulation tests: they start a replica on a simulated disk, network and clock, and decode the bytes
//! of its log.
//!
//! Public because `tests/sim` is outside of the crate. Nodes do not use this module, and no code in a node asks whether
//! it is simulated.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{NodeId, NodeIdentity};
use quorate_runtime::clock::WallClock;
use quorate_state_machine::Command;
use quorate_state_machine::codec::{self, CodecError};
use quorate_state_machine::entry::{Entry, Payload};
use quorate_storage::store::CheckpointStore;
use quorate_wire::quorate::peer::Envelope;

use crate::identity;
use crate::log::{LogCounters, LogDevice, LogStore};
use crate::network::{MessageKind, Transport};
pub use crate::network::{MessageStream, RequestQueue};
use crate::replica::Replica;
use crate::replica_error::ReplicaError;
use crate::replica_options::ReplicaOptions;

pub struct ReplicaDependencies<S> {
    pub log: Arc<dyn LogDevice>,
    pub state: Arc<S>,
    /// The connections to the other nodes.
    pub transport: Arc<dyn Transport>,
    /// The clock whose time goes into commands.
    pub clock: Arc<dyn WallClock>,
}

impl<S: CheckpointStore> ReplicaDependencies<S> {
    /// Marks an empty log and state as those of `membership`, as [`Replica::format`] does.
    pub async fn format(&self, membership: NodeIdentity) -> Result<(), ReplicaError> {
        identity::write(&self.log_store()?, &*self.state, membership).await
    }

    /// Starts a replica, as [`Replica::open`] does. The directory in `options` is used for the snapshots.
    pub async fn start(self, options: ReplicaOptions) -> Result<Arc<Replica>, ReplicaError> {
        let log = self.log_store()?;
        Replica::start(options, log, self.state, None, self.transport, self.clock).await
    }

    fn log_store(&self) -> Result<LogStore, ReplicaError> {
        Ok(LogStore::over(Arc::clone(&self.log), Arc::new(LogCounters::default()))?)
    }
}

/// Whether a message asks for a vote: a node that grants a vote must remember it, whatever happens to its machine.
pub fn asks_for_vote(envelope: &Envelope) -> bool {
    MessageKind::of(envelope).is_ok_and(|kind| kind == MessageKind::Vote)
}

/// Whether a message asks a member to send a snapshot to another member.
pub fn delegates_snapshot(envelope: &Envelope) -> bool {
    MessageKind::of(envelope).is_ok_and(|kind| kind == MessageKind::DelegateSnapshot)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedEntry {
    pub index: u64,
    /// The term of the leader that appended it.
    pub term: u64,
    /// Its command; `None` for entries that Raft appends for itself.
    pub command: Option<Command>,
    /// The members from this entry on, if it changes them.
    pub members: Option<BTreeSet<NodeId>>,
}

impl LoggedEntry {
    /// Reads an entry as a [`LogDevice`] keeps it.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let entry: Entry = codec::decode(bytes)?;
        let (command, members) = match entry.payload {
            Payload::Command(command) => (Some(command), None),
            Payload::Blank => (None, None),
            Payload::Members(members) => (None, Some(members.nodes.into_keys().collect())),
        };
        Ok(Self { index: entry.position.index, term: entry.position.term, command, members })
    }
}
