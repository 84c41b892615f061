//! A dry run of the Kafka connector: shows the relationships that a mapping file would derive from the last messages of
//! its topics. Writes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_wire::quorate::v1::row_change;

use super::address::Address;
use super::broker::{Broker, Offsets, PartitionEnd};
use super::change_batches::{BatchBuilder, Message};
use super::mapping_change::Tested;
use super::message::{DecodedMessage, RowEvent};
use super::newest_messages::NewestMessages;
use super::offset_range::OffsetRange;
use super::position::TopicsPosition;
use super::tables::{COLUMNS, Tables};
use crate::change::{RowUpdate, State};
use crate::error::ConnectorError;
use crate::mapping::{Mapping, RowError};
use crate::preview::{Preview, TablePreview};
use crate::row::{ColumnValue, RowKey};

/// How many messages of each topic are shown.
const SAMPLE_ROWS: i64 = 10;

/// How many topics a note lists.
const MAX_LISTED_TOPICS: usize = 10;

/// Names the topics under `prefix` that nobody reads, and that are called like partitions of a mapped table, in any schema.
fn partition_note(prefix: &str, mapped: &[String], mut topics: Vec<String>) -> Option<String> {
    let table = |topic: &str| topic.rsplit('.').next().unwrap_or_default().to_owned();
    let is_part = |topic: &str, whole: &str| {
        let suffix = table(topic).strip_prefix(&table(whole)).and_then(|suffix| suffix.chars().next());
        suffix.is_some_and(|first| first == '_' || first.is_ascii_digit())
    };
    topics.retain(|topic| {
        topic.starts_with(&format!("{prefix}."))
            && !mapped.contains(topic)
            && mapped.iter().any(|it| is_part(topic, it))
    });
    topics.sort();
    topics.truncate(MAX_LISTED_TOPICS);
    (!topics.is_empty()).then(|| {
        format!(
            "these topics are not read, and look like partitions of a mapped table: {}. If they are, their changes are lost: \
             set publish.via.partition.root=true in Debezium and publish_via_partition_root in its publication, and have \
             Debezium read the table again",
            topics.join(", ")
        )
    })
}

/// Passes the last `messages` of `topic` to the builder. The last row must fit the mapping, even if it was deleted since: the next
/// rows will have its columns. An earlier row need not fit if a later message has replaced it, or if the test of a changed mapping
/// has accepted all messages.
fn read_sample(builder: &mut BatchBuilder, topic: &str, messages: &[Message], tested: Tested) -> Result<(), String> {
    let mut newest = NewestMessages::default();
    messages.iter().for_each(|message| newest.note(message));
    let mut newest = newest.take_topic(topic);
    let last_row = messages.iter().rposition(|message| {
        matches!(builder.decode(message), Ok(Some(DecodedMessage { row_event: RowEvent::Row(_), .. })))
    });
    for (at, message) in messages.iter().enumerate() {
        let is_latest = newest.take(message).is_some_and(|record| newest.later_event(message, &record).is_none());
        let must_fit = Some(at) == last_row || (is_latest && tested == Tested::NotAll);
        if must_fit || builder.misfit(message).is_none() {
            builder.read(message)?;
        }
    }
    Ok(())
}

/// Reads the last messages of each mapped table.
pub async fn preview(address: &Address, mapping: &Arc<Mapping>, tested: Tested) -> Result<Preview, ConnectorError> {
    let tables = Tables::new(mapping, &address.prefix);
    let names = tables.topics();
    let broker = Broker::connect(address).await?;
    let topics = broker.topics(&names).await?;
    let mut notes = Vec::from_iter(partition_note(&address.prefix, &names, broker.names().await?));
    let mut shown = Vec::new();
    let mut builder = BatchBuilder::new(tables, TopicsPosition::default());
    for name in names {
        let Some(topic) = topics.get(&name) else {
            notes.push(format!("there is no topic {name}; Debezium creates it with the first row"));
            continue;
        };
        let only = BTreeMap::from([(name.clone(), topic.clone())]);
        let first = broker.offsets(&only, PartitionEnd::First).await?;
        let last = broker.offsets(&only, PartitionEnd::Last).await?;
        if first.values().any(|first| *first > 0) {
            notes.push(format!("topic {name} has lost its beginning; with retention.ms=-1, it keeps all rows"));
        }
        let from: Offsets = last.iter().map(|(at, last)| (at.clone(), first[at].max(last - SAMPLE_ROWS))).collect();
        let mut span = OffsetRange::new(&broker, &from, &last).await?;
        let mut messages = Vec::new();
        while let Some(more) = span.next().await? {
            messages.extend(more);
        }
        messages.sort_by_key(|message| message.time);
        let older = messages.len().saturating_sub(usize::try_from(SAMPLE_ROWS).unwrap_or_default());
        read_sample(&mut builder, &name, &messages[older..], tested).map_err(ConnectorError::Setup)?;
        let batch = builder.take();
        let mut rows = Vec::new();
        for RowUpdate { key, change, .. } in batch.changes.into_ordered() {
            let given = match change.state {
                State::Gone => Ok(Vec::new()),
                State::Present { table, values } if table.lacks_a_value(&values) => {
                    notes.push(format!(
                        "the row {key:.40} of topic {name} is not shown: its message omits a long value that has not \
                         changed, and the connector uses the last value"
                    ));
                    continue;
                }
                State::Present { table, mut values } => {
                    // The looked up rows may be anywhere in their topics.
                    let found: Vec<ColumnValue> =
                        table.lookups().iter().map(|lookup| values[lookup.by].clone()).collect();
                    values.extend(found);
                    table.relationships(&values)
                }
            };
            rows.push((key, given));
        }
        for row in batch.beside.into_iter().filter(|row| row.table != COLUMNS) {
            let Some(row_change::Change::Fails(failed)) = row.change else { continue };
            rows.push((RowKey::stored(&row.key), Err(RowError(failed.reason))));
        }
        let Some(table) = builder.tables.name(&name).cloned() else { continue };
        shown.push(TablePreview { table, rows });
    }
    if !builder.tables.linked().is_empty() {
        notes.push("looked-up values are shown as the keys of their rows".to_owned());
    }
    Ok(Preview { notes, tables: shown })
}
