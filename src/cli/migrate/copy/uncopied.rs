//! Finds the changes of a former primary that its successor lacks, and repeats those that can only take access away.
//!
//! A change counts only if the successor's present state differs from its outcome: an operator may have repeated it by hand. A
//! relationship that the successor has moved to another relation is absent too, but its deletion was not repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::idempotency_key::{KeyUse, WriteKey};
use quorate_convert::to_stored_tuple;
use quorate_core::model::{Tuple, TupleKey};
use quorate_core::schema::{DependencyGraph, Schema, spicedb};
use quorate_validation::text_format::relationship_syntax::{
    RelationshipText, relationship_to_wire, wire_object_to_text,
};
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::subject_filter::RelationFilter;
use quorate_wire::authzed::v1::{RelationshipFilter, RelationshipUpdate, SubjectFilter};
use quorate_wire::quorate::v1::{ListSuspensionsRequest, Suspension};

use crate::retry_budget::{RetryBudget, retry, retry_with_key};
use crate::source::Source;
use crate::suspensions::{SuspensionDifferences, suspend_requests};
use crate::updates::changes;

const MAX_CONCURRENT_READS: usize = 32;

/// The outcome of a store's changes after some index. Each has the index of the first change to the same thing.
#[derive(Debug, Default)]
pub(super) struct NetChanges {
    /// `None` for a relationship that is deleted.
    relationships: BTreeMap<TupleKey, (u64, Option<Tuple>)>,
    /// By subject; empty for one that is resumed.
    suspensions: BTreeMap<String, (u64, Vec<Suspension>)>,
    schema: Option<(u64, String)>,
}

/// A change that the successor lacks.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct UncopiedChange {
    /// The first index whose state the successor does not have because of it.
    pub(super) index: u64,
    pub(super) text: String,
    /// How to repeat it, if it can only take access away.
    pub(super) revocation: Option<Revocation>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Revocation {
    Update(Box<RelationshipUpdate>),
    Suspend(Box<Suspension>),
}

impl NetChanges {
    pub(super) fn update(&mut self, index: u64, update: RelationshipUpdate) -> Result<(), Failure> {
        let is_deletion = update.operation() == Operation::Delete;
        let tuple = to_stored_tuple(update.relationship.unwrap_or_default()).map_err(|it| Failure::new(it.message))?;
        let key = tuple.key.clone();
        self.relationships.entry(key).or_insert((index, None)).1 = (!is_deletion).then_some(tuple);
        Ok(())
    }

    pub(super) fn suspend(&mut self, index: u64, subject: String, in_force: Vec<Suspension>) {
        self.suspensions.entry(subject).or_insert((index, Vec::new())).1 = in_force;
    }

    pub(super) fn write_schema(&mut self, index: u64, schema: String) {
        self.schema.get_or_insert((index, String::new())).1 = schema;
    }

    /// The changes of the `former` primary that its successor lacks, in their order. Each side comes with the text of its schema.
    pub(super) async fn lacking_at(
        self,
        (former, former_text): (&Source, &str),
        (successor, schema_text): (&Source, &str),
        patience: Duration,
    ) -> Result<Vec<UncopiedChange>, Failure> {
        let parse = |text| spicedb::parse(text).map_err(|error| Failure::new(error.to_string()));
        let (schema, former_schema) = (parse(schema_text)?, parse(former_text)?);
        let reads =
            stream::iter(self.relationships.keys().cloned()).map(|key| stored(successor, &schema, key, patience));
        let held: Vec<Option<Tuple>> = reads.buffered(MAX_CONCURRENT_READS).try_collect().await?;
        let absent_from_both: Vec<(u64, TupleKey)> = (self.relationships.iter().zip(&held))
            .filter(|((_, (_, wanted)), held)| wanted.is_none() && held.is_none())
            .map(|((key, (index, _)), _)| (*index, key.clone()))
            .collect();
        let sides = ((former, &former_schema), (successor, &schema));
        let moves = stream::iter(absent_from_both).map(|(index, key)| possible_move(sides, index, key, patience));
        let moves: Vec<Option<UncopiedChange>> = moves.buffered(MAX_CONCURRENT_READS).try_collect().await?;
        let mut lacking: Vec<UncopiedChange> = {
            let graph = DependencyGraph::of(&schema);
            let pairs = self.relationships.into_iter().zip(held);
            pairs
                .filter_map(|((key, (index, wanted)), held)| relationship_change(&graph, index, key, wanted, held))
                .chain(moves.into_iter().flatten())
                .collect()
        };
        if !self.suspensions.is_empty() {
            let held = suspensions_of(&successor.connection(), patience).await?;
            lacking.extend(suspension_changes(self.suspensions, &held));
        }
        if let Some((index, _)) = self.schema.filter(|(_, text)| text != schema_text) {
            lacking.push(UncopiedChange { index, text: "write another schema".to_owned(), revocation: None });
        }
        lacking.sort_by_key(|change| change.index);
        Ok(lacking)
    }
}

