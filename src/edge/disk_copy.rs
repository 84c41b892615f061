//! Manages an edge's data directory: a copy of the edge's replica for a fast restart, the age of that copy, and the
//! lock of the process that uses the directory.
//!
//! A copy alone grants nothing, since a restarted edge has no lease yet. Only an edge for which no write waits
//! (`max_staleness`) may answer from a recent copy. The copy consists of a node's messages and a hash, and only its owner can
//! read it. A copy that is damaged, of another version or for other permissions is ignored.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{BufReader, BufWriter, Read, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use prost::Message as _;
use quorate_convert::{from_suspension_update, from_tuple};
use quorate_core::enforcement::Predecessor;
use quorate_core::model::{SuspensionUpdate, limits};
use quorate_core::schema::Question;
use quorate_io::atomic_file::{self, Access, AtomicFile, Durability};
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{FollowResponse, FollowedRelationships, FollowedSchema, Following, Loaded};

use crate::clock;
use crate::settings::Settings;
use crate::shared::Shared;
use crate::staleness::FreshnessBound;
use crate::state::State;
use crate::state_builder::StateBuilder;

const COPY: &str = "scope";
const UNFINISHED: &str = "scope.unfinished";
const INSTANCE: &str = "instance";
const LOCK_IDENTITY: &str = "instance.lock";
/// A random id that Linux chooses at each start of the machine.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const AGE: &str = "age";
const OWNER_ONLY: u32 = 0o600;
const FORMAT: &str = "quorate edge 1";
const HASH_BYTES: usize = 32;
/// The number of relationships in a message.
const PAGE_RELATIONSHIPS: usize = 500;

/// The directory of a running edge, locked by this process.
#[derive(Debug)]
pub(crate) struct DiskCopy {
    path: PathBuf,
    _lock: File,
    /// The previous edge with this directory, or with its original, if that had no followers.
    pub(crate) predecessor: Option<Predecessor>,
}

/// The age of a copy, and the condition for answering from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CopyAge {
    pub(crate) lineage: u64,
    pub(crate) index: u64,
    /// The copy has everything that was acknowledged before this time.
    pub(crate) as_of: SystemTime,
    /// The agreed age up to which the edge decides without a lease, so that no write waits for it.
    pub(crate) max_staleness: Duration,
}

