//! Asks the nodes what they know of the members that this machine cannot reach, for `quorate cluster status` and `--watch`.

use futures::future::{join, join_all};
use quorate_api::confirmed_leader;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_wire::quorate::v1::{OverviewRequest, OverviewResponse, StatusResponse};
use tokio::time::{Instant, timeout};

use super::overview::ClusterOverview;
use super::status::{MEMBER_TIMEOUT, ask, ask_member};

/// The overview of `node`. Empty if the node does not answer, or if its connection has moved on to another cluster.
pub(super) async fn ask_overview(node: &Connection, lineage: &str) -> OverviewResponse {
    let answer = node.read(async |node| node.cluster().overview(OverviewRequest::default()).await);
    match timeout(MEMBER_TIMEOUT, answer).await {
        Ok(Ok(overview)) if overview.asked.as_ref().is_some_and(|it| it.lineage == lineage) => overview,
        _ => OverviewResponse::default(),
    }
}

/// The statuses in an overview: of the node itself, and of each member that has answered the node.
pub(super) fn statuses(overview: OverviewResponse) -> Vec<StatusResponse> {
    overview.asked.into_iter().chain(overview.members.into_iter().filter_map(|report| report.status)).collect()
}

/// Adds to `view`, which shows an outage since `doubted`, whether the cluster works all the same. `node` has answered.
pub(super) async fn confirm_quorum(
    view: ClusterOverview,
    flags: &ConnectionArgs,
    node: &Connection,
    doubted: Instant,
) -> ClusterOverview {
    let ask_again = async {
        let reached = view.rows().filter(|(member, _)| view.is_reached(member.node_id));
        let others = reached.filter(|(member, _)| member.node_id != view.asked().node_id);
        let others = join_all(others.map(|(member, _)| ask_member(flags, view.asked(), member)));
        let own = async {
            if view.relayed().next().is_some() {
                return statuses(ask_overview(node, &view.asked().lineage).await);
            }
            Vec::from_iter(timeout(MEMBER_TIMEOUT, ask(node)).await.ok().and_then(Result::ok))
        };
        let (own, others) = join(own, others).await;
        Vec::from_iter(own.into_iter().chain(others.into_iter().flatten()))
    };
    let first = Vec::from_iter(view.rows().filter_map(|(_, status)| status));
    let leader = confirmed_leader(doubted, &first, ask_again).await;
    view.with_confirmed_leader(leader)
}
