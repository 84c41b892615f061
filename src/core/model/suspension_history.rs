//! Keeps a cluster's *suspensions* (blocks that deny one subject everything) by revision: those in force, and those
//! that ended so recently that a readable snapshot still has them.
//!
//! A suspension holds in the snapshots `from <= revision < to`. So every node gives the same answer at the same index,
//! whatever has ended since. Clones of the history share their common parts, so a change costs little, however many
//! suspensions there are.
//!
//! A suspension also denies the [other spelling](other_spelling) of its subject's id. That is not stored, so it holds for the
//! suspensions that earlier versions made, and edges of any version are sent both spellings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::{
    ObjectRef, Revision, SourceName, StoreId, SubjectMap, SuspendedSubjects, SuspensionLookup, SuspensionStart,
    SuspensionStatus, SuspensionUpdate, SuspensionUpdateKind, TimestampMs, other_spelling,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SuspensionScope {
    /// In every store, also in later ones.
    AllStores,
    Store(StoreId),
}

impl SuspensionScope {
    /// The scopes whose suspensions hold in `store`.
    pub fn covering(store: StoreId) -> [Self; 2] {
        [Self::AllStores, Self::Store(store)]
    }
}

/// Who suspends, why, and for how long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspensionTerms {
    /// The system on whose behalf the suspension is made; `None` for an operator. Only the same origin can end the suspension.
    pub origin: Option<SourceName>,
    /// The name of the API key that made it.
    pub key: String,
    /// The reason, for people.
    pub reason: String,
    /// When it is to end by itself.
    pub until: Option<TimestampMs>,
}

impl SuspensionTerms {
    /// No API key has this name, since it has a space.
    const PRIMARY_KEY: &str = "the primary";

    /// The terms of a suspension that a read-only copy has from its primary.
    pub fn of_primary(origin: Option<SourceName>, reason: String, until: Option<TimestampMs>) -> Self {
        Self { origin, key: Self::PRIMARY_KEY.to_owned(), reason, until }
    }

    /// Whether only the primary can end the suspension. The copy may lack a revocation that came before its end, so neither a
    /// call nor the clock does.
    pub fn is_of_primary(&self) -> bool {
        self.key == Self::PRIMARY_KEY
    }

    /// Whether `new` would replace these terms, and end the suspension earlier.
    pub fn outlasts(&self, new: &Self) -> bool {
        !self.is_of_primary()
            && self.origin == new.origin
            && new.until.is_some_and(|end| self.until.is_none_or(|own| own > end))
    }
}

/// One suspension of one subject. `from` and `subject` identify it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    pub subject: ObjectRef,
    pub scope: SuspensionScope,
    pub terms: Arc<SuspensionTerms>,
    /// When the suspension began; if it replaces a suspension with other terms, when the replaced one began.
    pub start: SuspensionStart,
    /// The entry that set these terms.
    pub from: Revision,
    /// The entry that ended or replaced it; `None` while it is in force.
    pub to: Option<Revision>,
}

impl Suspension {
    fn holds_at(&self, at: Revision) -> bool {
        self.from <= at && self.to.is_none_or(|to| at < to)
    }
}

type BySubject = SubjectMap<Vec<Arc<Suspension>>>;

#[derive(Debug, Clone, Default)]
struct ScopeSuspensions {
    by_subject: BySubject,
    /// The entries of `by_subject` whose id has another spelling, under that spelling.
    by_other_spelling: BySubject,
    /// The entries that began or ended a suspension, each with its subject. `None` is only the bound of searches.
    journal: RedBlackTreeSetSync<(Revision, Option<ObjectRef>)>,
    in_force: usize,
}

impl ScopeSuspensions {
    /// Replaces all suspensions of `subject`.
    fn set(&mut self, subject: &ObjectRef, all: Vec<Arc<Suspension>>) {
        let set = |map: &mut BySubject, subject: ObjectRef, all: Vec<Arc<Suspension>>| {
            if all.is_empty() {
                map.remove_mut(&subject);
            } else {
                map.insert_mut(subject, all);
            }
        };
        if let Some((_, other)) = other_spelling(subject) {
            set(&mut self.by_other_spelling, other, all.clone());
        }
        set(&mut self.by_subject, subject.clone(), all);
    }
}

