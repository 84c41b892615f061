//! Runs a history against a real connector and node, and checks the rules at every revision of the cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use krafka::Record;
use krafka::testing::PartitionState;
use serde_json::{Value, json};
use tokio::process::Child;

use super::super::{Bench, producer};
use super::database::{
    Change, Database, Event, Relationships, SCHEMA, Snapshot, Table, allowed, allowed_despite, split_login,
};
use super::{Mode, Rule, Step};
use crate::harness::wire::authzed::{WatchRequest, WatchResponse, relationship_update::Operation};
use crate::harness::wire::cluster as wire;
use crate::harness::{Client, SETTLE_LIMIT, relationship_text, touch, within};

const CONNECTOR: &str = "first";
/// A reload removes this many rows without a confirmation.
const FEW_ROWS: usize = 4;
const DAY_MS: u64 = 24 * 3_600_000;

pub(super) type Checked<T = ()> = Result<T, (Rule, String)>;

#[derive(Default)]
struct Partition {
    /// By offset: the key of each message that was sent, and whether the message is a tombstone.
    sent: Vec<(Option<u32>, bool)>,
    first: usize,
    consumed: usize,
}

/// What has happened since the last repair, and exempts the connector from a rule.
#[derive(Default)]
struct Exemptions {
    /// A change or a message was lost, a snapshot omitted a table, or a confirmation was premature.
    lost_data: bool,
    unfinished_snapshot: bool,
    /// An unfinished snapshot may lack so few grants that a reload removes them.
    unreached_grants: bool,
    compacted: bool,
    /// A snapshot omitted a table, or the topics were read again although they lacked rows.
    unseen_grants: bool,
}

impl Exemptions {
    fn needs_repair(&self) -> bool {
        self.lost_data || self.unfinished_snapshot
    }

    /// After compaction, an unfinished snapshot looks like a finished one that has lost its last row.
    fn may_lack_grants(&self) -> bool {
        self.lost_data || self.unreached_grants || (self.unfinished_snapshot && self.compacted)
    }
}

/// What has happened since the connector last caught up.
#[derive(Default)]
struct Backlog {
    /// Each state of the database.
    states: Vec<Relationships>,
    /// Compaction has removed unread messages, so that only a reload knows a consistent state.
    has_gaps: bool,
    dropped_tombstones: usize,
    must_reload: bool,
    /// A confirmation is premature unless a complete snapshot precedes it.
    has_snapshot: bool,
    is_confirmed_early: bool,
    has_pending_revocation: bool,
    /// The cluster had the relationships of the first state.
    was_equal: bool,
    is_reloaded: bool,
    /// A reload has stored its deferred rows in several calls, or only some of them.
    is_stored_in_steps: bool,
    /// In the stream, a truncation takes effect after the other changes of its batch.
    has_truncation: bool,
    has_new_keys: bool,
}

impl Backlog {
    /// Whether the order of calls matters, and is not safe: a membership or a login has changed, which can give and take access.
    fn has_unsafe_steps(&self) -> bool {
        let logins = |state: &Relationships| -> Relationships {
            let is_mixed = |it: &&String| it.starts_with("team:") || split_login(it).1 > 0;
            state.iter().filter(is_mixed).cloned().collect()
        };
        self.is_stored_in_steps && self.states.iter().any(|state| logins(state) != logins(&self.states[0]))
    }
}

struct World {
    bench: Bench,
    client: Client,
    mutant: Option<String>,
    /// Whether the cluster stages jobs.
    stages: bool,
    database: Database,
    /// The number of partitions of each topic.
    partition_count: u32,
    partitions: BTreeMap<(Table, usize), Partition>,
    /// The events of the last changes, as far as Debezium may send them again; and the events that it has yet to send again.
    repeatable: Vec<Vec<Event>>,
    to_repeat: Vec<Event>,
    connector: Option<Child>,
    /// The length of the log when the connector started.
    log_start: usize,
    revisions: tonic::Streaming<WatchResponse>,
    /// The cluster's relationships at the last revision that was checked.
    stored: Relationships,
    checks: usize,
    exempt: Exemptions,
    backlog: Backlog,
}