async fn stored(side: &Source, schema: &Schema, key: TupleKey, patience: Duration) -> Result<Option<Tuple>, Failure> {
    let TupleKey { resource, relation, subject } = &key;
    let is_known = schema.member(resource.object_type.as_str(), relation.as_str()).is_some()
        && schema.definitions.contains_key(&subject.object.object_type)
        && subject
            .relation
            .as_ref()
            .is_none_or(|it| schema.member(subject.object.object_type.as_str(), it.as_str()).is_some());
    // Values of attributes have no subject that a filter could name.
    let is_attribute = schema.attribute(resource.object_type.as_str(), relation.as_str()).is_some();
    if !is_known && !is_attribute {
        return Ok(None);
    }
    let subject_filter = SubjectFilter {
        subject_type: subject.object.object_type.to_string(),
        optional_subject_id: subject.object.object_id.to_string(),
        optional_relation: Some(RelationFilter {
            relation: subject.relation.as_ref().map(ToString::to_string).unwrap_or_default(),
        }),
    };
    let filter = RelationshipFilter {
        resource_type: resource.object_type.to_string(),
        optional_resource_id: resource.object_id.to_string(),
        optional_relation: relation.to_string(),
        optional_subject_filter: (!is_attribute).then_some(subject_filter),
        ..RelationshipFilter::default()
    };
    Ok(find(side, filter, patience).await?.into_iter().find(|it| it.key == key))
}

async fn find(side: &Source, filter: RelationshipFilter, patience: Duration) -> Result<Vec<Tuple>, Failure> {
    let mut budget = RetryBudget::new(patience);
    loop {
        match side.find(filter.clone(), 0).await {
            Ok(found) => return Ok(found.into_iter().filter_map(|it| to_stored_tuple(it).ok()).collect()),
            Err(error) => budget.wait(error).await?,
        }
    }
}

/// A store with its schema.
type Side<'a> = (&'a Source, &'a Schema);

/// The deletion of `key`, if only the successor has another relationship between the same two objects. Whether that one took the
/// place of `key`, as by `relationship move`, is for the operator to say.
async fn possible_move(
    (former, successor): (Side<'_>, Side<'_>),
    index: u64,
    key: TupleKey,
    patience: Duration,
) -> Result<Option<UncopiedChange>, Failure> {
    let mut others = between(successor, &key, patience).await?;
    if !others.is_empty() {
        let known = between(former, &key, patience).await?;
        others.retain(|other| known.iter().all(|it| it.key != other.key));
    }
    let text = |other: &Tuple| format!("delete {key}, which the source may have moved to {}", other.key);
    Ok(others.first().map(|other| UncopiedChange { index, text: text(other), revocation: None }))
}

/// The relationships from the resource of `key` to the object of its subject.
async fn between((side, schema): Side<'_>, key: &TupleKey, patience: Duration) -> Result<Vec<Tuple>, Failure> {
    let (resource, subject) = (&key.resource, &key.subject.object);
    if [resource, subject].iter().any(|object| !schema.definitions.contains_key(&object.object_type)) {
        return Ok(Vec::new());
    }
    let filter = RelationshipFilter {
        resource_type: resource.object_type.to_string(),
        optional_resource_id: resource.object_id.to_string(),
        optional_subject_filter: Some(SubjectFilter {
            subject_type: subject.object_type.to_string(),
            optional_subject_id: subject.object_id.to_string(),
            optional_relation: None,
        }),
        ..RelationshipFilter::default()
    };
    find(side, filter, patience).await
}

/// What turns the relationship that the successor has `held` into the `wanted` one. Deleting a ban is no revocation, and neither
/// is a ban with a caveat or an expiration in the place of another.
fn relationship_change(
    graph: &DependencyGraph,
    index: u64,
    key: TupleKey,
    wanted: Option<Tuple>,
    held: Option<Tuple>,
) -> Option<UncopiedChange> {
    if wanted == held {
        return None;
    }
    let effect = graph.possible_effect((key.resource.object_type.clone(), key.relation.clone()));
    let plain = Tuple::unqualified(key);
    let (operation, verb, only_revokes) = match &wanted {
        None => (Operation::Delete, "delete", !effect.restricts),
        Some(wanted) => {
            (Operation::Touch, "touch", effect.restricts && !effect.grants && (held.is_none() || *wanted == plain))
        }
    };
    let relationship = relationship_to_wire(&wanted.unwrap_or(plain));
    let text = format!("{verb} {}", RelationshipText::from_wire(relationship.clone()));
    let update = RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) };
    Some(UncopiedChange { index, text, revocation: only_revokes.then(|| Revocation::Update(Box::new(update))) })
}

