//! Lists what a copy of a store of Quorate lacks, besides relationships and restrictions.

use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::output::note;
use quorate_wire::quorate::v1::{GetStoreRequest, ListPointsRequest, ListSchemaVersionsRequest, ListSourcesRequest};

/// The sources and released versions, which neither a migration nor a move copies, for people.
pub(super) async fn list(source: &Connection) -> Result<Vec<String>, CallError> {
    let mut lines = Vec::new();
    let listed = source.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await).await?;
    lines.extend(
        listed.sources.iter().map(|it| format!("the source {}: register it, or its revocations stop", it.name)),
    );
    let request = ListSchemaVersionsRequest::default();
    let listed = source.read(async |node| node.schema_versions().list_schema_versions(request.clone()).await).await?;
    lines
        .extend(listed.kept.iter().filter(|it| it.released).map(|it| format!("the released schema version {}", it.id)));
    Ok(lines)
}

/// The settings that only a move copies, for people.
async fn settings(side: &Connection) -> Result<Vec<String>, CallError> {
    let store = side.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await?.store;
    let limit = store.and_then(|it| it.relationship_limit).map(|limit| format!("the limit of {limit} relationships"));
    let modes = side.read(async |node| node.edges().list_points(ListPointsRequest {}).await).await?.modes;
    let modes = modes.iter().map(|it| format!("the enforcement mode of {} ({:?})", it.resource_type, it.mode()));
    Ok(modes.chain(limit).collect())
}

/// Notes what a migration leaves behind, unless the source is another product.
pub(super) async fn report(source: &Connection, target: &Connection) {
    let missing = async {
        let (mut lines, held) = (settings(source).await?, settings(target).await.unwrap_or_default());
        lines.retain(|line| !held.contains(line));
        Ok::<_, CallError>([lines, list(source).await?].concat())
    };
    match tokio::time::timeout(Duration::from_secs(3), missing).await {
        Ok(Ok(lines)) => lines.iter().for_each(|line| note(format_args!("not copied: {line}"))),
        Ok(Err(error)) if error.code() == tonic::Code::Unimplemented => {}
        _ => note("not copied, if the store has any: its limit, enforcement modes, sources and released versions"),
    }
}
