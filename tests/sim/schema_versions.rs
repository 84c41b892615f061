//! The part of the oracle (the simulation's reference model) that tracks schema versions: which are stored, and which
//! version answers a given check during a rollout.

use quorate_core::model::{Revision, RolloutBy, SchemaVersionId, TimestampMs, TupleFilter};
use quorate_state_machine::{ChangeReleases, ReleaseChange};

use crate::model::latest;
use crate::workload::{Query, WITHOUT_BANNED};

/// The number of equal parts into which a rollout divides all objects.
const PARTS: u64 = 10_000;

/// A version that answers a part of all objects.
#[derive(Debug, Clone, Copy)]
struct Rolling {
    version: SchemaVersionId,
    by: RolloutBy,
    parts: u64,
    without_banned: bool,
}

impl Rolling {
    fn covers(&self, query: &Query) -> bool {
        let tuple = query.tuple("viewer");
        let object = match self.by {
            RolloutBy::Subject => tuple.subject.object,
            RolloutBy::Resource => tuple.resource,
        };
        let text = format!("{}\0{}\0{}\0", self.version, object.object_type, object.object_id);
        let hash = blake3::hash(text.as_bytes());
        u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("it has 32 bytes")) % PARTS < self.parts
    }
}

/// The versions while the log is replayed.
#[derive(Default)]
pub struct Versions {
    kept: Vec<(SchemaVersionId, String)>,
    rolling: Option<Rolling>,
    /// The index from which writes must also be valid under another version.
    stricter_since: u64,
}

/// The result of a change of the versions.
pub enum VersionChangeResult {
    /// It was refused, or changes nobody's version.
    ToNothing,
    /// The version changes for some.
    ToRollout,
    /// The version changes for all: this one is in force.
    InForce { without_banned: bool },
}

impl Versions {
    /// The revision that writes are answered by, if the active schema is of the entry at `schema`.
    pub fn validating_schema(&self, schema: Option<Revision>) -> Option<Revision> {
        schema.map(|schema| schema.max(Revision::new(self.stricter_since)))
    }

    pub fn is_rolling(&self) -> bool {
        self.rolling.is_some()
    }

    /// Applies the entry at `index`. `is_there` tells whether a tuple matches.
    pub fn change(
        &mut self,
        index: u64,
        ChangeReleases { change, .. }: &ChangeReleases,
        schema: Option<Revision>,
        time: TimestampMs,
        is_there: impl Fn(&TupleFilter) -> bool,
    ) -> VersionChangeResult {
        let is_on_its_way = |rolling: &Option<Rolling>, named| rolling.is_some_and(|it| it.version == named);
        match change {
            ReleaseChange::Keep { text } | ReleaseChange::KeepOnce { text, .. } => {
                if self.kept.iter().all(|(_, known)| known != text) {
                    self.kept.push((SchemaVersionId::new(Revision::new(index), text), text.clone()));
                }
                VersionChangeResult::ToNothing
            }
            ReleaseChange::StartRollout(start) => {
                let kept = self.kept.iter().find(|(version, _)| *version == start.version);
                let (Some((version, text)), None) = (kept, self.rolling) else { return VersionChangeResult::ToNothing };
                let is_outdated = self.validating_schema(schema) != start.replaces || time < start.expired_by;
                if is_outdated || start.orphan_guards.iter().any(is_there) {
                    return VersionChangeResult::ToNothing;
                }
                let without_banned = text.contains(WITHOUT_BANNED);
                let parts = start.share.hundredths().into();
                self.rolling = Some(Rolling { version: *version, by: start.by, parts, without_banned });
                self.stricter_since = index;
                VersionChangeResult::ToRollout
            }
            ReleaseChange::StepRollout { version, share } if is_on_its_way(&self.rolling, *version) => {
                self.rolling = self.rolling.map(|it| Rolling { parts: share.hundredths().into(), ..it });
                VersionChangeResult::ToRollout
            }
            ReleaseChange::StopRollout { version } if is_on_its_way(&self.rolling, *version) => {
                self.rolling = None;
                VersionChangeResult::ToRollout
            }
            ReleaseChange::FinishRollout { version } if is_on_its_way(&self.rolling, *version) => {
                let rolling = self.rolling.take().expect("it is on its way");
                self.kept.retain(|(kept, _)| kept != version);
                VersionChangeResult::InForce { without_banned: rolling.without_banned }
            }
            ReleaseChange::Release { .. } | ReleaseChange::Retire { .. } | ReleaseChange::Restore { .. } => {
                panic!("the simulated clients name no version")
            }
            ReleaseChange::StepRollout { .. }
            | ReleaseChange::StopRollout { .. }
            | ReleaseChange::FinishRollout { .. } => VersionChangeResult::ToNothing,
        }
    }
}

/// Which schema version answered which checks, at all indexes of a run.
#[derive(Default)]
pub struct ActiveSchemas {
    /// Whether the active schema excludes banned users.
    in_force: Vec<(u64, bool)>,
    rolling: Vec<(u64, Option<Rolling>)>,
}

impl ActiveSchemas {
    pub fn enforce(&mut self, index: u64, without_banned: bool) {
        self.in_force.push((index, without_banned));
    }

    pub fn note(&mut self, index: u64, versions: &Versions) {
        self.rolling.push((index, versions.rolling));
    }

    /// How many schemas there were.
    pub fn schemas(&self) -> u64 {
        self.in_force.len() as u64
    }

    /// Whether a check at `index` is answered by a version that is not active yet.
    pub fn is_ahead(&self, query: &Query, index: u64) -> bool {
        latest(&self.rolling, index).copied().flatten().is_some_and(|rolling| rolling.covers(query))
    }

    /// Whether the version that answers the query at `index` excludes banned users.
    pub fn without_banned(&self, query: &Query, index: u64) -> bool {
        let rolling = latest(&self.rolling, index).copied().flatten();
        match rolling.filter(|rolling| rolling.covers(query)) {
            Some(rolling) => rolling.without_banned,
            None => latest(&self.in_force, index).copied().unwrap_or(false),
        }
    }
}
