//! Refuses the deletion of a named relationship that the schema cannot hold, as when `#member` is forgotten. A deletion by filter
//! finds nothing then, and would look like a revocation. Stores with OpenFGA's models can hold relationships that the model does
//! not accept, so nothing is refused there.

use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::store_schema;
use quorate_core::model::{ErrorCode, Language, Tuple};
use quorate_wire::authzed::v1::precondition::Operation as Condition;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{Precondition, ReadSchemaRequest, WriteRelationshipsRequest};
use tonic::Code;

use crate::relationship::disambiguation::only;
use crate::relationship::write::write_request;

const INVALID_SUBJECT_TYPE: &str = "INVALID_SUBJECT_TYPE";

/// Fails if a relation does not accept the subject that one of `named` has. The node refuses unknown names by itself.
pub(super) async fn refuse_impossible(connection: &ConnectionArgs, named: &[Tuple]) -> Result<(), Failure> {
    let Some(first) = named.first() else { return Ok(()) };
    // A deletion removes a relationship whatever its caveat is.
    let named: Vec<Tuple> = named.iter().map(|tuple| Tuple::unqualified(tuple.key.clone())).collect();
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let text = match cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await {
        Ok(read) => read.schema_text,
        Err(error) if error.code() == Code::PermissionDenied => return ask_node(&cluster, first, &named).await,
        Err(error) if error.code() == Code::NotFound => return Ok(()),
        Err(error) => return Err(Failure::from(error).at("nothing was deleted, and the schema cannot be read")),
    };
    let Ok((Language::Spicedb, schema)) = store_schema::parse(&text) else { return Ok(()) };
    let mut errors = named.iter().filter_map(|tuple| schema.check_deletion(tuple).err());
    errors.find(|error| error.code == ErrorCode::InvalidSubjectType).map_or(Ok(()), |error| {
        let failure = Failure::new(error.message).at("nothing was deleted").because(INVALID_SUBJECT_TYPE);
        Err(store_schema::hint_at_schema(failure, ""))
    })
}

/// For a key that may not read the schema: lets a node validate a write, whose preconditions contradict each other.
async fn ask_node(cluster: &Connection, first: &Tuple, named: &[Tuple]) -> Result<(), Failure> {
    let condition = |operation: Condition| Precondition { operation: operation.into(), filter: Some(only(&first.key)) };
    let request = WriteRelationshipsRequest {
        optional_preconditions: vec![condition(Condition::MustMatch), condition(Condition::MustNotMatch)],
        ..write_request(named, Operation::Delete)
    };
    match cluster.read(async |node| node.permissions().write_relationships(request.clone()).await).await {
        Err(error) if error.reason().as_deref() == Some(INVALID_SUBJECT_TYPE) => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}
