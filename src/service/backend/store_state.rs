//! Refuses the reads that a store does not serve in its state, such as all queries of a sealed store.

use quorate_consistency::ViewSource;
use quorate_core::model::{Error, ErrorCode, StoreId};
use quorate_state_machine::{StoreState, StoreStatus};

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
    if call.past.is_declared && StoreStatus::read(views.key_values(), call.store)?.state != StoreState::Receiving {
        return Ok(());
    }
    require_state(views, call.store, call.store_use)
}

/// Clients retry this error, and a proxy then sends them to the store's new cluster.
pub(super) fn not_open(state: StoreState) -> Error {
    let message = match state {
        StoreState::Sealed => {
            "the store has moved, and this copy is sealed; send the request to the store's new cluster"
        }
        StoreState::Receiving => {
            "this copy of the store is incomplete; send the request to the cluster that it moves from"
        }
        StoreState::Open | StoreState::Paused => "writes are paused until `quorate store move` ends; try again",
    };
    Error::new(ErrorCode::Unavailable, message).with(STORE_STATE, state.name())
}
