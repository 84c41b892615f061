//! Derives the problems of a cluster, such as voters that are down, from the status of its members: one list for the
//! console and for `quorate cluster status`.
//!
//! Every warning of a node is a problem. Otherwise, a condition that passes by itself within seconds is not one: a
//! script that runs every minute must not raise false alarms. The exception is a node that has not caught up since its
//! start: a rolling restart must wait for that node.
//!
//! The rules work on the status messages of the API, since members may run other versions, and since the command line
//! applies the same rules to the answers that it collects itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use quorate_runtime::telemetry::WarningKind;
use quorate_service::{SourceHealth, SourceSummary};
use quorate_wire::quorate::v1::status_response::State;
use quorate_wire::quorate::v1::{Member, MemberReport, Problem, StatusResponse};

/// The state age at which a node counts as late: by default, a node answers nothing from an older state.
const LATE_MS: u64 = 10_000;

/// A leader that has not heard from a majority for this long commits nothing, and the other voters have had time to
/// elect another one.
const UNHEARD_MS: u64 = 5_000;

/// A node has been without its read lease for longer than an election, or one stall, explains.
const LEASE_MISSING_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// The asked node is a member of no cluster.
    NoCluster,
    /// A node was removed from its cluster.
    Removed,
    /// Two members have different states at the same index.
    StatesDiffer,
    /// The endpoints of a client belong to different clusters.
    TwoClusters,
    /// No majority of the voters answers.
    NoMajority,
    /// The loss of one more voter, or of any of the voters' regions, would stop writes.
    NoReserve,
    NoLeader,
    /// The leader reaches no majority.
    LeaderUnheard,
    NoAnswer,
    /// A member answers the other nodes, but not the client that asks.
    NotReached,
    /// A member has lost its data.
    NodeEmpty,
    /// A member has stopped after a fault.
    NodeFaulted,
    /// The state of a member is old.
    NodeLate,
    /// A member has not caught up since its start, so the age of its state is unknown.
    NodeNotCaughtUp,
    /// A member in a region with local reads has no read lease.
    NoReadLease,
    /// A member warns of something, such as a snapshot that fails.
    NodeWarns,
    /// The changes of a source do not arrive.
    SourceStalled,
    /// Rows that were deleted from a connector's database still grant access.
    SourceUnconfirmed,
    /// An identity provider has not sent everything, for all that is known.
    SourceIncomplete,
    /// A source has exceeded its maximum silence, so queries fail.
    SourceUnavailable,
    /// The cluster answers no queries until an operator opens it.
    ClusterClosed,
    /// A move has paused the writes of a store for longer than a move takes.
    StorePaused,
    /// A read-only store does not get the changes of its source.
    CopyStalled,
    /// The cluster or an API key has as many enforcement points as it may, so new edges are refused.
    PointSlotsUsedUp,
    /// The connector of a source has ended in order. This and the following are only notices.
    SourceStopped,
    /// Rows of a source cannot be applied.
    RowsFailed,
    /// No process writes to a backup location, or it has no full backup.
    BackupIdle,
    /// A read-only store gets the changes of its source.
    CopyFollows,
}

