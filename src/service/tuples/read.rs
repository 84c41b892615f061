//! Reads the tuples that match a filter, each with a cursor, all from one view (read-only snapshot).

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::model::{Error, Tuple, TupleFilter, limits};
use quorate_runtime::sharing::Client;
use quorate_storage::store::ReadView;

use super::pages::{self, Extent, PAGES_AHEAD, Pager};
use super::{TupleService, validation};
use crate::backend::ReadContext;
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::request_digest::PagedRead;
use crate::stream_sender::{StreamReceiver, StreamSender};
use crate::{Call, Consistency};

/// Tuples read from the store at once.
const PAGE_TUPLES: usize = 500;

/// A read of the tuples that match a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadTuples {
    /// The required freshness. Ignored if there is a cursor.
    pub consistency: Consistency,
    pub filter: TupleFilter,
    /// The most tuples to return; 0 for all.
    pub limit: usize,
    /// Continues after the tuple with this cursor, at the same state. All other fields must be unchanged.
    pub cursor: Option<String>,
}

/// A tuple, and the cursor for what follows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TupleWithCursor {
    pub tuple: Tuple,
    /// Opaque.
    pub cursor: String,
}

#[derive(Debug)]
pub struct TupleStream {
    /// The state that all pages are about.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
    /// The tuples. The stream ends after the last page, or after an error. Dropping it ends the read.
    pub pages: StreamReceiver<Vec<TupleWithCursor>>,
}

impl TupleService {
    /// Reads tuples, in the order of the store.
    pub fn read_tuples(&self, call: Call, request: ReadTuples) -> BoxFuture<'_, Result<TupleStream, Error>> {
        Box::pin(async move {
            validation::check_limit(request.limit, limits::READ_LIMIT)?;
            validation::check_filter_shape(&request.filter)?;
            // As in SpiceDB, a cursor is only valid for the same request.
            let ReadTuples { consistency, filter, limit, cursor: _ } = &request;
            let digest =
                Digest::new(call.store, PagedRead::Read { consistency, filter, limit: *limit }).at(call.past.at);
            let cursor = request.cursor.as_deref();
            let scope = scope(&request.filter);
            let (read_context, position) =
                self.backend.resume_stream(call, &request.consistency, cursor, digest, scope).await?;
            let after = position.map(StreamPosition::tuple).transpose()?;
            let named_in = read_context.clone();
            let filter = request.filter.clone();
            self.backend.pool.run(call.deadline, move || named_in.schema()?.schema().check_filter(&filter)).await?;
            let ReadContext { view, zookie, raised, .. } = read_context;

            let (sender, pages) = StreamSender::new(PAGES_AHEAD, self.backend.stream_limits(call, pages::ADVICE));
            let limit = if request.limit == 0 { usize::MAX } else { request.limit };
            let shape = move |tuples: Vec<Tuple>| {
                let with_cursor = |tuple: Tuple| {
                    let cursor = Cursor::after(zookie, digest, StreamPosition::Tuple(tuple.key.clone())).encode();
                    TupleWithCursor { tuple, cursor }
                };
                tuples.into_iter().map(with_cursor).collect()
            };
            let pager = self.pager(call, view, request.filter)?;
            tokio::spawn(Client::current().serve(pager.run(
                sender,
                Extent { after, page_tuples: PAGE_TUPLES, limit },
                shape,
            )));
            Ok(TupleStream { zookie, raised, pages })
        })
    }

    pub(super) fn pager(&self, call: Call, view: Arc<dyn ReadView>, filter: TupleFilter) -> Result<Pager, Error> {
        Ok(Pager {
            pool: self.backend.pool.clone(),
            page_timeout: self.backend.limits.request_timeout,
            view,
            filter: Arc::new(filter),
            views: Arc::clone(self.backend.views()?),
            at: call.past.at,
        })
    }
}

/// The types of the objects that a filter can match.
pub(crate) fn scope(filter: &TupleFilter) -> AnswerTypes<'_> {
    filter.resource_type.as_ref().map_or(AnswerTypes::Everything, AnswerTypes::Type)
}
