//! Removes *tombstones*: the versions of deleted rows, which are kept until the source can no longer repeat an older state.
//!
//! A connector's call removes a few tombstones itself. Many are left to a task, so that a revocation after a large deletion
//! does not pay for that deletion. If the task fails, or its node stops, the connector's next call starts another.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, RowName, SourceName, StoreId, TimestampMs, limits};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{SourceChange, SourceRows, find_row, find_source, tombstones};
use quorate_storage::store::{KeyValues, StoreError};

use super::{Row, RowState, SourceService, unexpected};
use crate::{Call, JobService, with_author};

/// With at most this many tombstones, a connector's call removes them itself.
const FEW_TOMBSTONES: usize = 100;
/// With more, the task makes no pauses, so that the source does not reach its limit.
const MANY_TOMBSTONES: u64 = limits::DELETED_ROWS / 10;
/// The tombstones that one entry removes. Linearizable reads of all stores wait while an entry is applied.
const PER_ENTRY: usize = 500;
/// After a step, the task pauses this many times as long as the step took.
const PAUSE_FACTOR: u32 = 9;
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What this node knows about the removal of each source's tombstones.
pub(super) type Cleanups = Mutex<HashMap<(StoreId, SourceName), Cleanup>>;

#[derive(Clone, Copy, Default)]
pub(super) struct Cleanup {
    /// The time of the oldest tombstone at the last search. The next search begins there, because RocksDB steps over each
    /// removed key until a compaction.
    oldest: TimestampMs,
    has_task: bool,
}

impl SourceService {
    /// Removes the tombstones that the source no longer needs.
    pub(super) async fn forget_deleted(&self, call: Call, source: &SourceName) -> Result<(), Error> {
        if self.has_cleanup_task(call, source) {
            return Ok(());
        }
        let rows = self.find_removable(call, source).await?;
        if rows.len() <= FEW_TOMBSTONES {
            return self.forget_rows(call, source, rows).await.map(drop);
        }
        if self.with_cleanup(call, source, |it| std::mem::replace(&mut it.has_task, true)) {
            return Ok(());
        }
        let (backend, cleanups, source) = (Arc::clone(&self.backend), Arc::clone(&self.cleanups), source.clone());
        let service = Self { jobs: JobService::new(&backend), backend, cleanups };
        let task = async move {
            service.forget_in_steps(call, &source).await;
            service.with_cleanup(call, &source, |it| it.has_task = false);
        };
        tokio::spawn(self.backend.stopping.clone().run_until_cancelled_owned(Box::pin(with_author(None, task))));
        Ok(())
    }

    pub(super) fn has_cleanup_task(&self, call: Call, source: &SourceName) -> bool {
        self.with_cleanup(call, source, |it| it.has_task)
    }

    fn with_cleanup<T>(&self, call: Call, source: &SourceName, action: impl FnOnce(&mut Cleanup) -> T) -> T {
        action(self.cleanups.lock().entry((call.store, source.clone())).or_default())
    }

    async fn forget_in_steps(&self, call: Call, source: &SourceName) {
        loop {
            let start = monotonic();
            let call = Call { deadline: start + self.backend.limits.request_timeout, ..call };
            let Ok(rows) = self.find_removable(call, source).await else { return };
            let Ok(Some(left)) = self.forget_rows(call, source, rows).await else { return };
            if left <= MANY_TOMBSTONES {
                tokio::time::sleep(((monotonic() - start) * PAUSE_FACTOR).min(LONGEST_PAUSE)).await;
            }
        }
    }

    /// The tombstones for the next entry.
    async fn find_removable(&self, call: Call, source: &SourceName) -> Result<Vec<RowName>, Error> {
        let views = Arc::clone(self.backend.views()?);
        let (name, since) = (source.clone(), self.with_cleanup(call, source, |it| it.oldest));
        let find = move || Ok(removable(views.key_values(), call.store, &name, since)?);
        let (oldest, rows) = self.backend.pool.run(call.deadline, find).await?;
        self.with_cleanup(call, source, |it| it.oldest = oldest);
        Ok(rows)
    }

    /// Removes tombstones in one entry. Returns how many are left, if another entry may remove some of those.
    async fn forget_rows(&self, call: Call, source: &SourceName, rows: Vec<RowName>) -> Result<Option<u64>, Error> {
        if rows.is_empty() {
            return Ok(None);
        }
        let proposed = rows.len() as u64;
        let (outcome, done) = self.change_source(call, source, SourceChange::Forget { rows }).await?;
        let report = outcome.map_err(|refusal| unexpected(source, &refusal))?;
        if report.rows < proposed || report.counts.gone == 0 {
            return Ok(None);
        }
        // A follower must not find the same tombstones again.
        self.backend.views()?.view(call.store, Requirement::AtLeastAsFresh(done.revision), call.deadline).await?;
        Ok(Some(report.counts.gone))
    }
}

/// The time of the oldest tombstone, which is searched from `since` on; and the rows for one entry, if that tombstone may go.
fn removable(
    key_values: &dyn KeyValues,
    store: StoreId,
    source: &SourceName,
    since: TimestampMs,
) -> Result<(TimestampMs, Vec<RowName>), StoreError> {
    let Some(state) = find_source(key_values, store, source)?.filter(|state| state.counts.gone > 0) else {
        return Ok((since, Vec::new()));
    };
    let source_rows = SourceRows { key_values, store, number: state.number };
    // The source has tombstones, so without any from `since` on, the next search must begin earlier.
    let Some(first) = tombstones(source_rows, since, 1)?.pop() else { return Ok(Default::default()) };
    let Some(row @ Row { state: RowState::Gone { since: oldest }, .. }) =
        find_row(key_values, store, state.number, &first)?
    else {
        return Ok((since, Vec::new()));
    };
    // If the source may repeat the oldest deletion, it may repeat later ones too.
    Ok((oldest, if state.is_settled(&row) { tombstones(source_rows, oldest, PER_ENTRY)? } else { Vec::new() }))
}
