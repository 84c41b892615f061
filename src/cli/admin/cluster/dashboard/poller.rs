//! Polls all known nodes at once for `quorate cluster status --watch`, and combines their answers into one overview.
//!
//! Unlike a single `cluster status`, this does not depend on the named node: once the members are known, any of them is
//! enough. Members that do not answer are also asked through a node that does.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join, join_all};
use quorate_api::is_outage;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::Failure;
use quorate_wire::quorate::v1::StatusResponse;
use quorate_wire::quorate::v1::status_response::State;
use tokio::time::{Instant, timeout};

use crate::cluster::overview::ClusterOverview;
use crate::cluster::problems::problems;
use crate::cluster::second_opinion::{ask_overview, confirm_quorum, statuses};
use crate::cluster::status::{MEMBER_TIMEOUT, ask};

/// The answers, with the address of each node.
type NodeAnswers = Vec<(String, StatusResponse)>;

/// Asks the nodes repeatedly, and keeps the connections.
pub(super) struct ClusterPoller<'a> {
    flags: &'a ConnectionArgs,
    named: Vec<Connection>,
    /// Connections to the members, by advertised address.
    members: BTreeMap<String, Connection>,
    lineage: Option<String>,
    /// The time limit for the nodes that are already known, and then again for newly found ones: together less than the
    /// interval.
    timeout: Duration,
    /// The request for the members that do not answer. It outlasts a poll if such a member does not answer the node either.
    relay: Option<LocalBoxFuture<'static, Vec<StatusResponse>>>,
    /// The result of the last such request.
    relayed: Vec<StatusResponse>,
    /// Since when the answers show an outage.
    doubted: Option<Instant>,
}

impl<'a> ClusterPoller<'a> {
    pub(super) fn new(flags: &'a ConnectionArgs, interval: Duration) -> Result<Self, Failure> {
        let timeout = interval.mul_f32(0.45);
        // An overview can take longer than a poll.
        let named = flags.open_each(timeout.max(MEMBER_TIMEOUT))?;
        Ok(Self {
            flags,
            named,
            members: BTreeMap::new(),
            lineage: None,
            timeout,
            relay: None,
            relayed: Vec::new(),
            doubted: None,
        })
    }

    /// Asks all nodes for their status. Fails if none answers.
    pub(super) async fn poll(&mut self) -> Result<ClusterOverview, Failure> {
        let (began, is_first) = (Instant::now(), self.lineage.is_none());
        let (view, node) = self.ask_all().await?;
        let Some(node) = node else { return Ok(view) };
        let view = self.add_relayed(view, &node, is_first).await;
        self.doubted = problems(&view).iter().any(is_outage).then(|| self.doubted.unwrap_or(began));
        Ok(match self.doubted {
            Some(doubted) => confirm_quorum(view, self.flags, &node, doubted).await,
            None => view,
        })
    }

    /// Fills in the members that have not answered, as far as they answer `node`. Only the first poll waits long for that.
    async fn add_relayed(&mut self, view: ClusterOverview, node: &Connection, is_first: bool) -> ClusterOverview {
        let missing = Vec::from_iter(view.rows().filter(|(_, it)| it.is_none()).map(|(member, _)| member.node_id));
        // What was relayed must not hide that a member has stopped since it last answered this machine.
        self.relayed.retain(|status| missing.contains(&status.node_id));
        if missing.is_empty() {
            self.relay = None;
            return view;
        }
        let (node, lineage) = (node.clone(), view.asked().lineage.clone());
        let ask = async move {
            let mut all = statuses(ask_overview(&node, &lineage).await);
            all.retain(|status| missing.contains(&status.node_id));
            all
        };
        let mut relay = self.relay.take().unwrap_or_else(|| ask.boxed_local());
        let answer = if is_first { Ok((&mut relay).await) } else { timeout(self.timeout, &mut relay).await };
        match answer {
            Ok(relayed) => self.relayed = relayed,
            Err(_) => self.relay = Some(relay),
        }
        view.with_relayed(&self.relayed)
    }

