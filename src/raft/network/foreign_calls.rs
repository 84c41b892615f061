//! Detects nodes of another cluster, and warns of them: clients that know the addresses of both clusters get answers
//! from both.
//!
//! There are two signs. Members of another cluster call this node's address as one of theirs, as after a restore into
//! one volume while the others kept their data. Or a node in `cluster.peers` belongs to another cluster, as after a
//! restore on every node.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::Lineage;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::{Warning, WarningKind};
use quorate_wire::quorate::peer::Envelope;

use super::envelope::MessageKind;

/// The warning lasts this long after the last call. Leaders and candidates call much more often.
const WARNING_DURATION: Duration = Duration::from_secs(10);

/// What this node has seen of other clusters.
#[derive(Debug, Default)]
pub(crate) struct ForeignCalls {
    last_call: Mutex<Option<ForeignCall>>,
    /// The listed addresses at which another cluster answered last time, with the id of that cluster.
    listed: Mutex<Vec<(String, Lineage)>>,
}

#[derive(Debug, Clone, Copy)]
struct ForeignCall {
    lineage: u64,
    from: u64,
    to: u64,
    at: Instant,
}

impl ForeignCalls {
    /// Records a message if it shows that another cluster than `lineage` runs. A join that names the wrong cluster does
    /// not, nor does the query of a recovered copy to its old address.
    pub(super) fn observe(&self, lineage: Lineage, envelope: &Envelope, kind: MessageKind) {
        let is_of_raft = matches!(kind, MessageKind::Append | MessageKind::Vote | MessageKind::PreVote);
        if envelope.lineage == lineage.0 || !is_of_raft {
            return;
        }
        let is_known = self.call_warning().is_some();
        let call = ForeignCall { lineage: envelope.lineage, from: envelope.from, to: envelope.to, at: monotonic() };
        *self.last_call.lock() = Some(call);
        if let Some(warning) = self.call_warning().filter(|_| !is_known) {
            log_warn!("{}", warning.text);
        }
    }

    /// Records which listed nodes belong to other clusters now.
    pub(crate) fn observe_listed(&self, foreign: Vec<(String, Lineage)>) {
        let before = std::mem::replace(&mut *self.listed.lock(), foreign.clone());
        if let Some(warning) = self.listed_warning().filter(|_| before != foreign) {
            log_warn!("{}", warning.text);
        }
    }

    pub(crate) fn warning(&self) -> Option<Warning> {
        self.call_warning().or_else(|| self.listed_warning())
    }

    fn listed_warning(&self) -> Option<Warning> {
        let each: Vec<String> =
            self.listed.lock().iter().map(|(at, lineage)| format!("{at} ({lineage:016x})")).collect();
        (!each.is_empty()).then(|| {
            WarningKind::OtherCluster.says(format_args!(
                "cluster.peers lists nodes of another cluster: {}. A revocation reaches only one cluster. If a backup was \
                 restored on several nodes, keep one of them, and restart the others with empty data directories. \
                 Otherwise check DNS and cluster.peers",
                each.join(", ")
            ))
        })
    }

    fn call_warning(&self) -> Option<Warning> {
        let ForeignCall { lineage, from, to, at } = (*self.last_call.lock())?;
        (monotonic().duration_since(at) < WARNING_DURATION).then(|| {
            WarningKind::OtherCluster.says(format_args!(
                "node {from} of another cluster, {lineage:016x}, expects its node {to} at this address: clients may reach \
                 both clusters, and get different answers. Stop the nodes of the cluster that should no longer run"
            ))
        })
    }
}
