//! Compares the answers of a migration's source and destination to a sample of checks. For each sampled relationship,
//! the checks ask whether its subject, and another subject, have each relation and permission of the resource.

use std::collections::BinaryHeap;
use std::time::Instant;

use quorate_cli_common::failure::Failure;
use quorate_core::schema::spicedb;
use quorate_validation::text_format::relationship_syntax::wire_object_to_text;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::{CheckBulkPermissionsPair, CheckBulkPermissionsRequestItem, Relationship};

use super::fingerprint::subject_text;
use crate::verify::Sides;

/// The number of checks in a request.
const CHECKS_PER_REQUEST: usize = 100;
/// The time between two attempts for answers that differ.
const RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Answers {
    /// The number of checks that both sides answered.
    pub(super) compared: u64,
    /// The number of checks that one side did not answer. They prove nothing.
    pub(super) without_answer: u64,
    /// The checks with different answers, with both answers, for people.
    pub(super) differ: Vec<String>,
}

/// The compared part of an answer; `None` if there is no answer.
type Answer = Option<(Permissionship, Vec<String>)>;

impl Answers {
    /// Compares the answers to as many checks as the size of `sample`.
    pub(super) async fn compare(sides: &Sides<'_>, schema: &str, sample: Sample) -> Result<Self, Failure> {
        let items = queries(schema, &sample.into_vec())?;
        let mut answers = Self::default();
        for items in items.chunks(CHECKS_PER_REQUEST) {
            answers.ask(sides, items).await?;
        }
        Ok(answers)
    }

