//! Tests the checkers by mutating the record of a valid run. Each mutation (a "lie"), such as an inverted decision or a
//! lost log entry, breaks the consistency contract, so a checker must report it: a checker that misses a mutation would
//! also miss a bug with the same effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;

use super::Record;
use super::clocks::Clocks;
use super::floors::{above, floors};
use super::new_enemy::queries_of;
use super::pinned_schemas::Pins;
use super::read_bounds::Bounds;
use super::suspensions::{doubtful, user_of};
use crate::history::{
    Answer, Expectation, Failure, FaultRecord, Incident, IncidentKind, LogEntry, Mode, Operation, Outcome,
    ReadMetadata, Relationship, Request, Subject, Tree, Update, Workload,
};
use crate::oracle::{DIVIDED, VERSIONS};

/// One lie, and its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryMutant {
    /// One inverted decision of an operation.
    Decision {
        /// Position of the operation.
        at: usize,
        /// Position of the decision.
        part: usize,
    },
    /// One relationship missing from a listing, or one object or user from a lookup.
    Listing {
        /// Position of the operation.
        at: usize,
        /// Position of the missing part.
        part: usize,
    },
    /// One user too many in a tree.
    Tree {
        /// Position of the operation.
        at: usize,
    },
    /// An answer from parts of different states.
    Torn {
        /// Position of the operation.
        at: usize,
    },
    /// An answer that does not say that a floor raised it, or says so wrongly.
    Raised {
        /// Position of the operation.
        at: usize,
    },
    /// An answer to a read that a floor forbids.
    Unrefused {
        /// Position of the operation.
        at: usize,
    },
    /// A repetition that claims to be the first answer.
    First {
        /// Position of the operation.
        at: usize,
    },
    /// Other content that was accepted under a key.
    Reused {
        /// Position of the operation.
        at: usize,
    },
    /// An answer at an index that its promise forbids.
    Index {
        /// Position of the operation.
        at: usize,
        index: u64,
    },
    /// An answer by a version of the schema that no request may name.
    Unreleased {
        /// Position of the operation.
        at: usize,
    },
    /// A refusal to use a version that requests may name.
    Unnamed {
        /// Position of the operation.
        at: usize,
    },
    /// A write that took effect, reported as failed.
    Denied {
        /// Position of the operation.
        at: usize,
    },
    /// A missing entry of the log.
    LostEntry {
        /// Position in the log.
        at: usize,
    },
    /// A repeated entry of the log.
    RepeatedEntry {
        /// Position in the log.
        at: usize,
    },
    /// An entry whose changes were not requested.
    OtherEntry {
        /// Position in the log.
        at: usize,
    },
    /// A user who is let in by a write in another store.
    Leak {
        /// Position of the operation in the other store.
        at: usize,
    },
    /// An inverted decision of an edge.
    Edge {
        /// Position of the operation of the edge.
        at: usize,
    },
    /// A missing event of a watch.
    LostEvent {
        /// Position of the watcher.
        watch: usize,
        /// Position of the event.
        at: usize,
    },
    /// A repeated event of a watch.
    RepeatedEvent {
        /// Position of the watcher.
        watch: usize,
        /// Position of the event.
        at: usize,
    },
    /// An event of a watch with other changes.
    OtherEvent {
        /// Position of the watcher.
        watch: usize,
        /// Position of the event.
        at: usize,
    },
    /// A node that ended by itself.
    Ended { node: usize },
    /// A node whose memory grows.
    Grown {
        /// Position of the first measurement that grows.
        from: usize,
    },
    /// An expectation of a fault that did not hold.
    Uncontained {
        /// Position of the fault.
        at: usize,
    },
    /// A backup with other relationships.
    Backup {
        /// Position of the fault.
        at: usize,
    },
    /// A trail that lacks its last line.
    Trail {
        /// Position of the trail.
        at: usize,
    },
    /// A different hash.
    Hash {
        /// Position of the sample.
        at: usize,
    },
}

