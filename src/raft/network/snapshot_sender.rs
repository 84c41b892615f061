//! Sends a Raft snapshot to another node: the receiver reports which part it already has, and gets the rest.
//!
//! A transfer has no time limit while bytes are being sent. What was sent before an interruption, or with an earlier
//! snapshot, is not sent again. A node with a damaged file sends nothing, and a node whose snapshot is not taken checks
//! that snapshot's files for damage at once.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::codec;
use quorate_wire::quorate::peer::{SnapshotPart, snapshot_part};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

use super::bulk_traffic::{BulkKind, BulkTraffic};
use super::envelope::MessageKind;
use super::peers::Peers;
use super::snapshot_pacer::{Pacer, Probe};
use super::transport::{CallError, Rpc};
use crate::blocking;
use crate::formats::SnapshotRecord;
use crate::openraft_types::{Snapshot, SnapshotMeta, Vote, position_of};
use crate::snapshot::SnapshotFiles;

/// The most bytes of a snapshot in one message.
const CHUNK_BYTES: u64 = 256 << 10;
/// The transfer ends after this long without a sent message. The slowest link that can carry a snapshot at all sends
/// one in this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the other node to install a complete snapshot: it reads all of it, and opens it.
const INSTALLING: Duration = Duration::from_secs(600);
/// The additional time depends on the size, at this many bytes a second.
const READ_BYTES: u64 = 16 << 20;
/// Time limit for the answer to a probe of the pacer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// During a pause: how often the receiver is asked what has arrived, and after how long without news the link counts as empty.
const DRAIN_INTERVAL: Duration = Duration::from_millis(100);
const DRAIN_SILENCE: Duration = Duration::from_secs(3);

/// How far the bytes of a snapshot were sent.
enum Progress {
    Complete,
    ReceiverGone,
}

/// The nodes to which a snapshot is on its way. For a moment, an old transfer and its replacement may both exist.
#[derive(Default)]
pub(super) struct SnapshotStreams(Mutex<BTreeMap<NodeId, Arc<()>>>);

impl SnapshotStreams {
    /// The transfer counts until the returned value is dropped.
    pub(super) fn begin(&self, receiver: NodeId) -> Arc<()> {
        let mut streams = self.0.lock();
        streams.retain(|_, holders| Arc::strong_count(holders) > 1);
        Arc::clone(streams.entry(receiver).or_default())
    }

    pub(super) fn has(&self, receiver: NodeId) -> bool {
        self.0.lock().get(&receiver).is_some_and(|holders| Arc::strong_count(holders) > 1)
    }
}

/// Whether a snapshot has entries that the leader of `vote` cannot have. That happens if a member sends for a leader that has just
/// been replaced. openraft would end the receiver.
pub(super) fn is_of_later_term(snapshot: &SnapshotMeta, vote: Vote) -> bool {
    snapshot.last_log_id.is_some_and(|last| position_of(last).term > vote.leader_id.term)
}

/// Sends `snapshot` to node `to` in the name of `vote`'s leader; returns its answer once it is installed.
pub(crate) async fn send_snapshot(
    peers: &Arc<Peers>,
    to: NodeId,
    address: &str,
    vote: Vote,
    snapshot: &Snapshot,
) -> Result<Vec<u8>, CallError> {
    let address = peers.routes().resolve(to, address);
    let address = address.as_str();
    let meta = SnapshotRecord::from(&snapshot.meta);
    let files = snapshot.snapshot.clone();
    if let Some(damage) = files.damage().get() {
        return Err(CallError::NotSent { address: address.into(), reason: damage.to_string() });
    }
    if is_of_later_term(&snapshot.meta, vote) {
        return Err(CallError::NotSent { address: address.into(), reason: "a later term has begun".to_owned() });
    }
    let all: u64 = files.list().iter().map(|file| file.bytes).sum();
    let have = received_bytes(peers, to, address, &files).await?;
    let header = codec::encode(&(vote, meta, files.list(), &have));
    let there: u64 = have.iter().sum();
    log_info!(target_node = to.0, bytes = all, there, "sending a snapshot");
    let _stream = peers.snapshot_streams.begin(to);
    let header = peers.envelope(to, MessageKind::SnapshotRest, header);
    // At most two chunks ahead of the network: memory use does not depend on the size of the snapshot.
    let (sender, receiver) = mpsc::channel(2);
    let (sent, progress) = watch::channel(0);
    let mut pacer = Pacer::new(probe(peers, to, address));
    let readers_peers = Arc::clone(peers);
    let reading = tokio::spawn(async move {
        let first = SnapshotPart { part: Some(snapshot_part::Part::Header(header)) };
        if sender.send(first).await.is_ok() {
            read_chunks(&files, &have, &mut pacer, &readers_peers.bulk_traffic, &sender, &sent).await
        } else {
            Ok(Progress::ReceiverGone)
        }
    });
    let installing = INSTALLING + Duration::from_secs(all / READ_BYTES);
    let reply = tokio::select! {
        biased;
        reply = peers.send_snapshot(address, ReceiverStream::new(receiver), stalled(progress.clone(), installing)) => reply,
        never = count_as_in_flight(peers, to, address, &snapshot.snapshot, || there + *progress.borrow()) => match never {},
    };
    if reply.is_ok() || reading.is_finished() {
        let read = reading.await;
        if let Ok(Err(error)) = &read {
            log_warn!(target_node = to.0, %error, "a snapshot could not be read");
        }
        // No version of the receiver says in a form for programs which file it has refused.
        if reply.is_err() && !matches!(read, Ok(Ok(Progress::ReceiverGone))) {
            verify_again(snapshot.snapshot.clone()).await;
        }
    } else {
        reading.abort();
    }
    reply
}

