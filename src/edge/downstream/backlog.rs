//! A bounded buffer of the latest replication messages that this edge received, for downstream edges (*followers*,
//! which replicate from this edge). A reader of the buffer continues after its last position, and a follower that
//! reconnects continues from the log index that it has.
//!
//! Invariant: the newest state includes all stored messages; a reader that starts from that state begins after the last
//! of them.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_wire::quorate::v1::{FollowedChanges, PointFloors, PointModes, PointSuspensions, Progress};

use crate::state::{Schemas, SentSuspensions, State};

/// The most stored changes of relationships, counting one more for each message. A reader that is further behind loads
/// everything again.
const MAX_WEIGHT: usize = 100_000;
/// The most states of schema changes that are kept. Each holds the pages of the graph that have changed since.
const MAX_SCHEMA_STATES: usize = 8;

/// A message that this edge received.
#[derive(Debug)]
pub(crate) enum BacklogMessage {
    Changes(FollowedChanges),
    Schema(Arc<Schemas>),
    Modes(PointModes),
    Floors(PointFloors),
    /// A change, and who is suspended after it.
    Suspensions(PointSuspensions, SentSuspensions),
    Progress(Progress),
}

impl BacklogMessage {
    fn weight(&self) -> usize {
        match self {
            Self::Changes(changes) => changes.updates.len() + 1,
            Self::Suspensions(change, _) => change.suspended.len() + change.resumed.len() + 1,
            Self::Schema(_) | Self::Modes(_) | Self::Floors(_) | Self::Progress(_) => 1,
        }
    }
}

/// The position of a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BacklogPosition(u64);

#[derive(Default)]
pub(super) struct Backlog {
    state: Option<Arc<State>>,
    /// The messages with their indexes, in order.
    entries: VecDeque<(u64, Arc<BacklogMessage>)>,
    /// The position of the first stored message.
    first: u64,
    weight: usize,
    /// All messages of later indexes are stored.
    from: u64,
    /// The active schemas at that index.
    schemas: Option<Arc<Schemas>>,
    /// Who is suspended at that index.
    suspensions: SentSuspensions,
    /// The states at the latest schema changes among the messages, oldest first.
    schema_states: VecDeque<Arc<State>>,
}

impl Backlog {
    /// Adds `messages`, which resulted in `state`.
    pub(super) fn add(&mut self, messages: Vec<(u64, BacklogMessage)>, state: Arc<State>) {
        if self.state.is_none() {
            return self.replace(state);
        }
        for (index, message) in messages {
            // Messages about settings may have an older index.
            let index = index.max(self.entries.back().map_or(self.from, |(last, _)| *last));
            self.weight += message.weight();
            self.entries.push_back((index, Arc::new(message)));
        }
        while self.weight > MAX_WEIGHT
            && let Some((index, oldest)) = self.entries.pop_front()
        {
            self.weight -= oldest.weight();
            self.first += 1;
            self.from = index;
            if let BacklogMessage::Schema(schemas) = &*oldest {
                self.schemas = Some(Arc::clone(schemas));
            }
            if let BacklogMessage::Suspensions(_, after) = &*oldest {
                self.suspensions.clone_from(after);
            }
        }
        let at = state.revision();
        let has_new_schemas = self.state.as_ref().is_some_and(|before| !Arc::ptr_eq(&before.schemas, &state.schemas));
        if has_new_schemas && state.changed == at && state.schemas.sent.index == at.index() {
            self.schema_states.push_back(Arc::clone(&state));
        }
        let from = self.from;
        self.schema_states.retain(|kept| kept.revision().index() >= from);
        if self.schema_states.len() > MAX_SCHEMA_STATES {
            self.schema_states.pop_front();
        }
        self.state = Some(state);
    }

    /// The state at the index from which `schemas` apply, if it is kept.
    pub(super) fn state_with(&self, schemas: &Arc<Schemas>) -> Option<Arc<State>> {
        self.schema_states.iter().find(|kept| Arc::ptr_eq(&kept.schemas, schemas)).cloned()
    }

    /// Replaces the state, so that no reader can continue.
    pub(super) fn replace(&mut self, state: Arc<State>) {
        self.clear();
        self.from = state.revision().index();
        self.schemas = Some(Arc::clone(&state.schemas));
        self.suspensions.clone_from(&state.sent_suspensions);
        self.state = Some(state);
    }

    /// Removes the state.
    pub(super) fn clear(&mut self) {
        // Skips one more position, so that readers after the last message cannot continue either.
        self.first += self.entries.len() as u64 + 1;
        self.entries.clear();
        self.weight = 0;
        self.state = None;
        self.schemas = None;
        self.schema_states.clear();
    }

    /// The newest state, and the position at which its reader continues.
    pub(super) fn newest(&self) -> Option<(Arc<State>, BacklogPosition)> {
        Some((Arc::clone(self.state.as_ref()?), BacklogPosition(self.first + self.entries.len() as u64)))
    }