impl ProblemKind {
    /// The code for programs.
    pub fn code(self) -> &'static str {
        self.facts().0
    }

    /// The code, the section of the runbook, and whether clients are affected already.
    fn facts(self) -> (&'static str, &'static str, bool) {
        match self {
            Self::NoCluster => ("NO_CLUSTER", "a-node-is-in-no-cluster", true),
            Self::Removed => ("REMOVED", "a-node-is-in-no-cluster", true),
            Self::StatesDiffer => ("STATES_DIFFER", "the-data-of-nodes-differs", true),
            Self::TwoClusters => ("TWO_CLUSTERS", "two-clusters-share-addresses", true),
            Self::NoMajority => ("NO_MAJORITY", "no-leader", true),
            Self::NoReserve => ("NO_RESERVE", "the-voters-bear-no-loss", false),
            Self::NoLeader => ("NO_LEADER", "no-leader", true),
            Self::LeaderUnheard => ("LEADER_UNHEARD", "no-leader", true),
            Self::NoAnswer => ("NO_ANSWER", "a-node-is-down", false),
            Self::NotReached => ("NOT_REACHED", "this-machine-cannot-reach-a-node", false),
            Self::NodeEmpty => ("NODE_EMPTY", "a-disk-is-corrupt", false),
            Self::NodeFaulted => ("NODE_FAULTED", "a-node-is-down", false),
            Self::NodeLate => ("NODE_LATE", "a-follower-lags", false),
            Self::NodeNotCaughtUp => ("NODE_NOT_CAUGHT_UP", "a-follower-lags", false),
            Self::NoReadLease => ("NO_READ_LEASE", "a-node-has-no-read-lease", false),
            Self::NodeWarns => ("NODE_WARNS", "a-node-of-another-version-warns", false),
            Self::SourceStalled => ("SOURCE_STALLED", "a-source-has-stalled", true),
            Self::SourceUnconfirmed => ("SOURCE_UNCONFIRMED", "a-source-waits-for-a-confirmation", false),
            Self::SourceIncomplete => ("SOURCE_INCOMPLETE", "a-source-is-incomplete", false),
            Self::SourceUnavailable => ("SOURCE_UNAVAILABLE", "a-source-has-exceeded-its-maximum-silence", true),
            Self::ClusterClosed => ("CLUSTER_CLOSED", "the-cluster-is-closed", true),
            Self::StorePaused => ("STORE_PAUSED", "a-store-is-paused", true),
            Self::CopyStalled => ("COPY_STALLED", "a-copy-has-stalled", true),
            Self::CopyFollows => ("COPY_FOLLOWS", "a-copy-has-stalled", false),
            Self::PointSlotsUsedUp => {
                (WarningKind::PointSlotsUsedUp.code(), WarningKind::PointSlotsUsedUp.runbook(), false)
            }
            Self::SourceStopped => ("SOURCE_STOPPED", "a-source-has-stalled", false),
            Self::RowsFailed => ("ROWS_FAILED", "a-source-has-stalled", false),
            Self::BackupIdle => ("BACKUP_IDLE", "a-backup-is-behind", false),
        }
    }

    pub(crate) fn about_cluster(self, message: impl Into<String>) -> Problem {
        let (code, section, critical) = self.facts();
        let code = code.to_owned();
        let message = message.into();
        let runbook = runbook(section);
        Problem { code, node_id: None, message, runbook, critical, warning: String::new() }
    }

    /// A problem of one node. `message` is a sentence without its subject.
    pub fn about_node(self, node_id: u64, message: impl Display) -> Problem {
        Problem { node_id: Some(node_id), ..self.about_cluster(format!("node {node_id} {message}")) }
    }
}

fn runbook(section: &str) -> String {
    format!("docs/runbook.md#{section}")
}

/// Who has asked the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observer {
    /// A client, at their client addresses.
    Client,
    /// The asked node, at their peer addresses.
    Node,
}

/// A member, with its own answer.
struct Row<'a> {
    member: &'a Member,
    node_status: Option<&'a StatusResponse>,
    /// Whether a node without data waits at its address.
    is_empty: bool,
    /// Why it did not answer; empty if that is unknown.
    failure: &'a str,
}

impl<'a> Row<'a> {
    fn new(member: &'a Member, asked: &'a StatusResponse, reports: &'a [MemberReport]) -> Self {
        let report = reports.iter().find(|report| report.node_id == member.node_id);
        let node_status = match report {
            Some(report) => report.status.as_ref(),
            None => Some(asked).filter(|asked| asked.node_id == member.node_id),
        };
        let is_empty = node_status.is_some_and(|node_status| node_status.state() == State::Waiting);
        let failure = report.map_or("", |report| report.failure.as_str());
        Self { member, node_status: node_status.filter(|_| !is_empty), is_empty, failure }
    }
}

/// Whether a problem says that the whole cluster is down, which [`confirmed_leader`](crate::confirmed_leader) can refute.
pub fn is_outage(problem: &Problem) -> bool {
    [ProblemKind::NoMajority, ProblemKind::NoLeader].iter().any(|kind| kind.code() == problem.code)
}