/// Counts the transfer as in flight, except in a pause once the receiver has all `sent` bytes. Only the receiver can tell: the
/// buffers of a connection may hold what a narrow link carries in many seconds.
async fn count_as_in_flight(
    peers: &Peers,
    to: NodeId,
    address: &str,
    files: &SnapshotFiles,
    sent: impl Fn() -> u64,
) -> Infallible {
    loop {
        peers.bulk_traffic.resumed(BulkKind::CatchUp).await;
        let _in_flight = peers.bulk_traffic.begin(BulkKind::CatchUp);
        peers.bulk_traffic.paused(BulkKind::CatchUp).await;
        let (mut arrived, mut deadline, target) = (0, Instant::now() + DRAIN_SILENCE, sent());
        while arrived < target && Instant::now() < deadline {
            sleep(DRAIN_INTERVAL).await;
            // This query itself may wait in those buffers.
            let Ok(have) = received_bytes(peers, to, address, files).await else { break };
            let bytes: u64 = have.iter().sum();
            if bytes > arrived {
                (arrived, deadline) = (bytes, Instant::now() + DRAIN_SILENCE);
            }
        }
    }
}

/// Probes the connection of the heartbeats with the cheapest query that there is.
fn probe(peers: &Arc<Peers>, to: NodeId, address: &str) -> Probe {
    let (peers, address) = (Arc::clone(peers), address.to_owned());
    Box::new(move || {
        let (peers, address) = (Arc::clone(&peers), address.clone());
        async move {
            let asked = peers.ask_at(Rpc::Heartbeat, &address, to, MessageKind::ReportVote, Vec::new(), PROBE_TIMEOUT);
            asked.await.err().is_none_or(|error| error.is_refusal())
        }
        .boxed()
    })
}

/// Reads the files of a snapshot again, until one is found damaged.
async fn verify_again(files: SnapshotFiles) {
    let verifying = blocking::run_blocking(move || {
        for file in files.list().iter().take_while(|_| files.damage().get().is_none()) {
            files.verify_again(file);
        }
        Ok(())
    });
    if let Err(error) = verifying.await {
        log_warn!(%error, "the files of a snapshot could not be read again");
    }
}

/// How many bytes of each file the other node has.
async fn received_bytes(
    peers: &Peers,
    to: NodeId,
    address: &str,
    files: &SnapshotFiles,
) -> Result<Vec<u64>, CallError> {
    let list = codec::encode(&files.list());
    let reply = peers.call(Rpc::Snapshot, address, to, MessageKind::SnapshotHave, list, STALL_TIMEOUT).await?;
    let have: Option<Vec<u64>> = codec::decode(&reply).ok();
    let have = have.filter(|have| {
        have.len() == files.list().len() && have.iter().zip(files.list()).all(|(have, file)| *have <= file.bytes)
    });
    let unread = || CallError::Lost { address: address.into(), reason: "what it has cannot be read".into() };
    have.ok_or_else(unread)
}

