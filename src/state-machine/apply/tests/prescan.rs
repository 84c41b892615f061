//! Tests prescanned commands, which carry the matches that the proposer found for their wide filters. Such a command
//! has the same effect as without the prescan, or is refused and must be prescanned again.

use quorate_core::model::TraitFilter;

use super::super::prescan::MAX_UPDATES_SINCE_PRESCAN;
use super::*;
use crate::{FilterMatches, PrescanResult, PrescannedChange, TupleChange};

/// Applies `bodies` after the entries that `store` has applied.
fn go_on(store: &Arc<MemoryStore>, bodies: Vec<CommandBody>) -> Vec<Outcome> {
    let log: Vec<_> = bodies.into_iter().zip(store.applied().index() + 1..).map(|(body, at)| entry(at, body)).collect();
    outcomes_of(apply(store, &log, 1))
}

/// The matches that a proposer finds if it names at most `max_count` tuples; without expired ones, if the time is given.
fn look(store: &MemoryStore, filter: &TupleFilter, now: Option<TimestampMs>, max_count: usize) -> FilterMatches {
    let mut keys = Vec::new();
    let mut all = true;
    let visit = &mut |row: TupleRow| {
        if now.is_some_and(|now| row.tuple.qualifiers.expired(now)) {
            return ControlFlow::Continue(());
        }
        all = keys.len() < max_count;
        if all {
            keys.push(row.tuple.key);
            return ControlFlow::Continue(());
        }
        ControlFlow::Break(())
    };
    store.view(STORE, store.applied()).unwrap().tuples().scan(filter, None, visit).unwrap();
    FilterMatches { keys, all }
}

/// A change by `filter`: a write on one condition, a removal, or a step of one.
fn change(schema: u64, kind: u8, must: bool, filter: &TupleFilter, limit: u64) -> TupleChange {
    let condition = Precondition {
        kind: if must { PreconditionKind::MustMatch } else { PreconditionKind::MustNotMatch },
        filter: filter.clone(),
    };
    let CommandBody::WriteTuples(write) = write(schema, vec![condition], vec![(UpdateKind::Touch, key(7, 7))]) else {
        unreachable!("it is a write")
    };
    let CommandBody::DeleteTuples(delete) = delete(0, limit, kind == 2) else { unreachable!("it is a deletion") };
    let delete = DeleteTuples { filter: filter.clone(), ..delete };
    match kind {
        0 => TupleChange::Write(write),
        1 => TupleChange::Delete(delete),
        _ => TupleChange::DeleteStep(DeleteStep { delete, after: None }),
    }
}

fn plain(change: TupleChange) -> CommandBody {
    match change {
        TupleChange::Write(write) => CommandBody::WriteTuples(write),
        TupleChange::Delete(delete) => CommandBody::DeleteTuples(delete),
        TupleChange::DeleteStep(step) => CommandBody::DeleteStep(step),
        TupleChange::Set(set) => CommandBody::SetTuples(set),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 2000, ..ProptestConfig::with_cases(300) })]

    #[test]
    fn a_prescan_does_not_alter_the_effect_of_a_change(
        before in prop::collection::vec(any_body(), 0..16),
        since in prop::collection::vec(any_body(), 0..6),
        kind in 0..3u8,
        must in any::<bool>(),
        expires in any::<bool>(),
        (limit, max_count) in (1..5u64, 1..6usize),
    ) {
        let store = Arc::new(MemoryStore::new());
        go_on(&store, vec![schema(None, vec![]), raise(4, &[])]);
        go_on(&store, before);
        let traits = Some(TraitFilter { caveat: None, expires });
        let filter = TupleFilter { relation: Some(key(0, 0).relation), traits, ..TupleFilter::default() };
        let now = Applier::open(Arc::clone(&store)).unwrap().state().cluster_time;
        let matches = look(&store, &filter, (kind == 0).then_some(now), max_count);
        let (condition, removed) = if kind == 0 { (Some(matches.clone()), None) } else { (None, Some(matches.clone())) };
        let found = PrescanResult { at: store.applied(), conditions: vec![condition], removed };
        let looked_at = store.applied();
        go_on(&store, since);

        let newest = store.view(STORE, store.applied()).unwrap().metadata().schema_revision().unwrap().expect("there is one");
        let change = change(newest.index(), kind, must, &filter, limit);
        let one = Arc::new(store.fork());
let other = Arc::new(store.fork());
        let expected = go_on(&one, vec![plain(change.clone())]).remove(0);
        let outcome = go_on(&other, vec![CommandBody::Prescanned(PrescannedChange { change, found })]).remove(0);
        let expected_state = dump(&*one);
let state = dump(&*other);
        if outcome == Outcome::Refused(Refusal::ValidationOutdated) {
            prop_assert!(!matches.all || looked_at < store.oldest(), "all was known");
            prop_assert_eq!(state.tuples, dump(&*store).tuples);
        } else if kind == 2 && !matches.all && outcome != expected {
            // Fewer matches are known, and the outcome says so: up to `last` nothing is left.
            let Outcome::DeletedThrough { last, .. } = &outcome else { panic!("{outcome:?}, not {expected:?}") };
            prop_assert!(matches.keys.last() >= Some(last));
            let is_left = |row: &TupleRow| filter.matches_qualified(&row.tuple.key, &row.tuple.qualifiers);
            prop_assert!(state.tuples.iter().filter(|row| is_left(row)).all(|row| row.tuple.key > *last));
        } else {
            prop_assert_eq!(outcome, expected);
            prop_assert_eq!((state.tuples, state.changes), (expected_state.tuples, expected_state.changes));
        }
    }
}

/// A proposer whose look is too old is refused, so that apply does not delay everything else.
#[test]
fn apply_reads_a_limited_number_of_writes_since_a_prescan() {
    const EACH: u8 = 250;
    let store = Arc::new(MemoryStore::new());
    go_on(&store, vec![schema(None, vec![]), raise(4, &[])]);
    let newest = store
        .view(STORE, store.applied())
        .unwrap()
        .metadata()
        .schema_revision()
        .unwrap()
        .expect("there is one")
        .index();
    let owners = TupleFilter { relation: RelationName::new("owner").ok(), ..TupleFilter::default() };
    let change_by_look = |at: Revision| {
        let found =
            PrescanResult { at, conditions: vec![Some(FilterMatches { keys: Vec::new(), all: true })], removed: None };
        let change = change(newest, 0, false, &owners, 1);
        go_on(&store, vec![CommandBody::Prescanned(PrescannedChange { change, found })])
    };
    let schema_by_look =
        |at: Revision| go_on(&store, vec![schema_validated_at(at.index(), 0, Some(newest), vec![owners.clone()])]);
    let done = [Outcome::Done];
    let outdated = [Outcome::Refused(Refusal::ValidationOutdated)];

    let begun = store.applied();
    let viewers = |document| (0..EACH).map(move |user| (UpdateKind::Touch, key(document, user))).collect();
    let documents = u8::try_from(MAX_UPDATES_SINCE_PRESCAN / usize::from(EACH)).unwrap();
    go_on(&store, (0..=documents).map(|document| write(newest, vec![], viewers(document))).collect());
    assert_eq!(change_by_look(begun), done, "below the level that brings the limit there is none");
    let after_some = Revision::new(begun.index() + 1);
    go_on(&store, vec![raise(5, &[])]);
    assert_eq!(change_by_look(begun), outdated);
    assert_eq!(schema_by_look(begun), outdated);
    assert_eq!(change_by_look(after_some), done);
    assert_eq!(schema_by_look(after_some), done);
}
