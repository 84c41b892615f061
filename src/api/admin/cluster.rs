//! The gRPC handlers of `quorate.v1.ClusterService`: form a cluster, report its status, and change its members and
//! settings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use quorate_audit::{AdminRequest, AnswerSummary};
use quorate_convert::from_timestamp;
use quorate_core::model::{Error, ErrorCode, LocalityName, limits};
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_runtime::telemetry::METRICS;
use quorate_service::{
    ClockAnswer, ClusterAdmin, FeatureLevel, JoinAs, MemberChange, MemberChangeResult, MemberReport, NodeId, Services,
};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::cluster_service_server::ClusterService;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::audit::summary;
use crate::authzed::cluster_call;
use crate::deadline::deadline;
use crate::monitoring::observe;
use crate::problems::{Observer, ProblemKind, find_problems, is_outage, notices, source_problems};
use crate::quorum::confirmed_leader;
use crate::to_status;

/// The maximum number of peers in a join request.
const MAX_PEERS: usize = 100;

/// Default time limit for a change to the members.
const CHANGE: Duration = Duration::from_secs(30);

/// Time limit for the report of each other member in an overview.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    admin: Arc<dyn ClusterAdmin>,
    services: Arc<Services>,
    readiness: watch::Receiver<bool>,
}

impl Cluster {
    pub(crate) fn new(admin: Arc<dyn ClusterAdmin>, services: Arc<Services>) -> Self {
        Self { admin, readiness: services.readiness(), services }
    }

    /// Changes a member, and returns whether anything had to be done.
    async fn change(&self, change: MemberChange, deadline: Instant) -> Result<bool, Status> {
        let (MemberChange::Promote { node_id } | MemberChange::Demote { node_id } | MemberChange::Remove { node_id }) =
            change
        else {
            return Err(to_status(Error::new(ErrorCode::Internal, "a transfer is no change of one member")));
        };
        note_request(|| AdminRequest::Member { node_id: node_id.0 });
        let MemberChangeResult { changed, .. } =
            self.admin.change_members(change, deadline).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::MemberChanged { changed });
        Ok(changed)
    }
}

impl ClusterService for Cluster {
    type JoinStream = BoxStream<'static, Result<wire::JoinProgress, Status>>;

    async fn init(&self, _: Request<wire::InitRequest>) -> Result<Response<wire::InitResponse>, Status> {
        let formed = self.admin.init().await.map_err(to_status)?;
        note_answer(|| AnswerSummary::ClusterFormed { lineage: formed.lineage.clone(), node_id: formed.node_id });
        Ok(Response::new(formed))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Result<Response<Self::JoinStream>, Status> {
        let wire::JoinRequest { peers, learner } = request.into_inner();
        if peers.is_empty() || peers.len() > MAX_PEERS {
            let message = format!("name 1 to {MAX_PEERS} peer addresses (host:port) of members");
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        note_request(|| summary::join(&peers, learner));
        let join_as = if learner { JoinAs::Learner } else { JoinAs::Voter };
        let progress = self.admin.join(peers, join_as).await.map_err(to_status)?;
        Ok(Response::new(progress.map(|report| report.map_err(to_status)).boxed()))
    }

    async fn status(&self, _: Request<wire::StatusRequest>) -> Result<Response<wire::StatusResponse>, Status> {
        let status = self.admin.status().await.map_err(to_status)?;
        Ok(Response::new(wire::StatusResponse { last_hour: Vec::new(), events: Vec::new(), ..status }))
    }

    async fn overview(
        &self,
        request: Request<wire::OverviewRequest>,
    ) -> Result<Response<wire::OverviewResponse>, Status> {
        let mut answer = overview(self.admin.as_ref()).await.map_err(to_status)?;
        if !request.get_ref().with_last_hour {
            for status in answer.members.iter_mut().flat_map(|member| &mut member.status).chain(&mut answer.asked) {
                status.last_hour.clear();
                status.events.clear();
            }
        }
        Ok(Response::new(answer))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let to = Some(request.into_inner().to).filter(|to| *to != 0);
        note_request(|| AdminRequest::TransferLeader { to });
        let done = self
            .admin
            .change_members(MemberChange::TransferLeader { to: to.map(NodeId) }, deadline)
            .await
            .map_err(to_status)?;
        let MemberChangeResult { leader: NodeId(leader), term, changed } = done;
        note_answer(|| AnswerSummary::LeaderTransferred { leader, term, changed });
        Ok(Response::new(wire::TransferLeaderResponse { leader_id: leader, term, changed }))
    }

    async fn promote(&self, request: Request<wire::PromoteRequest>) -> Result<Response<wire::PromoteResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let change = MemberChange::Promote { node_id: NodeId(request.into_inner().node_id) };
        let changed = self.change(change, deadline).await?;
        Ok(Response::new(wire::PromoteResponse { changed }))
    }

    async fn demote(&self, request: Request<wire::DemoteRequest>) -> Result<Response<wire::DemoteResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let change = MemberChange::Demote { node_id: NodeId(request.into_inner().node_id) };
        let changed = self.change(change, deadline).await?;
        Ok(Response::new(wire::DemoteResponse { changed }))
    }