#[derive(Debug, Clone, Default)]
pub struct SuspensionHistory {
    by_scope: RedBlackTreeMapSync<SuspensionScope, ScopeSuspensions>,
    /// The suspensions in force that end by themselves, ordered by the time of their end.
    timed: RedBlackTreeMapSync<(TimestampMs, Revision, ObjectRef), Arc<Suspension>>,
    /// The suspensions that have ended, ordered by the entry that ended them.
    ended: RedBlackTreeMapSync<(Revision, Revision, ObjectRef), Arc<Suspension>>,
    in_force: usize,
    /// It is unknown who was suspended in the states before this one.
    pub complete_from: Revision,
}

impl SuspensionHistory {
    /// Adds a suspension that the history does not have yet.
    pub fn insert(&mut self, suspension: Suspension) {
        let suspension = Arc::new(suspension);
        let Suspension { subject, scope, terms, from, to, .. } = &*suspension;
        let mut of_scope = self.by_scope.get(scope).cloned().unwrap_or_default();
        let mut of_subject = of_scope.by_subject.get(subject).cloned().unwrap_or_default();
        of_subject.push(Arc::clone(&suspension));
        of_scope.set(subject, of_subject);
        of_scope.journal.insert_mut((*from, Some(subject.clone())));
        if let Some(to) = to {
            of_scope.journal.insert_mut((*to, Some(subject.clone())));
            self.ended.insert_mut((*to, *from, subject.clone()), Arc::clone(&suspension));
        } else {
            (of_scope.in_force, self.in_force) = (of_scope.in_force + 1, self.in_force + 1);
            if let Some(until) = terms.until.filter(|_| !terms.is_of_primary()) {
                self.timed.insert_mut((until, *from, subject.clone()), Arc::clone(&suspension));
            }
        }
        self.by_scope.insert_mut(*scope, of_scope);
    }

    /// Removes a suspension from the history, as if it had never existed. The history must have it.
    pub fn remove(&mut self, suspension: &Suspension) {
        let Suspension { subject, scope, terms, from, to, .. } = suspension;
        let mut of_scope = self.by_scope.get(scope).cloned().unwrap_or_default();
        let mut others = of_scope.by_subject.get(subject).cloned().unwrap_or_default();
        others.retain(|other| other.from != *from);
        for at in [Some(*from), *to].into_iter().flatten() {
            if !others.iter().any(|other| other.from == at || other.to == Some(at)) {
                of_scope.journal.remove_mut(&(at, Some(subject.clone())));
            }
        }
        of_scope.set(subject, others);
        if let Some(to) = to {
            self.ended.remove_mut(&(*to, *from, subject.clone()));
        } else {
            (of_scope.in_force, self.in_force) = (of_scope.in_force - 1, self.in_force - 1);
            if let Some(until) = terms.until {
                self.timed.remove_mut(&(until, *from, subject.clone()));
            }
        }
        if of_scope.by_subject.is_empty() {
            self.by_scope.remove_mut(scope);
        } else {
            self.by_scope.insert_mut(*scope, of_scope);
        }
    }

    /// The number of suspensions in force.
    pub fn count_in_force(&self) -> usize {
        self.in_force
    }

    /// The number of those that have ended.
    pub fn count_ended(&self) -> usize {
        self.ended.size()
    }

    pub fn first_ended(&self) -> Option<Arc<Suspension>> {
        self.ended.first().map(|(_, suspension)| Arc::clone(suspension))
    }

    pub fn last_ended(&self) -> Option<Arc<Suspension>> {
        self.ended.last().map(|(_, suspension)| Arc::clone(suspension))
    }

    /// The suspensions that entries after this one have ended or replaced, the earliest first.
    pub fn ended_after(&self, after: Revision) -> Vec<Arc<Suspension>> {
        let later = self.ended.iter().rev().take_while(|((to, _, _), _)| *to > after);
        let mut ended: Vec<_> = later.map(|(_, suspension)| Arc::clone(suspension)).collect();
        ended.reverse();
        ended
    }

