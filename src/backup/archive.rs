//! An archive: backups that share no files, in a bucket or a folder.
//!
//! ```text
//! quorate-backups                          marks the place, with the version of this layout
//! encrypted                                exists once a backup was encrypted; none is written in clear after it
//! LINEAGE-INDEX-WRITER/files/NAME[.age]    a file of a backup; WRITER is random
//! LINEAGE-INDEX-WRITER/manifest            the list of these objects, in clear
//! LINEAGE-INDEX-WRITER/log/…               the entries after it, if it is the base of a continuous backup: see `log`
//! ```
//!
//! Invariants: no object is changed or renamed, so a bucket can lock them. No two writers use one name, so they need neither
//! locks nor conditional writes. A manifest is written after all of its files, and removed before them: a prefix without one
//! is no backup.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};

use crate::base::is_name;
use crate::{Address, ArchiveError, Base, BaseState, BaseWriter, PublicKeys, bucket};

/// The name of the file that marks a place for backups, in every layout.
pub const MARKER: &str = "quorate-backups";
const MARKER_TEXT: &str = "backups of quorate, format 2\n";
const SHARED_FILES_TEXT: &str = "backups of quorate, format 1\n";
const ENCRYPTED: &str = "encrypted";
const ENCRYPTED_TEXT: &str = "backups here are encrypted; quorate writes none in clear while this exists\n";
/// The largest object that is read into memory: the manifest of some 200,000 files.
const MAX_TEXT_BYTES: u64 = 64 << 20;
const CONCURRENT_MANIFESTS: usize = 8;

/// An open archive. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Archive {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) address: Address,
}

impl Archive {
    /// Whether the backups at `address` are an archive. Other folders have backups that share files, or none.
    #[must_use]
    pub fn is_at(address: &Address) -> bool {
        match address {
            Address::Bucket(_) => true,
            Address::Folder(path) => fs::read(path.join(MARKER)).is_ok_and(|text| text == MARKER_TEXT.as_bytes()),
        }
    }

    /// Opens an existing archive.
    pub async fn open(address: &Address) -> Result<Self, ArchiveError> {
        let archive = Self::connect(address)?;
        if archive.has_marker().await? {
            return Ok(archive);
        }
        let absent = ArchiveError::new(format!("{address} is not a place for backups: it has no object {MARKER}"));
        Err(absent.hint("check the bucket and the path; a single backup is named with --at"))
    }

    /// Opens an archive for a new backup. Creates one in a place that is empty.
    pub async fn open_or_create(address: &Address) -> Result<Self, ArchiveError> {
        if let Address::Folder(path) = address {
            fs::create_dir_all(path).map_err(|error| ArchiveError::cannot("create", address, error))?;
        }
        let archive = Self::connect(address)?;
        // The list first: another writer may be creating the archive, and writes the marker before all else.
        let found = archive.store.list_with_delimiter(None).await.map_err(archive.failed("list", ""))?;
        if !archive.has_marker().await? {
            // The consoles of clouds make an empty object for a folder.
            if !found.common_prefixes.is_empty() || found.objects.iter().any(|object| object.size > 0) {
                return Err(ArchiveError::new(format!(
                    "{address} is not empty and holds no backups; name another place"
                )));
            }
            archive.put(MARKER, MARKER_TEXT.into()).await?;
        }
        Ok(archive)
    }

    fn connect(address: &Address) -> Result<Self, ArchiveError> {
        let store = match address {
            Address::Bucket(bucket) => bucket::connect(bucket)?,
            Address::Folder(path) => {
                let folder = LocalFileSystem::new_with_prefix(path);
                Arc::new(folder.map_err(|error| ArchiveError::cannot("open", address, error))?.with_fsync(true))
            }
        };
        Ok(Self { store, address: address.clone() })
    }

    async fn has_marker(&self) -> Result<bool, ArchiveError> {
        let address = &self.address;
        let Some(text) = self.get(MARKER).await? else { return Ok(false) };
        match String::from_utf8_lossy(&text).as_ref() {
            MARKER_TEXT => Ok(true),
            SHARED_FILES_TEXT => Err(ArchiveError::new(format!(
                "{address} has backups in clear that share their files"
            ))
            .hint("name another place for new backups; to read these from a bucket, copy them to a folder first")),
            other => Err(ArchiveError::new(format!(
                "{address} was written by another version: {:?}",
                other.chars().take(80).collect::<String>().trim()
            ))),
        }
    }

    /// Where it is.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Refuses backups in clear where encrypted ones are kept: a forgotten flag must not publish all data.
    pub async fn admit(&self, keys: &PublicKeys) -> Result<(), ArchiveError> {
        match (self.get(ENCRYPTED).await?.is_some(), keys.is_empty()) {
            (true, true) => {
                Err(ArchiveError::new(format!("{} holds encrypted backups, and takes none in clear", self.address))
                    .hint("add --encrypt-to, or name another place"))
            }
            (false, false) => self.put(ENCRYPTED, ENCRYPTED_TEXT.into()).await,
            (true, false) | (false, true) => Ok(()),
        }
    }

