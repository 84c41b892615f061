//! What the schemas of a store say about the order of its changes, and so which changes need no job.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::model::{Language, TypeRelation};
use quorate_core::schema::{JobOrder, Schema};
use quorate_wire::authzed::v1::{ReadSchemaRequest, Relationship, RelationshipFilter};
use quorate_wire::quorate::v1::{ListSchemaVersionsRequest, ReadSchemaVersionRequest};
use tonic::Code;

use super::client::{has_jobs, repeat};
use crate::call_error::CallError;
use crate::connection::Connection;
use crate::store_schema;

/// The newest of OpenFGA's models, which a node counts as in use.
pub const MODELS_IN_USE: usize = 8;

/// The relations of a store under all versions of its schema that are in use. If the key may not read them, every relation
/// counts as one that restricts.
#[derive(Debug, Default)]
pub struct StoreOrder {
    active: Option<Schema>,
    /// Whether each relation may restrict, by its type and name.
    restricts: BTreeMap<String, BTreeMap<String, bool>>,
    /// Whether a relationship can have a caveat or an expiration.
    has_qualifiers: bool,
    /// Whether the store has OpenFGA's models, and so can have relationships that its schema does not accept.
    pub(super) has_models: bool,
}

impl StoreOrder {
    pub async fn read(cluster: &Connection, patience: Duration) -> Result<Self, CallError> {
        match read_versions(cluster, patience).await {
            Ok(texts) => {
                let parsed: Result<Vec<_>, _> = texts.iter().map(|text| store_schema::parse(text)).collect();
                let Ok(parsed) = parsed else { return Ok(Self::default()) };
                let has_models = parsed.iter().any(|(language, _)| *language == Language::Openfga);
                Ok(Self { has_models, ..Self::of(parsed.into_iter().map(|(_, schema)| schema).collect()) })
            }
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(Self::default()),
        }
    }

    /// The order that new relationships need; `None` if any will do, or the server has no jobs.
    pub async fn if_needed(cluster: &Connection, patience: Duration) -> Result<Option<Self>, CallError> {
        let order = Self::read(cluster, patience).await?;
        Ok((order.may_writes_revoke() && has_jobs(cluster, patience).await?).then_some(order))
    }

    /// The first of `schemas` is the active one.
    fn of(schemas: Vec<Schema>) -> Self {
        let order = JobOrder::of(&schemas);
        let mut restricts = BTreeMap::<String, BTreeMap<String, bool>>::new();
        let mut has_qualifiers = false;
        for definition in schemas.iter().flat_map(|schema| schema.definitions.values()) {
            for (name, member) in &definition.members {
                let Some(written) = member.written() else { continue };
                has_qualifiers |= written.allowed.iter().any(|allowed| allowed.expires || allowed.caveat.is_some());
                let may_restrict =
                    order.may_restrict(&TypeRelation { object_type: definition.name.clone(), relation: name.clone() });
                restricts.entry(definition.name.to_string()).or_default().insert(name.to_string(), may_restrict);
            }
        }
        drop(order);
        Self { active: schemas.into_iter().next(), restricts, has_qualifiers, has_models: false }
    }

    pub fn schema(&self) -> Option<&Schema> {
        self.active.as_ref()
    }

    /// Whether a relationship of this relation can take access away. An unknown relation may be a misspelt ban.
    pub fn may_restrict(&self, object_type: &str, relation: &str) -> bool {
        self.restricts.get(object_type).and_then(|relations| relations.get(relation)).is_none_or(|restricts| *restricts)
    }

    /// The same for the relation of `relationship`.
    pub fn may_restrict_as(&self, Relationship { resource, relation, .. }: &Relationship) -> bool {
        self.may_restrict(resource.as_ref().map_or("", |it| &it.object_type), relation)
    }

    /// Whether `filter` can match a relationship that restricts.
    pub fn may_match_restriction(&self, filter: &RelationshipFilter) -> bool {
        let fits = |asked: &str, name: &str| asked.is_empty() || asked == name;
        let types = self.restricts.iter().filter(|(name, _)| fits(&filter.resource_type, name));
        let mut relations = types.flat_map(|(_, relations)| relations);
        self.active.is_none() || relations.any(|(name, restricts)| *restricts && fits(&filter.optional_relation, name))
    }

    /// Whether any relation can restrict.
    pub fn has_restrictions(&self) -> bool {
        self.may_match_restriction(&RelationshipFilter::default())
    }

    /// Whether writing a relationship can take access away: as a restriction, or by replacing one that holds for longer.
    fn may_writes_revoke(&self) -> bool {
        self.has_qualifiers || self.has_restrictions()
    }
}

/// The texts of the versions in use, the active one first.
async fn read_versions(cluster: &Connection, patience: Duration) -> Result<Vec<String>, CallError> {
    let active = repeat(cluster, patience, async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await?;
    let request = ListSchemaVersionsRequest { before: String::new(), limit: MODELS_IN_USE as u32 };
    let listed =
        repeat(cluster, patience, async |node| node.schema_versions().list_schema_versions(request.clone()).await);
    let listed = match listed.await {
        Err(error) if error.code() == Code::Unimplemented => Default::default(),
        listed => listed?,
    };
    let models = listed.versions.into_iter().skip(1).filter(|version| !version.model.is_empty());
    let others = models.chain(listed.kept.into_iter().filter(|version| version.released)).map(|version| version.id);
    let mut texts = vec![active.schema_text];
    for id in others.chain(listed.rollout.map(|rollout| rollout.version)).collect::<Vec<_>>() {
        let request = ReadSchemaVersionRequest { id };
        let read =
            repeat(cluster, patience, async |node| node.schema_versions().read_schema_version(request.clone()).await);
        texts.push(read.await?.schema);
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(versions: &[&str]) -> StoreOrder {
        let schema = |view: &&str| {
            let text = format!(
                "definition user {{}}\ndefinition doc {{ relation viewer: user\n relation banned: user\n permission view = {view} }}"
            );
            store_schema::parse(&text).expect("valid").1
        };
        StoreOrder::of(versions.iter().map(schema).collect())
    }

    #[test]
    fn a_relation_restricts_if_it_does_in_any_version_or_is_unknown() {
        let filter =
            |relation: &str| RelationshipFilter { optional_relation: relation.to_owned(), ..Default::default() };
        let plain = order(&["viewer"]);
        assert!(
            !plain.may_writes_revoke() && !plain.may_restrict("doc", "banned") && plain.may_restrict("doc", "bnaned")
        );
        let rolled_out = order(&["viewer", "viewer - banned"]);
        assert!(rolled_out.may_restrict("doc", "banned") && !rolled_out.may_restrict("doc", "viewer"));
        assert!(rolled_out.may_match_restriction(&filter("")) && !rolled_out.may_match_restriction(&filter("viewer")));
        let unread = StoreOrder::default();
        assert!(unread.may_writes_revoke() && unread.may_restrict("doc", "viewer"));
    }
}
