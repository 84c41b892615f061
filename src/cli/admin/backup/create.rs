//! `quorate backup create`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use indicatif::DecimalBytes;
use quorate::raft::BackupInfo;
use quorate::store::FileEntry;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{note, print_line, progress};
use quorate_core::model::Revision;
use quorate_wire::quorate::v1::backup_part::Part;
use quorate_wire::quorate::v1::{BackupManifest, BackupPart, CreateBackupRequest};
use serde_json::json;
use tonic::Streaming;

use crate::backup_folder::manifest::{self, Manifest};
use crate::backup_folder::repository::Repository;

const EXAMPLES: &str = "\
Examples:
  quorate backup create --endpoint https://node-2:50051 --to /backup/quorate
  quorate backup create --to /backup/quorate --json       for scripts: index, zookie, copied files

The key needs the scope `admin`. A backup contains all stores, and any member can provide it. Files that an earlier \
backup in the same folder contains are not copied again. This saves most if both backups are of the same node, since \
the files of each node differ. An interrupted backup is not listed; the next one reuses the files that it copied.

Every file of the backup is verified in the folder, and fetched again if it is damaged there. A node that cannot confirm its \
state with a majority, or that has a damaged file, refuses: name several with --endpoint, and the next one is asked.";

/// Long, since the node reads the data written since its last snapshot before it answers.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// A node that sends nothing for this long is gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of hashes that fit into one request.
const MAX_HASHES: usize = 400_000;
/// How often the node is asked at most, if files of the backup turn out to be damaged, there or in the folder.
const ATTEMPTS: usize = 3;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Folder for backups, created if it is missing
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Accept a state that the node cannot confirm, as when no majority is left; such a backup is never restored by default
    #[arg(long)]
    stale: bool,
}

/// A backup that was added to the folder.
struct NewBackup {
    manifest: Manifest,
    is_stale: bool,
}

/// The data received from the node.
#[derive(Default)]
struct BackupProgress {
    files: usize,
    bytes: u64,
    /// The number of files to fetch; 0 until the node has sent its list.
    wanted: usize,
}

pub(super) async fn run(args: CreateArgs) -> Result<Exit, Failure> {
    let repository = Repository::open_or_create(&args.to)?;
    args.connection.note_all_stores("a backup");
    let mut interrupt = Interrupt::listen()?;
    let mut fetched = BackupProgress::default();
    let Some(taken) = interrupt.unless_interrupted(create_backup(&args, &repository, &mut fetched)).await else {
        return Err(stopped(&fetched, interrupt.exit()));
    };
    report(&args.connection, &taken?, &fetched)?;
    Ok(Exit::Done)
}

/// Creates a backup in `repository`, and keeps the progress in `fetched`.
async fn create_backup(
    args: &CreateArgs,
    repository: &Repository,
    fetched: &mut BackupProgress,
) -> Result<NewBackup, Failure> {
    let mut known = repository.objects(MAX_HASHES)?;
    let mut verified = BTreeSet::new();
    let cluster = args.connection.open(TIMEOUT)?;
    for attempt in 1..=ATTEMPTS {
        let have = known.iter().map(|hash| hash.to_vec()).collect();
        let request = CreateBackupRequest { have, allow_stale: args.stale };
        let mut stream = cluster.read(async |node| node.backups().create_backup(request.clone()).await).await?;
        let Some(Part::Manifest(said)) = next(&mut stream).await? else {
            return Err(Failure::new("the node did not begin with the list of files"));
        };
        let confirmed = said.confirmed;
        let manifest = manifest(said)?;
        let wanted: Vec<&FileEntry> = manifest.files.iter().filter(|file| !known.contains(&file.blake3)).collect();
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
        .hint("test that disk, and name another folder with --to"))
}

/// Reads the objects of a backup that are not `verified` yet, and returns those that must be fetched again.
async fn damaged_objects(
    repository: &Repository,
    manifest: &Manifest,
    verified: &mut BTreeSet<[u8; 32]>,
) -> Result<BTreeSet<[u8; 32]>, Failure> {
    let mut damaged = BTreeSet::new();
    let bar = progress(Some(manifest.bytes()));
    bar.set_message("verifying");
    for file in &manifest.files {
        bar.inc(file.bytes);
        if verified.contains(&file.blake3) {
            continue;
        }
        if repository.object_bytes(&file.blake3) != Some(file.bytes) || repository.check(file).is_err() {
            note(format_args!("{} is damaged in the folder, and is fetched again; test that disk", file.name));
            damaged.insert(file.blake3);
            continue;
        }
        // It is what the node has, so fetching it again would not help.
        repository.check_blocks(file, &repository.temporary()).map_err(|failure| {
            failure.at(format_args!("no backup was created of node {}", manifest.node_id)).hint("ask another node")
        })?;
        verified.insert(file.blake3);
        // For a request to stop.
        tokio::task::yield_now().await;
    }
    bar.finish_and_clear();
    Ok(damaged)
}

/// Adds a backup whose objects are whole. `confirmed` is what its node says of the state.
fn add(repository: &Repository, manifest: Manifest, confirmed: Option<bool>) -> Result<NewBackup, Failure> {
    let node_id = manifest.node_id;
    if confirmed == Some(false) {
        let is_stale = repository.add_stale(&manifest)?;
        let fate = if is_stale { "is stale, and restored only with --at" } else { "repeats an earlier one" };
        note(format_args!("node {node_id} could not confirm its state: this backup {fate}"));
        return Ok(NewBackup { manifest, is_stale });
    }
    repository.add(&manifest)?;
    match confirmed {
        Some(_) => repository.remove_stale_mark(&manifest.name())?,
        None => note(format_args!(
            "node {node_id} runs a version that does not confirm its state: the backup may be behind"
        )),
    }
    Ok(NewBackup { is_stale: repository.is_stale(&manifest.name()), manifest })
}

