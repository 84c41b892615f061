//! Ends the streams of changes at a node that is staler than the maximum staleness: their silence would say that nothing has
//! changed.

use std::time::Duration;

use quorate_consistency::{Requirement, ViewSource};
use quorate_core::model::{Error, ErrorCode, StoreId};
use quorate_runtime::clock::monotonic;

/// How long a node that seems too stale has to confirm its state, as after a pause of its process.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortest interval between two looks at the age of the node's state.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the error of a stream of `store` once this node is too stale.
pub(crate) async fn until_stale(views: &dyn ViewSource, store: StoreId) -> Error {
    let ceiling = views.ceiling();
    let time_left = || ceiling.checked_sub(views.age()?);
    loop {
        tokio::time::sleep(time_left().unwrap_or_default().max(MIN_INTERVAL)).await;
        if time_left().is_some() {
            continue;
        }
        if let Err(cause) = views.view(store, Requirement::MinimizeLatency, monotonic() + CONFIRM_TIMEOUT).await {
            let message = format!(
                "this node may have missed changes for over {ceiling:?} ({}); continue at another one, after the last token",
                cause.message
            );
            return Error::new(ErrorCode::Unavailable, message);
        }
    }
}
