//! `quorate migrate from-backup`: loads the schema and the relationships from a file that `zed backup create` wrote.

use std::fs::{self, File};
use std::io::{BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::WriteKey;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{note, print_line, progress};
use quorate_cli_common::zed_backup::{BACKUP, BackupError, BackupReader, check_complete};
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{Relationship, RelationshipUpdate};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use super::destination::{Destination, types_of};
use super::restrictions_first::RestrictionsFirst;
use super::updates::changes;

const EXAMPLES: &str = "\
Examples:
  zed backup create spicedb.zedbackup
  quorate migrate from-backup spicedb.zedbackup
  quorate migrate from-backup spicedb.zedbackup --skip 120000   continue, if the error suggests it

The schema of the file is written first; if it cannot be used, nothing is written. Relationships keep their caveats and \
expirations. Loading a file again is safe, but it restores relationships that were deleted since.";

/// The number of relationships in a write, of simultaneous writes, and of batches that are read ahead.
const BATCH: usize = 1000;
const IN_FLIGHT: usize = 8;
const AHEAD: usize = 2;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct FromBackupArgs {
    /// File that `zed backup create` or `quorate migrate to-backup` wrote
    file: PathBuf,
    /// Skip this many relationships, because an earlier run already wrote them
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    skip: u64,
    /// Delete existing relationships first
    #[arg(long, conflicts_with = "skip")]
    replace: bool,
    /// Keep existing relationships, and add to them
    #[arg(long, conflicts_with = "replace")]
    keep: bool,
    /// How long to retry while the cluster does not respond
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "1m")]
    patience: Duration,
}

/// Consecutive relationships of the file.
struct Batch {
    relationships: Vec<Relationship>,
    /// The number of relationships in the file up to the end of this batch.
    last: u64,
    /// The number of bytes read up to there, or slightly more.
    bytes: u64,
}

pub(super) async fn run(connection: &ConnectionArgs, args: FromBackupArgs) -> Result<Exit, Failure> {
    let (reader, size) = open(&args.file)?;
    let destination = Destination::open(connection, args.patience)?;
    let mut interrupt = Interrupt::listen()?;
    tokio::select! {
        biased;
        () = interrupt.asked() => return Err(interrupt.stopped_in_preparation()),
        ready = make_ready(&destination, reader.schema(), &args) => ready?,
    }
    if let Some(token) = reader.token() {
        note(format_args!("loading the state that {token} stood for there"));
    }
    let started = Instant::now();
    let first = interrupt.unless_interrupted(RestrictionsFirst::if_needed(&destination)).await;
    let first = first.ok_or_else(|| interrupt.stopped_in_preparation())??;
    let mut zookie = String::new();
    if let Some(first) = &first {
        let mut batches = read_ahead(open(&args.file)?.0, size, args.skip);
        let stage = async {
            while let Some(batch) = first.while_waiting(batches.recv()).await? {
                let batch = batch.map_err(|error| Failure::usage(format!("{}: {error}", args.file.display())))?;
                first.stage(batch.relationships).await?;
            }
            Ok(())
        };
        zookie = first.publish_after(stage, &mut interrupt).await?;
    }
    let mut batches = read_ahead(reader, size, args.skip);
    let may_skip = first.as_ref().is_none_or(RestrictionsFirst::may_skip);
    let mut on_their_way = FuturesOrdered::new();
    let mut done = args.skip;
    let mut retries = 0;
    let mut ended = None;
    let bar = progress(Some(size));
    let pass = async {
        while ended.is_none() || !on_their_way.is_empty() {
            tokio::select! {
                biased;
                () = interrupt.asked() => {
                    bar.finish_and_clear();
                    let stopped = format!("stopped after {} relationships were written", done - args.skip.min(done));
                    return Err(with_resume_hint(Failure::with_exit(interrupt.exit(), stopped), done, may_skip));
                }
                Some(written) = on_their_way.next() => match written {
                    Ok((batch, token, repeated)) => {
                        let Batch { last, bytes, .. } = batch;
                        (done, retries) = (last, retries + repeated);
                        if !String::is_empty(&token) {
                            zookie = token;
                        }
                        bar.set_position(bytes);
                        bar.set_message(format!("{done} relationships"));
                    }
                    Err(failure) => {
                        bar.finish_and_clear();
                        return Err(with_resume_hint(failure, done, may_skip));
                    }
                },
                batch = batches.recv(), if ended.is_none() && on_their_way.len() < IN_FLIGHT => match batch {
                    Some(Ok(batch)) => on_their_way.push_back(write(&destination, first.as_ref(), batch)),
                    Some(Err(error)) => ended = Some(Err(error)),
                    None => ended = Some(Ok(())),
                },
            }
        }
        Ok(())
    };
    RestrictionsFirst::second_pass(first.as_ref(), Box::pin(pass)).await?;
    bar.finish_and_clear();
    if let Some(Err(error)) = ended {
        return Err(with_resume_hint(Failure::usage(format!("{}: {error}", args.file.display())), done, may_skip));
    }
    report(connection.json, done - args.skip.min(done), retries, &zookie, started.elapsed())
}

fn report(as_json: bool, count: u64, retries: u64, zookie: &str, took: Duration) -> Result<Exit, Failure> {
    let seconds = took.as_secs_f64();
    if as_json {
        print_line(json!({ "relationships": count, "retries": retries, "seconds": seconds, "zookie": zookie }))?;
    } else {
        let rate = count as f64 / seconds.max(0.001);
        print_line(format_args!("{count} relationships in {seconds:.1} s ({rate:.0}/s)\nzookie: {zookie}"))?;
    }
    Ok(Exit::Done)
}