/// Runs `steps`, and then the manual's repair if the history needs one.
pub(super) async fn run(steps: &[Step], partitions: u32, mutant: Option<&str>, stages: bool) -> Checked {
    let mut world = World::new(partitions, mutant, stages).await;
    let steps = [&[Step::Snapshot(Snapshot::Initial)], steps, &[Step::Repair]].concat();
    for (at, step) in steps.iter().enumerate() {
        if let Err((rule, finding)) = world.step(*step).await {
            return Err((rule, format!("{finding}\nafter {:?}\n{}", &steps[..=at], world.bench.log())));
        }
    }
    Ok(())
}

fn position(source: &wire::Source) -> Value {
    serde_json::from_slice(&source.position).unwrap_or_default()
}

fn trouble(source: &wire::Source) -> &str {
    source.progress.as_ref().map_or("", |progress| &progress.trouble)
}

fn compared_at(source: &wire::Source) -> u64 {
    position(source)["findings"]["compared_at"].as_u64().unwrap_or_default()
}

fn has(relationships: &Relationships, relationship: &str) -> bool {
    relationships.iter().any(|it| split_login(it).0 == split_login(relationship).0)
}

/// Keeps the messages whose offsets `stays` accepts. Each record batch has one message, and begins with its offset.
fn retain(partition: &mut PartitionState, mut stays: impl FnMut(usize) -> bool) {
    partition.log.retain(|batch| stays(u64::from_be_bytes(*batch.first_chunk().expect("a record batch")) as usize));
}

impl World {
    async fn new(partition_count: u32, mutant: Option<&str>, stages: bool) -> Self {
        let database = Database::new();
        let mut bench = Bench::with_jobs(stages, SCHEMA, &database.mapping(), 1, &[]).await;
        assert!(Table::ALL.iter().all(|table| bench.broker.create_topic(&table.topic(), partition_count as i32)));
        let partitions =
            Table::ALL.into_iter().flat_map(|table| (0..partition_count as usize).map(move |at| (table, at)));
        bench.producer = producer(&bench.broker).await;
        let client = bench.cluster.client(0);
        let since = client.write_schema(SCHEMA).await.expect("a valid schema");
        let request = WatchRequest { optional_start_cursor: Some(since), ..Default::default() };
        let revisions = client.clone().watches.watch(request).await.expect("it answers").into_inner();
        Self {
            bench,
            client,
            mutant: mutant.map(str::to_owned),
            stages,
            database,
            partition_count,
            partitions: partitions.map(|partition| (partition, Partition::default())).collect(),
            repeatable: Vec::new(),
            to_repeat: Vec::new(),
            connector: None,
            log_start: 0,
            revisions,
            stored: Relationships::new(),
            checks: 0,
            exempt: Exemptions::default(),
            backlog: Backlog { states: vec![Relationships::new()], ..Backlog::default() },
        }
    }

