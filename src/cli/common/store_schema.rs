//! Reads the schema of a store from a node, for commands that validate something against it.

use quorate_core::model::Language;
use quorate_core::schema::{self, Schema, SchemaError};
use quorate_wire::authzed::v1::ReadSchemaRequest;

use crate::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use crate::failure::Failure;

/// The schema of the store, and its language.
pub async fn read(connection: &ConnectionArgs) -> Result<(Language, Schema), Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let text = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await?.schema_text;
    parse(&text).map_err(|error| Failure::new(format!("the schema cannot be read: {error}")))
}

/// Only the nodes know the language of a store, but no schema is valid in both.
pub fn parse(text: &str) -> Result<(Language, Schema), SchemaError> {
    let read = |language| schema::read(language, text).map(|schema| (language, schema));
    read(Language::Spicedb).or_else(|error| read(Language::Openfga).map_err(|_| error))
}
