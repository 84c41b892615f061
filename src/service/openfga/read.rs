//! Serves OpenFGA's `Read`: the stored relationships that match a filter, whether a model accepts them or not.

use std::ops::ControlFlow;

use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, Requirement};
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode, StoreId, TimestampMs, Tuple, TupleFilter, TupleKey};
use quorate_storage::store::TupleRow;

use super::{OpenfgaError, OpenfgaService, Page};
use crate::backend::{ReadContext, ReadPath};
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::request_digest::PagedRead;
use crate::{Call, Consistency};

/// Rows that are read between two checks whether anyone still waits.
const ROWS_AT_ONCE: usize = 50_000;

/// A read of the relationships that match a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// The required freshness; ignored if there is a cursor.
    pub consistency: Consistency,
    pub filter: TupleFilter,
    /// The position to continue at; empty to begin.
    pub cursor: String,
    /// The most relationships to return.
    pub limit: usize,
}

impl OpenfgaService {
    /// Relationships with the times at which they were written, in the order of the store. All pages read the state of
    /// the first, or the latest state once that one has expired from history.
    pub fn read(&self, call: Call, read: Read) -> BoxFuture<'_, Result<Page<(Tuple, TimestampMs)>, OpenfgaError>> {
        Box::pin(async move {
            let Read { consistency, filter, cursor, limit } = read;
            let digest = Digest::new(call.store, PagedRead::Export { filter: Some(&filter) });
            let (read_context, after) = match cursor.as_str() {
                "" => {
                    let scope = filter.resource_type.as_ref().map_or(AnswerTypes::Everything, AnswerTypes::Type);
                    (self.backend.context_with_floors(call, &consistency, scope, ReadPath::Local).await?, None)
                }
                token => {
                    let cursor = Cursor::decode(token)?;
                    cursor.belongs(self.backend.lineage()?, digest)?;
                    let read_context =
                        self.backend.read_context(call, Requirement::AtExactSnapshot(cursor.revision)).await;
                    let read_context = match read_context {
                        Err(error) if error.code == ErrorCode::RevisionExpired => {
                            self.backend.read_context(call, Requirement::FullyConsistent).await?
                        }
                        read_context => read_context?,
                    };
                    (read_context, Some(cursor.after.tuple()?))
                }
            };
            let zookie = read_context.zookie;
            let created_at = self.created_at(call.store)?;
            let look = move |cancel_token: &CancelToken| {
                let (rows, more) = rows(&read_context, &filter, after, limit, cancel_token)?;
                let last = rows.last().map(|row| row.tuple.key.clone()).filter(|_| more);
                let dated = |row: TupleRow| Ok::<_, Error>((write_time(&read_context, &row, created_at)?, row.tuple));
                let items = rows.into_iter().map(|row| dated(row).map(|(time, tuple)| (tuple, time)));
                Ok((items.collect::<Result<_, _>>()?, last))
            };
            let (items, last) = self.backend.pool.evaluate(call.deadline, look).await?;
            let next = last.map(|last| Cursor::after(zookie, digest, StreamPosition::Tuple(last)).encode());
            Ok(Page { items, cursor: next.unwrap_or_default() })
        })
    }

    pub(super) fn created_at(&self, store: StoreId) -> Result<TimestampMs, Error> {
        let found = self.backend.views()?.directory().store(store)?;
        Ok(found.map(|store| store.ulid.time()).unwrap_or_default())
    }
}

/// When a relationship was written. Times that were forgotten before the cluster began to keep them are lost: they show
/// as the time at which the store was created.
pub(super) fn write_time(
    read_context: &ReadContext,
    row: &TupleRow,
    created_at: TimestampMs,
) -> Result<TimestampMs, Error> {
    Ok(read_context.view.metadata().write_time(&row.tuple.key, row.written_at)?.unwrap_or(created_at))
}

/// At most `limit` rows after `after` that match and have not expired, and whether there are more.
pub(crate) fn rows(
    read_context: &ReadContext,
    filter: &TupleFilter,
    mut after: Option<TupleKey>,
    limit: usize,
    cancel_token: &CancelToken,
) -> Result<(Vec<TupleRow>, bool), Error> {
    let mut rows: Vec<TupleRow> = Vec::new();
    loop {
        let passed = read_context.view.tuples().scan_some(filter, after.as_ref(), ROWS_AT_ONCE, &mut |row| {
            if !row.tuple.qualifiers.expired(read_context.now) {
                rows.push(row);
            }
            if rows.len() > limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if rows.len() > limit || passed.is_none() {
            let more = rows.len() > limit;
            rows.truncate(limit);
            return Ok((rows, more));
        }
        if !cancel_token.waits() {
            return Err(Error::new(
                ErrorCode::DeadlineExceeded,
                "the deadline passed during the read; narrow the filter",
            ));
        }
        after = passed;
    }
}
