//! Reads topics twice, as a reload does, but stores nothing: for the daily comparison, and for the test of a changed mapping. The
//! first pass finds the newest message of each row, and the second pass returns those messages, topic by topic.

use super::broker::Offsets;
use super::broker_state::BrokerState;
use super::change_batches::{BatchBuilder, Message};
use super::newest_messages::{NewestMessages, TopicMessages};
use super::offset_range::OffsetRange;
use super::partition_merge::now;
use super::verdicts::LaterEvent;
use crate::error::ConnectorError;
use crate::row::RowKey;

/// The most keys of a first pass, which bounds its memory. Of more keys, each day reads another share.
pub(super) const MAX_KEYS: usize = 1_500_000;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// Which messages belong to one row. The encoding of a row's key can change, as from `{"id":7}` to `{"id": 7}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SameRow {
    /// Those that the cluster stores under one key.
    ByStoredKey,
    /// Those whose keys have the same bytes, as in a reload.
    ByKeyBytes,
}

/// A newest message, with the key under which the cluster stores that message.
pub(super) struct Candidate {
    pub(super) message: Message,
    pub(super) key: RowKey,
    pub(super) later: Option<LaterEvent>,
}

/// Both passes, from the first offsets of the topics to `ends`.
pub(super) struct ReadOnlyPasses<'p> {
    pub(super) found: &'p BrokerState,
    pub(super) ends: &'p Offsets,
    pub(super) same_row: SameRow,
    /// Gets the number of offsets that each fetch has covered.
    pub(super) on_read: &'p (dyn Fn(u64) + Sync),
}

/// The second pass over one topic.
pub(super) struct SecondPass<'p> {
    passes: &'p ReadOnlyPasses<'p>,
    range: OffsetRange,
    newest: TopicMessages,
}

impl ReadOnlyPasses<'_> {
    pub(super) async fn first(&self, builder: &mut BatchBuilder) -> Result<NewestMessages, ConnectorError> {
        let (mut newest, day) = (NewestMessages::default(), now() / DAY_MS);
        let mut range = OffsetRange::new(&self.found.broker, &self.found.first, self.ends).await?;
        while let Some(messages) = self.fetch(&mut range).await? {
            for mut message in messages {
                self.identify(builder, &mut message);
                newest.note(&message);
            }
            newest.limit(MAX_KEYS, day);
        }
        Ok(newest)
    }

    /// `newest` is the result of the first pass.
    pub(super) async fn second(
        &self,
        topic: &str,
        newest: &mut NewestMessages,
    ) -> Result<SecondPass<'_>, ConnectorError> {
        let range = OffsetRange::of_topic(&self.found.broker, topic, &self.found.first, self.ends).await?;
        Ok(SecondPass { passes: self, range, newest: newest.take_topic(topic) })
    }

    async fn fetch(&self, range: &mut OffsetRange) -> Result<Option<Vec<Message>>, ConnectorError> {
        let before = range.remaining();
        let messages = range.next().await?;
        (self.on_read)(before.saturating_sub(range.remaining()));
        Ok(messages)
    }

    /// Gives a message the key that all messages of its row share. Returns the key under which the cluster stores the message.
    fn identify(&self, builder: &mut BatchBuilder, message: &mut Message) -> RowKey {
        let key = builder.stored_key(message);
        if let (SameRow::ByStoredKey, Some(bytes)) = (self.same_row, &mut message.key) {
            *bytes = key.as_str().as_bytes().to_vec();
        }
        key
    }
}

impl SecondPass<'_> {
    /// The newest messages of the next fetch; `None` at the end of the topic.
    pub(super) async fn next(&mut self, builder: &mut BatchBuilder) -> Result<Option<Vec<Candidate>>, ConnectorError> {
        let Some(messages) = self.passes.fetch(&mut self.range).await? else { return Ok(None) };
        let mut candidates = Vec::new();
        for mut message in messages {
            let key = self.passes.identify(builder, &mut message);
            let Some(record) = self.newest.take(&message) else { continue };
            let later = self.newest.later_event(&message, &record);
            candidates.push(Candidate { message, key, later });
        }
        Ok(Some(candidates))
    }
}