/// The problems of the members of `asked`, those of the whole cluster first. `reports` need not have one of `asked` itself.
/// With a `confirmed_leader`, the cluster is known to work, however few voters have answered.
pub fn find_problems(
    asked: &StatusResponse,
    reports: &[MemberReport],
    observer: Observer,
    confirmed_leader: Option<u64>,
) -> Vec<Problem> {
    match asked.state() {
        State::Waiting => {
            return vec![ProblemKind::NoCluster.about_cluster("this node is not a member of any cluster")];
        }
        State::Removed => return vec![ProblemKind::Removed.about_cluster("this node was removed from its cluster")],
        // It hears no leader, and a copy hears nobody: that says nothing about the cluster.
        State::Fenced => return warnings_of(asked).collect(),
        _ => {}
    }
    let rows: Vec<Row<'_>> = asked.members.iter().map(|member| Row::new(member, asked, reports)).collect();
    let answers: Vec<&StatusResponse> = rows.iter().filter_map(|row| row.node_status).collect();
    let mut found = Vec::from_iter(divergence(&answers).map(|text| ProblemKind::StatesDiffer.about_cluster(text)));
    // A member that lags may not know yet that the cluster was opened.
    let newest = answers.iter().copied().chain([asked]).max_by_key(|node_status| node_status.applied_index);
    if newest.is_some_and(|node_status| node_status.closed) {
        const MESSAGE: &str = "the cluster is closed after a restore or recovery, and refuses queries: repeat the lost \
                               revocations, and then run `quorate cluster open`";
        found.push(ProblemKind::ClusterClosed.about_cluster(MESSAGE));
    }
    let voters = rows.iter().filter(|row| row.member.voter).count();
    let takes_part = |row: &Row<'_>| row.node_status.is_some_and(|node_status| node_status.state() != State::Fenced);
    let answering = rows.iter().filter(|row| row.member.voter && takes_part(row)).count();
    found.extend(voter_problem(voters, answering).or_else(|| region_problem(&asked.members)));
    let has_leader = rows.iter().any(|row| row.member.node_id == asked.leader_id && takes_part(row));
    if !has_leader {
        let why = match asked.leader_id {
            0 => "no leader is known".to_owned(),
            id => format!("node {id} was the last known leader, and does not answer"),
        };
        found.push(ProblemKind::NoLeader.about_cluster(format!("the cluster has no leader: {why}")));
    }
    if confirmed_leader.is_some() {
        found.retain(|problem| !is_outage(problem));
    }
    let commits = confirmed_leader.is_some() || (has_leader && answering > voters / 2);
    found.extend(point_slots_problem(&answers));
    for row in &rows {
        found.extend(row.node_status.into_iter().flat_map(warnings_of));
        found.extend(member_problem(row, observer, commits));
    }
    found
}

/// How many voters of `asked` do not answer, or answer that they cannot vote.
pub(crate) fn voters_down(asked: &StatusResponse, reports: &[MemberReport]) -> usize {
    let is_up = |node_status: &StatusResponse| {
        matches!(node_status.state(), State::Leader | State::Follower | State::Candidate)
    };
    asked
        .members
        .iter()
        .filter(|member| member.voter && !Row::new(member, asked, reports).node_status.is_some_and(is_up))
        .count()
}

/// Describes two members whose states differ at the same index.
pub fn divergence(answers: &[&StatusResponse]) -> Option<String> {
    answers.iter().enumerate().find_map(|(at, one)| {
        let mut later = answers[at + 1..].iter();
        let other =
            later.find(|other| one.applied_index == other.applied_index && one.state_hash != other.state_hash)?;
        let first = one.node_id;
        let second = other.node_id;
        let index = one.applied_index;
        Some(format!("nodes {first} and {second} have different data at log index {index}"))
    })
}

