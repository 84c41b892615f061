//! Tests the conversion to row changes with messages recorded from Debezium 3.7.1, for PostgreSQL 15 with and without
//! schemas and for MariaDB 10.11. `recorded.jsonl` has the messages; `tests/integration/connect/debezium.rs` generates
//! them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::*;
use crate::change::RowUpdate;
use crate::mapping::Mapping;

#[derive(serde::Deserialize)]
struct Recorded {
    topic: String,
    partition: usize,
    offset: i64,
    time: i64,
    key: Option<String>,
    value: Option<String>,
}

/// The messages of a prefix about rows, in the order in which they were sent.
fn recorded(prefix: &str) -> Vec<Message> {
    let read = |line: &str| {
        let Recorded { topic, partition, offset, time, key, value } = serde_json::from_str(line).expect("a message");
        Message {
            topic,
            partition,
            offset,
            epoch: 0,
            time,
            key: key.map(String::into_bytes),
            value: value.map(String::into_bytes),
        }
    };
    let mut all: Vec<Message> = include_str!("../recorded.jsonl").lines().map(read).collect();
    let is_wanted = |topic: &str| topic.starts_with(&format!("{prefix}.")) && !topic.ends_with(".transaction");
    all.retain(|message| is_wanted(&message.topic));
    all.sort_by_key(|message| message.time);
    all
}

const MAPPING: &str = r#"
source = "a"
[tables.folders]
relationships = ["folder:{id}#parent@folder:{parent_id}"]
[tables.members]
relationships = ["team:{team}#member@user:{person}"]
[tables.wide]
when = "ok"
relationships = [
    { relationship = "wide:{id}#owner@user:{owner}", expires = "{until}" },
    { relationship = "wide:{id}#dear@user:{price|escape}", when = "'a' in tags && extra.a == 1" },
    { relationship = "wide:{id}#who@user:{who}", when = "ratio < 2.0 && day != null" },
]
[tables."shop.staff"]
relationships = [
    { relationship = "staff:{id}#self@user:{name}", when = "level == 'high' && price == 12.5", expires = "{until}" },
    { relationship = "staff:{id}#active@user:{name}", when = "active == 1 && extra.startsWith('{')" },
    { relationship = "staff:{id}#idle@user:{name}", when = "active == 0" },
]
"#;

fn builder(prefix: &str) -> BatchBuilder {
    let mapping = Arc::new(Mapping::parse(MAPPING).expect("valid"));
    BatchBuilder::new(Tables::new(&mapping, prefix), TopicsPosition::default())
}

/// The changes of rows, and the renewed tables.
fn outcome(batch: Batch) -> Vec<String> {
    let text = |RowUpdate { table, key, change }| match change.state {
        State::Gone => format!("{} {key} gone", table.name),
        State::Present { table: bound, values } if bound.lacks_a_value(&values) => {
            format!("{} {key} lacks", table.name)
        }
        State::Present { table: bound, values } => {
            let text = |tuple: &quorate_core::model::Tuple| {
                let end = tuple.qualifiers.expires_at.map(|end| format!(" until {}", end.0)).unwrap_or_default();
                format!("{}{end}", tuple.key)
            };
            let given = bound.relationships(&values).expect("valid");
            format!("{} {key} {}", table.name, given.iter().map(text).collect::<Vec<_>>().join(", "))
        }
    };
    let renewed: Vec<String> = batch.renewed.iter().map(|(table, _)| format!("{} renewed", table.name)).collect();
    let mut texts: Vec<String> = batch.changes.into_ordered().into_iter().map(text).collect();
    texts.sort();
    texts.extend(renewed);
    texts
}

/// Reads messages; returns the results up to the first change after the snapshot, and those of the rest.
fn play(prefix: &str) -> (Vec<String>, Vec<String>) {
    let mut builder = builder(prefix);
    let messages = recorded(prefix);
    let is_read = |message: &&Message| {
        let value = message.value.as_deref().unwrap_or_default();
        value.windows(8).any(|part| part == b"\"op\":\"r\"")
    };
    let read = messages.iter().filter(is_read).count();
    for message in &messages[..read] {
        builder.read(message).expect("a row");
    }
    let first = outcome(builder.take());
    for message in &messages[read..] {
        builder.read(message).expect("a change");
    }
    (first, outcome(builder.take()))
}

