//! `quorate relationship set`: makes the given subjects the only ones in one relation of one resource, in one write.

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::IdempotencyKeyArgs;
use quorate_cli_common::output::counted;
use quorate_cli_common::write_record::ReasonArgs;
use quorate_core::model::{ObjectRef, RelationName, Tuple};
use quorate_validation::text_format::relationship_syntax::{
    object_to_wire, parse_object, parse_relation, parse_tuple, relationship_to_wire,
};
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1::{RelationSubject, SetRelationRequest};
use serde_json::json;

use super::expired::Expired;
use super::written_range::WrittenRange;
use crate::value_speller::ValueSpeller;

const EXAMPLES: &str = "\
Examples:
  quorate relationship set document:readme owner user:bob
  quorate relationship set document:readme viewer user:ada group:eng#member
  quorate relationship set document:readme viewer --clear

One atomic write deletes all other subjects of the relation. The relation can have at most 1,000 subjects, before and after.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SetArgs {
    /// The resource, type:id
    #[arg(value_parser = parse_object)]
    resource: ObjectRef,
    /// The relation or attribute
    #[arg(value_parser = parse_relation)]
    relation: RelationName,
    /// type:id or type:id#relation; optionally followed by [caveat:{"name":value}][expiration:2030-01-01T00:00:00Z]
    #[arg(value_name = "SUBJECT", required_unless_present = "clear")]
    subjects: Vec<String>,
    /// Delete all subjects
    #[arg(long, conflicts_with = "subjects")]
    clear: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    key: IdempotencyKeyArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: SetArgs) -> Result<Exit, Failure> {
    let SetArgs { resource, relation, subjects, clear, reason, key, awaits } = args;
    let parse = |subject: &String| {
        parse_tuple(&format!("{resource}#{relation}@{subject}")).map_err(|error| Failure::usage(error.to_string()))
    };
    let tuples = subjects.iter().map(parse).collect::<Result<_, _>>()?;
    let tuples = ValueSpeller::new(connection).spell(tuples).await?;
    let request = SetRelationRequest {
        resource: Some(object_to_wire(&resource)),
        relation: relation.to_string(),
        subjects: tuples.iter().map(subject_to_wire).collect(),
        clear,
        ..SetRelationRequest::default()
    };
    let key = key.key();
    let connection = &awaits.ask(&reason.add_to(connection));
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.write_once(&key, async |node| node.relations().set_relation(request.clone()).await).await;
    let zookie = answer.map_err(|error| key.explain(error))?.zookie;
    let count = counted(tuples.len() as u64, "subject", "subjects");
    let text = format!("{resource}#{relation} has {count}\nzookie: {zookie}");
    let written = WrittenRange::new(&key);
    written.add(&zookie);
    let mut document = json!({ "zookie": zookie });
    written.add_undo_command(connection, &mut document);
    let done = awaits.done(connection, &zookie, document, text).await;
    written.print_undo_command(connection);
    let mut expired = Expired::default();
    expired.add(&tuples);
    expired.warn();
    done
}

fn subject_to_wire(tuple: &Tuple) -> RelationSubject {
    let Relationship { subject, optional_caveat, optional_expires_at, .. } = relationship_to_wire(tuple);
    RelationSubject { subject, caveat: optional_caveat, expires_at: optional_expires_at }
}