/// Sends the files' bytes that the other node lacks; ends early when the receiver is gone.
async fn read_chunks(
    files: &SnapshotFiles,
    have: &[u64],
    pacer: &mut Pacer,
    traffic: &BulkTraffic,
    sender: &mpsc::Sender<SnapshotPart>,
    sent: &watch::Sender<u64>,
) -> io::Result<Progress> {
    for (entry, have) in files.list().iter().zip(have) {
        let mut left = entry.bytes - have;
        if left == 0 {
            continue;
        }
        let mut file = blocking::run(|| File::open(files.path().join(&entry.name)))?;
        file.seek(SeekFrom::Start(*have))?;
        while left > 0 {
            let position = *sent.borrow();
            let room = if Mutant::SnapshotStartsOver.is_on() { CHUNK_BYTES } else { pacer.room(position).await };
            let take = left.min(room).min(CHUNK_BYTES);
            let mut chunk = vec![0; usize::try_from(take).expect("a chunk fits into memory")];
            blocking::run(|| file.read_exact(&mut chunk))?;
            left -= take;
            let Ok(slot) = sender.reserve().await else { return Ok(Progress::ReceiverGone) };
            traffic.resumed(BulkKind::CatchUp).await;
            slot.send(SnapshotPart { part: Some(snapshot_part::Part::Chunk(chunk)) });
            sent.send_modify(|bytes| *bytes += take);
        }
    }
    Ok(Progress::Complete)
}

/// Returns the reason once the transfer has failed: no bytes were sent for too long, or all were and no answer arrived.
async fn stalled(mut progress: watch::Receiver<u64>, installing: Duration) -> String {
    loop {
        match tokio::time::timeout(STALL_TIMEOUT, progress.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => {
                tokio::time::sleep(installing).await;
                return format!("it has the whole snapshot and did not answer within {installing:?}");
            }
            Err(_) => {
                return format!("nothing could be sent for {STALL_TIMEOUT:?}, after {} bytes", *progress.borrow());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, NodeIdentity};
    use quorate_state_machine::NodeAddress;

    use super::*;
    use crate::testing::quick_replica;
    use crate::{Connections, Replica};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_transfer_that_keeps_no_old_files_does_not_fail_the_compaction_of_its_sender() {
        let dir = tempfile::tempdir().unwrap();
        let identity = NodeIdentity { lineage: Lineage(7), node_id: NodeId::FIRST };
        let mut options = quick_replica(dir.path(), identity);
        options.disk.reserve_percent = 0;
        Replica::format(dir.path(), identity, &options.store).await.unwrap();
        let replica = Replica::open(options, Arc::new(Connections::default())).await.unwrap();
        replica.bootstrap(NodeAddress::default()).await.unwrap();
        assert!(replica.applied().wait_for(|mark| mark.revision.index() >= 1).await.is_ok());
        let _transfer = replica.peers.snapshot_streams.begin(NodeId(2));
        replica.compact().await.unwrap();
        replica.shutdown().await;
    }

    #[test]
    fn the_end_of_a_replaced_transfer_does_not_hide_its_replacement() {
        let (streams, receiver) = (SnapshotStreams::default(), NodeId(3));
        let (replaced, replacement) = (streams.begin(receiver), streams.begin(receiver));
        drop(replaced);
        assert!(streams.has(receiver) && !streams.has(NodeId(2)));
        drop(replacement);
        assert!(!streams.has(receiver));
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_may_take_as_long_as_bytes_go_out() {
        let (sent, progress) = watch::channel(0);
        let begun = tokio::time::Instant::now();
        let end = tokio::spawn(stalled(progress, INSTALLING));
        for _ in 0..100 {
            tokio::time::sleep(STALL_TIMEOUT - Duration::from_secs(1)).await;
            sent.send_modify(|bytes| *bytes += 1);
        }
        assert!(!end.is_finished());
        assert!(end.await.unwrap().contains("after 100 bytes"));
        assert_eq!(begun.elapsed(), (STALL_TIMEOUT - Duration::from_secs(1)) * 100 + STALL_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn installing_a_sent_snapshot_has_its_own_time_limit() {
        let (sent, progress) = watch::channel(0);
        drop(sent);
        let begun = tokio::time::Instant::now();
        assert!(stalled(progress, INSTALLING).await.contains("the whole snapshot"));
        assert_eq!(begun.elapsed(), INSTALLING);
    }
}
