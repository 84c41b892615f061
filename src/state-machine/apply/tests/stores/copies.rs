//! Tests that a copy takes only the step that continues from its position, and what ends its suspensions and its limit.

use quorate_core::model::{Author, Lineage, SuspensionScope, SuspensionTerms};
use quorate_core::mutant::Mutant;

use super::super::*;
use crate::apply::{SourceTable, read_suspensions};
use crate::{
    AlterStore, AuthoredChange, ChangeCopy, ChangeSuspensions, CopyChange, CopyContent, CopyRecord, CopyRefusal,
    CopyStep, PrimaryPosition, StoreAlteration, StoreState, StoreStatus, SuspensionChange,
};

const COPY_ID: u64 = 7;

fn position(index: u64) -> PrimaryPosition {
    PrimaryPosition { lineage: Lineage(9), store: STORE, index: Revision::new(index), history_hash: index }
}

fn of_migration(change: impl Into<CommandBody>) -> CommandBody {
    let author = Author::new("copier".to_owned(), String::new(), Author::MOVE);
    CommandBody::Authored(AuthoredChange { author, change: Box::new(change.into()) })
}

fn change(change: CopyChange) -> CommandBody {
    of_migration(ChangeCopy { store: STORE, change })
}

fn bare_step(from: u64, to: u64, content: CopyContent) -> CopyStep {
    let (from, to) = (Revision::new(from), position(to));
    CopyStep { copy_id: COPY_ID, run: 1, from, to, content, gate: Vec::new(), current_at: None }
}

fn step(from: u64, to: u64, content: CopyContent) -> CommandBody {
    change(CopyChange::Step(bare_step(from, to, content)))
}

fn grant(subject: u8) -> CopyContent {
    let updates = vec![TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple::unqualified(key(1, subject)) }];
    CopyContent::Tuples { updates, metadata_json: String::new() }
}

fn alter(change: StoreAlteration) -> CommandBody {
    AlterStore { store: STORE, change }.into()
}

/// A copy that is being filled, at the primary's index 10.
fn filling() -> Vec<CommandBody> {
    vec![
        raise(17, &[]),
        alter(StoreAlteration::MakeReadOnly { writer: "copier".to_owned() }),
        change(CopyChange::Begin {
            copy_id: COPY_ID,
            position: position(10),
            is_verified: false,
            origin: crate::CopyOrigin::default(),
        }),
        step(10, 10, CopyContent::Clear { after: None }),
        step(10, 10, CopyContent::Schema { text: "definition user {}".to_owned() }),
    ]
}

fn complete() -> Vec<CommandBody> {
    [filling(), vec![step(10, 10, CopyContent::Complete { mark: String::new() })]].concat()
}

/// The refusals of `bodies`, after `before`; and the state after them, which must not depend on the batches.
fn run(
    before: Vec<CommandBody>,
    bodies: Vec<CommandBody>,
) -> (Vec<Option<Refusal>>, Arc<RocksStore>, tempfile::TempDir) {
    let count = before.len();
    let at_own_time = |(body, index): (_, u64)| when(1000 + index, index, body);
    let log: Vec<_> = before.into_iter().chain(bodies).zip(1..).map(at_own_time).collect();
    let [(dir, state), (_other_dir, other)] = [rocks(), rocks()];
    let applied = apply(&state, &log, 1);
    assert_eq!(applied, apply(&other, &log, log.len()));
    assert_eq!(dump(&*state), dump(&*other));
    let mut refusals: Vec<_> = applied.iter().map(|applied| applied.outcome.refusal().cloned()).collect();
    assert!(refusals.drain(..count).all(|refusal| refusal.is_none()), "{applied:?}");
    (refusals, state, dir)
}

fn refused(refusal: CopyRefusal) -> Option<Refusal> {
    Some(Refusal::Copy(refusal))
}

