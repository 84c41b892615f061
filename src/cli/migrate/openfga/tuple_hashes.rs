//! The contents of a store, as a hash for each tuple: compares two sides, and tells which tuples a copy lacks.

use std::collections::{HashMap, HashSet};

use quorate_cli_common::failure::Failure;
use quorate_convert::to_json_text;
use quorate_core::schema::NetChange;
use quorate_wire::openfga::v1::TupleKey;

use super::client::OpenfgaEndpoint;
use super::difference::Change;

/// The number of differing tuples that a failure names for each side.
const SHOWN: usize = 10;

/// The tuples of a store: maps the hash of user, relation and object to the hash of the whole tuple.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TupleHashes(HashMap<u128, u128>);

/// The tuples that changed during a comparison, by the hash of user, relation and object.
#[derive(Debug, Default)]
pub(super) struct ChangedTuples(HashSet<u128>);

impl ChangedTuples {
    pub(super) fn add(&mut self, tuple: &TupleKey) {
        self.0.insert(about(tuple));
    }
}

impl TupleHashes {
    pub(super) async fn read(side: &OpenfgaEndpoint, store: &str) -> Result<Self, Failure> {
        let mut all = Self::default();
        let mut token = String::new();
        loop {
            let page = side.read(store, token).await?;
            page.tuples.iter().filter_map(|tuple| tuple.key.as_ref()).for_each(|key| all.add(key));
            token = page.continuation_token;
            if token.is_empty() {
                return Ok(all);
            }
        }
    }

    /// The first tuples of `store` at `side` that are not among these, as text.
    pub(super) async fn first_missing(&self, side: &OpenfgaEndpoint, store: &str) -> Result<Vec<String>, Failure> {
        let mut missing = Vec::new();
        let mut token = String::new();
        loop {
            let page = side.read(store, token).await?;
            let keys = page.tuples.into_iter().filter_map(|tuple| tuple.key).filter(|key| !self.has(key));
            missing.extend(keys.map(|key| format!("{}#{}@{}", key.object, key.relation, key.user)));
            token = page.continuation_token;
            if token.is_empty() || missing.len() >= SHOWN {
                missing.truncate(SHOWN);
                return Ok(missing);
            }
        }
    }

    pub(super) fn add(&mut self, tuple: &TupleKey) {
        self.0.insert(about(tuple), whole(tuple));
    }

    pub(super) fn has(&self, tuple: &TupleKey) -> bool {
        self.0.get(&about(tuple)) == Some(&whole(tuple))
    }

    /// Whether the store has the tuple, with any condition.
    pub(super) fn has_key(&self, tuple: &TupleKey) -> bool {
        self.0.contains_key(&about(tuple))
    }

    pub(super) fn apply(&mut self, changes: &[Change]) {
        for Change { kind, tuple, .. } in changes {
            match kind {
                NetChange::Add | NetChange::Replace => self.add(tuple),
                NetChange::Delete => _ = self.0.remove(&about(tuple)),
            }
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Counts the tuples that only one side has, or that differ. Ignores those in `touched`.
    pub(super) fn differences(&self, other: &Self, touched: &ChangedTuples) -> usize {
        let lacks = |one: &Self, it: &(&u128, &u128)| one.0.get(it.0) != Some(it.1) && !touched.0.contains(it.0);
        let missing = self.0.iter().filter(|it| lacks(other, it)).count();
        missing + other.0.iter().filter(|it| !self.0.contains_key(it.0) && lacks(self, it)).count()
    }
}

/// Hashes the user, the relation and the object.
pub(super) fn about(TupleKey { user, relation, object, condition: _ }: &TupleKey) -> u128 {
    hash(&[user, relation, object])
}

/// Hashes the whole tuple. A missing context counts as an empty one.
fn whole(TupleKey { user, relation, object, condition }: &TupleKey) -> u128 {
    let Some(condition) = condition else { return hash(&[user, relation, object]) };
    let context = condition.context.as_ref().filter(|context| !context.fields.is_empty());
    hash(&[user, relation, object, &condition.name, &to_json_text(context).unwrap_or_default()])
}

fn hash(parts: &[&str]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    let mut first = [0; 16];
    first.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_le_bytes(first)
}

#[cfg(test)]
mod tests {
    use quorate_wire::openfga::v1::RelationshipCondition;

    use super::*;

    #[test]
    fn tuple_hashes_detect_different_users_and_conditions() {
        let tuple = |user: &str, condition: Option<&str>| TupleKey {
            user: user.to_owned(),
            relation: "viewer".to_owned(),
            object: "document:1".to_owned(),
            condition: condition.map(|name| RelationshipCondition { name: name.to_owned(), context: None }),
        };
        let mut one = TupleHashes::default();
        let mut other = TupleHashes::default();
        one.add(&tuple("user:a", None));
        other.add(&tuple("user:a", Some("low")));
        let mut touched = ChangedTuples::default();
        assert_eq!((one.differences(&other, &touched), one.count()), (1, 1));
        let mut same = tuple("user:a", Some("low"));
        same.condition.as_mut().expect("there").context = Some(Default::default());
        assert!(other.has(&same) && !other.has(&tuple("user:b", None)));
        one.add(&same);
        assert_eq!(one, other);
        one.add(&tuple("user:b", None));
        other.add(&tuple("user:c", None));
        assert_eq!((one.differences(&other, &touched), other.differences(&one, &touched)), (2, 2));
        touched.add(&tuple("user:b", Some("low")));
        assert_eq!(one.differences(&other, &touched), 1, "it is on its way");
    }
}