fn suspension_changes(changed: BTreeMap<String, (u64, Vec<Suspension>)>, held: &[Suspension]) -> Vec<UncopiedChange> {
    let subject = |suspension: &Suspension| wire_object_to_text(suspension.subject.clone());
    let suspended: BTreeSet<String> = held.iter().map(subject).collect();
    let now = jiff::Timestamp::now().as_second();
    let wanted = changed.values().flat_map(|(_, in_force)| in_force.iter().cloned());
    let wanted: Vec<Suspension> = wanted.filter(|it| it.until.is_none_or(|until| until.seconds > now)).collect();
    let wanted = crate::suspensions::without_covered(&wanted, held);
    let missing = SuspensionDifferences::find(&wanted, held, None).missing.into_iter().map(|suspension| {
        let subject = subject(&suspension);
        let index = changed.get(&subject).map_or(0, |(index, _)| *index);
        UncopiedChange {
            index,
            text: format!("suspend {subject}"),
            revocation: Some(Revocation::Suspend(Box::new(suspension))),
        }
    });
    let resumed = changed.iter().filter(|(subject, (_, in_force))| in_force.is_empty() && suspended.contains(*subject));
    let resumed = resumed.map(|(subject, (index, _))| UncopiedChange {
        index: *index,
        text: format!("resume {subject}"),
        revocation: None,
    });
    missing.chain(resumed).collect()
}

async fn suspensions_of(side: &Connection, patience: Duration) -> Result<Vec<Suspension>, Failure> {
    let (mut request, mut all) = (ListSuspensionsRequest::default(), Vec::new());
    loop {
        let page =
            retry(side, patience, async |node| node.suspensions().list_suspensions(request.clone()).await).await?;
        all.extend(page.suspensions);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

/// Makes the revocations at the successor, the suspensions first.
pub(super) async fn repeat(
    revocations: Vec<Revocation>,
    successor: &Connection,
    patience: Duration,
) -> Result<(), Failure> {
    let (mut updates, mut suspensions) = (Vec::new(), Vec::new());
    for revocation in revocations {
        match revocation {
            Revocation::Update(update) => updates.push(*update),
            Revocation::Suspend(suspension) => suspensions.push(*suspension),
        }
    }
    for request in suspend_requests(&suspensions) {
        retry_with_key(successor, patience, KeyUse::Retries, async |node| {
            node.suspensions().suspend(request.clone()).await
        })
        .await?;
    }
    for request in changes(updates) {
        let (key, mut budget) = (WriteKey::random(), RetryBudget::new(patience));
        while let Err(error) =
            successor.write_once(&key, async |node| node.permissions().write_relationships(request.clone()).await).await
        {
            budget.wait(error).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_validation::text_format::relationship_syntax::parse_tuple;

    use super::*;

    #[test]
    fn only_what_cannot_give_access_is_a_revocation() {
        let schema = "definition user {}\ncaveat c(x bool) { x }\ndefinition doc {\n relation viewer: user | user with c\n \
                      relation banned: user | user with c\n relation rival: user\n permission view = viewer - banned - rival\n \
                      permission argue = rival\n}";
        let graph = DependencyGraph::of(&spicedb::parse(schema).expect("valid"));
        // The relation; the qualifiers at the former primary and at the successor, if it is there; and the kind of the change.
        for (relation, wanted, held, is_revocation) in [
            ("viewer", None, Some(""), Some(true)),
            ("viewer", None, None, None),
            ("viewer", Some(""), Some(""), None),
            ("viewer", Some(""), None, Some(false)),
            ("viewer", Some("[c]"), Some(""), Some(false)),
            ("banned", Some(""), None, Some(true)),
            ("banned", Some("[c]"), None, Some(true)),
            ("banned", Some(""), Some("[c]"), Some(true)),
            ("banned", Some("[c]"), Some(""), Some(false)),
            ("banned", None, Some(""), Some(false)),
            ("rival", None, Some(""), Some(false)),
            ("rival", Some(""), None, Some(false)),
        ] {
            let tuple = |qualifiers: &str| parse_tuple(&format!("doc:a#{relation}@user:b{qualifiers}")).expect("valid");
            let change = relationship_change(&graph, 1, tuple("").key, wanted.map(tuple), held.map(tuple));
            assert_eq!(change.map(|it| it.revocation.is_some()), is_revocation, "{relation}: {held:?} to {wanted:?}");
        }
    }
}
