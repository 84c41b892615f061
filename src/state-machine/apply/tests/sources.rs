//! Tests how the rows of a source (a database or topic that a connector reads) are applied: rows that arrive twice,
//! late, or out of order, rows that yield the same relationship, and rows that are missing from a resynchronization.

mod histories;
mod qualifiers;
mod silence;

use std::collections::BTreeSet;
use std::slice::from_ref;

use quorate_core::model::{Lineage, RowName, RowVersion, SourceName, TypeRelation};

use super::*;
use crate::{
    ChangeSource, Ingest, OpenSource, Phase, ReconcileReason, RowChange, RowUpdate, SourceBound, SourceChange,
    SourceCounts, SourceLeaseToken, SourceRefusal, SourceReport, SourceState, SweepStep, find_row, find_source,
};

const HOLDER: &str = "one";

fn source() -> SourceName {
    SourceName::new("crm").unwrap()
}

fn viewer() -> TypeRelation {
    let key = key(1, 1);
    TypeRelation { object_type: key.resource.object_type, relation: key.relation }
}

fn change(change: SourceChange) -> CommandBody {
    CommandBody::ChangeSource(ChangeSource { store: STORE, source: source(), change })
}

fn register(relations: &[TypeRelation]) -> CommandBody {
    change(SourceChange::Register { relations: relations.iter().cloned().collect() })
}

fn open(replaces: u64, mapping: &[u8], lineage: &str) -> CommandBody {
    change(SourceChange::Open(OpenSource {
        replaces,
        holder: HOLDER.into(),
        hold_ms: 30_000,
        mapping: mapping.to_vec(),
        lineage: lineage.into(),
        cluster: Lineage(7),
        relations: BTreeSet::from([viewer()]),
    }))
}

fn session(epoch: u64) -> SourceLeaseToken {
    SourceLeaseToken { epoch, holder: HOLDER.into() }
}

fn begin(epoch: u64, position: &[u8]) -> CommandBody {
    change(SourceChange::BeginReconcile { session: session(epoch), position: position.to_vec() })
}

fn start_sweep(epoch: u64, share: u32) -> CommandBody {
    change(SourceChange::StartSweep { session: session(epoch), share })
}

fn sweep(epoch: u64, version: u64, rows: &[&str], strays: Vec<TupleKey>, last: bool) -> CommandBody {
    let rows = rows.iter().map(|key| row(key)).collect();
    change(SourceChange::Sweep(SweepStep { session: session(epoch), version, rows, strays, last }))
}

fn row(key: &str) -> RowName {
    RowName::new("members", key).unwrap()
}

/// A row with this version that gives these relationships.
fn gives(name: &str, version: u64, keys: &[TupleKey]) -> RowChange {
    let tuples = keys.iter().cloned().map(Tuple::unqualified).collect();
    sent(name, version, RowUpdate::Gives(tuples))
}

fn sent(name: &str, version: u64, state: RowUpdate) -> RowChange {
    RowChange { row: row(name), version: RowVersion { number: version, part: 0 }, state, content: Vec::new() }
}

fn ingest(epoch: u64, schema: u64, from: &[u8], to: &[u8], changes: Vec<RowChange>) -> CommandBody {
    CommandBody::Ingest(Ingest {
        store: STORE,
        source: source(),
        session: session(epoch),
        schema_revision: Some(Revision::new(schema)),
        from: from.to_vec(),
        to: to.to_vec(),
        changes,
        progress: None,
        complete_to: 0,
        settled_below: 0,
    })
}

/// Any command about a source, mostly at the wrong time.
pub(super) fn any_body() -> impl Strategy<Value = CommandBody> {
    let rows = prop::collection::btree_map(0..4u8, (0..3u64, prop::option::of((0..4u8, 0..4u8))), 0..4);
    let state = |what: Option<(u8, u8)>| match what {
        Some((document, user)) => RowUpdate::Gives(vec![Tuple::unqualified(key(document, user))]),
        None => RowUpdate::Gone,
    };
    let to_rows = move |rows: std::collections::BTreeMap<u8, (u64, Option<(u8, u8)>)>| -> Vec<RowChange> {
        rows.into_iter().map(|(name, (version, what))| sent(&name.to_string(), version, state(what))).collect()
    };
    prop_oneof![
        1 => Just(register(&[viewer()])),
        1 => (0..2u64).prop_map(|replaces| open(replaces, b"m", "pg")),
        1 => (1..3u64).prop_map(|epoch| begin(epoch, b"0")),
        4 => (1..3u64, 0..3u8, rows).prop_map(move |(epoch, from, rows)| {
            ingest(epoch, 1, &[b'0' + from], &[b'1' + from], to_rows(rows))
        }),
    ]
}

