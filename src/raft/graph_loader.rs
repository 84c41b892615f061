//! The background task that loads a store's relationships from RocksDB into the in-memory graph (an index that spares
//! checks the disk). The task has lower priority than everything else that the node does.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::StoreId;
use quorate_runtime::{log_error, log_warn};
use quorate_storage::graph::Graphs;
use quorate_storage::store::StateStore;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::blocking;

/// Pause before another attempt after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The graphs of `store`, of at most `bytes`, and the notification that a graph must be filled.
pub(crate) fn graphs_of(store: &dyn StateStore, bytes: usize) -> (Arc<Graphs>, Arc<Notify>) {
    let wanted = Arc::new(Notify::new());
    let wanted_by_task = Arc::clone(&wanted);
    (Graphs::follow(store, bytes, Box::new(move || wanted_by_task.notify_one())), wanted)
}

/// Fills all requested graphs, that of the default store first, since it is used most. Runs until `stopping` is
/// cancelled.
pub(crate) async fn fill_graphs(
    graphs: Arc<Graphs>,
    store: Arc<dyn StateStore>,
    wanted: Arc<Notify>,
    stopping: CancellationToken,
) {
    graphs.fill_soon(StoreId::DEFAULT);
    loop {
        wanted.notified().await;
        loop {
            let graphs = Arc::clone(&graphs);
            let store = Arc::clone(&store);
            let ends = stopping.clone();
            match blocking::run_low_priority(move || graphs.fill_next(&*store, &|| !ends.is_cancelled())).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => break,
                Ok(Err(error)) => {
                    log_warn!(%error, "the graph in memory is not filled yet; checks read the database");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => {
                    log_error!(%error, "the graph in memory is not filled; checks read the database");
                    return;
                }
            }
        }
    }
}
