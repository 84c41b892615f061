//! Stops a migration at a single-valued attribute that has several values at the source, as after a connector's row
//! failed. At the source, such an attribute is unknown and grants nothing. A write can store only one value, and that
//! value would count at the destination.
//!
//! If a page or a transaction does not show how many values there are, the newest state of the source decides, and its
//! value is written. So the migration continues once the source is repaired. The later changes lead to the same value.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli_common::failure::Failure;
use quorate_core::schema::{Schema, spicedb};
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{Relationship, RelationshipFilter, RelationshipUpdate};

use super::retry_budget::RetryBudget;
use super::source::Source;

/// The attributes that are read from the source at the same time.
const MAX_CONCURRENT_READS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attribute {
    object_type: String,
    object_id: String,
    name: String,
}

/// Keeps a migration from choosing among the values of a single attribute.
pub(super) struct SingleAttributes {
    schema: Schema,
    source: Source,
    retry_timeout: Duration,
}

impl SingleAttributes {
    pub(super) fn new(schema: &str, source: &Source, retry_timeout: Duration) -> Result<Self, Failure> {
        let schema =
            spicedb::parse(schema).map_err(|error| Failure::new(format!("the schema cannot be read: {error}")))?;
        Ok(Self { schema, source: source.clone(), retry_timeout })
    }

    /// The relationships to write for a page of an export. The values of one attribute follow each other, maybe across pages.
    pub(super) async fn resolve_page(&self, mut page: Vec<Relationship>) -> Result<Vec<Relationship>, Failure> {
        let attributes: Vec<Option<Attribute>> = page.iter().map(|it| self.attribute_of(it)).collect();
        let repeated = attributes.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| &pair[0]);
        let doubtful: BTreeSet<Attribute> =
            repeated.chain(attributes.first()).chain(attributes.last()).flatten().cloned().collect();
        page.retain(|it| !self.is_among(it, &doubtful));
        page.extend(self.newest_values(&doubtful).await?);
        Ok(page)
    }

    /// The updates to write for a transaction. Only one that replaces a value by another leaves their number as it is.
    pub(super) async fn resolve_changes(
        &self,
        mut updates: Vec<RelationshipUpdate>,
    ) -> Result<Vec<RelationshipUpdate>, Failure> {
        let is_deletion = |update: &RelationshipUpdate| update.operation() == Operation::Delete;
        let mut deletions: BTreeMap<Attribute, Vec<bool>> = BTreeMap::new();
        for update in &updates {
            if let Some(attribute) = update.relationship.as_ref().and_then(|it| self.attribute_of(it)) {
                deletions.entry(attribute).or_default().push(is_deletion(update));
            }
        }
        deletions.retain(|_, kinds| !matches!(kinds[..], [true, false] | [false, true]));
        let doubtful: BTreeSet<Attribute> = deletions.into_keys().collect();
        updates.retain(|update| {
            is_deletion(update) || !update.relationship.as_ref().is_some_and(|it| self.is_among(it, &doubtful))
        });
        let touch = |value| RelationshipUpdate { operation: Operation::Touch.into(), relationship: Some(value) };
        updates.extend(self.newest_values(&doubtful).await?.into_iter().map(touch));
        Ok(updates)
    }

    /// The single attribute that `relationship` is a value of.
    pub(super) fn attribute_of(&self, relationship: &Relationship) -> Option<Attribute> {
        let resource = relationship.resource.as_ref()?;
        let of = self.schema.attribute(&resource.object_type, &relationship.relation)?;
        (!of.is_set).then(|| Attribute {
            object_type: resource.object_type.clone(),
            object_id: resource.object_id.clone(),
            name: relationship.relation.clone(),
        })
    }

    fn is_among(&self, relationship: &Relationship, attributes: &BTreeSet<Attribute>) -> bool {
        self.attribute_of(relationship).is_some_and(|attribute| attributes.contains(&attribute))
    }

    async fn newest_values(&self, attributes: &BTreeSet<Attribute>) -> Result<Vec<Relationship>, Failure> {
        let reads = stream::iter(attributes).map(|attribute| self.newest_value(attribute));
        let values: Vec<Option<Relationship>> = reads.buffered(MAX_CONCURRENT_READS).try_collect().await?;
        Ok(values.into_iter().flatten().collect())
    }

    async fn newest_value(&self, attribute: &Attribute) -> Result<Option<Relationship>, Failure> {
        let Attribute { object_type, object_id, name } = attribute;
        let filter = RelationshipFilter {
            resource_type: object_type.clone(),
            optional_resource_id: object_id.clone(),
            optional_relation: name.clone(),
            ..RelationshipFilter::default()
        };
        let mut budget = RetryBudget::new(self.retry_timeout);
        let mut values = loop {
            match self.source.find(filter.clone(), 2).await {
                Ok(values) => break values,
                Err(error) => budget.wait(error).await.map_err(|error| Failure::from(error).at("the source"))?,
            }
        };
        if values.len() > 1 {
            return Err(Failure::new(format!(
                "{object_type}:{object_id}#{name} has several values at the source, where it is unknown, but a copy could \
                 have only one; correct the source rows that set these values, or write the right value"
            ))
            .because("SEVERAL_VALUES")
            .hint("repeat the command to continue"));
        }
        Ok(values.pop())
    }
}
