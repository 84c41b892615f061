//! A task on the leader that counts the relationships of stores that existed before the cluster began to track store
//! sizes. The task scans each such store while writes continue, and proposes the count to the log.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::{StoreId, TupleFilter};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_state_machine::{AlterStore, FeatureLevel, StoreAlteration, StoreSize, stored_revision};
use quorate_storage::store::{StateStore, StoreError};
use tokio_util::sync::CancellationToken;

use crate::leader::LeaderWatch;
use crate::propose::HOUSEKEEPING_TIMEOUT;
use crate::state_machine::AppliedTables;
use crate::{Propose as _, Proposer, blocking};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);

/// The task. It ends when all stores are counted.
pub(crate) struct CountingTask {
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) tables: AppliedTables,
    pub(crate) leader: LeaderWatch,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) stopping: CancellationToken,
}

impl CountingTask {
    pub(crate) async fn run(mut self) {
        if self.tables.settings.wait_for(|settings| settings.level >= FeatureLevel::STORE_SIZES).await.is_err() {
            return;
        }
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            if !self.leader.leads() {
                continue;
            }
            match self.count_all().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    log_warn!(%error, "the relationships of a store cannot be counted");
                    tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Returns whether all stores are counted.
    async fn count_all(&self) -> std::io::Result<bool> {
        let state = Arc::clone(&self.store);
        let uncounted = blocking::run_blocking(move || uncounted(&*state).map_err(std::io::Error::other)).await?;
        for &store in &uncounted {
            let (state, stopping) = (Arc::clone(&self.store), self.stopping.clone());
            let counting = move || earlier(&*state, store, &stopping).map_err(std::io::Error::other);
            let Some(earlier) = blocking::run_blocking(counting).await? else { break };
            let count = AlterStore { store, change: StoreAlteration::Count { earlier } };
            if self.proposer.propose(count.into(), monotonic() + HOUSEKEEPING_TIMEOUT).await.is_err() {
                break;
            }
        }
        Ok(uncounted.is_empty())
    }
}

fn uncounted(state: &dyn StateStore) -> Result<Vec<StoreId>, StoreError> {
    let mut found = Vec::new();
    for store in state.list_stores(None, usize::MAX)?.into_iter().map(|store| store.id).chain([StoreId::DEFAULT]) {
        found.extend((!StoreSize::read(state, store)?.is_complete).then_some(store));
    }
    Ok(found)
}

/// The relationships that `store` had when the counting began; `None` if this must be tried again.
fn earlier(state: &dyn StateStore, store: StoreId, stopping: &CancellationToken) -> Result<Option<i64>, StoreError> {
    // The record has no history, so it must be read between two batches.
    let at = stored_revision(state)?;
    let size = StoreSize::read(state, store)?;
    if stored_revision(state)? != at || state.applied() < at {
        return Ok(None);
    }
    let mut count = 0_i64;
    state.view(store, at)?.tuples().scan(&TupleFilter::default(), None, &mut |_| {
        count += 1;
        if count % 4_096 == 0 && stopping.is_cancelled() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((!stopping.is_cancelled()).then_some(count - size.counted))
}
