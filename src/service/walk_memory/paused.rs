//! Keeps the walk of a long list from one page to the next. Otherwise each page would repeat the walk of all earlier pages.
//!
//! A page takes the walk that is nearest before its cursor. So if the pages go to several nodes in turn, each node walks once.
//!
//! A cursor needs no kept walk: without one, the page repeats the walk. So kept walks use only memory that no running lookup needs.

use std::any::Any;
use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime::sharing::Claim;
use tokio::time::Instant;

use crate::cursor::Cursor;

const MAX_WALKS: usize = 256;
/// An older walk is dropped when the next one is kept.
const MAX_AGE: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct PausedWalk {
    /// The walk has found no result after this.
    cursor: Cursor,
    walk: Box<dyn Any + Send>,
    claim: Claim,
    since: Instant,
}

/// The oldest comes first.
#[derive(Debug, Default)]
pub(super) struct PausedWalks(Mutex<VecDeque<PausedWalk>>);

impl PausedWalks {
    /// Keeps `walk` for the page after `cursor`. All kept walks have at most `max_bytes`.
    pub(super) fn keep(&self, cursor: Cursor, walk: Box<dyn Any + Send>, claim: Claim, max_bytes: usize) {
        let mut walks = self.0.lock();
        walks.push_back(PausedWalk { cursor, walk, claim, since: Instant::now() });
        let mut bytes: usize = walks.iter().map(|walk| walk.claim.amount()).sum();
        let mut dropped = Vec::new();
        while let Some(oldest) = walks.front()
            && (bytes > max_bytes || walks.len() > MAX_WALKS || oldest.since.elapsed() > MAX_AGE)
        {
            bytes -= oldest.claim.amount();
            dropped.push(walks.pop_front());
        }
        // Freeing a walk takes time, which others must not wait for.
        drop(walks);
    }

    pub(super) fn take(&self, cursor: &Cursor) -> Option<Box<dyn Any + Send>> {
        let mut walks = self.0.lock();
        let usable = walks.iter().enumerate().filter(|(_, walk)| walk.cursor.leads_to(cursor));
        let (at, _) = usable.reduce(|best, next| if next.1.cursor.leads_to(&best.1.cursor) { best } else { next })?;
        walks.remove(at).map(|paused| paused.walk)
    }

    /// False if there is none.
    pub(super) fn drop_oldest(&self) -> bool {
        let oldest = self.0.lock().pop_front();
        oldest.is_some()
    }
}
