//! Implements `ClusterAdmin` for a node: creates or joins a cluster, reports the status with its warnings, changes
//! members and settings, and takes backups and snapshots.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quorate_core::model::{Effect, Error, ErrorCode, LocalityName, Revision, StoreName, StoreRecord, limits};
use quorate_raft::{Fence, LogExport, Replica, disk_warning_bytes, spawn_for_call};
use quorate_runtime::security::{Keyring, Validity};
use quorate_runtime::sharing::{Client, ClientUse, heaviest_clients};
use quorate_runtime::telemetry::{CertificateLabels, DiskSpace, METRICS, PartLabels, Warning, WarningKind};
use quorate_service::{
    BackupRequest, BackupStream, ClockSurvey, ClusterAdmin, ContinuousBackup, JoinAs, MemberChange, MemberChangeResult,
    MemberReport, NodeGauges, NodePosition, TimeRepairPlan,
};
use quorate_state_machine::{CopySummary, SourceSummary, StoreSize, read_backups, read_full_backups};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::join_progress::Stage;
use quorate_wire::quorate::v1::status_response::State;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::backup::Backups;
use super::formation;
use super::identity::Origin;
use super::lifecycle::{LifecycleError, MembershipState, Node};
use super::metric_labels::labelled_clients;
use super::point_slots::observe_point_slots;
use super::status::{from_arrival, from_event, from_process, from_sample, member_status, waiting_status};

/// A join ends after this long without progress, and has no other time limit. Repeating the request continues it.
const JOIN_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a join waits for the previous one to end.
const PREVIOUS_JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of the reports on a join.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// A backup that lacks more is warned of. Its process may be replaced meanwhile, or a leader elected.
const BACKUP_WARNING: Duration = Duration::from_secs(120);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Admin {
    node: Arc<Node>,
    keyring: Arc<Keyring>,
    /// Cancels the current join when a new one replaces it.
    joining: Mutex<CancellationToken>,
    backups: Backups,
}

impl Admin {
    /// `stopping` ends the operations that have no end of their own.
    pub(super) fn new(node: Arc<Node>, keyring: Arc<Keyring>, stopping: CancellationToken) -> Self {
        Self { node, keyring, joining: Mutex::new(CancellationToken::new()), backups: Backups::new(stopping) }
    }

    fn replica(&self) -> Result<&Arc<Replica>, Error> {
        match self.node.membership_state() {
            MembershipState::Member(member) => Ok(&member.replica),
            // Another node may be a member: a client that knows others asks them.
            MembershipState::Waiting => {
                const MESSAGE: &str =
                    "nothing was changed: this node is not a member of a cluster; init or join it first";
                Err(Error::new(ErrorCode::Unavailable, MESSAGE).with_effect(Effect::None))
            }
        }
    }
}