    /// The schemas at `index`, and where a reader with that state continues; `None` if it cannot.
    pub(super) fn since(&self, index: u64) -> Option<(Arc<Schemas>, BacklogPosition)> {
        let newest = self.state.as_ref()?.revision().index();
        if !(self.from..=newest).contains(&index) {
            return None;
        }
        let read = self.entries.partition_point(|(of, _)| *of <= index);
        let schemas = self.entries.iter().take(read).rev().find_map(|(_, message)| match &**message {
            BacklogMessage::Schema(schemas) => Some(schemas),
            BacklogMessage::Changes(_)
            | BacklogMessage::Modes(_)
            | BacklogMessage::Floors(_)
            | BacklogMessage::Suspensions(..)
            | BacklogMessage::Progress(_) => None,
        });
        Some((Arc::clone(schemas.or(self.schemas.as_ref())?), BacklogPosition(self.first + read as u64)))
    }

    /// The hash of the history up to `index`, if this edge was told it.
    pub(super) fn history_hash(&self, index: u64) -> Option<u64> {
        let newest = self.state.as_ref().filter(|state| state.revision().index() == index);
        let from = self.entries.partition_point(|(of, _)| *of < index);
        let mut messages = self.entries.range(from..).take_while(|(of, _)| *of == index);
        newest.map(|state| state.history_hash).or_else(|| {
            messages.find_map(|(_, message)| match &**message {
                BacklogMessage::Changes(changes) => (changes.index == index).then_some(changes.history_hash),
                BacklogMessage::Progress(progress) => (progress.index == index).then_some(progress.history_hash),
                BacklogMessage::Schema(_)
                | BacklogMessage::Modes(_)
                | BacklogMessage::Floors(_)
                | BacklogMessage::Suspensions(..) => None,
            })
        })
    }

    /// Who is suspended at `index`, from which a reader can continue.
    pub(super) fn suspended_at(&self, index: u64) -> SentSuspensions {
        let read = self.entries.iter().take(self.entries.partition_point(|(of, _)| *of <= index));
        let last = read.rev().find_map(|(_, message)| {
            if let BacklogMessage::Suspensions(_, after) = &**message { Some(after) } else { None }
        });
        last.unwrap_or(&self.suspensions).clone()
    }

    /// At most `max_messages` messages from `position` on, and the position after them; `None` if they are not stored any more.
    pub(super) fn after(
        &self,
        position: BacklogPosition,
        max_messages: usize,
    ) -> Option<(Vec<Arc<BacklogMessage>>, BacklogPosition)> {
        let read = usize::try_from(position.0.checked_sub(self.first)?).ok()?;
        let messages: Vec<Arc<BacklogMessage>> =
            self.entries.iter().skip(read).take(max_messages).map(|(_, message)| Arc::clone(message)).collect();
        let next = BacklogPosition(position.0 + messages.len() as u64);
        Some((messages, next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_builder::StateBuilder;
    use crate::testing::{RELATIONS, SCHEMA, following, loaded, page, schema, take};

    fn state(index: u64) -> Arc<State> {
        let messages = [following(false), schema(index, SCHEMA, &RELATIONS, true), page(1, &[]), loaded(index)];
        let mut builder = StateBuilder::default();
        take(&mut builder, messages).expect("in order");
        Arc::new(builder.state().expect("whole"))
    }

    fn message_at(index: u64) -> (u64, BacklogMessage) {
        (index, BacklogMessage::Progress(Progress { index, ..Progress::default() }))
    }

    #[test]
    fn a_backlog_reader_resumes_from_a_position_or_a_log_index() {
        let mut backlog = Backlog::default();
        assert!(backlog.newest().is_none() && backlog.since(0).is_none());
        backlog.add(vec![message_at(4)], state(5));
        let (_, position) = backlog.newest().expect("there is one");
        backlog.add(vec![message_at(6), message_at(7), message_at(7)], state(7));
        let count = |position, max_messages| backlog.after(position, max_messages).map(|(messages, _)| messages.len());
        assert_eq!((count(position, 9), count(position, 2)), (Some(3), Some(2)));
        let (_, next) = backlog.after(position, 2).expect("kept");
        assert_eq!(count(next, 9), Some(1));
        let since = |index| backlog.since(index).and_then(|(_, position)| count(position, 9));
        assert_eq!([4, 5, 6, 7, 8].map(since), [None, Some(3), Some(2), Some(0), None]);
        let (_, end) = backlog.newest().expect("there is one");
        assert_eq!(count(end, 9), Some(0));
        backlog.replace(state(7));
        assert!(
            [position, next, end].into_iter().all(|position| backlog.after(position, 9).is_none()),
            "another state"
        );
    }

    #[test]
    fn a_full_backlog_drops_its_oldest_messages() {
        let mut backlog = Backlog::default();
        backlog.replace(state(1));
        let (_, position) = backlog.newest().expect("there is one");
        let other = Arc::clone(&state(2).schemas);
        backlog.add(vec![(2, BacklogMessage::Schema(Arc::clone(&other)))], state(2));
        assert!(backlog.after(position, 1).is_some());
        backlog.add((3..MAX_WEIGHT as u64 + 3).map(message_at).collect(), state(MAX_WEIGHT as u64 + 3));
        assert!(backlog.after(position, 1).is_none());
        assert!(backlog.since(1).is_none());
        let (schemas, _) = backlog.since(2).expect("all later ones are there");
        assert!(Arc::ptr_eq(&schemas, &other), "the schemas at that index are known");
    }
}