    async fn step(&mut self, step: Step) -> Checked {
        if !matches!(step, Step::Stop | Step::Start(_) | Step::Day | Step::Remap | Step::Interrupt { .. }) {
            self.finish_repetition().await;
        }
        if matches!(
            step,
            Step::Snapshot(_) | Step::Compact { .. } | Step::Expire { .. } | Step::Recreate(_) | Step::Repair
        ) {
            self.repeatable.clear();
        }
        match step {
            Step::Send(change) => self.change(change).await,
            Step::Miss(change) => self.exempt.lost_data |= !self.database.change(change).is_empty(),
            Step::Repeat { changes, events } => {
                let repeated = self.repeatable[self.repeatable.len().saturating_sub(changes)..].concat();
                let (now, later) = repeated.split_at(events.min(repeated.len()));
                self.repeat(now).await;
                self.to_repeat = later.to_vec();
            }
            Step::Snapshot(kind) => {
                self.backlog.has_snapshot = matches!(kind, Snapshot::Initial | Snapshot::Blocking);
                self.exempt.unfinished_snapshot |= matches!(kind, Snapshot::Unfinished(_) | Snapshot::Interrupted);
                self.exempt.unreached_grants |= matches!(kind, Snapshot::Unfinished(_));
                self.exempt.lost_data |= matches!(kind, Snapshot::Without(_));
                self.exempt.unseen_grants |= matches!(kind, Snapshot::Without(_));
                let events = self.database.snapshot(kind);
                self.send(events).await;
            }
            Step::Today => self.database.skip_to_today(),
            Step::Compact { tombstones } => self.compact(tombstones),
            Step::Expire { table, keep } => self.expire(table, keep),
            Step::Recreate(table) => {
                self.kill().await;
                let (broker, count) = (&self.bench.broker, self.partition_count as i32);
                assert!(broker.delete_topic(&table.topic()) && broker.create_topic(&table.topic(), count));
                self.bench.producer = producer(broker).await;
                let recreated = self.partitions.iter_mut().filter(|((of, _), _)| *of == table);
                recreated.for_each(|(_, partition)| *partition = Partition::default());
                (self.exempt.lost_data, self.backlog.must_reload) = (true, true);
            }
            Step::Stop => self.kill().await,
            Step::Start(mode) => self.start(mode).await?,
            Step::Interrupt { calls } => self.interrupt_reload(calls).await?,
            Step::Remap if self.exempt.needs_repair() || self.has_expired() => {}
            Step::Remap => {
                self.kill().await;
                self.backlog.must_reload |= self.database.change_mapping();
                std::fs::write(self.bench.home.path().join("crm.toml"), self.database.mapping()).expect("writable");
            }
            Step::Misfit => self.send_misfit().await?,
            Step::Day => self.compare().await?,
            Step::RollBack => self.roll_back().await,
            Step::Confirm => self.confirm().await,
            Step::Repair => self.repair().await?,
        }
        self.backlog.states.push(self.database.relationships());
        if self.connector.is_some() {
            self.check().await?;
        }
        Ok(())
    }

    async fn change(&mut self, change: Change) {
        if let Change::Truncate(table, _) = change {
            self.backlog.has_truncation = true;
            let empty = self.database.relationships_without(table);
            self.backlog.states.push(empty);
        }
        self.backlog.has_new_keys |= matches!(change, Change::Rekey(_));
        let events = self.database.change(change);
        if self.database.is_today() {
            self.repeatable.push(events.clone());
        }
        self.send(events).await;
    }

    async fn repeat(&mut self, events: &[Event]) {
        let events = events.iter().map(|event| self.database.repeat(event)).collect();
        self.send(events).await;
    }

    async fn finish_repetition(&mut self) {
        let events = std::mem::take(&mut self.to_repeat);
        self.repeat(&events).await;
    }

    async fn send(&mut self, events: Vec<Event>) {
        for Event { table, id, value, time } in events {
            let partition = id.unwrap_or_default() % self.partition_count;
            self.partitions.entry((table, partition as usize)).or_default().sent.push((id, value.is_none()));
            let key = json!({ "id": id }).to_string();
            let record = match value {
                Some(value) if id.is_none() => Record::new(table.topic(), value.to_string()),
                Some(value) => Record::new(table.topic(), value.to_string()).key(key),
                None => Record::tombstone(table.topic(), key),
            };
            self.bench.send(record.partition(partition as i32).timestamp(time)).await;
        }
    }

    /// Like Kafka, never removes the last message. A connector reloads by itself once unread tombstones may be gone.
    fn compact(&mut self, tombstones: bool) {
        for ((table, at), Partition { sent, consumed, .. }) in &self.partitions {
            let backlog = &mut self.backlog;
            let stays = |offset: usize| {
                let ((id, is_tombstone), later, is_unread) = (sent[offset], &sent[offset + 1..], offset >= *consumed);
                let is_replaced = id.is_some() && later.iter().any(|(other, _)| *other == id);
                let is_dropped =
                    tombstones && is_tombstone && !later.is_empty() && backlog.dropped_tombstones < FEW_ROWS;
                backlog.has_gaps |= is_unread && is_replaced;
                backlog.must_reload |= is_unread && is_dropped;
                backlog.dropped_tombstones += usize::from(is_unread && is_dropped);
                !is_replaced && !is_dropped
            };
            self.bench.broker.with_state(|state| {
                retain(&mut state.topics.get_mut(&table.topic()).expect("it was created").partitions[*at], stays);
            });
        }
        self.exempt.compacted = true;
    }

