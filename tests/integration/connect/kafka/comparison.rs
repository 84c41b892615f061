//! Tests the daily comparison of a Kafka source with its topics. The connector's clock is put ahead. The random histories check
//! that a correct source is not reloaded.

use krafka::Record;
use serde_json::Value;

use super::super::stop;
use super::Bench;
use crate::harness::wire::cluster::ListSourcesRequest;
use crate::harness::{SETTLE_LIMIT, eventually, logged};

const HOUR_MS: u64 = 3_600_000;

/// An update of a pass, at a position in PostgreSQL's log that is also its time.
fn pass(id: u32, person: &str, position: u64) -> Record {
    let sequence = format!(r#""[\"{}\",\"{position}\"]""#, position - 8);
    let source = format!(r#"{{"snapshot":"false","lsn":{position},"sequence":{sequence},"ts_ms":{position}}}"#);
    let value = format!(r#"{{"op":"u","after":{{"id":{id},"person":{person}}},"source":{source}}}"#);
    Record::new("crm.public.passes", value).key(format!(r#"{{"id":{id}}}"#)).partition(0)
}

impl Bench {
    async fn position(&self) -> Value {
        let listed = self.cluster.client(0).clone().connectors.list_sources(ListSourcesRequest::default()).await;
        let source = listed.expect("it answers").into_inner().sources.pop().unwrap_or_default();
        serde_json::from_slice(&source.position).unwrap_or_default()
    }

    /// Puts the connector's clock ahead, and waits until the connector has read its topics at that time.
    async fn set_clock(&self, ahead_ms: u64) {
        let (new, file) = (self.home.path().join("clock.new"), self.home.path().join("clock"));
        std::fs::write(&new, ahead_ms.to_string()).and_then(|()| std::fs::rename(new, file)).expect("writable");
        let time = jiff::Timestamp::now().as_millisecond().unsigned_abs() + ahead_ms;
        eventually("the connector has the time", 2 * SETTLE_LIMIT, async || {
            if self.position().await["time"].as_u64() >= Some(time) { Ok(()) } else { Err(self.log()) }
        })
        .await;
    }

    pub(super) async fn await_holders(&self, holders: &[&str]) {
        eventually("the holders of passes", 2 * SETTLE_LIMIT, async || {
            let found = self.relationships().await;
            let found: Vec<&str> = found.iter().filter_map(|it| it.rsplit(':').next()).collect();
            if found == holders { Ok(()) } else { Err(format!("{found:?}: {}", self.log())) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_difference_that_lasts_is_repaired_and_revocations_arrive_meanwhile() {
    assert!(repairs_a_difference(None).await);
    assert!(!repairs_a_difference(Some("comparison-finds-nothing")).await);
}

/// Returns `false` if the comparison ends without finding the difference.
async fn repairs_a_difference(mutant: Option<&str>) -> bool {
    let bench = Bench::new(&["crm.public.passes"]).await;
    let mut command = bench.command(&["run"], "crm");
    command.env("QUORATE_CLOCK_AHEAD_FILE", bench.home.path().join("clock"));
    command.envs(mutant.map(|mutant| ("QUORATE_MUTANT", mutant)));
    bench.send(pass(1, "\"tom\"", 9_000)).await;
    bench.send(pass(2, "\"ann\"", 9_100)).await;
    // These are no differences: a row that fails, an unreadable one, one without a key, an omitted value, and another encoding of a key.
    bench.send(pass(3, "\"not valid\"", 9_200)).await;
    bench.send(Record::new("crm.public.passes", "{").key(r#"{"id":4}"#)).await;
    bench.send(Record::new("crm.public.passes", "{")).await;
    bench.send(pass(5, "\"somebody_with_a_long_name\"", 9_300)).await;
    bench.send(pass(6, "\"old\"", 9_400)).await;
    let mut connector = bench.spawn(command);
    bench.await_stored().await;
    bench.send(pass(5, "\"__debezium_unavailable_value\"", 9_500)).await;
    bench.send(pass(6, "\"new\"", 9_600).key(r#"{"id": 6}"#)).await;
    // The database has moved to a server with an earlier clock, so the stream skips Tom's revocation.
    bench.send(pass(1, "null", 200)).await;
    bench.await_stored().await;
    bench.await_holders(&["tom", "ann", "somebody_with_a_long_name", "new"]).await;

    // A single step would look like an outage that outlasts Kafka's tombstones.
    bench.set_clock(13 * HOUR_MS).await;
    assert!(!bench.log().contains("comparing all topics"));
    bench.set_clock(25 * HOUR_MS).await;
    logged("comparing all topics", || bench.log()).await;
    bench.send(pass(2, "null", 9_700)).await;
    bench.await_holders(&["tom", "somebody_with_a_long_name", "new"]).await;

    let mut ahead_ms = 25 * HOUR_MS;
    while !bench.log().contains("rows differ") {
        if bench.log().contains("found no difference") {
            stop(&mut connector).await;
            return false;
        }
        ahead_ms += 61_000;
        assert!(ahead_ms < 26 * HOUR_MS, "{}", bench.log());
        bench.set_clock(ahead_ms).await;
    }
    assert!(bench.log().contains("1 rows differ from their messages, such as the row 1 of"), "{}", bench.log());
    bench.await_holders(&["somebody_with_a_long_name", "new"]).await;
    eventually("the repair is counted", SETTLE_LIMIT, async || {
        let findings = bench.position().await["findings"].clone();
        if findings["differences"].as_u64() >= Some(1) { Ok(()) } else { Err(findings) }
    })
    .await;
    stop(&mut connector).await;
    true
}
