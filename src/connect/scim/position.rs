//! The checkpoint that a SCIM connector stores in the cluster with its rows: the row version and resync number
//! (*round*) for the next connector, the active connector's address for standbys, and status for operators.

use quorate_core::model::StoreRef;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::quorate::v1 as wire;
use serde::{Deserialize, Serialize};

use super::forward::Peer;

/// The lineage of all sources that SCIM fills.
pub(super) const LINEAGE: &str = "scim";

/// The position of a source. Its fields are stored under these names.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ScimPosition {
    /// The version of the newest rows.
    pub(super) version: u64,
    /// See [`Directory::round`](super::directory::Directory::round).
    pub(super) round: u64,
    /// Whether the rows have yet to be derived by the present mapping.
    pub(super) is_deriving: bool,
    /// Whether the running reconcile [adopts](super::adoption) relationships. The stored rows show that only before the first
    /// of them is derived.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) adopts: bool,
    /// Set while only some parts of a change are stored: rows from this version on may disagree with those that depend on them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unfinished_since: Option<u64>,
    /// Where the connector that holds the source listens.
    pub(super) peer: Option<Peer>,
    /// The epoch of the lease under which `peer` was stored. A connector that has just taken over has not stored its own yet.
    pub(super) peer_epoch: Option<u64>,
    /// The local address on which `peer` listens.
    pub(super) peer_listen: Option<std::net::SocketAddr>,
    pub(super) last_call: Option<String>,
    pub(super) last_failure: Option<String>,
    /// When the connector that holds the source last got a wrong token.
    pub(super) last_refusal: Option<String>,
}

impl ScimPosition {
    /// Reads a position. That of another kind of source is an empty one.
    pub(super) fn read(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only texts and numbers")
    }
}

/// What people should know about a source, if SCIM fills it: a line for each thing.
pub fn describe(source: &wire::Source, store: Option<&StoreRef>) -> Vec<String> {
    if source.lineage != LINEAGE {
        return Vec::new();
    }
    let name = &source.name;
    let position = ScimPosition::read(&source.position);
    let last = position.last_call.map_or("was never called".to_owned(), |call| format!("was last called at {call}"));
    let mut lines = vec![format!("source {name} {last}")];
    lines.extend(position.last_failure.map(|failure| format!("source {name} last had a problem at {failure}")));
    lines.extend(position.last_refusal.map(|time| format!("source {name} last refused a wrong token at {time}")));
    lines.extend(source.findings.filter(|found| found.incomplete).map(|_| incomplete(name, store)));
    lines
}

/// What to do about an incomplete source.
pub(crate) fn incomplete(name: &str, store: Option<&StoreRef>) -> String {
    let confirm = ShellCommand::new("connect sources confirm").arg(name).store(store);
    format!(
        "source {name} is incomplete until the provider has sent everything (Okta: Provisioning, To App, Force Sync, and \
         Push Groups, Push now; Entra: Provisioning, Restart provisioning); then run: {confirm}"
    )
}
