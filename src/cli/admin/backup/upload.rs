//! Creates a backup in an archive. Each file goes on to it while it arrives, and is also kept in a temporary folder until its
//! hash and its blocks are verified: once it is encrypted, this process cannot read it any more.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_backup::{Address, Archive, BaseWriter, PublicKeys};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{note, progress};

use super::bases::overview;
use super::file_stream::{ATTEMPTS, BackupProgress, FileStream, TIMEOUT, note_old_version, stopped};
use super::run::admit;
use crate::backup_folder::manifest::Manifest;
use crate::backup_folder::object::{IncomingFile, check_blocks, failed};
use crate::backup_folder::{Backup, Place, TemporaryFolder, failure};

/// How long the removal of an incomplete backup may take.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a backup at `address`, and keeps the progress in `fetched`.
pub(super) async fn create_backup(
    connection: &ConnectionArgs,
    allow_stale: bool,
    address: &Address,
    keys: &PublicKeys,
    fetched: &mut BackupProgress,
) -> Result<Backup, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let mut writer = None;
    let sent =
        interrupt.unless_interrupted(send_files(connection, allow_stale, address, keys, &mut writer, fetched)).await;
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
    finished.map(Backup::in_archive).map_err(failure)
}

/// Leaves a writer that has all files of a node in `writer`; after a failure, maybe one that has some.
async fn send_files(
    connection: &ConnectionArgs,
    allow_stale: bool,
    address: &Address,
    keys: &PublicKeys,
    writer: &mut Option<BaseWriter>,
    fetched: &mut BackupProgress,
) -> Result<(), Failure> {
    let cluster = connection.open(TIMEOUT)?;
    let temporary = TemporaryFolder::create()?;
    let archive = Archive::open_or_create(address).await.map_err(failure)?;
    let catalog = Place::Archive(archive.clone()).catalog().await?;
    let last_base = catalog.whole().filter(|backup| backup.sequence() > 0).max_by_key(|base| base.sequence());
    let mut attempt = 1;
    loop {
        let (manifest, confirmed, mut stream) = FileStream::open(&cluster, &BTreeSet::new(), allow_stale).await?;
        // The place of a continuous backup has one cluster. A node without a majority can say only which one it is.
        if last_base.is_some_and(|base| base.manifest.backed_up.lineage != manifest.backed_up.lineage) {
            admit(&archive, keys, &overview(&cluster).await?).await?;
        }
        archive.admit(keys).await.map_err(failure)?;
        let begun = archive.begin(manifest.base_state(confirmed == Some(false)), keys).map_err(failure)?;
        match copy(&manifest, &mut stream, writer.insert(begun), temporary.path(), fetched).await {
            // The node stops, or has just found a damaged file: it refuses now, and the next one is asked.
            Err(failure) if failure.reason() == Some("UNAVAILABLE") && attempt < ATTEMPTS => note(failure.message()),
            Err(failure) => return Err(failure),
            Ok(()) => {
                let node_id = manifest.node_id;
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
    writer: &mut BaseWriter,
    temporary: &Path,
    fetched: &mut BackupProgress,
) -> Result<(), Failure> {
    *fetched = BackupProgress { wanted: manifest.files.len(), ..BackupProgress::default() };
    let bar = progress(Some(manifest.bytes()));
    let whole = temporary.join("whole");
    for file in &manifest.files {
        let mut incoming = IncomingFile::begin(temporary.join("incoming"), file.clone())?;
        writer.begin_file(&file.name, file.bytes).map_err(failure)?;
        while incoming.left() > 0 {
            let piece = stream.piece(incoming.left()).await?;
            incoming.write(piece)?;
            writer.write(piece).await.map_err(failure)?;
            bar.inc(piece.len() as u64);
        }
        incoming.finish(&whole)?;
        check_blocks(&whole, file, temporary).map_err(|failure| {
            failure.at(format_args!("no backup was created of node {}", manifest.node_id)).hint("ask another node")
        })?;
        fs::remove_file(&whole).map_err(failed("remove", &whole))?;
        writer.end_file().await.map_err(failure)?;
        fetched.files += 1;
        fetched.bytes += file.bytes;
    }
    bar.finish_and_clear();
    stream.end().await
}

pub(super) async fn abandon(writer: Option<BaseWriter>) {
    if let Some(writer) = writer {
        // What stays is listed as unfinished.
        let _ = tokio::time::timeout(CLEANUP_TIMEOUT, writer.abandon()).await;
    }
}
