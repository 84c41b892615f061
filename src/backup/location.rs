//! One interface for the two layouts of a backup location: a *repository* (a directory whose backups share files), and
//! an *archive* (a bucket, or a directory with continuous or encrypted backups).

use std::path::Path;

use crate::{Access, Address, Archive, BackupError, Listing, Manifest, PrivateKeys, Repository, TemporaryDirectory};

pub enum Location {
    /// A directory whose backups share files.
    Repository(Repository),
    /// A bucket, or a directory with continuous or encrypted backups.
    Archive(Archive),
}

impl Location {
    /// Opens an existing location. An archive has no locks, and ignores `access`.
    pub async fn open(address: &Path, access: Access) -> Result<Self, BackupError> {
        let address = Address::parse(address)?;
        match &address {
            Address::Directory(path) if !Archive::is_at(&address) => {
                Repository::open(path, access).map(Self::Repository)
            }
            Address::Directory(_) | Address::Bucket(_) => Archive::open(&address).await.map(Self::Archive),
        }
    }

    /// Lists its backups, and reads their manifests.
    pub async fn listing(&self) -> Result<Listing, BackupError> {
        match self {
            Self::Repository(repository) => repository.listing(),
            Self::Archive(archive) => archive.listing().await,
        }
    }

    /// Removes a backup, and returns the number of files that went with it.
    pub async fn remove(&self, name: &str) -> Result<usize, BackupError> {
        match self {
            Self::Repository(repository) => repository.remove(name),
            Self::Archive(archive) => archive.remove(name).await,
        }
    }

    /// A directory for [`Location::show`]. Where the system has no temporary directory, as in some containers, a repository
    /// has.
    pub fn temporary_directory(&self) -> Result<TemporaryDirectory, BackupError> {
        TemporaryDirectory::create().or_else(|error| match self {
            Self::Repository(repository) => TemporaryDirectory::create_in(&repository.temporary()).map_err(|_| error),
            Self::Archive(_) => Err(error),
        })
    }

    /// Copies the files of a backup to the directory `into`, verifies their content, and tells `copied` the size of each.
    pub async fn copy(
        &self,
        manifest: &Manifest,
        keys: &PrivateKeys,
        into: &Path,
        copied: &dyn Fn(u64),
    ) -> Result<(), BackupError> {
        for file in &manifest.files {
            match self {
                Self::Repository(repository) => repository.copy(file, into)?,
                Self::Archive(archive) => archive.download(manifest, file, keys, into).await?,
            }
            copied(file.clear.bytes);
        }
        Ok(())
    }

    /// Like [`Location::copy`], for files that are only read. Copies as little as it can.
    pub async fn show(
        &self,
        manifest: &Manifest,
        keys: &PrivateKeys,
        into: &Path,
        copied: &dyn Fn(u64),
    ) -> Result<(), BackupError> {
        match self {
            Self::Repository(repository) => manifest.files.iter().try_for_each(|file| repository.show(file, into)),
            Self::Archive(_) => self.copy(manifest, keys, into, copied).await,
        }
    }
}
