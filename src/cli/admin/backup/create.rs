//! `quorate backup create`: takes one full backup of a running cluster. An unencrypted backup into a directory fetches
//! only the files that the directory lacks. `upload` handles buckets and archives, including all encrypted backups.

use std::collections::BTreeSet;
use std::path::PathBuf;

use indicatif::DecimalBytes;
use quorate_backup::{Address, Archive, Digest, Manifest, PublicKeys, Repository, StateInfo, StoredFile};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{note, print_line, progress};
use serde_json::json;

use super::file_stream::{ATTEMPTS, BackupProgress, Before, FileStream, TIMEOUT, note_old_version, stopped};
use super::state::{check_blocks, zookie};
use super::{ReplaceArgs, failure, upload};

const EXAMPLES: &str = "\
Examples:
  quorate backup create --endpoint https://node-2:50051 --to /backup/quorate
  quorate backup create --to s3://bucket/quorate --encrypt-to age1...
  quorate backup create --to /backup/quorate --json       for scripts: index, zookie, copied files

The key needs the scope `admin`. A backup contains all stores, and any member can provide it. A bucket takes the usual \
variables of its cloud, such as AWS_ACCESS_KEY_ID. In a bucket, and if it is encrypted, each backup is a complete copy.

In a directory without encryption, files that an earlier \
backup contains are not copied again. This saves most if both backups are of the same node, since \
the files of each node differ. An interrupted backup is not listed; the next one reuses the files that it copied.

Every file of the backup is verified in the directory, and fetched again if it is damaged there. A node that cannot confirm \
its \
state with a quorum, or that has a damaged file, refuses: name several with --endpoint, and the next one is asked.";

/// The number of hashes that fit into one request.
const MAX_HASHES: usize = 400_000;
const REUSE_HINT: &str = "repeat the command to create it; the files that were fetched are reused";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Backup location: a directory, created if it is missing; or s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH
    #[arg(long, value_name = "LOCATION")]
    to: PathBuf,
    /// Public key of age to encrypt for; repeat the flag, or separate several with commas
    #[arg(long, env = "QUORATE_ENCRYPT_TO", hide_env_values = true, value_name = "KEY", value_delimiter = ',')]
    encrypt_to: Vec<String>,
    /// Accept a state that the node cannot confirm, as when the quorum is lost; such a backup is never restored by default
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    replace: ReplaceArgs,
}

pub(super) async fn run(args: CreateArgs) -> Result<Exit, Failure> {
    let address = Address::parse(&args.to).map_err(failure)?;
    let keys = PublicKeys::parse(&args.encrypt_to).map_err(|error| failure(error).exiting(Exit::Usage))?;
    args.connection.note_all_stores("a backup");
    let mut fetched = BackupProgress::default();
    let backup = match &address {
        Address::Directory(path) if keys.is_empty() && !Archive::is_at(&address) => {
            let repository = Repository::open_or_create(path).map_err(failure)?;
            let mut interrupt = Interrupt::listen()?;
            let created = interrupt.unless_interrupted(create_backup(&args, &repository, &mut fetched)).await;
            created.unwrap_or_else(|| Err(stopped(&fetched, interrupt.exit()).hint(REUSE_HINT)))?
        }
        Address::Directory(_) | Address::Bucket(_) => {
            upload::create_backup(&args.connection, args.stale, args.replace, &address, &keys, &mut fetched).await?
        }
    };
    report(&args.connection, &backup, &fetched)?;
    Ok(Exit::Done)
}

/// Creates a backup in `repository`, and keeps the progress in `fetched`.
async fn create_backup(
    args: &CreateArgs,
    repository: &Repository,
    fetched: &mut BackupProgress,
) -> Result<Manifest, Failure> {
    let mut known = repository.objects(MAX_HASHES).map_err(failure)?;
    let mut verified = BTreeSet::new();
    let cluster = args.connection.open(TIMEOUT)?;
    let before = Before::ask(&args.connection, repository.listing().map_err(failure)?).await?;
    for attempt in 1..=ATTEMPTS {
        let (mut manifest, confirmed, mut stream) = FileStream::open(&cluster, &known, args.stale).await?;
        before.admit(manifest.state.lineage, args.replace)?;
        before.complete(&mut manifest, confirmed);
        let wanted: Vec<&StoredFile> =
            manifest.files.iter().filter(|file| !known.contains(&file.clear.blake3)).collect();
        match fetch(repository, &mut stream, &wanted, fetched).await {
            // The node stops, or has just found a damaged file: it refuses now, and the next one is asked.
            Err(failure) if failure.reason() == Some("UNAVAILABLE") && attempt < ATTEMPTS => {
                note(failure.message());
                continue;
            }
            fetching => fetching?,
        }
        let damaged = damaged_objects(repository, &manifest, &mut verified).await?;
        if damaged.is_empty() {
            return add(repository, manifest, confirmed);
        }
        known.extend(&verified);
        known.retain(|hash| !damaged.contains(hash));
    }
    Err(Failure::new(format!("files in {} keep getting damaged; no backup was created", args.to.display()))
        .hint("test that disk, and name another directory with --to"))
}