    /// Begins a backup of `state`, with keys that [`Archive::admit`] has accepted.
    pub fn begin(&self, state: BaseState, keys: &PublicKeys) -> Result<BaseWriter, ArchiveError> {
        let name = format!("{}{:016x}", crate::base::name_prefix(&state), rand::random::<u64>());
        if let (Address::Folder(path), true) = (&self.address, keys.is_empty()) {
            // Only its owner may read data in clear.
            let base = path.join(&name);
            let private = |part| fs::DirBuilder::new().mode(0o700).create(base.join(part));
            let created = fs::create_dir(&base).and_then(|()| private("files"));
            let created = created.and_then(|()| if state.sequence > 0 { private("log") } else { Ok(()) });
            created.map_err(|error| ArchiveError::cannot("create", base.display(), error))?;
        }
        Ok(BaseWriter::new(
            self.clone(),
            Base { name, state, encrypted_to: keys.texts(), files: Vec::new() },
            keys.clone(),
        ))
    }

    /// All prefixes, in order of lineage and index, each with its backup: `None` if that is unfinished.
    pub async fn bases(&self) -> Result<Vec<(String, Result<Option<Base>, ArchiveError>)>, ArchiveError> {
        let found = self.store.list_with_delimiter(None).await.map_err(self.failed("list", ""))?;
        let mut names: Vec<String> =
            found.common_prefixes.iter().map(Path::to_string).filter(|name| is_name(name)).collect();
        names.sort();
        let read = async |name: String| {
            let base = self.base(&name).await;
            (name, base)
        };
        Ok(stream::iter(names).map(read).buffered(CONCURRENT_MANIFESTS).collect().await)
    }

    /// The backup with this name; `None` if it is unfinished, or gone.
    pub async fn base(&self, name: &str) -> Result<Option<Base>, ArchiveError> {
        let path = manifest_path(name);
        let Some(bytes) = self.get(&path).await? else { return Ok(None) };
        Base::decode(name, &bytes).map(Some).map_err(|what| self.damaged(&path, &what))
    }

    /// The address of a file of `base` that is missing or has another size, if there is one. Reads only the list of objects.
    pub async fn lost_file(&self, base: &Base) -> Result<Option<String>, ArchiveError> {
        let listed = self.objects(&format!("{}/files", base.name)).await?;
        let sizes: BTreeMap<&str, u64> = listed.iter().map(|object| (object.location.as_ref(), object.size)).collect();
        let mut files = base.files.iter().map(|file| (base.object(&file.name), file.stored.bytes));
        Ok(files.find(|(path, bytes)| sizes.get(path.as_str()) != Some(bytes)).map(|(path, _)| self.place(&path)))
    }

    /// Removes a backup, also a damaged or unfinished one, and returns the number of its files.
    pub async fn remove(&self, name: &str) -> Result<usize, ArchiveError> {
        if !is_name(name) {
            return Err(ArchiveError::new(format!("{name:?} is not the name of a backup")));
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
                        let hint = "the credentials may not delete, or the bucket still locks the objects; repeat the command later";
                        return Err(self.failed("remove", name)(error).hint(hint));
                    }
                }
            }
        }
        // Empty folders remain, and what a killed writer was writing.
        if let Address::Folder(path) = &self.address
            && path.join(name).exists()
        {
            fs::remove_dir_all(path.join(name))
                .map_err(|error| ArchiveError::cannot("remove", self.place(name), error))?;
        }
        Ok(count)
    }

    pub(crate) async fn objects(&self, name: &str) -> Result<Vec<ObjectMeta>, ArchiveError> {
        self.store.list(Some(&name.into())).try_collect().await.map_err(self.failed("list", name))
    }

    /// A small object, if it exists.
    async fn get(&self, path: &str) -> Result<Option<Vec<u8>>, ArchiveError> {
        let found = match self.store.get(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(self.failed("read", path))?,
        };
        if found.meta.size > MAX_TEXT_BYTES {
            return Err(self.damaged(path, &format!("it has {} bytes", found.meta.size)));
        }
        Ok(Some(found.bytes().await.map_err(self.failed("read", path))?.to_vec()))
    }

    pub(crate) async fn put(&self, path: &str, bytes: Vec<u8>) -> Result<(), ArchiveError> {
        self.store.put(&path.into(), bytes.into()).await.map(drop).map_err(self.failed("write", path))
    }

    /// The address of an object, for people.
    pub(crate) fn place(&self, path: &str) -> String {
        format!("{}/{path}", self.address.to_string().trim_end_matches('/'))
    }

    pub(crate) fn failed(
        &self,
        doing: &'static str,
        path: &str,
    ) -> impl FnOnce(object_store::Error) -> ArchiveError + use<> {
        let place = self.place(path);
        let hint = match &self.address {
            Address::Bucket(bucket) => Some(bucket.cloud.hint()),
            Address::Folder(_) => None,
        };
        move |error| ArchiveError { hint, ..ArchiveError::cannot(doing, place, with_cause(&error)) }
    }

    pub(crate) fn damaged(&self, path: &str, what: &str) -> ArchiveError {
        ArchiveError::new(format!("{} is damaged: {what}", self.place(path))).hint(
            "`quorate backup verify` shows which backups are whole, and `quorate restore --at` restores one of them",
        )
    }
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
