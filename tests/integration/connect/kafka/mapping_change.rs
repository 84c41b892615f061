//! Tests that a changed mapping of a Kafka source is tried while the former one still works. The oracle for `connect check` is the
//! reload itself: the check must fail exactly if the reload stops.

use krafka::Record;
use krafka::error::ErrorCode;
use krafka::testing::{ApiKey, Control};
use serde_json::{Value, json};

use super::super::stop;
use super::Bench;
use crate::harness::{Ran, SETTLE_LIMIT, binary, logged, run, run_at, run_command};

const TOPIC: &str = "crm.public.passes";
const FORMER: &str = "source = \"crm\"\n[tables.passes]\nrelationships = [\"pass:{id}#holder@user:{person}\"]\n";
/// Added to [`FORMER`]: a condition on a new column, and a new table with that column.
const NEW_COLUMN: &str = "when = \"!suspended\"\n";
const NEW_TABLE: &str = "[tables.guests]\nwhen = \"!suspended\"\nrelationships = [\"team:1#member@user:{person}\"]\n";
const REFUSAL: &str = "the changed mapping would stop the source";

/// A bench, and the log position of its last event, which also orders the times of the messages.
struct Database {
    bench: Bench,
    position: i64,
}

impl Database {
    async fn new() -> Self {
        let bench = Bench::new(&[TOPIC, "crm.public.guests"]).await;
        Self { bench, position: 1_000 }
    }

    /// `marker` is Debezium's `snapshot`.
    fn event(&mut self, topic: &str, op: &str, marker: &str, row: &Value) -> Record {
        self.position += 100;
        let time = 1_700_000_000_000 + self.position;
        // All rows of a blocking snapshot have one position.
        let lsn = if matches!(marker, "false" | "incremental") { self.position } else { 50_000 };
        let sequence = json!([(lsn - 50).to_string(), lsn.to_string()]).to_string();
        let source = json!({ "snapshot": marker, "lsn": lsn, "sequence": sequence, "ts_ms": time });
        let value = json!({ "op": op, "after": (op != "d").then_some(row), "source": source });
        Record::new(topic, value.to_string()).key(json!({ "id": row["id"] }).to_string()).partition(0).timestamp(time)
    }

    async fn send(&mut self, topic: &str, op: &str, marker: &str, row: &Value) {
        let record = self.event(topic, op, marker, row);
        self.bench.send(record).await;
    }

    /// Inserts more rows with the new column than `connect check` shows.
    async fn insert_new_rows(&mut self, topic: &str) {
        for id in 10..22 {
            self.send(topic, "c", "false", &new_row(id)).await;
        }
    }

    fn map(&self, addition: &str) {
        std::fs::write(self.bench.home.path().join("crm.toml"), format!("{FORMER}{addition}")).expect("writable");
    }

    async fn with_mapping(&self, addition: &str, args: &[&str]) -> Ran {
        self.map(addition);
        self.bench.run(args, "crm").await
    }

    async fn succeeds(&self, addition: &str, args: &[&str]) -> Ran {
        let ran = self.with_mapping(addition, args).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran
    }

    async fn follow(&self) -> Ran {
        self.succeeds("", &["run", "--once"]).await
    }

    fn expire_partition(&self, partition: usize) {
        self.bench.broker.with_state(|state| {
            let partition = &mut state.topics.get_mut(TOPIC).expect("it is there").partitions[partition];
            partition.log.clear();
            partition.log_start_offset = partition.next_offset;
        });
    }
}

fn old_row(id: u32) -> Value {
    json!({ "id": id, "person": "tom" })
}

fn new_row(id: u32) -> Value {
    json!({ "id": id, "person": "tom", "suspended": false })
}

/// What has happened since the row 1 was sent without the new column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum History {
    OtherRows,
    OtherRowsHaveExpired,
    RowsOfNewTable,
    IncrementalSnapshot,
    IncrementalSnapshotWithAnotherKeyEncoding,
    BlockingSnapshotWithoutTheRow,
    Deletion,
    DeletionHasExpired,
}

