//! The state of the oracle (the harness's reference evaluator): the relationships and suspended users after some log
//! entries. A relationship's "terms" are its caveat level and expiration time.

use std::collections::{BTreeMap, BTreeSet};

use super::schema::VALUE;
use crate::history::{Qualifiers, Relationship, Subject, Update, Write};

/// A relation of an object: type, id and name.
type Place = (String, String, String);

/// Relationships by object and relation: each subject with the terms of its relationship. Expired relationships stay
/// until they are deleted: whether they count depends on the time of the query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    by_relation: BTreeMap<Place, BTreeMap<Subject, Qualifiers>>,
    /// The same relationships by their subjects.
    by_subject: BTreeSet<(Subject, Place)>,
    /// The users who are denied everything.
    suspended: BTreeSet<Subject>,
}

impl State {
    /// The terms of a relationship; `None` if it does not exist.
    fn terms(&self, Relationship { kind, id, relation, subject, .. }: &Relationship) -> Option<Qualifiers> {
        self.by_relation.get(&(kind.clone(), id.clone(), relation.clone()))?.get(subject).copied()
    }

    /// Whether this relationship exists, with any terms.
    pub fn has(&self, relationship: &Relationship) -> bool {
        self.terms(relationship).is_some()
    }

    /// All subjects of a relation of an object, with their terms.
    pub fn granted(&self, kind: &str, id: &str, relation: &str) -> impl Iterator<Item = (&Subject, &Qualifiers)> {
        let place = (kind.to_owned(), id.to_owned(), relation.to_owned());
        self.by_relation.get(&place).into_iter().flatten()
    }

    /// All subjects of a relation of an object.
    pub fn subjects(&self, kind: &str, id: &str, relation: &str) -> impl Iterator<Item = &Subject> {
        self.granted(kind, id, relation).map(|(subject, _)| subject)
    }

    /// The value of an attribute of an object.
    pub fn value(&self, kind: &str, id: &str, attribute: &str) -> Option<i64> {
        self.subjects(kind, id, attribute).next()?.id.parse().ok()
    }

    /// The deletions of the values that an update of an attribute replaces.
    fn replaced_by(&self, update: &Update) -> Vec<Update> {
        let Update::Touch(new) = update else { return Vec::new() };
        if new.subject.kind != VALUE {
            return Vec::new();
        }
        let others = self.subjects(&new.kind, &new.id, &new.relation).filter(|old| **old != new.subject);
        others.map(|old| Update::Delete(Relationship { subject: old.clone(), ..new.clone() })).collect()
    }

    /// All relationships of a type, or of one object of it.
    pub fn list(&self, kind: &str, id: Option<&str>) -> BTreeSet<Relationship> {
        let first = (kind.to_owned(), id.unwrap_or_default().to_owned(), String::new());
        self.by_relation
            .range(first..)
            .take_while(|((found, found_id, _), _)| found == kind && id.is_none_or(|id| id == found_id))
            .flat_map(|((kind, id, relation), subjects)| {
                subjects.iter().map(move |(subject, terms)| Relationship {
                    kind: kind.clone(),
                    id: id.clone(),
                    relation: relation.clone(),
                    subject: subject.clone(),
                    terms: *terms,
                })
            })
            .collect()
    }

    /// The objects from which relationships lead to this user, directly or through other objects.
    pub(super) fn objects_above(&self, user: &str) -> BTreeSet<Subject> {
        let mut found = BTreeSet::new();
        let mut open = vec![Subject::user(user)];
        while let Some(named) = open.pop() {
            let first = (named.clone(), Place::default());
            for (subject, (kind, id, _)) in self.by_subject.range(first..) {
                if subject.kind != named.kind || subject.id != named.id {
                    break;
                }
                let object = Subject { kind: kind.clone(), id: id.clone(), relation: None };
                if found.insert(object.clone()) {
                    open.push(object);
                }
            }
        }
        found
    }

    /// Suspends a user, or ends that.
    pub fn suspend(&mut self, user: &str, suspends: bool) {
        if suspends {
            self.suspended.insert(Subject::user(user));
        } else {
            self.suspended.remove(&Subject::user(user));
        }
    }

