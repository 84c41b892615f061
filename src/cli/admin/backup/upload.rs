//! Uploads a full backup to an archive, for `quorate backup create` and `run`. Each file is forwarded while it arrives
//! from the node. A copy stays in a temporary directory until the file's hash and blocks are verified, because this
//! process cannot read the file back once it is encrypted.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate_backup::{Address, Archive, BackupWriter, IncomingFile, Manifest, PublicKeys, TemporaryDirectory};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{note, progress};

use super::file_stream::{ATTEMPTS, BackupProgress, Before, FileStream, TIMEOUT, note_old_version, stopped};
use super::state::check_blocks;
use super::{ReplaceArgs, failure};

/// Creates a backup at `address`, and keeps the progress in `fetched`.
pub(super) async fn create_backup(
    connection: &ConnectionArgs,
    allow_stale: bool,
    replace: ReplaceArgs,
    address: &Address,
    keys: &PublicKeys,
    fetched: &mut BackupProgress,
) -> Result<Manifest, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let mut writer = None;
    let sent = interrupt
        .unless_interrupted(send_files(connection, allow_stale, replace, address, keys, &mut writer, fetched))
        .await;
    if let Err(failure) =
        sent.unwrap_or_else(|| Err(stopped(fetched, interrupt.exit()).hint("repeat the command to create it")))
    {
        abandon(writer).await;
        return Err(failure);
    }
    // Nothing is removed from here on: a manifest that is on its way may still arrive.
    let finished = interrupt.unless_interrupted(writer.expect("it has the files").finish()).await.ok_or_else(|| {
        Failure::with_exit(interrupt.exit(), "stopped while the backup was being completed")
            .hint("`quorate backup list` shows whether it exists")
    })?;
    finished.map_err(failure)
}

/// Leaves a writer that has all files of a node in `writer`; after a failure, maybe one that has some.
async fn send_files(
    connection: &ConnectionArgs,
    allow_stale: bool,
    replace: ReplaceArgs,
    address: &Address,
    keys: &PublicKeys,
    writer: &mut Option<BackupWriter>,
    fetched: &mut BackupProgress,
) -> Result<(), Failure> {
    let cluster = connection.open(TIMEOUT)?;
    let temporary = TemporaryDirectory::create().map_err(failure)?;
    let archive = Archive::open_or_create(address).await.map_err(failure)?;
    let before = Before::ask(connection, archive.listing().await.map_err(failure)?).await?;
    let mut attempt = 1;
    loop {
        let (mut manifest, confirmed, mut stream) = FileStream::open(&cluster, &BTreeSet::new(), allow_stale).await?;
        before.complete(&mut manifest, confirmed);
        before.admit(manifest.state.lineage, replace)?;
        archive.admit(&before.listing, keys).await.map_err(failure)?;
        let begun = archive
            .begin(manifest.state.clone(), manifest.predecessors.clone(), keys, rand::random())
            .map_err(failure)?;
        match copy(&manifest, &mut stream, writer.insert(begun), temporary.path(), fetched).await {
            // The node stops, or has just found a damaged file: it refuses now, and the next one is asked.
            Err(failure) if failure.reason() == Some("UNAVAILABLE") && attempt < ATTEMPTS => note(failure.message()),
            Err(failure) => return Err(failure),
            Ok(()) => {
                archive.take_versioning_warning().into_iter().for_each(note);
                let node_id = manifest.state.node_id;
                match confirmed {
                    Some(true) => {}
                    Some(false) => note(format_args!(
                        "node {node_id} could not confirm its state: this backup is stale, and restored only with --at"
                    )),
                    None => note_old_version(node_id),
                }
                return Ok(());
            }
        }
        abandon(writer.take()).await;
        attempt += 1;
    }
}

/// Passes the files of `manifest` from `stream` to `writer`.
pub(super) async fn copy(
    manifest: &Manifest,
    stream: &mut FileStream,
    writer: &mut BackupWriter,
    temporary: &Path,
    fetched: &mut BackupProgress,
) -> Result<(), Failure> {
    *fetched = BackupProgress { wanted: manifest.files.len(), ..BackupProgress::default() };
    let bar = progress(Some(manifest.bytes()));
    let whole = temporary.join("whole");
    for file in &manifest.files {
        let mut incoming = IncomingFile::begin(temporary.join("incoming"), file.clone()).map_err(failure)?;
        writer.begin_file(&file.name, file.clear.bytes).map_err(failure)?;
        while incoming.left() > 0 {
            let piece = stream.piece(incoming.left()).await?;
            incoming.write(piece).map_err(failure)?;
            writer.write(piece).await.map_err(failure)?;
            bar.inc(piece.len() as u64);
        }
        incoming.finish(&whole).map_err(failure)?;
        check_blocks(&whole, file, temporary).map_err(|failure| {
            failure
                .at(format_args!("no backup was created of node {}", manifest.state.node_id))
                .hint("ask another node")
        })?;
        fs::remove_file(&whole).map_err(|error| Failure::new(format!("cannot remove {}: {error}", whole.display())))?;
        writer.end_file().await.map_err(failure)?;
        fetched.files += 1;
        fetched.bytes += file.clear.bytes;
    }
    bar.finish_and_clear();
    stream.end().await
}

async fn abandon(writer: Option<BackupWriter>) {
    if let Some(writer) = writer {
        writer.abandon().await;
    }
}
