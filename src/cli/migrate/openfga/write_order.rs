//! Divides a net difference into calls of `Write`, so that no state of the copy allows what neither the state before the
//! difference nor the state after it allows. A difference that fits is one call, and a larger one takes the passes of
//! [`JobOrder`].
//!
//! The protocol replaces a tuple only by a deletion and a later write. For a grant that is safe, but it lifts a ban in between.

use std::collections::BTreeMap;

use quorate_core::model::limits;
use quorate_core::schema::{JobOrder, NetChange, Pass};

use super::difference::{Change, key_of, relation_of};

/// The maximum number of changes in one call.
pub(super) fn per_write() -> usize {
    limits::job_entry_changes().min(100)
}

/// The changes of one call.
pub(super) type WriteCall = Vec<Change>;

/// The three passes. The calls of one pass may be made in any order. No call has a replacement.
#[derive(Debug, Default)]
pub(super) struct WritePlan {
    pub(super) deletions: Vec<WriteCall>,
    pub(super) restrictions: Vec<WriteCall>,
    /// Instead of `restrictions`: the changes of that pass if no order of calls is safe, in the order that does the least harm.
    pub(super) unordered: Vec<Change>,
    pub(super) grants: Vec<WriteCall>,
}

fn calls(changes: &[Change]) -> Vec<WriteCall> {
    changes.chunks(per_write()).map(<[Change]>::to_vec).collect()
}

pub(super) fn may_restrict(order: &JobOrder<'_>, change: &Change) -> bool {
    key_of(&change.tuple).is_some_and(|key| order.may_restrict(&relation_of(&key)))
}

pub(super) fn only_restricts(order: &JobOrder<'_>, change: &Change) -> bool {
    key_of(&change.tuple).is_some_and(|key| order.only_restricts(&relation_of(&key)))
}

pub(super) fn plan(order: &JobOrder<'_>, difference: Vec<Change>) -> WritePlan {
    let mut replaced = Vec::new();
    let mut changes = Vec::with_capacity(difference.len());
    for change in difference {
        if change.kind == NetChange::Replace && !may_restrict(order, &change) {
            let (deletion, addition) = change.split();
            replaced.push(deletion);
            changes.push(addition);
        } else {
            changes.push(change);
        }
    }
    let replaces_restriction = changes.iter().any(|change| change.kind == NetChange::Replace);
    if changes.len() <= per_write() && !replaces_restriction {
        return WritePlan { deletions: calls(&replaced), restrictions: calls(&changes), ..WritePlan::default() };
    }
    let (mut deletions, mut restrictions, mut grants) = (replaced, Vec::new(), Vec::new());
    for change in changes {
        match key_of(&change.tuple).map_or(Pass::Grants, |key| order.pass(&key, change.kind)) {
            Pass::Deletions => deletions.push(change),
            Pass::Restrictions => restrictions.push(change),
            Pass::Grants => grants.push(change),
        }
    }
    let plan = WritePlan { deletions: calls(&deletions), grants: calls(&grants), ..WritePlan::default() };
    match cut(order, &restrictions).filter(|_| !replaces_restriction) {
        Some(restrictions) => WritePlan { restrictions, ..plan },
        None => {
            // New bans come first, and bans end last.
            restrictions.sort_by_cached_key(|change| match (change.kind, only_restricts(order, change)) {
                (NetChange::Add, true) => 0,
                (NetChange::Delete, false) => 1,
                (NetChange::Replace, _) => 2,
                (NetChange::Add, false) => 3,
                (NetChange::Delete, true) => 4,
            });
            WritePlan { unordered: restrictions, ..plan }
        }
    }
}