#[test]
fn postgresql_without_schemas_is_understood() {
    let (read, changed) = play("plain");
    assert_eq!(
        read,
        [
            "folders 1 ",
            "folders 2 folder:2#parent@folder:1",
            "folders 3 folder:3#parent@folder:1",
            "members 1,1 team:1#member@user:1",
            "wide 1 wide:1#owner@user:ada until 1893456000000, wide:1#dear@user:12=2E50, \
             wide:1#who@user:00000000-0000-0000-0000-000000000001",
            "wide 2 ",
            "folders renewed",
            "members renewed",
            "wide renewed",
            "staff renewed",
        ]
    );
    assert_eq!(
        changed,
        [
            "folders 2 gone",
            "folders 3 gone",
            "folders 4 folder:4#parent@folder:1",
            "members 2,2 team:2#member@user:2",
            "members 9,9 team:9#member@user:9",
            "wide 1 ",
            "members renewed",
        ]
    );
}

#[test]
fn postgresql_with_schemas_is_understood() {
    let (read, changed) = play("crm");
    assert_eq!(
        read,
        [
            "wide 1 wide:1#owner@user:ada until 1893456000000, wide:1#dear@user:12=2E50, \
             wide:1#who@user:00000000-0000-0000-0000-000000000001",
            "wide 2 ",
            "wide renewed",
            "folders renewed",
            "members renewed",
            "staff renewed",
        ]
    );
    assert_eq!(changed, ["wide 1 "]);
}

#[test]
fn mariadb_is_understood() {
    let (read, changed) = play("shop");
    let own = "staff:1#self@user:ada until 1893456000000";
    let active = "staff:1#active@user:ada";
    let renewed = ["staff renewed", "folders renewed", "members renewed", "wide renewed"];
    assert_eq!(read[0], format!("staff 1 {own}, {active}"));
    assert_eq!(read[1..], renewed);
    assert_eq!(
        changed,
        [&format!("staff 1 {active}"), "staff 2 ", "staff 3 gone", "staff 7 staff:7#idle@user:zoe", "staff renewed"]
    );
}

#[test]
fn repeated_events_change_nothing() {
    let mut builder = builder("plain");
    let messages = recorded("plain");
    messages.iter().for_each(|message| builder.read(message).expect("valid"));
    let newest = |builder: &mut BatchBuilder| -> HashMap<_, _> {
        let changes = builder.take().changes.into_ordered();
        changes.into_iter().map(|RowUpdate { table, key, change }| ((table, key), change.version)).collect()
    };
    let known = newest(&mut builder);
    let is_change = |message: &&Message| {
        let value = message.value.as_deref().unwrap_or_default();
        value.windows(8).any(|part| [b"\"op\":\"u\"", b"\"op\":\"c\"", b"\"op\":\"d\""].iter().any(|op| part == *op))
    };
    messages.iter().filter(is_change).for_each(|message| builder.read(message).expect("valid"));
    for (row, version) in newest(&mut builder) {
        assert!(version <= known[&row], "{row:?}");
    }
}

