//! The recent events of the cluster as this node has seen them, for the console. They are kept in memory only; the log has more.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::clock::wall_clock;

const KEPT: usize = 50;
/// An election this soon after a known cause has that cause.
const CAUSE_MS: u64 = 10_000;

static EVENTS: Mutex<VecDeque<Event>> = Mutex::new(VecDeque::new());

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    Election,
    /// Why a leadership ends.
    ElectionCause,
    Member,
    Upgrade,
    Fence,
}

impl EventKind {
    /// The code for programs.
    pub fn code(self) -> &'static str {
        match self {
            Self::Election => "ELECTION",
            Self::ElectionCause => "ELECTION_CAUSE",
            Self::Member => "MEMBER",
            Self::Upgrade => "UPGRADE",
            Self::Fence => "FENCE",
        }
    }

    /// Records an event of this kind, in place of the oldest one if there are too many.
    pub fn note(self, message: impl Into<String>) {
        let mut events = EVENTS.lock();
        if events.len() == KEPT {
            events.pop_front();
        }
        events.push_back(Event { time_ms: wall_clock().0, kind: self, message: message.into() });
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub time_ms: u64,
    pub kind: EventKind,
    pub message: String,
}

/// Records a new leader. Only the winner knows that nothing but its election timeout made it a candidate.
pub fn note_election(leader: u64, term: u64, has_won: bool) {
    let is_cause = |last: &Event| last.kind == EventKind::ElectionCause && wall_clock().0 < last.time_ms + CAUSE_MS;
    let has_cause = EVENTS.lock().iter().rev().take_while(|it| it.kind != EventKind::Election).any(is_cause);
    if has_won && !has_cause && term > 1 {
        EventKind::ElectionCause.note(format!("node {leader} heard no leader in time, and asked for votes"));
    }
    EventKind::Election.note(format!("node {leader} leads in term {term}"));
}

/// The events, oldest first.
pub fn recent_events() -> Vec<Event> {
    EVENTS.lock().iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_without_another_cause_follows_a_timeout() {
        let kinds = || Vec::from_iter(recent_events().iter().map(|event| event.kind));
        let (election, cause) = (EventKind::Election, EventKind::ElectionCause);
        cause.note("handed over");
        note_election(1, 2, true);
        note_election(2, 3, false);
        note_election(1, 4, true);
        assert_eq!(kinds(), [cause, election, election, cause, election]);
        (0..KEPT).for_each(|_| EventKind::Member.note("joined"));
        assert_eq!(kinds(), [EventKind::Member; KEPT]);
    }
}