/// The calls of the second pass; `None` if it cannot be cut safely.
fn cut(order: &JobOrder<'_>, restrictions: &[Change]) -> Option<Vec<WriteCall>> {
    // If bans only begin, or only end, each state lies between the two ends.
    let is_one_way = || restrictions.iter().all(|it| it.kind == restrictions[0].kind && only_restricts(order, it));
    if restrictions.len() <= per_write() || is_one_way() {
        return Some(calls(restrictions));
    }
    let mut subjects = BTreeMap::<&str, Vec<Change>>::new();
    for change in restrictions {
        key_of(&change.tuple).filter(|key| order.is_of_one_subject(key))?;
        subjects.entry(&change.tuple.user).or_default().push(change.clone());
    }
    let mut calls: Vec<WriteCall> = Vec::new();
    for changes in subjects.into_values() {
        match calls.last_mut() {
            _ if changes.len() > per_write() => return None,
            Some(call) if call.len() + changes.len() <= per_write() => call.extend(changes),
            Some(_) | None => calls.push(changes),
        }
    }
    Some(calls)
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::openfga;

    use super::super::difference::tests::tuple;
    use super::*;

    const MODEL: &str = "model\n  schema 1.1\ntype user\ntype team\n  relations\n    define member: [user]\ntype doc\n  relations
    define viewer: [user, team#member]\n    define banned: [user, team#member]\n    define view: viewer but not banned\n";

    /// A leading `-` deletes, and `=` replaces.
    fn planned(changes: impl IntoIterator<Item = impl AsRef<str>>) -> WritePlan {
        let change = |text: &str| match text.split_at(1) {
            ("-", text) => Change::delete(tuple(text)),
            ("=", text) => Change { kind: NetChange::Replace, tuple: tuple(text), time: None },
            _ => Change { kind: NetChange::Add, tuple: tuple(text), time: None },
        };
        let schema = openfga::parse(MODEL).expect("valid");
        plan(&JobOrder::of([&schema]), changes.into_iter().map(|text| change(text.as_ref())).collect())
    }

    fn sizes(plan: &WritePlan) -> ([Vec<usize>; 3], usize) {
        let passes = [&plan.deletions, &plan.restrictions, &plan.grants];
        (passes.map(|calls| calls.iter().map(Vec::len).collect()), plan.unordered.len())
    }

    fn many(count: usize, text: &str) -> impl Iterator<Item = String> {
        (0..count).map(move |number| text.replace('N', &number.to_string()))
    }

    #[test]
    fn a_hundred_changes_are_one_call_and_more_take_three_passes() {
        let swap =
            ["-doc:a#banned@user:eve", "doc:a#banned@team:out#member", "-doc:a#viewer@user:bob"].map(String::from);
        let with_grants = |count| planned(many(count, "doc:a#viewer@user:N").chain(swap.clone()));
        assert_eq!(sizes(&with_grants(97)), ([vec![], vec![100], vec![]], 0));
        assert_eq!(sizes(&with_grants(101)), ([vec![1], vec![2], vec![100, 1]], 0));
    }

    #[test]
    fn a_replaced_grant_is_deleted_first_and_a_replaced_ban_has_no_safe_order() {
        assert_eq!(
            sizes(&planned(["=doc:a#viewer@user:tom", "doc:a#banned@user:eve"])),
            ([vec![1], vec![2], vec![]], 0)
        );
        assert_eq!(
            sizes(&planned(["=doc:a#banned@user:eve", "doc:a#viewer@user:tom"])),
            ([vec![], vec![], vec![1]], 1)
        );
    }

    #[test]
    fn restrictions_are_cut_only_between_subjects() {
        let moves =
            || ["team:a#member@user:N", "-team:b#member@user:N", "-doc:a#banned@user:N"].map(|text| many(40, text));
        let plan = planned(moves().into_iter().flatten());
        assert_eq!(sizes(&plan), ([vec![], vec![99, 21], vec![]], 0));
        let is_in_first = |change: &Change| plan.restrictions[0].iter().any(|it| it.tuple.user == change.tuple.user);
        assert!(!plan.restrictions[1].iter().any(is_in_first));

        let plan = planned(moves().into_iter().flatten().chain(["doc:a#banned@team:b#member".to_owned()]));
        assert_eq!((plan.unordered.len(), plan.unordered[0].tuple.user.as_str()), (121, "team:b#member"));
        assert_eq!(sizes(&planned(many(150, "doc:N#banned@team:b#member"))), ([vec![], vec![100, 50], vec![]], 0));
    }
}