/// A log that is applied entry by entry, to both stores.
struct Log {
    memory: Arc<MemoryStore>,
    durable: Arc<RocksStore>,
    _dir: tempfile::TempDir,
    index: u64,
    now: u64,
}

impl Log {
    /// With a schema at 1 and the level at 2.
    fn begin() -> Self {
        let (dir, durable) = rocks();
        let mut log = Self { memory: Arc::new(MemoryStore::new()), durable, _dir: dir, index: 0, now: 1_000 };
        assert_eq!(log.apply(schema(None, vec![])), Outcome::Done);
        assert_eq!(log.apply(raise(6, &[])), Outcome::Done);
        log
    }

    /// A log with an opened source, whose first reconcile has begun, at position `0`.
    fn sending() -> Self {
        let mut log = Self::begin();
        for body in [register(&[viewer()]), open(0, b"m", "pg"), begin(1, b"0")] {
            log.take(body);
        }
        log
    }

    fn apply(&mut self, body: CommandBody) -> Outcome {
        self.index += 1;
        let entries = [when(self.now, self.index, body)];
        let outcome = apply(&self.memory, &entries, 1).remove(0).outcome;
        assert_eq!(apply(&self.durable, &entries, 1).remove(0).outcome, outcome);
        assert_eq!(dump(&*self.memory), dump(&*self.durable));
        outcome
    }

    fn take(&mut self, body: CommandBody) -> SourceReport {
        match self.apply(body) {
            Outcome::SourceChanged(report) => report,
            other => panic!("{other:?}"),
        }
    }

    fn refuse(&mut self, body: CommandBody) -> SourceRefusal {
        match self.apply(body) {
            Outcome::Refused(Refusal::Source(refusal)) => refusal,
            other => panic!("{other:?}"),
        }
    }

    fn tuples(&self) -> Vec<TupleKey> {
        dump(&*self.memory).tuples.into_iter().map(|row| row.tuple.key).collect()
    }

    fn state(&self) -> SourceState {
        let state = find_source(&*self.memory, STORE, &source()).unwrap().unwrap();
        assert_eq!(find_source(&*self.durable, STORE, &source()).unwrap().as_ref(), Some(&state));
        state
    }
}

#[test]
fn rows_are_taken_once_and_from_their_holder_only() {
    let mut log = Log::begin();
    let early = ingest(1, 1, b"", b"1", vec![]);
    assert_eq!(log.refuse(early), SourceRefusal::Unknown);
    assert!(log.take(register(&[viewer()])).finished);
    assert!(!log.take(register(&[viewer()])).finished, "it is there");
    log.take(open(0, b"m", "pg"));
    let reasons = BTreeSet::from([ReconcileReason::New]);
    let first = || ingest(1, 1, b"0", b"1", vec![gives("a", 1, &[key(1, 1)])]);
    assert_eq!(log.refuse(ingest(1, 1, b"", b"1", vec![])), SourceRefusal::ReconcileDue { reasons });
    log.take(begin(1, b"0"));
    assert_eq!(log.take(first()).counts.applied, 1);
    let stored_at = Revision::new(log.index);
    assert_eq!(log.refuse(first()), SourceRefusal::Elsewhere { position: b"1".to_vec(), stored_at });
    assert_eq!(log.refuse(open(0, b"m", "pg")), SourceRefusal::Lost(session(1)), "somebody was quicker");
    assert_eq!(log.take(open(1, b"m", "pg")).epoch, 2);
    let late = ingest(1, 1, b"1", b"2", vec![gives("a", 2, &[])]);
    assert_eq!(log.refuse(late), SourceRefusal::Lost(session(2)));
    assert_eq!(log.tuples(), [key(1, 1)]);
    let metadata = dump(&*log.memory).changes.last().unwrap().1.metadata_json.clone();
    assert_eq!(metadata, "{\"source\":\"crm\"}");
}

