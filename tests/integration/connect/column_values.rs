//! Sends the rows of `boundary_values.sql` by every way in: PostgreSQL's snapshot and its stream, Debezium's JSON, and exports
//! as CSV and JSON. All must give the same relationships, and each condition must select the rows that it does in SQL.
//!
//! `boundary_values.jsonl` has what Debezium 3.7 sent for these rows with the manual's settings: the schema of `after`, and
//! then each row without its nulls.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use krafka::Record;
use krafka::testing::FakeBroker;

use crate::harness::{Cluster, KEY, Postgres, SETTLE_LIMIT, binary, run_command};

/// A column, the type of an attribute for its values, and one condition in CEL and in SQL. `$` is the column.
const COLUMNS: [(&str, &str, &str, &str); 19] = [
    ("flag", "bool", "!$", "NOT $"),
    ("whole", "int", "$ == 1790000000000000001", "$ = 1790000000000000001"),
    ("amount", "double", "$ >= 12.5", "$ >= 12.5"),
    ("ratio", "double", "$ > 0.3", "$ > 0.3"),
    ("day", "timestamp", "$ == timestamp('9999-12-31T00:00:00Z')", "$ = '9999-12-31'"),
    ("moment", "timestamp", "$ == timestamp('9999-12-31T23:59:59.999999Z')", "$ = '9999-12-31 23:59:59.999999'"),
    ("zoned", "timestamp", "$ > timestamp('9999-12-31T00:00:00Z')", "$ > '9999-12-31Z'"),
    ("word", "string", "$ != 'eu'", "$ != 'eu'"),
    ("caseless", "string", "$ != 'eu'", "$ != 'eu'"),
    ("padded", "string", "$ != 'eu'", "$ != 'eu'"),
    ("document", "", "$.id > 1790000000000000001", "($->'id')::int8 > 1790000000000000001"),
    ("flags", "", "true in $", "true = ANY($)"),
    ("wholes", "set<int>", "!(1790000000000000001 in $)", "1790000000000000001 != ALL($)"),
    ("amounts", "set<double>", "3 in $", "3 = ANY($)"),
    ("days", "set<timestamp>", "'9999-12-31' in $", "'9999-12-31' = ANY($)"),
    ("moments", "set<timestamp>", "'9999-12-31' in $", "'9999-12-31' = ANY($)"),
    ("words", "set<string>", "!('eu' in $)", "'eu' != ALL($)"),
    ("caselesses", "set<string>", "'eu' in $", "'eu' = ANY($)"),
    ("paddeds", "set<string>", "'eu' in $", "'eu' = ANY($)"),
];
/// The rows that must fail.
const REFUSED: &str = "coalesce(ratio IN ('NaN', 'Infinity'), day = '0044-03-15 BC', false)";