    /// Whether the entry that ended a suspension has set other terms for its subject.
    pub fn was_replaced(&self, ended: &Suspension) -> bool {
        let of_subject = self.by_scope.get(&ended.scope).and_then(|of_scope| of_scope.by_subject.get(&ended.subject));
        of_subject.is_some_and(|all| all.iter().any(|other| Some(other.from) == ended.to))
    }

    /// The suspensions in force that end by themselves, the earliest end first.
    pub fn timed(&self) -> impl Iterator<Item = &Arc<Suspension>> {
        self.timed.values()
    }

    /// The scopes that have any suspension.
    pub fn scopes(&self) -> impl Iterator<Item = SuspensionScope> {
        self.by_scope.keys().copied()
    }

    /// All suspensions of `scope`, also ended ones, in no particular order.
    pub fn of_scope(&self, scope: SuspensionScope) -> impl Iterator<Item = &Arc<Suspension>> {
        self.by_scope.get(&scope).into_iter().flat_map(|of_scope| of_scope.by_subject.values().flatten())
    }

    /// The suspensions of `subject` in `scope` that are in force, oldest first.
    pub fn in_force(&self, scope: SuspensionScope, subject: &ObjectRef) -> Vec<Arc<Suspension>> {
        let all = self.by_scope.get(&scope).and_then(|of_scope| of_scope.by_subject.get(subject));
        let mut in_force: Vec<_> = all.into_iter().flatten().filter(|it| it.to.is_none()).cloned().collect();
        in_force.sort_by_key(|suspension| suspension.from);
        in_force
    }

    /// The suspensions of exactly this spelling of `subject` that hold in `store` in the state `at`, oldest first.
    pub fn holding(&self, store: StoreId, subject: &ObjectRef, at: Revision) -> Vec<Arc<Suspension>> {
        let all = self.covering(store).filter_map(|of_scope| of_scope.by_subject.get(subject)).flatten();
        let mut holding: Vec<_> = all.filter(|suspension| suspension.holds_at(at)).cloned().collect();
        holding.sort_by_key(|suspension| suspension.from);
        holding
    }

    fn covering(&self, store: StoreId) -> impl Iterator<Item = &ScopeSuspensions> {
        SuspensionScope::covering(store).into_iter().filter_map(|scope| self.by_scope.get(&scope))
    }

    /// Whether anybody is suspended in `store` in the state `at`, or in a later one.
    pub fn has_any_from(&self, store: StoreId, at: Revision) -> bool {
        self.covering(store).any(|of_scope| of_scope.in_force > 0) || self.has_changed_after(store, at)
    }

    /// Whether an entry after `at` began or ended a suspension in `store`.
    pub fn has_changed_after(&self, store: StoreId, at: Revision) -> bool {
        self.covering(store).any(|of_scope| of_scope.journal.last().is_some_and(|(last, _)| *last > at))
    }

    /// The last entry up to `through` that began or ended a suspension of `scope`.
    pub fn last_change(&self, scope: SuspensionScope, through: Revision) -> Option<Revision> {
        let next = Revision::new(through.index().saturating_add(1));
        self.by_scope.get(&scope)?.journal.range(..(next, None)).next_back().map(|(at, _)| *at)
    }

    /// What the entries in `(after, through]` changed in `store`, in their order.
    pub fn changes(&self, store: StoreId, after: Revision, through: Revision) -> Vec<SuspensionUpdate> {
        let mut touched: BTreeMap<Revision, BTreeSet<ObjectRef>> = BTreeMap::new();
        let first = Revision::new(after.index().saturating_add(1));
        for of_scope in self.covering(store) {
            for (at, subject) in of_scope.journal.range((first, None)..).take_while(|(at, _)| *at <= through) {
                let other = subject.as_ref().and_then(other_spelling).map(|(_, other)| other);
                touched.entry(*at).or_default().extend(subject.iter().cloned().chain(other));
            }
        }
        let update = |(index, subjects): (Revision, BTreeSet<ObjectRef>)| {
            let state = self.state(store, index, false);
            let subjects = subjects.into_iter().map(|subject| (subject.clone(), state.start(&subject))).collect();
            SuspensionUpdate { index, kind: SuspensionUpdateKind::Change, subjects }
        };
        touched.into_iter().map(update).collect()
    }

