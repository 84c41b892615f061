//! Adds to a synthetic record (a simulated valid run that tests the checkers): relationships with a caveat on `level`,
//! expiring relationships ("passes"), changes of floors (minimum consistency levels), and the last operations of a run.
//! `till` (a cash register) is the object type whose floor changes during the run.

use rand::RngExt as _;

use super::{BEGUN_MS, FLOORS, GRACE_MS, MS, Simulation, Slot, info};
use crate::history::{
    Answer, Failure, Floor, FloorsInForce, LogEntry, Mode, Operation, Outcome, Relationship, Request, Update, Workload,
};

/// How long a pass lasts.
const LASTS_MS: std::ops::Range<u64> = 5..60;

impl Simulation {
    /// A name that only one process writes. After an unknown outcome it takes another one.
    fn own(&self, slot: Slot, workload: Workload) -> String {
        let is_unknown = |o: &&Operation| {
            o.process == slot.process && o.workload == workload && matches!(o.outcome, Outcome::Info(_))
        };
        format!("p{}-{}", slot.process, self.operations.iter().filter(is_unknown).count())
    }

    pub(super) fn caveat(&mut self, slot: Slot) {
        let name: String = self.own(slot, Workload::Caveat);
        let level: u32 = self.random.random_range(1..6);
        if self.random.random_bool(0.4) {
            let relation = ["guest", "guest", "barred"][self.random.random_range(0..3)];
            let granted = Relationship::of(&format!("door:{name}#{relation}@user:u[level:{level}]"));
            self.write(slot, Workload::Caveat, vec![], vec![Update::Touch(granted)], None);
            return;
        }
        let mode = self.any_mode(slot);
        let ask = |relation: &str, level: &str| format!("door:{name}#{relation}@user:u{level}");
        let level = format!("[level:{level}]");
        let queries = [ask("guest", &level), ask("enter", &level), ask("guest", ""), ask("enter", "")];
        self.check(slot, Workload::Caveat, mode, &queries.each_ref().map(String::as_str));
    }

    pub(super) fn expiration(&mut self, slot: Slot) {
        let name = self.own(slot, Workload::Expiration);
        if self.random.random_bool(0.4) {
            let ends = BEGUN_MS + slot.at / MS + self.random.random_range(LASTS_MS);
            let pass = Relationship::of(&format!("pass:{name}#holder@user:u[time:{ends}]"));
            self.write(slot, Workload::Expiration, vec![], vec![Update::Touch(pass)], None);
            return;
        }
        // No read at an exact snapshot: a pass expires, so the answer at one revision changes with time.
        let mode = match self.any_mode(slot) {
            Mode::Exact(_) => Mode::Full,
            mode => mode,
        };
        self.check(slot, Workload::Expiration, mode, &[&format!("pass:{name}#holder@user:u")]);
    }

    /// The cluster removes what has been over for a while.
    pub(super) fn remove_expired(&mut self, at: u64) {
        let is_over = |pass: &Relationship| pass.terms.time.is_some_and(|ends| ends + GRACE_MS <= BEGUN_MS + at / MS);
        let (_, _, mut state, active_schemas) = self.latest().clone();
        let updates: Vec<Update> = state.list("pass", None).into_iter().filter(is_over).map(Update::Delete).collect();
        if !updates.is_empty() {
            state.apply(&updates);
            let index = self.commit(at, state, active_schemas);
            self.log.push(LogEntry { index, op: None, updates, schema: false });
        }
    }

    /// The floors in force of these types.
    pub(super) fn floors_of(&self, kinds: &[&str]) -> Vec<(String, Floor)> {
        let now = self.floors.last().expect("there is a first one");
        let of_kinds = now.floors.iter().filter(|(kind, _)| kinds.contains(&kind.as_str()));
        of_kinds.map(|(kind, floor)| (kind.clone(), *floor)).collect()
    }

    /// Replaces all floors: sets the constant ones in `FLOORS`, and gives the type `till` this floor, or none.
    pub(super) fn set_floors(&mut self, slot: Slot, workload: Workload, till: Option<Floor>) {
        let known = self.floors.last().filter(|known| known.since > 0).cloned();
        let mut floors: std::collections::BTreeMap<String, Floor> =
            FLOORS.map(|(kind, floor)| (kind.to_owned(), floor)).into();
        floors.extend(till.map(|floor| ("till".to_owned(), floor)));
        if known.is_some() {
            floors.insert(format!("turn_{}", slot.index), Floor::Stale(60_000));
        }
        let (_, _, state, active_schemas) = self.latest().clone();
        let index = self.commit(slot.at, state, active_schemas);
        self.floors.push(FloorsInForce { since: index, floors: floors.clone() });
        let is_unknown = known.is_some() && self.random.random_bool(0.2);
        let outcome = if is_unknown { info() } else { Outcome::Ok(Answer::written(index)) };
        self.push(slot, workload, Request::Floors { floors, replaces: known }, outcome);
    }

    /// One operation on the type `till`: process 1 changes its floor, and the others grant `viewer` or check `view`.
    pub(super) fn till(&mut self, slot: Slot) {
        // Only one process, so that each change names the one before it.
        if slot.process == 1 {
            let floor = [None, Some(Floor::Full), Some(Floor::Stale(10))][self.random.random_range(0..3)];
            return self.set_floors(slot, Workload::Floor, floor);
        }
        if self.random.random_bool(0.2) {
            let granted = Relationship::of(&format!("till:v{}#viewer@user:u", slot.process));
            self.write(slot, Workload::Floor, vec![], vec![Update::Touch(granted)], None);
            return;
        }
        let mode = self.any_mode(slot);
        let query = format!("till:v{}#view@user:u", slot.process);
        if matches!(mode, Mode::Exact(_)) && !self.floors_of(&["till"]).is_empty() {
            let failure = Failure { reason: Failure::BELOW_FLOOR.to_owned(), message: String::new() };
            let request = Request::Check { mode, queries: vec![Relationship::of(&query)] };
            return self.push(slot, Workload::Floor, request, Outcome::Fail(failure));
        }
        self.check(slot, Workload::Floor, mode, &[&query]);
    }

    /// Asks after an idle time, writes the last pass, and removes all passes.
    pub(super) fn finish(&mut self) {
        let last = self.operations.iter().map(|operation| operation.end).max().unwrap_or_default();
        let slot = |n: u64| {
            let start = last + (n + 1) * MS;
            Slot { index: 900_000 + n, process: 900_000 + n, start, at: start + 10, end: start + 20 }
        };
        for n in 0..2 {
            let granted = format!("document:idle{n}#viewer@user:u");
            self.write(slot(2 * n), Workload::Idle, vec![], vec![Update::Touch(Relationship::of(&granted))], None);
            self.check(slot(2 * n + 1), Workload::Idle, Mode::Full, &[&granted]);
        }
        let ends = BEGUN_MS + slot(4).at / MS + LASTS_MS.end;
        let pass = Relationship::of(&format!("pass:last#holder@user:u[time:{ends}]"));
        self.write(slot(4), Workload::Audit, vec![], vec![Update::Touch(pass)], None);
        self.remove_expired(slot(4).end + 2 * LASTS_MS.end * MS);
    }
}