/// An event about the folder `id`, or the member of that team; without a row, it was deleted.
fn event(table: &str, id: u32, has_row: bool, marker: &str, position: u64) -> Message {
    let row = match (has_row, table) {
        (false, _) => "null".to_owned(),
        (true, "folders") => format!(r#"{{"id":{id},"parent_id":{position}}}"#),
        (true, _) => format!(r#"{{"team":{id},"person":{position}}}"#),
    };
    let op = if !has_row {
        'd'
    } else if marker == "false" {
        'u'
    } else {
        'r'
    };
    let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[null,\"{position}\"]"}}"#);
    let value = format!(r#"{{"op":"{op}","after":{row},"source":{source}}}"#);
    let key = if table == "folders" { format!(r#"{{"id":{id}}}"#) } else { format!(r#"{{"team":{id},"person":1}}"#) };
    Message {
        topic: format!("plain.public.{table}"),
        partition: 0,
        offset: i64::try_from(position).expect("small"),
        epoch: 0,
        time: i64::try_from(position).expect("small"),
        key: Some(key.into_bytes()),
        value: Some(value.into_bytes()),
    }
}

#[test]
fn a_table_of_which_a_snapshot_has_no_row_is_empty() {
    let read = |sequence: &str| {
        let mut builder = builder("plain");
        for message in [
            event("members", 1, true, "false", 100),
            event("folders", 1, true, "first", 200),
            event("folders", 2, true, "last", 200),
        ] {
            let value = String::from_utf8(message.value.clone().expect("it has one")).expect("text");
            let value = Some(value.replace("[null", sequence).into_bytes());
            builder.read(&Message { value, ..message }).expect("valid");
        }
        let batch = builder.take();
        let renewed: Vec<String> = batch.renewed.iter().map(|(table, _)| table.name.clone()).collect();
        let versions: HashMap<String, RowVersion> = batch
            .changes
            .into_ordered()
            .into_iter()
            .map(|RowUpdate { table, key, change }| (format!("{} {key}", table.name), change.version))
            .collect();
        let is_older = |row: &str, at: usize| versions[row] < batch.renewed[at].1;
        assert!(!is_older("folders 1", 0) && !is_older("folders 2", 0));
        assert!(renewed.iter().position(|name| name == "members").is_none_or(|at| is_older("members 1,1", at)));
        renewed
    };
    assert_eq!(read("[null"), ["folders", "members", "wide", "staff"]);
    assert_eq!(read(r#"[\"1\""#), ["folders"], "somebody had Debezium read this table only");
}

#[test]
fn rows_of_a_snapshot_stay_if_the_rest_of_their_table_arrives_after_its_end() {
    let mut builder = builder("plain");
    for (table, id, marker) in
        [("folders", 1, "first"), ("members", 1, "last"), ("folders", 2, "last_in_data_collection")]
    {
        builder.read(&event(table, id, true, marker, 200)).expect("valid");
    }
    let batch = builder.take();
    let (_, deleted_below) = batch.renewed.iter().rfind(|(table, _)| table.name == "folders").expect("it ended");
    let rows = batch.changes.into_ordered().into_iter().filter(|row| row.table.name == "folders");
    assert_eq!(rows.filter(|row| row.change.version >= *deleted_below).count(), 2);
}

#[test]
fn changes_that_are_marked_as_rows_of_a_snapshot_are_changes() {
    let mut builder = builder("plain");
    // A deletion, and then a grant that Debezium repeats.
    for message in [event("folders", 1, false, "false", 200), event("folders", 1, true, "false", 100)] {
        let value = String::from_utf8(message.value.clone().expect("it has one")).expect("text");
        let value = Some(value.replace(r#""snapshot":"false""#, r#""snapshot":"true""#).into_bytes());
        builder.read(&Message { value, ..message }).expect("valid");
    }
    assert_eq!(outcome(builder.take()), ["folders 1 gone"]);
    let marker = |transaction: &str| {
        let source = r#"{"snapshot":"true","file":"bin.000001","pos":4}"#;
        let value = format!(r#"{{"op":"c","after":{{"id":1}},"source":{source},"transaction":{transaction}}}"#);
        let decoded = Decoder::default().value("shop", value.as_bytes()).expect("valid").expect("not null");
        decoded.origin.expect("it has one").snapshot
    };
    assert_eq!([marker("null"), marker(r#"{"total_order":1}"#)], [SnapshotMarker::Whole, SnapshotMarker::No]);
}

#[test]
fn the_tombstone_after_a_deletion_is_ignored_even_after_a_restart() {
    let mut builder = builder("plain");
    for message in [event("folders", 1, true, "false", 100), event("folders", 1, false, "false", 104)] {
        builder.read(&message).expect("valid");
    }
    // Debezium was killed, and repeats these events.
    let inserted = event("folders", 2, true, "false", 200);
    let deleted = event("folders", 2, false, "false", 96);
    builder.read(&inserted).expect("valid");
    builder.read(&deleted).expect("valid");
    let position = TopicsPosition::read(&builder.take().position.to_bytes()).expect("it was written");
    let mut again = self::builder("plain");
    again.position = position;
    again.read(&Message { value: None, ..deleted }).expect("valid");
    assert_eq!(outcome(again.take()), [""; 0]);
    assert_eq!(again.position.deleted, BTreeMap::new());
    // Compaction removed the event before this one.
    again.read(&Message { value: None, ..inserted }).expect("valid");
    assert_eq!(outcome(again.take()), ["folders 2 gone"]);
}

/// MySQL with `binlog_transaction_compression`: a transaction inserts 300 rows, and then deletes the last one.
#[test]
fn a_deletion_in_a_compressed_transaction_counts() {
    let mut builder = builder("shop");
    let mut message = |row: u64, id: u64, op: &str, change: u64| {
        let source = format!(
            r#"{{"snapshot":"false","server_id":1,"gtid":"3e11fa47-71ca-11e1-9e33-c80aa9429562:23","file":"bin.000007","pos":1847,"row":{row}}}"#
        );
        let after = if op == "d" {
            "null".to_owned()
        } else {
            format!(r#"{{"id":{id},"name":"ada","level":"low","price":1.5,"until":null,"active":1,"extra":"x"}}"#)
        };
        let transaction = format!(r#"{{"id":"3e11fa47-71ca-11e1-9e33-c80aa9429562:23","total_order":{change}}}"#);
        let value = format!(r#"{{"op":"{op}","after":{after},"source":{source},"transaction":{transaction}}}"#);
        let key = Some(format!(r#"{{"id":{id}}}"#).into_bytes());
        let value = Some(value.into_bytes());
        let offset = i64::try_from(change).expect("small");
        builder
            .read(&Message { topic: "shop.shop.staff".into(), partition: 0, offset, epoch: 0, time: 7, key, value })
            .expect("valid");
    };
    (0..300).for_each(|row| message(row, row + 1, "c", row + 1));
    message(0, 300, "d", 301);
    let changes = builder.take().changes.into_ordered();
    let gone: Vec<String> = changes
        .into_iter()
        .filter(|row| matches!(row.change.state, State::Gone))
        .map(|row| row.key.to_string())
        .collect();
    assert_eq!(gone, ["300"]);
}

#[test]
fn columns_are_known_again_and_change_with_the_messages() {
    let mut builder = builder("plain");
    recorded("plain").iter().for_each(|message| builder.read(message).expect("valid"));
    let kept = builder.take().beside;
    assert_eq!(kept.len(), 3, "one for each table");
    assert!(builder.take().beside.is_empty(), "it is kept once");
    let stored = |row: wire::RowChange| wire::SourceRow { key: row.key, content: row.content, ..Default::default() };
    let mut again = self::builder("plain");
    again.tables.learn(&kept.into_iter().map(stored).collect::<Vec<_>>());
    assert_eq!(again.tables.bound().len(), 3);
    assert!(again.take().beside.is_empty());
    // The column's type changed from number to text, so the condition does not fit any more.
    let last = recorded("plain").into_iter().rfind(|message| message.topic.ends_with("wide")).expect("there is one");
    let value = String::from_utf8(last.value.clone().expect("a row")).expect("text").replace(":1.5}", ":\"much\"}");
    let problem =
        again.read(&Message { value: Some(value.into_bytes()), ..last }).expect_err("it is compared with 2.0");
    assert!(
        problem.contains("topic plain.public.wide, partition 0, offset 1") && problem.contains("does not fit"),
        "{problem}"
    );
}

#[test]
fn rows_without_an_envelope_are_taken_as_they_are() {
    let mut builder = builder("");
    let mut offset = 0;
    let mut message = |key: Option<&str>, value: Option<&str>| {
        offset += 1;
        let bytes = |text: &str| text.as_bytes().to_vec();
        let key = key.map(bytes);
        let value = value.map(bytes);
        Message { topic: "folders".to_owned(), partition: 0, offset, epoch: 0, time: offset, key, value }
    };
    for (key, value) in [
        ("1", Some(r#"{"id":1,"parent_id":2}"#)),
        ("\"2\"", Some(r#"{"id":2}"#)),
        ("three", Some(r#"{"id":3,"parent_id":"c"}"#)),
        (r#"{"id":4}"#, Some(r#"{"id":4,"parent_id":5,"__deleted":"false"}"#)),
        ("1", None),
        ("2", Some(r#"{"id":2,"parent_id":9,"__deleted":"true"}"#)),
    ] {
        // Keys with other columns are different keys; in this test, one table has all of them.
        builder.tables.forget();
        builder.read(&message(Some(key), value)).expect(key);
    }
    let expected = [
        "folders 1 gone",
        "folders 2 gone",
        "folders 4 folder:4#parent@folder:5",
        "folders three folder:3#parent@folder:c",
    ];
    assert_eq!(outcome(builder.take()), expected);
    let problem = builder.read(&message(None, Some(r#"{"id":1}"#))).expect_err("nobody knows the row");
    assert!(problem.contains("primary key"), "{problem}");
    builder.read(&message(Some("5"), Some("\0\0\0\0\u{1}Avro"))).expect("it is listed");
    let failed = builder.take().beside.into_iter().find(|row| row.key == "5").expect("the row");
    let Some(row_change::Change::Fails(problem)) = failed.change else { panic!("{failed:?}") };
    assert!(problem.reason.contains("JsonConverter"), "{}", problem.reason);
}

#[test]
fn truncated_or_damaged_messages_cause_no_panic() {
    for message in ["plain", "crm", "shop"].into_iter().flat_map(recorded) {
        let value = message.value.clone().unwrap_or_default();
        for at in (0..value.len()).step_by(97) {
            let mut damaged = value.clone();
            damaged[at] ^= 0x11;
            for value in [value[..at].to_vec(), damaged] {
                let _ = builder("plain").read(&Message { value: Some(value), ..message.clone() });
            }
        }
    }
}