    /// Whether a subject is denied everything.
    pub fn is_suspended(&self, subject: &Subject) -> bool {
        self.suspended.contains(subject)
    }

    /// Whether a write would be accepted on this state.
    pub fn accepts(&self, write: &Write) -> bool {
        write.only_if.iter().all(|relationship| self.has(relationship))
    }

    /// The updates that would change something. Deleted relationships have the terms that they had.
    pub fn effect_of(&self, updates: &[Update]) -> Vec<Update> {
        let effect = |update: &Update| match update {
            Update::Touch(relationship) => {
                (self.terms(relationship) != Some(relationship.terms)).then(|| update.clone())
            }
            Update::Delete(relationship) => {
                let terms = self.terms(relationship)?;
                Some(Update::Delete(Relationship { terms, ..relationship.clone() }))
            }
        };
        let replaced = updates.iter().flat_map(|update| self.replaced_by(update));
        replaced.chain(updates.iter().filter_map(effect)).collect()
    }

    /// Applies these changes.
    pub fn apply(&mut self, updates: &[Update]) {
        let replaced: Vec<Update> = updates.iter().flat_map(|update| self.replaced_by(update)).collect();
        for update in replaced.iter().chain(updates) {
            let (Update::Touch(relationship) | Update::Delete(relationship)) = update;
            let Relationship { kind, id, relation, subject, terms } = relationship.clone();
            let place = (kind, id, relation);
            match update {
                Update::Touch(_) => {
                    self.by_subject.insert((subject.clone(), place.clone()));
                    self.by_relation.entry(place).or_default().insert(subject, terms);
                }
                Update::Delete(_) => {
                    self.by_subject.remove(&(subject.clone(), place.clone()));
                    if let Some(subjects) = self.by_relation.get_mut(&place) {
                        subjects.remove(&subject);
                        if subjects.is_empty() {
                            self.by_relation.remove(&place);
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn touch(text: &str) -> Update {
        Update::Touch(Relationship::of(text))
    }

    fn delete(text: &str) -> Update {
        Update::Delete(Relationship::of(text))
    }

    #[test]
    fn effect_of_a_write_omits_updates_that_change_nothing() {
        let mut state = State::default();
        state.apply(&[touch("seat:a#holds@item:x"), touch("seat:b#holds@item:y")]);
        let updates = [touch("seat:a#holds@item:x"), delete("seat:b#holds@item:y"), delete("seat:b#holds@item:z")];
        assert_eq!(state.effect_of(&updates), [delete("seat:b#holds@item:y")]);
        state.apply(&updates);
        let left: Vec<String> = state.list("seat", None).iter().map(ToString::to_string).collect();
        assert_eq!(left, ["seat:a#holds@item:x"]);
        assert_eq!(state.list("seat", Some("b")), BTreeSet::new());
        assert_eq!(state.list("sea", None), BTreeSet::new());
        state.apply(&[delete("seat:a#holds@item:x")]);
        assert_eq!(state, State::default());
    }

    #[test]
    fn new_qualifiers_are_a_change_and_a_deletion_reports_the_old_ones() {
        let three = "door:d#guest@user:u[level:3]";
        let four = "door:d#guest@user:u[level:4]";
        let mut state = State::default();
        state.apply(&[touch(three)]);
        assert_eq!(state.effect_of(&[touch(three)]), []);
        assert_eq!(state.effect_of(&[touch(four)]), [touch(four)]);
        assert_eq!(state.effect_of(&[delete("door:d#guest@user:u")]), [delete(three)]);
        state.apply(&[touch(four)]);
        assert_eq!(state.list("door", None), BTreeSet::from([Relationship::of(four)]));
    }

    #[test]
    fn a_write_is_checked_by_its_preconditions() {
        let mut state = State::default();
        state.apply(&[touch("register:r#value@value:1")]);
        let when = |text| Write {
            op: String::new(),
            only_if: vec![Relationship::of(text)],
            updates: vec![],
            idempotency_key: None,
            undoes: None,
        };
        assert!(state.accepts(&when("register:r#value@value:1")));
        assert!(!state.accepts(&when("register:r#value@value:2")));
    }
}