/// All lies that are possible in this record.
pub fn mutants_of(record: &Record) -> Vec<HistoryMutant> {
    let mut mutants = Vec::new();
    let bounds = Bounds::of(record);
    for (at, operation) in record.operations.iter().enumerate() {
        match &operation.outcome {
            Outcome::Ok(answer) => {
                of_answer(&mut mutants, record, &bounds, at, operation, answer);
                let forbidden = forbidden(&bounds, operation).filter(|_| answer.index().is_some());
                mutants.extend(forbidden.map(|index| HistoryMutant::Index { at, index }));
            }
            Outcome::Fail(failure) if failure.reason == Failure::BELOW_FLOOR => {
                // Where floors change, some state may have had none.
                mutants.extend(is_under_floor(record, operation).then_some(HistoryMutant::Unrefused { at }));
            }
            Outcome::Fail(failure) if failure.reason == Failure::KEY_REUSED => {
                mutants.push(HistoryMutant::Reused { at });
            }
            Outcome::Fail(failure) if failure.reason == Failure::UNKNOWN_VERSION => {
                let is_read = operation.request.mode().is_some();
                mutants.extend(is_read.then_some(HistoryMutant::Unreleased { at }));
            }
            Outcome::Fail(_) | Outcome::Info(_) => {}
        }
    }
    of_log(&mut mutants, record);
    let elsewhere = record.elsewhere.iter().flat_map(|elsewhere| &elsewhere.operations).enumerate();
    let is_shut_out = |operation: &Operation| match operation.answer() {
        Some(Answer::Decided { allowed, .. }) => operation.workload == Workload::Store && *allowed == [false],
        Some(_) | None => false,
    };
    let leaks = elsewhere.filter(|(_, operation)| is_shut_out(operation)).map(|(at, _)| HistoryMutant::Leak { at });
    mutants.extend(leaks);
    let is_decided = |o: &Operation| matches!(o.answer(), Some(Answer::Decided { .. })) && is_known(record, o);
    let decided = record.edges.iter().enumerate().filter(|(_, operation)| is_decided(operation));
    mutants.extend(decided.map(|(at, _)| HistoryMutant::Edge { at }));
    for (at, fault) in record.faults.iter().enumerate() {
        mutants.extend((!fault.expectations().is_empty()).then_some(HistoryMutant::Uncontained { at }));
        mutants.extend(fault.backup().map(|_| HistoryMutant::Backup { at }));
    }
    let ends_with_updates = |at: &usize| {
        record.trails[*at]
            .lines
            .last()
            .is_some_and(|line| matches!(line.content, crate::history::TrailContent::Updates(..)))
    };
    mutants.extend((0..record.trails.len()).find(ends_with_updates).map(|at| HistoryMutant::Trail { at }));
    mutants.push(HistoryMutant::Ended { node: 1 });
    mutants
        .extend((record.footprints.len() >= 8).then_some(HistoryMutant::Grown { from: record.footprints.len() / 2 }));
    mutants
}

fn of_answer(
    mutants: &mut Vec<HistoryMutant>,
    record: &Record,
    bounds: &Bounds,
    at: usize,
    operation: &Operation,
    answer: &Answer,
) {
    let is_read = operation.request.mode().is_some();
    mutants.extend(is_read.then_some(HistoryMutant::Torn { at }));
    if let Request::Pinned { version, mode, .. } = &operation.request {
        // A read of one state may be of a time before the version was released.
        let is_named = !matches!(mode, Mode::Exact(_)) && Pins::of(record).is_released_for(version, operation);
        mutants.extend(is_named.then_some(HistoryMutant::Unnamed { at }));
    }
    mutants.extend((is_read && is_under_floor(record, operation)).then_some(HistoryMutant::Raised { at }));
    // An answer by an unknown schema may be anything, and so may one about what expired meanwhile.
    if !is_known(record, operation) || ends_meanwhile(record, operation) {
        return;
    }
    let count = match answer {
        Answer::Listed { relationships, .. } => relationships.len(),
        Answer::Found { ids, .. } => ids.len(),
        Answer::Written { .. } | Answer::Version { .. } | Answer::Decided { .. } | Answer::Expanded { .. } => 0,
    };
    // An empty answer is a lie only if there always was something to find.
    if count > 1 || (count == 1 && is_never_empty(record, bounds, operation)) {
        mutants.extend((0..count).map(|part| HistoryMutant::Listing { at, part }));
    }
    match answer {
        Answer::Decided { allowed, .. } => {
            mutants.extend((0..allowed.len()).map(|part| HistoryMutant::Decision { at, part }));
        }
        Answer::Version { .. } | Answer::Listed { .. } | Answer::Found { .. } => {}
        Answer::Expanded { .. } => mutants.push(HistoryMutant::Tree { at }),
        Answer::Written { index, replayed, .. } => {
            let logged = record.log.iter().any(|entry| entry.index == *index && entry.op.is_some());
            if logged {
                mutants.push(HistoryMutant::Index { at, index: index + 1 });
            }
            // If there are several attempts, one of them may have failed.
            let others = attempts(record, operation);
            if logged && others.is_empty() {
                mutants.push(HistoryMutant::Denied { at });
            }
            let is_first = |other: &&Operation| matches!(other.answer(), Some(Answer::Written { replayed: false, .. }));
            if *replayed && others.iter().any(is_first) {
                mutants.push(HistoryMutant::First { at });
            }
        }
    }
}

