//! Copies the *trail* (the log of every change of the cluster) from the node's database to files in the directory
//! `audit.changes`. The copy runs on a thread of its own, and follows the state machine.
//!
//! The directory is the only record of how far the copy has come: after a start, and after any error, it goes on after the last
//! whole line there. So whatever a kill, a power cut or a deletion takes from the end is copied again, and nothing twice.
//! Nothing waits for this thread. Changes that are garbage-collected from history before they are copied become a gap.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_audit::{SegmentDirectory, SegmentOptions, TrailEvent, TrailLine};
use quorate_core::model::Revision;
use quorate_raft::Replica;
use quorate_runtime::telemetry::METRICS;
use quorate_service::TrailReader;
use quorate_state_machine::TrailHead;
use quorate_storage::store::StoreError;
use tokio::sync::oneshot;

use super::lifecycle::{MembershipState, Node};

/// The time between two looks at the state. The changes in between are read and written together.
const COPY_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two fsyncs. It only has to be shorter than history, which gives back what a power cut takes.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The most changes that are read and written together.
const BATCH_CHANGES: usize = 256;
/// How long a node that stops goes on copying.
const FINISH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Directory(#[from] io::Error),
    #[error(transparent)]
    State(#[from] StoreError),
}

/// The directory of a trail, which no other process writes to while this exists.
pub(super) struct TrailDirectory {
    options: SegmentOptions,
    lock: File,
}

/// Creates the directory if need be, and keeps other processes out of it while the result exists.
fn lock_directory(directory: &Path) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let lock = File::open(directory)?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => io::Error::other("another process writes its trail there"),
        TryLockError::Error(error) => error,
    })?;
    Ok(lock)
}

impl TrailDirectory {
    /// Takes the directory, and makes sure that it can be written.
    pub(super) fn open(options: SegmentOptions) -> io::Result<Self> {
        let lock = lock_directory(&options.directory)?;
        SegmentDirectory::open(options.clone())?;
        Ok(Self { options, lock })
    }

    /// Opens the files. A directory that was deleted or moved has taken its lock along, so the new one gets its own.
    fn open_files(&mut self) -> io::Result<SegmentDirectory> {
        let locked = self.lock.metadata()?;
        let is_locked = |there: fs::Metadata| (there.dev(), there.ino()) == (locked.dev(), locked.ino());
        if !fs::metadata(&self.options.directory).is_ok_and(is_locked) {
            self.lock = lock_directory(&self.options.directory)?;
        }
        SegmentDirectory::open(self.options.clone())
    }

    /// Copies the changes of `node`, from when it is a member.
    pub(super) fn start(mut self, node: Arc<Node>) -> io::Result<TrailTask> {
        let (stop, stopping) = mpsc::channel();
        let (end, ended) = oneshot::channel::<()>();
        std::thread::Builder::new().name("trail".to_owned()).spawn(move || {
            self.run(&node, &stopping);
            drop((self, node, end));
        })?;
        Ok(TrailTask { stop, ended })
    }

    fn run(&mut self, node: &Node, stopping: &mpsc::Receiver<()>) {
        let rests = |time| stopping.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        // Every wait of this thread is followed by one more look: the node may have changed a lot, and stopped, within it.
        let mut is_running = true;
        let replica = loop {
            match node.membership_state() {
                MembershipState::Member(member) => break &member.replica,
                MembershipState::Waiting if is_running => is_running = rests(COPY_INTERVAL),
                MembershipState::Waiting => return,
            }
        };
        let failing = &METRICS.trail.failing;
        while let Err(error) = self.copy(replica, stopping) {
            if failing.set(1) == 0 {
                let directory = self.options.directory.display();
                tracing::error!(folder = %directory, %error, "the trail of changes cannot be written; it is tried again");
            }
            if !rests(RETRY_INTERVAL) {
                return;
            }
        }
    }