fn with_resume_hint(failure: Failure, done: u64, may_skip: bool) -> Failure {
    match done {
        0 => failure,
        _ if !may_skip => failure.hint("to continue, repeat the command with --keep instead of --replace"),
        _ => failure.hint(format!(
            "the first {done} relationships are written; continue with --skip {done} instead of --replace"
        )),
    }
}

fn open(path: &Path) -> Result<(BackupReader<BufReader<File>>, u64), Failure> {
    let problem = |error: &dyn std::fmt::Display| Failure::usage(format!("cannot read {}: {error}", path.display()));
    if path == Path::new("-") {
        return Err(Failure::usage("a backup cannot be read from standard input")
            .hint("name the file: its size shows whether it is complete"));
    }
    check_complete(path)?;
    // Check before opening: opening a pipe would wait for a writer.
    let about = fs::metadata(path).map_err(|error| problem(&error))?;
    if !about.is_file() {
        return Err(problem(&"it is not a regular file"));
    }
    let mut file = File::open(path).map_err(|error| problem(&error))?;
    let mut sign = Vec::new();
    (&mut file).take(BACKUP.len() as u64).read_to_end(&mut sign).map_err(|error| problem(&error))?;
    if sign != BACKUP {
        return Err(Failure::usage(format!("{} is not a backup of SpiceDB", path.display())).hint(
            "`quorate relationship import` loads lists, tables, JSON, and the relationships of validation files",
        ));
    }
    file.rewind().map_err(|error| problem(&error))?;
    let reader = BackupReader::new(BufReader::with_capacity(1 << 18, file)).map_err(|error| problem(&error))?;
    Ok((reader, about.len()))
}

/// Reads the whole file, so that nothing is deleted for a backup that is damaged or was cut off.
async fn check_whole(path: PathBuf) -> Result<(), Failure> {
    let (sender, receiver) = oneshot::channel();
    // A plain thread: it must not delay the end of the program after Ctrl-C.
    std::thread::spawn(move || {
        let read = || -> Result<(), Failure> {
            let (mut reader, size) = open(&path)?;
            loop {
                match reader.next(Some(size)) {
                    Ok(Some(_)) => {}
                    Ok(None) => return Ok(()),
                    Err(error) => {
                        return Err(Failure::usage(format!("{}: {error}", path.display())).hint("nothing was deleted"));
                    }
                }
            }
        };
        let _ = sender.send(read()); // It may have stopped.
    });
    receiver.await.unwrap_or_else(|_| Err(Failure::new("the backup could not be checked; nothing was deleted")))
}

/// Writes the schema after checking that nothing prevents the load.
async fn make_ready(destination: &Destination, schema: &str, args: &FromBackupArgs) -> Result<(), Failure> {
    types_of(schema)?;
    let (types, held) = destination.content().await?;
    if let Some(example) = held {
        if args.replace {
            check_whole(args.file.clone()).await?;
            let deleted = destination.clear(&types).await?;
            note(format_args!("deleted {deleted} relationships from the cluster"));
        } else if !args.keep && args.skip == 0 {
            return Err(Failure::new(format!("the cluster already has relationships, for example {example}"))
                .hint("--replace deletes them first, --keep adds to them or continues an interrupted load"));
        }
    }
    let plan = destination.plan(schema).await?;
    if !plan.changes.is_empty() {
        destination.write_schema(schema).await?;
    }
    Ok(())
}

/// Reads in a separate thread, a limited number of batches ahead.
fn read_ahead(
    mut reader: BackupReader<BufReader<File>>,
    size: u64,
    skip: u64,
) -> mpsc::Receiver<Result<Batch, BackupError>> {
    let (sender, receiver) = mpsc::channel(AHEAD);
    std::thread::spawn(move || {
        let mut relationships = Vec::new();
        let mut last = 0;
        loop {
            let next = reader.next(Some(size));
            let is_end = !matches!(next, Ok(Some(_)));
            // Send the records before an error first.
            if (is_end || relationships.len() == BATCH) && !relationships.is_empty() {
                let batch = Batch { relationships: std::mem::take(&mut relationships), last, bytes: reader.bytes() };
                if sender.blocking_send(Ok(batch)).is_err() {
                    return; // It has stopped.
                }
            }
            match next {
                Ok(Some(relationship)) => {
                    last += 1;
                    if last > skip {
                        relationships.push(relationship);
                    }
                }
                Ok(None) => {
                    if last < skip {
                        let _ = sender.blocking_send(Err(BackupError::Shorter { skip, has: last })); // The same.
                    }
                    return;
                }
                Err(error) => {
                    let _ = sender.blocking_send(Err(error)); // It may have stopped.
                    return;
                }
            }
        }
    });
    receiver
}

/// Writes a batch, without what `first` has written.
async fn write(
    destination: &Destination,
    first: Option<&RestrictionsFirst>,
    batch: Batch,
) -> Result<(Batch, String, u64), Failure> {
    let touch = |relationship: &Relationship| RelationshipUpdate {
        operation: Operation::Touch.into(),
        relationship: Some(relationship.clone()),
    };
    let mut retries = 0;
    let mut zookie = String::new();
    let left = batch.relationships.iter().filter(|relationship| first.is_none_or(|first| !first.has(relationship)));
    for request in changes(left.map(touch).collect()) {
        zookie = match first {
            Some(first) => first.write_grants(request.updates).await?,
            None => destination.write(&WriteKey::random(), &request, &mut retries).await?,
        };
    }
    Ok((batch, zookie, retries))
}
