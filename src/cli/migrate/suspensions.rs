//! Compares the suspensions (blocked subjects) of a migration's source and target, and builds the requests that update
//! the target. This module sends no request itself.
//!
//! A copied suspension keeps its subject, origin (who made it) and end time. It applies only in the target store, even
//! if the original applies in all stores. The reason of such an original is not copied: a store's tenant must not read it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_cli_common::failure::Failure;
use quorate_convert::Zookie;
use quorate_core::model::{Language, ObjectRef, limits, other_spelling};
use quorate_validation::text_format::relationship_syntax::{object_to_wire, wire_object_to_text};
use quorate_wire::quorate::v1::{ResumeRequest, SuspendRequest, Suspension};

/// The most subjects that a message names.
const NAMED: usize = 10;
/// The reason of the copy of a suspension in all stores.
const NEUTRAL_REASON: &str = "copy of a suspension in all stores";

/// How the suspensions of a target differ from those of its source.
#[derive(Debug, Default, PartialEq)]
pub(super) struct SuspensionDifferences {
    /// Those that the target lacks, or ends earlier, as it should have them.
    pub(super) missing: Vec<Suspension>,
    /// Copies that the source ends earlier by now, as the target should have them.
    pub(super) shortened: Vec<Suspension>,
    /// Copies of those that the source has ended.
    pub(super) ended: Vec<Suspension>,
}

impl SuspensionDifferences {
    /// `zookie` is any of the source. Without one, the copies get no mark, and only `missing` is meaningful.
    pub(super) fn find(source: &[Suspension], target: &[Suspension], zookie: Option<&str>) -> Self {
        let mark = zookie.map(mark).unwrap_or_default();
        let mut held = longest(target.iter().filter(|it| !it.store.is_empty()));
        let mut differences = Self::default();
        for (identity, wanted) in longest(source.iter()) {
            let copy =
                Suspension { reason: copied_reason(&wanted.reason, wanted.store.is_empty(), &mark), ..wanted.clone() };
            match held.remove(&identity) {
                Some(own) if end(own) > end(wanted) && own.reason.ends_with(&mark) => differences.shortened.push(copy),
                Some(own) if end(own) >= end(wanted) => {}
                // It replaces one of the target's own, so it gets no mark: a resumption at the source must not end both.
                Some(own) if !own.reason.ends_with(&mark) => {
                    differences.missing.push(Suspension { reason: own.reason.clone(), ..copy });
                }
                Some(_) | None => differences.missing.push(copy),
            }
        }
        let originals = target.iter().filter(|it| !it.store.is_empty() && !it.reason.ends_with(&mark));
        let staying = longest(source.iter().chain(originals));
        for copy in held.into_values().filter(|own| own.reason.ends_with(&mark)) {
            // `Resume` ends both spellings of an id. If the other one must stay, it denies the subject anyway; so the copy
            // stays too, but for no longer.
            match other_identity(copy).and_then(|other| staying.get(&other)) {
                Some(other) if end(copy) > end(other) => {
                    differences.shortened.push(Suspension { until: other.until, ..copy.clone() })
                }
                Some(_) => {}
                None => differences.ended.push(copy.clone()),
            }
        }
        differences
    }

    pub(super) fn to_lines(&self) -> Vec<String> {
        let kinds = [
            (&self.missing, "is suspended there, and here not or not as long"),
            (&self.shortened, "is suspended for longer here than there"),
            (&self.ended, "was resumed there, and is still suspended here"),
        ];
        kinds.into_iter().flat_map(|(all, how)| all.iter().map(move |it| format!("{} {how}", subject(it)))).collect()
    }
}

/// The suspensions of `source`, without those in all stores that `target` has in all stores too, for at least as long.
pub(super) fn without_covered(source: &[Suspension], target: &[Suspension]) -> Vec<Suspension> {
    let everywhere = longest(target.iter().filter(|it| it.store.is_empty()));
    let is_covered = |it: &Suspension| {
        it.store.is_empty() && everywhere.get(&(subject(it), it.origin.clone())).is_some_and(|own| end(own) >= end(it))
    };
    source.iter().filter(|it| !is_covered(it)).cloned().collect()
}

fn subject(suspension: &Suspension) -> String {
    wire_object_to_text(suspension.subject.clone())
}

/// The other spelling of the subject, if its id has two; and the origin.
fn other_identity(suspension: &Suspension) -> Option<(String, String)> {
    let subject = suspension.subject.as_ref()?;
    let (_, other) = other_spelling(&ObjectRef::kept(&subject.object_type, &subject.object_id).ok()?)?;
    Some((wire_object_to_text(Some(object_to_wire(&other))), suspension.origin.clone()))
}

/// Orders suspensions by their ends.
fn end(suspension: &Suspension) -> (i64, i32) {
    suspension.until.map_or((i64::MAX, 0), |until| (until.seconds, until.nanos))
}

