//! Adds the life of a schema version to a synthetic record (a simulated valid run that tests the checkers). The version
//! is stored, released, rolled out in steps, activated or rolled back, and retired. Meanwhile other clients run
//! queries, with or without naming the version.

use rand::RngExt as _;

use super::{MS, Simulation, Slot, info};
use crate::history::{
    Answer, Failure, LogEntry, Mode, Operation, Outcome, ReadMetadata, Relationship, Request, RolloutBy, VersionChange,
    Workload,
};
use crate::oracle::{ActiveSchemas, Rollout, Rules, VERSIONS, is_allowed};

const NAME: &str = "77-0a0b0c0d";
const QUERIES: [&str; 2] = ["memo:m#see@user:ann", "memo:m#see@user:bob"];

/// The version, and the indexes from which requests may name it, or may not any more.
struct Kept {
    version: usize,
    changes: Vec<(u64, bool)>,
}

impl Kept {
    fn is_released(&self, index: u64) -> bool {
        self.changes.iter().rev().find(|(since, _)| *since <= index).is_some_and(|(_, is_released)| *is_released)
    }
}

impl Simulation {
    pub(super) fn roll_out(&mut self) {
        let answered = self.operations.iter().map(|operation| operation.end).max().unwrap_or_default();
        let mut slots = (0..).map(|n: u64| {
            let start = answered + (n + 1) * MS;
            Slot { index: 800_000 + n, process: 800_000 + n, start, at: start + 10, end: start + 20 }
        });
        let in_force = self.latest().3.in_force;
        let version = (in_force + self.random.random_range(1..VERSIONS)) % VERSIONS;
        let by = if self.random.random_bool(0.5) { RolloutBy::Subject } else { RolloutBy::Resource };
        let [first, second] = [2_500, 7_500].map(|most| self.random.random_range(0..=most));
        let answered =
            |share| ActiveSchemas { in_force, rollout: Some(Rollout { name: NAME.to_owned(), version, by, share }) };
        let last = if self.random.random_bool(0.5) {
            (VersionChange::Finish, ActiveSchemas::alone(version))
        } else {
            (VersionChange::Back, ActiveSchemas::alone(in_force))
        };
        let name = || NAME.to_owned();
        let changes = [
            (VersionChange::Keep { version }, ActiveSchemas::alone(in_force)),
            (VersionChange::Release { name: name() }, ActiveSchemas::alone(in_force)),
            (VersionChange::Start { name: name(), by, share: first }, answered(first)),
            (VersionChange::Step { share: second }, answered(second)),
            last.clone(),
            (VersionChange::Retire { name: name() }, last.1),
        ];
        let mut kept = Kept { version, changes: Vec::new() };
        let mut next = || slots.next().expect("there is no last one");
        for (change, active_schemas) in changes {
            self.change_version(next(), change, active_schemas, &mut kept);
            let slot = next();
            let mode = self.any_mode(slot);
            self.check(slot, Workload::Schema, mode, &QUERIES);
            self.lookup(next());
            self.ask_by(next(), &kept);
            if self.latest().3.rollout.is_some() {
                let request = Request::Schema { op: self.name(), version };
                let reason = Failure::WRONG_STATE.to_owned();
                let refused = Outcome::Fail(Failure { reason, message: String::new() });
                self.push(next(), Workload::Schema, request, refused);
            }
        }
    }

    fn change_version(&mut self, slot: Slot, change: VersionChange, active_schemas: ActiveSchemas, kept: &mut Kept) {
        let state = self.latest().2.clone();
        let index = self.commit(slot.at, state, active_schemas);
        if change.is_of_rollout() {
            self.log.push(LogEntry { index, op: None, updates: vec![], schema: true });
        }
        match change {
            VersionChange::Release { .. } => kept.changes.push((index, true)),
            VersionChange::Retire { .. } => kept.changes.push((index, false)),
            VersionChange::Keep { .. }
            | VersionChange::Start { .. }
            | VersionChange::Step { .. }
            | VersionChange::Finish
            | VersionChange::Back => {}
        }
        let is_unknown = change.is_of_rollout() && !self.has_unknown_schema() && self.random.random_bool(0.1);
        let done = Outcome::Ok(Answer::Version { index, name: NAME.to_owned() });
        let request = Request::Version { op: self.name(), change };
        self.push(slot, Workload::Schema, request, if is_unknown { info() } else { done });
    }

    /// Asks by the version. This is refused if it is not released in the requested state, or else in the latest one.
    fn ask_by(&mut self, slot: Slot, kept: &Kept) {
        let mode = self.any_mode(slot);
        let (index, state, _) = self.state(slot, mode);
        let (last, _, latest, _) = self.latest().clone();
        let found = if kept.is_released(index) {
            Some((index, state))
        } else {
            (!matches!(mode, Mode::Exact(_)) && kept.is_released(last)).then_some((last, latest))
        };
        let queries = QUERIES.map(Relationship::of).to_vec();
        let outcome = match found {
            Some((index, state)) => {
                let rules = Rules::version(kept.version);
                let allowed = queries.iter().map(|query| is_allowed(&state, rules, query)).collect();
                Outcome::Ok(Answer::Decided { index, beside: ReadMetadata::default(), allowed })
            }
            None => Outcome::Fail(Failure { reason: Failure::UNKNOWN_VERSION.to_owned(), message: String::new() }),
        };
        let request = Request::Pinned { mode, version: NAME.to_owned(), queries };
        self.push(slot, Workload::Schema, request, outcome);
    }

    /// Whether a change of the schema has an unknown outcome. With two of them, an entry could be of either.
    pub(super) fn has_unknown_schema(&self) -> bool {
        let is_change = |o: &Operation| matches!(o.request, Request::Schema { .. } | Request::Version { .. });
        self.operations.iter().any(|o| is_change(o) && matches!(o.outcome, Outcome::Info(_)))
    }
}