    async fn ask(&mut self, sides: &Sides<'_>, items: &[CheckBulkPermissionsRequestItem]) -> Result<(), Failure> {
        let deadline = Instant::now() + sides.settle;
        let mut items = items.to_vec();
        loop {
            let there = ask(sides, true, &items).await?;
            let here = ask(sides, false, &items).await?;
            let may_wait = Instant::now() < deadline;
            let mut again = Vec::new();
            for ((item, there), here) in items.into_iter().zip(there).zip(here) {
                match (there, here) {
                    (Some(there), Some(here)) if there == here => self.compared += 1,
                    (Some(_), Some(_)) if may_wait => again.push(item),
                    (Some(there), Some(here)) => {
                        self.compared += 1;
                        self.differ.push(format!("{}: {} there, {} here", query(&item), show(&there), show(&here)));
                    }
                    _ => self.without_answer += 1,
                }
            }
            if again.is_empty() {
                return Ok(());
            }
            items = again;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Creates the checks: each relation and permission of a resource, for the subject of its relationship and for that of
/// the next one.
fn queries(schema: &str, sample: &[Relationship]) -> Result<Vec<CheckBulkPermissionsRequestItem>, Failure> {
    let schema = spicedb::parse(schema).map_err(|error| Failure::new(error.to_string()))?;
    let mut items = Vec::new();
    for (at, relationship) in sample.iter().enumerate() {
        if items.len() >= sample.len() {
            break;
        }
        let Some(resource) = &relationship.resource else { continue };
        let members = schema.definitions.iter().find(|(name, _)| name.as_str() == resource.object_type);
        for subject_of in [relationship, &sample[(at + 1) % sample.len()]] {
            // A wildcard stands for many subjects, and cannot be checked itself.
            if subject_text(subject_of).ends_with(":*") {
                continue;
            }
            let all = members.iter().flat_map(|(_, definition)| &definition.members);
            let names = all.filter(|(_, member)| member.attribute().is_none()).map(|(name, _)| name);
            items.extend(names.map(|name| CheckBulkPermissionsRequestItem {
                resource: Some(resource.clone()),
                permission: name.to_string(),
                subject: subject_of.subject.clone(),
                context: None,
            }));
        }
    }
    items.truncate(sample.len());
    Ok(items)
}

async fn ask(
    sides: &Sides<'_>,
    is_source: bool,
    items: &[CheckBulkPermissionsRequestItem],
) -> Result<Vec<Answer>, Failure> {
    let side = if is_source { sides.source } else { sides.here };
    let answer = side.check(items.to_vec()).await.map_err(|error| sides.explain(is_source, error))?;
    if answer.pairs.len() != items.len() {
        return Err(Failure::new("one side answered a wrong number of checks"));
    }
    Ok(answer.pairs.into_iter().map(to_answer).collect())
}

fn to_answer(pair: CheckBulkPermissionsPair) -> Answer {
    let Some(Response::Item(item)) = pair.response else { return None };
    let mut missing =
        item.partial_caveat_info.as_ref().map(|it| it.missing_required_context.clone()).unwrap_or_default();
    missing.sort();
    Some((item.permissionship(), missing))
}

fn query(item: &CheckBulkPermissionsRequestItem) -> String {
    let subject = quorate_validation::text_format::relationship_syntax::wire_subject_to_text(
        item.subject.clone().unwrap_or_default(),
    );
    format!("{}#{}@{subject}", wire_object_to_text(item.resource.clone()), item.permission)
}

fn show((permissionship, missing): &(Permissionship, Vec<String>)) -> String {
    match permissionship {
        Permissionship::HasPermission => "allowed".to_owned(),
        Permissionship::NoPermission => "denied".to_owned(),
        Permissionship::ConditionalPermission => format!("conditional on {}", missing.join(", ")),
        Permissionship::Unspecified => "no answer".to_owned(),
    }
}

// A random sample of relationships. All are equally likely, and the same input always gives the same sample.

/// The relationships with the smallest hashes.
pub(super) struct Sample {
    size: usize,
    kept: BinaryHeap<SampledRelationship>,
}

struct SampledRelationship {
    hash: u128,
    relationship: Relationship,
}

impl PartialEq for SampledRelationship {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl Eq for SampledRelationship {}

impl PartialOrd for SampledRelationship {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SampledRelationship {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.hash.cmp(&other.hash)
    }
}

impl Sample {
    /// Creates a sample of at most `size` relationships.
    pub(super) fn new(size: usize) -> Self {
        Self { size, kept: BinaryHeap::new() }
    }

    pub(super) fn offer(&mut self, hash: u128, relationship: &Relationship) {
        let is_wanted = self.kept.len() < self.size || self.kept.peek().is_some_and(|largest| hash < largest.hash);
        if !is_wanted || self.size == 0 {
            return;
        }
        self.kept.push(SampledRelationship { hash, relationship: relationship.clone() });
        if self.kept.len() > self.size {
            self.kept.pop();
        }
    }

    /// Returns the sample, in the order of the hashes.
    pub(super) fn into_vec(self) -> Vec<Relationship> {
        self.kept.into_sorted_vec().into_iter().map(|kept| kept.relationship).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_validation::text_format::relationship_syntax::{parse_tuple, relationship_to_wire};

    use super::*;

    #[test]
    fn sampled_checks_cover_every_relation_and_permission_and_another_subject() {
        let schema =
            "definition user {}\ndefinition doc {\n relation viewer: user | user:*\n permission view = viewer\n}";
        let texts = ["doc:1#viewer@user:a", "doc:2#viewer@user:*", "doc:3#viewer@user:b", "doc:4#viewer@user:c"];
        let mut sample: Vec<Relationship> =
            texts.map(|text| relationship_to_wire(&parse_tuple(text).expect("a relationship"))).to_vec();
        sample.extend(sample.clone());
        let asked: Vec<String> = queries(schema, &sample).expect("a schema").iter().map(query).collect();
        let expected = [
            "doc:1#view@user:a",
            "doc:1#viewer@user:a",
            "doc:2#view@user:b",
            "doc:2#viewer@user:b",
            "doc:3#view@user:b",
            "doc:3#viewer@user:b",
            "doc:3#view@user:c",
            "doc:3#viewer@user:c",
        ];
        assert_eq!(asked, expected);
    }

    #[test]
    fn the_sample_keeps_the_smallest_hashes_in_any_order() {
        let relationship = |n: u128| Relationship { relation: n.to_string(), ..Relationship::default() };
        for order in [[5, 1, 4, 2, 3], [1, 2, 3, 4, 5], [5, 4, 3, 2, 1]] {
            let mut sample = Sample::new(3);
            for n in order {
                sample.offer(n, &relationship(n));
            }
            let kept: Vec<String> = sample.into_vec().into_iter().map(|it| it.relation).collect();
            assert_eq!(kept, ["1", "2", "3"]);
        }
        let mut none = Sample::new(0);
        none.offer(1, &relationship(1));
        assert!(none.into_vec().is_empty());
    }
}