#[test]
fn a_copy_takes_only_the_step_that_continues_from_its_position() {
    let other = |step| change(CopyChange::Step(step));
    let elsewhere = refused(CopyRefusal::OtherPosition);
    let cases = || {
        [
            (step(10, 12, grant(1)), None),
            // A repetition, and the same step of a second migration.
            (step(10, 12, grant(1)), None),
            (other(CopyStep { run: 2, ..bare_step(10, 12, grant(1)) }), elsewhere.clone()),
            (step(13, 14, grant(2)), elsewhere.clone()),
            (step(12, 11, grant(2)), elsewhere.clone()),
            (other(CopyStep { copy_id: 8, ..bare_step(12, 14, grant(2)) }), elsewhere.clone()),
            (
                other(CopyStep {
                    to: PrimaryPosition { store: StoreId::new(2), ..position(14) },
                    ..bare_step(12, 14, grant(2))
                }),
                elsewhere.clone(),
            ),
            (of_migration(write(5, vec![], vec![(UpdateKind::Touch, key(1, 2))])), refused(CopyRefusal::HasPosition)),
            (change(CopyChange::Current { time: TimestampMs(1) }), refused(CopyRefusal::HasPosition)),
            (step(12, 20, CopyContent::Nothing), None),
            (alter(StoreAlteration::Promote), None),
            (step(20, 21, grant(2)), Some(Refusal::StorePromoted)),
        ]
        .into_iter()
        .unzip::<_, _, Vec<_>, Vec<_>>()
    };
    let (bodies, expected) = cases();
    let (refusals, state, _dir) = run(complete(), bodies);
    assert_eq!(refusals, expected);
    let record = CopyRecord::read(&*state, STORE).unwrap();
    let frozen: Vec<_> = record.promotions.iter().map(|it| (it.position, it.local_index.index())).collect();
    assert_eq!((record.position(), frozen), (None, vec![(position(20), 7)]));
    assert_ne!(Mutant::CopyIgnoresPosition.during(|| run(complete(), cases().0).0), expected);
}

#[test]
fn an_incomplete_copy_is_opened_only_by_force_and_then_freezes_no_position() {
    let open = StoreStatus { version: Revision::new(3), ..StoreStatus::default() };
    let attempts = || vec![alter(StoreAlteration::Promote), alter(StoreAlteration::SetState(open.clone()))];
    let (refusals, state, _dir) = run(filling(), attempts());
    assert_eq!(refusals, vec![refused(CopyRefusal::Incomplete); 2]);
    assert_eq!(StoreStatus::read(&*state, STORE).unwrap().state, StoreState::Receiving);
    assert_eq!(Mutant::IncompleteCopyIsPromoted.during(|| run(filling(), attempts()).0)[0], None);

    let (refusals, state, _dir) =
        run(filling(), vec![ChangeCopy { store: STORE, change: CopyChange::PromoteAnyway }.into()]);
    assert_eq!((refusals, StoreStatus::read(&*state, STORE).unwrap().state), (vec![None], StoreState::Open));
    assert_eq!(CopyRecord::read(&*state, STORE).unwrap().promotions, []);
}

#[test]
fn the_own_changes_of_a_store_begin_at_its_first_promotion_after_a_fill() {
    let promote = || alter(StoreAlteration::Promote);
    let forced = || CommandBody::from(ChangeCopy { store: STORE, change: CopyChange::PromoteAnyway });
    let promoted = || [complete(), vec![promote()]].concat();
    let first = promoted().len() as u64;
    let (read_only, refill) = (filling()[1..2].to_vec(), filling()[1..].to_vec());
    for (between, last, expected) in [(read_only, promote(), first), (refill, forced(), first + 5)] {
        let (refusals, state, _dir) = run([promoted(), between].concat(), vec![last]);
        let history = crate::ZookieHistory::read(&*state, STORE).unwrap();
        assert_eq!((refusals, history.promoted_at()), (vec![None], Some(Revision::new(expected))));
    }
}

#[test]
fn only_the_end_of_a_split_transaction_opens_its_gate() {
    let TupleKey { resource, relation, .. } = key(1, 1);
    let gate = vec![quorate_core::model::TypeRelation { object_type: resource.object_type, relation }];
    let gated = || change(CopyChange::Step(CopyStep { gate: gate.clone(), ..bare_step(10, 10, grant(2)) }));
    let promote = || alter(StoreAlteration::Promote);
    // After a restart, the migration may report some progress, and then repeats the first part.
    let restart = vec![gated(), step(10, 11, CopyContent::Nothing), step(11, 11, grant(1)), promote()];
    assert_eq!(run(complete(), restart).0, [None, None, None, refused(CopyRefusal::Incomplete)]);
    assert_eq!(run(complete(), vec![gated(), step(10, 12, grant(3)), promote()]).0, [None, None, None]);
}