impl ClusterAdmin for Admin {
    fn init(&self) -> BoxFuture<'_, Result<wire::InitResponse, Error>> {
        // In a task of its own: a caller that disconnects must not leave a half-formed cluster.
        let forming = spawn_for_call(form(Arc::clone(&self.node)));
        async move { forming.await.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))? }.boxed()
    }

    fn join(
        &self,
        peers: Vec<String>,
        join_as: JoinAs,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<wire::JoinProgress, Error>>, Error>> {
        async move {
            if peers.is_empty() {
                return Err(Error::new(ErrorCode::InvalidArgument, "name the peer address of at least one member"));
            }
            let (reports, stream) = mpsc::channel(16);
            let node = Arc::clone(&self.node);
            // The previous join may have been given addresses where no node listens.
            let overtaken = CancellationToken::new();
            std::mem::replace(&mut *self.joining.lock(), overtaken.clone()).cancel();
            // Continues if the caller disconnects: a join is better finished than left half done.
            spawn_for_call(async move {
                if let Err(error) = join(&node, &peers, join_as, &reports, &overtaken).await {
                    let _ = reports.send(Err(error)).await;
                }
            });
            Ok(ReceiverStream::new(stream).boxed())
        }
        .boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<wire::StatusResponse, Error>> {
        let status = own_status(&self.node, &self.keyring);
        async move { Ok(status) }.boxed()
    }

    fn source_summary(&self) -> SourceSummary {
        self.replica().map(|replica| replica.source_summary()).unwrap_or_default()
    }

    fn long_paused_stores(&self) -> Vec<StoreName> {
        self.replica().map(|replica| replica.long_paused_stores()).unwrap_or_default()
    }

    fn copies(&self) -> Vec<CopySummary> {
        self.replica().map(|replica| replica.copies()).unwrap_or_default()
    }

    fn settings(&self) -> String {
        self.node.config().to_toml_for_report()
    }

    fn ask_members(&self, timeout: Duration) -> BoxFuture<'_, Vec<MemberReport>> {
        async move {
            match self.node.membership_state() {
                MembershipState::Member(member) => member.replica.ask_members(timeout).await,
                MembershipState::Waiting => Vec::new(),
            }
        }
        .boxed()
    }

    fn position(&self) -> Option<NodePosition> {
        let replica = self.replica().ok()?;
        Some(NodePosition { node_id: replica.node_id(), applied: replica.applied().borrow().revision })
    }

    fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<MemberChangeResult, Error>> {
        async move {
            let replica = self.replica()?;
            if fence_of(replica).is_some() {
                return Err(Fence::refusal().with_effect(Effect::None));
            }
            Ok(replica.members().change_members(change, deadline).await?)
        }
        .boxed()
    }

    fn unfence(&self, accept_risk: bool) -> BoxFuture<'_, Result<Option<Fence>, Error>> {
        async move {
            let replica = self.replica()?;
            if *replica.removed().borrow() {
                return Err(removed(replica).with_effect(Effect::None));
            }
            if accept_risk { replica.fencing().lift_fence().await } else { Ok(fence_of(replica)) }
        }
        .boxed()
    }

    fn set_home_region(&self, region: Option<LocalityName>, deadline: Instant) -> BoxFuture<'_, Result<bool, Error>> {
        async move { self.replica()?.members().set_home_region(region, deadline).await }.boxed()
    }

    fn set_local_reads(
        &self,
        regions: BTreeSet<LocalityName>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        async move { self.replica()?.read_leases().set_local_reads(regions, deadline).await }.boxed()
    }

    fn confirm_time(&self) -> BoxFuture<'_, Result<ClockSurvey, Error>> {
        async move { Ok(self.replica()?.time_repair().confirm_time().await) }.boxed()
    }

    fn repair_time(&self, dry_run: bool, deadline: Instant) -> BoxFuture<'_, Result<TimeRepairPlan, Error>> {
        async move { self.replica()?.time_repair().repair_time(dry_run, deadline).await }.boxed()
    }

    fn backup(&self, request: BackupRequest) -> BoxFuture<'_, Result<BackupStream, Error>> {
        async move { self.backups.create(Arc::clone(self.replica()?), request).await }.boxed()
    }

    fn log_export(&self) -> Result<&LogExport, Error> {
        Ok(self.replica()?.log_export())
    }

    fn gauges(&self) -> NodeGauges {
        let MembershipState::Member(member) = self.node.membership_state() else { return NodeGauges::default() };
        let state = member.replica.store();
        // A store that cannot be read stops the node by itself.
        let stores = state
            .list_stores(None, limits::STORES_PER_LIST)
            .unwrap_or_default()
            .into_iter()
            .chain([StoreRecord::of_default()]);
        NodeGauges {
            store: member.replica.status().store,
            state_age: member.state_age(),
            backups: continuous_backups(&member.replica),
            store_sizes: stores
                .filter_map(|store| Some((store.ulid, StoreSize::read(&**state, store.id).ok()?)))
                .collect(),
            clients: labelled_clients(&**state, &self.keyring),
        }
    }

    fn compact(&self) -> BoxFuture<'_, Result<Revision, Error>> {
        async move {
            let failed =
                |error| Error::new(ErrorCode::WrongState, format!("deleted data may be left on the disk: {error}"));
            self.replica()?.compact().await.map_err(failed)
        }
        .boxed()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<wire::SnapshotResponse, Error>> {
        async move {
            let replica = self.replica()?;
            // A snapshot purges the log, which may be the only one with some acknowledged writes.
            if fence_of(replica).is_some() {
                return Err(Fence::refusal().with_effect(Effect::None));
            }
            replica
                .snapshots()
                .make(Instant::now() + SNAPSHOT_TIMEOUT)
                .await
                .map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
            let status = replica.status();
            Ok(wire::SnapshotResponse { snapshot_index: status.snapshot, purged_index: status.purged })
        }
        .boxed()
    }
}

