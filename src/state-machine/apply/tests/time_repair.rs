//! Tests the command that sets the log's time back after wrong clocks: it needs its feature level, takes effect once,
//! and afterwards nothing waits for the wrong time.

use quorate_core::model::Lineage;

use super::*;
use crate::{ChangeSource, OpenSource, Phase, RepairTime, SourceChange, find_source, log_time_of, timed_since};

const NOW: u64 = 5_000;
const WRONG: u64 = 9_000_000_000;

fn repair() -> CommandBody {
    CommandBody::RepairTime(RepairTime { from: TimestampMs(WRONG), to: TimestampMs(NOW) })
}

/// The outcomes of `log` after the raise to `level` and a schema, at the indexes 1 and 2; the same on both stores.
fn run(level: FeatureLevel, log: Vec<Entry>) -> (Vec<Outcome>, Arc<MemoryStore>) {
    let mut whole = vec![entry(1, raise(level.number(), &[])), entry(2, schema(None, vec![]))];
    whole.extend(log);
    let memory = Arc::new(MemoryStore::new());
    let (_dir, durable) = rocks();
    let applied = apply(&memory, &whole, 1);
    assert_eq!(applied, apply(&durable, &whole, whole.len()));
    // RocksDB alone keeps the records of writes among the keys and values, under these prefixes.
    let mut on_disk = dump(&*durable);
    on_disk.key_values.retain(|(key, _)| key.first().is_some_and(|prefix| *prefix > 1));
    assert_eq!(dump(&*memory), on_disk);
    (outcomes_of(applied).split_off(2), memory)
}

#[test]
fn the_time_goes_back_from_the_level_on_and_only_once() {
    let create = || write(2, vec![], vec![(UpdateKind::Create, key(1, 1))]);
    let log = || {
        let CommandBody::WriteTuples(grant) = expiring(1, NOW + 1_000) else { unreachable!("it is a write") };
        let grant = WriteTuples { schema_revision: Revision::new(2), ..grant }.into();
        vec![when(WRONG, 3, grant), when(NOW, 4, repair()), when(NOW + 7, 5, repair()), when(NOW + 9, 6, create())]
    };
    let (outcomes, store) = run(FeatureLevel::TIME_REPAIR, log());
    let exists = Outcome::Refused(Refusal::AlreadyExists { key: key(1, 1) });
    assert_eq!(outcomes, [Outcome::Done, Outcome::Done, Outcome::Refused(Refusal::ValidationOutdated), exists]);
    assert_eq!(log_time_of(&store), TimestampMs(NOW + 9));
    assert_eq!(timed_since(&*store).unwrap(), Some((Revision::new(4), TimestampMs(NOW))));

    let (outcomes, store) = run(FeatureLevel::PROVENANCE, log());
    let below = || Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::PROVENANCE });
    assert_eq!(outcomes, [Outcome::Done, below(), below(), Outcome::Done]);
    assert_eq!(log_time_of(&store), TimestampMs(WRONG));
}

#[test]
fn requests_of_the_wrong_time_are_forgotten_a_window_after_the_repair() {
    let touch = |number: u8| keyed(write(2, vec![], vec![(UpdateKind::Touch, key(1, number))]), number);
    let far = 2 * limits::IDEMPOTENCY_WINDOW_ENTRIES;
    for (waited, is_known) in [(limits::IDEMPOTENCY_WINDOW_MS - 1, true), (limits::IDEMPOTENCY_WINDOW_MS, false)] {
        let log = vec![
            when(WRONG, 3, touch(1)),
            when(WRONG, 4, touch(2)),
            when(NOW, 5, repair()),
            when(NOW + waited, far, home(None)),
        ];
        let (_, store) = run(FeatureLevel::TIME_REPAIR, log);
        let repeated = apply(&store, &[when(NOW, far + 1, touch(2))], 1);
        assert_eq!(repeated[0].repeated, is_known, "after {waited} ms");
    }
}

#[test]
fn a_source_that_was_read_at_the_wrong_time_is_free_and_due_for_a_reconcile() {
    let source = quorate_core::model::SourceName::new("crm").unwrap();
    let TupleKey { resource, relation, .. } = key(1, 1);
    let viewer = quorate_core::model::TypeRelation { object_type: resource.object_type, relation };
    let change = |change| CommandBody::from(ChangeSource { store: STORE, source: source.clone(), change });
    let open = OpenSource {
        replaces: 0,
        holder: "one".into(),
        hold_ms: 30_000,
        mapping: Vec::new(),
        lineage: String::new(),
        cluster: Lineage(7),
        relations: [viewer.clone()].into(),
    };
    let register = change(SourceChange::Register { relations: [viewer].into() });
    let log = vec![when(NOW, 3, register), when(WRONG, 4, change(SourceChange::Open(open))), when(NOW, 5, repair())];
    let (_, store) = run(FeatureLevel::TIME_REPAIR, log);
    let state = find_source(&*store, STORE, &source).unwrap().expect("it is registered");
    assert!(!state.is_held(TimestampMs(NOW)) && state.phase == Phase::Due, "{state:?}");
    assert!(state.reasons.contains(&crate::ReconcileReason::ClusterRestored) && state.session.epoch == 2, "{state:?}");
}