#[test]
fn only_the_primary_ends_its_suspensions_until_the_copy_is_promoted() {
    let eve = key(1, 1).subject.object;
    let scope = SuspensionScope::Store(STORE);
    let local = |change| CommandBody::from(ChangeSuspensions { scope, subjects: [eve.clone()].into(), change });
    let own = SuspensionTerms { origin: None, key: "operator".to_owned(), reason: "here".to_owned(), until: None };
    let suspend = || local(SuspensionChange::Suspend(Arc::new(own.clone())));
    let resume = || local(SuspensionChange::Resume { origin: None });
    let expire = || local(SuspensionChange::Expire { until: TimestampMs(9) });
    let copied = |from, until: &[Option<u64>]| {
        let terms = |until: &Option<u64>| SuspensionTerms::of_primary(None, "there".to_owned(), until.map(TimestampMs));
        step(from, from + 1, CopyContent::Suspensions(vec![(eve.clone(), until.iter().map(terms).collect())]))
    };
    let reasons = |before, bodies| {
        let (refusals, state, _dir) = run(before, bodies);
        assert!(refusals.iter().all(Option::is_none), "{refusals:?}");
        let history = read_suspensions(&*state).unwrap();
        history.in_force(scope, &eve).iter().map(|it| it.terms.reason.clone()).collect::<Vec<_>>().join(" ")
    };
    let promote = || alter(StoreAlteration::Promote);
    assert_eq!(reasons(complete(), vec![copied(10, &[Some(5)]), resume(), expire()]), "there");
    assert_eq!(reasons(complete(), vec![suspend(), copied(10, &[None])]), "here there");
    assert_eq!(reasons(complete(), vec![copied(10, &[None]), suspend(), copied(11, &[])]), "here");
    assert_eq!(reasons(complete(), vec![copied(10, &[Some(5)]), promote()]), "there");
    assert_eq!(reasons(complete(), vec![copied(10, &[Some(5)]), promote(), expire()]), "");
    assert_eq!(reasons(complete(), vec![copied(10, &[None]), promote(), resume()]), "");
    // A fill takes over an earlier copy, but no other suspension, whether that began before the store was read-only or after.
    for (at, reason, left) in [(1, "the", "the"), (1, "here", "here"), (2, "the", "the"), (2, "there", "")] {
        let terms = SuspensionTerms { reason: reason.to_owned(), ..own.clone() };
        let mut refilled = filling();
        refilled.insert(at, local(SuspensionChange::Suspend(Arc::new(terms))));
        assert_eq!(reasons(refilled.clone(), vec![copied(10, &[None]), copied(11, &[])]), left, "{at} {reason}");
        assert_eq!(reasons(refilled, vec![copied(10, &[Some(5)]), copied(11, &[])]), reason);
    }
}

#[test]
fn a_migration_changes_no_limit_and_a_promotion_lifts_it() {
    let offer = |max_silence_ms| change(CopyChange::OfferMaxSilence { max_silence_ms });
    let limits = |bodies| {
        let (_, state, _dir) = run(complete(), bodies);
        let table = SourceTable::read(&*state).unwrap();
        table
            .silences
            .get(&STORE)
            .into_iter()
            .flat_map(|all| all.iter())
            .map(|it| it.max_silence_ms)
            .collect::<Vec<_>>()
    };
    assert_eq!(limits(vec![offer(0), offer(5_000), offer(9_000), offer(0)]), [5_000]);
    assert_eq!(limits(vec![offer(5_000), change(CopyChange::SetMaxSilence { max_silence_ms: 9_000 })]), [9_000]);
    assert_eq!(limits(vec![offer(5_000), alter(StoreAlteration::Promote)]), [0; 0]);
}
