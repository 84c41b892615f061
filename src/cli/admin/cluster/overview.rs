//! Combines the status responses of all nodes into one overview of the cluster, and formats the overview for people.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::HumanBytes;
use quorate_api::{divergence, is_current, warnings_of};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{Output, table};
use quorate_wire::quorate::v1::status_response::State;
use quorate_wire::quorate::v1::{Member, MemberReport, OlderProcess, Problem, StatusResponse};

/// Enough of a hash for a person to compare two.
const HASH_SHOWN: usize = 12;

/// The answer of the asked node, and the answers of its members, in the order of its member list.
pub(super) struct ClusterOverview {
    asked: StatusResponse,
    members: Vec<Option<StatusResponse>>,
    /// Members whose address now belongs to a node without data, which waits to join.
    empty: Vec<u64>,
    /// Why there is no connection to a member, as far as that is known.
    unreached: BTreeMap<u64, String>,
    /// The problems that the asked node sees.
    reported: Vec<Problem>,
    /// Members that have not answered this machine, and whose status a node has passed on.
    relayed: BTreeSet<u64>,
    /// The leader, if the answers show an outage, but the cluster is known to work.
    confirmed_leader: Option<u64>,
    /// The position and the age of each read-only store that follows its source, in words.
    pub(super) copies: Vec<String>,
}

impl ClusterOverview {
    /// Combines the answers. Each of `members` is the member's own answer, or that of a node that waits at its address;
    /// `None` if there was no answer.
    pub(super) fn new(asked: StatusResponse, members: Vec<Option<StatusResponse>>) -> Self {
        assert_eq!(asked.members.len(), members.len(), "one answer, or its absence, for each member");
        let waits = |node_status: &StatusResponse| node_status.state() == State::Waiting;
        let each = asked.members.iter().zip(&members);
        let empty =
            each.filter(|(_, node_status)| node_status.as_ref().is_some_and(waits)).map(|(member, _)| member.node_id);
        let empty = empty.collect();
        Self {
            asked,
            members: members
                .into_iter()
                .map(|node_status| node_status.filter(|node_status| !waits(node_status)))
                .collect(),
            empty,
            unreached: BTreeMap::new(),
            reported: Vec::new(),
            relayed: BTreeSet::new(),
            confirmed_leader: None,
            copies: Vec::new(),
        }
    }

    /// Adds why there is no connection to some members.
    pub(super) fn with_unreached(self, unreached: BTreeMap<u64, String>) -> Self {
        Self { unreached, ..self }
    }

    /// Fills in the members that have not answered, from the statuses that a node has collected.
    pub(super) fn with_relayed(mut self, statuses: &[StatusResponse]) -> Self {
        for (member, answer) in self.asked.members.iter().zip(&mut self.members).filter(|(_, answer)| answer.is_none())
        {
            let is_own = |it: &&StatusResponse| it.node_id == member.node_id && it.lineage == self.asked.lineage;
            if let Some(status) = statuses.iter().find(is_own) {
                *answer = Some(status.clone());
                self.empty.retain(|node_id| *node_id != member.node_id);
                self.relayed.insert(member.node_id);
            }
        }
        self
    }

    /// The members that answer only other nodes, each with the reason, as far as that is known.
    pub(super) fn relayed(&self) -> impl Iterator<Item = (&Member, Option<&String>)> {
        let members = self.asked.members.iter().filter(|member| self.relayed.contains(&member.node_id));
        members.map(|member| (member, self.unreached.get(&member.node_id)))
    }

    /// Whether a member has answered this machine.
    pub(super) fn is_reached(&self, node_id: u64) -> bool {
        !self.relayed.contains(&node_id) && self.rows().any(|(member, it)| member.node_id == node_id && it.is_some())
    }

    pub(super) fn with_confirmed_leader(self, confirmed_leader: Option<u64>) -> Self {
        Self { confirmed_leader, ..self }
    }

    /// The leader, if the answers show an outage, but the cluster is known to work.
    pub(super) fn confirmed_leader(&self) -> Option<u64> {
        self.confirmed_leader
    }

    /// Adds the problems that the asked node sees.
    pub(super) fn with_reported_problems(self, reported: Vec<Problem>) -> Self {
        Self { reported, ..self }
    }

    /// The problems that the asked node sees.
    pub(super) fn reported_problems(&self) -> &[Problem] {
        &self.reported
    }