/// Whether the type of its objects has a lasting floor.
fn is_under_floor(record: &Record, operation: &Operation) -> bool {
    floors(record).is_some_and(|floors| above(floors, operation).is_some())
}

/// Whether something that it asks about expired at about the same time.
fn ends_meanwhile(record: &Record, operation: &Operation) -> bool {
    if operation.workload != Workload::Expiration || operation.request.mode().is_none() {
        return false;
    }
    let (earliest, latest) = Clocks::of(record).between(operation.start, operation.end);
    let is_asked = |pass: &Relationship| queries_of(&operation.request).iter().any(|asked| asked.id == pass.id);
    let mut written = record.operations.iter().filter_map(|o| o.request.write()).flat_map(|write| &write.updates);
    written.any(|update| {
        let (Update::Touch(pass) | Update::Delete(pass)) = update;
        pass.terms.time.is_some_and(|ends| (earliest..=latest).contains(&ends)) && is_asked(pass)
    })
}

/// Types whose relationships are exchanged and never removed.
const KEPT: [&str; 4] = ["register", "seat", "team", "desk"];

/// Whether what was found existed in every state that the read may be of.
fn is_never_empty(record: &Record, bounds: &Bounds, operation: &Operation) -> bool {
    if let Some(Mode::Exact(_)) = operation.request.mode() {
        return true;
    }
    let set_up = record.operations.iter().filter(|o| o.workload == Workload::Setup).filter_map(Operation::answered_at);
    let is_kept = operation.request.kinds().iter().all(|kind| KEPT.contains(kind));
    is_kept && bounds.least(operation) >= set_up.max()
}

/// Whether the oracle knows the right answer: with two schema changes of unknown outcome, an entry may be either.
/// Nor does it know the index of a suspension of unknown outcome.
fn is_known(record: &Record, operation: &Operation) -> bool {
    if let Some(user) = user_of(operation) {
        return !doubtful(record).contains(user);
    }
    let is_change = |o: &Operation| matches!(o.request, Request::Schema { .. } | Request::Version { .. });
    let unknown = |o: &&Operation| is_change(o) && matches!(o.outcome, Outcome::Info(_));
    !operation.request.kinds().contains(&DIVIDED) || record.operations.iter().filter(unknown).count() < 2
}

/// An index that the promise of a read forbids.
fn forbidden(bounds: &Bounds, operation: &Operation) -> Option<u64> {
    let least = bounds.least(operation)?;
    if let Some(Mode::Exact(_)) = operation.request.mode() { Some(least + 1) } else { least.checked_sub(1) }
}

fn of_log(mutants: &mut Vec<HistoryMutant>, record: &Record) {
    for (at, entry) in record.log.iter().enumerate() {
        mutants.push(HistoryMutant::RepeatedEntry { at });
        if entry.op.is_some() {
            mutants.extend([HistoryMutant::LostEntry { at }, HistoryMutant::OtherEntry { at }]);
        }
        // Expired relationships are certainly removed only if somebody waited for it.
        let is_awaited =
            || record.operations.iter().any(|o| o.workload == Workload::Audit && o.request.write().is_some());
        if (entry.schema && changes_schema(record, at)) || (entry.is_removal() && is_awaited()) {
            mutants.push(HistoryMutant::LostEntry { at });
        }
    }
    for (watch, session) in record.watches.iter().enumerate() {
        for (at, entry) in session.entries.iter().enumerate() {
            mutants.extend([HistoryMutant::LostEvent { watch, at }, HistoryMutant::RepeatedEvent { watch, at }]);
            if entry.op.is_some() {
                mutants.push(HistoryMutant::OtherEvent { watch, at });
            }
        }
    }
    let mut nodes_at: BTreeMap<u64, u64> = BTreeMap::new();
    for sample in &record.chain {
        *nodes_at.entry(sample.applied).or_default() += 1;
    }
    let compared = record.chain.iter().enumerate().filter(|(_, sample)| nodes_at[&sample.applied] > 1);
    mutants.extend(compared.map(|(at, _)| HistoryMutant::Hash { at }));
}

