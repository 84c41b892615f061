//! Tests reloads of a Kafka source in situations that the random histories do not have.

use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use krafka::Record;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;
use tokio::task::JoinSet;

use super::super::stop;
use super::Bench;
use crate::harness::wire::cluster::ReadSourceRowsRequest;
use crate::harness::{KEY, SETTLE_LIMIT, binary, eventually, logged, run_command};

/// Passes connections on to `target`, with at most 100 KB a second in that direction.
async fn serve_slowly(listener: TcpListener, target: String) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let Ok(far) = TcpStream::connect(&target).await else { continue };
        let ((mut from_near, mut to_near), (mut from_far, mut to_far)) = (near.into_split(), far.into_split());
        connections.spawn(async move { tokio::io::copy(&mut from_far, &mut to_near).await.map(drop) });
        connections.spawn(async move {
            let mut buffer = vec![0; 10_000];
            while let length @ 1.. = from_near.read(&mut buffer).await? {
                to_far.write_all(&buffer[..length]).await?;
                tokio::time::sleep(Duration::from_micros(10 * length as u64)).await;
            }
            Ok(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_ends_although_its_last_call_outlasts_the_time_limit() {
    const ROWS: usize = 700;
    let bench = Bench::new(&["passes"]).await;
    let pass = |id: usize| Record::new("passes", format!(r#"{{"id":{id},"person":"{id:0400}"}}"#)).key(id.to_string());
    bench.send(pass(0)).await;
    assert_eq!(bench.run(&["run", "--once"], "").await.code, Some(0));
    join_all((1..ROWS).map(|id| bench.send(pass(id)))).await;

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = listener.local_addr().expect("it has one").to_string();
    let link = tokio::spawn(serve_slowly(listener, bench.cluster.nodes[0].client_address.clone()));
    let mut command = binary();
    command.args(["connect", "run", "--once", "--reconcile", "--endpoint", &endpoint, "--key", KEY]);
    command.arg(bench.home.path().join("crm.toml"));
    command.args(["--source", &format!("kafka://{}", bench.broker.bootstrap_servers())]);
    let ran = run_command(command, 3 * SETTLE_LIMIT).await;
    link.abort();
    assert_eq!((ran.code, bench.relationships().await.len()), (Some(0), ROWS), "{ran:?}");
}

/// Without a permission, a relation does not count as a grant.
const GRANTS: &str = "
    definition user {}
    definition folder {}
    definition team {
        relation member: user
        relation banned: user
        permission enter = member - banned
    }
    definition pass {
        relation holder: user
        permission enter = holder
    }";

/// Only grants join the users.
const MAPPING: &str = r#"
    source = "crm"
    tables.guests.relationships = ["team:guests#member@user:{login}"]
    tables.passes.relationships = ["pass:{id}#holder@user:{id -> users.login}"]"#;

fn event(table: &str, id: i64, marker: &str, position: i64) -> Record {
    event_with_login(table, id, &format!("u{id}"), marker, position)
}

fn event_with_login(table: &str, id: i64, login: &str, marker: &str, position: i64) -> Record {
    let op = if marker == "false" { 'c' } else { 'r' };
    let source = format!(r#"{{"snapshot":"{marker}","lsn":{position},"sequence":"[\"8\",\"{position}\"]"}}"#);
    let value = format!(r#"{{"op":"{op}","after":{{"id":{id},"login":"{login}"}},"source":{source}}}"#);
    let record = Record::new(format!("crm.public.{table}"), value).key(format!(r#"{{"id":{id}}}"#));
    record.timestamp(1_700_000_000_000 + position * 100 + id)
}

impl Bench {
    /// Starts a connector, with the binary `released` if there is one, and waits until that connector follows the topics.
    async fn follow(&self, flags: &[&str], released: Option<&str>) -> Child {
        let (mut command, log_start) = (self.command(&[&["run"], flags].concat(), "crm"), self.log().len());
        if let Some(released) = released {
            let today = std::mem::replace(&mut command, Command::new(released));
            command.args(today.get_args());
        }
        let connector = self.spawn(command);
        logged("following changes", || self.log().split_off(log_start)).await;
        connector
    }

    async fn holders(&self) -> Vec<String> {
        let all = self.relationships().await;
        all.iter().filter_map(|it| Some(it.split_once("#holder@user:")?.1.to_owned())).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmation_or_the_end_of_a_snapshot_removes_the_grants_that_join_its_missing_users() {
    end_holds_of_joined_users(None).await;
}

/// Holds users whom only grants join, and ends that hold after a restart, with the binary `released` if there is one.
pub(super) async fn end_holds_of_joined_users(released: Option<&str>) {
    // An unseen guest is not held, but waits for the sweep.
    for (is_confirmed, has_unseen_guest) in [(true, false), (false, false), (true, true)] {
        let bench = Bench::with(GRANTS, MAPPING, 1, &[]).await;
        let count = async |text: &str| bench.relationships().await.iter().filter(|it| it.contains(text)).count();
        for (table, rows) in [("users", 10), ("passes", 10), ("guests", 2)] {
            assert!(bench.broker.create_topic(&format!("crm.public.{table}"), 1));
            for id in 0..rows {
                bench.send(event(table, id, "false", 100 + id)).await;
            }
        }
        assert_eq!(bench.run(&["run", "--once"], "crm").await.code, Some(0));
        bench.send(event("users", 0, "first", 500)).await;
        if has_unseen_guest {
            bench.send(event("guests", 0, "true", 500)).await;
        }
        assert_eq!(bench.run(&["run", "--once"], "crm").await.code, Some(0));
        let mut connector = bench.spawn(bench.command(&["run", "--reconcile"], "crm"));
        logged("9 rows that were not seen are kept, because other rows join them", || bench.log()).await;
        logged("following changes", || bench.log()).await;
        stop(&mut connector).await;
        assert_eq!((count("#holder").await, count("#member").await), (10, 2));

        let log_start = bench.log().len();
        connector = bench.follow(&[], released).await;
        let log = || bench.log().split_off(log_start);
        if is_confirmed {
            bench.confirm().await;
        } else {
            bench.send(event("users", 1, "last", 500)).await;
        }
        let expected = (if is_confirmed { 1 } else { 2 }, if has_unseen_guest { 1 } else { 2 });
        eventually("the passes of the missing users are gone", 2 * SETTLE_LIMIT, async || {
            let found = (count("#holder").await, count("#member").await);
            if found == expected { Ok(()) } else { Err((found, bench.log())) }
        })
        .await;
        bench.await_stored().await;
        assert!(!log().contains("reading all rows"), "{}", bench.log());
        stop(&mut connector).await;
    }
}

/// A reload during an unfinished snapshot of the users finds that the login `u8` is gone. Then another connector starts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GoneLogin<'a> {
    /// The user has another login. Otherwise the user was deleted, and compaction has left no message.
    pub(super) is_renamed: bool,
    /// The row of another user gives a ban.
    pub(super) has_ban: bool,
    /// The second connector is told to reload.
    pub(super) reloads_again: bool,
    /// Earlier binaries for the first connector, and for the second.
    pub(super) released: [Option<&'a str>; 2],
}

impl GoneLogin<'_> {
    /// Returns the first connector, after its reload. `more_tables` is added to the mapping.
    async fn begin_hold(self, more_tables: &str) -> (Bench, Child) {
        const BAN: &str = r#"
            tables.users.relationships = [{ relationship = "team:guests#banned@user:{login}", when = "login == 'u9'" }]"#;
        let mapping = [MAPPING, if self.has_ban { BAN } else { "" }, more_tables].concat();
        let bench = Bench::with(GRANTS, &mapping, 1, &[]).await;
        for (table, rows) in [("users", 10), ("passes", 10), ("guests", 0)] {
            assert!(bench.broker.create_topic(&format!("crm.public.{table}"), 1));
            for id in 0..rows {
                bench.send(event(table, id, "false", 100 + id)).await;
            }
        }
        assert_eq!(bench.run(&["run", "--once"], "crm").await.code, Some(0));
        assert_eq!(bench.holders().await.len(), 10);
        if self.is_renamed {
            bench.send(event_with_login("users", 8, "renamed", "false", 400)).await;
        } else {
            bench.broker.with_state(|state| {
                state.topics.get_mut("crm.public.users").expect("it is there").partitions[0].log.remove(8);
            });
        }
        bench.send(event("users", 0, "first", 500)).await;
        if self.is_renamed {
            // The snapshot has gone on to another table, so a reload does not apply the new login.
            bench.send(event("guests", 1, "true", 500)).await;
        }
        let connector = bench.follow(&["--reconcile"], self.released[0]).await;
        (bench, connector)
    }

    pub(super) async fn assert_is_never_joined(self) {
        let (bench, mut connector) = self.begin_hold("").await;
        stop(&mut connector).await;
        let (gone, mut kept) = ("u8".to_owned(), bench.holders().await);
        assert!(!kept.contains(&gone), "{self:?}: the first reload joins u8: {}", bench.log());

        if !self.reloads_again {
            // A reload would now stop the connector.
            bench.expire("crm.public.passes");
        }
        let flags: &[&str] = if self.reloads_again { &["--reconcile"] } else { &[] };
        connector = bench.follow(flags, self.released[1]).await;
        for (table, id, position) in [("passes", 7, 600), ("passes", 8, 700), ("guests", 2, 800)] {
            bench.send(event(table, id, "false", position)).await;
        }
        eventually("the last change has arrived", 2 * SETTLE_LIMIT, async || {
            if bench.relationships().await.contains("team:guests#member@user:u2") { Ok(()) } else { Err(bench.log()) }
        })
        .await;
        let holders = bench.holders().await;
        assert!(!holders.contains(&gone), "{self:?}: u8 has a pass again: {}", bench.log());
        if self.reloads_again {
            assert_eq!(holders.len(), 9, "{self:?}: only {holders:?}: {}", bench.log());
        } else {
            // A restarted connector cannot tell u7 from u8, so the changed pass of u7 waits too.
            kept.retain(|holder| holder != "u7");
            assert_eq!(holders, kept, "{self:?}: {}", bench.log());
        }

        bench.confirm().await;
        bench.await_stored().await;
        assert_eq!(bench.holders().await, ["u0"], "{self:?}: {}", bench.log());
        stop(&mut connector).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_during_a_hold_joins_no_deleted_user_and_no_former_login() {
    for is_renamed in [false, true] {
        GoneLogin { is_renamed, ..GoneLogin::default() }.assert_is_never_joined().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_reload_during_a_hold_joins_no_former_login() {
    GoneLogin { is_renamed: true, reloads_again: true, ..GoneLogin::default() }.assert_is_never_joined().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_arrive_after_a_reconnect_and_restarts_during_a_hold_although_messages_have_expired() {
    const VISITORS: &str = r#"
        tables.visitors.relationships = ["team:visitors#member@user:{login}"]"#;
    let (bench, mut connector) = GoneLogin::default().begin_hold(VISITORS).await;
    bench.expire("crm.public.passes");
    // A new topic makes the connector connect again.
    assert!(bench.broker.create_topic("crm.public.visitors", 1));
    logged("topic crm.public.visitors was created", || bench.log()).await;
    bench.send(event_with_login("users", 1, "ann", "false", 600)).await;
    bench.await_holders(&["u0", "ann", "u2", "u3", "u4", "u5", "u6", "u7", "u9"]).await;

    stop(&mut connector).await;
    connector = bench.follow(&[], None).await;
    // The position of a restarted connector keeps u8 out of the joins, too.
    bench.send(event("passes", 8, "false", 700)).await;
    bench.send(event_with_login("users", 2, "bob", "false", 800)).await;
    bench.send(event("passes", 3, "false", 900)).await;
    bench.await_holders(&["u0", "ann", "bob", "u4", "u5", "u6", "u7", "u9"]).await;
    // A changed pass waits only until its user arrives.
    bench.send(event("users", 3, "false", 1_000)).await;
    bench.await_holders(&["u0", "ann", "bob", "u3", "u4", "u5", "u6", "u7", "u9"]).await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmation_or_the_end_of_a_snapshot_counts_while_the_connector_of_a_hold_is_stopped() {
    for is_confirmed in [true, false] {
        let (bench, mut connector) = GoneLogin::default().begin_hold("").await;
        stop(&mut connector).await;
        if is_confirmed {
            bench.confirm().await;
        } else {
            bench.send(event("users", 1, "last", 500)).await;
        }
        connector = bench.follow(&[], None).await;
        bench.await_holders(if is_confirmed { &["u0"] } else { &["u0", "u1"] }).await;
        bench.await_stored().await;
        stop(&mut connector).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_omitted_value_is_the_last_one_in_the_topic() {
    const OMITTED: &str = "__debezium_unavailable_value";
    let bench = Bench::new(&["passes"]).await;
    let holders_after = async |people: &[&str]| {
        for person in people {
            bench.send(Record::new("passes", format!(r#"{{"id":1,"person":"{person}"}}"#)).key("1")).await;
        }
        let ran = bench.run(&["run", "--once", "--reconcile"], "").await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        Vec::from_iter(bench.relationships().await)
    };
    assert_eq!(holders_after(&["the_first_long_name", OMITTED]).await, ["pass:1#holder@user:the_first_long_name"]);
    let second = ["pass:1#holder@user:the_second_long_name"];
    assert_eq!(holders_after(&["the_second_long_name", OMITTED, OMITTED]).await, second);
    // Compaction leaves only the stored value.
    bench.broker.with_state(|state| {
        for partition in &mut state.topics.get_mut("passes").expect("it is there").partitions {
            partition.log.drain(..partition.log.len().saturating_sub(1));
        }
    });
    assert_eq!(holders_after(&[OMITTED]).await, second);

    // The message that omits the value is the last one under its encoding of the key, but not the last one of the row.
    holders_after(&["the_third_long_name", OMITTED]).await;
    bench.send(Record::new("passes", r#"{"id":1,"person":"ann"}"#.to_owned()).key(r#"{"id":1}"#)).await;
    assert_eq!(holders_after(&[]).await, ["pass:1#holder@user:ann"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_message_that_omits_a_value_does_not_bring_old_column_types_back() {
    let bench = Bench::new(&["passes"]).await;
    let send = async |id: Value, person: &str| {
        let id_type = if id.is_string() { "string" } else { "int32" };
        let fields = json!([{ "field": "id", "type": id_type }, { "field": "person", "type": "string" }]);
        let (schema, row) = (json!({ "type": "struct", "fields": fields }), json!({ "id": id, "person": person }));
        let value = format!(r#"{{"schema":{schema},"payload":{row}}}"#);
        bench.send(Record::new("passes", value).key(id.to_string()).partition(0)).await;
    };
    let columns_after = async |args: &[&str]| {
        let ran = bench.run(args, "").await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        let (source, table) = ("crm".to_owned(), ".columns".to_owned());
        let request = ReadSourceRowsRequest { source, table, ..Default::default() };
        let page = bench.cluster.client(0).clone().connectors.read_source_rows(request).await.expect("it answers");
        String::from_utf8(page.into_inner().rows.pop().expect("the columns are stored").content).expect("JSON")
    };
    send(json!(1), "somebody_with_a_long_name").await;
    let old = columns_after(&["run", "--once"]).await;
    send(json!(1), "__debezium_unavailable_value").await;
    send(json!("two"), "ann").await;
    let new = columns_after(&["run", "--once"]).await;
    assert_ne!(old, new);
    assert_eq!(columns_after(&["run", "--once", "--reconcile"]).await, new);
}
