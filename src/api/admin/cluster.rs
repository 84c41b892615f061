//! `quorate.v1.ClusterService`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use quorate_audit::{AdminRequest, AnswerSummary};
use quorate_convert::from_timestamp;
use quorate_core::model::{Error, ErrorCode, LocalityName, Revision, limits, millis};
use quorate_runtime::request_attributes::{note_answer, note_what};
use quorate_runtime::telemetry::{Latency, METRICS, Sample};
use quorate_service::{
    ClockAnswer, ClusterAdmin, ClusterStatus, FeatureLevel, JoinAs, JoinProgress, JoinStage, Lineage, LocalReadStatus,
    MemberChange, MemberChangeResult, MemberReport, MemberStatus, NodeId, NodeState,
};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::cluster_service_server::ClusterService;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::audit::summary;
use crate::deadline::deadline;
use crate::monitoring::observe;
use crate::problems::{Observer, find_problems, source_problems};
use crate::to_status;

/// The maximum number of peers in a join request.
const MAX_PEERS: usize = 100;

/// Default time limit for a change to the members.
const CHANGE: Duration = Duration::from_secs(30);

/// Time limit for the report of each other member in an overview.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves administration.
pub(crate) struct Cluster {
    admin: Arc<dyn ClusterAdmin>,
    readiness: watch::Receiver<bool>,
}

impl Cluster {
    pub(crate) fn new(admin: Arc<dyn ClusterAdmin>, readiness: watch::Receiver<bool>) -> Self {
        Self { admin, readiness }
    }

    /// The members and the problems of the cluster, as a node sees them.
    pub(crate) async fn poll_members(admin: &dyn ClusterAdmin) -> Result<wire::OverviewResponse, Error> {
        overview(admin).await
    }

    /// Changes a member, and returns whether anything had to be done.
    async fn change(&self, change: MemberChange, deadline: Instant) -> Result<bool, Status> {
        let (MemberChange::Promote { node_id } | MemberChange::Demote { node_id } | MemberChange::Remove { node_id }) =
            change
        else {
            return Err(to_status(Error::new(ErrorCode::Internal, "a transfer is no change of one member")));
        };
        note_what(|| AdminRequest::Member { node_id: node_id.0 });
        let MemberChangeResult { changed, .. } =
            self.admin.change_members(change, deadline).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::MemberChanged { changed });
        Ok(changed)
    }
}

#[tonic::async_trait]
impl ClusterService for Cluster {
    type JoinStream = BoxStream<'static, Result<wire::JoinProgress, Status>>;

