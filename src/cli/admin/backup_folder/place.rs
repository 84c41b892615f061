//! The place of backups that a command names, whichever layout it has.

use std::fmt;
use std::path::Path;

use indicatif::ProgressBar;
use quorate_backup::{Address, Archive, PrivateKeys};
use quorate_cli_common::failure::{Exit, Failure};

use super::{Access, Backup, Catalog, Repository, TemporaryFolder, failure};

/// An open place.
pub enum Place {
    /// A folder whose backups share files.
    Repository(Repository),
    /// A bucket, or a folder with encrypted backups.
    Archive(Archive),
}

/// The keys in `file`, if `backup` needs any.
pub fn private_keys(file: Option<&Path>, backup: &Backup) -> Result<PrivateKeys, Failure> {
    let Some(base) = backup.base.as_ref().filter(|base| base.is_encrypted()) else { return Ok(PrivateKeys::default()) };
    let keys = file.map(PrivateKeys::read).transpose().map_err(failure)?.unwrap_or_default();
    base.require_key(&keys).map_err(failure)?;
    Ok(keys)
}

impl Place {
    /// Opens an existing place. An archive has no locks, and ignores `access`.
    pub async fn open(address: &Path, access: Access) -> Result<Self, Failure> {
        let address = Address::parse(address).map_err(|error| failure(error).exiting(Exit::Usage))?;
        match &address {
            Address::Folder(path) if !Archive::is_at(&address) => Repository::open(path, access).map(Self::Repository),
            Address::Folder(_) | Address::Bucket(_) => {
                Archive::open(&address).await.map(Self::Archive).map_err(failure)
            }
        }
    }

    /// Reads the manifests of its backups.
    pub async fn catalog(&self) -> Result<Catalog, Failure> {
        match self {
            Self::Repository(repository) => Catalog::of_repository(repository),
            Self::Archive(archive) => Catalog::of_archive(archive).await,
        }
    }

    /// A folder for [`Place::show`]. Where the system has no place for one, as in some containers, a repository has.
    pub fn temporary_folder(&self) -> Result<TemporaryFolder, Failure> {
        TemporaryFolder::create().or_else(|failure| match self {
            Self::Repository(repository) => TemporaryFolder::create_in(&repository.temporary()).map_err(|_| failure),
            Self::Archive(_) => Err(failure),
        })
    }

    /// Copies the files of one of its backups to the folder `into`, and verifies their content.
    pub async fn copy(
        &self,
        backup: &Backup,
        keys: &PrivateKeys,
        into: &Path,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        match self {
            Self::Repository(repository) => {
                for file in &backup.manifest.files {
                    repository.copy(file, into)?;
                    bar.inc(file.bytes);
                }
            }
            Self::Archive(archive) => {
                let base = backup.base.as_ref().expect("the backup is of this archive");
                for file in &base.files {
                    archive.download(base, file, keys, into).await.map_err(failure)?;
                    bar.inc(file.clear.bytes);
                }
            }
        }
        Ok(())
    }

    /// Gives the files of one of its backups their names in the folder `into`, to be read only. Copies as little as it can.
    pub async fn show(
        &self,
        backup: &Backup,
        keys: &PrivateKeys,
        into: &Path,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        match self {
            Self::Repository(repository) => {
                backup.manifest.files.iter().try_for_each(|file| repository.show(file, into))
            }
            Self::Archive(_) => self.copy(backup, keys, into, bar).await,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repository(repository) => repository.path().display().fmt(f),
            Self::Archive(archive) => archive.address().fmt(f),
        }
    }
}
