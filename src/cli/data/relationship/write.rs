//! `quorate relationship create` and `touch`: write a few relationships, all or none.

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::{IdempotencyKeyArgs, WriteKey};
use quorate_cli_common::write_record::ReasonArgs;
use quorate_core::model::Tuple;
use quorate_validation::text_format::relationship_syntax::{parse_tuple, relationship_to_wire};
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{RelationshipUpdate, WriteRelationshipsRequest};
use serde_json::json;

use super::expired::Expired;
use super::written_range::WrittenRange;
use crate::value_speller::ValueSpeller;

pub(super) const CREATE_EXAMPLES: &str = "\
Examples:
  quorate relationship create document:readme#viewer@user:emil
  quorate relationship create document:readme#viewer@group:eng#member document:readme#owner@user:ada";
pub(super) const TOUCH_EXAMPLES: &str = r#"Examples:
  quorate relationship touch document:readme#viewer@user:emil
  quorate relationship touch 'document:readme#viewer@user:*'
  quorate relationship touch document:readme#level@int:3 'user:emil#unit@string:"R&D"'
  quorate relationship touch 'document:readme#viewer@user:emil[weekday:{"zone":"UTC"}]'
  quorate relationship touch 'document:readme#viewer@user:emil[expiration:2030-01-01T00:00:00Z]'

An expiration without a time zone is in UTC. The printed zookie stands for this write: a check with it includes the
write, on every node. To write the relationships in a file, use `quorate relationship import`."#;

#[derive(Debug, clap::Args)]
pub(super) struct WriteArgs {
    /// resource#relation@subject, for example document:readme#viewer@user:emil; optionally followed by
    /// [caveat:{"name":value}][expiration:2030-01-01T00:00:00Z]
    #[arg(required = true, value_name = "RELATIONSHIP", value_parser = parse_tuple)]
    relationships: Vec<Tuple>,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    key: IdempotencyKeyArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: WriteArgs, operation: Operation) -> Result<Exit, Failure> {
    let tuples = ValueSpeller::new(connection).spell(args.relationships).await?;
    write(&args.reason.add_to(connection), &tuples, &args.key.key(), args.awaits, operation).await
}

/// Applies the operation to all `tuples`, in one transaction.
pub(super) async fn write(
    connection: &ConnectionArgs,
    tuples: &[Tuple],
    key: &WriteKey,
    awaits: AwaitArgs,
    operation: Operation,
) -> Result<Exit, Failure> {
    let connection = &awaits.ask(connection);
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = write_request(tuples, operation);
    let answer = cluster
        .write_once(key, async |node| node.permissions().write_relationships(request.clone()).await)
        .await
        .map_err(|error| key.explain(error))?;
    let zookie = answer.written_at.unwrap_or_default().token;
    let text = format!("{}\nzookie: {zookie}", past(operation, tuples.len()));
    let written = WrittenRange::new(key);
    let mut document = json!({ "zookie": zookie });
    if operation == Operation::Delete {
        written.add(&zookie);
    }
    written.add_undo_command(connection, &mut document);
    let done = awaits.done(connection, &zookie, document, text).await;
    written.print_undo_command(connection);
    if done.is_ok() && operation != Operation::Delete {
        let mut expired = Expired::default();
        expired.add(tuples);
        expired.warn();
    }
    done
}

fn noun(count: usize) -> &'static str {
    if count == 1 { "relationship" } else { "relationships" }
}

/// Creates a request that applies the operation to all `tuples`, in one transaction.
pub fn write_request(tuples: &[Tuple], operation: Operation) -> WriteRelationshipsRequest {
    let update =
        |tuple| RelationshipUpdate { operation: operation.into(), relationship: Some(relationship_to_wire(tuple)) };
    WriteRelationshipsRequest {
        updates: tuples.iter().map(update).collect(),
        optional_preconditions: Vec::new(),
        optional_transaction_metadata: None,
    }
}

fn past(operation: Operation, count: usize) -> String {
    let noun = noun(count);
    match operation {
        Operation::Create => format!("{count} {noun} created"),
        Operation::Touch => format!("{count} {noun} touched"),
        // The protocol does not report how many existed.
        Operation::Delete => "deleted; missing ones were ignored".to_owned(),
        Operation::Unspecified => format!("{count} {noun} written"),
    }
}