    async fn init(&self, _: Request<wire::InitRequest>) -> Result<Response<wire::InitResponse>, Status> {
        let formed = self.admin.init().await.map_err(to_status)?;
        note_answer(|| AnswerSummary::ClusterFormed {
            lineage: lineage_text(formed.lineage),
            node_id: formed.node_id.0,
        });
        Ok(Response::new(wire::InitResponse { lineage: lineage_text(formed.lineage), node_id: formed.node_id.0 }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Result<Response<Self::JoinStream>, Status> {
        let wire::JoinRequest { peers, learner } = request.into_inner();
        if peers.is_empty() || peers.len() > MAX_PEERS {
            let message = format!("name 1 to {MAX_PEERS} peer addresses (host:port) of members");
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        note_what(|| summary::join(&peers, learner));
        let join_as = if learner { JoinAs::Learner } else { JoinAs::Voter };
        let progress = self.admin.join(peers, join_as).await.map_err(to_status)?;
        Ok(Response::new(progress.map(|report| report.map(from_progress).map_err(to_status)).boxed()))
    }

    async fn status(&self, _: Request<wire::StatusRequest>) -> Result<Response<wire::StatusResponse>, Status> {
        let status = self.admin.status().await.map_err(to_status)?;
        Ok(Response::new(from_status(ClusterStatus { last_hour: Vec::new(), ..status })))
    }

    async fn overview(
        &self,
        request: Request<wire::OverviewRequest>,
    ) -> Result<Response<wire::OverviewResponse>, Status> {
        let mut answer = overview(self.admin.as_ref()).await.map_err(to_status)?;
        if !request.get_ref().with_last_hour {
            for status in answer.members.iter_mut().flat_map(|member| &mut member.status).chain(&mut answer.asked) {
                status.last_hour.clear();
            }
        }
        Ok(Response::new(answer))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let deadline = deadline(request.metadata(), CHANGE);
        let to = Some(request.into_inner().to).filter(|to| *to != 0);
        note_what(|| AdminRequest::TransferLeader { to });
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
        let deadline = deadline(request.metadata(), CHANGE);
        let change = MemberChange::Promote { node_id: NodeId(request.into_inner().node_id) };
        let changed = self.change(change, deadline).await?;
        Ok(Response::new(wire::PromoteResponse { changed }))
    }

    async fn demote(&self, request: Request<wire::DemoteRequest>) -> Result<Response<wire::DemoteResponse>, Status> {
        let deadline = deadline(request.metadata(), CHANGE);
        let change = MemberChange::Demote { node_id: NodeId(request.into_inner().node_id) };
        let changed = self.change(change, deadline).await?;
        Ok(Response::new(wire::DemoteResponse { changed }))
    }

    async fn remove(&self, request: Request<wire::RemoveRequest>) -> Result<Response<wire::RemoveResponse>, Status> {
        let deadline = deadline(request.metadata(), CHANGE);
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
        let deadline = deadline(request.metadata(), CHANGE);
        let to = match request.into_inner().to {
            0 => self.admin.status().await.map_err(to_status)?.highest_level,
            to => FeatureLevel::new(to),
        };
        note_what(|| AdminRequest::Upgrade { feature_level: to.number() });
        let change = MemberChange::RaiseLevel { to };
        let MemberChangeResult { changed, .. } =
            self.admin.change_members(change, deadline).await.map_err(to_status)?;
        Ok(Response::new(wire::UpgradeResponse { feature_level: to.number(), changed }))
    }

    async fn set_home_region(
        &self,
        request: Request<wire::SetHomeRegionRequest>,
    ) -> Result<Response<wire::SetHomeRegionResponse>, Status> {
        let deadline = deadline(request.metadata(), CHANGE);
        let region = match request.into_inner().region.as_str() {
            "" => None,
            name => Some(LocalityName::new(name).map_err(|error| to_status(error.into()))?),
        };
        note_what(|| AdminRequest::HomeRegion { home_region: region.as_ref().map(ToString::to_string) });
        let changed = self.admin.set_home_region(region, deadline).await.map_err(to_status)?;
        Ok(Response::new(wire::SetHomeRegionResponse { changed }))
    }

    async fn set_local_reads(
        &self,
        request: Request<wire::SetLocalReadsRequest>,
    ) -> Result<Response<wire::SetLocalReadsResponse>, Status> {
        let deadline = deadline(request.metadata(), CHANGE);
        let regions = to_regions(&request.get_ref().regions).map_err(to_status)?;
        note_what(|| AdminRequest::LocalReads { local_reads: regions.iter().map(ToString::to_string).collect() });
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
        let deadline = deadline(request.metadata(), CHANGE);
        let dry_run = request.into_inner().dry_run;
        note_what(|| AdminRequest::RepairTime { dry_run });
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
        note_answer(|| AnswerSummary::Snapshot { snapshot: taken.snapshot.index(), purged: taken.purged.index() });
        Ok(Response::new(wire::SnapshotResponse {
            snapshot_index: taken.snapshot.index(),
            purged_index: taken.purged.index(),
        }))
    }

    async fn report(&self, _: Request<wire::ReportRequest>) -> Result<Response<wire::ReportResponse>, Status> {
        let is_ready = *self.readiness.borrow();
        observe(self.admin.as_ref(), is_ready).await;
        Ok(Response::new(wire::ReportResponse { settings: self.admin.settings(), metrics: METRICS.render() }))
    }
}

/// The lineage for humans: 16 hexadecimal digits.
pub(super) fn lineage_text(lineage: Lineage) -> String {
    format!("{lineage:016x}")
}

fn place_text(place: Option<LocalityName>) -> String {
    place.map(String::from).unwrap_or_default()
}

fn to_regions(names: &[String]) -> Result<BTreeSet<LocalityName>, Error> {
    if names.len() > limits::LOCAL_READ_REGIONS {
        let message = format!("name at most {} regions", limits::LOCAL_READ_REGIONS);
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    names.iter().map(|name| LocalityName::new(name.as_str()).map_err(Error::from)).collect()
}

fn from_progress(progress: JoinProgress) -> wire::JoinProgress {
    let stage = match progress.stage {
        JoinStage::Admitted => wire::join_progress::Stage::Admitted,
        JoinStage::CatchingUp => wire::join_progress::Stage::CatchingUp,
        JoinStage::Voter => wire::join_progress::Stage::Voter,
        JoinStage::Learner => wire::join_progress::Stage::Learner,
    };
    wire::JoinProgress {
        stage: stage.into(),
        node_id: progress.node_id.0,
        applied_index: progress.applied.index(),
        target_index: progress.target.index(),
        leader_id: progress.leader_id.unwrap_or_default().0,
        snapshot_bytes: progress.snapshot.map(|arrival| arrival.bytes),
        snapshot_total_bytes: progress.snapshot.map(|arrival| arrival.total),
        snapshot_from: progress.snapshot.map_or(0, |arrival| arrival.from.0),
    }
}

fn from_state(state: NodeState) -> wire::status_response::State {
    use wire::status_response::State;
    match state {
        NodeState::Waiting => State::Waiting,
        NodeState::Learner => State::Learner,
        NodeState::Follower => State::Follower,
        NodeState::Candidate => State::Candidate,
        NodeState::Leader => State::Leader,
        NodeState::Faulted => State::Faulted,
        NodeState::Removed => State::Removed,
        NodeState::Fenced => State::Fenced,
    }
}

fn from_member(member: MemberStatus) -> wire::Member {
    wire::Member {
        node_id: member.node_id.0,
        client_address: member.client_address,
        peer_address: member.peer_address,
        voter: member.voter,
        matched_index: member.matched.map(|matched| matched.index()),
        region: place_text(member.locality.region),
        zone: place_text(member.locality.zone),
        round_trip_ms: member.round_trip.map(millis),
    }
}

/// Decodes the report of another member. The member may have another version; an invalid report counts as a failure.
async fn overview(admin: &dyn ClusterAdmin) -> Result<wire::OverviewResponse, Error> {
    let asked = from_status(admin.status().await?);
    let members: Vec<_> = admin.ask_members(MEMBER_TIMEOUT).await.into_iter().map(from_report).collect();
    let mut problems = find_problems(&asked, &members, Observer::Node);
    problems.extend(source_problems(&admin.source_summary()));
    Ok(wire::OverviewResponse { asked: Some(asked), members, problems })
}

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

/// Encodes the report of this node, which others decode with `from_report`.
pub fn write_report(status: ClusterStatus) -> Vec<u8> {
    from_status(status).encode_to_vec()
}

fn from_latency(Latency { calls, median, p99 }: Latency) -> wire::Latency {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    wire::Latency { calls, median_us: micros(median), p99_us: micros(p99) }
}

fn from_sample(sample: Sample) -> wire::Sample {
    wire::Sample {
        minute_ms: sample.minute_ms,
        checks: sample.checks.map(from_latency),
        writes: sample.writes.map(from_latency),
        cores: sample.cores,
        memory_bytes: sample.memory_bytes,
        disk_free_bytes: sample.disk.map_or(0, |disk| disk.free_bytes),
        disk_total_bytes: sample.disk.map_or(0, |disk| disk.total_bytes),
    }
}

fn from_local_reads(status: LocalReadStatus) -> wire::LocalReads {
    let holder =
        |(NodeId(node_id), applied): (NodeId, Revision)| wire::LeaseHolder { node_id, applied_index: applied.index() };
    wire::LocalReads {
        regions: status.regions.into_iter().map(String::from).collect(),
        lease_ms: status.lease.map(millis),
        lease_missing_ms: status.lease_missing.map(millis),
        stable_index: status.stable.index(),
        reads_by_lease: status.reads_by_lease,
        reads_by_read_index: status.reads_by_read_index,
        awaited: status.awaited.into_iter().map(holder).collect(),
    }
}

pub(super) fn from_backup(backup: quorate_service::ContinuousBackup) -> wire::ContinuousBackup {
    wire::ContinuousBackup {
        place: backup.place,
        index: backup.through.map_or(0, Revision::index),
        lag_ms: millis(backup.lag),
        reported_index: backup.reported_at.index(),
        stopped: backup.is_stopped,
        full_backup_age_ms: backup.full.map(|(age, _)| millis(age)),
    }
}

fn from_status(status: ClusterStatus) -> wire::StatusResponse {
    wire::StatusResponse {
        state: from_state(status.state).into(),
        node_id: status.node_id.0,
        lineage: status.lineage.map(lineage_text).unwrap_or_default(),
        term: status.term,
        leader_id: status.leader_id.unwrap_or_default().0,
        last_log_index: status.last_log.index(),
        committed_index: status.committed.index(),
        applied_index: status.applied.index(),
        snapshot_index: status.snapshot.index(),
        purged_index: status.purged.index(),
        oldest_index: status.oldest.index(),
        state_hash: status.state_hash,
        members: status.members.into_iter().map(from_member).collect(),
        log_entries_appended: status.log_entries_appended,
        log_fsyncs: status.log_fsyncs,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        state_age_ms: status.state_age.map(millis),
        checks_answered: Some(status.work.checks),
        writes_committed: Some(status.work.writes),
        leader_changes: Some(status.work.leader_changes),
        feature_level: status.feature_level.map(FeatureLevel::number).unwrap_or_default(),
        highest_feature_level: status.highest_level.number(),
        home_region: place_text(status.home_region),
        local_reads: status.local_reads.map(from_local_reads),
        backups: status.backups.into_iter().map(from_backup).collect(),
        confirmed_ms: status.confirmed.map(millis),
        warning_codes: status.warnings.iter().map(|warning| warning.kind.code().to_owned()).collect(),
        warnings: status.warnings.into_iter().map(|warning| warning.text).collect(),
        last_hour: status.last_hour.into_iter().map(from_sample).collect(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::Locality;
    use quorate_runtime::telemetry::{DiskSpace, WarningKind};
    use quorate_service::{Footprint, Work};

    use super::*;

    #[test]
    fn every_field_of_a_status_has_its_place() {
        let member = MemberStatus {
            node_id: NodeId(2),
            client_address: "c:1".to_owned(),
            peer_address: "p:1".to_owned(),
            voter: true,
            matched: Some(Revision::new(14)),
            round_trip: Some(Duration::from_millis(18)),
            locality: Locality { region: LocalityName::new("north").ok(), zone: LocalityName::new("n-1").ok() },
        };
        let status = ClusterStatus {
            state: NodeState::Leader,
            node_id: NodeId(2),
            lineage: Some(Lineage(0xab)),
            term: 3,
            leader_id: Some(NodeId(4)),
            last_log: Revision::new(5),
            committed: Revision::new(6),
            applied: Revision::new(7),
            oldest: Revision::new(12),
            snapshot: Revision::new(8),
            purged: Revision::new(9),
            state_hash: "hash".to_owned(),
            members: vec![member],
            log_entries_appended: 10,
            log_fsyncs: 11,
            state_age: Some(Duration::from_millis(13)),
            work: Work { checks: 15, writes: 16, leader_changes: 17 },
            store: Footprint::default(),
            feature_level: Some(FeatureLevel::new(2)),
            highest_level: FeatureLevel::new(3),
            home_region: LocalityName::new("south").ok(),
            local_reads: Some(LocalReadStatus {
                regions: LocalityName::new("west").into_iter().collect(),
                lease: Some(Duration::from_millis(27)),
                lease_missing: Some(Duration::from_millis(33)),
                stable: Revision::new(28),
                reads_by_lease: 29,
                reads_by_read_index: 30,
                awaited: [(NodeId(31), Revision::new(32))].into(),
            }),
            backups: vec![quorate_service::ContinuousBackup {
                place: "s3://bucket".to_owned(),
                through: Some(Revision::new(34)),
                lag: Duration::from_millis(35),
                reported_at: Revision::new(36),
                is_stopped: true,
                full: Some((Duration::from_millis(37), Duration::ZERO)),
            }],
            confirmed: Some(Duration::from_millis(19)),
            warnings: vec![WarningKind::ClockWrong.says("look")],
            last_hour: vec![Sample {
                minute_ms: 20,
                checks: Some(Latency { calls: 21, median: Duration::from_micros(22), p99: Duration::from_micros(23) }),
                writes: None,
                cores: 0.5,
                memory_bytes: 24,
                disk: Some(DiskSpace { free_bytes: 25, total_bytes: 26 }),
            }],
        };
        let found = from_status(status);
        let sample = wire::Sample {
            minute_ms: 20,
            checks: Some(wire::Latency { calls: 21, median_us: 22, p99_us: 23 }),
            writes: None,
            cores: 0.5,
            memory_bytes: 24,
            disk_free_bytes: 25,
            disk_total_bytes: 26,
        };
        assert_eq!(found.last_hour, [sample]);
        let local_reads = wire::LocalReads {
            regions: vec!["west".to_owned()],
            lease_ms: Some(27),
            lease_missing_ms: Some(33),
            stable_index: 28,
            reads_by_lease: 29,
            reads_by_read_index: 30,
            awaited: vec![wire::LeaseHolder { node_id: 31, applied_index: 32 }],
        };
        assert_eq!(found.local_reads, Some(local_reads));
        let place = "s3://bucket".to_owned();
        assert_eq!(
            found.backups,
            [wire::ContinuousBackup {
                place,
                index: 34,
                lag_ms: 35,
                reported_index: 36,
                stopped: true,
                full_backup_age_ms: Some(37)
            }]
        );
        assert_eq!(found.warning_codes, ["CLOCK_WRONG"]);
        assert_eq!(found.state(), wire::status_response::State::Leader);
        assert_eq!((found.node_id, found.term, found.leader_id), (2, 3, 4));
        assert_eq!((found.last_log_index, found.committed_index, found.applied_index), (5, 6, 7));
        assert_eq!((found.snapshot_index, found.purged_index, found.oldest_index), (8, 9, 12));
        assert_eq!((found.log_entries_appended, found.log_fsyncs), (10, 11));
        assert_eq!((found.lineage.as_str(), found.state_hash.as_str()), ("00000000000000ab", "hash"));
        assert_eq!((found.members[0].matched_index, found.members[0].round_trip_ms), (Some(14), Some(18)));
        assert_eq!((found.confirmed_ms, found.warnings), (Some(19), vec!["look".to_owned()]));
        assert_eq!((found.members[0].region.as_str(), found.members[0].zone.as_str()), ("north", "n-1"));
        assert_eq!((found.feature_level, found.highest_feature_level, found.home_region.as_str()), (2, 3, "south"));
        assert_eq!(found.version, env!("CARGO_PKG_VERSION"));
        assert_eq!((found.state_age_ms, found.checks_answered), (Some(13), Some(15)));
        assert_eq!((found.writes_committed, found.leader_changes), (Some(16), Some(17)));
    }

    #[test]
    fn regions_are_valid_names_and_each_counts_once() {
        let regions = |names: &[&str]| to_regions(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(regions(&["west", "east", "west"]).map(|regions| regions.len()).ok(), Some(2));
        for bad in [&[""][..], &["west", "far east"], &["west"; limits::LOCAL_READ_REGIONS + 1]] {
            assert!(regions(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_report_that_is_none_is_no_answer() {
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
