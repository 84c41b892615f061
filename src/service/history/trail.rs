//! Reads the cluster's change log (the *trail*), for comparison with the files that a node has written.

use futures::future::BoxFuture;
use quorate_audit::{TrailEvent, TrailLine};
use quorate_consistency::Requirement;
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode, Lineage, Revision, StoreId, TimestampMs};
use quorate_state_machine::{FeatureLevel, TrailHead};
use quorate_storage::store::StoreError;

use super::HistoryService;
use crate::{Call, TrailReader};

/// The most changes in one answer.
const MAX_CHANGES: usize = 1_000;
/// An answer ends with the change that takes the lists of its lines to this size.
const PAGE_BYTES: usize = 1 << 20;

/// A part of the trail of changes, as the cluster has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrailPage {
    pub lineage: Lineage,
    /// The entry of the newest change.
    pub newest: Revision,
    /// The log's time at that entry.
    pub newest_time: TimestampMs,
    /// The cluster knows all changes after this entry.
    pub known_after: Revision,
    /// The lines, with all parts of each change, and without gaps.
    pub lines: Vec<TrailLine>,
}

impl HistoryService {
    /// The newest change that the cluster has confirmed, and the lines of at most `limit` changes after the entry `after`.
    pub fn read_trail(&self, call: Call, after: Revision, limit: usize) -> BoxFuture<'_, Result<TrailPage, Error>> {
        Box::pin(async move {
            self.backend.require_level(call.deadline, FeatureLevel::TRAIL, "the trail of changes needs").await?;
            self.backend.views()?.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await?;
            let state = self.backend.changes()?.state();
            let lineage = self.backend.lineage()?;
            let read = move |_: &CancelToken| {
                let head = TrailHead::read(&*state)?.unwrap_or_default();
                let known_after = head.since.max(state.oldest());
                let mut reader = TrailReader::new(state, lineage)?;
                reader.seek(after.max(known_after));
                let lines = page(|changes| reader.read(changes), limit.min(MAX_CHANGES))?;
                Ok(TrailPage { lineage, newest: head.newest, newest_time: head.newest_time, known_after, lines })
            };
            let page = self.backend.pool.evaluate(call.deadline, read).await?;
            self.backend.await_stable_state(call.deadline).await?;
            Ok(page)
        })
    }
}

/// The next lines that `read` gives, up to `limit` changes. A restore or recovery never begins a page: its index may be that of
/// the change before it, and the next call asks for what is above that.
fn page(
    mut read: impl FnMut(usize) -> Result<Vec<TrailLine>, StoreError>,
    limit: usize,
) -> Result<Vec<TrailLine>, Error> {
    let mut lines = Vec::new();
    let mut changes = 0;
    let mut bytes = 0;
    loop {
        let next = if limit == 0 { Vec::new() } else { read(limit.saturating_sub(changes).max(1))? };
        if next.is_empty() {
            return Ok(lines);
        }
        for line in next {
            if line.event == TrailEvent::Gap {
                let message = "history was released while the trail was read; ask again";
                return Err(Error::new(ErrorCode::Unavailable, message));
            }
            let is_founding = matches!(line.event, TrailEvent::Restore | TrailEvent::Recover);
            if line.part == 1 && !is_founding && (changes >= limit || bytes >= PAGE_BYTES) {
                return Ok(lines);
            }
            changes += usize::from(line.part == 1);
            bytes += line.relationships.iter().chain(&line.subjects).map(String::len).sum::<usize>();
            lines.push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_does_not_end_before_a_restore() {
        use TrailEvent::{Restore, Write};
        for (limit, expected) in [(0, 0), (1, 1), (2, 3), (3, 3), (4, 4), (5, 4)] {
            let mut events = [Write, Write, Restore, Write].into_iter();
            let line = |event| TrailLine { event, part: 1, parts: 1, ..TrailLine::default() };
            let lines = page(|_| Ok(events.next().map(line).into_iter().collect()), limit).unwrap();
            assert_eq!(lines.len(), expected, "a limit of {limit}");
        }
    }
}
