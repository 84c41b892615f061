//! Disaster recovery: *founds* (creates) a new cluster from the data directory of one stopped node, when nothing else
//! is left.

use std::path::Path;

use futures::future::BoxFuture;
use quorate_core::model::{Lineage, NodeIdentity};
use quorate_raft::{OldCluster, SurvivalReport, Survivor, SurvivorError};
use quorate_state_machine::InitialAccess;
use quorate_storage::store::StoreOptions;

use super::data_dir_swap::holds_data;
use super::identity::{DataDir, Identity, IdentityError, Origin};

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
    old: OldCluster,
}

impl Recovery {
    /// Locks the directory of a stopped node and reads its data. Changes nothing that a start would not.
    #[inline(never)]
    pub fn prepare(dir: &Path, old: OldCluster) -> BoxFuture<'_, Result<Self, RecoverError>> {
        Box::pin(Self::open(dir, old))
    }

    async fn open(dir: &Path, old: OldCluster) -> Result<Self, RecoverError> {
        let nobody = || RecoverError::Nobody(dir.display().to_string());
        // Before the lock, which would leave a file in a directory of something else.
        if !holds_data(dir) {
            return Err(nobody());
        }
        let data = DataDir::open(dir)?;
        let identity = data.identity()?.ok_or_else(nobody)?;
        let survivor = Survivor::open(data.path(), identity.membership, StoreOptions::default()).await?;
        if old == OldCluster::Abandoned {
            survivor.require_loss()?;
        }
        Ok(Self { data, survivor, old })
    }

    /// The data that the node holds.
    pub fn report(&self) -> &SurvivalReport {
        self.survivor.report()
    }

    /// Founds the new cluster in place of the old data, which is set aside. If interrupted, the node stays as it was,
    /// or its next start finishes the founding.
    #[inline(never)]
    pub fn perform(self, access: InitialAccess) -> BoxFuture<'static, Result<NodeIdentity, RecoverError>> {
        Box::pin(self.found(access))
    }

    /// Creates the new cluster, with a random lineage, and installs its data in the directory.
    async fn found(self, access: InitialAccess) -> Result<NodeIdentity, RecoverError> {
        let Self { data, survivor, old } = self;
        // Never 0, which stands for "none" between nodes.
        let lineage = Lineage(rand::random::<u64>().max(1));
        let into = data.begin_founding()?;
        let membership = survivor.found(lineage, &into, access, old).await?;
        data.decide_founding(Identity { membership, origin: Origin::Recover })?;
        Ok(membership)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_directory_of_something_else_is_left_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("founding")).unwrap();
        for directory in [dir.path(), &dir.path().join("missing")] {
            assert!(matches!(Recovery::prepare(directory, OldCluster::Kept).await, Err(RecoverError::Nobody(_))));
        }
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["founding"]);
    }
}
