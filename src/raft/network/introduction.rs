//! Asks a node to introduce itself: is it empty (without data), or a member of a cluster? This is the only query that
//! every node answers, whoever asks.

use std::time::Duration;

use quorate_core::model::{Lineage, NodeId};
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};

use super::envelope::MessageKind;
use super::peers::Peers;
use super::transport::Rpc;

/// Time limit for the answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The answer. Sent between nodes, so variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Introduction {
    Empty(EmptyNode),
    /// Also a fenced or a removed one: it has that cluster's data.
    Member {
        lineage: Lineage,
    },
}

/// A node without data. The default is one without `cluster.peers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyNode {
    /// A random number of its process.
    pub(crate) process: u64,
    pub(crate) address: String,
    /// The peer addresses of the voters, as it was given them.
    pub(crate) listed: Vec<String>,
}

impl EmptyNode {
    pub(crate) fn is_listed(&self) -> bool {
        self.listed.contains(&self.address)
    }
}

/// Asks the node at `address`. Earlier versions refuse the query.
pub(crate) async fn ask_introduction(peers: &Peers, address: &str) -> Result<Introduction, String> {
    let asked = peers.ask_at(Rpc::Admit, address, NodeId::NONE, MessageKind::Introduce, Vec::new(), TIMEOUT);
    let reply = asked.await.map_err(|error| error.to_string())?;
    // The wrong node does not refuse this query, so the next one must not depend on this connection.
    peers.reconnect(Rpc::Admit, address);
    codec::decode(&reply.payload).map_err(|error| format!("{address}: {error}"))
}