#[test]
fn only_a_source_writes_the_relations_that_it_owns() {
    use UpdateKind::{Delete, Touch};
    let mut log = Log::begin();
    assert_eq!(log.apply(write(1, vec![], vec![(Touch, key(1, 1))])), Outcome::Done);
    log.take(register(&[viewer()]));
    let owned = Outcome::Refused(Refusal::OwnedBySource { relation: viewer(), source: source() });
    for kind in [Touch, Delete] {
        assert_eq!(log.apply(write(1, vec![], vec![(kind, key(2, 2))])), owned);
    }
    assert_eq!(log.apply(delete(1, 10, false)), owned);
    assert_eq!(log.apply(deletion::step(1, 10, None)), owned);
    assert_eq!(log.apply(delete(9, 10, false)), Outcome::Deleted { count: 0, partial: false }, "it matches nothing");
    let other = SourceName::new("hr").unwrap();
    let relations = BTreeSet::from([viewer()]);
    let body = ChangeSource { store: STORE, source: other, change: SourceChange::Register { relations } };
    let refusal = SourceRefusal::OwnedBy { relation: viewer(), source: source() };
    assert_eq!(log.refuse(CommandBody::ChangeSource(body)), refusal);
    // Others may write once the source is gone.
    log.take(change(SourceChange::Remove { keep: true }));
    assert_eq!(log.apply(delete(1, 10, false)), owned);
    let step = SourceChange::RemoveStep { rows: vec![], others: vec![], last: true };
    assert!(log.take(change(step)).finished);
    assert_eq!(log.apply(delete(1, 10, false)), Outcome::Deleted { count: 1, partial: false });
}

#[test]
fn a_relationship_goes_with_the_last_row_that_gives_it() {
    let mut log = Log::sending();
    let shared = key(1, 1);
    let other = key(2, 2);
    let rows = vec![gives("a", 1, from_ref(&shared)), gives("b", 1, &[shared.clone(), other.clone()])];
    assert_eq!(log.take(ingest(1, 1, b"0", b"1", rows)).counts.shared, 1);
    log.take(ingest(1, 1, b"1", b"2", vec![sent("b", 2, RowUpdate::Gone)]));
    assert_eq!((log.tuples(), log.state().counts.shared), (vec![shared.clone()], 0));
    // A relationship moves from one row to another in one entry: no change is reported.
    let changes = dump(&*log.memory).changes.len();
    let moved = vec![gives("a", 3, &[]), gives("c", 3, from_ref(&shared))];
    log.take(ingest(1, 1, b"2", b"3", moved));
    assert_eq!((log.tuples(), dump(&*log.memory).changes.len()), (vec![shared], changes));
    log.take(ingest(1, 1, b"3", b"4", vec![gives("c", 4, from_ref(&other))]));
    assert_eq!(log.tuples(), [other]);
}

#[test]
fn rows_that_give_one_relationship_in_several_ways_give_it_in_the_one_that_lasts() {
    let mut log = Log::sending();
    let until = |name: &str, version, at: Option<u64>| {
        let qualifiers = Qualifiers { caveat: None, expires_at: at.map(TimestampMs) };
        sent(name, version, RowUpdate::Gives(vec![Tuple { key: key(1, 1), qualifiers }]))
    };
    let ends = |log: &Log| -> Vec<Option<u64>> {
        dump(&*log.memory).tuples.iter().map(|row| row.tuple.qualifiers.expires_at.map(|at| at.0)).collect()
    };
    log.take(ingest(1, 1, b"0", b"1", vec![until("a", 1, Some(5_000)), until("b", 1, Some(9_000))]));
    assert_eq!(ends(&log), [Some(9_000)]);
    log.take(ingest(1, 1, b"1", b"2", vec![until("c", 2, None)]));
    assert_eq!(ends(&log), [None]);
    log.take(ingest(1, 1, b"2", b"3", vec![sent("c", 3, RowUpdate::Gone), sent("b", 3, RowUpdate::Gone)]));
    assert_eq!(ends(&log), [Some(5_000)]);
    // An expired relationship may be gone when its row is deleted, or another row may give it.
    log.now = 6_000;
    assert_eq!(log.apply(expiration::remove(5_500, &[1])), Outcome::Deleted { count: 1, partial: false });
    log.take(ingest(1, 1, b"3", b"4", vec![until("d", 4, None)]));
    log.take(ingest(1, 1, b"4", b"5", vec![sent("a", 5, RowUpdate::Gone)]));
    assert_eq!(ends(&log), [None]);
    log.take(ingest(1, 1, b"5", b"6", vec![sent("d", 6, RowUpdate::Gone)]));
    assert_eq!(ends(&log), []);
}

