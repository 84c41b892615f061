//! Restoring a backup: its files become the data of the first node of a new cluster.

use std::path::{Path, PathBuf};
use std::{fs, io};

use futures::future::BoxFuture;
use quorate_raft::{BackupInfo, NodeIdentity, RestoreError, SurvivalReport, Survivor, SurvivorError};
use quorate_runtime::security::KEY_USE_FILE;
use quorate_storage::store::StoreOptions;
use quorate_tokens::ISSUER_KEYS_FOLDER;

use super::data_dir_swap::holds_data;
use super::identity::{DataDir, Identity, IdentityError, Origin, failed};

/// Why a backup was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestorationError {
    /// The new data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The files of the backup cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// An empty data directory, locked for a new node.
pub struct Restoration {
    data: DataDir,
    making: PathBuf,
    files: PathBuf,
}

impl Restoration {
    /// Locks `dir`, which must be empty or missing.
    pub fn begin(dir: &Path) -> Result<Self, RestorationError> {
        if has_content(dir).map_err(failed(dir))? {
            return Err(IdentityError::NotEmpty(dir.to_owned()).into());
        }
        let data = DataDir::open(dir)?;
        let making = data.begin_founding()?;
        let files = making.join("files");
        fs::create_dir(&files).map_err(failed(&files))?;
        Ok(Self { data, making, files })
    }

    /// The folder for the files of the backup.
    #[must_use]
    pub fn files(&self) -> &Path {
        &self.files
    }

    /// Founds the cluster from these files, which must match `expected`. If interrupted, the next start finds an empty
    /// directory, or finishes the founding.
    #[inline(never)]
    pub fn perform(
        self,
        expected: BackupInfo,
        keep_zookies: bool,
    ) -> BoxFuture<'static, Result<NodeIdentity, RestorationError>> {
        Box::pin(self.found(expected, keep_zookies))
    }

    async fn found(self, expected: BackupInfo, keep_zookies: bool) -> Result<NodeIdentity, RestorationError> {
        // Never 0, which stands for "none" between nodes. The lineage is new even if zookies are kept: it distinguishes
        // nodes and zookies from before and after the restore.
        let lineage = rand::random::<u64>().max(1);
        let membership = quorate_raft::restore(&self.files, &self.making, lineage, expected, keep_zookies).await?;
        self.data.decide_founding(Identity { membership, origin: Origin::Restore })?;
        Ok(membership)
    }
}

/// Whether a folder holds more than traces of an interrupted restore, and folders named `before-…`: a mounted volume
/// cannot be renamed, so its earlier data is put aside inside of it.
fn has_content(dir: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let name = entry?.file_name();
        let is_aside = name.as_encoded_bytes().starts_with(b"before-");
        if !is_aside
            && !["lock", "founding", "lost+found", KEY_USE_FILE, ISSUER_KEYS_FOLDER].iter().any(|trace| name == *trace)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

// Recovery: a stopped node founds a new cluster from its own data directory, when nothing else is left.

/// Why a node cannot recover.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data in the directory cannot be used.
    #[error(transparent)]
    Survivor(#[from] SurvivorError),
    /// The directory has no data of a node.
    #[error("{0} does not contain the data of a node")]
    Nobody(String),
}

/// A node that is ready to found a new cluster. Its directory is locked for as long as this lives.
pub struct Recovery {
    data: DataDir,
    survivor: Survivor,
}

impl Recovery {
    /// Locks the directory of a stopped node and reads its data. Changes nothing that a start would not.
    #[inline(never)]
    pub fn prepare(dir: &Path) -> BoxFuture<'_, Result<Self, RecoverError>> {
        Box::pin(Self::open(dir))
    }

    async fn open(dir: &Path) -> Result<Self, RecoverError> {
        let nobody = || RecoverError::Nobody(dir.display().to_string());
        // Before the lock, which would leave a file in a folder of something else.
        if !holds_data(dir) {
            return Err(nobody());
        }
        let data = DataDir::open(dir)?;
        let identity = data.identity()?.ok_or_else(nobody)?;
        let survivor = Survivor::open(data.path(), identity.membership, StoreOptions::default()).await?;
        Ok(Self { data, survivor })
    }

    /// The data that the node holds.
    #[must_use]
    pub fn report(&self) -> &SurvivalReport {
        self.survivor.report()
    }

    /// Founds the new cluster in place of the old data, which is set aside. If interrupted, the node stays as it was,
    /// or its next start finishes the founding.
    #[inline(never)]
    pub fn perform(self) -> BoxFuture<'static, Result<NodeIdentity, RecoverError>> {
        Box::pin(self.found())
    }

    async fn found(self) -> Result<NodeIdentity, RecoverError> {
        let Self { data, survivor } = self;
        // Never 0, which stands for "none" between nodes.
        let lineage = rand::random::<u64>().max(1);
        let into = data.begin_founding()?;
        let membership = survivor.found(lineage, &into).await?;
        data.decide_founding(Identity { membership, origin: Origin::Recover })?;
        Ok(membership)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn nothing_is_restored_over_what_is_there() {
        let home = tempfile::tempdir().unwrap();
        for (name, allowed) in
            [("identity", false), ("state", false), ("notes", false), ("lost+found", true), ("before-restore", true)]
        {
            let dir = home.path().join(format!("with-{name}"));
            fs::create_dir_all(dir.join(name)).unwrap();
            assert_eq!(Restoration::begin(&dir).is_ok(), allowed, "{name}");
        }
        let missing = home.path().join("missing");
        drop(Restoration::begin(&missing).unwrap());
        Restoration::begin(&missing).expect("traces of a restore that was broken off");
    }

    #[tokio::test]
    async fn a_folder_of_something_else_is_left_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("founding")).unwrap();
        for folder in [dir.path(), &dir.path().join("missing")] {
            assert!(matches!(Recovery::prepare(folder).await, Err(RecoverError::Nobody(_))));
        }
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["founding"]);
    }
}
