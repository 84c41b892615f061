//! Notices that the members of another cluster take this node's address for one of theirs, as after a restore into one
//! volume while the others kept their data. Clients that know all these addresses then get answers from both clusters.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::{Warning, WarningKind};
use quorate_wire::quorate::peer::Envelope;

use super::envelope::MessageKind;
use crate::Lineage;

/// The warning lasts this long after the last call. Leaders and candidates call much more often.
const WARNING_DURATION: Duration = Duration::from_secs(10);

/// The last call of another cluster.
#[derive(Debug, Default)]
pub(crate) struct ForeignCalls(Mutex<Option<ForeignCall>>);

#[derive(Debug, Clone, Copy)]
struct ForeignCall {
    lineage: u64,
    from: u64,
    to: u64,
    at: Instant,
}

impl ForeignCalls {
    /// Records a message if it shows that another cluster than `lineage` runs. A join that names the wrong cluster does
    /// not, nor does the question of a recovered copy to its old address.
    pub(super) fn observe(&self, lineage: Lineage, envelope: &Envelope, kind: MessageKind) {
        let is_of_raft = matches!(kind, MessageKind::Append | MessageKind::Vote | MessageKind::PreVote);
        if envelope.lineage == lineage.0 || !is_of_raft {
            return;
        }
        let is_known = self.warning().is_some();
        let call = ForeignCall { lineage: envelope.lineage, from: envelope.from, to: envelope.to, at: monotonic() };
        *self.0.lock() = Some(call);
        if let Some(warning) = self.warning().filter(|_| !is_known) {
            log_warn!("{}", warning.text);
        }
    }

    pub(crate) fn warning(&self) -> Option<Warning> {
        let ForeignCall { lineage, from, to, at } = (*self.0.lock())?;
        (monotonic().duration_since(at) < WARNING_DURATION).then(|| {
            WarningKind::OtherCluster.says(format_args!(
                "node {from} of another cluster, {lineage:016x}, expects its node {to} at this address: clients may reach \
                 both clusters, and get different answers. Stop the nodes of the cluster that should no longer run"
            ))
        })
    }
}
