//! Reads and writes an *archive*: the layout of a backup location, in a bucket or a directory, in which backups share
//! no files. In the names below, LINEAGE is the id of the cluster, and INDEX is the Raft log index of the backup.
//!
//! ```text
//! quorate-backups                          marks the location, with the version of this layout
//! encrypted                                exists once a backup was encrypted; no unencrypted one is written after it
//! LINEAGE-INDEX-WRITER/files/NAME[.age]    a file of a backup; WRITER is random
//! LINEAGE-INDEX-WRITER/manifest            the list of these objects, unencrypted
//! LINEAGE-INDEX-WRITER/log/…               the entries after it, if it is part of a continuous backup: see `log`
//! ```
//!
//! Invariants: no object is changed or renamed, so a bucket can lock them. No two writers use one name, so they need neither
//! locks nor conditional writes. A manifest is written after all of its files, and removed before them: a prefix without one
//! is no backup. The first two objects are the oldest, so a lifecycle rule removes them first: nothing depends on them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ListResult, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload};
use quorate_core::mutant::Mutant;
use tokio::time::{sleep, timeout};

use crate::address::Cloud;
use crate::manifest::is_name;
use crate::versioning::Versioning;
use crate::{
    Address, BackupError, BackupWriter, Entry, ErrorKind, Listing, Manifest, Predecessors, PublicKeys, Segment,
    StateInfo, bucket,
};

/// The name of the file that marks a backup location, in every layout.
pub(crate) const MARKER: &str = "quorate-backups";
const MARKER_START: &str = "backups of quorate, format ";
const MARKER_TEXT: &str = "backups of quorate, format 2\n";
pub(crate) const SHARED_FILES_TEXT: &str = "backups of quorate, format 1\n";
const ENCRYPTED: &str = "encrypted";
const ENCRYPTED_TEXT: &str = "backups here are encrypted; quorate writes no unencrypted one while this exists\n";
/// The largest object that is read into memory: the manifest of some 200,000 files, or the largest log entry.
const MAX_OBJECT_BYTES: u64 = 64 << 20;
pub(crate) const CONCURRENT_BACKUPS: usize = 8;
/// A request is sent again if it has no answer after this long, and a second more for each megabyte.
const DEADLINE: Duration = Duration::from_secs(2);
/// The assumed size of a listing of one day's log, from which the listing's deadline follows.
const LIST_BYTES: u64 = 4_000_000;

/// Whether a file system or a tool has put this name into a directory that is otherwise empty.
pub(crate) fn is_of_empty_volume(name: &str) -> bool {
    name == "lost+found" || name.starts_with('.')
}

/// An open archive. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Archive {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) address: Address,
    pub(crate) versioning: Arc<Versioning>,
}

