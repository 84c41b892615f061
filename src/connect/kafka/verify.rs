//! Compares the relationships that a Kafka connector has stored with the database behind the topics, since Debezium and
//! the database can lose changes in ways that no topic shows. Debezium's lag is unknown, so a difference is reported
//! only after it has lasted for a given time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_wire::quorate::v1 as wire;

use super::address::Address;
use super::broker::{Broker, PartitionEnd};
use super::column_types::time_in_key;
use super::exported_rows::{ExportedTable, derive_rows};
use super::message::Decoder;
use super::offset_range::OffsetRange;
use super::partition_merge::now;
use super::position::{TopicsPosition, Verification};
use super::tables::topic;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::mapping::Mapping;
use crate::postgres;
use crate::row::{RowKey, moment};
use crate::source_lease::{PositionUpdate, SourceClaim, SourceLease};
use crate::verification::{Comparison, Verifier};

/// The pause after the first pass; it doubles with each one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// How long, and how often, to look whether the connector has taken its source back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(15);
const RETURN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Where the true rows are.
pub enum DatabaseRows {
    Postgres(postgres::Address),
    /// The topics show which rows have changed since they were exported.
    Exported {
        tables: Vec<ExportedTable>,
        topics: Option<Address>,
    },
}

/// Whether a source follows topics.
pub fn is_kafka(source: &wire::Source) -> bool {
    source.lineage.starts_with("kafka ")
}

/// The last comparison of a Kafka source with its database.
pub fn last_verification(source: &wire::Source) -> Option<Verification> {
    TopicsPosition::read(&source.position)?.verified
}

/// Compares all mapped tables. A change may take `max_lag` from the database to the cluster.
pub async fn verify<C: ConnectorApi>(
    rows: &DatabaseRows,
    mapping: &Arc<Mapping>,
    cluster: &C,
    max_lag: Duration,
) -> Result<Comparison, ConnectorError> {
    let derived = match rows {
        DatabaseRows::Postgres(_) => Vec::new(),
        DatabaseRows::Exported { tables, .. } => derive_rows(tables, mapping, cluster).await?,
    };
    let mut verifier = Verifier::default();
    let mut deadline: Option<Instant> = None;
    let mut pause = FIRST_PAUSE;
    loop {
        let is_last = deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if let DatabaseRows::Postgres(address) = rows {
            postgres::compare_behind_debezium(address, mapping, cluster, &mut verifier, spelling).await?;
        }
        for (table, rows) in &derived {
            rows.iter().for_each(|(key, given)| verifier.add(table, &spelling(key.as_str().to_owned()), given));
            verifier.compare(cluster, mapping.source(), table, u64::MAX, spelling).await?;
        }
        if !verifier.end_pass() {
            return verifier.finish();
        }
        if let DatabaseRows::Exported { tables, topics: Some(address) } = rows {
            ignore_changed_rows(address, tables, &mut verifier).await?;
        }
        if is_last {
            return verifier.finish();
        }
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + max_lag);
        tokio::time::sleep_until(deadline.min(Instant::now() + pause).into()).await;
        pause *= 2;
    }
}

/// Normalizes the times, booleans and bytes in a row key, which Debezium and databases write differently.
fn spelling(key: String) -> String {
    let Some(parts) = RowKey::stored(&key).parts() else { return key };
    let spell = |part: String| match part.as_str() {
        "t" => "true".to_owned(),
        "f" => "false".to_owned(),
        text if text.starts_with("\\x") => from_hex(&text[2..]).map_or(part, |bytes| STANDARD.encode(bytes)),
        text if text.get(4..5) == Some("-") => moment(text).map_or(part, time_in_key),
        _ => part,
    };
    let parts: Vec<String> = parts.into_iter().map(spell).collect();
    RowKey::new(parts.iter().map(String::as_str)).as_str().to_owned()
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}

/// Ignores the rows that have a message from after their export.
async fn ignore_changed_rows(
    address: &Address,
    tables: &[ExportedTable],
    verifier: &mut Verifier,
) -> Result<(), ConnectorError> {
    let broker = Broker::connect(address).await?;
    let mut decoder = Decoder::default();
    for ExportedTable { name, exported_at, .. } in tables {
        let topics = broker.topics(&[topic(&address.prefix, name)]).await?;
        let from = broker.offsets(&topics, PartitionEnd::Since(*exported_at)).await?;
        if from.is_empty() {
            continue;
        }
        let mut range = OffsetRange::new(&broker, &from, &broker.offsets(&topics, PartitionEnd::Last).await?).await?;
        while let Some(messages) = range.next().await? {
            let keys = messages.iter().filter_map(|message| decoder.key(&message.topic, message.key.as_ref()?).ok());
            keys.for_each(|(key, _)| verifier.ignore(&name.to_string(), &spelling(key.as_str().to_owned())));
        }
    }
    Ok(())
}

/// Stores the result with the position of the source. Only the holder of a source can, so this takes the source over for
/// one call.
pub async fn record_verification<C: ConnectorApi>(
    cluster: &C,
    claim: &SourceClaim,
    found: &Comparison,
) -> Result<(), ConnectorError> {
    let list = async || {
        let listed = cluster.list(wire::ListSourcesRequest { source: claim.source.clone() }).await?;
        Ok::<_, ConnectorError>(listed.sources.into_iter().next().unwrap_or_default())
    };
    let known = list().await?;
    let unfinished = || ConnectorError::Later("the source is being read again".to_owned());
    if known.phase() != wire::ReconcilePhase::None {
        return Err(unfinished());
    }
    // A source without a connector must not appear to follow for the length of a lease.
    let lapses_after = if known.held { claim.lapses_after } else { Duration::from_secs(1) };
    let claim = SourceClaim { lapses_after, ..claim.clone() };
    let (mut lease, opened) = SourceLease::open(cluster, &claim, known.mapping, known.lineage, Vec::new()).await?;
    let mut position = TopicsPosition::read(&opened.position).ok_or_else(unfinished)?;
    position.verified = Some(Verification { at: now(), rows: found.rows, differences: found.differences.len() as u64 });
    let progress = known.progress.unwrap_or_default();
    lease.store(Vec::new(), PositionUpdate { position: position.to_bytes(), progress, ..Default::default() }).await?;
    // After a crash of its connector, a source must not look as if somebody had stopped it on purpose.
    if known.held || known.holder.is_empty() {
        lease.release().await;
    }
    let since = Instant::now();
    while known.held && since.elapsed() < RETURN_TIMEOUT && list().await.is_ok_and(|source| !source.held) {
        tokio::time::sleep(RETURN_POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_keys_of_the_database_and_of_debezium_normalize_to_the_same_text() {
        for (database, debezium) in [
            ("2030-01-31,7", "2030-01-31T00:00:00Z,7"),
            ("2030-01-31 13:00:00.5+01", "2030-01-31T12:00:00.500000Z"),
            ("t,a\\,b", "true,a\\,b"),
        ] {
            assert_eq!(spelling(database.to_owned()), spelling(debezium.to_owned()));
        }
        assert_eq!(spelling(RowKey::new(["\\x01ff"]).as_str().to_owned()), "Af8=");
        for key in ["2030-a", "20300131", "äää-", "\\0"] {
            assert_eq!(spelling(key.to_owned()), key);
        }
    }
}