/// The problem of endpoints that belong to different clusters, from the status at each of them.
pub fn mixed_clusters(endpoints: &[StatusResponse]) -> Option<Problem> {
    let mut clusters: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for node_status in
        endpoints.iter().filter(|node_status| !matches!(node_status.state(), State::Waiting | State::Removed))
    {
        let own = node_status.members.iter().find(|member| member.node_id == node_status.node_id);
        let suffix = own.map(|member| format!(" at {}", member.client_address)).unwrap_or_default();
        clusters.entry(&node_status.lineage).or_default().insert(format!("node {}{suffix}", node_status.node_id));
    }
    let describe =
        |(lineage, nodes): (&str, BTreeSet<String>)| format!("{lineage} ({})", Vec::from_iter(nodes).join(", "));
    let clusters: Vec<String> = clusters.into_iter().map(describe).collect();
    (clusters.len() > 1).then(|| {
        let clusters = clusters.join(" and ");
        let message = format!("the endpoints belong to different clusters, which give different answers: {clusters}");
        ProblemKind::TwoClusters.about_cluster(message)
    })
}

/// The position of a node's warning that the slots for enforcement points are used up.
fn point_slots_warning(node_status: &StatusResponse) -> Option<usize> {
    node_status.warning_codes.iter().position(|code| code == WarningKind::PointSlotsUsedUp.code())
}

/// Used-up slots are one problem of the cluster, however many nodes warn of them. The leader knows most about them.
fn point_slots_problem(answers: &[&StatusResponse]) -> Option<Problem> {
    let warnings =
        answers.iter().filter_map(|it| Some((it.state() == State::Leader, it.warnings.get(point_slots_warning(it)?)?)));
    warnings.max().map(|(_, text)| ProblemKind::PointSlotsUsedUp.about_cluster(text.as_str()))
}

/// What a node warns of about itself. One of an earlier version names no kinds, and one of a later version may name
/// unknown ones.
pub fn warnings_of(node_status: &StatusResponse) -> impl Iterator<Item = Problem> {
    let own =
        node_status.warnings.iter().enumerate().filter(move |(at, _)| Some(*at) != point_slots_warning(node_status));
    own.map(move |(at, text)| {
        let problem = ProblemKind::NodeWarns.about_node(node_status.node_id, format_args!("warns: {text}"));
        let warning = node_status.warning_codes.get(at).cloned().unwrap_or_default();
        match WarningKind::ALL.into_iter().find(|kind| kind.code() == warning) {
            Some(kind) => Problem { warning, runbook: runbook(kind.runbook()), ..problem },
            None => Problem { warning, ..problem },
        }
    })
}

/// The problem of a cluster that cannot write, or could not after the loss of one more voter.
fn voter_problem(voters: usize, answering: usize) -> Option<Problem> {
    let majority = voters / 2 + 1;
    let message = match voters {
        _ if answering > majority => return None,
        _ if answering < majority => {
            let message = format!(
                "{answering} of {voters} voters answer, which is no majority: writes and linearizable reads are refused"
            );
            return Some(ProblemKind::NoMajority.about_cluster(message));
        }
        1 => "the cluster has one voter: without it, nothing can be written or restored but from a backup; add two",
        2 => "the cluster has two voters and needs both: with one more, it survives the loss of any",
        _ => &format!("{answering} of {voters} voters answer: the loss of one more stops writes"),
    };
    Some(ProblemKind::NoReserve.about_cluster(message))
}

/// Voters in several regions that survive the loss of none of them: two regions with half of the voters each.
fn region_problem(members: &[Member]) -> Option<Problem> {
    let mut regions = BTreeMap::<&str, usize>::new();
    for voter in members.iter().filter(|member| member.voter) {
        *regions.entry(&voter.region).or_default() += 1;
    }
    let [(first, here), (second, there)] = Vec::from_iter(regions)[..] else { return None };
    (here == there && !first.is_empty()).then(|| {
        ProblemKind::NoReserve.about_cluster(format!(
            "the regions {first} and {second} have {here} voters each, so the loss of either region stops writes: add a \
             voter in a third region, or make the voters of one region learners"
        ))
    })
}