async fn form(node: Arc<Node>) -> Result<wire::InitResponse, Error> {
    let Some(transition) = node.transition() else { return Err(busy()) };
    if let Some(member) = transition.resume().await.map_err(internal)? {
        return Err(member_already(&member.replica));
    }
    formation::check_listed_nodes(&node).await?;
    let replica = &formation::found(&transition).await.map_err(internal)?.replica;
    formation::raise_to_highest(&node, replica).await?;
    Ok(wire::InitResponse { lineage: format!("{:016x}", replica.lineage()), node_id: replica.node_id().0 })
}

type Reports = mpsc::Sender<Result<wire::JoinProgress, Error>>;

async fn join(
    node: &Node,
    peers: &[String],
    join_as: JoinAs,
    reports: &Reports,
    overtaken: &CancellationToken,
) -> Result<(), Error> {
    // A previous join releases the transition soon, unless the node is becoming a member: that is not interrupted.
    let transition = tokio::time::timeout(PREVIOUS_JOIN_TIMEOUT, node.next_transition());
    let transition = transition.await.map_err(|_| busy())?;
    let member = match transition.resume().await.map_err(internal)? {
        Some(member) => member,
        None => {
            let address = node.address().clone();
            let announcement = node.announcement();
            let membership = quorate_raft::request_admission(node.connections(), peers, address, announcement).await?;
            transition.become_member(membership, Origin::Join).await.map_err(internal)?
        }
    };
    let replica = &member.replica;
    if *replica.removed().borrow() {
        return Err(removed(replica));
    }
    if let Some(fence) = fence_of(replica) {
        return Err(Error::new(ErrorCode::WrongState, format!("this node is fenced: {fence}")));
    }
    let (goal, name) = match join_as {
        JoinAs::Voter => (Stage::Voter, "voter"),
        JoinAs::Learner => (Stage::Learner, "learner that has caught up"),
    };
    if join_as == JoinAs::Learner && votes(replica) {
        const MESSAGE: &str = "this node is already a voter; `quorate cluster demote` makes it a learner";
        return Err(Error::new(ErrorCode::WrongState, MESSAGE));
    }
    replica.members().confirm_move();
    report(replica, reports, Stage::Admitted);
    let address = node.address().clone();
    let voter = join_as == JoinAs::Voter;
    let promotion = async {
        loop {
            let had = arrived(replica);
            let until = Instant::now() + JOIN_IDLE_TIMEOUT;
            match replica.members().request_promotion(peers, address.clone(), voter, until).await {
                Ok(()) => break,
                Err(_) if arrived(replica) != had => {}
                Err(why) => return Err(why),
            }
        }
        // The leader knows only that the node has the log, not that the node has applied it.
        node.caught_up().await;
        Ok::<_, String>(())
    };
    tokio::pin!(promotion);
    loop {
        let step = tokio::select! {
            step = tokio::time::timeout(REPORT_INTERVAL, &mut promotion) => step,
            () = overtaken.cancelled() => {
                const MESSAGE: &str = "this join was replaced by a later one";
                return Err(Error::new(ErrorCode::WrongState, MESSAGE));
            }
        };
        match step {
            Err(_) => match replica.snapshots().shortage() {
                Some(shortage) => {
                    return Err(Error::new(ErrorCode::WrongState, format!("{shortage}, and join again to continue")));
                }
                None => report(replica, reports, Stage::CatchingUp),
            },
            Ok(Ok(())) => break,
            Ok(Err(_)) if *replica.removed().borrow() => return Err(removed(replica)),
            // The node is not half way into a cluster: it belongs to one, most likely not to that of the peers.
            Ok(Err(why)) if votes(replica) => return Err(member_elsewhere(replica, &why)),
            Ok(Err(why)) => {
                let message = format!("the node was admitted but is not a {name} yet ({why}); join again to continue");
                return Err(Error::new(ErrorCode::Unavailable, message));
            }
        }
    }
    let _ = reports.send(Ok(progress(replica, goal))).await;
    Ok(())
}

