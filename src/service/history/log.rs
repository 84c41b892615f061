//! Lists the relationships that match a filter, each with the write that created it.

use futures::future::BoxFuture;
use quorate_consistency::{RaisedFloor, Zookie};
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, Language, TimestampMs, Tuple, TupleFilter, WriteRecord};
use quorate_storage::store::TupleRow;

use super::HistoryService;
use crate::backend::ReadContext;
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::openfga::rows;
use crate::request_digest::PagedRead;
use crate::tuples::{scope, validation};
use crate::{Call, Consistency};

/// Relationships in one answer. With the largest contexts and reasons, they still fit into a message.
const PAGE_TUPLES: usize = if cfg!(test) { 2 } else { 250 };

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadLog {
    /// The required freshness. Ignored if there is a cursor.
    pub consistency: Consistency,
    pub filter: TupleFilter,
    /// Continues after the answer with this cursor, at the same state.
    pub cursor: Option<String>,
}

/// A relationship, and the write that last changed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedTuple {
    pub tuple: Tuple,
    pub written: Zookie,
    /// The time of the write, if it is known.
    pub time: Option<TimestampMs>,
    /// The record of the write, if it has one.
    pub record: Option<WriteRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TupleLog {
    /// The relationships, in the order of the store.
    pub tuples: Vec<LoggedTuple>,
    /// The cursor for the next part; `None` at the end.
    pub cursor: Option<String>,
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

/// Adds its write to a stored tuple.
pub(super) fn logged(call: Call, read_context: &ReadContext, row: TupleRow) -> Result<LoggedTuple, Error> {
    let TupleRow { tuple, written_at } = row;
    let metadata = read_context.view.metadata();
    let record = metadata.write_record(written_at)?;
    let time = match (&record, call.language) {
        (Some(record), _) => Some(record.time),
        (None, Language::Openfga) => metadata.write_time(&tuple.key, written_at)?,
        (None, Language::Spicedb) => None,
    };
    Ok(LoggedTuple { tuple, written: Zookie { revision: written_at, ..read_context.zookie }, time, record })
}

impl HistoryService {
    /// Reads a part of the log.
    pub fn read_log(&self, call: Call, request: ReadLog) -> BoxFuture<'_, Result<TupleLog, Error>> {
        Box::pin(async move {
            let ReadLog { consistency, filter, cursor } = request;
            validation::check_filter_shape(&filter)?;
            let digest = Digest::new(call.store, PagedRead::Export { filter: Some(&filter) }).at(call.past.at);
            let (read_context, position) =
                self.backend.resume_stream(call, &consistency, cursor.as_deref(), digest, scope(&filter)).await?;
            let after = position.map(StreamPosition::tuple).transpose()?;
            let read = move |cancel_token: &CancelToken| {
                read_context.schema()?.schema().check_filter(&filter)?;
                let (found, more) = rows(&read_context, &filter, after, PAGE_TUPLES, cancel_token)?;
                let zookie = read_context.zookie;
                let last = found.last().filter(|_| more).map(|row| StreamPosition::Tuple(row.tuple.key.clone()));
                let tuples = found.into_iter().map(|row| logged(call, &read_context, row)).collect::<Result<_, _>>()?;
                let cursor = last.map(|last| Cursor::after(zookie, digest, last).encode());
                Ok(TupleLog { tuples, cursor, zookie, raised: read_context.raised.clone() })
            };
            self.backend.pool.evaluate(call.deadline, read).await
        })
    }
}
