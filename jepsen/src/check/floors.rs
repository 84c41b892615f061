//! Checks the floors that stay constant during a run. A floor is the minimum consistency level of an object type.
//!
//! An answer about such a type must be as fresh as the floor demands, and must report if the request was "raised"
//! (upgraded to the floor). A read of an exact snapshot cannot be raised, so the node refuses it instead.

use super::real_time_order::{at_least, older};
use super::timeline::Timeline;
use super::{Property, Record, Verdict};
use crate::history::{Failure, Floor, Floors, Mode, Operation, Outcome, Request};

/// The floors that never change, which are set before the load.
pub(super) fn floors(record: &Record) -> Option<&Floors> {
    let set = record.operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Ok(_)));
    set.map(|operation| &operation.request)
        .find_map(|request| if let Request::Floors { floors, .. } = request { Some(floors) } else { None })
}

/// The strictest floor that applies to an operation.
pub(super) fn above(floors: &Floors, operation: &Operation) -> Option<Floor> {
    let of_kinds = operation.request.kinds().into_iter().filter_map(|kind| floors.get(kind)).copied();
    of_kinds.min_by_key(|floor| match floor {
        Floor::Full => None,
        Floor::Stale(ms) => Some(*ms),
    })
}

/// The least index that a floor allows for a query, and the operation that named that index.
pub(super) fn least_by(timeline: &Timeline, floor: Floor, read: &Operation) -> (u64, u64) {
    match floor {
        Floor::Full => timeline.owed_by(read, read.start),
        Floor::Stale(ms) => timeline.before(older(read.start, ms)),
    }
}

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Floors);
    let Some(floors) = floors(record) else { return verdict };
    let timeline = Timeline::of(record);
    for operation in &record.operations {
        let (Some(floor), Some(mode)) = (above(floors, operation), operation.request.mode()) else { continue };
        let operations = [operation.index];
        if let Mode::Exact(_) = mode {
            let what = || "one state was asked for, which a floor forbids, and it was answered".to_owned();
            match &operation.outcome {
                Outcome::Ok(_) => verdict.expect(false, &operations, what),
                Outcome::Fail(failure) if failure.reason == Failure::BELOW_FLOOR => {
                    verdict.expect(true, &operations, what);
                }
                // It failed before the floor was checked.
                Outcome::Fail(_) | Outcome::Info(_) => {}
            }
            continue;
        }
        refused_without_need(&mut verdict, operation);
        let Some(beside) = operation.answer().and_then(|answer| answer.beside()) else { continue };
        let why = match floor {
            Floor::Full => "before it began".to_owned(),
            Floor::Stale(ms) => format!("{ms} ms before it began"),
        };
        let least = least_by(&timeline, floor, operation);
        at_least(&mut verdict, operation, least, &format!("its type has a floor, and {why} there was an answer of"));
        let says = beside.raised.is_some();
        let should = is_raised(floor, mode, record.settings.ceiling_ms);
        verdict.expect(says == should, &operations, || {
            let mode = mode.name();
            format!("a {mode} read under the floor {floor:?} says {:?} of having been raised", beside.raised)
        });
    }
    verdict
}

/// Reports a read that was refused because of a floor. Only a read of one state cannot be raised.
fn refused_without_need(verdict: &mut Verdict, operation: &Operation) {
    if let Outcome::Fail(failure) = &operation.outcome
        && failure.reason == Failure::BELOW_FLOOR
    {
        verdict
            .violation(&[operation.index], "it was refused because of a floor, to which it can be raised".to_owned());
    }
}

/// Whether the floor demands more than was asked for.
pub(super) fn is_raised(floor: Floor, mode: Mode, ceiling_ms: u64) -> bool {
    match (floor, mode) {
        (_, Mode::Full | Mode::Exact(_) | Mode::Past(_)) => false,
        (Floor::Full, Mode::Fresh(_) | Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal) => true,
        (Floor::Stale(least), Mode::Stale(asked)) => asked.min(ceiling_ms) > least,
        (Floor::Stale(least), Mode::Fresh(_) | Mode::Lag(_) | Mode::Minimal) => ceiling_ms > least,
    }
}