async fn check_agrees_with_reload(history: History, fits: bool) {
    let mut database = Database::new().await;
    database.send(TOPIC, "c", "false", &old_row(1)).await;
    database.send(TOPIC, "c", "false", &new_row(2)).await;
    database.follow().await;
    match history {
        History::OtherRows => database.insert_new_rows(TOPIC).await,
        History::OtherRowsHaveExpired => {
            let record = database.event(TOPIC, "c", "false", &new_row(3));
            database.bench.send(record.partition(1)).await;
            database.insert_new_rows(TOPIC).await;
        }
        History::RowsOfNewTable => {
            database.send("crm.public.guests", "c", "false", &old_row(1)).await;
            database.insert_new_rows("crm.public.guests").await;
        }
        History::IncrementalSnapshot => database.send(TOPIC, "r", "incremental", &new_row(1)).await,
        History::IncrementalSnapshotWithAnotherKeyEncoding => {
            let record = database.event(TOPIC, "r", "incremental", &new_row(1));
            database.bench.send(record.key(r#"{"id": 1}"#)).await;
            database.insert_new_rows(TOPIC).await;
        }
        History::BlockingSnapshotWithoutTheRow => {
            database.send(TOPIC, "r", "first", &new_row(2)).await;
            database.send(TOPIC, "r", "last", &new_row(3)).await;
        }
        History::Deletion => database.send(TOPIC, "d", "false", &old_row(1)).await,
        History::DeletionHasExpired => {
            let record = database.event(TOPIC, "d", "false", &old_row(1));
            database.bench.send(record.partition(1)).await;
        }
    }
    database.follow().await;
    database.expire_partition(1);
    let addition = if history == History::RowsOfNewTable { NEW_TABLE } else { NEW_COLUMN };
    let checked = database.with_mapping(addition, &["check"]).await;
    assert_eq!(checked.code == Some(0), fits, "{history:?}: {checked:?}");
    assert!(fits || checked.err.contains("suspended") && checked.err.contains("#repair"), "{history:?}: {checked:?}");
    assert!(!database.follow().await.err.contains("reading all rows"), "{history:?}: the check has changed nothing");
    let reloaded = database.with_mapping(addition, &["run", "--once", "--full"]).await;
    assert_eq!(reloaded.code == Some(0), fits, "{history:?}: {reloaded:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_fails_for_an_old_message_that_would_stop_the_reload() {
    use History::{IncrementalSnapshotWithAnotherKeyEncoding, OtherRows, OtherRowsHaveExpired, RowsOfNewTable};
    for history in [OtherRows, OtherRowsHaveExpired, RowsOfNewTable, IncrementalSnapshotWithAnotherKeyEncoding] {
        check_agrees_with_reload(history, false).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_passes_an_old_message_that_the_reload_would_not_apply() {
    use History::{BlockingSnapshotWithoutTheRow, Deletion, DeletionHasExpired, IncrementalSnapshot};
    for history in [IncrementalSnapshot, BlockingSnapshotWithoutTheRow, Deletion, DeletionHasExpired] {
        check_agrees_with_reload(history, true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_change_is_tested_and_a_check_says_what_it_may_not_see() {
    let mut database = Database::new().await;
    database.send(TOPIC, "c", "false", &old_row(1)).await;
    let last_ten = database.with_mapping(NEW_COLUMN, &["check"]).await;
    assert!(last_ten.code == Some(2) && last_ten.err.contains("suspended"), "{last_ten:?}");
    database.insert_new_rows(TOPIC).await;
    assert_eq!(database.succeeds(NEW_COLUMN, &["check"]).await.err, "", "a new source");
    let file = database.bench.home.path().join("crm.toml").display().to_string();
    assert_eq!(run_at(&database.bench.cluster, 0, &["connect", "sources", "register", &file]).await.code, Some(0));
    assert_eq!(database.succeeds(NEW_COLUMN, &["check"]).await.err, "", "a source that was only registered");
    database.follow().await;
    assert_eq!(database.succeeds("", &["check"]).await.err, "", "an unchanged mapping");
    assert!(database.succeeds(NEW_COLUMN, &["check", "--no-schema"]).await.err.contains("could not test"));

    let keys = database.bench.home.path().join("keys.toml").display().to_string();
    let key = run(&["key", "create", "reader", "--scope", "read", "--append-to", &keys], SETTLE_LIMIT).await.out;
    let node = &mut database.bench.cluster.nodes[0];
    node.flags.extend(["--key-file".to_owned(), keys]);
    node.kill();
    node.start().await;
    database.bench.cluster.leader().await;
    let mut command = binary();
    let source = format!("kafka://{}/crm", database.bench.broker.bootstrap_servers());
    command.args(["connect", "check", &file, "--source", &source, "--key", key.trim()]);
    command.args(["--endpoint", &database.bench.cluster.nodes[0].client_address]);
    let checked = run_command(command, 2 * SETTLE_LIMIT).await;
    assert_eq!(checked.code, Some(0), "{checked:?}");
    assert!(checked.err.contains("lacks the scope connect") && checked.err.contains("suspended"), "{checked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mapping_whose_reload_would_be_refused_leaves_the_former_one_working() {
    let mut database = Database::new().await;
    database.send(TOPIC, "c", "false", &new_row(1)).await;
    database.map("");
    let mut active = database.bench.spawn(database.bench.command(&["run"], "crm"));
    database.bench.await_stored().await;
    database.expire_partition(0);
    database.send(TOPIC, "r", "incremental", &new_row(1)).await;

    assert!(!database.succeeds("", &["check"]).await.err.contains(REFUSAL));
    let checked = database.succeeds(NEW_COLUMN, &["check"]).await;
    assert!(checked.err.contains("warning: a connector without --full would exit"), "{checked:?}");
    for is_standby in [true, false] {
        let refused = database.with_mapping(NEW_COLUMN, &["run"]).await;
        assert!(refused.code == Some(2) && refused.err.contains("has lost its beginning"), "{refused:?}");
        if is_standby {
            stop(&mut active).await;
        }
    }
    database.map("");
    active = database.bench.spawn(database.bench.command(&["run"], "crm"));
    database.send(TOPIC, "c", "false", &new_row(2)).await;
    database.bench.await_holders(&["tom", "tom"]).await;

    database.map(NEW_COLUMN);
    let mut standby = database.bench.spawn(database.bench.command(&["run", "--full"], "crm"));
    logged("holds the source", || database.bench.log()).await;
    stop(&mut active).await;
    database.send(TOPIC, "u", "false", &json!({ "id": 2, "person": "tom", "suspended": true })).await;
    database.bench.await_holders(&["tom"]).await;
    stop(&mut standby).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_passes_the_placeholder_of_an_unchanged_value() {
    let mut database = Database::new().await;
    database.send(TOPIC, "c", "false", &old_row(1)).await;
    database.insert_new_rows(TOPIC).await;
    database.send(TOPIC, "u", "false", &json!({ "id": 1, "person": "__debezium_unavailable_value" })).await;
    let checked = database.succeeds("", &["check"]).await;
    assert!(checked.err.contains("the row 1 of topic crm.public.passes is not shown"), "{checked:?}");
    assert!(checked.out.contains("21: pass:21#holder@user:tom"), "{checked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_finds_a_wrong_column_of_a_table_whose_rows_were_deleted() {
    let mut database = Database::new().await;
    database.send(TOPIC, "c", "false", &old_row(1)).await;
    database.send(TOPIC, "d", "false", &old_row(1)).await;
    for when in ["at a first start", "for a changed mapping"] {
        let checked = database.with_mapping(NEW_COLUMN, &["check"]).await;
        assert!(checked.code == Some(2) && checked.err.contains("suspended"), "{when}: {checked:?}");
        database.follow().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_expire_during_the_check_do_not_fail_it() {
    let mut database = Database::new().await;
    database.send(TOPIC, "c", "false", &new_row(1)).await;
    database.follow().await;
    database.bench.broker.on_once(ApiKey::Fetch, |_| Control::Error(ErrorCode::OffsetOutOfRange));
    let checked = database.succeeds(NEW_COLUMN, &["check"]).await;
    assert!(checked.err.contains("some have expired meanwhile"), "{checked:?}");
}
