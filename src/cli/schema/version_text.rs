//! Fetches the schema of a version.

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::store_schema;
use quorate_core::schema::Schema;
use quorate_wire::quorate::v1::ReadSchemaVersionRequest;

pub(super) async fn text(connection: &ConnectionArgs, id: &str) -> Result<String, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = ReadSchemaVersionRequest { id: id.to_owned() };
    Ok(cluster.read(async |node| node.schema_versions().read_schema_version(request.clone()).await).await?.schema)
}

pub(super) async fn compiled(connection: &ConnectionArgs, id: &str) -> Result<Schema, Failure> {
    let parsed = store_schema::parse(&text(connection, id).await?);
    Ok(parsed.map_err(|error| Failure::new(format!("version {id} cannot be read: {error}")))?.1)
}
