//! `quorate permission bulk`: many checks, all answered at one revision.

use std::io::BufRead as _;
use std::path::PathBuf;

use futures::StreamExt as _;
use prost_types::Struct;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::consistency::{BatchConsistency, ConsistencyArgs};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::input_file;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{Output, note, progress};
use quorate_core::model::{Decision, TupleKey};
use quorate_validation::text_format::file_kind::FileKind;
use quorate_validation::text_format::relationship_syntax::{object_to_wire, subject_to_wire};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as Answer;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsPair, CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem, Consistency,
};
use serde_json::json;

use super::check::{decision, to_json, to_text};
use crate::batch_reader::{Batch, Batches, Duplicates};
use crate::permission::ContextArgs;

const EXAMPLES: &str = "\
Examples:
  quorate permission bulk checks.txt
  quorate permission bulk - --consistency full --json

One check per line, resource#permission@subject:
  document:readme#view@user:emil

Blank lines and lines that begin with // or # are skipped. Answers are printed in the order of the file.
All checks use the same revision, which the requested consistency determines, unless a floor forbids that.";

/// The number of checks in a request: enough to make the network latency insignificant, but few enough to show
/// progress.
const CHECKS_PER_REQUEST: usize = 1000;
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct BulkArgs {
    /// File with one check per line; - is standard input
    file: PathBuf,
    #[command(flatten)]
    context: ContextArgs,
    #[command(flatten)]
    consistency: ConsistencyArgs,
}

#[derive(Default)]
struct Count {
    allowed: u64,
    denied: u64,
    conditional: u64,
    failed: u64,
}

impl Count {
    fn all(&self) -> u64 {
        self.allowed + self.denied + self.conditional + self.failed
    }
}

pub(super) async fn run(connection: &ConnectionArgs, args: BulkArgs) -> Result<Exit, Failure> {
    let connection = &args.consistency.ask(connection).await?;
    let mut consistency = BatchConsistency::new(args.consistency.to_wire()?);
    let (mut input, size) = input_file::open(&args.file)?;
    // Ignore an error: reading the lines reports it.
    let kind = input.fill_buf().ok().and_then(|head| FileKind::from_text(&String::from_utf8_lossy(head)));
    if let Some(other @ (FileKind::Schema | FileKind::Validation | FileKind::Json)) = kind {
        return Err(input_file::misplaced(other, &args.file, "a list of checks"));
    }
    let cluster = connection.open(TIMEOUT)?;
    let mut output = Output::new();
    let mut count = Count::default();
    let mut zookie = String::new();
    let bar = progress(size);
    let mut batches = Batches::<_, TupleKey>::new(input, CHECKS_PER_REQUEST, Duplicates::Keep, 0).ahead(1);
    let mut interrupt = Interrupt::listen()?;
    let mut last_line = 0;
    loop {
        let next = async {
            let Some(batch) = batches.next().await else { return Ok(None) };
            let batch = batch.map_err(|error| Failure::usage(error.to_string()))?;
            let answer = loop {
                let request = request(&batch, consistency.to_wire(), args.context.to_wire().as_ref());
                match ask(&cluster, &consistency, request).await {
                    Err(failure) if consistency.unpin(&failure) => {}
                    answer => break answer,
                }
            };
            let answer = answer
                .map_err(|failure| failure.at(format_args!("lines {} to {}", batch.first_line, batch.last_line)))?;
            Ok::<_, Failure>(Some((batch, answer)))
        };
        let Some(next) = interrupt.unless_interrupted(next).await else {
            bar.finish_and_clear();
            output.flush()?;
            let stopped = match last_line {
                0 => "stopped before any check was answered".to_owned(),
                line => format!("stopped after {} checks: those up to line {line} are answered", count.all()),
            };
            return Err(Failure::with_exit(interrupt.exit(), stopped));
        };
        let Some((batch, answer)) = next? else { break };
        last_line = batch.last_line;
        if answer.pairs.len() != batch.items.len() {
            return Err(Failure::new("the server answered a wrong number of checks"));
        }
        if let Some(at) = answer.checked_at {
            zookie.clone_from(&at.token);
            consistency.pin(&at.token);
        }
        for (key, pair) in batch.items.iter().zip(answer.pairs) {
            print(&mut output, &mut count, key, pair, connection.json)?;
        }
        bar.set_position(batch.bytes);
        bar.set_message(format!("{} checks", count.all()));
    }
    bar.finish_and_clear();
    output.flush()?;
    if last_line == 0 {
        note(format_args!("there are no checks in {}", args.file.display()));
        return Ok(Exit::Done);
    }
    let Count { allowed, denied, conditional, failed } = count;
    note(format_args!(
        "{allowed} allowed, {denied} denied, {conditional} conditional, {failed} without an answer; zookie: {zookie}"
    ));
    Ok(if failed == 0 { Exit::Done } else { Exit::Failed })
}

fn request(
    batch: &Batch<TupleKey>,
    consistency: Option<Consistency>,
    context: Option<&Struct>,
) -> CheckBulkPermissionsRequest {
    let item = |key: &TupleKey| CheckBulkPermissionsRequestItem {
        resource: Some(object_to_wire(&key.resource)),
        permission: key.relation.as_str().to_owned(),
        subject: Some(subject_to_wire(&key.subject)),
        context: context.cloned(),
    };
    CheckBulkPermissionsRequest { consistency, items: batch.items.iter().map(item).collect(), with_tracing: false }
}

pub(super) async fn ask(
    cluster: &Connection,
    consistency: &BatchConsistency,
    request: CheckBulkPermissionsRequest,
) -> Result<quorate_wire::authzed::v1::CheckBulkPermissionsResponse, Failure> {
    let request = || consistency.request(tonic::Request::new(request.clone()));
    let answer = cluster.read(async |node| node.permissions().check_bulk_permissions(request()).await).await?;
    Ok(answer)
}

fn print(
    output: &mut Output,
    count: &mut Count,
    key: &TupleKey,
    pair: CheckBulkPermissionsPair,
    as_json: bool,
) -> Result<(), Failure> {
    let answer = match pair.response {
        Some(Answer::Item(item)) => decision(item.permissionship(), item.partial_caveat_info.as_ref())
            .map_err(|failure| failure.message().to_owned()),
        Some(Answer::Error(status)) => Err(status.message),
        None => Err("the server gave no answer".to_owned()),
    };
    match &answer {
        Ok(Decision::Allowed) => count.allowed += 1,
        Ok(Decision::Denied) => count.denied += 1,
        Ok(Decision::Conditional { .. }) => count.conditional += 1,
        Err(_) => count.failed += 1,
    }
    if as_json {
        let mut object = match &answer {
            Ok(decision) => to_json(decision),
            Err(error) => serde_json::Map::from_iter([("error".to_owned(), json!(error))]),
        };
        object.insert("check".to_owned(), json!(key.to_string()));
        return output.json(&serde_json::Value::Object(object));
    }
    match answer {
        Ok(Decision::Allowed) => output.line(format_args!("allowed  {key}")),
        Ok(Decision::Denied) => output.line(format_args!("denied   {key}")),
        Ok(conditional @ Decision::Conditional { .. }) => {
            output.line(format_args!("open     {key}  {}", to_text(&conditional)))
        }
        Err(error) => output.line(format_args!("error    {key}  {error}")),
    }
}
