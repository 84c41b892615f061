//! Tests that a ban is never lost on its way from Kafka: not to a grant that overtakes it, and not to a reload that does not
//! find it. `tests/connectors/kafka_cluster.py` does the same with three real brokers, and with an unclean election.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use krafka::Record;
use krafka::testing::{ApiKey, Control};
use serde_json::{Value, json};

use super::super::stop;
use super::{Bench, producer};
use crate::harness::wire::authzed::{WatchRequest, ZedToken};
use crate::harness::wire::cluster::{ReadSourceRowsRequest, SourceRow};
use crate::harness::{SETTLE_LIMIT, eventually, filter, fully, relationship_text, run_at, run_command};

const SCHEMA: &str = "
definition user {}
definition doc {
    relation viewer: user
    relation banned: user
    permission view = viewer - banned
}
";

/// In the order of the alphabet, the grants come first.
const MAPPING: &str = r#"
source = "crm"
[tables.grants]
relationships = ["doc:plan#viewer@user:{who}"]
[tables.vetoes]
relationships = ["doc:plan#banned@user:{who}"]
"#;

fn row(topic: &str, who: &str) -> Record {
    let row = format!(r#"{{"who":"{who}"}}"#);
    Record::new(topic, row.clone()).key(row)
}

impl Bench {
    /// Sends enough grants that a few missing rows need no confirmation.
    async fn with_grants(mapping: &str, brokers: usize, topics: &[&str]) -> Self {
        let bench = Self::with(SCHEMA, mapping, brokers, topics).await;
        join_all((0..40).map(|at| bench.send(row(topics[0], &format!("u{at}"))))).await;
        bench
    }

    async fn users(&self, relation: &str) -> Vec<String> {
        let all = self.cluster.client(0).read(filter("doc"), fully()).await.expect("it answers").0;
        let prefix = format!("doc:plan#{relation}@user:");
        let users: BTreeSet<String> = all.iter().filter_map(|it| Some(it.strip_prefix(&prefix)?.to_owned())).collect();
        Vec::from_iter(users)
    }

    /// Waits until the list of sources has all of `texts`, and returns the banned users.
    async fn bans_at(&self, texts: &[&str]) -> Vec<String> {
        eventually(texts[0], 2 * SETTLE_LIMIT, async || {
            let ran = run_at(&self.cluster, 0, &["connect", "sources", "list"]).await;
            if texts.iter().all(|text| ran.out.contains(text) || ran.err.contains(text)) {
                return Ok(());
            }
            Err((ran, std::fs::read_to_string(self.home.path().join("log"))))
        })
        .await;
        self.users("banned").await
    }

    async fn await_viewer(&self, who: &str, is_viewer: bool) {
        eventually(who, 2 * SETTLE_LIMIT, async || {
            let found = self.users("viewer").await.iter().any(|viewer| viewer == who);
            if found == is_viewer { Ok(()) } else { Err(std::fs::read_to_string(self.home.path().join("log"))) }
        })
        .await;
    }

    async fn await_log(&self, text: &str) {
        eventually(text, 2 * SETTLE_LIMIT, async || {
            let log = self.log();
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await;
    }

    /// Checks that `who` is still banned, unless this machine was so slow that the wait for late rows may have ended.
    async fn assert_ban_waits(&self, who: &str, since: Instant) {
        let is_banned = self.users("banned").await.iter().any(|banned| banned == who);
        assert!(is_banned || since.elapsed() > Duration::from_secs(8), "the ban of {who} was lifted at once");
    }

    pub(super) async fn confirm(&self) {
        let ran = run_at(&self.cluster, 0, &["connect", "sources", "confirm", "crm"]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    /// Drops all messages of a topic, as retention does.
    pub(super) fn expire(&self, topic: &str) {
        self.broker.with_state(|state| {
            for partition in &mut state.topics.get_mut(topic).expect("it is there").partitions {
                partition.log.clear();
                partition.log_start_offset = partition.next_offset;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bans_of_a_deleted_topic_wait_for_a_confirmation_of_that_loss() {
    let mut bench = Bench::with_grants(MAPPING, 1, &["grants", "vetoes"]).await;
    join_all(["bob", "eve"].map(|who| bench.send(row("vetoes", who)))).await;
    let mut connector = bench.connector();
    assert_eq!(bench.bans_at(&["following"]).await, ["bob", "eve"]);

    assert!(bench.broker.delete_topic("vetoes"));
    assert_eq!(
        bench.bans_at(&["topic vetoes was deleted", "2 rows that were not seen", "in trouble"]).await,
        ["bob", "eve"]
    );
    bench.send(Record::tombstone("grants", r#"{"who":"u0"}"#)).await;
    bench.await_viewer("u0", false).await;

    // The topic is back, and so far only Eve's row is.
    stop(&mut connector).await;
    assert!(bench.broker.create_topic("vetoes", 1));
    bench.producer = producer(&bench.broker).await;
    bench.send(row("vetoes", "eve")).await;
    connector = bench.connector();
    assert_eq!(bench.bans_at(&["1 rows that were not seen"]).await, ["bob", "eve"]);
    bench.confirm().await;
    assert_eq!(bench.bans_at(&["following"]).await, ["eve"]);

    // Another loss, which ends without a confirmation when the row comes again.
    stop(&mut connector).await;
    assert!(bench.broker.delete_topic("vetoes") && bench.broker.create_topic("vetoes", 1));
    connector = bench.connector();
    assert_eq!(bench.bans_at(&["1 rows that were not seen"]).await, ["eve"]);
    bench.producer = producer(&bench.broker).await;
    bench.send(row("vetoes", "eve")).await;
    assert_eq!(bench.bans_at(&["following"]).await, ["eve"]);
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiet_topics_and_missing_bans_are_current_and_missing_grants_are_silence() {
    let bench = Bench::with_grants(MAPPING, 1, &["grants", "vetoes"]).await;
    bench.send(row("vetoes", "bob")).await;
    let _connector = bench.spawn(bench.command(&["run", "--max-silence=5s"], ""));
    let listed = async || run_at(&bench.cluster, 0, &["connect", "sources", "list", "--json"]).await.json();
    let is_current_again = async |when: &str| {
        let before = listed().await["unavailable_at"].clone();
        eventually(when, 2 * SETTLE_LIMIT, async || {
            let now = listed().await;
            if now["unavailable_at"] != before && now["unavailable"] == false {
                Ok(())
            } else {
                Err((now, bench.log()))
            }
        })
        .await;
    };
    bench.bans_at(&["following"]).await;
    is_current_again("the topics are quiet").await;
    assert!(bench.broker.delete_topic("vetoes"));
    bench.bans_at(&["1 rows that were not seen"]).await;
    is_current_again("only a ban is missing").await;

    assert!(bench.broker.delete_topic("grants") && bench.broker.create_topic("grants", 1));
    assert_eq!(bench.bans_at(&["A revocation is pending", "exceeded its maximum silence"]).await, ["bob"]);
    let refused = bench.cluster.client(0).check("doc:plan#view@user:u1", fully()).await.unwrap_err();
    assert!(refused.message().contains("the source crm"), "{refused}");
    bench.confirm().await;
    is_current_again("the removal is confirmed").await;
    assert!(bench.users("viewer").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_that_deletes_unseen_bans_is_caught() {
    let bench = Bench::with_grants(MAPPING, 1, &["grants", "vetoes"]).await;
    bench.send(row("vetoes", "bob")).await;
    assert_eq!(bench.run(&["run", "--once"], "").await.code, Some(0));
    assert_eq!(bench.users("banned").await, ["bob"]);
    assert!(bench.broker.delete_topic("vetoes"));
    bench.send(row("grants", "ann")).await;
    let mut command = bench.command(&["run"], "");
    command.env("QUORATE_MUTANT", "unseen-bans-are-deleted");
    let mut connector = bench.spawn(command);
    bench.await_viewer("ann", true).await;
    assert!(bench.bans_at(&["following"]).await.is_empty(), "nobody noticed");
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_outlasts_the_topic_in_which_it_looks_up_its_user() {
    let mapping = MAPPING.replace("banned@user:{who}", "banned@user:{who -> users.login}");
    let bench = Bench::with_grants(&mapping, 1, &["grants", "vetoes", "users"]).await;
    bench.send(Record::new("users", r#"{"id":"7","login":"bob"}"#).key(r#"{"id":"7"}"#)).await;
    bench.send(row("vetoes", "7")).await;
    let mut connector = bench.connector();
    assert_eq!(bench.bans_at(&["following"]).await, ["bob"]);
    assert!(bench.broker.delete_topic("users"));
    assert_eq!(bench.bans_at(&["topic users was deleted"]).await, ["bob"]);
    bench.confirm().await;
    assert!(bench.bans_at(&["following"]).await.is_empty());
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_excuses_one_expiry_and_lifts_no_ban() {
    let mapping = MAPPING.replace("banned@user:{who}\"", "banned@user:{who}\", \"doc:appeal#viewer@user:{who}\"");
    let bench = Bench::with_grants(&mapping, 1, &["grants", "vetoes"]).await;
    bench.send(row("vetoes", "bob")).await;
    assert_eq!(bench.run(&["run", "--once"], "").await.code, Some(0));
    bench.send(row("vetoes", "unread")).await;
    bench.expire("vetoes");
    bench.expire("grants");
    join_all((1..40).map(|at| bench.send(row("grants", &format!("u{at}"))))).await;
    let mut connector = bench.spawn(bench.command(&["run", "--full"], ""));
    assert_eq!(bench.bans_at(&["has lost its beginning: 1 rows", "A revocation is pending for 1 "]).await, ["bob"]);
    assert!(!bench.users("viewer").await.contains(&"u0".to_owned()), "a missing grant does not wait with the ban");
    bench.confirm().await;
    assert!(bench.bans_at(&["following"]).await.is_empty());

    bench.broker.with_state(|state| {
        let partition = &mut state.topics.get_mut("vetoes").expect("it is there").partitions[0];
        partition.next_offset += 1;
        partition.log_start_offset = partition.next_offset;
    });
    bench.bans_at(&["start once with --full"]).await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permanent_full_outlasts_the_expiry_of_messages_that_were_read() {
    let mapping = format!("{MAPPING}[tables.notes]\nrelationships = [\"doc:note#viewer@user:{{who}}\"]");
    let bench = Bench::with_grants(&mapping, 1, &["grants", "vetoes", "notes"]).await;
    let mut connector = bench.spawn(bench.command(&["run", "--full"], ""));
    bench.bans_at(&["following"]).await;
    bench.send(row("vetoes", "bob")).await;
    bench.send(row("grants", "ann")).await;
    bench.await_viewer("ann", true).await;
    bench.expire("vetoes");
    // Causes a reload.
    assert!(bench.broker.delete_topic("notes"));
    assert_eq!(bench.bans_at(&["has lost its beginning: 1 rows"]).await, ["bob"]);
    bench.send(Record::tombstone("grants", r#"{"who":"ann"}"#)).await;
    bench.await_viewer("ann", false).await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_snapshot_that_has_read_a_table_to_its_end_lifts_its_bans() {
    let bench = Bench::with(SCHEMA, MAPPING, 1, &["crm.public.grants", "crm.public.vetoes"]).await;
    let read = async |table: &str, who: &str, marker: &str, position: i64| {
        let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[null,\"{position}\"]"}}"#);
        let value = format!(r#"{{"op":"r","after":{{"who":"{who}"}},"source":{source}}}"#);
        let record = Record::new(format!("crm.public.{table}"), value).key(format!(r#"{{"who":"{who}"}}"#));
        let time = 1_700_000_000_000 + position * 1_000 + i64::from(table == "grants");
        bench.send(record.partition(i32::from(who == "joe")).timestamp(time)).await;
    };
    let snapshot = async |position: i64, bans: &[(&str, &str)], viewer: &str| {
        for (who, marker) in bans {
            read("vetoes", who, marker, position).await;
        }
        read("grants", viewer, "last", position).await;
        bench.await_viewer(viewer, true).await;
    };
    let last = "last_in_data_collection";
    let mut connector = bench.spawn(bench.command(&["run"], "crm"));
    bench.bans_at(&["following"]).await;
    snapshot(100, &[("bob", "first"), ("ida", "true"), ("joe", "true"), ("eve", last)], "ann").await;
    let since = Instant::now();
    snapshot(200, &[("bob", "first"), ("eve", last)], "tom").await;
    bench.await_viewer("ann", false).await;
    // Joe's partition is late, and the connector restarts meanwhile.
    stop(&mut connector).await;
    bench.assert_ban_waits("joe", since).await;
    connector = bench.spawn(bench.command(&["run"], "crm"));
    read("vetoes", "joe", "true", 200).await;
    bench.await_stored().await;
    assert_eq!(bench.users("banned").await, ["bob", "eve", "joe"]);
    snapshot(300, &[], "ann").await;
    assert_eq!(bench.bans_at(&["has no row of Debezium's last snapshot"]).await, ["bob", "eve", "joe"]);
    stop(&mut connector).await;
    read("vetoes", "bob", "first", 400).await;
    connector = bench.spawn(bench.command(&["run"], "crm"));
    assert_eq!(bench.bans_at(&["has an unfinished snapshot: 2 rows"]).await, ["bob", "eve", "joe"]);
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_holds_a_relation_that_has_become_a_ban_and_a_confirmation_changes_no_other_row() {
    let mapping = format!(
        r#"{MAPPING}
        [tables.others]
        relationships = ["doc:other#viewer@user:{{viewer}}", "doc:other#banned@user:{{ban}}"]
        [tables.guests]
        relationships = ["doc:other#viewer@user:{{who -> users.login}}"]"#
    );
    let topics = ["crm.public.grants", "crm.public.vetoes", "crm.public.others", "crm.public.guests"];
    let bench = Bench::with(&SCHEMA.replace(" - banned", ""), &mapping, 1, &topics).await;
    bench.send(row(topics[1], "bob").timestamp(1_700_000_000_000)).await;
    let mut connector = bench.spawn(bench.command(&["run"], "crm"));
    assert_eq!(bench.bans_at(&["following"]).await, ["bob"]);
    bench.cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
    let value =
        r#"{"op":"r","after":{"who":"bob"},"source":{"snapshot":"last","lsn":100,"sequence":"[null,\"100\"]"}}"#;
    bench.send(Record::new(topics[0], value).key(r#"{"who":"bob"}"#)).await;
    assert_eq!(bench.bans_at(&["has no row of Debezium's last snapshot"]).await, ["bob"]);

    // A row that fails in part, an unreadable one, and one that waits.
    bench.send(Record::new(topics[2], r#"{"viewer":"a@b","ban":"eve"}"#).key("1")).await;
    bench.send(Record::new(topics[2], "{").key("2")).await;
    bench.send(row(topics[3], "7")).await;
    bench.send(row(topics[0], "ann")).await;
    bench.await_viewer("ann", true).await;
    let other_rows = async || -> Vec<SourceRow> {
        let request = ReadSourceRowsRequest { source: "crm".to_owned(), ..Default::default() };
        let read = bench.cluster.client(0).clone().connectors.read_source_rows(request).await.expect("it answers");
        read.into_inner().rows.into_iter().filter(|row| row.table != "public.vetoes").collect()
    };
    let before = other_rows().await;
    assert_eq!(before.iter().filter(|row| !row.reason.is_empty()).count(), 3, "{before:?}");
    bench.expire(topics[0]);
    bench.confirm().await;
    bench.await_stored().await;
    assert!(bench.users("banned").await.is_empty());
    assert_eq!(other_rows().await, before);
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_right_after_a_snapshot_waits_for_late_bans() {
    let bench = Bench::with(SCHEMA, MAPPING, 1, &["crm.public.grants", "crm.public.vetoes"]).await;
    join_all((0..40).map(|at| bench.send(row("crm.public.grants", &format!("u{at}"))))).await;
    bench.send(row("crm.public.vetoes", "joe").timestamp(1_700_000_000_000)).await;
    assert_eq!(bench.run(&["run", "--once"], "crm").await.code, Some(0));
    // A timestamp from the future keeps the snapshot recent on a slow machine.
    let value = r#"{"op":"r","after":{"who":"eve"},"source":{"snapshot":"last_in_data_collection","lsn":100}}"#;
    bench.send(Record::new("crm.public.vetoes", value).key(r#"{"who":"eve"}"#).timestamp(4_000_000_000_000)).await;
    let since = Instant::now();
    let mut connector = bench.spawn(bench.command(&["run", "--reconcile"], "crm"));
    bench.await_log("following changes").await;
    bench.send(row("crm.public.grants", "ann")).await;
    bench.await_viewer("ann", true).await;
    stop(&mut connector).await;
    bench.assert_ban_waits("joe", since).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_grant_overtakes_its_ban_in_the_first_load_or_from_a_slower_broker() {
    const PAIRS: usize = 40;
    let bench = Bench::with(SCHEMA, MAPPING, 2, &["grants", "vetoes"]).await;
    for partition in 0..3 {
        assert!(bench.broker.set_leader("vetoes", partition, 0) && bench.broker.set_leader("grants", partition, 1));
    }
    let is_slow = |node| if node == 1 { Control::Delay(Duration::from_millis(60)) } else { Control::Pass };
    for api in [ApiKey::Fetch, ApiKey::ListOffsets] {
        bench.broker.on(api, move |request| is_slow(request.node_id));
    }
    let since = bench.cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
    let pair = async |at: usize| {
        bench.send(row("vetoes", &format!("u{at}"))).await;
        bench.send(row("grants", &format!("u{at}"))).await;
    };
    pair(0).await;
    let mut connector = bench.connector();
    bench.bans_at(&["following"]).await;
    for at in 1..PAIRS {
        pair(at).await;
        // Spreads the pairs over many fetches.
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    bench.await_viewer(&format!("u{}", PAIRS - 1), true).await;

    let request = WatchRequest { optional_start_cursor: Some(since), ..Default::default() };
    let mut states = bench.cluster.client(0).clone().watches.watch(request).await.expect("it answers").into_inner();
    let mut stored = BTreeSet::new();
    while stored.len() < 2 * PAIRS {
        let state = tokio::time::timeout(SETTLE_LIMIT, states.message()).await.expect("all pairs are stored");
        let updates = state.expect("the node runs").expect("the watch goes on").updates;
        stored.extend(updates.iter().filter_map(|update| update.relationship.as_ref()).map(relationship_text));
        let early = stored.iter().find(|it| !stored.contains(&it.replace("#viewer", "#banned")));
        assert_eq!(early, None, "this grant is ahead of its ban");
    }
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_holds_no_grant_of_a_table_that_also_has_bans() {
    const TOPIC: &str = "crm.public.acl";
    let mapping = r#"
        source = "crm"
        [tables.acl]
        relationships = [
            { relationship = "doc:plan#viewer@user:{who}", when = "kind == 'grant'" },
            { relationship = "doc:plan#banned@user:{who}", when = "kind == 'ban'" },
        ]"#;
    let bench = Bench::with(SCHEMA, mapping, 1, &[]).await;
    // With one partition, the connector does not wait for late rows.
    assert!(bench.broker.create_topic(TOPIC, 1));
    let snapshot = async |position: i64, first_user: u32| {
        for at in first_user..=30 {
            let (kind, marker) = if at == 30 { ("ban", "last") } else { ("grant", "true") };
            let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[null,\"{position}\"]"}}"#);
            let value = format!(r#"{{"op":"r","after":{{"who":"u{at}","kind":"{kind}"}},"source":{source}}}"#);
            let record = Record::new(TOPIC, value).key(format!(r#"{{"who":"u{at}"}}"#));
            bench.send(record.timestamp(1_700_000_000_000 + position * 1_000)).await;
        }
    };
    snapshot(100, 0).await;
    assert_eq!(bench.run(&["run", "--once"], "crm").await.code, Some(0));
    bench.send(Record::tombstone(TOPIC, r#"{"who":"u0"}"#)).await;
    bench.expire(TOPIC);
    let mut connector = bench.spawn(bench.command(&["run", "--full"], "crm"));
    assert_eq!(bench.bans_at(&["has lost its beginning: 1 rows"]).await, ["u30"]);
    stop(&mut connector).await;
    assert_eq!(bench.users("viewer").await.len(), 30, "too many grants are unseen to remove them at once");

    connector = bench.spawn(bench.command(&["run"], "crm"));
    snapshot(200, 1).await;
    bench.await_viewer("u0", false).await;
    assert_eq!(bench.bans_at(&["following"]).await, ["u30"]);
    assert_eq!(bench.users("viewer").await.len(), 29);
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_that_stops_at_an_oversized_row_stores_a_new_ban() {
    let schema = format!("use attributes\n{SCHEMA}definition photo {{ attribute labels: set<string> }}");
    let templates: Vec<String> = (0..11).map(|at| format!("photo:{{id}}_{at}#labels@string:{{labels}}")).collect();
    let mapping = format!("{MAPPING}[tables.photos]\nrelationships = {templates:?}");
    let bench = Bench::with(&schema, &mapping, 1, &["grants", "vetoes", "photos"]).await;
    bench.send(row("grants", "eve")).await;
    assert_eq!(bench.run(&["run", "--once"], "").await.code, Some(0));

    let labels: Vec<String> = (0..100).map(|at| format!("l{at}")).collect();
    bench.send(Record::new("photos", format!(r#"{{"id":1,"labels":{labels:?}}}"#)).key("1")).await;
    bench.send(row("vetoes", "eve")).await;
    let mut connector = bench.spawn(bench.command(&["run", "--reconcile"], ""));
    bench.await_log("gives more than").await;
    assert_eq!(bench.users("banned").await, ["eve"], "{}", bench.log());
    connector.kill().await.expect("a child");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_that_stops_at_a_missing_column_revokes_for_a_change_that_also_grants() {
    let bench = Bench::with_notes(true).await;
    let update = async |topic: &str, id: u32, column: &str, who: &str| {
        let value = format!(r#"{{"op":"u","after":{{"id":{id},"{column}":"{who}"}},"source":{{}}}}"#);
        bench.send(Record::new(topic, value).key(format!(r#"{{"id":{id}}}"#)).partition(0)).await;
    };
    update("grants", 1, "who", "ann").await;
    update("notes", 1, "who", "tom").await;
    assert_eq!(bench.run(&["run", "--once"], "").await.code, Some(0));
    assert_eq!(bench.users("viewer").await, ["ann"]);

    update("grants", 1, "who", "bob").await;
    update("notes", 2, "renamed", "joe").await;
    let mut connector = bench.spawn(bench.command(&["run", "--reconcile"], ""));
    bench.await_log("Correct the mapping or the table").await;
    assert!(bench.users("viewer").await.is_empty(), "Ann has lost her grant, and Bob's waits: {}", bench.log());
    connector.kill().await.expect("a child");
}

fn keyed(topic: &str, id: u32, who: &str) -> Record {
    Record::new(topic, format!(r#"{{"who":"{who}"}}"#)).key(id.to_string()).partition(0)
}

/// An event of Debezium at a position of the database's log.
fn inserted(topic: &str, who: &str, position: u32) -> Record {
    let value = format!(r#"{{"op":"c","after":{{"who":"{who}"}},"source":{{"lsn":{position}}}}}"#);
    Record::new(topic, value).key(format!(r#"{{"who":"{who}"}}"#)).partition(0)
}

impl Bench {
    async fn with_notes(stages: bool) -> Self {
        let mapping = format!("{MAPPING}[tables.notes]\nrelationships = [\"doc:note#viewer@user:{{who}}\"]");
        Self::with_jobs(stages, SCHEMA, &mapping, 1, &["grants", "vetoes", "notes"]).await
    }

    async fn run_once(&self, flags: &[&str]) {
        let ran = self.run(&[&["run", "--once"], flags].concat(), "").await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    /// Reloads once, and returns its revisions.
    async fn revisions_of_reload(&self, exit_code: i32) -> Vec<String> {
        let since = self.cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
        let ran = self.run(&["run", "--once", "--reconcile"], "").await;
        assert_eq!(ran.code, Some(exit_code), "{ran:?}");
        self.revisions_after(since).await
    }

    /// The users that each revision changes, up to the revision with the user `last`.
    async fn revisions_after(&self, since: ZedToken) -> Vec<String> {
        let request = WatchRequest { optional_start_cursor: Some(since), ..Default::default() };
        let mut states = self.cluster.client(0).clone().watches.watch(request).await.expect("it answers").into_inner();
        let mut revisions: Vec<String> = Vec::new();
        while !revisions.iter().any(|users| users.contains("last")) {
            let state = tokio::time::timeout(SETTLE_LIMIT, states.message()).await.expect("all is stored");
            let updates = state.expect("the node runs").expect("the watch goes on").updates;
            let users: BTreeSet<String> = updates
                .into_iter()
                .filter_map(|update| Some(update.relationship?.subject?.object?.object_id))
                .collect();
            revisions.push(Vec::from_iter(users).join(" "));
        }
        revisions.retain(|users| !users.is_empty());
        revisions
    }

    async fn send_notes(&self, ids: std::ops::Range<u32>, who: &str) {
        join_all(ids.map(|id| self.send(keyed("notes", id, who)))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_stores_denials_after_each_table_but_keeps_a_grant_that_gets_a_new_key() {
    let bench = Bench::with_notes(true).await;
    bench.send(keyed("grants", 1, "bob")).await;
    bench.send(keyed("notes", 1, "tom")).await;
    bench.run_once(&[]).await;
    bench.send(row("vetoes", "eve")).await;
    bench.send(Record::tombstone("grants", "1").partition(0)).await;
    bench.send(Record::tombstone("notes", "1").partition(0)).await;
    bench.send(keyed("notes", 2, "tom")).await;
    bench.send(keyed("notes", 3, "last")).await;
    bench.send(keyed("grants", 2, "carl")).await;
    assert_eq!(bench.revisions_of_reload(0).await, ["eve", "bob", "carl last"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_failed_rows_hold_up_neither_revocations_nor_their_own_correction() {
    let bench = Bench::with_notes(true).await;
    bench.send(keyed("grants", 1, "ann")).await;
    bench.send(keyed("grants", 2, "tom")).await;
    bench.send_notes(0..10_000, "not valid").await;
    bench.send_notes(10_000..10_001, "joe").await;
    bench.run_once(&[]).await;

    bench.send(keyed("grants", 1, "bob")).await;
    bench.send(Record::tombstone("grants", "2").partition(0)).await;
    bench.send(keyed("grants", 3, "tom")).await;
    bench.send_notes(10_000..10_001, "not valid").await;
    let mut connector = bench.spawn(bench.command(&["run", "--reconcile"], ""));
    bench.await_log("rows have failed").await;
    stop(&mut connector).await;
    assert_eq!(bench.users("viewer").await, ["tom"], "Bob's grant waits for the end of the reload");

    bench.send_notes(0..2, "joe").await;
    bench.send_notes(10_001..10_002, "not valid").await;
    bench.run_once(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_tombstone_with_another_encoding_of_the_key_lifts_no_ban() {
    let bench = Bench::with_notes(true).await;
    bench.send(inserted("vetoes", "bob", 100)).await;
    bench.run_once(&[]).await;
    // After the ban in the order of reading, as from another partition.
    bench.send(Record::tombstone("vetoes", r#"{"who": "bob"}"#).partition(0).timestamp(1_700_000_000_000)).await;
    for _ in 0..2 {
        bench.run_once(&["--reconcile"]).await;
        assert_eq!(bench.users("banned").await, ["bob"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_jobs_a_reload_that_stops_moves_no_ban_ahead_of_a_revocation() {
    let bench = Bench::with_notes(false).await;
    bench.send(keyed("vetoes", 1, "bob")).await;
    bench.send(keyed("grants", 1, "bob")).await;
    bench.run_once(&[]).await;
    bench.send(keyed("grants", 1, "last")).await;
    bench.send(keyed("vetoes", 1, "eve")).await;
    bench.send(Record::new("notes", r#"{"op":"u","after":{"renamed":"joe"},"source":{}}"#).key("1")).await;
    assert_eq!(bench.revisions_of_reload(2).await, ["bob eve last"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_fails_during_a_hold_even_if_the_held_row_has_followed_its_join() {
    let mapping = MAPPING.replace("banned@user:{who}", "banned@user:{who -> users.who}");
    let bench = Bench::with(SCHEMA, &mapping, 1, &["grants", "vetoes", "users"]).await;
    bench.send(keyed("users", 7, "bob")).await;
    bench.send(row("vetoes", "7")).await;
    bench.run_once(&[]).await;
    bench.expire("vetoes");
    bench.send(keyed("users", 7, "rob")).await;
    bench.send(keyed("users", 8, "eve")).await;
    bench.send(row("vetoes", "8")).await;
    let mut connector = bench.spawn(bench.command(&["run", "--reconcile", "--full"], ""));
    assert_eq!(bench.bans_at(&["1 rows that were not seen"]).await, ["eve", "rob"]);
    eventually("wait asks for the confirmation", SETTLE_LIMIT, async || {
        let ran = run_at(&bench.cluster, 0, &["connect", "wait", "crm", "--time", "now", "--timeout", "2s"]).await;
        assert_ne!(ran.code, Some(0), "{ran:?}");
        if ran.err.contains("keep their relationships") { Ok(()) } else { Err(ran) }
    })
    .await;
    bench.confirm().await;
    bench.await_stored().await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_of_transactions_that_appears_later_is_read() {
    let bench = Bench::with(SCHEMA, MAPPING, 1, &["crm.public.grants", "crm.public.vetoes"]).await;
    let mut connector = bench.spawn(bench.command(&["run"], "crm"));
    bench.bans_at(&["following"]).await;
    assert!(bench.broker.create_topic("crm.transaction", 1));
    bench.await_log("topic crm.transaction was created").await;
    bench.send(inserted("crm.public.grants", "ann", 100)).await;
    bench.await_viewer("ann", true).await;
    assert_eq!(bench.log().matches("reading all rows").count(), 1, "that needs no reload");
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_or_a_snapshot_in_several_batches_is_published_whole() {
    const TOPICS: [&str; 3] = ["crm.public.grants", "crm.public.vetoes", "crm.transaction"];
    const BANS: u32 = 8;
    let bench = Bench::with(SCHEMA, MAPPING, 1, &[]).await;
    assert!(TOPICS.iter().all(|topic| bench.broker.create_topic(topic, 1)));
    let mut sent = 0;
    // Only the events of a snapshot have no transaction.
    let mut send = async |topic: &str, id: u32, who: Option<&str>, snapshot: &str, transaction: u32| {
        sent += 1;
        let (op, row) =
            who.map_or(("d", Value::Null), |who| (if snapshot == "false" { "c" } else { "r" }, json!({ "who": who })));
        let (lsn, named) = if snapshot == "false" {
            (sent, json!({ "id": format!("{transaction}:{sent}") }))
        } else {
            (1_000, Value::Null)
        };
        let value =
            json!({ "op": op, "after": row, "source": { "lsn": lsn, "snapshot": snapshot }, "transaction": named });
        bench
            .send(
                Record::new(topic, value.to_string())
                    .key(json!({ "id": id }).to_string())
                    .timestamp(1_700_000_000_000 + sent),
            )
            .await;
    };
    let revisions = async || {
        let since = bench.cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
        let mut command = bench.command(&["run", "--once"], "crm");
        command.env("QUORATE_JOB_ENTRY_CHANGES", "3");
        let ran = run_command(command, 2 * SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        bench.revisions_after(since).await
    };
    let banned: Vec<String> = (0..BANS).map(|at| format!("u{at}")).collect();
    send(TOPICS[0], 1, Some("last1"), "false", 1).await;
    for (id, who) in (0..).zip(&banned) {
        send(TOPICS[1], id, Some(who), "false", 1).await;
    }
    assert!(revisions().await.last().is_some_and(|users| users.starts_with("last1")));

    // All bans get new keys.
    for id in 0..BANS {
        send(TOPICS[1], id, None, "false", 2).await;
    }
    for (id, who) in (BANS..).zip(&banned) {
        send(TOPICS[1], id, Some(who), "false", 2).await;
    }
    send(TOPICS[0], 2, Some("last2"), "false", 2).await;
    assert_eq!(revisions().await, ["last2"]);

    // The snapshot has lifted the bans before it shows that a grant is gone.
    for (id, who) in (BANS..).zip(&banned[..6]) {
        send(TOPICS[1], id, Some(who), if who == "u5" { "last_in_data_collection" } else { "true" }, 0).await;
    }
    for id in 3..9 {
        send(TOPICS[0], id, Some("last3"), if id == 8 { "last" } else { "true" }, 0).await;
    }
    assert!(revisions().await.last().is_some_and(|users| users.ends_with("last3 u6 u7")));
    assert_eq!(bench.users("viewer").await, ["last3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joined_row_stores_its_bans_again_only_for_another_login_also_after_a_restart() {
    let mapping = MAPPING.replace("banned@user:{who}", "banned@user:{who -> users.login}");
    let bench = Bench::with(SCHEMA, &mapping, 1, &["grants", "vetoes", "users"]).await;
    bench.send(row("vetoes", "7")).await;
    let ban_after = async |login: &str, visits: u32| {
        bench.send(Record::new("users", json!({ "login": login, "visits": visits }).to_string()).key("7")).await;
        bench.run_once(&[]).await;
        let request =
            ReadSourceRowsRequest { source: "crm".to_owned(), table: "public.vetoes".to_owned(), ..Default::default() };
        bench
            .cluster
            .client(0)
            .clone()
            .connectors
            .read_source_rows(request)
            .await
            .expect("it answers")
            .into_inner()
            .rows
    };
    let first = ban_after("bob", 1).await;
    assert_eq!(ban_after("bob", 2).await, first);
    assert_ne!(ban_after("rob", 2).await, first);
    assert_eq!(bench.users("banned").await, ["rob"]);
}