    /// Who is suspended in `store` in the state `at`. With `refuses_later`, queries about those who are suspended now
    /// and were not then have no answer.
    pub fn subjects(&self, store: StoreId, at: Revision, refuses_later: bool) -> SuspendedSubjects {
        if self.has_any_from(store, at) {
            SuspendedSubjects::new(self.state(store, at, refuses_later))
        } else {
            SuspendedSubjects::NONE
        }
    }

    fn state(&self, store: StoreId, at: Revision, refuses_later: bool) -> StateSuspensions {
        let of_scope =
            |scope| self.by_scope.get(&scope).map(|it| [it.by_subject.clone(), it.by_other_spelling.clone()]);
        StateSuspensions { scopes: SuspensionScope::covering(store).map(of_scope), at, refuses_later }
    }
}

/// The suspensions of one store, seen from one state.
#[derive(Debug)]
struct StateSuspensions {
    scopes: [Option<[BySubject; 2]>; 2],
    at: Revision,
    refuses_later: bool,
}

impl StateSuspensions {
    fn maps(&self) -> impl Iterator<Item = &BySubject> {
        self.scopes.iter().flatten().flatten().filter(|map| !map.is_empty())
    }

    fn earliest(&self, subject: &ObjectRef, counts: impl Fn(&Suspension) -> bool) -> Option<SuspensionStart> {
        let all = self.maps().filter_map(|by_subject| by_subject.get(subject)).flatten();
        all.filter(|suspension| counts(suspension)).map(|suspension| suspension.start).min()
    }

    fn start(&self, subject: &ObjectRef) -> Option<SuspensionStart> {
        self.earliest(subject, |suspension| suspension.holds_at(self.at))
    }
}

impl SuspensionLookup for StateSuspensions {
    fn status(&self, subject: &ObjectRef) -> Option<SuspensionStatus> {
        match self.start(subject) {
            Some(start) => Some(SuspensionStatus::InState(start)),
            None if self.refuses_later => {
                self.earliest(subject, |it| it.to.is_none()).map(SuspensionStatus::AfterState)
            }
            None => None,
        }
    }