    /// The answer of each member or of the node that waits at its address, or why there is none.
    pub(super) fn reports(&self) -> Vec<MemberReport> {
        let waiting = || StatusResponse { state: State::Waiting.into(), ..StatusResponse::default() };
        let reports = self.rows().map(|(&Member { node_id, .. }, node_status)| MemberReport {
            node_id,
            status: node_status.cloned().or_else(|| self.is_empty(node_id).then(waiting)),
            failure: self.unreached.get(&node_id).cloned().unwrap_or_default(),
        });
        reports.collect()
    }

    /// Whether a node without data waits at the address of this member: it lost its data, and must join as a new node.
    pub(super) fn is_empty(&self, node_id: u64) -> bool {
        self.empty.contains(&node_id)
    }

    /// The state of a member, for people.
    pub(super) fn state_text(&self, member: &Member, node_status: Option<&StatusResponse>) -> &'static str {
        match node_status {
            Some(node_status) => state_name(node_status.state()),
            None if self.is_empty(member.node_id) => "waiting to join",
            None => "no answer",
        }
    }

    /// The answer of the asked node.
    pub(super) fn asked(&self) -> &StatusResponse {
        &self.asked
    }

    /// Each member, with its own answer.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Member, Option<&StatusResponse>)> {
        self.asked.members.iter().zip(self.members.iter().map(Option::as_ref))
    }

    /// The highest committed index that any node reports.
    pub(super) fn committed(&self) -> u64 {
        let known = self.members.iter().flatten().map(|node_status| node_status.committed_index);
        known.chain([self.asked.committed_index]).max().unwrap_or(0)
    }

    /// The number of committed entries after `index`; `None` if nobody knows.
    fn missing_after(&self, index: u64) -> Option<u64> {
        self.members
            .iter()
            .flatten()
            .chain([&self.asked])
            .any(is_current)
            .then(|| self.committed().saturating_sub(index))
    }

    /// The number of committed entries that a member has not applied yet; `None` if nobody knows.
    pub(super) fn lag(&self, node_status: &StatusResponse) -> Option<u64> {
        self.missing_after(node_status.applied_index)
    }

    /// The same as text. For a member that does not answer, it is what the leader knows of its log.
    pub(super) fn lag_text(&self, member: &Member, node_status: Option<&StatusResponse>) -> String {
        let lag = match (node_status, member.matched_index) {
            (Some(node_status), _) => self.lag(node_status).map(|lag| lag.to_string()),
            (None, Some(matched)) => self.missing_after(matched).map(|lag| format!("{lag} (log)")),
            (None, None) => None,
        };
        lag.unwrap_or_else(|| "-".to_owned())
    }

    /// Describes two members whose states differ at the same index.
    pub(super) fn divergence(&self) -> Option<String> {
        divergence(&self.members.iter().flatten().collect::<Vec<_>>())
    }

    /// The leader, as the asked node knows it: it may not have noticed yet that the leader is gone.
    pub(super) fn leader(&self) -> String {
        let id = self.confirmed_leader.unwrap_or(self.asked.leader_id);
        let answers = self.rows().any(|(member, node_status)| member.node_id == id && node_status.is_some());
        match id {
            0 if self.asked.state() == State::Fenced => "the asked node is fenced, and follows no leader".to_owned(),
            0 => "no leader is known".to_owned(),
            _ if answers || self.confirmed_leader.is_some() => format!("node {id} leads"),
            _ => format!("node {id} was the last known leader, and does not answer"),
        }
    }

    /// The settings of the whole cluster, and whether its feature level can be raised.
    fn settings(&self) -> String {
        let level = self.asked.feature_level;
        let mut text = format!("feature level {level}");
        let everybody = self
            .members
            .iter()
            .map(|node_status| node_status.as_ref().map(|node_status| node_status.highest_feature_level));
        let supported = everybody.min().flatten().unwrap_or(level);
        if supported > level {
            text += &format!("; every member supports {supported}: `quorate cluster upgrade` raises it");
        }
        if !self.asked.home_region.is_empty() {
            text += &format!("; home region {}", self.asked.home_region);
        }
        text
    }

    /// The kind, name and version of each process that is older than a member that it uses.
    pub(super) fn older_processes(&self) -> BTreeSet<(&str, &str, &str)> {
        let all = self.members.iter().flatten().flat_map(|node_status| &node_status.older_processes);
        all.map(|OlderProcess { kind, name, version }| (kind.as_str(), name.as_str(), version.as_str())).collect()
    }

    /// A line for each member that is receiving a snapshot.
    pub(super) fn snapshot_transfers(&self) -> impl Iterator<Item = String> {
        self.members.iter().flatten().filter_map(|node_status| {
            let snapshot = node_status.incoming_snapshot?;
            let (node, from) = (node_status.node_id, snapshot.from_node_id);
            let (bytes, total) = (HumanBytes(snapshot.bytes), HumanBytes(snapshot.total_bytes));
            Some(format!("node {node} is receiving a snapshot from node {from}: {bytes} of {total}"))
        })
    }

    /// Prints the state for people.
    pub(super) fn print(&self, output: &mut Output) -> Result<(), Failure> {
        let asked = &self.asked;
        if asked.state() == State::Waiting {
            output.line("This node is new: it has not joined a cluster yet.")?;
            return output.line(
                "Start a new cluster with `quorate cluster init`, or add the node to one with `quorate \
                                cluster join`. If all nodes have lost their data, run `quorate restore` instead.",
            );
        }
        output.line(format_args!("cluster {}, term {}: {}", asked.lineage, asked.term, self.leader()))?;
        output.line(self.settings())?;
        if asked.closed {
            output.line("closed to queries until `quorate cluster open`")?;
        }
        let handovers = self.members.iter().flatten().filter_map(|node_status| node_status.last_handover.as_ref());
        if let Some(last) = handovers.min_by_key(|handover| handover.age_ms) {
            let (age, from, to) = (age_text(last.age_ms), last.from_node_id, last.to_node_id);
            output
                .line(format_args!("last automatic handover {age} ago, from node {from} to {to}: {}", last.detail))?;
        }
        for backup in &asked.backups {
            let (place, seconds) = (&backup.place, backup.lag_ms / 1_000);
            let full = backup.full_backup_age_ms.map(|age| format!("; last full backup {} ago", age_text(age)));
            let full = full.unwrap_or_default();
            match backup.index {
                0 => output.line(format_args!("backup to {place}: no usable full backup"))?,
                index => {
                    output.line(format_args!("backup to {place}: up to index {index}, {seconds} s behind{full}"))?
                }
            }
        }
        for job in &asked.jobs {
            let of = if job.source.is_empty() { String::new() } else { format!(" of source {}", job.source) };
            let phase = if job.publishing { "publishing" } else { "staging" };
            let failing = if job.fails_queries { "; queries that depend on it fail" } else { "" };
            output.line(format_args!(
                "job {}{of} in store {}: {phase}, {} changes staged, {} written{failing}",
                job.id, job.store, job.staged_changes, job.published_changes
            ))?;
        }
        for (kind, name, version) in self.older_processes() {
            let version = if version.is_empty() { "1.1.0 or earlier" } else { version };
            output.line(format_args!("older than the cluster: {kind} {name}, version {version}"))?;
        }
        self.snapshot_transfers().try_for_each(|line| output.line(line))?;
        let mut columns =
            vec!["NODE", "STATE", "VOTE", "CLIENTS", "PEERS", "TERM", "OLDEST", "APPLIED", "LAG", "SNAPSHOT", "HASH"];
        // Omit the columns if no member has a region or a zone.
        let placed = asked.members.iter().any(|member| !member.region.is_empty() || !member.zone.is_empty());
        if placed {
            columns.extend(["REGION", "ZONE"]);
        }
        let mut rows = table(&columns);
        for (member, node_status) in self.rows() {
            let of = |value: fn(&StatusResponse) -> String| node_status.map_or_else(|| "-".to_owned(), value);
            let mut row = vec![
                member.node_id.to_string(),
                self.state_text(member, node_status).to_owned(),
                if member.voter { "yes" } else { "no" }.to_owned(),
                member.client_address.clone(),
                member.peer_address.clone(),
                of(|node_status| node_status.term.to_string()),
                of(|node_status| node_status.oldest_index.to_string()),
                of(|node_status| node_status.applied_index.to_string()),
                self.lag_text(member, node_status),
                of(|node_status| node_status.snapshot_index.to_string()),
                of(short_hash),
            ];
            if placed {
                let shown = |name: &str| if name.is_empty() { "-".to_owned() } else { name.to_owned() };
                row.extend([shown(&member.region), shown(&member.zone)]);
            }
            rows.add_row(row);
        }
        output.table(&rows)
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = Problem> {
        self.members.iter().flatten().flat_map(warnings_of)
    }
}