#[test]
fn an_unapplied_row_gives_no_tuples_and_can_be_applied_with_the_same_version() {
    let mut log = Log::sending();
    let counts = |log: &Log| {
        let SourceCounts { applied, unaccepted, waiting, failed, retried, .. } = log.state().counts;
        [applied, unaccepted, waiting, failed, retried]
    };
    log.take(ingest(1, 1, b"0", b"1", ["a", "b", "c"].map(|name| gives(name, 1, &[key(1, 1)])).to_vec()));
    let tuples = vec![Tuple::unqualified(key(2, 2))];
    let reason = "why".to_owned();
    let unapplied = vec![
        sent("a", 2, RowUpdate::Unaccepted { tuples, reason: reason.clone() }),
        sent("b", 2, RowUpdate::Waits { reason: reason.clone() }),
        sent("c", 2, RowUpdate::Fails { reason }),
    ];
    log.take(ingest(1, 1, b"1", b"2", unapplied));
    assert_eq!((log.tuples(), counts(&log)), (vec![], [0, 1, 1, 1, 0]));
    let retry = |schema, accepted: &[&str], handed_back: &[&str]| {
        let rows = |names: &[&str]| names.iter().map(|name| row(name)).collect();
        let schema_revision = Revision::new(schema);
        let accepted = rows(accepted);
        let handed_back = rows(handed_back);
        change(SourceChange::Retry { schema_revision, accepted, all: true, handed_back })
    };
    let changed = Outcome::Refused(Refusal::SchemaChanged { current: Some(Revision::new(1)) });
    assert_eq!(log.apply(retry(9, &["a"], &[])), changed);
    assert_eq!(log.take(retry(1, &["a", "b"], &["c"])).validated_by, Some(Revision::new(1)));
    assert_eq!((log.tuples(), counts(&log)), (vec![key(2, 2)], [1, 0, 1, 0, 1]));
    log.take(ingest(1, 1, b"2", b"3", vec![gives("b", 2, &[key(3, 3)]), gives("c", 2, &[]), gives("a", 2, &[])]));
    assert_eq!((log.tuples(), counts(&log)), (vec![key(2, 2), key(3, 3)], [3, 0, 0, 0, 0]), "a was applied before");
}

#[test]
fn a_reconcile_removes_unsent_rows_unless_they_are_too_many() {
    let mut log = Log::begin();
    // A relationship that others wrote, and that no row gives.
    assert_eq!(log.apply(write(1, vec![], vec![(UpdateKind::Touch, key(8, 8))])), Outcome::Done);
    for body in [register(&[viewer()]), open(0, b"m", "pg"), begin(1, b"0")] {
        log.take(body);
    }
    let rows =
        |version| ["a", "b", "c"].map(|name| gives(name, version, &[key(1, name.as_bytes()[0] - b'a')])).to_vec();
    log.take(ingest(1, 1, b"0", b"1", rows(5)));
    log.take(start_sweep(1, 500));
    assert!(log.take(sweep(1, 5, &[], vec![key(8, 8), key(1, 0)], true)).finished);
    assert_eq!(log.tuples(), [key(1, 0), key(1, 1), key(1, 2)], "what a row gives is no stray");
    assert_eq!(log.state().phase, Phase::Idle);

    // Another mapping: each row is sent again with its version, and one is not.
    log.take(open(1, b"n", "pg"));
    assert_eq!(
        (log.state().phase, log.state().reasons),
        (Phase::Due, BTreeSet::from([ReconcileReason::MappingChanged]))
    );
    log.take(begin(2, b"s"));
    let again = vec![gives("a", 5, &[key(2, 0)]), gives("b", 5, &[key(1, 1)])];
    log.take(ingest(2, 1, b"s", b"t", again));
    assert_eq!(log.tuples(), [key(1, 1), key(1, 2), key(2, 0)]);
    assert_eq!(log.refuse(start_sweep(2, 500)), SourceRefusal::WouldSweep { rows: 1, of_rows: 3 });
    log.take(change(SourceChange::ConfirmSweep));
    log.take(start_sweep(2, 500));
    assert!(!log.take(sweep(2, 9, &["a"], vec![], true)).finished, "one is left, and it is another");
    assert!(log.take(sweep(2, 9, &["b", "c"], vec![], true)).finished);
    assert_eq!(log.tuples(), [key(1, 1), key(2, 0)]);
    log.take(ingest(2, 1, b"t", b"u", vec![gives("c", 8, &[key(1, 2)])]));
    assert_eq!(log.tuples(), [key(1, 1), key(2, 0)], "a late state from before the snapshot brings nothing back");

    // Another source: its versions begin anew.
    log.take(open(2, b"n", "restored"));
    log.take(begin(3, b"0"));
    log.take(ingest(3, 1, b"0", b"1", vec![gives("a", 1, &[key(3, 0)]), gives("c", 1, &[])]));
    assert_eq!(log.tuples(), [key(1, 1), key(3, 0)]);
}

