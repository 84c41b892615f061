//! Runs a history against a real connector and node, and checks the rules at every revision of the cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use krafka::Record;
use krafka::testing::PartitionState;
use serde_json::Value;
use tokio::process::Child;

use super::super::{Bench, producer};
use super::database::{Database, Event, MAPPING, Relationships, Row, SCHEMA, Snapshot, Table, allowed, split_login};
use super::{Mode, Rule, Step};
use crate::harness::wire::authzed::{WatchRequest, WatchResponse, relationship_update::Operation};
use crate::harness::wire::cluster as wire;
use crate::harness::{Client, SETTLE_LIMIT, relationship_text, touch, within};

const CONNECTOR: &str = "first";
/// A reload removes this many rows without a confirmation.
const FEW_ROWS: usize = 4;

pub(super) type Checked<T = ()> = Result<T, (Rule, String)>;

#[derive(Default)]
struct Topic {
    /// By offset: the row of each message that was sent, and whether the message is a tombstone.
    sent: Vec<(Row, bool)>,
    first: usize,
    consumed: usize,
}

/// What has happened since the last repair, and exempts the connector from a rule.
#[derive(Default)]
struct Exemptions {
    /// A change or a message was lost, a snapshot omitted a table, or a confirmation was premature.
    lost_data: bool,
    unfinished_snapshot: bool,
    compacted: bool,
    /// A snapshot omitted a table, or the topics were read again although they lacked rows.
    unseen_grants: bool,
}

