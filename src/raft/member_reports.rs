//! Asks the other members for their status reports, for an overview of the cluster.
//!
//! A report is a message of the API layer; nothing here reads it.

use std::time::Duration;

use futures::future::join_all;
use quorate_core::model::NodeId;

use crate::network::CallError;
use crate::replica::Replica;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberReport {
    pub node_id: NodeId,
    /// Its report, or why there is none.
    pub report: Result<Vec<u8>, CallError>,
}

impl Replica {
    /// Asks all other members at once for their reports, for `timeout` at most.
    pub async fn ask_members(&self, timeout: Duration) -> Vec<MemberReport> {
        let me = self.node_id();
        let others = self.status().members.into_iter().filter(|member| member.node_id != me);
        let asked = others.map(|member| async move {
            let report = self.peers.ask_status(&member.address.peer, member.node_id, timeout).await;
            MemberReport { node_id: member.node_id, report }
        });
        join_all(asked).await
    }
}