    async fn remove(&self, request: Request<wire::RemoveRequest>) -> Result<Response<wire::RemoveResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let change = MemberChange::Remove { node_id: NodeId(request.into_inner().node_id) };
        let changed = self.change(change, deadline).await?;
        Ok(Response::new(wire::RemoveResponse { changed }))
    }

    async fn unfence(&self, request: Request<wire::UnfenceRequest>) -> Result<Response<wire::UnfenceResponse>, Status> {
        let accept_risk = request.into_inner().accept_risk;
        let fence = self.admin.unfence(accept_risk).await.map_err(to_status)?;
        let changed = accept_risk && fence.is_some();
        note_answer(|| AnswerSummary::MemberChanged { changed });
        let (reason, risk) = fence.map(|fence| (fence.to_string(), fence.risk().to_owned())).unwrap_or_default();
        Ok(Response::new(wire::UnfenceResponse { reason, risk, changed }))
    }

    async fn upgrade(&self, request: Request<wire::UpgradeRequest>) -> Result<Response<wire::UpgradeResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let to = match request.into_inner().to {
            0 => FeatureLevel::new(self.admin.status().await.map_err(to_status)?.highest_feature_level),
            to => FeatureLevel::new(to),
        };
        note_request(|| AdminRequest::Upgrade { feature_level: to.number() });
        let change = MemberChange::RaiseLevel { to };
        let MemberChangeResult { changed, .. } =
            self.admin.change_members(change, deadline).await.map_err(to_status)?;
        Ok(Response::new(wire::UpgradeResponse { feature_level: to.number(), changed }))
    }

    async fn open(&self, request: Request<wire::OpenRequest>) -> Result<Response<wire::OpenResponse>, Status> {
        let changed = self.services.open_cluster(cluster_call(&self.services, &request)).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::MemberChanged { changed });
        Ok(Response::new(wire::OpenResponse { changed }))
    }

    async fn set_home_region(
        &self,
        request: Request<wire::SetHomeRegionRequest>,
    ) -> Result<Response<wire::SetHomeRegionResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let region = match request.into_inner().region.as_str() {
            "" => None,
            name => Some(LocalityName::new(name).map_err(|error| to_status(error.into()))?),
        };
        note_request(|| AdminRequest::HomeRegion { home_region: region.as_ref().map(ToString::to_string) });
        let changed = self.admin.set_home_region(region, deadline).await.map_err(to_status)?;
        Ok(Response::new(wire::SetHomeRegionResponse { changed }))
    }

    async fn set_local_reads(
        &self,
        request: Request<wire::SetLocalReadsRequest>,
    ) -> Result<Response<wire::SetLocalReadsResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let regions = to_regions(&request.get_ref().regions).map_err(to_status)?;
        note_request(|| AdminRequest::LocalReads { local_reads: regions.iter().map(ToString::to_string).collect() });
        let changed = self.admin.set_local_reads(regions, deadline).await.map_err(to_status)?;
        Ok(Response::new(wire::SetLocalReadsResponse { changed }))
    }

    async fn confirm_time(
        &self,
        _: Request<wire::ConfirmTimeRequest>,
    ) -> Result<Response<wire::ConfirmTimeResponse>, Status> {
        let survey = self.admin.confirm_time().await.map_err(to_status)?;
        let members = |answer| survey.members(answer).iter().map(|id| id.0).collect();
        Ok(Response::new(wire::ConfirmTimeResponse {
            time: Some(from_timestamp(survey.time)),
            confirmed: members(Some(ClockAnswer::Confirmed)),
            differing: members(Some(ClockAnswer::Differs)),
            unanswered: members(None),
        }))
    }

    async fn repair_time(
        &self,
        request: Request<wire::RepairTimeRequest>,
    ) -> Result<Response<wire::RepairTimeResponse>, Status> {
        let deadline = deadline(request.metadata().as_ref(), request.extensions(), CHANGE);
        let dry_run = request.into_inner().dry_run;
        note_request(|| AdminRequest::RepairTime { dry_run });
        let plan = self.admin.repair_time(dry_run, deadline).await.map_err(to_status)?;
        let revived = plan.revived.into_iter().map(|tuple| wire::RevivedRelationship {
            store: tuple.store,
            relationship: tuple.key.to_string(),
            expires_at: Some(from_timestamp(tuple.expires_at)),
        });
        Ok(Response::new(wire::RepairTimeResponse {
            log_time: Some(from_timestamp(plan.from)),
            clock_time: Some(from_timestamp(plan.to)),
            needed: plan.is_needed,
            revived_count: plan.revived_count,
            revived: revived.collect(),
        }))
    }

    async fn snapshot(&self, _: Request<wire::SnapshotRequest>) -> Result<Response<wire::SnapshotResponse>, Status> {
        let taken = self.admin.snapshot().await.map_err(to_status)?;
        note_answer(|| AnswerSummary::Snapshot { snapshot: taken.snapshot_index, purged: taken.purged_index });
        Ok(Response::new(taken))
    }

    async fn compact(&self, _: Request<wire::CompactRequest>) -> Result<Response<wire::CompactResponse>, Status> {
        let compacted_index = self.admin.compact().await.map_err(to_status)?.index();
        let node_id = self.admin.position().map_or(0, |position| position.node_id.0);
        Ok(Response::new(wire::CompactResponse { node_id, compacted_index }))
    }

    async fn report(&self, _: Request<wire::ReportRequest>) -> Result<Response<wire::ReportResponse>, Status> {
        let is_ready = *self.readiness.borrow();
        observe(self.admin.as_ref(), is_ready).await;
        Ok(Response::new(wire::ReportResponse { settings: self.admin.settings(), metrics: METRICS.render() }))
    }
}