impl Archive {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, address: Address) -> Self {
        Self { store, address, versioning: Arc::default() }
    }

    /// Whether the backups at `address` are an archive. Other directories have backups that share files, or none.
    pub fn is_at(address: &Address) -> bool {
        match address {
            Address::Bucket(_) => true,
            Address::Directory(path) => {
                let mut names = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.file_name());
                fs::read(path.join(MARKER)).is_ok_and(|text| text == MARKER_TEXT.as_bytes())
                    || names.any(|name| name.to_str().is_some_and(is_name))
            }
        }
    }

    pub async fn open(address: &Address) -> Result<Self, BackupError> {
        let archive = Self::connect(address)?;
        if archive.has_marker().await? || !archive.names().await?.is_empty() {
            return Ok(archive);
        }
        let absent =
            BackupError::new(format!("{address} is not a backup location: it has no backup, and no object {MARKER}"));
        Err(absent.hint("check the bucket and the path; a single backup is named with --at"))
    }

    /// Opens an archive for a new backup. Creates one in a location that is empty.
    pub async fn open_or_create(address: &Address) -> Result<Self, BackupError> {
        create_directory(address)?;
        let archive = Self::connect(address)?;
        archive.create().await.map(|()| archive)
    }

    /// Makes the location an archive, unless it has other content. Also repairs one that has lost its marker, or everything.
    pub(crate) async fn create(&self) -> Result<(), BackupError> {
        create_directory(&self.address)?;
        // The list first: another writer may be creating the archive, and writes the marker before all else.
        let found = self.top_level().await?;
        if self.has_marker().await? {
            return Ok(());
        }
        // The consoles of clouds make an empty object for a directory.
        let objects = found.objects.iter().filter(|object| object.size > 0).map(|object| &object.location);
        let names = Vec::from_iter(found.common_prefixes.iter().chain(objects).map(Path::as_ref));
        let is_harmless = |name: &&str| is_of_empty_volume(name) || [MARKER, ENCRYPTED].contains(name);
        if !names.iter().any(|name| is_name(name)) && !names.iter().all(is_harmless) {
            let message = format!("{} is not empty and holds no backups; name another backup location", self.address);
            return Err(BackupError::new(message));
        }
        self.put(MARKER, MARKER_TEXT.into()).await
    }

    fn connect(address: &Address) -> Result<Self, BackupError> {
        let store = match address {
            Address::Bucket(bucket) => bucket::connect(bucket)?,
            Address::Directory(path) => {
                let directory = LocalFileSystem::new_with_prefix(path);
                Arc::new(directory.map_err(|error| BackupError::cannot("open", address, error))?.with_fsync(true))
            }
        };
        Ok(Self::new(store, address.clone()))
    }

    async fn has_marker(&self) -> Result<bool, BackupError> {
        let address = &self.address;
        let Some(text) = self.get(MARKER, 0).await? else { return Ok(false) };
        let text = String::from_utf8_lossy(&text);
        match text.strip_prefix(MARKER_START).and_then(|format| format.trim_end().parse::<u32>().ok()) {
            Some(2) => Ok(true),
            Some(1) => Err(BackupError::new(format!("{address} has unencrypted backups that share their files")).hint(
                "name another location for new backups; to read these from a bucket, copy them to a directory first",
            )),
            Some(format) => {
                Err(BackupError::new(format!("{address} was written by another version, in format {format}")))
            }
            None => Ok(false),
        }
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Refuses unencrypted backups where encrypted ones are kept: a forgotten flag must not publish all data.
    pub async fn admit(&self, listing: &Listing, keys: &PublicKeys) -> Result<(), BackupError> {
        let is_marked = self.get(ENCRYPTED, 0).await?.is_some();
        if !keys.is_empty() {
            return if is_marked { Ok(()) } else { self.put(ENCRYPTED, ENCRYPTED_TEXT.into()).await };
        }
        if is_marked || listing.has_encrypted() {
            return Err(BackupError::new(format!(
                "{} holds encrypted backups, and takes no unencrypted ones",
                self.address
            ))
            .hint("add --encrypt-to, or name another backup location"));
        }
        Ok(())
    }

    /// Begins a backup of `state`, with keys that [`Archive::admit`] has accepted. `writer` is a random number.
    pub fn begin(
        &self,
        state: StateInfo,
        predecessors: Option<Predecessors>,
        keys: &PublicKeys,
        writer: u64,
    ) -> Result<BackupWriter, BackupError> {
        let name = format!("{}-{writer:016x}", state.name());
        if let (Address::Directory(path), true) = (&self.address, keys.is_empty()) {
            // Only its owner may read unencrypted data.
            let directory = path.join(&name);
            let private = |part| fs::DirBuilder::new().mode(0o700).create(directory.join(part));
            let created = fs::create_dir(&directory).and_then(|()| private("files"));
            let created = created.and_then(|()| if state.sequence > 0 { private("log") } else { Ok(()) });
            created.map_err(|error| BackupError::cannot("create", directory.display(), error))?;
        }
        Ok(BackupWriter::new(
            self.clone(),
            Manifest { name, state, encrypted_to: keys.texts(), files: Vec::new(), predecessors },
            keys.clone(),
        ))
    }

    async fn top_level(&self) -> Result<ListResult, BackupError> {
        self.hedged_request(0, || self.store.list_with_delimiter(None)).await.map_err(self.failed("list", ""))
    }

    /// The prefixes that are named like backups, in order of lineage and index.
    pub(crate) async fn names(&self) -> Result<Vec<String>, BackupError> {
        let found = self.top_level().await?.common_prefixes;
        let mut names = Vec::from_iter(found.iter().map(Path::to_string).filter(|name| is_name(name)));
        names.sort();
        Ok(names)
    }

    /// Lists all objects, and reads the manifests.
    pub async fn listing(&self) -> Result<Listing, BackupError> {
        let entries = stream::iter(self.names().await?).map(|name| self.entry(name)).buffered(CONCURRENT_BACKUPS);
        let entries: Vec<Option<Entry>> = entries.collect().await;
        Ok(self.listing_of(entries.into_iter().flatten().collect()))
    }

    pub(crate) fn listing_of(&self, mut entries: Vec<Entry>) -> Listing {
        let key =
            |it: &Entry| (it.cluster, it.index, it.intact_manifest().map(|it| it.state.sequence), it.name.clone());
        entries.sort_by_cached_key(key);
        Listing { location: self.address.to_string(), entries }
    }

    /// A backup with all of its objects, or with the error that has kept them from being read. `None` for a prefix without
    /// objects, which a bucket with versions still lists after their removal.
    pub(crate) async fn entry(&self, name: String) -> Option<Entry> {
        self.read_entry(&name).await.unwrap_or_else(|error| {
            if Mutant::UnreadableIsAbsent.is_on() {
                return None;
            }
            Some(Entry::new(name, Err(error), Vec::new()))
        })
    }

    pub(crate) async fn manifest(&self, name: &str) -> Result<Option<Manifest>, BackupError> {
        let path = manifest_path(name);
        let decode = |bytes: Vec<u8>| Manifest::decode(name, &bytes).map_err(|what| self.damaged(&path, &what));
        self.get(&path, 0).await?.map(decode).transpose()
    }

    async fn read_entry(&self, name: &str) -> Result<Option<Entry>, BackupError> {
        // The manifest first: once it exists, the list has all of its files.
        let manifest = match self.manifest(name).await {
            Err(error) if error.kind != ErrorKind::Damaged => return Err(error),
            read => read,
        };
        let objects = self.objects(name).await?;
        if objects.is_empty() && matches!(manifest, Ok(None)) {
            return Ok(None);
        }
        let (backup, log) = (Arc::from(name), format!("{name}/log/"));
        let segment = |it: &ObjectMeta| Segment::parse(&backup, it.location.as_ref().strip_prefix(&log)?, it.size);
        let entry = Entry::new(name.to_owned(), manifest, objects.iter().filter_map(segment).collect());
        let lost = entry.intact_manifest().and_then(|manifest| self.lost_file(manifest, &objects));
        Ok(Some(Entry { damage: lost.map(|url| BackupError::damaged(url, "it is missing or truncated")), ..entry }))
    }

    /// The address of a file of `manifest` that is not `listed` with its size, if there is one.
    pub(crate) fn lost_file(&self, manifest: &Manifest, listed: &[ObjectMeta]) -> Option<String> {
        let sizes: BTreeMap<&str, u64> = listed.iter().map(|object| (object.location.as_ref(), object.size)).collect();
        let mut files = manifest.files.iter().map(|file| (manifest.object(&file.name), file.stored.bytes));
        files.find(|(path, bytes)| sizes.get(path.as_str()) != Some(bytes)).map(|(path, _)| self.url(&path))
    }

    /// Removes a backup, also a damaged or unfinished one, and returns the number of its files.
    pub async fn remove(&self, name: &str) -> Result<usize, BackupError> {
        if !is_name(name) {
            return Err(BackupError::new(format!("{name:?} is not the name of a backup")));
        }
        let manifest = Path::from(manifest_path(name));
        let objects = self.objects(name).await?.into_iter().map(|object| object.location);
        let (manifests, files): (Vec<Path>, Vec<Path>) = objects.partition(|path| *path == manifest);
        let count = files.len();
        for paths in [manifests, files] {
            let mut removals = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
            while let Some(removal) = removals.next().await {
                match removal {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => {
                        let hint = "the credentials may not delete, or the bucket still locks the objects; repeat the command \
                            later";
                        return Err(self.failed("remove", name)(error).hint(hint));
                    }
                }
            }
        }
        // Empty directories remain, and what a killed writer was writing.
        if let Address::Directory(path) = &self.address
            && path.join(name).exists()
        {
            fs::remove_dir_all(path.join(name))
                .map_err(|error| BackupError::cannot("remove", self.url(name), error))?;
        }
        Ok(count)
    }

    pub(crate) async fn objects(&self, name: &str) -> Result<Vec<ObjectMeta>, BackupError> {
        let prefix = name.into();
        self.hedged_request(LIST_BYTES, || self.store.list(Some(&prefix)).try_collect())
            .await
            .map_err(self.failed("list", name))
    }

    /// An object of about so many bytes, if it exists.
    pub(crate) async fn get(&self, path: &str, bytes: u64) -> Result<Option<Vec<u8>>, BackupError> {
        let location = path.into();
        let read = || async {
            let found = self.store.get(&location).await?;
            let size = found.meta.size;
            Ok::<_, object_store::Error>(if size > MAX_OBJECT_BYTES { Err(size) } else { Ok(found.bytes().await?) })
        };
        match self.hedged_request(bytes, read).await {
            Ok(Ok(content)) => Ok(Some(content.into())),
            Ok(Err(size)) => Err(self.damaged(path, &format!("it has {size} bytes"))),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed("read", path)(error)),
        }
    }

    /// Succeeds if the object has this content afterwards. A locked bucket refuses an upload that is repeated after a lost
    /// response.
    pub(crate) async fn put(&self, path: &str, bytes: Vec<u8>) -> Result<(), BackupError> {
        use object_store::Error::{AlreadyExists, PermissionDenied, Precondition};
        let (location, size, payload) = (path.into(), bytes.len() as u64, PutPayload::from(bytes));
        let error = match self.hedged_request(size, || self.store.put(&location, payload.clone())).await {
            Ok(upload) => {
                self.versioning.observe(&upload);
                return Ok(());
            }
            Err(error) => error,
        };
        if matches!(error, PermissionDenied { .. } | AlreadyExists { .. } | Precondition { .. })
            && let Ok(Some(stored)) = self.get(path, size).await
            && stored.iter().eq(payload.iter().flatten())
        {
            return Ok(());
        }
        Err(self.failed("write", path)(error))
    }

    /// Sends a request that may be repeated and carries about so many bytes, and returns the first answer. One that misses its
    /// deadline is sent again, on another connection. The first one stays open meanwhile, since it may only be slow.
    pub(crate) async fn hedged_request<F: Future>(&self, bytes: u64, request: impl Fn() -> F) -> F::Output {
        if matches!(self.address, Address::Directory(_)) {
            return request().await;
        }
        let deadline = DEADLINE + Duration::from_micros(bytes);
        let repeats = async {
            sleep(deadline).await;
            let mut limit = deadline;
            loop {
                if let Ok(answer) = timeout(limit, request()).await {
                    return answer;
                }
                limit = (limit + deadline / 2).min(3 * deadline);
            }
        };
        tokio::select! {
            biased;
            answer = request() => answer,
            answer = repeats => answer,
        }
    }

    /// The address of an object, for people.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}/{path}", self.address.to_string().trim_end_matches('/'))
    }

    pub(crate) fn failed(
        &self,
        doing: &'static str,
        path: &str,
    ) -> impl FnOnce(object_store::Error) -> BackupError + use<> {
        let url = self.url(path);
        let cloud = match &self.address {
            Address::Bucket(bucket) => Some(bucket.cloud),
            Address::Directory(_) => None,
        };
        move |error| {
            let cause = match &error {
                // The library would begin with "Generic LocalFileSystem error".
                object_store::Error::Generic { source, .. } if cloud.is_none() => with_cause(source.as_ref()),
                error => with_cause(error),
            };
            BackupError {
                hint: cloud.map(Cloud::hint),
                kind: ErrorKind::Unavailable,
                ..BackupError::cannot(doing, url, cause)
            }
        }
    }

    pub(crate) fn damaged(&self, path: &str, what: &str) -> BackupError {
        BackupError::damaged(self.url(path), what)
    }
}

fn create_directory(address: &Address) -> Result<(), BackupError> {
    let Address::Directory(path) = address else { return Ok(()) };
    fs::create_dir_all(path).map_err(|error| BackupError::cannot("create", address, error))
}

pub(crate) fn manifest_path(name: &str) -> String {
    format!("{name}/manifest")
}

/// An error with its first cause, such as a refused connection or certificate, which the library leaves out.
fn with_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error.to_string();
    let cause = std::iter::successors(Some(error), |error| error.source()).last().map(ToString::to_string);
    match cause.filter(|cause| !text.contains(cause)) {
        Some(cause) => format!("{text}: {cause}"),
        None => text,
    }
}
