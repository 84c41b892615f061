//! Finds the revision of a store that includes a zookie. The zookie may be this cluster's, that of a cluster which this one
//! replaces, or that of the store's present or former primary.
//!
//! Invariant: no view is read under a zookie that a later fill or promotion of the store has made invalid. The view may be newer
//! than the records that the zookie was looked up in, so the call keeps their version, and `store_state` compares it.

use std::time::{Duration, Instant};

use quorate_consistency::{Requirement, Zookie, ZookieOrigin};
use quorate_core::model::{Error, ErrorCode, Revision, StoreId};
use quorate_state_machine::{Inclusion, ZookieHistory};

use super::Backend;
use crate::consistency::lost;

/// How long a query at a copy waits for a zookie of the primary. A copy that works is less than a second behind.
pub(super) const PRIMARY_WAIT: Duration = Duration::from_secs(2);

/// Where a zookie's state is in the history of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ZookiePlace {
    /// In this cluster's log, at the zookie's own index.
    Own,
    /// The store has copied it by this index.
    Copied(Revision),
    /// The store is a copy that has only got to this index of the zookie's cluster.
    Ahead(Revision),
    Foreign,
}

impl Backend {
    pub(crate) fn zookie_history(&self, store: StoreId) -> Result<ZookieHistory, Error> {
        Ok(ZookieHistory::read(self.views()?.key_values(), store)?)
    }

    /// Refuses a zookie whose state the store will never include.
    pub(crate) fn place_zookie(&self, history: &ZookieHistory, zookie: Zookie) -> Result<ZookiePlace, Error> {
        refuse_discarded(history, zookie)?;
        let origin = self.views()?.zookie_origin(zookie)?;
        // The primary may be another store of this cluster.
        let is_of_this_cluster = zookie.lineage == self.lineage()?;
        if is_of_this_cluster && !history.has_copied(zookie.lineage, zookie.store) {
            return Ok(ZookiePlace::Own);
        }
        // A cluster that was restored from a backup of the primary can be its copy, and then has more than the backup had.
        match (history.inclusion(zookie.lineage, zookie.revision), origin) {
            (Inclusion::Since(revision), _) => Ok(ZookiePlace::Copied(revision)),
            (Inclusion::NotYet(position), _) => Ok(ZookiePlace::Ahead(position)),
            (Inclusion::Never(through), _) if is_of_this_cluster => Err(never_copied(zookie, through)),
            (_, ZookieOrigin::Shared) => Ok(ZookiePlace::Own),
            (Inclusion::Never(through), _) => Err(never_copied(zookie, through)),
            (Inclusion::Unrelated, ZookieOrigin::Lost { through }) => Err(lost(zookie, through)),
            (Inclusion::Unrelated, ZookieOrigin::Foreign) => Ok(ZookiePlace::Foreign),
        }
    }

    /// Waits until `store` has copied the state of `zookie`, or stops following, but not beyond `until`. Returns its history then.
    pub(crate) async fn await_primary(
        &self,
        store: StoreId,
        zookie: Zookie,
        until: Instant,
    ) -> Result<ZookieHistory, Error> {
        let (views, changes) = (self.views()?, self.changes()?);
        loop {
            let applied = views.view(store, Requirement::AtLeastAsFresh(Revision::ZERO), until).await?.revision();
            let history = self.zookie_history(store)?;
            if !matches!(history.inclusion(zookie.lineage, zookie.revision), Inclusion::NotYet(_)) {
                return Ok(history);
            }
            match tokio::time::timeout_at(until.into(), changes.applied_after(applied)).await {
                Ok(waited) => waited?,
                Err(_) => return Ok(history),
            }
        }
    }
}

pub(super) fn refuse_discarded(history: &ZookieHistory, zookie: Zookie) -> Result<(), Error> {
    if history.is_lost(zookie.lineage, zookie.revision) { Err(Zookie::discarded()) } else { Ok(()) }
}

fn never_copied(Zookie { lineage, revision, .. }: Zookie, through: Revision) -> Error {
    let message = format!(
        "the zookie names revision {revision} of the former primary {lineage}, but this store has that cluster's changes only \
         up to {through}. Repeat the change, or read again without the zookie, and use the new one"
    );
    Error::new(ErrorCode::ZookieFromFuture, message)
}

/// The error of a copy that has not got to a zookie in time.
pub(super) fn behind_primary(history: &ZookieHistory, zookie: Zookie, position: Revision) -> Error {
    let message = format!(
        "the zookie names revision {}, and this copy has only got to {position}; try again, or ask {}",
        zookie.revision,
        primary_name(history)
    );
    Error::new(ErrorCode::Unavailable, message).with("primary_position", position.index())
}

/// The primary of a read-only store, for a message.
pub(super) fn primary_name(history: &ZookieHistory) -> String {
    match history.primary() {
        None => "its primary, which is the source of its migration".to_owned(),
        Some((lineage, "")) => format!("its primary, the cluster {lineage}"),
        Some((lineage, addresses)) => format!("its primary, the cluster {lineage} at {addresses}"),
    }
}
