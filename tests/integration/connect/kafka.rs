//! Tests the Kafka connector against a fake broker in this process. The topics hold events recorded from a real
//! Debezium, or rows that change while the connector is killed.

mod bans;
mod comparison;
mod histories;
mod mapping_change;
mod recovery;
mod reloads;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::{Duration, Instant};

use krafka::Record;
use krafka::producer::Producer;
use krafka::testing::FakeBroker;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::revocation_watch::Passes;
use super::{SCHEMA, stop};
use crate::harness::{
    Cluster, KEY, Ran, SETTLE_LIMIT, Settings, binary, eventually, filter, fully, run_at, run_command, seed,
};

const RECORDED: &str = include_str!("../../../src/connect/kafka/recorded.jsonl");

const MAPPING: &str = r#"
source = "crm"

[tables.folders]
relationships = ["folder:{id}#parent@folder:{parent_id}"]

[tables.members]
relationships = ["team:{team}#member@user:{person}"]

[tables.passes]
relationships = ["pass:{id}#holder@user:{person}"]
"#;

/// The test fixture: a cluster, a fake broker, and a directory with the connector's mapping.
struct Bench {
    cluster: Cluster,
    broker: FakeBroker,
    producer: Producer,
    home: TempDir,
    passes: Passes,
}

impl Bench {
    async fn new(topics: &[&str]) -> Self {
        Self::with(SCHEMA, MAPPING, 1, topics).await
    }

    async fn with(schema: &str, mapping: &str, brokers: usize, topics: &[&str]) -> Self {
        Self::with_jobs(true, schema, mapping, brokers, topics).await
    }

    /// Unless it `stages` jobs, the cluster stays at the last feature level without them.
    async fn with_jobs(stages: bool, schema: &str, mapping: &str, brokers: usize, topics: &[&str]) -> Self {
        let cluster =
            Cluster::form_each(1, Settings::default(), |_, node| node.max_level = (!stages).then_some(16)).await;
        let written = cluster.client(0).write_schema(schema).await.expect("a valid schema");
        let passes = Passes::watch(cluster.clients(), written);
        let broker = FakeBroker::start_cluster(brokers).await.expect("a free port");
        topics.iter().for_each(|topic| assert!(broker.create_topic(topic, 3), "{topic}"));
        let producer = producer(&broker).await;
        let home = TempDir::new().expect("there is room");
        std::fs::write(home.path().join("crm.toml"), mapping).expect("writable");
        Self { cluster, broker, producer, home, passes }
    }

    async fn send(&self, record: Record) {
        let _ = self.producer.send(record).await.expect("the broker takes it");
    }

    fn command(&self, args: &[&str], prefix: &str) -> std::process::Command {
        let mut command = binary();
        let source = format!("kafka://{}/{prefix}", self.broker.bootstrap_servers());
        command.arg("connect").args(args).arg(self.home.path().join("crm.toml")).args(["--source", &source]);
        command.args(["--endpoint", &self.cluster.nodes[0].client_address, "--key", KEY]);
        command
    }

    async fn run(&self, args: &[&str], prefix: &str) -> Ran {
        run_command(self.command(args, prefix), 2 * SETTLE_LIMIT).await
    }

    fn connector(&self) -> Child {
        self.spawn(self.command(&["run", "--name", "first"], ""))
    }

