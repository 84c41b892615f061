//! The parts of a migration that `quorate store restore` reuses: writes that are retried and marked as copies, and the
//! copying of suspensions (blocked subjects) and floors (minimum consistency levels).

use std::time::Duration;

use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::Failure;
use quorate_core::model::Language;
use quorate_wire::quorate::v1::{FillStoreRequest, Store};

use crate::destination::marked_as_move;
use crate::restrictions::{RestrictionArgs, RestrictionCopy};
use crate::retry_budget::retry;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a call is repeated while the cluster does not answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(300);

/// Writes records into an incomplete store: one that is being restored, and answers no check yet.
pub struct StoreWriter {
    cluster: Connection,
    store: String,
}

impl StoreWriter {
    pub fn open(cluster: &ConnectionArgs, copy: &Store) -> Result<Self, Failure> {
        Ok(Self { cluster: marked_as_move(cluster).open(CALL_TIMEOUT)?, store: copy.id.clone() })
    }

    pub async fn write(&self, records: Vec<u8>) -> Result<(), Failure> {
        let request = FillStoreRequest { store: self.store.clone(), records };
        retry(&self.cluster, PATIENCE, async |node| node.stores().fill_store(request.clone()).await).await?;
        Ok(())
    }
}

pub(super) fn language_of(store: &Store) -> Language {
    if store.language == Language::Openfga.name() { Language::Openfga } else { Language::Spicedb }
}

/// Gives `copy` the suspensions and floors of another store that it lacks.
pub async fn copy_restrictions(from: &ConnectionArgs, to: &ConnectionArgs, copy: &Store) -> Result<(), Failure> {
    let (source, target) = (from.open(CALL_TIMEOUT)?, to.open(CALL_TIMEOUT)?);
    let copying = RestrictionCopy::new(source, Some(target), language_of(copy), PATIENCE, RestrictionArgs::default());
    copying.without_marks().copy().await.map(drop)
}
