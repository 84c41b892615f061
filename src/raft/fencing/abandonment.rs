//! Fences the members of a cluster that `quorate recover --abandon-cluster` has replaced. They would answer beside their
//! successor, and without its revocations.
//!
//! The successor has the ids of the clusters that it abandons in its state, in the default store's key-value table under the
//! key `A`. It answers their messages with an [`Abandonment`]. The member that receives one fences itself, and answers the other
//! members in the same way: each calls all others once a second.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use quorate_core::model::{Lineage, StoreId};
use quorate_state_machine::codec;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{Fence, Fencing, Standing};
use crate::network::{ERROR_DOMAIN, MessageKind};
use crate::replica::Replica;

const KEY: &[u8] = b"A";
const REASON: &str = "CLUSTER_ABANDONED";
const CLUSTER: &str = "cluster";
const SUCCESSOR: &str = "successor";
const REPORTER: &str = "reporter";

/// The clusters that the one in `state` has replaced for good.
pub(crate) fn abandoned_clusters(state: &dyn KeyValues) -> Result<Vec<Lineage>, StoreError> {
    let Some(record) = state.stored_value(StoreId::DEFAULT, KEY)? else { return Ok(Vec::new()) };
    codec::decode(&record)
        .map_err(|error| StoreError::Corrupt { location: "abandoned clusters", what: error.to_string() })
}

pub(crate) fn write_abandoned<B: StateBatch>(batch: &mut B, clusters: &Vec<Lineage>) -> Result<(), StoreError> {
    batch.put_value(StoreId::DEFAULT, KEY, (!clusters.is_empty()).then(|| codec::encode(clusters)).as_deref())
}

/// A node's statement that a cluster was abandoned. It has details that only a node writes: a proxy can answer with any code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Abandonment {
    cluster: Lineage,
    successor: Lineage,
    /// The cluster of the node that says so: either of the two.
    reporter: Lineage,
}

impl Abandonment {
    /// The answer of `replica` to a message of this kind from the cluster `sender`, if that cluster is abandoned.
    pub(crate) fn of_sender(replica: &Replica, sender: Lineage, kind: MessageKind) -> Option<Self> {
        let reporter = replica.lineage();
        let successor = if sender == reporter {
            let Fence::Abandoned { successor } = replica.peers.standing().fence_against(kind)? else { return None };
            successor
        } else {
            // Without the record, the message is refused all the same.
            abandoned_clusters(&**replica.store()).ok()?.contains(&sender).then_some(reporter)?
        };
        Some(Self { cluster: sender, successor, reporter })
    }

    /// To earlier versions, it is a refusal like any other.
    pub(crate) fn to_status(self) -> Status {
        let Self { cluster, successor, reporter } = self;
        let ids = [(CLUSTER, cluster), (SUCCESSOR, successor), (REPORTER, reporter)];
        let ids = HashMap::from(ids.map(|(name, id)| (name.to_owned(), format!("{id:016x}"))));
        let message = format!("cluster {cluster:016x} was abandoned for another cluster, {successor:016x}");
        let details = ErrorDetails::with_error_info(REASON, ERROR_DOMAIN, ids);
        Status::with_error_details(Code::FailedPrecondition, message, details)
    }

    pub(crate) fn from_status(status: &Status) -> Option<Self> {
        let info = status.get_details_error_info().filter(|it| it.domain == ERROR_DOMAIN && it.reason == REASON)?;
        let id = |name: &str| u64::from_str_radix(info.metadata.get(name)?, 16).ok().map(Lineage);
        Some(Self { cluster: id(CLUSTER)?, successor: id(SUCCESSOR)?, reporter: id(REPORTER)? })
    }
}

impl Standing {
    /// Takes note of a statement that a member of the cluster `own` has received.
    pub(crate) fn note_abandonment(&self, own: Lineage, Abandonment { cluster, successor, reporter }: Abandonment) {
        // Otherwise, the members would fence each other again while an operator lifts their fences one by one.
        let is_overruled = reporter == own && self.overrules_abandonment.load(Ordering::SeqCst);
        if cluster == own && !is_overruled {
            self.abandoned_for.send_replace(Some(successor));
        }
    }
}

impl Fencing {
    /// Fences this node whenever it hears that its cluster was abandoned.
    pub(super) async fn follow_abandonment(&self) {
        let mut heard = self.peers.standing().abandoned_for.subscribe();
        loop {
            let successor = *heard.borrow_and_update();
            if let Some(successor) = successor {
                self.raise_fence(Fence::Abandoned { successor }).await;
            }
            if heard.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_statement_about_the_own_cluster_counts_and_an_operator_overrules_only_members() {
        let (own, successor) = (Lineage(7), Lineage(8));
        for (cluster, reporter, is_lifted, counts) in [
            (own, successor, false, true),
            (own, own, false, true),
            (Lineage(9), successor, false, false),
            (own, own, true, false),
            (own, successor, true, true),
        ] {
            let standing = Standing::new(None, None);
            standing.overrules_abandonment.store(is_lifted, Ordering::SeqCst);
            let status = Abandonment { cluster, successor, reporter }.to_status();
            standing.note_abandonment(own, Abandonment::from_status(&status).expect("it has details"));
            assert_eq!(standing.abandoned_for.borrow().is_some(), counts, "{status:?}");
        }
        assert_eq!(Abandonment::from_status(&Status::failed_precondition("by a proxy")), None);
    }
}
