//! Tells which rows of a source can give access, and which can take it away. The cluster reports that for each
//! relation. A row has the effects of its relationships, and of all relationships that look values up in its table.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::schema::AccessEffect;
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1 as wire;

use crate::mapping::{Mapping, TableName};
use crate::row_relationships::relationships_of;

/// An object type, and one of its relations.
pub(crate) type Relation = (String, String);

#[derive(Default)]
pub(crate) struct RelationEffects {
    reported: BTreeMap<Relation, AccessEffect>,
    /// By table: the relations that its rows write, and the relations whose ids are looked up in it.
    written: BTreeMap<String, BTreeSet<Relation>>,
    looked_up: BTreeMap<String, BTreeSet<Relation>>,
}

impl RelationEffects {
    pub(crate) fn new(mapping: &Mapping, effects: &[wire::RelationEffect]) -> Self {
        let mut all = Self::default();
        all.update(effects);
        for table in mapping.tables() {
            for (object_type, relation, looked_up) in table.targets() {
                let relation = (object_type.as_str().to_owned(), relation.as_str().to_owned());
                for other in looked_up {
                    all.looked_up.entry(other.to_string()).or_default().insert(relation.clone());
                }
                all.written.entry(table.name.to_string()).or_default().insert(relation);
            }
        }
        all
    }

    /// Replaces the effects that the cluster has reported.
    pub(crate) fn update(&mut self, effects: &[wire::RelationEffect]) {
        let reported = effects.iter().filter_map(|wire::RelationEffect { relation, grants, restricts }| {
            let wire::SourceRelation { object_type, relation } = relation.clone()?;
            Some(((object_type, relation), AccessEffect { grants: *grants, restricts: *restricts }))
        });
        self.reported = reported.collect();
    }

    /// A relation whose effect was not reported may be a ban.
    pub(crate) fn of(&self, relation: &Relation) -> AccessEffect {
        self.reported.get(relation).copied().unwrap_or(AccessEffect { grants: true, restricts: true })
    }

    /// The relations that depend on `table`, and can take access away.
    pub(crate) fn restrictions(&self, table: &str) -> impl Iterator<Item = &Relation> {
        let relations = self.written.get(table).into_iter().chain(self.looked_up.get(table));
        relations.flatten().filter(|relation| self.of(relation).restricts)
    }

    pub(crate) fn can_restrict(&self, table: &TableName) -> bool {
        self.restrictions(&table.to_string()).next().is_some()
    }

    /// Whether the rows of `table` write a relation that can give access.
    pub(crate) fn can_grant(&self, table: &TableName) -> bool {
        self.written.get(&table.to_string()).into_iter().flatten().any(|relation| self.of(relation).grants)
    }

    pub(crate) fn is_looked_up(&self, table: &str) -> bool {
        self.looked_up.contains_key(table)
    }

    /// Whether a relation that can take access away looks values up in `table`.
    pub(crate) fn is_looked_up_by_restriction(&self, table: &str) -> bool {
        self.looked_up.get(table).is_some_and(|relations| relations.iter().any(|relation| self.of(relation).restricts))
    }

    /// The relations that may lose a relationship when `row` is removed.
    pub(crate) fn relations(&self, row: &wire::SourceRow) -> Vec<Relation> {
        let own = row.relationships.iter().filter_map(relation_of);
        own.chain(self.looked_up.get(&row.table).into_iter().flatten().cloned()).collect()
    }

    pub(crate) fn of_row(&self, row: &wire::SourceRow) -> AccessEffect {
        self.of_all(&self.relations(row))
    }

    fn of_relationships<'r>(&self, relationships: impl Iterator<Item = &'r Relationship>) -> AccessEffect {
        self.of_all(&relationships.filter_map(relation_of).collect::<Vec<_>>())
    }

    /// The effects of the relationships that `wanted` adds to those of the stored row, and of those that it removes.
    pub(crate) fn of_difference(
        &self,
        wanted: &wire::RowChange,
        stored: Option<&wire::SourceRow>,
    ) -> [AccessEffect; 2] {
        let before = stored.map(|row| row.relationships.as_slice()).unwrap_or_default();
        let added = self.of_relationships(relationships_of(wanted).filter(|new| !before.contains(new)));
        let removed =
            self.of_relationships(before.iter().filter(|old| relationships_of(wanted).all(|new| new != *old)));
        [added, removed]
    }

    /// Whether somebody may get access if `wanted` replaces the stored row, also through rows that look it up.
    pub(crate) fn may_give_access(&self, wanted: &wire::RowChange, stored: Option<&wire::SourceRow>) -> bool {
        if matches!(wanted.change, Some(wire::row_change::Change::Gone(_))) {
            return stored.is_some_and(|row| self.of_row(row).restricts);
        }
        let [added, removed] = self.of_difference(wanted, stored);
        added.grants || removed.restricts || self.is_looked_up(&wanted.table)
    }

    fn of_all(&self, relations: &[Relation]) -> AccessEffect {
        AccessEffect {
            grants: relations.iter().any(|relation| self.of(relation).grants),
            restricts: relations.iter().any(|relation| self.of(relation).restricts),
        }
    }
}

pub(crate) fn relation_of(relationship: &Relationship) -> Option<Relation> {
    Some((relationship.resource.as_ref()?.object_type.clone(), relationship.relation.clone()))
}
