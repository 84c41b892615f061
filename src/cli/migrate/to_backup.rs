//! `quorate migrate to-backup`: writes one state of the cluster to a file that `zed backup restore` reads.

use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_cli_common::complete_store::require_complete;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::{GATE_POLL_INTERVAL, Gates};
use quorate_cli_common::output::{print_answer, progress};
use quorate_cli_common::zed_backup::BackupWriter;
use quorate_core::model::Language;
use quorate_core::schema::spicedb;
use quorate_io::atomic_file::{Access, AtomicFile, Durability};
use serde_json::json;

use super::destination::{Destination, types_of};
use super::initial_copy::prefetch;
use super::restrictions::{RestrictionArgs, RestrictionCopy};
use super::retry_budget::RetryBudget;
use super::source::{Head, Pages, Source};

/// The number of attempts if the schema changes.
const ATTEMPTS: usize = 5;

const EXAMPLES: &str = "\
Examples:
  quorate migrate to-backup quorate.zedbackup
  zed backup restore quorate.zedbackup

The file contains the schema and all relationships of one state, with caveats and expirations, except those that have expired. \
The file gets its name only once it is complete, and only its owner can read it. The format cannot hold suspensions, so the \
command fails while anybody is suspended.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ToBackupArgs {
    /// File to write; it must not exist
    file: PathBuf,
    /// How long to retry while the cluster does not respond
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "1m")]
    patience: Duration,
    #[command(flatten)]
    restrictions: RestrictionArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: ToBackupArgs) -> Result<Exit, Failure> {
    let path = &args.file;
    if path == Path::new("-") {
        return Err(Failure::usage("a backup cannot be written to standard output")
            .hint("name a file: it appears once it is complete"));
    }
    if path.exists() {
        return Err(Failure::usage(format!("{} already exists; choose another file", path.display())));
    }
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    let mut interrupt = Interrupt::listen()?;
    let written = tokio::select! {
        biased;
        () = interrupt.asked() => {
            Err(Failure::with_exit(interrupt.exit(), "stopped before the backup was complete; no file was left")
                .hint("repeat the command to start again, since a backup must be of one state"))
        }
        written = write(connection, &args, &part) => written,
    };
    let (count, token) = written?;
    print_answer(
        connection.json,
        json!({ "relationships": count, "zookie": token }),
        format_args!("{count} relationships in {}\nzookie: {token}", path.display()),
    )
}

fn problem(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::new(format!("cannot write {}: {error}", path.display()))
}

/// Returns the newest schema, and the relationships of a state with this schema.
async fn begin(cluster: &Source, retry_timeout: Duration) -> Result<(Head, Pages), Failure> {
    let newest = async || {
        let head = cluster.head().await?;
        head.ok_or_else(|| Failure::new("there is nothing to back up: the cluster has no schema"))
    };
    let mut budget = RetryBudget::new(retry_timeout);
    let mut head = newest().await?;
    for _ in 0..ATTEMPTS {
        let mut pages = cluster.export(&head.token, &types_of(&head.schema)?, None).or_later();
        let token = loop {
            match pages.begin().await {
                Ok(token) => break token.to_owned(),
                Err(error) => budget.wait(error).await?,
            }
        };
        if token == head.token {
            return Ok((head, pages));
        }
        // The export is of a later state, which may have another schema.
        let now = newest().await?;
        if now.schema == head.schema {
            return Ok((Head { token, ..head }, pages));
        }
        head = now;
    }
    Err(Failure::new("the schema kept changing while the backup started").hint("try again"))
}

/// Writes the backup under the temporary name `part`, and renames it. Returns the number of relationships, and the token of their state.
async fn write(connection: &ConnectionArgs, args: &ToBackupArgs, part: &Path) -> Result<(u64, String), Failure> {
    let cluster = Destination::open(connection, args.patience)?;
    require_complete(&cluster.reader().connection()).await?;
    let (head, pages) = loop {
        let (head, pages) = begin(cluster.reader(), args.patience).await?;
        if !Gates::contain(&cluster.reader().connection(), args.patience, &head.token).await? {
            break (head, pages);
        }
        tokio::time::sleep(GATE_POLL_INTERVAL).await;
    };
    let schema = spicedb::portable(&head.schema)
        .map_err(|error| Failure::new(format!("the schema cannot go into a backup for SpiceDB: {error}")))?;
    let source = cluster.reader().connection();
    RestrictionCopy::new(source, None, Language::Spicedb, args.patience, args.restrictions).tighten().await?;
    let file = AtomicFile::create(part, Access::OwnerOnly).map_err(|error| problem(part, &error))?;
    let failed = |error: apache_avro::Error| problem(part, &error);
    let mut backup = BackupWriter::new(BufWriter::new(file), &schema, &head.token).map_err(failed)?;
    let mut pages = prefetch(pages, args.patience);
    let bar = progress(None);
    let mut count = 0u64;
    while let Some(page) = pages.recv().await {
        for relationship in page?.relationships {
            backup.append(relationship).map_err(failed)?;
            count += 1;
        }
        bar.set_message(format!("{count} relationships"));
    }
    bar.finish_and_clear();
    let file = backup.finish().map_err(failed)?;
    let file = file.into_inner().map_err(|error| problem(part, &error))?;
    file.commit(&args.file, Durability::Content).map_err(|error| problem(&args.file, &error))?;
    Ok((count, head.token))
}