/// The node's progress: the revision that it has applied, and the bytes of a snapshot that it has received.
fn arrived(replica: &Replica) -> (Revision, u64) {
    let snapshot = replica.snapshots().arrival().map_or(0, |arrival| arrival.bytes);
    (replica.applied().borrow().revision, snapshot)
}

fn removed(replica: &Replica) -> Error {
    let message = format!(
        "this node was removed from the cluster as node {}, and ids are never used again: stop it, move its data directory \
         away, and join it as a new node with an empty one",
        replica.node_id()
    );
    Error::new(ErrorCode::WrongState, message)
}

fn fence_of(replica: &Replica) -> Option<Fence> {
    replica.fencing().fence().borrow().clone()
}

fn votes(replica: &Replica) -> bool {
    let status = replica.status();
    status.members.iter().any(|member| member.node_id == status.node_id && member.voter)
}

/// Skips the report if the client does not keep up: the join does not wait for it.
fn report(replica: &Replica, reports: &Reports, stage: Stage) {
    let _ = reports.try_send(Ok(progress(replica, stage)));
}

fn progress(replica: &Replica, stage: Stage) -> wire::JoinProgress {
    let (status, snapshot) = (replica.status(), replica.snapshots().arrival());
    wire::JoinProgress {
        stage: stage.into(),
        node_id: status.node_id.0,
        applied_index: status.applied.revision.index(),
        target_index: status.committed.max(status.last_log),
        leader_id: status.leader.unwrap_or_default().0,
        snapshot_bytes: snapshot.map(|arrival| arrival.bytes),
        snapshot_total_bytes: snapshot.map(|arrival| arrival.total),
        snapshot_from: snapshot.map_or(0, |arrival| arrival.from.0),
    }
}

fn busy() -> Error {
    Error::new(
        ErrorCode::WrongState,
        "this node is already becoming a member; wait until that is done, or see in its log what it waits for",
    )
}

fn member_already(replica: &Replica) -> Error {
    let status = replica.status();
    let message = format!(
        "this node is already node {} of cluster {:016x}; a new cluster needs an empty data directory",
        status.node_id, status.lineage
    );
    Error::new(ErrorCode::WrongState, message)
}

fn member_elsewhere(replica: &Replica, why: &str) -> Error {
    let status = replica.status();
    let message = format!(
        "this node is already a voter, as node {} of cluster {:016x} ({why}); to make it a member of another cluster, \
         stop it, move its data directory away, and join it as a new node with an empty one",
        status.node_id, status.lineage
    );
    Error::new(ErrorCode::WrongState, message)
}

fn internal(error: LifecycleError) -> Error {
    Error::new(ErrorCode::Internal, error.to_string())
}