    /// Copies until the node stops, or something fails.
    fn copy(&mut self, replica: &Replica, stopping: &mpsc::Receiver<()>) -> Result<(), CopyError> {
        let rests = || stopping.recv_timeout(COPY_INTERVAL) == Err(RecvTimeoutError::Timeout);
        let state = replica.store();
        // A new member has no state yet, and so does not know which clusters the lines in the directory are from.
        let mut is_running = true;
        while TrailHead::read(&**state)?.is_none() {
            if !is_running {
                return Ok(());
            }
            is_running = rests();
        }
        let mut files = self.open_files()?;
        let mut reader = TrailReader::new(Arc::clone(state), replica.lineage())?;
        let last = files.last_line().and_then(TrailLine::parse);
        if let Some(line) = &last {
            reader.resume_after(line);
        }
        resume_from_files(&mut reader, &self.options)?;
        let mut buffer = Vec::new();
        // The state may be behind the directory. It has nothing new to copy until it can tell.
        while let Some(last) = &last {
            let is_own = reader.has_history_of(last)?;
            if is_own == Some(true) {
                break;
            }
            if is_own == Some(false)
                && let Some(gap) = reader.rewind(last_shared(&reader, &self.options, &last.lineage)?, last.index)?
            {
                append(&mut files, &[gap], &mut buffer)?;
                break;
            }
            if !is_running {
                return Ok(());
            }
            is_running = rests();
        }
        let mut unsynced_since: Option<Instant> = None;
        loop {
            let TrailHead { newest, newest_time, .. } = TrailHead::read(&**state)?.unwrap_or_default();
            files.set_second_clock(UNIX_EPOCH + Duration::from_millis(newest_time.0));
            let lines = reader.read(BATCH_CHANGES)?;
            // Also without lines, to notice a file that was deleted.
            append(&mut files, &lines, &mut buffer)?;
            if !lines.is_empty() {
                unsynced_since.get_or_insert_with(Instant::now);
            }
            let lag = newest.index().saturating_sub(reader.index().index());
            METRICS.trail.lag.set(i64::try_from(lag).unwrap_or(i64::MAX));
            if METRICS.trail.failing.set(0) != 0 {
                tracing::info!("the trail of changes is written again");
            }
            let is_behind = !lines.is_empty() && (lag > 0 || !is_running);
            let is_finished = !is_running && !is_behind;
            if unsynced_since.take_if(|since| is_finished || since.elapsed() >= SYNC_INTERVAL).is_some() {
                files.sync()?;
            }
            if is_finished {
                return Ok(());
            }
            if !is_behind {
                is_running = rests();
            }
        }
    }
}

fn append(files: &mut SegmentDirectory, lines: &[TrailLine], buffer: &mut Vec<u8>) -> io::Result<()> {
    buffer.clear();
    lines.iter().for_each(|line| line.write_to(buffer));
    files.append(buffer)?;
    METRICS.trail.lines.inc_by(lines.len() as u64);
    for gap in lines.iter().filter(|line| line.event == TrailEvent::Gap) {
        METRICS.trail.gaps.inc();
        if let Some(what) = gap.replaced_history() {
            tracing::warn!("the trail states a gap: {what}");
        } else {
            tracing::warn!(
                after = gap.previous,
                through = gap.index,
                "the trail lacks changes that this node cannot get"
            );
        }
    }
    Ok(())
}

/// Shows `reader` the lines in the directory, the newest file first, until it knows where to go on. That is needed only if the
/// last line is damaged, or of a cluster that this one was not founded from.
fn resume_from_files(reader: &mut TrailReader, options: &SegmentOptions) -> io::Result<()> {
    let mut paths = segments(options)?;
    while let Some(path) = paths.pop().filter(|_| !reader.is_resumed()) {
        for line in lines_in(&path)? {
            reader.resume_after(&line?);
        }
    }
    Ok(())
}

/// The last change of `lineage` that both the directory and the state have.
fn last_shared(reader: &TrailReader, options: &SegmentOptions, lineage: &str) -> Result<Revision, CopyError> {
    for path in segments(options)?.iter().rev() {
        let mut shared = None;
        for line in lines_in(path)? {
            let line = line?;
            let is_whole = line.lineage == lineage && line.position().is_some() && line.part == line.parts;
            if is_whole && reader.has_history_of(&line)? == Some(true) {
                shared = Some(Revision::new(line.index));
            }
        }
        if let Some(shared) = shared {
            return Ok(shared);
        }
    }
    Ok(Revision::ZERO)
}

/// The files of the trail, the oldest first.
fn segments(options: &SegmentOptions) -> io::Result<Vec<PathBuf>> {
    let is_segment =
        |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(options.name));
    let mut paths = Vec::new();
    for entry in fs::read_dir(&options.directory)? {
        paths.extend(Some(entry?.path()).filter(|path| is_segment(path) && path.is_file()));
    }
    paths.sort_unstable();
    Ok(paths)
}

fn lines_in(path: &Path) -> io::Result<impl Iterator<Item = io::Result<TrailLine>> + use<>> {
    let texts = BufReader::new(File::open(path)?).split(b'\n');
    Ok(texts.filter_map(|text| text.map(|text| TrailLine::parse(&String::from_utf8_lossy(&text))).transpose()))
}

/// The thread that copies. It ends soon after this is dropped.
pub(super) struct TrailTask {
    stop: mpsc::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl TrailTask {
    /// Copies what the state has by now, and syncs it.
    pub(super) async fn finish(self) {
        drop(self.stop);
        if tokio::time::timeout(FINISH_TIMEOUT, self.ended).await.is_err() {
            tracing::warn!("the trail of changes is behind; the next start goes on with it");
        }
    }
}