/// The failure after a request to stop: what is done, and how to continue.
fn stopped(fetched: &BackupProgress, exit: Exit) -> Failure {
    let BackupProgress { files, bytes, wanted } = fetched;
    let so_far = match wanted {
        0 => "before anything was fetched".to_owned(),
        _ => format!("after {files} of {wanted} files were fetched ({})", DecimalBytes(*bytes)),
    };
    Failure::with_exit(exit, format!("stopped {so_far}; no backup was created"))
        .hint("repeat the command to create it; the files that were fetched are reused")
}

async fn next(stream: &mut Streaming<BackupPart>) -> Result<Option<Part>, Failure> {
    let silent = |_| Failure::new(format!("the node sent nothing for {IDLE_TIMEOUT:?}; no backup was created"));
    let message = tokio::time::timeout(IDLE_TIMEOUT, stream.message()).await.map_err(silent)?;
    Ok(message.map_err(CallError::in_stream)?.and_then(|message| message.part))
}

fn manifest(said: BackupManifest) -> Result<Manifest, Failure> {
    let odd = |what: &str| Failure::new(format!("the node's list of files has {what}"));
    let file = |file: quorate_wire::quorate::v1::BackupFile| {
        let blake3 = file.blake3.try_into().map_err(|_| odd("a hash of the wrong length"))?;
        let entry = FileEntry { name: file.name, bytes: file.bytes, blake3 };
        if entry.has_plain_name() { Ok(entry) } else { Err(odd("an invalid file name")) }
    };
    let lineage = u64::from_str_radix(&said.lineage, 16).map_err(|_| odd("an invalid lineage"))?;
    let chain = manifest::hash(&said.state_hash).map_err(|_| odd("an invalid hash"))?;
    let revision = Revision::new(said.index);
    Ok(Manifest {
        backed_up: BackupInfo { lineage, revision, term: said.term, chain },
        node_id: said.node_id,
        oldest: Revision::new(said.oldest_index),
        version: said.version,
        created_ms: jiff::Timestamp::now().as_millisecond(),
        files: said.files.into_iter().map(file).collect::<Result<_, Failure>>()?,
    })
}

/// Receives the content of these files, which the node sends one after another.
async fn fetch(
    repository: &Repository,
    stream: &mut Streaming<BackupPart>,
    wanted: &[&FileEntry],
    fetched: &mut BackupProgress,
) -> Result<(), Failure> {
    fetched.wanted += wanted.len();
    let bar = progress(Some(wanted.iter().map(|file| file.bytes).sum()));
    let mut chunk = Vec::new();
    let mut at = 0;
    for file in wanted {
        let mut object = repository.receive((*file).clone())?;
        while object.left() > 0 {
            if at == chunk.len() {
                match next(stream).await? {
                    Some(Part::Chunk(bytes)) => (chunk, at) = (bytes, 0),
                    Some(Part::Manifest(_)) => {
                        return Err(Failure::new("the node began a second backup in the same stream"));
                    }
                    None => {
                        return Err(Failure::new(
                            "the stream ended before the backup was complete; no backup was \
                                                     created",
                        ));
                    }
                }
            }
            let before = chunk.len() - at;
            let rest = object.write(&chunk[at..])?.len();
            at = chunk.len() - rest;
            bar.inc((before - rest) as u64);
        }
        repository.keep(object, &file.blake3)?;
        fetched.files += 1;
        fetched.bytes += file.bytes;
    }
    bar.finish_and_clear();
    let rest = at != chunk.len() || next(stream).await?.is_some();
    if rest { Err(Failure::new("the node sent more than it had listed; no backup was created")) } else { Ok(()) }
}

fn report(connection: &ConnectionArgs, backup: &NewBackup, fetched: &BackupProgress) -> Result<(), Failure> {
    let NewBackup { manifest, is_stale } = backup;
    let BackupInfo { lineage, revision, .. } = manifest.backed_up;
    if connection.json {
        return print_line(json!({
            "name": manifest.name(),
            "lineage": format!("{lineage:016x}"),
            "index": revision.index(),
            "oldest_index": manifest.oldest.index(),
            "zookie": manifest.zookie(),
            "node_id": manifest.node_id,
            "files": manifest.files.len(),
            "bytes": manifest.bytes(),
            "fetched_files": fetched.files,
            "fetched_bytes": fetched.bytes,
            "stale": is_stale,
        }));
    }
    print_line(format_args!(
        "backed up cluster {lineage:016x} at index {revision}, from node {}: {}",
        manifest.node_id,
        amounts(manifest.files.len(), manifest.bytes(), fetched.files, fetched.bytes),
    ))
}

/// Formats the size of the backup, and how much of it was new to the folder.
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
    fn who_stops_a_backup_hears_what_it_is_good_for() {
        let said = |files, wanted| {
            stopped(&BackupProgress { files, bytes: 820_000, wanted }, Exit::Interrupted).message().to_owned()
        };
        assert_eq!(said(0, 0), "stopped before anything was fetched; no backup was created");
        assert_eq!(said(3, 13), "stopped after 3 of 13 files were fetched (820.00 kB); no backup was created");
    }

    #[test]
    fn amounts_are_told_once() {
        assert_eq!(amounts(13, 820_000, 13, 820_000), "13 files (820.00 kB), all new");
        assert_eq!(amounts(13, 820_000, 2, 999), "13 files (820.00 kB), 2 new (999 B)");
        assert_eq!(amounts(13, 820_000, 0, 0), "13 files (820.00 kB), none new");
    }
}