/// The problem of one member. Unless the cluster `commits`, the state of every node becomes old.
fn member_problem(row: &Row<'_>, observer: Observer, commits: bool) -> Option<Problem> {
    let id = row.member.node_id;
    let (kind, message) = match row.node_status {
        None if row.is_empty && !commits => {
            (ProblemKind::NodeEmpty, "has lost its data, and can be replaced only once there is a majority; if that is lost, see `quorate recover`".to_owned())
        }
        None if row.is_empty => (
            ProblemKind::NodeEmpty,
            format!(
                "has lost its data and waits to join as a new node: `quorate cluster remove {id}`, then `quorate cluster \
                 join`"
            ),
        ),
        None => {
            let suffix = match observer {
                Observer::Client => format!("at {}", row.member.client_address),
                // The failure names the address.
                Observer::Node => "at its peer address".to_owned(),
            };
            let colon = if row.failure.is_empty() { "" } else { ": " };
            (ProblemKind::NoAnswer, format!("does not answer {suffix}{colon}{}", row.failure))
        }
        Some(node_status) => match (node_status.state(), node_status.state_age_ms) {
            (State::Leader, _) if node_status.confirmed_ms.is_some_and(|ms| ms >= UNHEARD_MS) => {
                (ProblemKind::LeaderUnheard, "leads but reaches no majority of the voters: writes wait".to_owned())
            }
            (State::Faulted, _) => (ProblemKind::NodeFaulted, "has stopped after a fault: see its log".to_owned()),
            (State::Removed, _) => (ProblemKind::Removed, "reports that it was removed".to_owned()),
            // Its warning says all.
            (State::Fenced, _) => return None,
            (_, None) if commits => {
                (ProblemKind::NodeNotCaughtUp, "is behind: it has not caught up since its start".to_owned())
            }
            (_, Some(age)) if age >= LATE_MS && commits => {
                (ProblemKind::NodeLate, format!("is behind: its state is {} s old", age / 1_000))
            }
            _ => {
                let missing =
                    node_status.local_reads.as_ref()?.lease_missing_ms.filter(|ms| *ms >= LEASE_MISSING_MS && commits)?;
                let effect = "its fully consistent reads ask the leader";
                (ProblemKind::NoReadLease, format!("has had no read lease for {} s: {effect}", missing / 1_000))
            }
        },
    };
    Some(kind.about_node(id, message))
}

/// The problems of the sources of all stores.
pub(crate) fn source_problems(sources: &SourceSummary) -> impl Iterator<Item = Problem> {
    const LIST: &str = "see `quorate connect sources list`, in each store";
    let stalled: u64 =
        [SourceHealth::Silent, SourceHealth::Troubled].iter().filter_map(|it| sources.health.get(it)).sum();
    let stalled = (stalled > 0).then(|| {
        let whose = if stalled == 1 { "a source".to_owned() } else { format!("{stalled} sources") };
        ProblemKind::SourceStalled
            .about_cluster(format!("changes of {whose} may not arrive, revocations included: {LIST}"))
    });
    let rows = sources.findings.unconfirmed;
    let unconfirmed = (rows > 0).then(|| {
        let message = format!("rows that are gone from their source still grant access ({rows}): {LIST}");
        ProblemKind::SourceUnconfirmed.about_cluster(message)
    });
    let incomplete = sources.findings.incomplete.then(|| {
        ProblemKind::SourceIncomplete.about_cluster(format!("an identity provider must send everything again: {LIST}"))
    });
    let unavailable = (sources.unavailable > 0).then(|| {
        let message = format!(
            "queries fail because sources have exceeded their maximum silence ({}): {LIST}",
            sources.unavailable
        );
        ProblemKind::SourceUnavailable.about_cluster(message)
    });
    unavailable.into_iter().chain(stalled).chain(unconfirmed).chain(incomplete)
}

/// What needs attention unless it is intended, or is over in a minute. People see it, but it fails no script.
pub(crate) fn notices(asked: &StatusResponse, sources: &SourceSummary) -> Vec<Problem> {
    let stopped =
        sources.health.get(&SourceHealth::Released).filter(|count| **count > 0).map(|count| {
            ProblemKind::SourceStopped.about_cluster(format!("sources have no running connector ({count})"))
        });
    let failed = Some(sources.failed_rows).filter(|rows| *rows > 0).map(|rows| {
        ProblemKind::RowsFailed.about_cluster(format!("rows of sources have failed ({rows}): the page Stores says why"))
    });
    let backups = asked.backups.iter().filter(|backup| backup.stopped || backup.index == 0).map(|backup| {
        let what = if backup.stopped { "is stopped" } else { "has no usable full backup" };
        ProblemKind::BackupIdle.about_cluster(format!("the backup to {} {what}", backup.place))
    });
    stopped.into_iter().chain(failed).chain(backups).collect()
}