impl DiskCopy {
    /// Locks the directory, and creates it if it is missing. An edge that `serves` others is never a predecessor: its
    /// followers may still have leases that it granted.
    pub(crate) fn lock(path: &Path, instance: u64, serves: bool) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(OWNER_ONLY);
        let mut file = options.open(path.join(INSTANCE))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(io::ErrorKind::ResourceBusy, "another edge uses it; give each edge its own directory")
            }
            TryLockError::Error(error) => error,
        })?;
        let mut text = String::new();
        let predecessor = (&file).take(32).read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
        let identity_path = path.join(LOCK_IDENTITY);
        let recorded = fs::read_to_string(&identity_path).ok();
        let predecessor = predecessor.map(|instance| {
            let is_verified = recorded.is_some() && recorded == lock_identity(&file, instance);
            Predecessor { instance, is_verified }
        });
        let identity = lock_identity(&file, instance).unwrap_or_default();
        let unfinished = path.join(UNFINISHED);
        // If this fails, writes wait for this process after its end, as for one without a directory.
        let _ = atomic_file::replace(
            &identity_path,
            &unfinished,
            identity.as_bytes(),
            Access::OwnerOnly,
            Durability::Content,
        );
        file.set_len(0)?;
        io::Seek::rewind(&mut file)?;
        writeln!(file, "{instance}{}", if serves { " serves" } else { "" })?;
        file.sync_all()?;
        Ok(Self { path: path.to_owned(), _lock: file, predecessor })
    }

    /// Reads the copy, if it is for these questions and this store.
    pub(crate) fn read(&self, head: &CopyHeader<'_>) -> io::Result<Option<StateBuilder>> {
        let file = match File::open(self.path.join(COPY)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut reader = Hashed { inner: BufReader::with_capacity(1 << 20, file), hash: blake3::Hasher::new() };
        if reader.record()? != head.text().into_bytes() {
            return Ok(None);
        }
        let mut builder = StateBuilder::default();
        loop {
            let record = reader.record()?;
            if record.is_empty() {
                break;
            }
            let message = FollowResponse::decode(record.as_slice()).map_err(damaged)?.message;
            apply(&mut builder, message.ok_or_else(|| damaged("an empty message"))?)?;
        }
        let found = reader.hash.finalize();
        let mut hash = [0; HASH_BYTES];
        reader.inner.read_exact(&mut hash)?;
        if found == hash { Ok(Some(builder)) } else { Err(damaged("its hash is another one")) }
    }

    /// Removes the copy, so that not even a crash of the machine brings it back.
    pub(crate) fn forget(&self) -> io::Result<()> {
        [COPY, AGE, UNFINISHED].into_iter().try_for_each(|name| match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        })?;
        File::open(&self.path)?.sync_all()
    }

    /// The age of the copy; `None` if it is unknown.
    pub(crate) fn read_age(&self) -> Option<CopyAge> {
        let text = fs::read_to_string(self.path.join(AGE)).ok()?;
        let mut numbers = text.split_whitespace().map(str::parse::<u64>);
        let mut next = || numbers.next()?.ok();
        let lineage = next()?;
        let index = next()?;
        let as_of = next()?;
        let max_staleness = next()?;
        let as_of = UNIX_EPOCH.checked_add(Duration::from_millis(as_of))?;
        Some(CopyAge { lineage, index, as_of, max_staleness: Duration::from_millis(max_staleness) })
    }

    /// Stores the age of the copy; `None` if the copy must not answer.
    pub(crate) fn write_age(&self, copy_age: Option<CopyAge>) -> io::Result<()> {
        let age_file = self.path.join(AGE);
        let unfinished = self.path.join(UNFINISHED);
        let Some(CopyAge { lineage, index, as_of, max_staleness }) = copy_age else {
            return match fs::remove_file(age_file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            };
        };
        let as_of = as_of.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let line = format!("{lineage} {index} {as_of} {}\n", max_staleness.as_millis());
        atomic_file::replace(&age_file, &unfinished, line.as_bytes(), Access::OwnerOnly, Durability::Content)
    }

    /// Replaces the copy by one of `state`.
    pub(crate) fn write(&self, head: &CopyHeader<'_>, state: &State) -> io::Result<()> {
        let file = AtomicFile::create(&self.path.join(UNFINISHED), Access::OwnerOnly)?;
        let mut writer = Hashed { inner: BufWriter::with_capacity(1 << 20, file), hash: blake3::Hasher::new() };
        writer.put(head.text().as_bytes())?;
        let lineage = state.zookie.lineage.0;
        let store = state.zookie.store.get();
        let index = state.revision().index();
        writer.message(Message::Following(Following { lineage, store, continues: false }))?;
        writer.message(Message::Schema(FollowedSchema { index, reloads: true, ..state.schemas.sent.clone() }))?;
        let mut page = FollowedRelationships::default();
        let mut written = Ok(());
        state.all(&mut |row| {
            page.relationships.push(from_tuple(&row.tuple));
            page.written_at.push(row.written_at.index());
            if page.relationships.len() == PAGE_RELATIONSHIPS {
                written = writer.message(Message::Relationships(std::mem::take(&mut page)));
            }
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        written?;
        writer.message(Message::Relationships(page))?;
        if !state.suspended.is_none() {
            for page in SuspensionUpdate::pages(state.revision(), &state.suspended) {
                writer.message(Message::Suspensions(from_suspension_update(&page)))?;
            }
        }
        if let Some(modes) = &state.sent_modes {
            writer.message(Message::Modes(modes.clone()))?;
        }
        if let Some(floors) = &state.sent_floors {
            writer.message(Message::Floors(floors.clone()))?;
        }
        writer.message(Message::Loaded(Loaded { index, time_ms: state.time.0, history_hash: state.history_hash }))?;
        writer.put(&[])?;
        let hash = writer.hash.finalize();
        writer.inner.write_all(hash.as_bytes())?;
        let file = writer.inner.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.commit(&self.path.join(COPY), Durability::Content)
    }
}

/// Says which lock `instance` holds. No other file has the same device and inode while that process keeps this one open,
/// except under another kernel: so a copy of the directory, of its disk or of its machine has another identity.
fn lock_identity(file: &File, instance: u64) -> Option<String> {
    let boot = fs::read_to_string(BOOT_ID).ok()?;
    let metadata = file.metadata().ok()?;
    Some(format!("{instance} {} {} {}\n", boot.trim(), metadata.dev(), metadata.ino()))
}

/// Identifies the content of a copy.
pub(crate) struct CopyHeader<'a> {
    pub(crate) store: &'a str,
    pub(crate) questions: &'a [Question],
}

