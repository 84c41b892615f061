//! Forms a cluster, and with `cluster.peers` brings this node into one without an operator.

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use quorate_core::model::{Effect, Error, ErrorCode, Lineage, NodeId, NodeIdentity};
use quorate_raft::{MemberChange, MemberChangeError, Opening, Replica};
use quorate_state_machine::FeatureLevel;

use super::identity::Origin;
use super::lifecycle::{LifecycleError, Member, Node, Transition};

/// Time limit for the first node of a new cluster to elect itself, and to raise the feature level.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before asking again for what others are busy with.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Makes the node a member as `cluster.peers` says, unless an operator does so first, and then watches the listed nodes.
/// Returns only if its disk fails it.
pub(super) async fn enroll(node: &Node) -> LifecycleError {
    if let Some(enrollment) = node.enrollment() {
        let member = loop {
            let opening = tokio::select! {
                biased;
                member = node.membership() => break member,
                opening = enrollment.await_opening(node.config().cluster.form) => opening,
            };
            // Not awaited: the answers of the others would be out of date by then.
            let Some(transition) = node.transition() else {
                tokio::time::sleep(BUSY_PAUSE).await;
                continue;
            };
            let entered = async {
                match (transition.resume().await?, opening) {
                    (Some(_), _) => {}
                    (None, Opening::Form) => {
                        let replica = &found(&transition).await?.replica;
                        tracing::info!(lineage = %format_args!("{:016x}", replica.lineage()), "this node has formed a new cluster");
                        if let Err(error) = raise_to_highest(node, replica).await {
                            tracing::warn!(%error, "the new cluster is not at its highest feature level yet");
                        }
                    }
                    (None, Opening::Join(cluster)) => {
                        if let Some(identity) = enrollment.enter(&cluster).await {
                            transition.become_member(identity, Origin::Join).await?;
                        }
                    }
                }
                Ok(())
            };
            if let Err(error) = entered.await {
                return error;
            }
        };
        let members = member.replica.members();
        tokio::select! {
            never = enrollment.watch_listed(members) => match never {},
            () = enrollment.complete(members).then(|()| std::future::pending()) => {}
        }
    }
    std::future::pending().await
}

/// Refuses an operator's `init` where the node itself would form no cluster.
pub(super) async fn check_listed_nodes(node: &Node) -> Result<(), Error> {
    let Some(enrollment) = node.enrollment() else { return Ok(()) };
    let why = match enrollment.survey().await {
        Ok(Opening::Form) => return Ok(()),
        Ok(Opening::Join(_)) => {
            "a node in cluster.peers belongs to a cluster already, which this node joins by itself".to_owned()
        }
        Err(why) => why,
    };
    Err(Error::new(ErrorCode::WrongState, format!("nothing was changed: {why}")).with_effect(Effect::None))
}

/// Makes the waiting node the only member of a new cluster.
pub(super) async fn found<'a>(transition: &Transition<'a>) -> Result<&'a Member, LifecycleError> {
    // Never 0, which stands for "none" between nodes.
    let lineage = Lineage(rand::random::<u64>().max(1));
    transition.become_member(NodeIdentity { lineage, node_id: NodeId::FIRST }, Origin::Init).await
}

/// Completes a new cluster, which has no older versions to wait for. Returns once the node serves data.
pub(super) async fn raise_to_highest(node: &Node, replica: &Replica) -> Result<(), Error> {
    let deadline = Instant::now() + FORMATION_TIMEOUT;
    replica.read_index().get(deadline).await?;
    let to = node.announcement().levels.highest;
    loop {
        match replica.members().change_members(MemberChange::RaiseLevel { to }, deadline).await {
            Ok(_) => break,
            // Listed nodes join as soon as they find the cluster.
            Err(MemberChangeError::Busy | MemberChangeError::NotAnswering { .. }) if Instant::now() < deadline => {
                tokio::time::sleep(BUSY_PAUSE).await;
            }
            // The cluster exists, whatever the error says of the level.
            Err(error) => return Err(Error::from(error).with_effect(Effect::Partial)),
        }
    }
    // A node that a test makes old never serves.
    if to >= FeatureLevel::OLDEST_SERVED && tokio::time::timeout(FORMATION_TIMEOUT, node.serving()).await.is_err() {
        const MESSAGE: &str = "the cluster was formed, but this node serves no data yet; see its log";
        return Err(Error::new(ErrorCode::Unavailable, MESSAGE).with_effect(Effect::Partial));
    }
    Ok(())
}
