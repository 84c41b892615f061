//! The section `[cluster]` of a node's configuration: the addresses by which nodes form their cluster, and rejoin it,
//! without an operator.

use super::listener_rules::split_host_port;
use super::section::section;
use super::{ConfigError, invalid};

/// Far more voters than a cluster should have.
const MAX_PEERS: usize = 25;

section! {
    /// The voters that a cluster should have. Without them, an operator forms the cluster and replaces its members.
    #[derive(Debug)]
    ClusterSection, ClusterOverrides, "cluster" {
        /// Peer addresses of the voters, separated by commas; an empty node then joins by itself [default: none]
        #[arg(value_name = "HOST:PORT", value_delimiter = ',')]
        peers: Vec<String> = Vec::new(), "cluster-peers", "QUORATE_CLUSTER_PEERS";
        /// Let the first of the peers form a new cluster if all of them are empty; only for the first start [default: false]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        form: bool = false, "cluster-form", "QUORATE_CLUSTER_FORM";
    }
}

impl ClusterSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.peers.len() > MAX_PEERS {
            return Err(invalid("cluster.peers", format!("has more than {MAX_PEERS} addresses; list only the voters")));
        }
        for (index, peer) in self.peers.iter().enumerate() {
            if split_host_port(peer).is_none_or(|(host, port)| port == 0 || matches!(host, "0.0.0.0" | "[::]")) {
                let problem =
                    format!("has {peer:?}; write each voter's peer.advertise, for example node-1.internal:50151");
                return Err(invalid("cluster.peers", problem));
            }
            if self.peers[..index].contains(peer) {
                return Err(invalid("cluster.peers", format!("has {peer} twice")));
            }
        }
        if self.form && self.peers.is_empty() {
            return Err(invalid(
                "cluster.form",
                "is set, but cluster.peers is not; list the peer addresses of the voters",
            ));
        }
        Ok(())
    }
}