impl Exemptions {
    fn needs_repair(&self) -> bool {
        self.lost_data || self.unfinished_snapshot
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
}

struct World {
    bench: Bench,
    client: Client,
    mutant: Option<String>,
    database: Database,
    topics: BTreeMap<Table, Topic>,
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
pub(super) async fn run(steps: &[Step], mutant: Option<&str>) -> Checked {
    let mut world = World::new(mutant).await;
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

fn is_quiet(source: &wire::Source) -> bool {
    source.phase() == wire::ReconcilePhase::None && trouble(source).is_empty()
}

fn has(relationships: &Relationships, relationship: &str) -> bool {
    relationships.iter().any(|it| split_login(it).0 == split_login(relationship).0)
}

/// Keeps the messages whose offsets `stays` accepts. Each record batch has one message, and begins with its offset.
fn retain(partition: &mut PartitionState, mut stays: impl FnMut(usize) -> bool) {
    partition.log.retain(|batch| stays(u64::from_be_bytes(*batch.first_chunk().expect("a record batch")) as usize));
}

impl World {
    async fn new(mutant: Option<&str>) -> Self {
        let mut bench = Bench::with(SCHEMA, MAPPING, 1, &[]).await;
        assert!(Table::ALL.iter().all(|table| bench.broker.create_topic(&table.topic(), 1)));
        bench.producer = producer(&bench.broker).await;
        let client = bench.cluster.client(0);
        let since = client.write_schema(SCHEMA).await.expect("a valid schema");
        let request = WatchRequest { optional_start_cursor: Some(since), ..Default::default() };
        let revisions = client.clone().watches.watch(request).await.expect("it answers").into_inner();
        Self {
            bench,
            client,
            mutant: mutant.map(str::to_owned),
            database: Database::new(),
            topics: Table::ALL.into_iter().map(|table| (table, Topic::default())).collect(),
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
        match step {
            Step::Send(change) => {
                let events = self.database.change(change);
                self.send(events).await;
            }
            Step::Miss(change) => self.exempt.lost_data |= !self.database.change(change).is_empty(),
            Step::Snapshot(kind) => {
                self.backlog.has_snapshot = matches!(kind, Snapshot::Initial | Snapshot::Blocking);
                self.exempt.unfinished_snapshot |= matches!(kind, Snapshot::Unfinished(_));
                self.exempt.lost_data |= matches!(kind, Snapshot::Without(_));
                self.exempt.unseen_grants |= matches!(kind, Snapshot::Without(_));
                let events = self.database.snapshot(kind);
                self.send(events).await;
            }
            Step::Today => self.database.skip_to_today(),
            Step::Compact { tombstones } => Table::ALL.into_iter().for_each(|table| self.compact(table, tombstones)),
            Step::Expire { table, keep } => self.expire(table, keep),
            Step::Recreate(table) => {
                self.kill().await;
                let broker = &self.bench.broker;
                assert!(broker.delete_topic(&table.topic()) && broker.create_topic(&table.topic(), 1));
                self.bench.producer = producer(broker).await;
                self.topics.insert(table, Topic::default());
                (self.exempt.lost_data, self.backlog.must_reload) = (true, true);
            }
            Step::Stop => self.kill().await,
            Step::Start(mode) => self.start(mode).await?,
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

    async fn send(&mut self, events: Vec<Event>) {
        for Event { row, key, value, time } in events {
            self.topics.entry(row.0).or_default().sent.push((row, value.is_none()));
            let record = match value {
                Some(value) => Record::new(row.0.topic(), value.to_string()).key(key.to_string()),
                None => Record::tombstone(row.0.topic(), key.to_string()),
            };
            self.bench.send(record.timestamp(time)).await;
        }
    }

    /// Like Kafka, never removes the last message. A connector reloads by itself once unread tombstones may be gone.
    fn compact(&mut self, table: Table, tombstones: bool) {
        let (Topic { sent, consumed, .. }, backlog) = (&self.topics[&table], &mut self.backlog);
        let stays = |offset: usize| {
            let ((row, is_tombstone), later, is_unread) = (sent[offset], &sent[offset + 1..], offset >= *consumed);
            let is_replaced = later.iter().any(|(other, _)| *other == row);
            let is_dropped = tombstones && is_tombstone && !later.is_empty() && backlog.dropped_tombstones < FEW_ROWS;
            backlog.has_gaps |= is_unread && is_replaced;
            backlog.must_reload |= is_unread && is_dropped;
            backlog.dropped_tombstones += usize::from(is_unread && is_dropped);
            !is_replaced && !is_dropped
        };
        self.bench.broker.with_state(|state| {
            retain(&mut state.topics.get_mut(&table.topic()).expect("it was created").partitions[0], stays);
        });
        self.exempt.compacted = true;
    }

    fn expire(&mut self, table: Table, keep: usize) {
        let topic = self.topics.entry(table).or_default();
        topic.first = topic.first.max(topic.sent.len().saturating_sub(keep));
        self.bench.broker.with_state(|state| {
            let partition = &mut state.topics.get_mut(&table.topic()).expect("it was created").partitions[0];
            retain(partition, |offset| offset >= topic.first);
            partition.log_start_offset = topic.first as i64;
        });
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
        self.log_start = self.bench.log().len();
        self.bench.spawn(command)
    }

    fn follows(&self) -> bool {
        self.bench.log().get(self.log_start..).is_some_and(|log| log.contains("following changes"))
    }

    /// Restarts the connector. If it must refuse that, follows its advice to start with `--full`.
    async fn start(&mut self, mode: Mode) -> Checked {
        self.kill().await;
        let is_reload_requested = mode != Mode::Ordinary || self.backlog.must_reload;
        let reloads = is_reload_requested || self.topics.values().any(|topic| topic.first > topic.consumed);
        let mut flags = if is_reload_requested { vec!["--reconcile"] } else { Vec::new() };
        if reloads && self.topics.values().any(|topic| topic.first > 0) {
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
        self.exempt.unseen_grants |= reloads && self.exempt.needs_repair();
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
        let wire::Source { name: source, holder, epoch, position: from, .. } = known;
        let to = position.to_string().into_bytes();
        let request = wire::IngestRequest { source, holder, epoch, from, to, ..Default::default() };
        self.client.clone().connectors.ingest(request).await.expect("it answers");
        self.backlog.must_reload = true;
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
            let is_read =
                |(table, topic): (&Table, &Topic)| position["topics"][table.topic()][1][0] == topic.sent.len();
            if follows && self.topics.iter().all(is_read) {
                let asks = source.findings.is_some_and(|found| found.unconfirmed > 0) && !source.confirmed;
                // A request that is not expected counts only if it lasts until the next heartbeat.
                let time = position["time"].as_u64();
                if is_quiet(&source)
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
        let has_pending_revocation =
            !is_quiet(&source) && (trouble(&source).is_empty() || trouble(&source).contains("revocation is pending"));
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
            self.check_removals(&before)?;
            self.check_access()?;
        }
        let expected = self.database.relationships();
        if !(self.exempt.needs_repair() || (self.stored == expected && is_quiet(&source))) {
            let (surplus, missing) = (&self.stored - &expected, &expected - &self.stored);
            return Err((
                Rule::Converges,
                format!("surplus {surplus:?}, missing {missing:?}, trouble {:?}", trouble(&source)),
            ));
        }
        self.topics.values_mut().for_each(|topic| topic.consumed = topic.sent.len());
        self.backlog = Backlog { states: vec![expected], has_pending_revocation, ..Backlog::default() };
        Ok(())
    }

    /// Checks the relationships of the revision `before` that the database has had throughout.
    fn check_removals(&self, before: &Relationships) -> Checked {
        for kept in before.iter().filter(|it| self.backlog.states.iter().all(|state| has(state, it))) {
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
            if restricts && self.stored.contains(kept) && grants.any(is_renamed) {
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
            || self.backlog.has_pending_revocation
        {
            return Ok(());
        }
        let never = self.backlog.states.iter().fold(allowed(&self.stored), |left, state| &left - &allowed(state));
        if never.is_empty() { Ok(()) } else { Err((Rule::GivesNoAccess, format!("{never:?} in {:?}", self.stored))) }
    }
}