fn to_regions(names: &[String]) -> Result<BTreeSet<LocalityName>, Error> {
    if names.len() > limits::LOCAL_READ_REGIONS {
        let message = format!("name at most {} regions", limits::LOCAL_READ_REGIONS);
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    names.iter().map(|name| LocalityName::new(name.as_str()).map_err(Error::from)).collect()
}

/// The members and the problems of the cluster, as a node sees them.
pub(crate) async fn overview(admin: &dyn ClusterAdmin) -> Result<wire::OverviewResponse, Error> {
    let (began, asked) = (tokio::time::Instant::now(), admin.status().await?);
    let members: Vec<_> = admin.ask_members(MEMBER_TIMEOUT).await.into_iter().map(from_report).collect();
    let mut problems = find_problems(&asked, &members, Observer::Node, None);
    if problems.iter().any(is_outage) {
        let first = Vec::from_iter(members.iter().filter_map(|report| report.status.as_ref()).chain([&asked]));
        let leader = confirmed_leader(began, &first, statuses(admin)).await;
        problems = find_problems(&asked, &members, Observer::Node, leader);
    }
    let sources = admin.source_summary();
    problems.extend(source_problems(&sources));
    problems.extend(admin.long_paused_stores().into_iter().map(|name| {
        let message = format!("a move has paused the writes of the store {name}: finish or abandon the move");
        ProblemKind::StorePaused.about_cluster(message)
    }));
    let (stalled, following) = super::copies::findings(&admin.copies());
    problems.extend(stalled);
    let notices = [notices(&asked, &sources), following].concat();
    Ok(wire::OverviewResponse { asked: Some(asked), members, problems, notices })
}

/// The status of this node, and of the members that answer quickly: callers wait two seconds for a whole overview.
async fn statuses(admin: &dyn ClusterAdmin) -> Vec<wire::StatusResponse> {
    let own = admin.status().await.ok();
    let others = admin.ask_members(MEMBER_TIMEOUT / 2).await;
    others.into_iter().filter_map(|report| from_report(report).status).chain(own).collect()
}

/// Decodes the report of another member. The member may have another version; an invalid report counts as a failure.
fn from_report(node_status: MemberReport) -> wire::MemberReport {
    let MemberReport { node_id: NodeId(node_id), report } = node_status;
    let read = report.map_err(|error| error.to_string()).and_then(|bytes| {
        wire::StatusResponse::decode(bytes.as_slice()).map_err(|error| format!("it answered in another form: {error}"))
    });
    match read {
        Ok(status) => wire::MemberReport { node_id, status: Some(status), failure: String::new() },
        Err(failure) => wire::MemberReport { node_id, status: None, failure },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_valid_names_and_each_counts_once() {
        let regions = |names: &[&str]| to_regions(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(regions(&["west", "east", "west"]).map(|regions| regions.len()).ok(), Some(2));
        for bad in [&[""][..], &["west", "far east"], &["west"; limits::LOCAL_READ_REGIONS + 1]] {
            assert!(regions(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_missing_or_undecodable_member_report_is_a_failure() {
        let node_status = |report| from_report(MemberReport { node_id: NodeId(2), report });
        let status = wire::StatusResponse { node_id: 2, ..wire::StatusResponse::default() };
        assert_eq!(node_status(Ok(status.encode_to_vec())).status, Some(status));
        for bad in [
            Ok(b"\xff\xff".to_vec()),
            Err(quorate_service::CallError::NotSent { address: "a:1".into(), reason: "no reply".into() }),
        ] {
            let found = node_status(bad);
            assert!(found.status.is_none() && !found.failure.is_empty(), "{found:?}");
        }
    }
}