/// Whether an entry is an acknowledged step of a rollout, or certainly changes the active schema.
fn changes_schema(record: &Record, at: usize) -> bool {
    let of_version =
        |o: &Operation| o.request.version_change().is_some() && o.answered_at() == Some(record.log[at].index);
    if record.operations.iter().any(of_version) {
        return true;
    }
    let acknowledged = |entry: &LogEntry| {
        let at_index = record.operations.iter().filter(|o| o.answered_at() == Some(entry.index));
        at_index.filter_map(|o| o.request.schema_version()).map(|version| version % VERSIONS).next()
    };
    let before = record.log[..at].iter().rev().find(|entry| entry.schema).map(acknowledged);
    match (acknowledged(&record.log[at]), before) {
        (Some(_), None) => true,
        (Some(version), Some(Some(before))) => version != before,
        (None, _) | (Some(_), Some(None)) => false,
    }
}

/// Other operations that are attempts at the same write.
fn attempts<'a>(record: &'a Record, operation: &Operation) -> Vec<&'a Operation> {
    let Some(wanted) = operation.request.write() else { return Vec::new() };
    let same = |other: &&Operation| other.request.write().is_some_and(|write| write.op == wanted.op);
    record.operations.iter().filter(|other| other.index != operation.index).filter(same).collect()
}

impl HistoryMutant {
    /// Its kind, in a word.
    pub fn kind(&self) -> String {
        let text = format!("{self:?}");
        text.split(' ').next().unwrap_or_default().to_owned()
    }

