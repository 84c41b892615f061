//! Implements an operator's two remedies for wrong clocks: confirming that a jump of the wall clock is correct, and
//! setting back the log's time (the latest timestamp in the Raft log). Any node does either, by its own wall clock, and
//! asks the other members whether their clocks agree.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use quorate_core::model::{ClockGuard, Effect, Error, ErrorCode, NodeId, TimestampMs, TupleKey};
use quorate_core::mutant::Mutant;
use quorate_runtime::log_warn;
use quorate_state_machine::{CommandBody, RepairTime, codec};
use quorate_storage::store::{ExpiredPage, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use crate::authors::authored;
use crate::blocking;
use crate::leader::LeaderWatch;
use crate::leader_confirmation::is_quorum;
use crate::network::{MessageKind, Peers, Rpc};
use crate::node_clock::NodeClock;
use crate::proposal::Propose as _;
use crate::propose::Proposer;
use crate::read_index::ReadIndex;
use crate::state_machine::AppliedTables;

/// Time limit for a member to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The bytes of the relationships that a plan names; the others are only counted.
const MAX_NAMED_BYTES: usize = 1 << 20;
/// Relationships that are read at a time.
const PAGE: usize = 1024;

/// The query whether a member's wall clock shows about this time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockQuery {
    pub(crate) time: TimestampMs,
    /// Whether the member then stops distrusting its clock.
    pub(crate) confirm: bool,
}

/// A member's answer about its clock. Variants are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockAnswer {
    /// It shows another time.
    Differs,
    /// It shows the time.
    Agrees,
    /// It shows the time, and the member has stopped distrusting it.
    Confirmed,
}

/// What the members said about a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockSurvey {
    /// The wall clock of the node that asked.
    pub time: TimestampMs,
    /// By member; `None` if it does not answer, or runs an earlier version.
    pub answers: BTreeMap<NodeId, Option<ClockAnswer>>,
}

impl ClockSurvey {
    /// The members that gave this answer.
    pub fn members(&self, answer: Option<ClockAnswer>) -> Vec<NodeId> {
        self.answers.iter().filter(|(_, given)| **given == answer).map(|(id, _)| *id).collect()
    }
}

/// A relationship that has expired only by the log's wrong time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevivedTuple {
    pub store: String,
    pub key: TupleKey,
    pub expires_at: TimestampMs,
}

/// What a repair of the log's time does.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TimeRepairPlan {
    /// The log's time before.
    pub from: TimestampMs,
    /// The time by the clocks.
    pub to: TimestampMs,
    /// Whether the log's time is ahead of it.
    pub is_needed: bool,
    /// The number of relationships that count again.
    pub revived_count: u64,
    /// The first of them, in order of expiration.
    pub revived: Vec<RevivedTuple>,
}

impl TimeRepairPlan {
    fn read(store: &dyn StateStore, from: TimestampMs, to: TimestampMs) -> Result<Self, StoreError> {
        let mut plan = Self { from, to, is_needed: from > to && !ClockGuard::agree(from, to), ..Self::default() };
        if !plan.is_needed {
            return Ok(plan);
        }
        let mut bytes = 0;
        let mut after = None;
        loop {
            let ExpiredPage { found, next } = store.expired(after.as_ref(), from, PAGE)?;
            for tuple in found.into_iter().filter(|tuple| tuple.expires_at > to) {
                plan.revived_count += 1;
                if bytes < MAX_NAMED_BYTES {
                    let name = store.store(tuple.store)?.map(|record| record.name.to_string()).unwrap_or_default();
                    bytes += name.len() + tuple.key.to_string().len();
                    plan.revived.push(RevivedTuple { store: name, key: tuple.key, expires_at: tuple.expires_at });
                }
            }
            if next.is_none() {
                return Ok(plan);
            }
            after = next;
        }
    }
}

/// Confirms jumps of the clocks, and sets the time of the log back.
pub struct TimeRepair {
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) read_index: ReadIndex,
    pub(crate) store: Arc<dyn StateStore>,
}