/// What the node knows of itself and the cluster.
pub(super) fn own_status(node: &Node, keyring: &Keyring) -> wire::StatusResponse {
    let (status, mut warnings, backups) = match node.membership_state() {
        MembershipState::Member(member) => {
            let mut replica = member.replica.status();
            replica.warnings.extend(observe_point_slots(&member.replica, keyring));
            let incoming_snapshot = member.replica.snapshots().arrival().map(from_arrival);
            let jobs = open_jobs(&member.replica);
            let status =
                wire::StatusResponse { incoming_snapshot, jobs, ..member_status(&replica, member.state_age()) };
            (status, replica.warnings, continuous_backups(&member.replica))
        }
        MembershipState::Waiting => (waiting_status(), Vec::new(), Vec::new()),
    };
    // Only the leader: any other node may lack the last reports.
    if status.state() == State::Leader {
        warnings.extend(backups.iter().filter_map(backup_warning));
    }
    warnings.extend(node.key_differences.warning(std::time::Instant::now()));
    warnings.extend(certificates_that_end().map(|text| WarningKind::CertificateEnds.says(text)));
    let refused = quorate_io::refused_files().into_iter();
    warnings.extend(refused.map(|why| WarningKind::SecretRefused.says(format!("a new file is not in use: {why}"))));
    if warnings.iter().all(|warning| warning.kind != WarningKind::DiskFull) {
        warnings.extend(
            DiskSpace::measure_data_directory()
                .and_then(|disk| nearly_full(disk, node.config().store.disk_reserve_percent)),
        );
    }
    let inodes = |part| METRICS.disk_inodes.get(&PartLabels { part }).map_or(0, |gauge| gauge.get());
    warnings.extend(few_inodes(inodes("free"), inodes("total")));
    if METRICS.trail.failing.get() > 0 {
        warnings.push(WarningKind::AuditFails.says("the trail of changes cannot be written: the log says why"));
    }
    if METRICS.audit.is_failing() {
        warnings.push(WarningKind::AuditFails.says("the audit log cannot be written: the node's log says why"));
    }
    wire::StatusResponse {
        backups: backups.into_iter().map(ContinuousBackup::into_message).collect(),
        events: quorate_runtime::telemetry::recent_events().into_iter().map(from_event).collect(),
        older_processes: quorate_runtime::telemetry::older_processes().into_iter().map(from_process).collect(),
        warning_codes: warnings.iter().map(|warning| warning.kind.code().to_owned()).collect(),
        warnings: warnings.into_iter().map(|warning| warning.text).collect(),
        last_hour: node.last_hour().samples().into_iter().map(from_sample).collect(),
        heaviest_clients: heaviest_clients().into_iter().map(from_client_use).collect(),
        ..status
    }
}

fn from_client_use((client, ClientUse { cpu, refusals }): (Client, ClientUse)) -> wire::ClientLoad {
    let cpu_us = u64::try_from(cpu.as_micros()).unwrap_or(u64::MAX);
    wire::ClientLoad { store: client.store.to_string(), key: client.key.to_string(), cpu_us, refusals }
}

fn open_jobs(replica: &Replica) -> Vec<wire::OpenJob> {
    const MAX_LISTED: usize = 100;
    let table = Arc::clone(&replica.tables().jobs.borrow());
    let open = table.iter().flat_map(|(store, jobs)| jobs.open().map(move |job| (*store, jobs, job)));
    let listed = open.take(MAX_LISTED).map(|(store, jobs, job)| wire::OpenJob {
        store: replica.store().store(store).ok().flatten().unwrap_or_else(StoreRecord::of_default).name.to_string(),
        id: job.id,
        source: job.source.as_ref().map(ToString::to_string).unwrap_or_default(),
        publishing: job.is_publishing(),
        staged_changes: job.changes,
        published_changes: job.published,
        fails_queries: jobs.is_gated(job.id),
    });
    listed.collect()
}

fn continuous_backups(replica: &Replica) -> Vec<ContinuousBackup> {
    let (table, fulls) = (read_backups(&**replica.store()), read_full_backups(&**replica.store()));
    ContinuousBackup::all(table.unwrap_or_default(), &fulls.unwrap_or_default(), replica.clock().now())
}

fn backup_warning(ContinuousBackup { place, through, lag, .. }: &ContinuousBackup) -> Option<Warning> {
    let minutes = lag.as_secs() / 60;
    (*lag >= BACKUP_WARNING).then(|| {
        WarningKind::BackupBehind.says(match through {
            Some(_) => {
                format!("the backup to {place} lacks the last {minutes} minutes: see the log of `quorate backup run`")
            }
            None => format!("the backup to {place} has no usable full backup, {minutes} minutes after it began"),
        })
    })
}

/// The warning for a disk with little room; `None` if it has enough.
fn nearly_full(DiskSpace { free_bytes, total_bytes }: DiskSpace, reserve_percent: u8) -> Option<Warning> {
    (free_bytes < disk_warning_bytes(total_bytes, reserve_percent)).then(|| {
        let free = free_bytes >> 20;
        let total = total_bytes >> 20;
        WarningKind::DiskFull
            .says(format!("the disk with the data directory has {free} MiB free of {total}: make room"))
    })
}