    fn spawn(&self, mut command: std::process::Command) -> Child {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(self.home.path().join("log"));
        command.stdin(Stdio::null()).stderr(log.expect("writable"));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    async fn relationships(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for object_type in ["folder", "team", "pass"] {
            found.extend(self.cluster.client(0).read(filter(object_type), fully()).await.expect("it answers").0);
        }
        found
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    /// Waits until the cluster has all that was sent.
    async fn await_stored(&self) {
        eventually("all that was sent is stored", 2 * SETTLE_LIMIT, async || {
            let waited =
                run_at(&self.cluster, 0, &["connect", "wait", "crm", "--time", "now", "--timeout", "15s"]).await;
            if waited.code == Some(0) { Ok(()) } else { Err((waited, self.log())) }
        })
        .await;
    }

    async fn compare(&self, rows: &Rows, when: &str) {
        self.await_stored().await;
        assert_eq!(self.relationships().await, rows.relationships(), "{when}: {}", self.log());
    }
}

async fn producer(broker: &FakeBroker) -> Producer {
    let kafka = krafka::Kafka::builder(broker.bootstrap_servers()).connect().await.expect("it runs");
    kafka.producer().build().await.expect("good settings")
}

/// What the rows should be.
#[derive(Default)]
struct Rows {
    folders: BTreeMap<u32, u32>,
    passes: BTreeSet<u32>,
    last_pass: u32,
}

impl Rows {
    fn relationships(&self) -> BTreeSet<String> {
        let folders = self.folders.iter().map(|(id, parent)| format!("folder:{id}#parent@folder:{parent}"));
        folders.chain(self.passes.iter().map(|id| format!("pass:{id}#holder@user:ada"))).collect()
    }

    /// Changes a row, and says how.
    fn change(&mut self, random: &mut StdRng) -> Record {
        let id = random.random_range(0..40);
        let parent = random.random_range(0..9);
        match random.random_range(0..10) {
            0..5 => {
                self.folders.insert(id, parent);
                Record::new("folders", format!(r#"{{"id":{id},"parent_id":{parent}}}"#)).key(id.to_string())
            }
            5..7 => {
                self.folders.remove(&id);
                Record::tombstone("folders", id.to_string())
            }
            7..9 => self.give(),
            _ => match self.passes.pop_first() {
                Some(id) => Record::tombstone("passes", id.to_string()),
                None => self.give(),
            },
        }
    }

    fn give(&mut self) -> Record {
        self.last_pass += 1;
        let id = self.last_pass;
        self.passes.insert(id);
        Record::new("passes", format!(r#"{{"id":{id},"person":"ada"}}"#)).key(id.to_string())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recorded_events_of_debezium_give_relationships() {
    let topics = ["plain.public.folders", "plain.public.members", "plain.transaction"];
    let bench = Bench::new(&topics).await;
    for line in RECORDED.lines() {
        let message: serde_json::Value = serde_json::from_str(line).expect("a message");
        let text = |name: &str| message[name].as_str().map(str::to_owned);
        let topic = text("topic").expect("it has a topic");
        if !topics.contains(&topic.as_str()) {
            continue;
        }
        let partition = message["partition"].as_i64().and_then(|at| i32::try_from(at).ok()).expect("a partition");
        let record = Record::new(topic, text("value").unwrap_or_default()).partition(partition);
        let record = if message["value"].is_null() { record.without_value() } else { record };
        let record = text("key").map_or(record.clone(), |key| record.key(key));
        bench.send(record.timestamp(message["time"].as_i64().expect("a time"))).await;
    }

    assert!(bench.broker.create_topic("plain.parts.members_2030", 1));
    let checked = bench.run(&["check"], "plain").await;
    assert!(checked.err.contains("partitions of a mapped table: plain.parts.members_2030."), "{checked:?}");
    assert_eq!(checked.code, Some(0), "{checked:?}");
    assert!(checked.out.contains("4: folder:4#parent@folder:1"), "{checked:?}");
    assert!(checked.err.contains("there is no topic plain.public.passes"), "{checked:?}");
    let elsewhere = bench.run(&["run", "--once"], "crm").await;
    assert!(elsewhere.code == Some(2) && elsewhere.err.contains("plain.public.folders"), "{elsewhere:?}");

    let expected = ["folder:4#parent@folder:1", "team:9#member@user:9"].map(str::to_owned);
    for _ in 0..2 {
        let ran = bench.run(&["run", "--once"], "plain").await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert_eq!(bench.relationships().await, BTreeSet::from(expected.clone()), "{ran:?}");
    }
    let verified = bench.run(&["verify"], "plain").await;
    assert!(verified.code == Some(2) && verified.err.contains("--reconcile"), "{verified:?}");
    let waited = run_at(&bench.cluster, 0, &["connect", "wait", "crm", "--lsn", "0/1"]).await;
    assert!(waited.code == Some(2) && waited.err.contains("--time"), "{waited:?}");
}

/// An event of Debezium about a folder or a pass: a row that a snapshot read, or that was changed.
fn event(table: &str, id: u32, marker: &str, position: u64, time: i64) -> Record {
    let op = if marker == "false" { 'c' } else { 'r' };
    let column = if table == "folders" { "parent_id" } else { "person" };
    let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[null,\"{position}\"]"}}"#);
    let value = format!(r#"{{"op":"{op}","after":{{"id":{id},"{column}":7}},"source":{source}}}"#);
    Record::new(format!("crm.public.{table}"), value).key(format!(r#"{{"id":{id}}}"#)).timestamp(time)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_debezium_did_not_find_again_are_gone() {
    let bench = Bench::new(&["crm.public.folders", "crm.public.passes"]).await;
    let time = 1_700_000_000_000;
    for record in [
        event("folders", 1, "false", 100, time),
        event("folders", 2, "false", 104, time),
        event("passes", 1, "false", 108, time + 1),
    ] {
        bench.send(record).await;
    }
    let run = async |args: &[&str]| {
        let ran = bench.run(&[&["run", "--once"], args].concat(), "crm").await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        bench.relationships().await
    };
    let all = ["folder:1#parent@folder:7", "folder:2#parent@folder:7", "pass:1#holder@user:7"].map(str::to_owned);
    assert_eq!(run(&[]).await, BTreeSet::from(all.clone()));
    // Debezium lost its position. Meanwhile, a folder and all passes were deleted.
    for (id, marker) in [(1, "first"), (3, "last")] {
        bench.send(event("folders", id, marker, 200, time + 2)).await;
    }
    let expected = ["folder:1#parent@folder:7", "folder:3#parent@folder:7"].map(str::to_owned);
    assert_eq!(run(&[]).await, BTreeSet::from(expected.clone()));
    assert_eq!(run(&["--reconcile"]).await, BTreeSet::from(expected), "old messages are still there");
}

/// An event of a running Debezium about the row 1 of a table, in the `number`th transaction; 0 is the first snapshot.
fn change(table: &str, op: char, number: u64, processed: i64) -> Record {
    let marker = if op == 'r' { "last" } else { "false" };
    let column = if table == "folders" { "parent_id" } else { "person" };
    let position = 100 + number * 100;
    let committed = 1_700_000_000_000 + number;
    let commit = if number == 0 { "null".to_owned() } else { format!(r#"\"{position}\""#) };
    let sequence = format!(r#""[{commit},\"{position}\"]""#);
    let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":{sequence},"ts_ms":{committed}}}"#);
    let time = jiff::Timestamp::now().as_millisecond() + processed;
    let value = format!(r#"{{"op":"{op}","after":{{"id":1,"{column}":7}},"source":{source},"ts_ms":{time}}}"#);
    Record::new(format!("crm.public.{table}"), value).key(r#"{"id":1}"#).timestamp(time)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_that_debezium_repeats_after_a_snapshot_stays_revoked() {
    // A blocking snapshot follows the revocation. Or the first snapshot came before it, but its topic is read later.
    for (followed, revoked, read) in [(true, "passes", "folders"), (false, "folders", "passes")] {
        let bench = Bench::new(&["crm.public.folders", "crm.public.passes"]).await;
        let run = async || {
            let ran = bench.run(&["run", "--once"], "crm").await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
            bench.relationships().await
        };
        if !followed {
            bench.send(change(read, 'r', 0, -1)).await;
        }
        bench.send(change(revoked, 'c', 1, 0)).await;
        if followed {
            assert_eq!(run().await.len(), 1);
        }
        bench.send(change(revoked, 'd', 2, 1)).await;
        if followed {
            bench.send(change(read, 'r', 3, 2)).await;
        }
        let expected = run().await;
        assert!(expected.len() == 1 && expected.iter().all(|given| given.starts_with(&read[..4])), "{expected:?}");
        bench.send(change(revoked, 'c', 1, 3)).await;
        assert_eq!(run().await, expected, "followed: {followed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relationships_follow_topics_through_crashes() {
    let mut bench = Bench::new(&["folders", "passes"]).await;
    let seed = seed("topics");
    let mut random = StdRng::seed_from_u64(seed);
    let mut rows = Rows::default();
    for _ in 0..300 {
        bench.send(rows.change(&mut random)).await;
    }
    let mut connector = bench.connector();
    bench.compare(&rows, "at first").await;
    bench.send(rows.give()).await;
    let revoked = bench.passes.verify(&format!("pass:{}#holder@user:ada", rows.last_pass)).await;
    assert_eq!(revoked, 0, "what was revoked long ago never holds");

    let until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < until {
        for _ in 0..random.random_range(1..80) {
            bench.send(rows.change(&mut random)).await;
        }
        connector.kill().await.expect("it runs");
        connector = bench.connector();
    }
    bench.compare(&rows, "after crashes").await;

    // More partitions, and the broker is away for a while.
    bench.broker.add_partitions("folders", 5);
    bench.broker.crash(0);
    bench.broker.restart(0);
    bench.producer = producer(&bench.broker).await;
    for id in 100..120 {
        rows.folders.insert(id, 1);
        let record = Record::new("folders", format!(r#"{{"id":{id},"parent_id":1}}"#)).key(id.to_string());
        bench.send(record.partition(i32::try_from(id % 5).expect("small"))).await;
    }
    bench.compare(&rows, "with more partitions").await;
    bench.send(rows.give()).await;
    bench.passes.verify(&format!("pass:{}#holder@user:ada", rows.last_pass)).await;
    stop(&mut connector).await;

    // The broker drops what nobody has read.
    rows.folders = BTreeMap::from([(7, 8)]);
    bench.send(Record::new("folders", "{}").key("1")).await;
    bench.broker.with_state(|state| {
        for partition in &mut state.topics.get_mut("folders").expect("it is there").partitions {
            partition.log.clear();
            partition.log_start_offset = partition.next_offset;
        }
    });
    bench.send(Record::new("folders", r#"{"id":7,"parent_id":8}"#).key("7")).await;
    let lost = bench.run(&["run", "--once"], "").await;
    assert!(lost.code == Some(2) && lost.err.contains("has lost its beginning"), "{lost:?}");
    let confirm = eventually("the query", SETTLE_LIMIT, async || {
        let ran = run_at(&bench.cluster, 0, &["connect", "sources", "confirm", "crm"]).await;
        if ran.code == Some(0) { Ok(()) } else { Err(ran) }
    });
    let (full, ()) = tokio::join!(bench.run(&["run", "--once", "--full"], ""), confirm);
    assert_eq!(full.code, Some(0), "{full:?}");
    assert_eq!(bench.relationships().await, rows.relationships(), "{full:?}");
}