impl<'a> CopyHeader<'a> {
    fn from_settings(settings: &'a Settings) -> Self {
        let store = settings.ways.store.as_ref().and_then(|store| store.to_str().ok());
        Self { store: store.unwrap_or_default(), questions: &settings.questions }
    }

    fn text(&self) -> String {
        let questions: Vec<String> = self.questions.iter().map(ToString::to_string).collect();
        format!("{FORMAT}\n{}\n{}", self.store, questions.join(" "))
    }
}

fn damaged(problem: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the copy is damaged: {problem}"))
}

fn apply(builder: &mut StateBuilder, message: Message) -> io::Result<()> {
    let taken = match message {
        Message::Following(following) => builder.following(&following),
        Message::Schema(schema) => builder.schema(schema),
        Message::Relationships(page) => builder.relationships(page),
        Message::Loaded(loaded) => builder.loaded(&loaded),
        Message::Modes(modes) => builder.modes(modes),
        Message::Floors(floors) => builder.floors(floors),
        Message::Suspensions(suspensions) => builder.suspensions(&suspensions),
        Message::Changes(_)
        | Message::Progress(_)
        | Message::Registered(_)
        | Message::Granted(_)
        | Message::Fenced(_) => return Err(damaged("a message that belongs in no copy")),
    };
    taken.map_err(damaged)
}

/// Records with their lengths, all included in the hash.
struct Hashed<T> {
    inner: T,
    hash: blake3::Hasher,
}

impl<R: Read> Hashed<R> {
    fn record(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.inner.read_exact(&mut length)?;
        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > limits::MESSAGE_BYTES {
            return Err(damaged("a record is too long"));
        }
        let mut record = vec![0; bytes];
        self.inner.read_exact(&mut record)?;
        self.hash.update(&length).update(&record);
        Ok(record)
    }
}

impl<W: Write> Hashed<W> {
    fn put(&mut self, record: &[u8]) -> io::Result<()> {
        let length = u32::try_from(record.len()).map_err(damaged)?.to_be_bytes();
        self.hash.update(&length).update(record);
        self.inner.write_all(&length)?;
        self.inner.write_all(record)
    }

    fn message(&mut self, message: Message) -> io::Result<()> {
        self.put(&FollowResponse { message: Some(message) }.encode_to_vec())
    }
}

/// The pause between two copies, if anything changed.
const COPY_INTERVAL: Duration = Duration::from_secs(300);
/// The shortest pause, if the copy must be recent.
const MIN_COPY_INTERVAL: Duration = Duration::from_secs(5);
/// Writing copies may take at most one part in this many of the time.
const MAX_TIME_SHARE_DIVISOR: u32 = 10;
/// The delay of the first copy: a starting process has other things to do.
const FIRST_COPY_DELAY: Duration = Duration::from_secs(10);

