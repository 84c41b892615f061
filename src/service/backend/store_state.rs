//! Refuses the reads that a store does not serve in its state, such as all queries of a sealed store, and reads of a
//! read-only copy with a zookie of another cluster.

use quorate_consistency::ViewSource;
use quorate_core::model::{Error, ErrorCode, StoreId};
use quorate_state_machine::{MigrationTarget, StoreState, StoreStatus, ZookieHistory};

use crate::{Call, StoreUse};

/// The detail of an error that names the state.
pub(crate) const STORE_STATE: &str = "store_state";

/// Must be called after a view was taken: the state is then at least as fresh as the view.
pub(crate) fn require_state(views: &dyn ViewSource, store: StoreId, store_use: StoreUse) -> Result<(), Error> {
    let state = StoreStatus::read(views.key_values(), store)?.state;
    let is_served = match store_use {
        StoreUse::Decisions => state.decides(),
        StoreUse::Data => state != StoreState::Sealed,
        StoreUse::Administration => true,
    };
    if is_served { Ok(()) } else { Err(not_open(state)) }
}

/// The same for a call. A sealed store serves an audit of its past, which lets nobody in.
pub(super) fn require_state_for(views: &dyn ViewSource, call: Call) -> Result<(), Error> {
    const FOREIGN: &str = "the request has a zookie of another cluster, and this store is a read-only copy, which may lack \
                           the write that the zookie names; send the request to the cluster that issued the zookie";
    const CHANGED: &str = "the store was refilled or promoted while the request waited; try again";
    if let Some((store, version)) = call.zookie_version
        && ZookieHistory::read(views.key_values(), store)?.version() != version
    {
        return Err(Error::new(ErrorCode::Unavailable, CHANGED));
    }
    if call.has_other_cluster && is_read_only_copy(views, call.store)? {
        return Err(Error::new(ErrorCode::ForeignZookie, FOREIGN));
    }
    if call.past.is_declared && StoreStatus::read(views.key_values(), call.store)?.state != StoreState::Receiving {
        return Ok(());
    }
    require_state(views, call.store, call.store_use)
}

/// A copy's zookie would not include the revocations that its primary has acknowledged.
pub(crate) fn refuse_content_change(views: &dyn ViewSource, store: StoreId) -> Result<(), Error> {
    if !is_read_only_copy(views, store)? {
        return Ok(());
    }
    let primary = super::zookie_origins::primary_name(&ZookieHistory::read(views.key_values(), store)?);
    let message =
        format!("this store is a read-only copy, and may lack recent revocations; check content changes at {primary}");
    Err(Error::new(ErrorCode::WrongState, message))
}

/// The target of a move is read-only too, but is not open meanwhile: it decides only once it has every write of its source.
fn is_read_only_copy(views: &dyn ViewSource, store: StoreId) -> Result<bool, Error> {
    let is_read_only = MigrationTarget::read(views.key_values(), store)?.is_some_and(|target| !target.is_promoted);
    Ok(is_read_only && StoreStatus::read(views.key_values(), store)?.state == StoreState::Open)
}

/// Clients retry this error, and a proxy then sends them to the store's new cluster.
pub(super) fn not_open(state: StoreState) -> Error {
    let message = match state {
        StoreState::Sealed => {
            "the store has moved, and this copy is sealed; send the request to the store's new cluster"
        }
        StoreState::Receiving => {
            "this copy of the store is incomplete; send the request to the cluster that it is copied from"
        }
        StoreState::Open | StoreState::Paused => "writes are paused until `quorate store move` ends; try again",
    };
    Error::new(ErrorCode::Unavailable, message).with(STORE_STATE, state.name())
}