/// The warning for a disk with less than a tenth of its inodes left, unless those are plenty. Without a limit, `total` is 0.
fn few_inodes(free: i64, total: i64) -> Option<Warning> {
    const PLENTY: i64 = 100_000;
    (free < PLENTY.min(total / 10)).then(|| {
        WarningKind::DiskFull.says(format!(
            "the disk with the data directory has {free} inodes free of {total} (`df -i`): remove files outside that \
             directory. \
             Without inodes, a node can neither flush its data nor start"
        ))
    })
}

/// A warning for each certificate of this node that ends soon.
fn certificates_that_end() -> impl Iterator<Item = String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let kinds = |listener: &'static str| ["own", "intermediate", "authority"].map(|kind| (listener, kind));
    ["client", "peer"].into_iter().flat_map(kinds).filter_map(move |(listener, kind)| {
        let labels = CertificateLabels { listener, kind };
        let not_before = Duration::from_secs_f64(METRICS.certificate_not_before.get(&labels)?.get());
        let not_after = Duration::from_secs_f64(METRICS.certificate_not_after.get(&labels)?.get());
        Validity { not_before, not_after }
            .is_ending(now)
            .then(|| ends_soon(listener, kind, not_after.saturating_sub(now)))
    })
}

/// The warning for a certificate that has so much time left.
fn ends_soon(listener: &str, kind: &str, left: Duration) -> String {
    let whose = if listener == "peer" { "other nodes" } else { "clients" };
    let what = match kind {
        "own" => "the certificate",
        "intermediate" => "an intermediate CA's certificate",
        _ => "a trusted CA's certificate",
    };
    let when = match left.as_secs() {
        0 => "has ended".to_owned(),
        seconds @ 1..7200 => format!("ends in {} minutes", seconds / 60),
        seconds => format!("ends in {} hours", seconds / 3600),
    };
    format!("{what} for {whose} {when}: renew it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_warned_of_when_little_of_it_is_left() {
        let warns =
            |free: u64, total: u64| nearly_full(DiskSpace { free_bytes: free << 20, total_bytes: total << 20 }, 5);
        // The reserves are 512 MiB and 5 GiB.
        assert_eq!((warns(612, 2_000), warns(10_240, 1_000_000)), (None, None));
        assert!(warns(10_239, 1_000_000).is_some());
        assert!(warns(611, 2_000).is_some_and(|warning| warning.text.contains("611 MiB free of 2000")));
    }

    #[test]
    fn a_backup_is_warned_of_after_two_minutes() {
        let message = |through: Option<u64>, seconds| {
            let (place, through, lag) = ("gs://b".to_owned(), through.map(Revision::new), Duration::from_secs(seconds));
            let backup =
                ContinuousBackup { place, through, lag, reported_at: Revision::ZERO, is_stopped: false, full: None };
            backup_warning(&backup).map(|warning| warning.text)
        };
        assert_eq!(message(Some(5), 119), None);
        assert!(message(Some(5), 180).unwrap().contains("gs://b lacks the last 3 minutes"));
        assert!(message(None, 180).unwrap().contains("no usable full backup"));
    }

    #[test]
    fn a_disk_with_few_inodes_gets_a_warning() {
        for (free, total, warns) in
            [(0, 1000, true), (100, 1000, false), (99_999, 1 << 30, true), (100_000, 1 << 30, false), (0, 0, false)]
        {
            assert_eq!(few_inodes(free, total).is_some(), warns, "{free} of {total}");
        }
    }

    #[test]
    fn the_warning_of_a_certificate_says_when_it_ends() {
        let warning = |minutes: u64| ends_soon("peer", "own", Duration::from_secs(minutes * 60));
        assert_eq!(warning(2880), "the certificate for other nodes ends in 48 hours: renew it");
        assert_eq!(warning(10), "the certificate for other nodes ends in 10 minutes: renew it");
        assert_eq!(warning(0), "the certificate for other nodes has ended: renew it");
    }
}