#[test]
fn a_source_stops_at_its_bounds_and_forgets_when_it_may() {
    let mut log = Log::sending();
    let waits = |count: u64| {
        let rows = (0..count).map(|n| sent(&n.to_string(), 1, RowUpdate::Waits { reason: String::new() }));
        ingest(1, 1, b"0", b"1", rows.collect())
    };
    let what = SourceBound::Parked;
    let limit = limits::PARKED_ROWS;
    assert_eq!(log.refuse(waits(limit + 1)), SourceRefusal::Full { what, limit });
    assert_eq!((log.state().counts.waiting, log.state().position), (0, b"0".to_vec()), "nothing was taken");

    let gone = vec![sent("a", 5, RowUpdate::Gone), sent("b", 9, RowUpdate::Gone)];
    let CommandBody::Ingest(body) = ingest(1, 1, b"0", b"1", gone) else { unreachable!("it is one") };
    log.take(CommandBody::Ingest(Ingest { settled_below: 9, ..body }));
    let forget = || change(SourceChange::Forget { rows: vec![row("a"), row("b")] });
    log.take(forget());
    assert_eq!(log.state().counts.gone, 2, "both are too recent");
    log.now += limits::DELETED_ROW_MS;
    log.take(forget());
    let number = log.state().number;
    let left = ["a", "b"].map(|name| find_row(&*log.durable, STORE, number, &row(name)).unwrap().is_some());
    assert_eq!((log.state().counts.gone, left), (1, [false, true]), "the source may repeat the other");
}

#[test]
fn nothing_is_kept_of_deleted_rows_that_cannot_come_again() {
    let mut log = Log::sending();
    assert_eq!(log.apply(raise(7, &[])), Outcome::Done);
    let settled = |below, body| {
        let CommandBody::Ingest(body) = body else { unreachable!("it is one") };
        CommandBody::Ingest(Ingest { settled_below: below, ..body })
    };
    let kept = |log: &Log, name| find_row(&*log.durable, STORE, log.state().number, &row(name)).unwrap().is_some();
    let rows = ["a", "b", "c"].map(|name| gives(name, 1, &[key(1, name.as_bytes()[0] - b'a')])).to_vec();
    log.take(ingest(1, 1, b"0", b"1", rows));
    let gone = vec![sent("a", 2, RowUpdate::Gone), sent("b", 3, RowUpdate::Gone), sent("x", 2, RowUpdate::Gone)];
    log.take(settled(3, ingest(1, 1, b"1", b"2", gone)));
    assert_eq!((kept(&log, "a"), kept(&log, "b"), kept(&log, "x")), (false, true, false));
    assert_eq!((log.tuples(), log.state().counts.gone), (vec![key(1, 2)], 1), "the source may repeat a change of b");
    log.take(ingest(1, 1, b"2", b"3", vec![gives("b", 2, &[key(1, 1)])]));
    assert_eq!(log.tuples(), [key(1, 2)]);
    let forget = || change(SourceChange::Forget { rows: vec![row("b")] });
    log.take(forget());
    assert!(kept(&log, "b"));
    log.take(settled(4, ingest(1, 1, b"3", b"4", vec![])));
    log.take(forget());
    assert_eq!((kept(&log, "b"), log.state().counts.gone), (false, 0), "no time has passed");
    // Rows that a snapshot did not have leave nothing either.
    log.take(begin(1, b"s"));
    log.take(start_sweep(1, 10_000));
    assert!(log.take(sweep(1, 3, &["c"], vec![], true)).finished);
    assert_eq!((log.tuples(), kept(&log, "c"), log.state().counts.gone), (vec![], false, 0));
}

#[test]
fn removing_a_source_removes_its_relationships_and_frees_its_relations() {
    let mut log = Log::sending();
    log.take(ingest(1, 1, b"0", b"1", ["a", "b"].map(|name| gives(name, 1, &[key(1, 1)])).to_vec()));
    log.take(change(SourceChange::Remove { keep: false }));
    let after = ingest(1, 1, b"1", b"2", vec![gives("c", 1, &[])]);
    assert!(matches!(log.refuse(after), SourceRefusal::Lost(_)));
    let step = |rows: &[&str], last| {
        let rows = rows.iter().map(|name| row(name)).collect();
        change(SourceChange::RemoveStep { rows, others: vec![], last })
    };
    assert!(!log.take(step(&["a"], true)).finished, "another is left");
    assert_eq!(log.tuples(), [key(1, 1)]);
    assert!(log.take(step(&["b"], true)).finished);
    assert_eq!((log.tuples(), find_source(&*log.durable, STORE, &source()).unwrap()), (vec![], None));
    assert_eq!(log.apply(write(1, vec![], vec![(UpdateKind::Touch, key(1, 1))])), Outcome::Done);
}
