//! Checks reads that overlap a change of floors. A floor is the minimum consistency level of an object type; a node
//! "raises" a weaker request to that level.
//!
//! A node uses the floors that it has when it picks the state for an answer: those in force at that state, or later
//! ones. So an answer must be as fresh as one of these versions of the floors demands, and must report being raised if
//! that version raises the request. A read of an exact snapshot may be answered only if one of the versions allows it,
//! and never by a node whose floors are older than the ceiling (the configured maximum staleness).

use super::floors::{above, floors, is_raised, least_by};
use super::real_time_order::older;
use super::timeline::Timeline;
use super::{Property, Record, Verdict};
use crate::history::{Failure, Floor, Floors, Mode, Outcome, Request, Workload};

/// Floors that were in force, or may have been.
struct Version<'a> {
    /// The first index at which they are in force. `None` if the outcome is unknown and nobody saw them in force.
    since: Option<u64>,
    /// When the change was sent.
    sent: u64,
    floors: &'a Floors,
}

/// All versions of the floors, by index. Those without a known index come last.
fn versions(record: &Record) -> Vec<Version<'_>> {
    let mut changes = Vec::new();
    for operation in &record.operations {
        if let Request::Floors { floors, replaces } = &operation.request {
            changes.push((operation, floors, replaces.as_ref()));
        }
    }
    // Each change names the floors that it found, which shows the outcome of the changes before it.
    let found = |floors: &Floors| {
        changes
            .iter()
            .filter_map(|(_, _, replaces)| *replaces)
            .find(|found| found.floors == *floors)
            .map(|found| found.since)
    };
    let made = changes.iter().copied().filter(|(operation, ..)| !matches!(operation.outcome, Outcome::Fail(_)));
    let mut versions: Vec<Version> = made
        .map(|(operation, floors, _)| Version {
            since: operation.answered_at().or_else(|| found(floors)),
            sent: operation.start,
            floors,
        })
        .collect();
    versions.sort_by_key(|version| version.since.unwrap_or(u64::MAX));
    versions
}

pub(super) fn check(record: &Record) -> Verdict {
    let mut verdict = Verdict::new(Property::Floors);
    let versions = versions(record);
    let Some(lasting) = floors(record).filter(|_| versions.len() > 1) else { return verdict };
    let timeline = Timeline::of(record);
    let ceiling_ms = record.settings.ceiling_ms;
    for operation in record.operations.iter().filter(|operation| operation.workload == Workload::Floor) {
        let Some(mode) = operation.request.mode().filter(|_| above(lasting, operation).is_none()) else { continue };
        // The floors that may have been in force for the answer: from an index on, and sent before the operation ended.
        let in_force = |index: u64| -> Vec<Option<Floor>> {
            let reached = versions.partition_point(|version| version.since.is_some_and(|since| since <= index));
            let possible = versions[reached.saturating_sub(1)..].iter().filter(|version| version.sent < operation.end);
            possible.map(|version| above(version.floors, operation)).collect()
        };
        let here = &[operation.index];
        match (&operation.outcome, mode) {
            (Outcome::Ok(_), Mode::Exact(_)) => {
                let (known, _) = timeline.before(older(operation.start, ceiling_ms));
                verdict.expect(in_force(known).contains(&None), here, || {
                    "one state was asked for, which every floor that was in force forbids, and it was answered"
                        .to_owned()
                });
            }
            (Outcome::Ok(answer), _) => {
                let Some(index) = answer.index() else { continue };
                let possible = in_force(index);
                let raised = answer.beside().is_some_and(|beside| beside.raised.is_some());
                let is_met = |floor: &Option<Floor>| {
                    let least = floor.map_or(0, |floor| least_by(&timeline, floor, operation).0);
                    index >= least && raised == floor.is_some_and(|floor| is_raised(floor, mode, ceiling_ms))
                };
                verdict.expect(possible.iter().any(is_met), here, || {
                    let mode = mode.name();
let raised = if raised { "raised" } else { "not raised" };
                    format!("a {mode} read was answered at {index}, {raised}, which none of these floors allows: {possible:?}")
                });
            }
            (Outcome::Fail(failure), Mode::Full | Mode::Fresh(_) | Mode::Stale(_) | Mode::Lag(_) | Mode::Minimal)
                if failure.reason == Failure::BELOW_FLOOR =>
            {
                verdict.violation(here, "it was refused because of a floor, to which it can be raised".to_owned());
            }
            (Outcome::Fail(_) | Outcome::Info(_), _) => {}
        }
    }
    verdict
}
