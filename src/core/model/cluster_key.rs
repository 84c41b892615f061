//! A *cluster key*: an API key that is part of the replicated state, and not of a node's key file. The state has the hash of
//! its secret, and its rights. Stores are named by their ids, so a key never reaches a later store of the same name.
//!
//! Invariant: a list that is not set admits all. So a list that loses its last store takes its scope, or its key, along.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{Revision, SourceName, StoreUlid, TimestampMs, TypeName, TypeRelation, WriteRecord};

/// A key with its rights.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterKey {
    pub name: String,
    /// The BLAKE3 hash of its secret.
    pub hash: [u8; 32],
    /// Its scopes by name, each with its own limits.
    pub scopes: BTreeMap<String, ClusterKeyScope>,
    pub stores: Option<Vec<StoreUlid>>,
    pub sources: Option<Vec<SourceName>>,
    /// The most enforcement points at the same time.
    pub points: Option<NonZeroU32>,
    pub rate: Option<NonZeroU32>,
    pub burst: Option<NonZeroU32>,
    pub concurrent: Option<NonZeroU32>,
    /// From this time on, nodes refuse the key.
    pub expires_at: Option<TimestampMs>,
}

/// The limits of one scope.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterKeyScope {
    pub types: Option<Vec<TypeName>>,
    pub relations: Option<Vec<TypeRelation>>,
    pub stores: Option<Vec<StoreUlid>>,
    pub calls: Option<Vec<String>>,
}

/// A key as the state has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKeyRecord {
    pub key: ClusterKey,
    /// The entry that created the key. It tells the key from earlier and later ones of the same name.
    pub id: Revision,
    pub created: WriteRecord,
}

impl ClusterKey {
    /// The most keys in a cluster.
    pub const MAX_COUNT: u64 = 1_000_000;

    /// The stores in any of its lists.
    pub fn named_stores(&self) -> BTreeSet<StoreUlid> {
        let lists = self.scopes.values().map(|scope| &scope.stores).chain([&self.stores]);
        lists.flatten().flatten().copied().collect()
    }

    /// The key after the deletion of a store; `None` if it has no rights left.
    pub fn without_store(mut self, deleted: StoreUlid) -> Option<Self> {
        let has_others = |stores: &mut Option<Vec<StoreUlid>>| {
            stores.iter_mut().for_each(|stores| stores.retain(|store| *store != deleted));
            stores.as_ref().is_none_or(|stores| !stores.is_empty())
        };
        self.scopes.retain(|_, scope| has_others(&mut scope.stores));
        (has_others(&mut self.stores) && !self.scopes.is_empty()).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_without_stores_never_comes_to_mean_all_stores() {
        let [a, b, c] = [1, 2, 3].map(|number| StoreUlid::new(TimestampMs(1), number));
        let scope = |stores: Option<Vec<StoreUlid>>| ClusterKeyScope { stores, ..ClusterKeyScope::default() };
        let scopes = [("read".to_owned(), scope(None)), ("write".to_owned(), scope(Some(vec![a])))].into();
        let key = ClusterKey { scopes, stores: Some(vec![a, b]), ..ClusterKey::default() };
        assert_eq!(key.clone().without_store(c).as_ref(), Some(&key));
        let reader = key.without_store(a).expect("it has another store");
        assert_eq!((&reader.stores, Vec::from_iter(reader.scopes.keys())), (&Some(vec![b]), vec![&"read".to_owned()]));
        assert_eq!(reader.without_store(b), None);
        let scopes = [("write".to_owned(), scope(Some(vec![a])))].into();
        assert_eq!(ClusterKey { scopes, ..ClusterKey::default() }.without_store(a), None);
    }
}