    fn subjects(&self) -> Box<dyn Iterator<Item = &ObjectRef> + '_> {
        let known = self.maps().flat_map(|by_subject| by_subject.keys());
        Box::new(known.filter(|subject| self.status(subject).is_some()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::limits;

    const STORE: StoreId = StoreId::DEFAULT;
    const OTHER: StoreId = StoreId::new(2);

    fn user(id: &str) -> ObjectRef {
        ObjectRef::new("user", id).unwrap()
    }

    fn start(index: u64) -> SuspensionStart {
        SuspensionStart { index: Revision::new(index), time: TimestampMs(index) }
    }

    fn suspension(id: &str, scope: SuspensionScope, from: u64, to: Option<u64>) -> Suspension {
        let terms = Arc::new(SuspensionTerms { origin: None, key: String::new(), reason: String::new(), until: None });
        let start = start(from);
        let from = Revision::new(from);
        let to = to.map(Revision::new);
        Suspension { subject: user(id), scope, terms, start, from, to }
    }

    /// Tom from 3 to 7 in the store, and from 5 to 9 in all; Eve from 11 on in the store.
    fn all() -> [Suspension; 3] {
        [
            suspension("tom", SuspensionScope::Store(STORE), 3, Some(7)),
            suspension("tom", SuspensionScope::AllStores, 5, Some(9)),
            suspension("eve", SuspensionScope::Store(STORE), 11, None),
        ]
    }

    fn history() -> SuspensionHistory {
        let mut history = SuspensionHistory::default();
        all().into_iter().for_each(|suspension| history.insert(suspension));
        history
    }

    #[test]
    fn every_state_keeps_its_suspensions_and_those_of_several_scopes_add_up() {
        let history = history();
        let status = |store, at, id, exact| history.subjects(store, Revision::new(at), exact).status(&user(id));
        let since = |index| Some(SuspensionStatus::InState(start(index)));
        assert_eq!(
            [2, 3, 6, 7, 9].map(|at| status(STORE, at, "tom", true)),
            [None, since(3), since(3), since(5), None]
        );
        assert_eq!([3, 5, 9].map(|at| status(OTHER, at, "tom", true)), [None, since(5), None]);
        assert_eq!((status(STORE, 10, "eve", false), status(OTHER, 12, "eve", true)), (None, None));
        assert_eq!(status(STORE, 10, "eve", true), Some(SuspensionStatus::AfterState(start(11))));
        assert!(history.subjects(OTHER, Revision::new(9), true).is_none());
    }

    #[test]
    fn a_copy_that_follows_the_changes_is_right_at_every_index() {
        let history = history();
        for (store, first) in [STORE, OTHER].into_iter().flat_map(|store| (0..12).map(move |first| (store, first))) {
            let whole = |at| {
                let at = Revision::new(at);
                let mut copy = SubjectMap::default();
                let pages = SuspensionUpdate::pages(at, &history.subjects(store, at, false));
                pages.iter().for_each(|page| page.apply_to(&mut copy));
                copy
            };
            let mut copy = whole(first);
            for at in first..12 {
                let changes = history.changes(store, Revision::new(at), Revision::new(at + 1));
                changes.iter().for_each(|change| change.apply_to(&mut copy));
                assert_eq!(copy, whole(at + 1), "store {store} from {first} at {}", at + 1);
            }
        }
    }

    #[test]
    fn a_suspension_covers_both_spellings_also_in_a_copy() {
        let ids = ["uid=3Dtom=40corp", "uid=tom=40corp"];
        let all = [
            suspension(ids[0], SuspensionScope::Store(STORE), 2, Some(4)),
            suspension(ids[1], SuspensionScope::Store(STORE), 3, Some(5)),
            suspension(ids[1], SuspensionScope::AllStores, 6, None),
        ];
        let mut history = SuspensionHistory::default();
        all.iter().for_each(|suspension| history.insert(suspension.clone()));
        let mut copy = SubjectMap::default();
        for (at, since) in [(1, None), (2, Some(2)), (3, Some(2)), (4, Some(3)), (5, None), (6, Some(6))] {
            let changes = history.changes(STORE, Revision::new(at - 1), Revision::new(at));
            changes.iter().for_each(|change| change.apply_to(&mut copy));
            let state = history.subjects(STORE, Revision::new(at), false);
            for subject in ids.map(user) {
                let expected = since.map(|since| SuspensionStatus::InState(start(since)));
                assert_eq!([state.status(&subject), copy.status(&subject)], [expected; 2], "{subject} at {at}");
                assert_eq!(state.subjects().any(|it| *it == subject), since.is_some(), "{subject} at {at}");
            }
        }
        history.remove(&all[0]);
        assert_eq!(history.subjects(STORE, Revision::new(2), false).subjects().count(), 0);
    }

    #[test]
    fn removed_suspensions_leave_no_trace() {
        let mut history = history();
        let last_change = |through| history.last_change(SuspensionScope::AllStores, Revision::new(through));
        assert_eq!([last_change(9), last_change(10)], [Some(Revision::new(9)); 2]);
        assert!(last_change(7) < Some(Revision::new(7)));
        assert_eq!((history.count_in_force(), history.count_ended()), (1, 2));
        assert_eq!(history.first_ended().as_deref(), Some(&all()[0]));
        all().iter().for_each(|suspension| history.remove(suspension));
        assert_eq!((history.count_in_force(), history.count_ended(), history.scopes().count()), (0, 0, 0));
    }

    #[test]
    fn suspended_subjects_are_paged_and_the_last_page_is_marked() {
        let many = (0..=limits::SUSPENDED_PER_CALL).map(|n| (user(&format!("u{n}")), start(1)));
        let pages = SuspensionUpdate::pages(Revision::new(1), &SuspendedSubjects::new(many.collect::<SubjectMap<_>>()));
        let shapes: Vec<_> = pages.iter().map(|page| (page.kind, page.subjects.len())).collect();
        assert_eq!(
            shapes,
            [(SuspensionUpdateKind::Page, limits::SUSPENDED_PER_CALL), (SuspensionUpdateKind::LastPage, 1)]
        );
    }
}
