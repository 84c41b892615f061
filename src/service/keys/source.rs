//! Gives a node's keyring the cluster keys of the replicated state, and says when the node must not decide about them.

use std::sync::Weak;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, ViewSource};
use quorate_core::model::{ClusterKeyRecord, Error, ErrorCode, Revision, StoreId, StoreName, StoreRef, StoreUlid};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::security::ClusterKeySource;
use quorate_state_machine::ClusterKeys;

use crate::backend::Backend;

/// How long a call waits for its node to catch up, before its client is told to ask another node.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);

/// Weak, since the backend has the keyring.
#[derive(Clone)]
pub(super) struct ReplicatedKeys(pub(super) Weak<Backend>);

/// Never a rejection, after which an edge would delete its copy.
fn undecided(why: &str) -> Error {
    Error::new(ErrorCode::Unavailable, format!("this node cannot verify a cluster key: {why}"))
}

impl ReplicatedKeys {
    fn read<T>(&self, read: impl FnOnce(&dyn ViewSource) -> Result<T, Error>) -> Result<T, Error> {
        let backend = self.0.upgrade().ok_or_else(|| undecided("it is stopping"))?;
        read(&**backend.views()?)
    }
}

impl ClusterKeySource for ReplicatedKeys {
    fn last_removal(&self) -> Result<Revision, Error> {
        const CLOSED: &str = "the cluster is closed after a restore or recovery, which may have brought removed keys back; use \
                              a key of the key file until `quorate cluster open`";
        self.read(|views| {
            if views.is_closed() {
                return Err(undecided(CLOSED).with("cluster_state", "closed"));
            }
            if !views.is_current() && !Mutant::StaleNodeAcceptsKeys.is_on() {
                return Err(undecided("its state is too old; ask another node, or use a key of the key file"));
            }
            Ok(ClusterKeys(views.key_values()).summary()?.last_removal)
        })
    }

    fn with_hash(&self, hash: &[u8; 32]) -> Result<Option<ClusterKeyRecord>, Error> {
        self.read(|views| Ok(ClusterKeys(views.key_values()).with_hash(hash)?))
    }

    fn named(&self, name: &str) -> Result<Option<ClusterKeyRecord>, Error> {
        self.read(|views| Ok(ClusterKeys(views.key_values()).named(name)?))
    }

    fn store_name(&self, store: StoreUlid) -> Option<StoreName> {
        let found = self.read(|views| super::find_store(views, &StoreRef::Ulid(store)));
        found.ok().map(|record| record.name)
    }

    fn catch_up(&self) -> BoxFuture<'static, Result<(), Error>> {
        let keys = self.clone();
        Box::pin(async move {
            let backend = keys.0.upgrade().ok_or_else(|| undecided("it is stopping"))?;
            let deadline = monotonic() + CATCH_UP_LIMIT;
            let Err(error) = backend.views()?.view(StoreId::DEFAULT, Requirement::FullyConsistent, deadline).await
            else {
                return Ok(());
            };
            // These reasons say more.
            keys.last_removal()?;
            Err(undecided(&error.message))
        })
    }
}
