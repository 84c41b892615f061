//! Reads the messages of Kafka partitions between given offsets, in no order across partitions.

use std::collections::BTreeMap;

use super::broker::{Broker, Offsets, PartitionConsumer};
use super::change_batches::Message;
use crate::error::ConnectorError;

/// The messages between two offsets of each partition.
pub(super) struct OffsetRange {
    log: PartitionConsumer,
    /// The current offset and the end of each partition.
    parts: BTreeMap<(String, usize), (i64, i64)>,
}

impl OffsetRange {
    pub(super) async fn new(broker: &Broker, from: &Offsets, to: &Offsets) -> Result<Self, ConnectorError> {
        let log = broker.log(from).await?;
        let end = |partition: &(String, usize)| to.get(partition).copied().unwrap_or_default();
        Ok(Self {
            log,
            parts: from.iter().map(|(partition, from)| (partition.clone(), (*from, end(partition)))).collect(),
        })
    }

    /// The same for the partitions of one topic.
    pub(super) async fn of_topic(
        broker: &Broker,
        topic: &str,
        from: &Offsets,
        to: &Offsets,
    ) -> Result<Self, ConnectorError> {
        let mut from = from.clone();
        from.retain(|(of, _), _| of == topic);
        Self::new(broker, &from, to).await
    }

    /// The number of offsets that are still to be read.
    pub(super) fn remaining(&self) -> u64 {
        self.parts.values().map(|(at, end)| u64::try_from(end - at).unwrap_or_default()).sum()
    }

    /// The next messages; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Message>>, ConnectorError> {
        if self.parts.values().all(|(at, end)| at >= end) {
            return Ok(None);
        }
        let before: Vec<i64> = self.parts.values().map(|(at, _)| *at).collect();
        for ((topic, partition), _) in self.parts.iter().filter(|(_, (at, end))| at >= end) {
            self.log.set_paused(topic, *partition, true).await;
        }
        let mut messages = self.log.next(true).await?;
        messages.retain(|message| {
            let Some((at, end)) = self.parts.get_mut(&(message.topic.clone(), message.partition)) else { return false };
            *at = message.offset + 1;
            message.offset < *end
        });
        for ((partition, (at, end)), before) in self.parts.iter_mut().zip(before) {
            if before >= *end {
                continue;
            }
            if messages.is_empty() {
                // The rest of a partition may consist of entries that consumers never receive.
                *at = (*at).max(self.log.position(&partition.0, partition.1).await.unwrap_or_default());
            }
            if *at > before {
                self.log.note_progress(partition);
            } else if messages.is_empty() {
                self.log.note_stall(partition)?;
            }
        }
        Ok(Some(messages))
    }
}
