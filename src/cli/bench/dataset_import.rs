//! Loads the schema and the dataset of `quorate bench` into a cluster, unless they are there already, and waits until
//! every node has them. The mark is the relationship that is written last: its presence shows that the dataset is
//! whole.

use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, NodeClient};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::progress;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, Consistency, ImportBulkRelationshipsRequest, ReadSchemaRequest, Relationship,
    RelationshipUpdate, WriteRelationshipsRequest, WriteSchemaRequest, ZedToken,
};
use tonic::Code;

use super::dataset::{Dataset, Query};

/// One load of data, or one wait for a node, may take so long.
pub(super) const LOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// Relationships in one import, and in one of its messages.
const IMPORT: usize = 20_000;
const MESSAGE: usize = 1000;
/// Imports at the same time.
const IN_FLIGHT: usize = 4;
/// How long a node may take to have what the others have.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);
/// Items of the check of what was written.
const BULK: usize = 1000;

#[derive(Debug, Clone, Copy)]
pub(super) struct ImportResult {
    pub(super) relationships: u64,
    pub(super) took: Duration,
}

/// Loads `dataset` under its `schema`, in the language of the store; nothing if it is there already.
pub(super) async fn load(
    cluster: &Connection,
    dataset: &Dataset,
    schema: &str,
) -> Result<Option<ImportResult>, Failure> {
    write_schema(cluster, schema).await?;
    if mark(cluster, dataset).await?.is_some() {
        return Ok(None);
    }
    let begun = Instant::now();
    let bar = progress(Some(dataset.size()));
    let mut source = dataset.relationships();
    let chunks = futures::stream::iter(std::iter::from_fn(|| {
        let chunk: Vec<Relationship> = source.by_ref().take(IMPORT).collect();
        (!chunk.is_empty()).then_some(chunk)
    }));
    let import = |chunk: Vec<Relationship>| {
        let bar = &bar;
        async move {
            let count = chunk.len() as u64;
            import(cluster, chunk).await.map(|()| bar.inc(count))
        }
    };
    let imports = chunks.map(import).buffer_unordered(IN_FLIGHT);
    imports.try_collect::<()>().await.map_err(|error: CallError| Failure::from(error).at("loading"))?;
    touch(cluster, &[dataset.mark()]).await?;
    bar.finish_and_clear();
    Ok(Some(ImportResult { relationships: dataset.size(), took: begun.elapsed() }))
}

/// A zookie that sees the whole dataset, if it is there.
pub(super) async fn mark(cluster: &Connection, dataset: &Dataset) -> Result<Option<ZedToken>, Failure> {
    let request = dataset.mark_query().to_check(fully_consistent());
    let answer = cluster.read(async |node| node.permissions().check_permission(request.clone()).await).await?;
    Ok((answer.permissionship() == Permissionship::HasPermission).then(|| answer.checked_at.unwrap_or_default()))
}