    /// The record with this lie.
    pub fn tell(&self, record: &Record) -> Record {
        let mut record = record.clone();
        match *self {
            Self::Decision { at, part } => {
                if let Outcome::Ok(Answer::Decided { allowed, .. }) = &mut record.operations[at].outcome {
                    allowed[part] = !allowed[part];
                }
            }
            Self::Listing { at, part } => match &mut record.operations[at].outcome {
                Outcome::Ok(Answer::Listed { index, relationships, .. }) => {
                    relationships.remove(part);
                    *index = index.filter(|_| !relationships.is_empty());
                }
                Outcome::Ok(Answer::Found { index, ids, .. }) => {
                    ids.remove(part);
                    *index = index.filter(|_| !ids.is_empty());
                }
                Outcome::Ok(
                    Answer::Written { .. } | Answer::Version { .. } | Answer::Decided { .. } | Answer::Expanded { .. },
                )
                | Outcome::Fail(_)
                | Outcome::Info(_) => {}
            },
            Self::Tree { at } => {
                if let Outcome::Ok(Answer::Expanded { tree, .. }) = &mut record.operations[at].outcome {
                    let whole = tree.clone();
                    *tree = Tree::Union(vec![whole, stranger()]);
                }
            }
            Self::Torn { at } => fail(&mut record.operations[at], Failure::NONSENSE),
            Self::Raised { at } => {
                if let Some(beside) = beside_of(&mut record.operations[at]) {
                    beside.raised = if beside.raised.is_none() { Some("for nothing".to_owned()) } else { None };
                }
            }
            Self::Unrefused { at } => {
                let said = Answer::Decided { index: 1, beside: ReadMetadata::default(), allowed: vec![false] };
                record.operations[at].outcome = Outcome::Ok(said);
            }
            Self::Unreleased { at } => {
                let allowed = vec![false; queries_of(&record.operations[at].request).len()];
                let said = Answer::Decided { index: 1, beside: ReadMetadata::default(), allowed };
                record.operations[at].outcome = Outcome::Ok(said);
            }
            Self::Unnamed { at } => fail(&mut record.operations[at], Failure::UNKNOWN_VERSION),
            Self::First { at } => {
                if let Outcome::Ok(Answer::Written { replayed, .. }) = &mut record.operations[at].outcome {
                    *replayed = false;
                }
            }
            Self::Reused { at } => {
                record.operations[at].outcome = Outcome::Ok(Answer::written(1));
            }
            Self::Index { at, index: new } => match &mut record.operations[at].outcome {
                Outcome::Ok(
                    Answer::Written { index, .. }
                    | Answer::Version { index, .. }
                    | Answer::Decided { index, .. }
                    | Answer::Expanded { index, .. },
                ) => *index = new,
                Outcome::Ok(Answer::Listed { index, .. } | Answer::Found { index, .. }) => *index = Some(new),
                Outcome::Fail(_) | Outcome::Info(_) => {}
            },
            Self::Denied { at } => fail(&mut record.operations[at], "UNAVAILABLE"),
            Self::Leak { at } => {
                let operation = record.elsewhere.as_mut().map(|elsewhere| &mut elsewhere.operations[at]);
                if let Some(Outcome::Ok(Answer::Decided { allowed, .. })) = operation.map(|it| &mut it.outcome) {
                    allowed.fill(true);
                }
            }
            Self::Edge { at } => {
                if let Outcome::Ok(Answer::Decided { allowed, .. }) = &mut record.edges[at].outcome {
                    allowed[0] = !allowed[0];
                }
            }
            Self::LostEntry { at } => {
                record.log.remove(at);
            }
            Self::RepeatedEntry { at } => {
                let entry = record.log[at].clone();
                record.log.insert(at, entry);
            }
            Self::OtherEntry { at } => turn_around(&mut record.log[at]),
            Self::LostEvent { watch, at } => {
                record.watches[watch].entries.remove(at);
            }
            Self::RepeatedEvent { watch, at } => {
                let entry = record.watches[watch].entries[at].clone();
                record.watches[watch].entries.insert(at, entry);
            }
            Self::OtherEvent { watch, at } => turn_around(Arc::make_mut(&mut record.watches[watch].entries[at])),
            Self::Ended { node } => {
                let time = 0;
                let how = IncidentKind::Stopped;
                let words = String::new();
                record.settings.endings.push(Incident { time, unobserved: 0, node, how, words });
            }
            Self::Grown { from } => {
                record.footprints[from..].iter_mut().for_each(|footprint| footprint.resident_kib *= 4);
            }
            Self::Uncontained { at } => {
                record.faults[at].detail[FaultRecord::EXPECTATIONS] = json!([Expectation::always("a lie", false)]);
            }
            Self::Backup { at } => record.faults[at].detail[FaultRecord::BACKUP]["listings"][0]["hash"] = json!("0"),
            Self::Trail { at } => _ = record.trails[at].lines.pop(),
            Self::Hash { at } => record.chain[at].hash.push('0'),
        }
        record
    }
}

fn fail(operation: &mut Operation, reason: &str) {
    operation.outcome = Outcome::Fail(Failure { reason: reason.to_owned(), message: String::new() });
}

fn beside_of(operation: &mut Operation) -> Option<&mut ReadMetadata> {
    match &mut operation.outcome {
        Outcome::Ok(
            Answer::Decided { beside, .. }
            | Answer::Listed { beside, .. }
            | Answer::Found { beside, .. }
            | Answer::Expanded { beside, .. },
        ) => Some(beside),
        Outcome::Ok(Answer::Written { .. } | Answer::Version { .. }) | Outcome::Fail(_) | Outcome::Info(_) => None,
    }
}

fn stranger() -> Tree {
    let nowhere = "nowhere".to_owned();
    Tree::Leaf {
        kind: nowhere.clone(),
        id: nowhere.clone(),
        relation: nowhere,
        subjects: vec![Subject::user("stranger")],
    }
}

fn turn_around(entry: &mut LogEntry) {
    if let Some(update) = entry.updates.first_mut() {
        *update = match update.clone() {
            Update::Touch(relationship) => Update::Delete(relationship),
            Update::Delete(relationship) => Update::Touch(relationship),
        };
    }
}
