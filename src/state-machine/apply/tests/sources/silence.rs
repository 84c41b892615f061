//! Tests the maximum silence of a connector's source (how long the source may go without being known to be current):
//! which reports extend the deadline, and when the limit ends.

use quorate_core::model::SilenceLimit;

use super::*;
use crate::{RepairTime, SourceTable};

fn set(max_silence_ms: u64) -> CommandBody {
    change(SourceChange::SetMaxSilence { max_silence_ms })
}

fn current(epoch: u64, time: u64) -> CommandBody {
    change(SourceChange::Current { session: session(epoch), time: TimestampMs(time) })
}

fn limits(log: &Log) -> Vec<SilenceLimit> {
    SourceTable::read(&*log.durable).unwrap().silences[&STORE].to_vec()
}

fn deadline(log: &Log) -> u64 {
    limits(log)[0].deadline().0
}

/// A source from level 6 whose first reconcile runs, with a limit of five seconds from the time 1000 on.
fn limited() -> Log {
    let mut log = Log::sending();
    assert!(matches!(log.apply(set(5_000)), Outcome::Refused(Refusal::WrongLevel { .. })));
    assert_eq!(log.apply(raise(13, &[])), Outcome::Done);
    log.take(set(5_000));
    log
}

#[test]
fn only_the_holder_of_a_reconciled_source_extends_the_deadline() {
    let mut log = limited();
    log.now = 3_000;
    log.take(current(1, 2_000));
    assert_eq!(deadline(&log), 6_000, "rows that are gone may still grant access");
    log.take(start_sweep(1, 10_000));
    log.take(sweep(1, 1, &[], vec![], true));
    assert!(matches!(log.refuse(current(2, 2_000)), SourceRefusal::Lost(_)));
    for (reported, expected) in [(2_000, 7_000), (1_500, 7_000), (99_000, 8_000)] {
        log.take(current(1, reported));
        assert_eq!(deadline(&log), expected, "{reported}");
    }
    assert_eq!(limits(&log)[0].resumed_at, Revision::ZERO);

    log.now = 20_000;
    log.take(set(6_000));
    assert_eq!(deadline(&log), 9_000, "another limit does not begin anew");
    log.take(current(1, 19_000));
    assert_eq!((deadline(&log), limits(&log)[0].resumed_at), (25_000, Revision::new(log.index)));
    let repair = RepairTime { from: TimestampMs(20_000), to: TimestampMs(16_000) };
    assert_eq!(log.apply(CommandBody::RepairTime(repair)), Outcome::Done);
    assert!(limits(&log)[0].is_exceeded(TimestampMs(16_000)), "a report at the wrong time proves nothing");
}

fn choose(epoch: u64, max_silence_ms: u64) -> CommandBody {
    change(SourceChange::ChooseMaxSilence { session: session(epoch), max_silence_ms })
}

#[test]
fn an_operators_limit_overrides_the_holders_choice_until_it_is_cleared() {
    let mut log = limited();
    assert!(matches!(log.apply(choose(1, 9_000)), Outcome::Refused(Refusal::WrongLevel { .. })));
    assert_eq!(log.apply(raise(17, &[])), Outcome::Done);
    assert!(matches!(log.refuse(choose(2, 9_000)), SourceRefusal::Lost(_)));
    let clear = || change(SourceChange::ClearMaxSilence);
    for (step, (command, expected)) in [
        (choose(1, 9_000), Some(5_000)),
        (clear(), Some(9_000)),
        (choose(1, 8_000), Some(8_000)),
        (set(0), None),
        (choose(1, 7_000), None),
        (clear(), Some(7_000)),
        (choose(1, 0), None),
        (set(6_000), Some(6_000)),
        (clear(), None),
    ]
    .into_iter()
    .enumerate()
    {
        log.take(command);
        assert_eq!(limits(&log).first().map(|limit| limit.max_silence_ms), expected, "step {step}");
    }
}

#[test]
fn a_reconcile_that_lacks_no_grant_is_no_silence() {
    let mut log = limited();
    assert_eq!(log.apply(raise(17, &[])), Outcome::Done);
    log.now = 3_000;
    log.take(change(SourceChange::CurrentInReconcile { session: session(1), time: TimestampMs(2_000) }));
    assert_eq!(deadline(&log), 7_000);
}

#[test]
fn a_silence_limit_covers_the_owned_relations_and_ends_with_its_source() {
    let mut log = limited();
    let owner = TypeRelation { relation: RelationName::new("owner").unwrap(), ..viewer() };
    log.take(register(from_ref(&owner)));
    assert_eq!(limits(&log)[0].relations, [owner, viewer()], "a relation stays owned until the next reconcile");
    log.take(set(0));
    assert!(limits(&log).is_empty());
    log.take(set(5_000));
    log.take(change(SourceChange::Remove { keep: true }));
    assert_eq!(limits(&log).len(), 1);
    log.take(change(SourceChange::RemoveStep { rows: vec![], others: vec![], last: true }));
    assert!(limits(&log).is_empty());
}