/// Waits until this node answers from a state that has the whole dataset, without being asked for it.
pub(super) async fn settle(node: &Connection, dataset: &Dataset) -> Result<(), Failure> {
    let any = Consistency { requirement: Some(Requirement::MinimizeLatency(true)) };
    let request = dataset.mark_query().to_check(any);
    let begun = Instant::now();
    loop {
        let call = node.read(async |node| node.permissions().check_permission(request.clone()).await);
        let behind = match call.await {
            Ok(answer) if answer.permissionship() == Permissionship::HasPermission => return Ok(()),
            Ok(_) => Failure::new("a node does not have the loaded data"),
            Err(error) => error.into(),
        };
        if begun.elapsed() > CATCH_UP_TIMEOUT {
            return Err(behind);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Which of these queries are answered otherwise than they should be, fully consistently.
pub(super) async fn wrong_answers(cluster: &Connection, queries: &[Query]) -> Result<Vec<Query>, Failure> {
    let mut wrong = Vec::new();
    for queries in queries.chunks(BULK) {
        let request = CheckBulkPermissionsRequest {
            consistency: Some(fully_consistent()),
            items: queries.iter().map(Query::to_item).collect(),
            with_tracing: false,
        };
        let answer =
            cluster.read(async |node| node.permissions().check_bulk_permissions(request.clone()).await).await?;
        for (at, query) in queries.iter().enumerate() {
            let actual = answer.pairs.get(at).and_then(|pair| pair.response.as_ref());
            let allowed =
                matches!(actual, Some(Response::Item(item)) if item.permissionship() == Permissionship::HasPermission);
            if allowed != query.allowed {
                wrong.push(query.clone());
            }
        }
    }
    Ok(wrong)
}

/// Writes the schema where there is none. One that is another's stays: whoever has it has no use for this one.
async fn write_schema(cluster: &Connection, schema: &str) -> Result<(), Failure> {
    let read = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await;
    match read {
        Ok(answer) if outline(&answer.schema_text) == outline(schema) => return Ok(()),
        Ok(_) => {
            return Err(Failure::new("the cluster already has another schema; a benchmark needs a cluster to itself"));
        }
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error.into()),
    }
    let write = |node: NodeClient| {
        let request = WriteSchemaRequest { schema: schema.to_owned() };
        async move { node.schema().write_schema(request).await }
    };
    cluster.write(write).await?;
    Ok(())
}

/// A schema without its layout and the order of its definitions: servers have their own.
fn outline(schema: &str) -> Vec<String> {
    let lines = schema.lines().map(|line| line.split("//").next().unwrap_or_default());
    let text = lines.collect::<Vec<_>>().join("\n");
    let definitions = text.split("definition ").map(|definition| definition.split_whitespace().collect::<String>());
    let mut definitions: Vec<String> = definitions.filter(|definition| !definition.is_empty()).collect();
    definitions.sort();
    definitions
}

async fn import(cluster: &Connection, relationships: Vec<Relationship>) -> Result<(), CallError> {
    let mut rest = relationships.into_iter();
    let messages: Vec<ImportBulkRelationshipsRequest> = (0..rest.len().div_ceil(MESSAGE))
        .map(|_| ImportBulkRelationshipsRequest { relationships: rest.by_ref().take(MESSAGE).collect() })
        .collect();
    let imported = cluster
        .write(async |node| node.permissions().import_bulk_relationships(tokio_stream::iter(messages.clone())).await)
        .await;
    match imported {
        Ok(_) => Ok(()),
        // A part is there from an interrupted run, or may be; or the server takes no imports.
        Err(error)
            if error.outcome_unknown()
                || error.effect() == quorate_client::Effect::Partial
                || [Code::AlreadyExists, Code::Unimplemented].contains(&error.code()) =>
        {
            let relationships: Vec<Relationship> = messages.into_iter().flat_map(|part| part.relationships).collect();
            touch(cluster, &relationships).await
        }
        Err(error) => Err(error),
    }
}

async fn touch(cluster: &Connection, relationships: &[Relationship]) -> Result<(), CallError> {
    for part in relationships.chunks(MESSAGE) {
        let update = |relationship: &Relationship| RelationshipUpdate {
            operation: Operation::Touch.into(),
            relationship: Some(relationship.clone()),
        };
        let request = WriteRelationshipsRequest { updates: part.iter().map(update).collect(), ..Default::default() };
        cluster.write(async |node| node.permissions().write_relationships(request.clone()).await).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::dataset::SCHEMA;
    use super::*;

    #[test]
    fn a_schema_is_known_again_in_another_layout() {
        let mut definitions: Vec<&str> = SCHEMA.split("\n\n").collect();
        definitions.reverse();
        let other = definitions.join("\n").replace("    ", "\t") + "\n// the end\n";
        assert_eq!(outline(&other), outline(SCHEMA));
        assert_ne!(outline(&other.replace("banned", "barred")), outline(SCHEMA));
    }
}
