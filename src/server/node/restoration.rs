//! Restoring a backup: its files become the data of the first node of a new cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use futures::future::BoxFuture;
use quorate_audit::BACKLOG_DIRECTORY;
use quorate_core::model::{Lineage, NodeIdentity, TimestampMs};
use quorate_raft::{BackupInfo, Replay, RestoreError};
use quorate_runtime::security::KEY_USE_FILE;
use quorate_state_machine::InitialAccess;
use quorate_tokens::ISSUER_KEYS_DIRECTORY;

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

    /// The directory for the files of the backup.
    pub fn files(&self) -> &Path {
        &self.files
    }

    /// Makes the state from these files, which must match `expected`.
    pub fn replay(&self, expected: BackupInfo) -> Result<Replay, RestorationError> {
        Ok(Replay::open(&self.files, &self.making, expected)?)
    }

    /// Founds the cluster from that state. If interrupted, the next start finds an empty directory, or finishes the founding.
    /// `in_location` are the clusters that have backups in the same location.
    #[inline(never)]
    pub fn perform(
        self,
        state: Replay,
        in_location: BTreeSet<Lineage>,
        taken: Option<TimestampMs>,
        access: InitialAccess,
    ) -> BoxFuture<'static, Result<NodeIdentity, RestorationError>> {
        Box::pin(async move {
            // Never 0, which stands for "none" between nodes. The new lineage distinguishes nodes and zookies from before
            // and after the restore.
            let lineage = Lineage(rand::random::<u64>().max(1));
            let membership = state.found(lineage, in_location, taken, access).await?;
            self.data.decide_founding(Identity { membership, origin: Origin::Restore })?;
            Ok(membership)
        })
    }
}

/// Whether a directory holds more than traces of an interrupted restore, and directories named `before-…`: a mounted volume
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
            && ![
                "lock",
                "founding",
                "ballast",
                "scrub",
                "lost+found",
                KEY_USE_FILE,
                ISSUER_KEYS_DIRECTORY,
                BACKLOG_DIRECTORY,
            ]
            .iter()
            .any(|trace| name == *trace)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_never_overwrites_existing_data() {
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
}