/// For each subject and origin, the suspension that lasts longest.
fn longest<'s>(all: impl Iterator<Item = &'s Suspension>) -> BTreeMap<(String, String), &'s Suspension> {
    let mut longest: BTreeMap<(String, String), &Suspension> = BTreeMap::new();
    for suspension in all {
        let known = longest.entry((subject(suspension), suspension.origin.clone())).or_insert(suspension);
        if end(suspension) > end(known) {
            *known = suspension;
        }
    }
    longest
}

/// What the reasons of the copies from one store end with. Whoever suspends the subject again replaces it, and so keeps a
/// later run from ending the suspension.
pub(super) fn mark(zookie: &str) -> String {
    let source = Zookie::decode(zookie).map(|it| format!("{}/{}", it.lineage, it.store.get()));
    format!("(moved from {})", source.unwrap_or_default())
}

/// The reason of the copy of a suspension.
pub(super) fn copied_reason(reason: &str, is_in_all_stores: bool, mark: &str) -> String {
    let reason = if is_in_all_stores { NEUTRAL_REASON } else { reason };
    if mark.is_empty() {
        return reason.to_owned();
    }
    let room = limits::SUSPENSION_REASON_BYTES - mark.len() - 1;
    format!("{} {mark}", &reason[..reason.floor_char_boundary(room)]).trim_start().to_owned()
}

/// Whether a store of this language can have the subject. A suspension in all stores may name one that it cannot.
pub(super) fn can_match(suspension: &Suspension, language: Language) -> bool {
    let subject = suspension.subject.as_ref();
    !suspension.store.is_empty()
        || subject.is_some_and(|it| ObjectRef::of(language, &it.object_type, &it.object_id).is_ok())
}

/// The first subjects, for a message.
pub(super) fn named(suspensions: &[Suspension]) -> String {
    let subjects: BTreeSet<String> = suspensions.iter().map(subject).collect();
    let more = subjects.len().saturating_sub(NAMED);
    let first = subjects.into_iter().take(NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

/// The failure of a move to a product without suspensions.
pub(super) fn cannot_hold(suspensions: &[Suspension]) -> Failure {
    Failure::new(format!(
        "only Quorate can hold suspensions, so the other side lets in {}; delete their relationships, and resume them",
        named(suspensions)
    ))
}

/// The requests that make these suspensions.
pub(super) fn suspend_requests(suspensions: &[Suspension]) -> Vec<SuspendRequest> {
    let request = |alike: &[&Suspension]| SuspendRequest {
        subjects: alike.iter().filter_map(|it| it.subject.clone()).collect(),
        reason: alike[0].reason.clone(),
        until: alike[0].until,
        all_stores: false,
        origin: alike[0].origin.clone(),
    };
    let mut by_terms = BTreeMap::<_, Vec<&Suspension>>::new();
    for suspension in suspensions {
        by_terms.entry((&suspension.origin, &suspension.reason, end(suspension))).or_default().push(suspension);
    }
    by_terms.values().flat_map(|alike| alike.chunks(limits::SUSPENDED_PER_CALL)).map(request).collect()
}

/// The requests that end these suspensions.
pub(super) fn resume_requests(suspensions: &[Suspension]) -> Vec<ResumeRequest> {
    let resume = |SuspendRequest { subjects, origin, .. }| ResumeRequest { subjects, all_stores: false, origin };
    suspend_requests(suspensions).into_iter().map(resume).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    const SPELLINGS: [&str; 2] = ["uid=u1", "uid=3Du1"];

    /// Every way in which the two spellings can be suspended with these reasons: not at all, until one of two times, or for ever.
    fn states(reasons: &[&str]) -> Vec<Vec<Suspension>> {
        let [first, second] = SPELLINGS.map(|id| {
            let mut all = vec![None];
            for seconds in [Some(1), Some(2), None] {
                all.extend(reasons.iter().map(|reason| {
                    Some(Suspension {
                        subject: Some(object_to_wire(&ObjectRef::new("user", id).expect("valid"))),
                        store: "default".to_owned(),
                        reason: (*reason).to_owned(),
                        until: seconds.map(|seconds| (SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).into()),
                        ..Suspension::default()
                    })
                }));
            }
            all
        });
        first
            .iter()
            .flat_map(|one| second.iter().map(move |other| one.iter().chain(other).cloned().collect()))
            .collect()
    }

    #[test]
    fn a_subject_with_two_spellings_is_denied_as_long_as_the_source_or_the_targets_operator_wants() {
        for source in states(&["leave"]) {
            for before in states(&["own", &mark("")]) {
                let SuspensionDifferences { missing, shortened, ended } =
                    SuspensionDifferences::find(&source, &before, Some(""));
                let mut after = before.clone();
                for new in missing.into_iter().chain(shortened) {
                    after.retain(|old| old.subject != new.subject);
                    after.push(new);
                }
                if !ended.is_empty() {
                    after.clear();
                }
                let wanted = source.iter().chain(before.iter().filter(|it| it.reason == "own"));
                assert_eq!(after.iter().map(end).max(), wanted.map(end).max(), "{source:?} {before:?}");
                assert_eq!(SuspensionDifferences::find(&source, &after, Some("")), SuspensionDifferences::default());
            }
        }
    }
}