/// A schema and a mapping that use each column in a condition, in a context, and as an attribute.
fn schema_and_mapping() -> (String, String) {
    let mut attributes = String::new();
    let mut entries =
        r#"{ relationship = "sample:{id}#ends@user:u", expires = "{moment}", when = "moment != null" },"#.to_owned();
    for (name, attribute, condition, _) in COLUMNS {
        let (when, context) =
            (condition.replace('$', name), format!(r#"caveat = "with_value", context = {{ value = "{{{name}}}" }}"#));
        writeln!(entries, r#"{{ relationship = "sample:{{id}}#chosen@user:{name}", when = "{when}" }},"#).unwrap();
        writeln!(
            entries,
            r#"{{ relationship = "sample:{{id}}#kept@user:{name}", when = "{name} != null", {context} }},"#
        )
        .unwrap();
        if !attribute.is_empty() {
            let of = attribute.trim_start_matches("set<").trim_end_matches('>');
            writeln!(attributes, "attribute {name}: {attribute}").unwrap();
            writeln!(entries, r#""sample:{{id}}#{name}@{of}:{{{name}}}","#).unwrap();
        }
    }
    let schema = format!(
        "use attributes\nuse expiration\ncaveat with_value(value any) {{ value == 1 }}\ndefinition user {{}}\n\
         definition sample {{ relation chosen: user\nrelation kept: user with with_value\n\
         relation ends: user | user with expiration\n{attributes}}}"
    );
    (schema, format!("[tables.samples]\nrelationships = [{entries}]"))
}

async fn recorded_topic() -> FakeBroker {
    let broker = FakeBroker::start().await.expect("a free port");
    assert!(broker.create_topic("samples", 1));
    let kafka = krafka::Kafka::builder(broker.bootstrap_servers()).connect().await.expect("it runs");
    let producer = kafka.producer().build().await.expect("good settings");
    let (schema, rows) = include_str!("boundary_values.jsonl").split_once('\n').expect("it has rows");
    for (id, row) in (1..).zip(rows.lines()) {
        let record = Record::new("samples", format!(r#"{{"schema":{schema},"payload":{row}}}"#));
        let _ = producer.send(record.key(format!(r#"{{"id":{id}}}"#)).timestamp(1)).await.expect("the broker takes it");
    }
    broker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_means_the_same_by_every_way_in() {
    let mut cluster = Cluster::form(1).await;
    let Some(postgres) = Postgres::start(cluster.spare_addresses().0).await else { return };
    let broker = recorded_topic().await;
    let home = tempfile::tempdir().expect("there is room");
    let write = |name: &str, text: &str| std::fs::write(home.path().join(name), text).expect("writable");
    let quorate = async |line: String| {
        let mut command = binary();
        command.args(line.split(' ')).args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]);
        command.current_dir(home.path()).envs([postgres.secret()]);
        let ran = run_command(command, 2 * SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{line}\n{}\n{}", ran.out, ran.err);
        ran.out
    };
    let (schema, mapping) = schema_and_mapping();
    write("schema.zed", &schema);
    for way in ["snapshot", "stream", "debezium"] {
        write(way, &format!("source = {way:?}\n{mapping}"));
        quorate(format!("store create {way}")).await;
        quorate(format!("schema write schema.zed --store {way}")).await;
    }
    let follow = async |way: &str, source: String| -> BTreeSet<String> {
        quorate(format!("connect run {way} --once --source {source} --store {way}")).await;
        quorate(format!("relationship read --all --consistency full --store {way}"))
            .await
            .lines()
            .map(str::to_owned)
            .collect()
    };
    let (table, rows) = include_str!("boundary_values.sql").split_once("INSERT").expect("it has rows");
    postgres.sql(table);
    follow("stream", postgres.url()).await;
    postgres.sql(&format!("INSERT{rows}"));

    let expected = follow("snapshot", postgres.url()).await;
    let selects = COLUMNS.map(|(name, _, _, condition)| {
        let condition = condition.replace('$', name);
        format!("SELECT 'sample:' || id || '#chosen@user:{name}' FROM samples WHERE {condition} AND NOT {REFUSED}")
    });
    let chosen: BTreeSet<&str> = expected.iter().map(String::as_str).filter(|line| line.contains("#chosen")).collect();
    assert_eq!(chosen, postgres.sql(&selects.join(" UNION ")).lines().collect());
    for exact in [
        r#"{"value":["eu","us"]}"#,
        r#"{"value":"18446744073709551617"}"#,
        r#"{"value":{"id":"1790000000000000001."}}"#,
        r#"{"value":"2030-01-01T00:00:00.0005Z"}"#,
        "[expiration:9999-12-31T00:00:00Z]",
    ] {
        assert!(expected.iter().any(|line| line.contains(exact)), "{exact}: {expected:#?}");
    }
    for (way, source) in [("stream", postgres.url()), ("debezium", format!("kafka://{}/", broker.bootstrap_servers()))]
    {
        let found = follow(way, source).await;
        let differences: Vec<_> = found.symmetric_difference(&expected).collect();
        assert!(differences.is_empty(), "{way}: {differences:#?}");
    }
    let csv = postgres.sql("COPY samples TO STDOUT (FORMAT csv, HEADER)");
    let of_spreadsheet = csv.replace(",t,", ",TRUE,").replace(",f,", ",False,");
    for export in [csv, of_spreadsheet, postgres.sql("SELECT to_json(samples) FROM samples")] {
        write("export", &export);
        quorate("connect verify debezium --rows samples=export --max-lag 1ms --store debezium".to_owned()).await;
    }
}