    /// The answers that this machine gets, and the connection to the node whose list of members counts.
    async fn ask_all(&mut self) -> Result<(ClusterOverview, Option<Connection>), Failure> {
        let named = join_all(self.named.iter().map(|node| self.ask(node)));
        let members = self.ask_members(self.members.keys());
        let (named, members) = join(named, members).await;
        let named_ids =
            Vec::from_iter(named.iter().map(|it| it.as_ref().ok().map(|it| (it.lineage.clone(), it.node_id))));
        let mut problem = None;
        let mut answers = Vec::new();
        let mut waiting = BTreeMap::new();
        for status in named {
            match status {
                Ok(status) => answers.push(status),
                Err(failure) => problem = problem.or(Some(failure)),
            }
        }
        let mut sort = |answers: &mut Vec<StatusResponse>, heard: NodeAnswers| {
            for (address, status) in heard {
                // A node without data does not know which member it was, but its address shows it.
                if status.state() == State::Waiting {
                    waiting.insert(address, status);
                } else {
                    answers.push(status);
                }
            }
        };
        sort(&mut answers, members);
        let Some(view) = self.choose(&answers) else {
            return Err(problem.unwrap_or_else(|| Failure::new("no node of the cluster answers")));
        };
        let known: Vec<u64> = answers.iter().map(|status| status.node_id).collect();
        let strangers = self.update_members(&view, &known);
        sort(&mut answers, self.ask_members(strangers.iter()).await);
        let each = view.members.iter().map(|member| {
            let is_same_node =
                |status: &&StatusResponse| status.node_id == member.node_id && status.lineage == view.lineage;
            answers.iter().find(is_same_node).or_else(|| waiting.get(&member.client_address)).cloned()
        });
        let each = each.collect();
        let own = view.members.iter().find(|member| member.node_id == view.node_id);
        let named = named_ids.iter().position(|id| *id == Some((view.lineage.clone(), view.node_id)));
        let node = named.map(|at| &self.named[at]).or_else(|| self.members.get(&own?.client_address)).cloned();
        Ok((ClusterOverview::new(view, each), node))
    }

    /// The answers of the members at `addresses`. Skips those that do not answer.
    async fn ask_members(&self, addresses: impl Iterator<Item = &String>) -> NodeAnswers {
        let ask = addresses.filter_map(|address| Some((address, self.members.get(address)?)));
        let ask = ask.map(async |(address, node)| Some((address.clone(), self.ask(node).await.ok()?)));
        join_all(ask).await.into_iter().flatten().collect()
    }

    async fn ask(&self, node: &Connection) -> Result<StatusResponse, Failure> {
        let late = |_| Failure::new("the nodes did not answer in time");
        timeout(self.timeout, ask(node)).await.map_err(late)?
    }

    /// Chooses the answer with the list of members: from the latest leader, which also knows how far each log is, or
    /// otherwise the latest one.
    fn choose(&mut self, answers: &[StatusResponse]) -> Option<StatusResponse> {
        if self.lineage.is_none() {
            let member = answers.iter().find(|status| status.state() != State::Waiting);
            self.lineage = member.map(|status| status.lineage.clone());
        }
        let Some(lineage) = &self.lineage else { return answers.first().cloned() };
        let ours = answers.iter().filter(|status| status.lineage == *lineage && !status.members.is_empty());
        ours.max_by_key(|status| (status.state() == State::Leader, status.term, status.committed_index)).cloned()
    }

    /// Updates the connections to the members of `view`, and drops all others. Returns the addresses of new members
    /// that have not answered yet.
    fn update_members(&mut self, view: &StatusResponse, known: &[u64]) -> Vec<String> {
        let addresses: Vec<_> = view.members.iter().map(|it| (it.client_address.clone(), it.node_id)).collect();
        self.members.retain(|address, _| addresses.iter().any(|(at, _)| at == address));
        let mut strangers = Vec::new();
        for (address, node_id) in addresses {
            if self.members.contains_key(&address) {
                continue;
            }
            // The advertised address may be invalid, or unreachable from here.
            if let Ok(node) = self.flags.open_at(&address, self.timeout.max(MEMBER_TIMEOUT)) {
                self.members.insert(address.clone(), node);
                if !known.contains(&node_id) {
                    strangers.push(address);
                }
            }
        }
        strangers
    }
}
