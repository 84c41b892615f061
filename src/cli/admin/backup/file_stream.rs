//! The files of a backup as a node sends them: their list, then their content, one after another.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::DecimalBytes;
use quorate::raft::{BackupInfo, Lineage};
use quorate::store::FileEntry;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::note;
use quorate_core::model::Revision;
use quorate_wire::quorate::v1::backup_part::Part;
use quorate_wire::quorate::v1::{BackupManifest, BackupPart, CreateBackupRequest};
use tonic::Streaming;

use crate::backup_folder::manifest::{self, Manifest};

/// Long, since the node reads the data written since its last snapshot before it answers.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3600);
/// How often the node is asked at most, if files of the backup turn out to be damaged, there or in the folder.
pub(super) const ATTEMPTS: usize = 3;
/// A node that sends nothing for this long is gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The data received from the node.
#[derive(Default)]
pub(super) struct BackupProgress {
    pub(super) files: usize,
    pub(super) bytes: u64,
    /// The number of files to fetch; 0 until the node has sent its list.
    pub(super) wanted: usize,
}

pub(super) fn note_old_version(node_id: u64) {
    note(format_args!("node {node_id} runs a version that does not confirm its state: the backup may be behind"));
}

/// The failure after a request to stop, with what is done.
pub(super) fn stopped(fetched: &BackupProgress, exit: Exit) -> Failure {
    let BackupProgress { files, bytes, wanted } = fetched;
    let so_far = match wanted {
        0 => "before anything was fetched".to_owned(),
        _ => format!("after {files} of {wanted} files were fetched ({})", DecimalBytes(*bytes)),
    };
    Failure::with_exit(exit, format!("stopped {so_far}; no backup was created"))
}

/// The content of the files.
pub(super) struct FileStream {
    stream: Streaming<BackupPart>,
    chunk: Vec<u8>,
    /// How much of the chunk was handed out.
    at: usize,
}

impl FileStream {
    /// Asks for a backup without the files that are `known`. Also returns whether the node has confirmed its state, if it says.
    pub(super) async fn open(
        cluster: &Connection,
        known: &BTreeSet<[u8; 32]>,
        allow_stale: bool,
    ) -> Result<(Manifest, Option<bool>, Self), Failure> {
        let request = CreateBackupRequest { have: known.iter().map(|hash| hash.to_vec()).collect(), allow_stale };
        let mut stream = cluster.read(async |node| node.backups().create_backup(request.clone()).await).await?;
        let Some(Part::Manifest(said)) = next(&mut stream).await? else {
            return Err(Failure::new("the node did not begin with the list of files"));
        };
        let confirmed = said.confirmed;
        Ok((manifest(said)?, confirmed, Self { stream, chunk: Vec::new(), at: 0 }))
    }

    /// The next bytes of a file that lacks `left` more.
    pub(super) async fn piece(&mut self, left: u64) -> Result<&[u8], Failure> {
        while self.at == self.chunk.len() {
            match next(&mut self.stream).await? {
                Some(Part::Chunk(bytes)) => (self.chunk, self.at) = (bytes, 0),
                Some(Part::Manifest(_)) => {
                    return Err(Failure::new("the node began a second backup in the same stream"));
                }
                None => {
                    return Err(Failure::new("the stream ended before the backup was complete; no backup was created"));
                }
            }
        }
        let from = self.at;
        self.at += usize::try_from(left).unwrap_or(usize::MAX).min(self.chunk.len() - from);
        Ok(&self.chunk[from..self.at])
    }

    /// Fails unless all was read.
    pub(super) async fn end(&mut self) -> Result<(), Failure> {
        let has_more = self.at != self.chunk.len() || next(&mut self.stream).await?.is_some();
        if has_more {
            Err(Failure::new("the node sent more than it had listed; no backup was created"))
        } else {
            Ok(())
        }
    }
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
        backed_up: BackupInfo { lineage: Lineage(lineage), revision, term: said.term, chain },
        node_id: said.node_id,
        oldest: Revision::new(said.oldest_index),
        version: said.version,
        created_ms: jiff::Timestamp::now().as_millisecond(),
        files: said.files.into_iter().map(file).collect::<Result<_, Failure>>()?,
    })
}
