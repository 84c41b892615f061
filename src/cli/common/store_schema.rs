//! Reads the schema of a store from a node, for commands that validate something against it.

use std::time::Duration;

use quorate_core::model::Language;
use quorate_core::schema::{self, Schema, SchemaError};
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::authzed::v1::ReadSchemaRequest;

use crate::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use crate::failure::Failure;

/// How long a suggestion may delay an error message.
const SUGGESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The schema of the store, and its language.
pub async fn read(connection: &ConnectionArgs) -> Result<(Language, Schema), Failure> {
    read_from(&connection.open(DEFAULT_TIMEOUT)?).await
}

/// Adds "did you mean" to a failure about a misspelled type, relation or permission. The suggestion comes from the schema as
/// the user's key can read it, so it reveals nothing else.
pub async fn with_suggestion(connection: &ConnectionArgs, mut failure: Failure) -> Failure {
    let Some(name) = failure.unknown_name.take() else { return failure };
    let node = match &name.endpoint {
        None => connection.open_for(SUGGESTION_TIMEOUT),
        Some(endpoint) => connection.open_at(endpoint, SUGGESTION_TIMEOUT),
    };
    let Ok(node) = node else { return failure };
    let Ok((_, schema)) = read_from(&node).await else { return failure };
    match schema.similar_name(&name.definition, name.member.as_deref()) {
        Some(similar) => hint_at_schema(failure, &format!("did you mean `{similar}`? ")),
        None => failure,
    }
}

/// Adds the hint at the command that shows the schema, after the words `before`.
pub fn hint_at_schema(failure: Failure, before: &str) -> Failure {
    failure.suggest(ShellCommand::new("schema read"), |read| format!("{before}`{read}` shows what the schema allows"))
}

async fn read_from(cluster: &Connection) -> Result<(Language, Schema), Failure> {
    let text = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await?.schema_text;
    parse(&text).map_err(|error| Failure::new(format!("the schema cannot be read: {error}")))
}

/// Only the nodes know the language of a store, but no schema is valid in both.
pub fn parse(text: &str) -> Result<(Language, Schema), SchemaError> {
    let read = |language| schema::read(language, text).map(|schema| (language, schema));
    read(Language::Spicedb).or_else(|error| read(Language::Openfga).map_err(|_| error))
}