fn age_text(ms: u64) -> String {
    match ms / 60_000 {
        minutes @ 0..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes / 60),
    }
}

/// The beginning of the state hash.
pub(super) fn short_hash(node_status: &StatusResponse) -> String {
    node_status.state_hash.chars().take(HASH_SHOWN).collect()
}

/// The state of a node, for people.
pub fn state_name(state: State) -> &'static str {
    match state {
        State::Unspecified => "unknown",
        State::Waiting => "waiting",
        State::Learner => "learner",
        State::Follower => "follower",
        State::Candidate => "candidate",
        State::Leader => "leader",
        State::Faulted => "faulted",
        State::Removed => "removed",
        State::Fenced => "fenced",
    }
}

/// A problem for people.
pub(super) fn problem_text(problem: &Problem) -> String {
    format!("{} ({})", problem.message, problem.runbook)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::json::to_json;
    use super::*;

    /// The age from which a node's state is not current.
    const HEARD_MS: u64 = 2_000;

    fn node_status(node_id: u64, applied_index: u64, state_hash: &str) -> StatusResponse {
        StatusResponse {
            node_id,
            applied_index,
            committed_index: applied_index,
            state_hash: state_hash.to_owned(),
            state_age_ms: Some(80),
            ..StatusResponse::default()
        }
    }

    fn view(members: Vec<Option<StatusResponse>>) -> ClusterOverview {
        let named = members.iter().zip(1..).map(|(_, node_id)| Member { node_id, ..Member::default() });
        let asked = StatusResponse { members: named.collect(), ..node_status(1, 10, "aa") };
        ClusterOverview::new(asked, members)
    }

    #[test]
    fn different_hashes_count_at_the_same_index_only() {
        assert_eq!(view(vec![Some(node_status(1, 10, "aa")), Some(node_status(2, 9, "bb")), None]).divergence(), None);
        assert_eq!(view(vec![Some(node_status(1, 10, "aa")), Some(node_status(2, 10, "aa"))]).divergence(), None);
        let problem =
            view(vec![Some(node_status(1, 10, "aa")), None, Some(node_status(3, 10, "bb"))]).divergence().unwrap();
        assert!(problem.contains("nodes 1 and 3 have different data at log index 10"), "{problem}");
    }

    #[test]
    fn a_leader_that_does_not_answer_is_not_called_one() {
        for (leader_id, expected) in [(0, "no leader"), (1, "node 1 leads"), (2, "does not answer")] {
            let mut view = view(vec![Some(node_status(1, 10, "aa")), None]);
            view.asked.leader_id = leader_id;
            assert!(view.leader().contains(expected), "{leader_id}: {}", view.leader());
        }
    }

    #[test]
    fn an_upgrade_is_proposed_when_every_member_is_known_to_be_ready_for_it() {
        let at = |highest: &[Option<u32>]| {
            let node_status = |highest| StatusResponse { highest_feature_level: highest, ..node_status(1, 10, "aa") };
            let mut view = view(highest.iter().map(|highest| highest.map(node_status)).collect());
            view.asked.feature_level = 1;
            view.settings()
        };
        assert_eq!(at(&[Some(1), Some(2)]), "feature level 1");
        assert_eq!(at(&[Some(2), None]), "feature level 1", "one does not answer");
        assert!(at(&[Some(2), Some(3)]).contains("every member supports 2"), "{}", at(&[Some(2), Some(3)]));
    }

    #[test]
    fn lag_is_measured_against_the_highest_known_commit() {
        let json = to_json(&view(vec![Some(node_status(1, 10, "aa")), Some(node_status(2, 25, "bb")), None]));
        let lags: Vec<_> = json["members"].as_array().unwrap().iter().map(|m| m["lag"].clone()).collect();
        assert_eq!(lags, [json!(15), json!(0), Value::Null]);
    }

    #[test]
    fn the_lag_of_a_partitioned_node_is_unknown() {
        let at = |state: State, age: Option<u64>, confirmed: Option<u64>| {
            let node_status = |node_id| StatusResponse {
                state: state.into(),
                state_age_ms: age,
                confirmed_ms: confirmed,
                ..node_status(node_id, 10, "aa")
            };
            let member = |node_id| Member { node_id, matched_index: Some(4), ..Member::default() };
            let asked = StatusResponse { members: vec![member(1), member(2)], ..node_status(1) };
            let view = ClusterOverview::new(asked, vec![Some(node_status(1)), None]);
            let shown: Vec<String> =
                view.rows().map(|(member, node_status)| view.lag_text(member, node_status)).collect();
            (to_json(&view)["members"][0]["lag"].clone(), shown.join(" "))
        };
        let known = (json!(0), "0 6 (log)".to_owned());
        let unknown = (Value::Null, "- -".to_owned());
        assert_eq!(at(State::Follower, Some(80), None), known);
        assert_eq!(at(State::Follower, Some(HEARD_MS), None), unknown, "it was cut off");
        assert_eq!(at(State::Follower, None, None), unknown, "it never heard of a leader");
        assert_eq!(at(State::Leader, Some(HEARD_MS), Some(90)), known, "a majority was heard");
        assert_eq!(at(State::Leader, Some(HEARD_MS), Some(HEARD_MS)), unknown, "no majority is heard any more");
    }
}