/// The content of an earlier process's copy; empty if there is none.
pub(crate) async fn read(shared: &Arc<Shared>, directory: Arc<DiskCopy>) -> StateBuilder {
    let read = tokio::task::spawn_blocking({
        let shared = Arc::clone(shared);
        move || {
            directory
                .read(&CopyHeader::from_settings(&shared.settings))
                .map(|builder| Some((builder?, directory.read_age())))
        }
    });
    match read.await {
        Ok(Ok(Some((builder, copy_age)))) => {
            if let Some(copy_age) = copy_age {
                restore(shared, &builder, copy_age);
            }
            return builder;
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, "the copy on disk cannot be used; everything is loaded from a node")
        }
        Err(error) => {
            tracing::warn!(%error, "the copy on disk could not be read; everything is loaded from a node")
        }
    }
    StateBuilder::default()
}

/// Lets the edge answer from a copy that is recent enough, if no write waits for this edge.
fn restore(shared: &Shared, builder: &StateBuilder, copy_age: CopyAge) {
    let held = builder.held().map(|(lineage, at)| (lineage, at.index()));
    if shared.settings.max_staleness.is_none() || held != Some((copy_age.lineage, copy_age.index)) {
        return;
    }
    let Ok(age) = copy_age.as_of.elapsed() else {
        tracing::warn!("the copy on disk is from the future, so its age is unknown; it is only used to load faster");
        return;
    };
    shared.set_agreed_staleness(Some(copy_age.max_staleness));
    shared.staleness.learn(FreshnessBound::new(copy_age.index, clock::now(), age), copy_age.index);
}

/// Writes a copy from time to time, and one at the end, unless the edge leaves for good: then deletes the copy.
pub(crate) async fn write_periodically(shared: Arc<Shared>, directory: Option<Arc<DiskCopy>>) {
    let Some(directory) = directory else { return };
    let mut pause = FIRST_COPY_DELAY;
    let mut copied = None;
    loop {
        let is_over = tokio::select! {
            biased;
            // At once: the next process must not answer from it, however this one ends.
            () = shared.copy_is_void.notified() => {
                copied = None;
                pause = FIRST_COPY_DELAY;
                if let Err(error) = directory.forget() {
                    tracing::error!(%error, "the copy on disk is wrong and cannot be removed; remove the directory");
                }
                continue;
            }
            () = tokio::time::sleep(pause) => false,
            () = shared.stop.cancelled() => true,
        };
        if is_over && shared.leaves_for_good() {
            let deleted = directory.forget().inspect_err(|error| {
                tracing::error!(%error, "the copy on disk cannot be deleted, so the edge keeps its slot");
            });
            shared.is_copy_deleted.send_replace(Some(deleted.is_ok()));
            return;
        }
        // Read before the state: the age of a state is also an upper bound for later ones.
        let fresh = shared.staleness.latest();
        if let Some(state) = shared.state.load_full().filter(|_| !shared.is_discarded()) {
            let lineage = state.zookie.lineage.0;
            let index = state.revision().index();
            let now = clock::now();
            let copy_age = shared.agreed_staleness().zip(fresh).map(|(max_staleness, fresh)| {
                let as_of = fresh.time(now);
                CopyAge { lineage, index, as_of, max_staleness }
            });
            let is_new = copied.replace(state.revision()) != Some(state.revision());
            let shared = Arc::clone(&shared);
            let directory = Arc::clone(&directory);
            let begun = Instant::now();
            let every = shared
                .settings
                .max_staleness
                .map_or(COPY_INTERVAL, |age| COPY_INTERVAL.min(age / 4).max(MIN_COPY_INTERVAL));
            let written = tokio::task::spawn_blocking(move || {
                if is_new {
                    directory.write(&CopyHeader::from_settings(&shared.settings), &state)?;
                }
                directory.write_age(copy_age)
            });
            if let Ok(Err(error)) = written.await {
                tracing::warn!(%error, "no copy could be written to the disk; the next start loads everything from a node");
            }
            pause = every.max(begun.elapsed() * MAX_TIME_SHARE_DIVISOR);
        }
        if is_over {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
