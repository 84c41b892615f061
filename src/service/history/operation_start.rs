//! Finds the state before an operation's first write. An undo that began later would report success, and leave the earlier writes.
//!
//! No record says where an operation begins, and a client may use its id again. So the search fails if a write of the operation
//! may have left the history, or shortly precedes the beginning that the client names.

use std::time::Instant;

use quorate_consistency::ChangeSource;
use quorate_core::model::{Author, Error, ErrorCode, Revision, StoreId, TimestampMs};
use quorate_runtime::clock::monotonic;
use quorate_storage::store::KeyValues;

use super::later_writes::{LaterWrites, UndoRange, previous};
use crate::backend::ReadContext;

/// The longest pause between two writes that are certainly of one run of an operation.
const LONGEST_PAUSE_MS: u64 = 5 * 60 * 1000;
/// The transactions that are read at once.
const AT_ONCE: usize = 1_000;

pub(super) struct OperationSearch<'a> {
    pub(super) operation: u64,
    /// The state that the client takes for one before the operation.
    pub(super) named_since: Option<Revision>,
    pub(super) through: Revision,
    pub(super) latest: &'a ReadContext,
    pub(super) changes: &'a dyn ChangeSource,
    pub(super) key_values: &'a dyn KeyValues,
    pub(super) deadline: Instant,
}

impl OperationSearch<'_> {
    /// The state after which all writes of the operation are undone.
    pub(super) fn since(&self) -> Result<Revision, Error> {
        match self.named_since {
            // The writes of migrations are no one operation.
            Some(since) if self.operation == Author::MOVE => Ok(since),
            Some(since) => self.verify(since).map(|()| since),
            None => self.find(),
        }
    }

    fn verify(&self, since: Revision) -> Result<(), Error> {
        // If no write follows, there is no later run that `since` could mean, so every earlier write counts.
        let time = self.first_write(self.latest.store, since)?.map_or(0, |(_, TimestampMs(time))| time);
        let Some(at) = self.earlier_write(since, TimestampMs(time.saturating_sub(LONGEST_PAUSE_MS)))? else {
            return Ok(());
        };
        let message = format!(
            "nothing was written: the operation has a write at index {at}, which `since` leaves out; omit `since`, and the \
             undo finds the beginning"
        );
        Err(Error::new(ErrorCode::InvalidArgument, message))
    }

    fn find(&self) -> Result<Revision, Error> {
        const UNKNOWN: &str = "nothing was written: history has no write of this operation in this store; check the id and the \
                               store, or read the relationships from a backup";
        const EXPIRED: &str = "nothing was written: history may no longer have the beginning of this operation; name a zookie \
                               from before it as `since`, or read the relationships from a backup";
        let (store, oldest) = (self.latest.store, self.changes.state().oldest());
        let Some((first, TimestampMs(time))) = self.first_write(store, oldest)? else {
            return Err(Error::new(ErrorCode::InvalidArgument, UNKNOWN));
        };
        if oldest > Revision::ZERO {
            let TimestampMs(expired_until) = self.changes.expired_until(store)?;
            let follows_expired = time < expired_until.saturating_add(LONGEST_PAUSE_MS);
            if follows_expired || self.earlier_write(oldest, TimestampMs(0))?.is_some() {
                return Err(Error::new(ErrorCode::RevisionExpired, EXPIRED));
            }
        }
        Ok(previous(first))
    }

    /// The first write of the operation after `after`, and its time.
    fn first_write(&self, store: StoreId, mut after: Revision) -> Result<Option<(Revision, TimestampMs)>, Error> {
        const LATE: &str = "nothing was written: the deadline passed during the search for the operation's first write; name a \
                            zookie from just before it as `since`";
        while after < self.through {
            if monotonic() >= self.deadline {
                return Err(Error::new(ErrorCode::DeadlineExceeded, LATE));
            }
            let page = self.changes.changes(store, after, AT_ONCE)?;
            for (at, change) in page.records.iter().filter(|(at, _)| *at <= self.through) {
                if change.author.as_ref().is_some_and(|author| author.operation == self.operation) {
                    return Ok(Some((*at, change.time.unwrap_or_default())));
                }
            }
            after = page.through.max(Revision::new(after.index() + 1));
        }
        Ok(None)
    }

    fn earlier_write(&self, since: Revision, not_before: TimestampMs) -> Result<Option<Revision>, Error> {
        let range = UndoRange { since, through: self.through, operation: Some(self.operation) };
        let later = LaterWrites::read(range, self.latest.store, self.latest.view.metadata(), self.key_values, None)?;
        Ok(later.omitted_write(not_before)?)
    }
}