#[cfg(test)]
mod tests {
    use quorate_wire::quorate::v1::LocalReads;

    use super::ProblemKind::*;
    use super::*;

    fn node_status(node_id: u64, state: State) -> StatusResponse {
        StatusResponse {
            node_id,
            state: state.into(),
            leader_id: 1,
            state_age_ms: Some(80),
            ..StatusResponse::default()
        }
    }

    /// The problems of a cluster whose voters give these answers.
    fn found(each: Vec<Option<StatusResponse>>, confirmed_leader: Option<u64>) -> Vec<Problem> {
        let members = (1..).zip(&each).map(|(node_id, _)| Member { node_id, voter: true, ..Member::default() });
        let asked = StatusResponse { members: members.collect(), ..node_status(1, State::Follower) };
        let reports = (1..).zip(each).map(|(node_id, status)| MemberReport { node_id, status, failure: String::new() });
        find_problems(&asked, &reports.collect::<Vec<_>>(), Observer::Client, confirmed_leader)
    }

    #[test]
    fn voters_that_survive_the_loss_of_none_of_their_regions_are_a_problem() {
        // A letter is the region of a voter, a capital that of a learner, and a dash is no region.
        for (layout, is_problem) in [
            ("nnnsss", true),
            ("nnssW", true),
            ("nnnSSS", false),
            ("nnnss", false),
            ("nnnsssw", false),
            ("nn--", false),
        ] {
            let member = |(node_id, region): (u64, char)| Member {
                node_id,
                voter: !region.is_uppercase(),
                region: region.to_lowercase().filter(|it| *it != '-').collect(),
                ..Member::default()
            };
            let members: Vec<Member> = (1..).zip(layout.chars()).map(member).collect();
            let report = |member: &Member| MemberReport {
                node_id: member.node_id,
                status: Some(node_status(member.node_id, State::Follower)),
                failure: String::new(),
            };
            let reports: Vec<MemberReport> = members.iter().map(report).collect();
            let asked = StatusResponse { members, ..node_status(1, State::Follower) };
            let found = find_problems(&asked, &reports, Observer::Client, None);
            assert_eq!(found.iter().any(|it| it.code == NoReserve.code()), is_problem, "{layout}: {found:?}");
        }
    }

    #[test]
    fn a_cluster_that_is_known_to_work_has_no_outage() {
        let codes = |confirmed_leader| {
            let found = found(vec![None, None, Some(node_status(3, State::Follower))], confirmed_leader);
            Vec::from_iter(found.into_iter().map(|problem| problem.code))
        };
        assert_eq!(codes(None), ["NO_MAJORITY", "NO_LEADER", "NO_ANSWER", "NO_ANSWER"]);
        assert_eq!(codes(Some(1)), ["NO_ANSWER", "NO_ANSWER"]);
    }

