//! Finds out whether a new SCIM mapping *adopts* relationships: whether its rows may give relationships that exist already.
//!
//! Suppose that a script wrote `space:eng#reader@user:ann`, and the new mapping derives the same relationship from Ann's
//! membership. The cluster removes only what a stored row gave. So if Ann left the group before her row is derived again, she
//! would stay a reader. The same holds if a row of another table gave that relationship under the former mapping.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use quorate_convert::to_stored_tuple;
use quorate_core::model::{RelationName, TupleKey, TypeName};
use quorate_wire::quorate::v1 as wire;

use crate::cluster_api::ClusterResult;
use crate::mapping::TableMapping;

type Relation = (TypeName, RelationName);

/// The cluster's call that finds relationships which did not come from the source.
pub trait AdoptionApi: Sync {
    /// Whether the newest state has any relationship of this relation.
    fn has_relationships(&self, object_type: &str, relation: &str) -> impl Future<Output = ClusterResult<bool>> + Send;
}

/// The relationships that the stored rows give.
#[derive(Default)]
pub(super) struct StoredRelationships {
    /// The tables whose rows give each relation.
    tables: BTreeMap<Relation, BTreeSet<String>>,
    /// Hashes save memory, and a collision only delays requests.
    hashes: HashSet<u64>,
    hasher: RandomState,
}

impl StoredRelationships {
    pub(super) fn add(&mut self, row: wire::SourceRow) {
        for tuple in row.relationships.into_iter().filter_map(|relationship| to_stored_tuple(relationship).ok()) {
            self.hashes.insert(self.hasher.hash_one(&tuple.key));
            self.tables.entry(relation_of(&tuple.key)).or_default().insert(row.table.clone());
        }
    }

    pub(super) fn has_relation(&self, relation: &Relation) -> bool {
        self.tables.contains_key(relation)
    }

    /// The relations of `table` that so far only the rows of other tables give.
    pub(super) fn relations_moved_to(&self, table: &TableMapping) -> BTreeSet<Relation> {
        let name = table.name.to_string();
        let is_moved = |relation: &Relation| self.tables.get(relation).is_some_and(|tables| !tables.contains(&name));
        table.relations().filter(is_moved).collect()
    }

    /// Whether `key` is stored, and belongs to one of `relations`.
    pub(super) fn contains(&self, key: &TupleKey, relations: &BTreeSet<Relation>) -> bool {
        relations.contains(&relation_of(key)) && self.hashes.contains(&self.hasher.hash_one(key))
    }
}

fn relation_of(key: &TupleKey) -> Relation {
    (key.resource.object_type.clone(), key.relation.clone())
}
