//! The interface that carries messages between nodes.
//!
//! Nodes implement it with gRPC; a simulation uses a network that delays, loses and cuts messages.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_wire::quorate::peer::{Envelope, Reply, SnapshotPart};
use tokio_stream::wrappers::ReceiverStream;

use super::envelope::NodeRemoval;
use crate::fencing::Abandonment;

/// Which of the peer service's calls to make.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rpc {
    /// Raft's heartbeats and votes, which must not be delayed.
    Heartbeat,
    /// Raft's log.
    Raft,
    Snapshot,
    /// A write that a follower received.
    Propose,
    /// Several such writes.
    ProposeMany,
    /// The index that a linearizable read must wait for.
    ReadIndex,
    /// A node id for a new node.
    Admit,
    /// A vote for a new node.
    Promote,
    /// A change to the members that a follower was asked to make.
    ChangeMembers,
    /// The status of the other node.
    Status,
    /// Messages about enforcement points.
    Points,
}

/// Why a call got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The other node was not reached: it certainly did nothing.
    #[error("{address} cannot be reached: {reason}")]
    NotSent { address: String, reason: String },
    /// The machine at the address is up, but no process accepts connections: the other node has stopped, or not
    /// started.
    #[error("{address} cannot be reached: no node listens there")]
    NobodyListens { address: String, reason: String },
    /// The other node refused before it did anything.
    #[error("{address} refused: {reason}")]
    Refused { address: String, reason: String },
    /// The other side does not know this message, and did nothing: the node has another version, or this is the port for
    /// its clients.
    #[error(
        "{address} does not know this call: either it is the client address of a node instead of its peer address, or the \
         node runs a version that does not support the call: {reason}"
    )]
    NotUnderstood { address: String, reason: String },
    /// A joining node has the address of a member. Every member would refuse it.
    #[error("{reason}")]
    AddressTaken { reason: String },
    /// The other node knows that this one was removed from the cluster, and did nothing.
    #[error("{address} reports that this node was removed from the cluster")]
    Removed {
        address: String,
        /// Its statement of the removal.
        removal: NodeRemoval,
    },
    /// The other node knows that the cluster of this one was abandoned, and did nothing.
    #[error("{address} refused: {reason}")]
    Abandoned { address: String, reason: String, abandonment: Abandonment },
    /// The message may have arrived and may still take effect.
    #[error("no answer from {address}: {reason}")]
    Lost { address: String, reason: String },
}

impl CallError {
    /// Whether the other node answered with a refusal.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Refused { .. }
            | Self::NotUnderstood { .. }
            | Self::AddressTaken { .. }
            | Self::Removed { .. }
            | Self::Abandoned { .. } => true,
            Self::NotSent { .. } | Self::NobodyListens { .. } | Self::Lost { .. } => false,
        }
    }
}

/// Carries messages to other nodes. The caller sets the time limit, and cancels by dropping the future.
pub trait Transport: Send + Sync + 'static {
    /// Sends one message, and returns its reply.
    fn call(&self, rpc: Rpc, address: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>>;

    /// Sends a snapshot, and returns the reply once it is installed.
    fn send_snapshot(
        &self,
        address: &str,
        parts: ReceiverStream<SnapshotPart>,
    ) -> BoxFuture<'_, Result<Reply, CallError>>;

    /// Makes the next `rpc` to `address` use a new connection, for which the name is resolved again. Calls under way go on.
    fn reconnect(&self, _rpc: Rpc, _address: &str) {}

    /// Returns once the connection for short messages to `address` has ended, whichever side ended it; at once if there
    /// is none. Never returns if the transport cannot tell.
    fn interrupted(&self, _address: &str) -> BoxFuture<'_, ()> {
        std::future::pending().boxed()
    }

    /// Whether the program at `address` is surely neither a node nor a proxy in front of one.
    fn is_foreign_server<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, bool> {
        std::future::ready(false).boxed()
    }

    /// The stream that carries [`Rpc::Raft`] to `address` now, if one is open, and the node has said on it that it keeps the
    /// order of appends.
    fn ordered_stream(&self, _address: &str) -> Option<Arc<dyn OrderedStream>> {
        None
    }
}

/// One open stream whose appends enter Raft at the other node in the order in which they were sent.
pub trait OrderedStream: Send + Sync {
    /// Tells it from every other stream on which a message waits for its reply.
    fn id(&self) -> usize;

    /// The address of the other node.
    fn address(&self) -> &str;

    /// Puts `envelope` behind the earlier messages before it returns; never on another stream. The future waits for the reply.
    fn enqueue(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, CallError>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_not_understood_error_suggests_another_version_or_the_client_address() {
        let address = "a:1".to_owned();
        let reason = "no such method".to_owned();
        let reply = CallError::NotUnderstood { address, reason }.to_string();
        for part in ["a:1", "client address", "version", "no such method"] {
            assert!(reply.contains(part), "{reply}");
        }
    }
}