impl TimeRepair {
    /// Makes every member whose wall clock agrees with this node's stop distrusting it.
    pub fn confirm_time(&self) -> BoxFuture<'_, ClockSurvey> {
        Box::pin(self.survey_clocks(ClockQuery { time: self.clock.wall(), confirm: true }))
    }

    /// Sets the log's time back to this node's wall clock, if it is ahead; with `dry_run`, only says what that would do.
    pub fn repair_time(&self, dry_run: bool, deadline: Instant) -> BoxFuture<'_, Result<TimeRepairPlan, Error>> {
        Box::pin(async move {
            let plan = self.plan_time_repair(dry_run, deadline).await.map_err(|error| {
                Error { message: format!("nothing was changed: {}", error.message), ..error }.with_effect(Effect::None)
            })?;
            if dry_run || !plan.is_needed {
                return Ok(plan);
            }
            // First, since a leader that distrusts the corrected clocks would write the wrong time again.
            let to = self.confirm_time().await.time;
            if !ClockGuard::agree(to, plan.to) && to < plan.to {
                let message = "nothing was changed: the clock of this node jumped back meanwhile; try again";
                return Err(Error::new(ErrorCode::WrongState, message).with_effect(Effect::None));
            }
            let repair =
                authored(self.tables.settings().level, CommandBody::RepairTime(RepairTime { from: plan.from, to }));
            if self.proposer.propose(repair, deadline).await?.outcome.refusal().is_some() {
                let message = "nothing was changed: the time of the log was repaired meanwhile";
                return Err(Error::new(ErrorCode::WrongState, message).with_effect(Effect::None));
            }
            let from = plan.from.to_rfc3339();
            log_warn!(from, to = to.to_rfc3339(), revived = plan.revived_count, "the time of the log was set back");
            Ok(plan)
        })
    }

    async fn plan_time_repair(&self, dry_run: bool, deadline: Instant) -> Result<TimeRepairPlan, Error> {
        let refused = |why: String| Err(Error::new(ErrorCode::WrongState, why));
        self.read_index.catch_up(&self.tables.applied, deadline).await?;
        let from = self.tables.applied.borrow().cluster_time;
        let store = Arc::clone(&self.store);
        let to = self.clock.wall();
        let plan = blocking::run_blocking(move || Ok::<_, io::Error>(TimeRepairPlan::read(&*store, from, to))).await;
        let plan = plan.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))??;
        if Mutant::RepairByOneClock.is_on() {
            return Ok(plan);
        }
        if dry_run || !plan.is_needed {
            return Ok(plan);
        }
        // A repair brings access back, so no single clock decides it.
        let survey = self.survey_clocks(ClockQuery { time: self.clock.wall(), confirm: false }).await;
        let voters = self.leader.voters();
        let time = survey.time.to_rfc3339();
        let differing = survey.members(Some(ClockAnswer::Differs));
        if let Some(id) = differing.iter().find(|id| voters.iter().any(|set| set.contains(*id))) {
            return refused(format!(
                "it is {time} on this node, but not on node {id}: synchronise the clocks of all voters"
            ));
        }
        let agreeing: BTreeSet<NodeId> = survey.members(Some(ClockAnswer::Agrees)).into_iter().collect();
        if !is_quorum(&voters, &agreeing) {
            return refused(format!(
                "no majority of the voters confirmed that it is {time}; see `quorate cluster status`"
            ));
        }
        Ok(plan)
    }

    async fn survey_clocks(&self, query: ClockQuery) -> ClockSurvey {
        let asked = self.peers.others().into_iter().map(|(id, address)| self.ask_about_clock(id, address, query));
        let asked: Vec<_> = asked.collect();
        let mut answers: BTreeMap<NodeId, Option<ClockAnswer>> = join_all(asked).await.into_iter().collect();
        answers.insert(self.peers.node_id(), Some(self.answer_about_clock(query)));
        ClockSurvey { time: query.time, answers }
    }

    async fn ask_about_clock(&self, id: NodeId, address: String, query: ClockQuery) -> (NodeId, Option<ClockAnswer>) {
        let payload = codec::encode(&query);
        // An earlier version refuses the message.
        let reply =
            self.peers.call(Rpc::Heartbeat, &address, id, MessageKind::CompareClock, payload, ANSWER_TIMEOUT).await;
        (id, reply.ok().and_then(|reply| codec::decode(&reply).ok()))
    }

    /// This node's answer to a query about its clock.
    pub(crate) fn answer_about_clock(&self, ClockQuery { time, confirm }: ClockQuery) -> ClockAnswer {
        let clock = &self.clock;
        if confirm && clock.follow_to(time) {
            log_warn!(time = time.to_rfc3339(), "an operator has confirmed the jump of the clock");
            ClockAnswer::Confirmed
        } else if ClockGuard::agree(clock.wall(), time) {
            ClockAnswer::Agrees
        } else {
            ClockAnswer::Differs
        }
    }
}
