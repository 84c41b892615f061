//! The *gate* of a job: the states in which the job has written some of its restrictions but not all, in an order that is not
//! safe. Queries that depend on those restrictions fail in these states, by the path that a silent source has.

use serde::{Deserialize, Serialize};

use super::{Revision, SilenceLimit, SourceName, TimestampMs, TypeRelation};

/// The maximum silences that stand for a gate which lasts, and for one that has ended. No source can have either.
const LASTING_MS: u64 = 0;
const ENDED_MS: u64 = u64::MAX;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobGate {
    /// The id of the job.
    pub job: u64,
    pub relations: Vec<TypeRelation>,
    /// The first unsafe state.
    pub from: Revision,
    /// The first safe state after them; `None` while the gate lasts.
    pub until: Option<Revision>,
}

impl JobGate {
    pub fn covers(&self, revision: Revision) -> bool {
        self.from <= revision && self.until.is_none_or(|until| revision < until)
    }

    /// A limit that refuses the gate's relations in all states before its end. Edges of every version obey such a limit.
    pub fn as_limit(&self) -> SilenceLimit {
        SilenceLimit {
            source: SourceName::new(&format!("job-{}", self.job)).expect("letters, a hyphen and digits"),
            relations: self.relations.clone(),
            max_silence_ms: if self.until.is_some() { ENDED_MS } else { LASTING_MS },
            counted_from: TimestampMs(0),
            resumed_at: self.until.unwrap_or_default(),
        }
    }
}

impl SilenceLimit {
    /// Whether the limit stands for the gate of a job.
    pub fn is_gate(&self) -> bool {
        matches!(self.max_silence_ms, LASTING_MS | ENDED_MS)
    }
}