    fn expire(&mut self, table: Table, keep: usize) {
        for ((_, at), known) in self.partitions.iter_mut().filter(|((of, _), _)| *of == table) {
            known.first = known.first.max(known.sent.len().saturating_sub(keep));
            self.bench.broker.with_state(|state| {
                let partition = &mut state.topics.get_mut(&table.topic()).expect("it was created").partitions[*at];
                retain(partition, |offset| offset >= known.first);
                partition.log_start_offset = known.first as i64;
            });
        }
    }

    fn has_expired(&self) -> bool {
        self.partitions.values().any(|partition| partition.first > 0)
    }

    /// Kills a reload with small calls soon after it has made `calls` of them.
    async fn interrupt_reload(&mut self, calls: u64) -> Checked {
        self.kill().await;
        let step = |source: &wire::Source| position(source)["step"].as_u64().unwrap_or_default();
        let (last, since) = (step(&self.source().await) + calls, Instant::now());
        self.start(Mode::SmallCalls).await?;
        while !self.follows() && step(&self.source().await) < last && since.elapsed() < SETTLE_LIMIT {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        self.kill().await;
        self.backlog.must_reload = true;
        Ok(())
    }

    /// A new viewer arrives without a column, and stops a reload. Then Debezium sends the row properly.
    async fn send_misfit(&mut self) -> Checked {
        self.kill().await;
        let change = Change::Put((Table::Viewers, 1, 1));
        let mut events = self.database.change(change);
        events[0].value.as_mut().expect("no tombstone")["after"] = json!({ "id": 0 });
        self.send(events).await;
        self.backlog.states.push(self.database.relationships());
        self.start(Mode::Reload).await?;
        let mut connector = self.connector.take().expect("it was started");
        if !tokio::time::timeout(2 * SETTLE_LIMIT, connector.wait()).await.is_ok_and(|status| status.is_ok()) {
            return Err((Rule::StopsAtLoss, "the connector accepts a message that does not fit".to_owned()));
        }
        (self.backlog.must_reload, self.backlog.is_stored_in_steps) = (true, true);
        self.repeatable.clear();
        self.change(change).await;
        Ok(())
    }

    /// Lets a day pass since the last comparison. The connector compares while it stores its backlog.
    async fn compare(&mut self) -> Checked {
        self.kill().await;
        let known = self.source().await;
        let is_intact = !(self.exempt.lost_data || self.backlog.must_reload || self.has_expired());
        if !is_intact || known.position.is_empty() || !self.is_quiet(&known) {
            return Ok(());
        }
        let (mut before, long_ago) = (position(&known), compared_at(&known) - DAY_MS);
        before["findings"]["compared_at"] = json!(long_ago);
        self.store_position(known, &before).await;
        self.start(Mode::Ordinary).await?;
        let since = Instant::now();
        loop {
            let source = self.source().await;
            if position(&source)["since"] != before["since"] || since.elapsed() > 2 * SETTLE_LIMIT {
                return Err((Rule::ComparisonOnlyReads, "the comparison starts a reload, or does not end".to_owned()));
            }
            // A hold in the backlog postpones the comparison.
            if compared_at(&source) > long_ago || !self.is_quiet(&source) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Until a repetition ends, the connector cannot know that the deletions in it were right to skip.
    fn is_quiet(&self, source: &wire::Source) -> bool {
        let is_repeating = !self.to_repeat.is_empty() && trouble(source).contains("skipped as a repetition");
        source.phase() == wire::ReconcilePhase::None && (trouble(source).is_empty() || is_repeating)
    }

    async fn kill(&mut self) {
        if let Some(mut connector) = self.connector.take() {
            connector.kill().await.expect("it runs");
        }
    }

    fn spawn(&mut self, mode: Mode, flags: &[&str]) -> Child {
        let mut command = self.bench.command(&[&["run", "--name", CONNECTOR], flags].concat(), "crm");
        if mode == Mode::Released {
            let mut released =
                std::process::Command::new(std::env::var_os("TEST_RELEASED").expect("an earlier binary"));
            released.args(command.get_args());
            command = released;
        }
        command.envs(self.mutant.iter().map(|mutant| ("QUORATE_MUTANT", mutant)));
        command.envs((mode == Mode::SmallCalls).then_some(("QUORATE_RELOAD_CALL_ROWS", "3")));
        self.log_start = self.bench.log().len();
        self.bench.spawn(command)
    }

    /// Whether the present connector has logged `words`.
    fn has_logged(&self, words: &str) -> bool {
        self.bench.log().get(self.log_start..).is_some_and(|log| log.contains(words))
    }

    fn follows(&self) -> bool {
        self.has_logged("following changes")
    }

    /// Restarts the connector. If it must refuse that, follows its advice to start with `--full`.
    async fn start(&mut self, mode: Mode) -> Checked {
        self.kill().await;
        let is_reload_requested = mode != Mode::Ordinary || self.backlog.must_reload;
        let reloads = is_reload_requested || self.partitions.values().any(|it| it.first > it.consumed);
        let mut flags = if is_reload_requested { vec!["--reconcile"] } else { Vec::new() };
        if reloads && self.has_expired() {
            let mut refused = self.spawn(mode, &flags);
            let since = Instant::now();
            while refused.try_wait().expect("a child").is_none_or(|status| status.code() != Some(2)) {
                if self.follows() || since.elapsed() > 2 * SETTLE_LIMIT {
                    return Err((Rule::StopsAtLoss, "the connector accepts lost messages without --full".to_owned()));
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            flags.push("--full");
            self.exempt.lost_data = true;
        }
        self.exempt.unseen_grants |= reloads && self.exempt.may_lack_grants();
        self.backlog.is_reloaded |= reloads;
        self.backlog.is_stored_in_steps |= mode == Mode::SmallCalls;
        self.backlog.has_truncation &= !reloads;
        self.backlog.has_gaps &= !reloads;
        self.connector = Some(self.spawn(mode, &flags));
        Ok(())
    }

    async fn source(&self) -> wire::Source {
        let listed = self.client.clone().connectors.list_sources(wire::ListSourcesRequest::default()).await;
        listed.expect("it answers").into_inner().sources.pop().unwrap_or_default()
    }

    /// Stores the position as 1.4.0 does, which drops the record of the open reconcile.
    async fn roll_back(&mut self) {
        self.kill().await;
        let known = self.source().await;
        let mut position = position(&known);
        if position.as_object_mut().and_then(|fields| fields.remove("reconcile")).is_none() {
            return;
        }
        self.store_position(known, &position).await;
        self.backlog.must_reload = true;
    }

    async fn store_position(&self, known: wire::Source, position: &Value) {
        let wire::Source { name: source, holder, epoch, position: from, .. } = known;
        let to = position.to_string().into_bytes();
        let request = wire::IngestRequest { source, holder, epoch, from, to, ..Default::default() };
        self.client.clone().connectors.ingest(request).await.expect("it answers");
    }

    async fn confirm(&mut self) {
        if self.source().await.phase() == wire::ReconcilePhase::Sending {
            let request = wire::ConfirmSweepRequest { source: "crm".to_owned() };
            self.client.clone().connectors.confirm_sweep(request).await.expect("it answers");
            self.backlog.is_confirmed_early |= !self.backlog.has_snapshot;
            self.exempt.lost_data = true;
        }
    }

    async fn repair(&mut self) -> Checked {
        if self.connector.is_none() {
            self.start(Mode::Ordinary).await?;
            self.check().await?;
        }
        if self.exempt.needs_repair() {
            let events = self.database.snapshot(Snapshot::Initial);
            self.send(events).await;
            self.check().await?;
            self.confirm().await;
            // This confirmation is not premature, so it excuses nothing.
            (self.backlog.is_confirmed_early, self.exempt.unseen_grants) = (false, false);
            self.check().await?;
            self.exempt = Exemptions::default();
        }
        Ok(())
    }

    /// Waits until the connector has stored all messages, and has nothing left to do without a confirmation.
    async fn catch_up(&mut self) -> Checked<wire::Source> {
        let (since, mut first_asked) = (Instant::now(), None);
        loop {
            let follows = self.follows();
            let source = self.source().await;
            let position = position(&source);
            let is_read = |((table, at), partition): (&(Table, usize), &Partition)| {
                position["topics"][table.topic()][1][*at] == partition.sent.len()
            };
            // Only the removal of grants keeps a job open.
            let may_wait = source.phase() == wire::ReconcilePhase::Sending
                && (trouble(&source).is_empty() || trouble(&source).contains("revocation is pending"));
            let is_published = source.job.is_none() || may_wait;
            if follows && self.partitions.iter().all(is_read) && position["delayed"].is_null() && is_published {
                // A connector inherits the count from its predecessor, and its own sweep may still remove those rows.
                let is_own = !trouble(&source).is_empty() || self.has_logged("sources confirm");
                let asks = is_own && source.findings.is_some_and(|found| found.unconfirmed > 0) && !source.confirmed;
                // A request that is not expected counts only if it lasts until the next heartbeat.
                let time = position["time"].as_u64();
                if self.is_quiet(&source)
                    || (asks && (self.exempt.needs_repair() || *first_asked.get_or_insert(time) < time))
                {
                    return Ok(source);
                }
            }
            let exit = self.connector.as_mut().and_then(|connector| connector.try_wait().expect("a child"));
            if exit.is_some() || since.elapsed() > 2 * SETTLE_LIMIT {
                return Err((
                    Rule::KeepsFollowing,
                    format!("exit: {exit:?}, trouble: {:?}, at {position}", trouble(&source)),
                ));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn check(&mut self) -> Checked {
        let source = self.catch_up().await?;
        // Without trouble, the sweep itself asks for the confirmation.
        let has_pending_revocation = !self.is_quiet(&source)
            && (trouble(&source).is_empty() || trouble(&source).contains("revocation is pending"));
        self.backlog.has_pending_revocation |= has_pending_revocation;
        self.checks += 1;
        let end = format!("pass:{}#holder@user:end", self.checks);
        self.client.write([touch(&end)]).await.expect("the source does not own passes");
        while !self.stored.remove(&end) {
            let revision = within("the next revision", SETTLE_LIMIT, self.revisions.message()).await;
            let before = self.stored.clone();
            for update in revision.expect("the node runs").expect("the watch goes on").updates {
                let relationship = relationship_text(update.relationship.as_ref().expect("an update has one"));
                if update.operation() == Operation::Delete {
                    self.stored.remove(&relationship);
                } else {
                    self.stored.insert(relationship);
                }
            }
            self.check_idle(&before)?;
            self.check_denials(&before)?;
            self.check_removals(&before)?;
            self.check_access()?;
        }
        let expected = self.database.relationships();
        if !(self.exempt.needs_repair() || (self.stored == expected && self.is_quiet(&source))) {
            let (surplus, missing) = (&self.stored - &expected, &expected - &self.stored);
            return Err((
                if self.backlog.is_reloaded { Rule::ReloadEqualsStream } else { Rule::Converges },
                format!("surplus {surplus:?}, missing {missing:?}, trouble {:?}", trouble(&source)),
            ));
        }
        self.partitions.values_mut().for_each(|partition| partition.consumed = partition.sent.len());
        let was_equal = self.stored == expected;
        if source.job.is_none() {
            self.backlog = Backlog { states: vec![expected], has_pending_revocation, was_equal, ..Backlog::default() };
        } else {
            // The cluster has stored these messages, but has yet to publish them.
            self.backlog.must_reload = false;
        }
        Ok(())
    }

    fn check_idle(&self, before: &Relationships) -> Checked {
        let Backlog { states, was_equal, is_reloaded, .. } = &self.backlog;
        let is_idle = *was_equal && *is_reloaded && states.iter().all(|state| *state == states[0]);
        // The mark of the next check is no relationship of the source.
        let changed: Vec<&String> =
            before.symmetric_difference(&self.stored).filter(|it| !it.starts_with("pass:")).collect();
        if is_idle && !self.exempt.may_lack_grants() && !changed.is_empty() {
            return Err((Rule::ReloadIsIdle, format!("{changed:?} changed")));
        }
        Ok(())
    }

    /// Checks the users who lose access with the revision after `before`.
    fn check_denials(&self, before: &Relationships) -> Checked {
        let Backlog { states, was_equal, is_reloaded, has_gaps, has_truncation, .. } = &self.backlog;
        if self.exempt.may_lack_grants() || !was_equal {
            return Ok(());
        }
        let lasting = states.iter().fold(states[0].clone(), |left, state| &left & state);
        let all: Relationships = states.iter().flatten().cloned().collect();
        let entitled = if *is_reloaded || *has_gaps || *has_truncation {
            allowed_despite(&lasting, &all)
        } else {
            states.iter().fold(allowed(&states[0]), |left, state| &left & &allowed(state))
        };
        let denied = &(&allowed(before) - &allowed(&self.stored)) & &entitled;
        if denied.is_empty() { Ok(()) } else { Err((Rule::DeniesNobody, format!("{denied:?} in {:?}", self.stored))) }
    }

    /// Checks the relationships of the revision `before` that the database has had throughout.
    fn check_removals(&self, before: &Relationships) -> Checked {
        let Backlog { states, has_new_keys, has_gaps, .. } = &self.backlog;
        // The deletion of a row's old key may have outlasted the insertion of its new key.
        if *has_new_keys && (*has_gaps || self.exempt.may_lack_grants()) {
            return Ok(());
        }
        // With both a new key and a new login, nothing connects the new relationship with the old one.
        let is_in =
            |state: &Relationships, it: &String| if *has_new_keys { state.contains(it) } else { has(state, it) };
        for kept in before.iter().filter(|it| states.iter().all(|state| is_in(state, it))) {
            let restricts = !kept.contains("#viewer");
            // A confirmation can remove the user that a grant looks up.
            if !has(&self.stored, kept) && !self.backlog.is_confirmed_early && (restricts || !self.exempt.unseen_grants)
            {
                return Err((
                    if restricts { Rule::KeepsBans } else { Rule::KeepsFollowing },
                    format!("{kept} was removed"),
                ));
            }
            let (user, renames) = split_login(kept.split_once('@').expect("a relationship").1);
            let is_renamed = |other: &String| split_login(other).0.ends_with(user) && split_login(other).1 > renames;
            // A new ban gives no access, so it may be the first relationship with the new login.
            let mut grants = self.stored.iter().filter(|other| !other.contains("#banned"));
            if restricts && self.stored.contains(kept) && grants.any(is_renamed) && !self.backlog.is_stored_in_steps {
                return Err((Rule::KeepsBans, format!("{kept} has not followed the new login")));
            }
        }
        Ok(())
    }

    fn check_access(&self) -> Checked {
        let Exemptions { lost_data, unfinished_snapshot, compacted, .. } = self.exempt;
        // After compaction, an unfinished snapshot looks like a finished one that has lost its last row.
        if lost_data
            || (unfinished_snapshot && compacted)
            || self.backlog.has_gaps
            || (!self.stages && (self.backlog.has_truncation || self.backlog.has_unsafe_steps()))
            || (self.backlog.has_pending_revocation && unfinished_snapshot)
        {
            return Ok(());
        }
        let never = self.backlog.states.iter().fold(allowed(&self.stored), |left, state| &left - &allowed(state));
        if never.is_empty() { Ok(()) } else { Err((Rule::GivesNoAccess, format!("{never:?} in {:?}", self.stored))) }
    }
}