    #[test]
    fn each_cluster_state_gives_exactly_its_problems() {
        let leader = || Some(node_status(1, State::Leader));
        let follower = |id| Some(node_status(id, State::Follower));
        let late = || Some(StatusResponse { state_age_ms: Some(LATE_MS), ..node_status(3, State::Follower) });
        let restarted = || Some(StatusResponse { state_age_ms: None, ..node_status(3, State::Follower) });
        let differs = || Some(StatusResponse { state_hash: "other".to_owned(), ..node_status(3, State::Follower) });
        let empty = || Some(StatusResponse { state: State::Waiting.into(), ..StatusResponse::default() });
        let warns =
            || Some(StatusResponse { warnings: vec!["no snapshot".to_owned()], ..node_status(3, State::Follower) });
        let unheard = || Some(StatusResponse { confirmed_ms: Some(UNHEARD_MS), ..node_status(1, State::Leader) });
        let without_lease = |ms| {
            let local_reads = Some(LocalReads { lease_missing_ms: Some(ms), ..LocalReads::default() });
            Some(StatusResponse { local_reads, ..node_status(3, State::Follower) })
        };
        let tight = (NoReserve, None);
        for (each, expected) in [
            (vec![leader(), follower(2), follower(3)], vec![]),
            (vec![leader()], vec![tight]),
            (vec![leader(), follower(2)], vec![tight]),
            (vec![leader(), follower(2), warns()], vec![(NodeWarns, Some(3))]),
            (vec![unheard(), follower(2), follower(3)], vec![(LeaderUnheard, Some(1))]),
            (vec![leader(), follower(2), None], vec![tight, (NoAnswer, Some(3))]),
            (vec![leader(), follower(2), None, follower(4), follower(5)], vec![(NoAnswer, Some(3))]),
            (vec![leader(), follower(2), empty()], vec![tight, (NodeEmpty, Some(3))]),
            (vec![leader(), follower(2), late()], vec![(NodeLate, Some(3))]),
            (vec![leader(), follower(2), restarted()], vec![(NodeNotCaughtUp, Some(3))]),
            (vec![None, follower(2), restarted()], vec![tight, (NoLeader, None), (NoAnswer, Some(1))]),
            (vec![leader(), follower(2), without_lease(LEASE_MISSING_MS - 1)], vec![]),
            (vec![leader(), follower(2), without_lease(LEASE_MISSING_MS)], vec![(NoReadLease, Some(3))]),
            (
                vec![None, follower(2), without_lease(LEASE_MISSING_MS)],
                vec![tight, (NoLeader, None), (NoAnswer, Some(1))],
            ),
            (vec![leader(), follower(2), Some(node_status(3, State::Fenced))], vec![tight]),
            (vec![leader(), follower(2), differs()], vec![(StatesDiffer, None)]),
            (vec![leader(), follower(2), Some(node_status(3, State::Faulted))], vec![(NodeFaulted, Some(3))]),
            (vec![leader(), None, None], vec![(NoMajority, None), (NoAnswer, Some(2)), (NoAnswer, Some(3))]),
            (vec![None, follower(2), late()], vec![tight, (NoLeader, None), (NoAnswer, Some(1))]),
            (vec![leader(), empty()], vec![(NoMajority, None), (NodeEmpty, Some(2))]),
        ] {
            let codes: Vec<_> = found(each, None).into_iter().map(|problem| (problem.code, problem.node_id)).collect();
            let expected: Vec<_> = expected.into_iter().map(|(kind, id)| (kind.code().to_owned(), id)).collect();
            assert_eq!(codes, expected);
        }
    }

    #[test]
    fn a_member_without_a_connection_is_shown_with_the_address_and_the_cause() {
        let members = [1, 2].map(|node_id| Member { node_id, client_address: "a:1".to_owned(), ..Member::default() });
        let asked = StatusResponse { members: members.into(), ..node_status(1, State::Leader) };
        for (observer, failure, expected) in [
            (Observer::Client, "", "node 2 does not answer at a:1"),
            (Observer::Client, "certificate expired", "node 2 does not answer at a:1: certificate expired"),
            (Observer::Node, "a:2 refuses", "node 2 does not answer at its peer address: a:2 refuses"),
        ] {
            let reports = [MemberReport { node_id: 2, status: None, failure: failure.to_owned() }];
            let of_nodes =
                find_problems(&asked, &reports, observer, None).into_iter().filter(|it| it.node_id.is_some());
            assert_eq!(of_nodes.map(|problem| problem.message).collect::<Vec<_>>(), [expected]);
        }
    }

    /// Without a quorum, the state of every node becomes old.
    #[test]
    fn a_voter_that_answers_is_not_down_however_old_its_state_is() {
        for state_age_ms in [Some(0), Some(LATE_MS), None] {
            let members = (1..=3).map(|node_id| Member { node_id, voter: true, ..Member::default() }).collect();
            let asked = StatusResponse { members, state_age_ms, ..node_status(3, State::Follower) };
            assert_eq!(voters_down(&asked, &[]), 2, "{state_age_ms:?}");
        }
    }

    #[test]
    fn a_node_without_a_cluster_is_no_healthy_one() {
        for (state, kind) in [(State::Waiting, NoCluster), (State::Removed, Removed)] {
            assert_eq!(find_problems(&node_status(0, state), &[], Observer::Node, None)[0].code, kind.code());
        }
    }

