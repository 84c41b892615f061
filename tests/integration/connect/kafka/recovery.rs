//! Tests the recovery of a Kafka source (the topics that a connector reads) that makes no progress, or whose database
//! moves to a new server. Each test follows the advice of `sources list`, and sees a revocation arrive. The parent
//! module tests an unreachable broker and lost messages.

use futures::future::join_all;
use krafka::Record;

use super::super::stop;
use super::{Bench, producer};
use crate::harness::{SETTLE_LIMIT, eventually, run_at, run_command};

/// An event about the pass `id` of `person`, at a position in the log of PostgreSQL or MariaDB, in the second `second`.
fn event(is_binlog: bool, op: char, id: u32, person: &str, position: u64, second: i64) -> Record {
    let place = if is_binlog {
        format!(r#""file":"bin.000001","pos":{position},"server_id":1,"gtid":"0-1-{position}""#)
    } else {
        format!(r#""lsn":{position},"sequence":"[\"{}\",\"{position}\"]""#, position - 8)
    };
    let time = 1_700_000_000_000 + second * 1_000;
    let source = format!(r#"{{"snapshot":"false",{place},"ts_ms":{time}}}"#);
    let value = format!(r#"{{"op":"{op}","after":{{"id":{id},"person":{person}}},"source":{source}}}"#);
    let record = Record::new("crm.public.passes", value).timestamp(time);
    if op == 't' { record } else { record.key(format!(r#"{{"id":{id}}}"#)) }
}

/// The holders of passes after a move in which Tom and Ann lose theirs, and Eve gets one.
async fn holders_after_a_move(is_binlog: bool, mutant: &str) -> Vec<String> {
    let bench = Bench::new(&["crm.public.passes"]).await;
    let run = async |args: &[&str]| {
        let mut command = bench.command(&[&["run", "--once"], args].concat(), "crm");
        if !mutant.is_empty() {
            command.env("QUORATE_MUTANT", mutant);
        }
        let ran = run_command(command, 2 * SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    };
    let send = async |op, id, person, position, second| {
        bench.send(event(is_binlog, op, id, person, position, second)).await;
    };
    send('t', 0, "null", 8_000, 1).await;
    send('c', 1, "\"tom\"", 9_000, 2).await;
    send('c', 2, "\"ann\"", 9_100, 3).await;
    run(&[]).await;
    assert_eq!(bench.relationships().await.len(), 2);
    send('u', 1, "null", 200, 10).await;
    send('c', 3, "\"bob\"", 300, 11).await;
    send('u', 3, "\"eve\"", 400, 12).await;
    // Debezium repeats an event of the new server.
    run(&[]).await;
    send('c', 3, "\"bob\"", 300, 11).await;
    run(&[]).await;
    let followed = bench.relationships().await;
    if mutant.is_empty() {
        assert_eq!(Vec::from_iter(followed), ["pass:2#holder@user:ann", "pass:3#holder@user:eve"]);
    }
    // The topic still has the high positions of the old server.
    send('u', 3, "\"eve\"", 400, 12).await;
    run(&["--reconcile"]).await;
    send('u', 2, "null", 500, 13).await;
    run(&[]).await;
    Vec::from_iter(bench.relationships().await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_on_a_new_server_arrive() {
    for is_binlog in [false, true] {
        assert_eq!(holders_after_a_move(is_binlog, "").await, ["pass:3#holder@user:eve"], "binlog: {is_binlog}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_that_trusts_positions_after_a_move_is_caught() {
    let holders = holders_after_a_move(false, "positions-outlast-a-move").await;
    assert!(holders.iter().any(|holder| holder.ends_with(":ann")), "nobody noticed: {holders:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_on_a_server_with_an_earlier_clock_is_reported_unlike_a_repeated_one() {
    for is_binlog in [false, true] {
        let bench = Bench::new(&["crm.public.passes"]).await;
        let is_reported = async |events: &[(char, u64, i64)], flags: &[&str]| {
            for (op, position, second) in events {
                bench.send(event(is_binlog, *op, 1, "\"tom\"", *position, *second)).await;
            }
            let ran = bench.run(&[&["run", "--once"], flags].concat(), "crm").await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
            run_at(&bench.cluster, 0, &["connect", "sources", "list"]).await.err.contains("an earlier clock")
        };
        for id in 2..4 {
            bench.send(event(is_binlog, 'c', id, "\"ann\"", 1_000 * u64::from(id), 10)).await;
        }
        assert!(!is_reported(&[('c', 9_000, 20), ('d', 9_100, 21), ('c', 9_200, 22)], &[]).await);
        assert!(!is_reported(&[('d', 9_100, 21), ('c', 9_200, 22)], &[]).await, "Debezium has repeated both");
        assert!(is_reported(&[('d', 200, 5)], &[]).await, "binlog: {is_binlog}");
        assert!(is_reported(&[], &[]).await, "the report outlasts a restart");
        assert!(!is_reported(&[], &["--reconcile"]).await);
        assert!(!bench.relationships().await.contains("pass:1#holder@user:tom"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_skipped_deletions_are_reported_until_the_last_row_comes_again() {
    const ROWS: u32 = 200;
    let bench = Bench::new(&["crm.public.passes"]).await;
    let mut connector = bench.spawn(bench.command(&["run"], "crm"));
    let is_reported = async |op: char, ids: std::ops::Range<u32>, position: u64| {
        let record = |id| event(false, op, id, "\"tom\"", position + 16 * u64::from(id), 10);
        join_all(ids.map(|id| bench.send(record(id)))).await;
        bench.await_stored().await;
        run_at(&bench.cluster, 0, &["connect", "sources", "list"]).await.err.contains("an earlier clock")
    };
    assert!(!is_reported('c', 0..ROWS, 90_000).await);
    assert!(is_reported('d', 0..ROWS, 1_000).await);
    assert!(is_reported('c', 1..ROWS, 90_000).await);
    assert!(!is_reported('c', 0..1, 90_000).await);
    stop(&mut connector).await;
}

fn pass(id: u32, person: &str) -> Record {
    Record::new("passes", format!(r#"{{"id":{id},"person":{person}}}"#)).key(id.to_string())
}

fn folder(key: &str, value: &str) -> Record {
    Record::new("folders", value.to_owned()).key(key.to_owned())
}

impl Bench {
    async fn tom_becomes(&self, when: &str, has_pass: bool) {
        eventually(when, 4 * SETTLE_LIMIT, async || {
            let found = self.relationships().await.contains("pass:0#holder@user:tom");
            if found == has_pass { Ok(()) } else { Err(std::fs::read_to_string(self.home.path().join("log"))) }
        })
        .await;
    }

    /// Sends `cause`, waits until the list of sources has `advice`, and revokes Tom's pass.
    async fn stall(&self, cause: Vec<Record>, advice: &str) {
        self.send(pass(0, "\"tom\"")).await;
        self.tom_becomes("the grant", true).await;
        join_all(cause.into_iter().map(|record| self.send(record))).await;
        eventually(advice, 2 * SETTLE_LIMIT, async || {
            let ran = run_at(&self.cluster, 0, &["connect", "sources", "list"]).await;
            if ran.out.contains("in trouble") && ran.err.contains(advice) { Ok(()) } else { Err(ran) }
        })
        .await;
        self.send(pass(0, "null")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_correction_behind_refused_messages_arrives() {
    let mut bench = Bench::new(&["folders", "passes"]).await;
    bench.send(folder("1", r#"{"id":1,"parent_id":2}"#)).await;
    let mut connector = bench.connector();

    // A message lacks a column, or has another key, or none.
    let envelope = r#"{"op":"u","after":{"id":1,"above":2},"source":{}}"#;
    bench.stall(vec![folder("1", envelope)], "Correct the mapping or the table").await;
    bench.send(folder("1", &envelope.replace("above", "parent_id"))).await;
    bench.tom_becomes("the row is corrected", false).await;
    let row = r#"{"id":1,"parent_id":2}"#;
    for (cause, advice) in [
        (folder(r#"{"id":1,"tenant":2}"#, row), "cannot be found again: delete the topic"),
        (Record::new("folders", row), "then delete the topic"),
    ] {
        bench.stall(vec![cause], advice).await;
        assert!(bench.broker.delete_topic("folders") && bench.broker.create_topic("folders", 3));
        bench.producer = producer(&bench.broker).await;
        bench.send(folder("1", row)).await;
        bench.tom_becomes(advice, false).await;
    }

    let passes = |person| (1..=10_001).map(move |id| pass(id, person));
    bench.stall(passes("\"a@b\"").collect(), "correct all such rows in the source").await;
    join_all(passes("null").map(|record| bench.send(record))).await;
    bench.tom_becomes("the rows are corrected", false).await;
    stop(&mut connector).await;
}
