//! Refuses to export a store that is still being restored, or moved or copied here: it may have grants without their bans.

use quorate_core::model::{StoreRecord, StoreUlid};
use quorate_wire::quorate::v1::{GetStoreRequest, StoreState};

use crate::connection::Connection;
use crate::failure::Failure;

/// Passes if the server cannot be asked: other products have no such stores, and the export itself reports any other fault.
pub async fn require_complete(store: &Connection) -> Result<(), Failure> {
    let found = store.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await;
    let Some(store) = found.ok().and_then(|found| found.store) else { return Ok(()) };
    let is_restored =
        StoreUlid::parse(&store.id).is_some_and(|id| StoreRecord::name_while_incomplete(id).as_str() == store.name);
    if !is_restored && store.state() != StoreState::Receiving {
        return Ok(());
    }
    let message =
        format!("the store {} is incomplete, since it is still being restored, moved or copied here", store.name);
    Err(Failure::new(message)
        .because("WRONG_STATE")
        .hint("nothing was exported; finish that first, or export the original"))
}