    #[test]
    fn a_fenced_node_reports_its_fence_and_nothing_about_the_cluster() {
        let (warnings, warning_codes) = (vec!["it is a copy".to_owned()], vec!["FENCED".to_owned()]);
        let asked = StatusResponse { warnings, warning_codes, ..node_status(3, State::Fenced) };
        let found: Vec<_> = find_problems(&asked, &[], Observer::Node, None).into_iter().map(|it| it.warning).collect();
        assert_eq!(found, ["FENCED"]);
    }

    #[test]
    fn a_warning_of_any_version_has_a_runbook() {
        let warnings = ["one", "two", "three"].map(str::to_owned).into();
        let warning_codes = ["SNAPSHOT_FAILS", "OF_A_LATER_VERSION"].map(str::to_owned).into();
        let status = StatusResponse { warnings, warning_codes, ..node_status(3, State::Follower) };
        let runbooks: Vec<_> = warnings_of(&status).map(|problem| problem.runbook).collect();
        let other = "docs/runbook.md#a-node-of-another-version-warns";
        assert_eq!(runbooks, ["docs/runbook.md#no-snapshot-can-be-made", other, other]);
    }

    #[test]
    fn sources_that_stall_or_wait_are_problems() {
        let mut sources = SourceSummary::default();
        sources.health.extend([(SourceHealth::Held, 2), (SourceHealth::Released, 1)]);
        assert_eq!(source_problems(&sources).count(), 0);
        sources.health.extend([(SourceHealth::Silent, 1), (SourceHealth::Troubled, 1)]);
        sources.findings.unconfirmed = 7;
        let found: Vec<_> = source_problems(&sources).collect();
        assert!(found[0].code == "SOURCE_STALLED" && found[0].message.contains("2 sources"), "{found:?}");
        assert!(found[1].code == "SOURCE_UNCONFIRMED" && found[1].message.contains("(7)"), "{found:?}");
    }

    /// The kind after this one. The compiler asks for a place for each new kind.
    fn next(kind: &ProblemKind) -> Option<ProblemKind> {
        Some(match kind {
            NoCluster => Removed,
            Removed => StatesDiffer,
            StatesDiffer => TwoClusters,
            TwoClusters => NoMajority,
            NoMajority => NoReserve,
            NoReserve => NoLeader,
            NoLeader => LeaderUnheard,
            LeaderUnheard => NoAnswer,
            NoAnswer => NotReached,
            NotReached => NodeEmpty,
            NodeEmpty => NodeFaulted,
            NodeFaulted => NodeLate,
            NodeLate => NodeNotCaughtUp,
            NodeNotCaughtUp => NoReadLease,
            NoReadLease => NodeWarns,
            NodeWarns => SourceStalled,
            SourceStalled => SourceUnconfirmed,
            SourceUnconfirmed => SourceIncomplete,
            SourceIncomplete => SourceUnavailable,
            SourceUnavailable => ClusterClosed,
            ClusterClosed => StorePaused,
            StorePaused => CopyStalled,
            CopyStalled => CopyFollows,
            CopyFollows => PointSlotsUsedUp,
            PointSlotsUsedUp => SourceStopped,
            SourceStopped => RowsFailed,
            RowsFailed => BackupIdle,
            BackupIdle => return None,
        })
    }

    #[test]
    fn every_code_has_a_runbook_that_names_it() {
        let problems = std::iter::successors(Some(NoCluster), next).map(|kind| (kind.code(), kind.facts().1));
        let warnings = WarningKind::ALL.map(|kind| (kind.code(), kind.runbook()));
        let anchor = |section: &str| section.lines().next().map(|title| title.to_lowercase().replace(' ', "-"));
        for (code, wanted) in problems.chain(warnings) {
            let mut sections = include_str!("../../docs/runbook.md").split("\n## ");
            let section = sections.find(|section| anchor(section).as_deref() == Some(wanted));
            let section = section.unwrap_or_else(|| panic!("{code}: docs/runbook.md has no section {wanted}"));
            assert!(section.contains(code) && section.contains("**Do:**"), "{wanted} says nothing of {code}");
        }
    }
}
