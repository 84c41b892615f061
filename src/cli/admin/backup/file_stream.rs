//! Receives a full backup from a node: first the manifest (the list of files), then the content of each file in turn.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::DecimalBytes;
use quorate_backup::{Cluster as _, Digest, Listing, Manifest, Overview, Planner, Predecessors, StateInfo, StoredFile};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::note;
use quorate_core::model::{Lineage, NodeId};
use quorate_wire::quorate::v1::backup_part::Part;
use quorate_wire::quorate::v1::{BackupManifest, BackupPart, CreateBackupRequest};
use tonic::Streaming;

use super::cluster::Nodes;
use super::{ReplaceArgs, failure};

/// Long, since the node reads the data written since its last snapshot before it answers.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3600);
/// How often the node is asked at most, if files of the backup turn out to be damaged, there or in the directory.
pub(super) const ATTEMPTS: usize = 3;
/// Enough for an election. After it, the backup is taken without the ancestry of the cluster.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(5);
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

pub(super) fn note_old_version(node_id: NodeId) {
    note(format_args!("node {node_id} runs a version that does not confirm its state: the backup may be behind"));
}

/// What is known just before a single backup is taken.
pub(super) struct Before {
    pub(super) listing: Listing,
    /// `None` without a quorum.
    pub(super) overview: Option<Overview>,
}

impl Before {
    /// Whatever keeps the cluster from answering is reported by the request for the backup, if it matters there.
    pub(super) async fn ask(connection: &ConnectionArgs, listing: Listing) -> Result<Self, Failure> {
        let nodes = Nodes::open(connection)?;
        let overview = tokio::time::timeout(OVERVIEW_TIMEOUT, nodes.overview()).await.ok().and_then(Result::ok);
        Ok(Self { listing, overview })
    }

    /// Refuses a backup of `cluster` in the location of another cluster.
    pub(super) fn admit(&self, cluster: Lineage, replace: ReplaceArgs) -> Result<(), Failure> {
        let Self { listing, overview } = self;
        let ancestry = overview.as_ref().map(|overview| overview.ancestry.clone()).unwrap_or_default();
        // Single backups of a replaced cluster bury nothing: a restore prefers its successor.
        let is_guarded = listing.manifests().any(Manifest::is_continuous) || !listing.has_backup_of(cluster);
        // A node without a quorum can say only which cluster it belongs to, so the current cluster needs no ancestry.
        if is_guarded && Planner::new(listing).current_cluster() != Ok(cluster) {
            listing.require_readable().map_err(failure)?;
            listing.admit(cluster, &ancestry).map_err(failure)?;
        }
        listing.require_consent(cluster, &ancestry, replace.clusters()).map_err(failure)
    }

    /// Completes the manifest that a node has sent. Its time is the cluster's, since this machine's clock may be wrong.
    pub(super) fn complete(&self, manifest: &mut Manifest, confirmed: Option<bool>) {
        let overview = self.overview.as_ref().filter(|overview| overview.cluster == manifest.state.lineage);
        if let Some(now_ms) = overview.and_then(|overview| i64::try_from(overview.now_ms).ok()) {
            manifest.state.created_ms = now_ms;
        }
        let ancestry = overview.map(|overview| overview.ancestry.clone());
        manifest.predecessors =
            (confirmed == Some(true)).then(|| Predecessors::new(&self.listing, &manifest.state, ancestry));
    }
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
        known: &BTreeSet<Digest>,
        allow_stale: bool,
    ) -> Result<(Manifest, Option<bool>, Self), Failure> {
        let request = CreateBackupRequest { have: known.iter().map(|hash| hash.0.to_vec()).collect(), allow_stale };
        let mut stream = cluster.read(async |node| node.backups().create_backup(request.clone()).await).await?;
        let Some(Part::Manifest(received)) = next(&mut stream).await? else {
            return Err(Failure::new("the node did not begin with the list of files"));
        };
        let confirmed = received.confirmed;
        Ok((manifest(received)?, confirmed, Self { stream, chunk: Vec::new(), at: 0 }))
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

fn manifest(received: BackupManifest) -> Result<Manifest, Failure> {
    let odd = |what: &str| Failure::new(format!("the node's list of files has {what}"));
    let file = |file: quorate_wire::quorate::v1::BackupFile| {
        let blake3 = file.blake3.try_into().map_err(|_| odd("a hash of the wrong length"))?;
        let file = StoredFile::unencrypted(file.name, file.bytes, Digest(blake3));
        if file.has_plain_name() { Ok(file) } else { Err(odd("an invalid file name")) }
    };
    let state = StateInfo {
        lineage: received.lineage.parse().map_err(|_| odd("an invalid lineage"))?,
        index: received.index,
        term: received.term,
        state_hash: Digest::try_from(received.state_hash).map_err(|_| odd("an invalid hash"))?,
        node_id: NodeId(received.node_id),
        oldest_index: received.oldest_index,
        version: received.version,
        created_ms: jiff::Timestamp::now().as_millisecond(),
        stale: received.confirmed == Some(false),
        sequence: 0,
    };
    let files = received.files.into_iter().map(file).collect::<Result<_, Failure>>()?;
    Ok(Manifest { name: state.name(), state, encrypted_to: Vec::new(), files, predecessors: None })
}
