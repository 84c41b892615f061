//! The checks of `quorate relationship import --dry-run`, and of staged lines, that depend on the cluster's data: set-valued attributes that
//! would get too large, and relations that a source (a connector's database or topics) owns and that nothing else may
//! write.

use std::collections::{BTreeMap, HashMap};

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, NO_TIME_LIMIT, arriving};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::Failure;
use quorate_core::model::{RelationName, TupleKey, TypeName, limits};
use quorate_core::schema::Schema;
use quorate_wire::authzed::v1::{ReadRelationshipsRequest, RelationshipFilter};
use quorate_wire::quorate::v1::ListSourcesRequest;

/// The most values of sets that are kept in memory. Further ones are not counted.
const MAX_VALUES: usize = 5_000_000;

/// The relations that a file writes.
#[derive(Default)]
pub(super) struct WrittenRelations {
    relations: BTreeMap<(TypeName, RelationName), WrittenRelation>,
    values: usize,
}

struct WrittenRelation {
    first_line: u64,
    /// If it is a set: its values, by the id of their object.
    sets: HashMap<String, SetValues>,
}

/// The distinct values of one set.
#[derive(Default)]
struct SetValues {
    /// Those of the file that are not stored, each with its first line. One more than the limit is enough.
    added: Vec<(String, u64)>,
    stored: usize,
}

/// A line that an import would stop at.
pub(super) struct Conflict {
    pub(super) line: u64,
    pub(super) problem: String,
}

impl WrittenRelations {
    /// Adds a relationship that the schema accepts.
    pub(super) fn add(&mut self, schema: &Schema, line: u64, TupleKey { resource, relation, subject }: &TupleKey) {
        let written = self.relations.entry((resource.object_type.clone(), relation.clone()));
        let written = written.or_insert_with(|| WrittenRelation { first_line: line, sets: HashMap::new() });
        let is_set = schema.attribute(resource.object_type.as_str(), relation.as_str()).is_some_and(|of| of.is_set);
        if !is_set || self.values >= MAX_VALUES {
            return;
        }
        let added = &mut written.sets.entry(resource.object_id.to_string()).or_default().added;
        let value = subject.object.object_id.as_str();
        if added.len() <= limits::VALUES_PER_SET && added.iter().all(|(known, _)| known != value) {
            added.push((value.to_owned(), line));
            self.values += 1;
        }
    }

    pub(super) fn has_sets(&self) -> bool {
        self.values > 0
    }

    /// The conflicts with what the cluster has, in the order of the file.
    pub(super) async fn conflicts(self, connection: &ConnectionArgs) -> Result<Vec<Conflict>, Failure> {
        let cluster = connection.open(NO_TIME_LIMIT)?;
        // A key may be limited to other calls.
        let listed =
            cluster.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await).await;
        let sources = listed.map(|listed| listed.sources).unwrap_or_default();
        let max_values = limits::VALUES_PER_SET;
        let mut conflicts = Vec::new();
        for ((definition, name), WrittenRelation { first_line, mut sets }) in self.relations {
            let owner = sources.iter().find(|source| {
                source.relations.iter().any(|it| it.object_type == definition.as_str() && it.relation == name.as_str())
            });
            if let Some(source) = owner {
                let problem = format!("the source {} writes {definition}#{name}; change its rows", source.name);
                conflicts.push(Conflict { line: first_line, problem });
            }
            if !sets.is_empty() {
                count_stored(&cluster, &definition, &name, &mut sets).await?;
            }
            for (id, SetValues { added, stored }) in sets {
                let Some((_, line)) = added.get(max_values.saturating_sub(stored)) else { continue };
                let problem = format!("`{definition}:{id}#{name}` would have more than {max_values} values");
                conflicts.push(Conflict { line: *line, problem });
            }
        }
        conflicts.sort_by_key(|conflict| conflict.line);
        Ok(conflicts)
    }
}

async fn count_stored(
    cluster: &Connection,
    definition: &TypeName,
    name: &RelationName,
    sets: &mut HashMap<String, SetValues>,
) -> Result<(), Failure> {
    let filter = RelationshipFilter {
        resource_type: definition.to_string(),
        optional_relation: name.to_string(),
        ..RelationshipFilter::default()
    };
    let request = ReadRelationshipsRequest {
        consistency: Some(fully_consistent()),
        relationship_filter: Some(filter),
        ..ReadRelationshipsRequest::default()
    };
    let mut stream = cluster.read(async |node| node.permissions().read_relationships(request.clone()).await).await?;
    while let Some(item) = arriving(async { stream.message().await.map_err(CallError::in_stream) }).await? {
        let found = item.relationship.unwrap_or_default();
        let Some(set) = sets.get_mut(&found.resource.unwrap_or_default().object_id) else { continue };
        let value = found.subject.and_then(|subject| subject.object).unwrap_or_default().object_id;
        set.added.retain(|(added, _)| *added != value);
        set.stored += 1;
    }
    Ok(())
}
