//! Streams a full backup, the files of the node's database, to a client.
//!
//! Limits: `MAX_CONCURRENT` backups at a time, with `CHUNKS_AHEAD` chunks of each in memory. The files exist only while the
//! client reads: if it disconnects, or reads nothing for a while, the backup ends.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use quorate_core::model::{Error, ErrorCode};
use quorate_raft::{BackupFiles, Replica};
use quorate_service::{BackupRequest, BackupStream};
use quorate_storage::store::FileEntry;
use quorate_wire::quorate::v1 as wire;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Limit of simultaneous backups of a node. Each retains files that the store may have replaced.
const MAX_CONCURRENT: usize = 2;
const CHUNK_BYTES: usize = 256 << 10;
/// Messages that wait for the reader.
const CHUNKS_AHEAD: usize = 2;
/// A backup ends if its client reads nothing for this long. The slowest usable link takes a message in this time.
const READER_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for a node to confirm its state: an election may be under way.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Backups {
    permits: Arc<Semaphore>,
    stopping: CancellationToken,
}

/// A backup in progress, with its permit.
struct BackupInProgress {
    files: BackupFiles,
    _permit: OwnedSemaphorePermit,
}

type Chunks = mpsc::Sender<Result<Vec<u8>, Error>>;

impl Backups {
    /// `stopping` ends all backups.
    pub(super) fn new(stopping: CancellationToken) -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_CONCURRENT)), stopping }
    }

    /// Streams the whole state of `replica`, except files that the client has.
    pub(super) async fn create(&self, replica: Arc<Replica>, request: BackupRequest) -> Result<BackupStream, Error> {
        let BackupRequest { have, allow_stale } = request;
        let is_confirmed = match replica.confirm_for_backup(Instant::now() + CONFIRMATION_TIMEOUT).await {
            Ok(()) => true,
            Err(_) if allow_stale => false,
            Err(error) => return Err(error),
        };
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            let message =
                format!("this node is already making {MAX_CONCURRENT} backups; try again later, or on another node");
            Error::new(ErrorCode::ResourceExhausted, message)
        })?;
        // In a task of its own: if the client disconnects, the permit is held until the files are made and deleted.
        let making = tokio::spawn(async move {
            let files = replica.state_files().await?;
            Ok::<_, Error>(BackupInProgress { files, _permit: permit })
        });
        let made =
            making.await.map_err(|error| Error::new(ErrorCode::Internal, format!("no backup was made: {error}")))??;
        let manifest = manifest(&made.files, is_confirmed);
        let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
        tokio::spawn(send(made, have, sender, self.stopping.clone()));
        Ok(BackupStream { manifest, chunks: ReceiverStream::new(receiver).boxed() })
    }
}

fn manifest(files: &BackupFiles, is_confirmed: bool) -> wire::BackupManifest {
    let file = |entry: &FileEntry| wire::BackupFile {
        name: entry.name.clone(),
        bytes: entry.bytes,
        blake3: entry.blake3.to_vec(),
    };
    wire::BackupManifest {
        lineage: format!("{:016x}", files.lineage),
        node_id: files.node_id.0,
        index: files.revision.index(),
        term: files.term,
        oldest_index: files.oldest.index(),
        state_hash: blake3::Hash::from_bytes(files.chain).to_hex().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        files: files.list().iter().map(file).collect(),
        confirmed: Some(is_confirmed),
    }
}

async fn send(made: BackupInProgress, have: HashSet<[u8; 32]>, chunks: Chunks, stopping: CancellationToken) {
    let ended = tokio::select! {
        ended = send_files(&made, &have, &chunks) => ended,
        () = stopping.cancelled() => Err(Interruption::Failed(Error::new(ErrorCode::Unavailable, "this node is stopping"))),
    };
    match ended {
        Ok(()) => tracing::info!(revision = %made.files.revision, "a backup was created"),
        Err(Interruption::Disconnected) => {
            tracing::info!(revision = %made.files.revision, "a backup was cancelled by its client")
        }
        Err(Interruption::Failed(error)) => {
            tracing::warn!(revision = %made.files.revision, %error, "a backup was interrupted");
            // The files and the permit do not wait for a client that reads nothing.
            drop(made);
            tokio::select! {
                biased;
                _ = tokio::time::timeout(READER_TIMEOUT, chunks.send(Err(error))) => {}
                () = stopping.cancelled() => {}
            }
        }
    }
}

enum Interruption {
    Disconnected,
    Failed(Error),
}

/// Sends the files that the client lacks.
async fn send_files(made: &BackupInProgress, have: &HashSet<[u8; 32]>, chunks: &Chunks) -> Result<(), Interruption> {
    let wanted = made.files.list().iter().filter(|entry| !have.contains(&entry.blake3));
    for entry in wanted {
        match send_file(&made.files, entry, chunks).await {
            Ok(sent) => sent?,
            Err(cause) => return Err(Interruption::Failed(made.files.failure_of(entry, cause).await)),
        }
    }
    Ok(())
}

/// Sends one file, but its last chunk only if it still has its hash. The outer error is the file's, the inner one the
/// client's.
async fn send_file(files: &BackupFiles, entry: &FileEntry, chunks: &Chunks) -> io::Result<Result<(), Interruption>> {
    let mut file = File::open(files.path(entry)).await?;
    let mut hash = blake3::Hasher::new();
    let mut left = entry.bytes;
    while left > 0 {
        let take = left.min(CHUNK_BYTES as u64);
        let mut chunk = vec![0; usize::try_from(take).expect("a chunk fits into memory")];
        file.read_exact(&mut chunk).await?;
        hash.update(&chunk);
        left -= take;
        if left == 0 && *hash.finalize().as_bytes() != entry.blake3 {
            return Err(io::Error::other("it was read with another hash than before"));
        }
        match tokio::time::timeout(READER_TIMEOUT, chunks.send(Ok(chunk))).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Ok(Err(Interruption::Disconnected)),
            Err(_) => {
                let message = format!("the backup was stopped, because its client read nothing for {READER_TIMEOUT:?}");
                return Ok(Err(Interruption::Failed(Error::new(ErrorCode::ResourceExhausted, message))));
            }
        }
    }
    Ok(Ok(()))
}