/// Reads the objects of a backup that are not `verified` yet, and returns those that must be fetched again.
async fn damaged_objects(
    repository: &Repository,
    manifest: &Manifest,
    verified: &mut BTreeSet<Digest>,
) -> Result<BTreeSet<Digest>, Failure> {
    let mut damaged = BTreeSet::new();
    let bar = progress(Some(manifest.bytes()));
    bar.set_message("verifying");
    for file in &manifest.files {
        bar.inc(file.clear.bytes);
        if verified.contains(&file.clear.blake3) {
            continue;
        }
        if repository.check(file).is_err() {
            note(format_args!("{} is damaged in the directory, and is fetched again; test that disk", file.name));
            damaged.insert(file.clear.blake3);
            continue;
        }
        // It is what the node has, so fetching it again would not help.
        check_blocks(&repository.object(&file.clear.blake3), file, &repository.temporary()).map_err(|failure| {
            failure
                .at(format_args!("no backup was created of node {}", manifest.state.node_id))
                .hint("ask another node")
        })?;
        verified.insert(file.clear.blake3);
        // For a request to stop.
        tokio::task::yield_now().await;
    }
    bar.finish_and_clear();
    Ok(damaged)
}

/// Adds a backup whose objects are whole. `confirmed` is what its node says of the state.
fn add(repository: &Repository, mut manifest: Manifest, confirmed: Option<bool>) -> Result<Manifest, Failure> {
    let node_id = manifest.state.node_id;
    if confirmed == Some(false) {
        let is_stale = repository.add_stale(&manifest).map_err(failure)?;
        let fate = if is_stale { "is stale, and restored only with --at" } else { "repeats an earlier one" };
        note(format_args!("node {node_id} could not confirm its state: this backup {fate}"));
    } else {
        repository.add(&manifest).map_err(failure)?;
        match confirmed {
            Some(_) => repository.remove_stale_mark(&manifest.name).map_err(failure)?,
            None => note_old_version(node_id),
        }
    }
    manifest.state.stale = repository.is_stale(&manifest.name);
    Ok(manifest)
}

/// Receives the content of these files, which the node sends one after another.
async fn fetch(
    repository: &Repository,
    stream: &mut FileStream,
    wanted: &[&StoredFile],
    fetched: &mut BackupProgress,
) -> Result<(), Failure> {
    fetched.wanted += wanted.len();
    let bar = progress(Some(wanted.iter().map(|file| file.clear.bytes).sum()));
    for file in wanted {
        let mut object = repository.receive((*file).clone()).map_err(failure)?;
        while object.left() > 0 {
            let piece = stream.piece(object.left()).await?;
            object.write(piece).map_err(failure)?;
            bar.inc(piece.len() as u64);
        }
        repository.keep(object, &file.clear.blake3).map_err(failure)?;
        fetched.files += 1;
        fetched.bytes += file.clear.bytes;
    }
    bar.finish_and_clear();
    stream.end().await
}

fn report(connection: &ConnectionArgs, manifest: &Manifest, fetched: &BackupProgress) -> Result<(), Failure> {
    let StateInfo { lineage, index, oldest_index, stale, .. } = manifest.state;
    if connection.json {
        return print_line(json!({
            "name": manifest.name,
            "lineage": lineage.to_string(),
            "index": index,
            "oldest_index": oldest_index,
            "zookie": zookie(lineage, index),
            "node_id": manifest.state.node_id,
            "files": manifest.files.len(),
            "bytes": manifest.bytes(),
            "fetched_files": fetched.files,
            "fetched_bytes": fetched.bytes,
            "stale": stale,
            "encrypted": manifest.is_encrypted(),
        }));
    }
    print_line(format_args!(
        "backed up cluster {lineage} at index {index}, from node {}: {}{}",
        manifest.state.node_id,
        amounts(manifest.files.len(), manifest.bytes(), fetched.files, fetched.bytes),
        if manifest.is_encrypted() { ", encrypted" } else { "" },
    ))
}

/// Formats the size of the backup, and how much of it was new to the directory.
fn amounts(files: usize, bytes: u64, new_files: usize, new_bytes: u64) -> String {
    let all = format!("{files} files ({})", DecimalBytes(bytes));
    match new_files {
        0 => format!("{all}, none new"),
        _ if new_files >= files => format!("{all}, all new"),
        _ => format!("{all}, {new_files} new ({})", DecimalBytes(new_bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_backup_reports_its_progress_and_that_none_was_created() {
        let message = |files, wanted| {
            stopped(&BackupProgress { files, bytes: 820_000, wanted }, Exit::Interrupted).message().to_owned()
        };
        assert_eq!(message(0, 0), "stopped before anything was fetched; no backup was created");
        assert_eq!(message(3, 13), "stopped after 3 of 13 files were fetched (820.00 kB); no backup was created");
    }

    #[test]
    fn the_summary_shows_total_and_new_files_without_repetition() {
        assert_eq!(amounts(13, 820_000, 13, 820_000), "13 files (820.00 kB), all new");
        assert_eq!(amounts(13, 820_000, 2, 999), "13 files (820.00 kB), 2 new (999 B)");
        assert_eq!(amounts(13, 820_000, 0, 0), "13 files (820.00 kB), none new");
    }
}
