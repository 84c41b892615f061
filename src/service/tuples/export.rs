//! Exports all tuples, or those that match a filter, in large pages from one view (read-only snapshot). A cursor
//! continues at the same snapshot, on any node.

use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::model::{Error, Tuple, TupleFilter, limits};
use quorate_runtime::sharing::Client;

use super::pages::{Extent, PAGES_AHEAD};
use super::read::scope;
use super::{TupleService, pages, validation};
use crate::backend::ReadContext;
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::overload::Work;
use crate::request_digest::PagedRead;
use crate::stream_sender::{StreamReceiver, StreamSender};
use crate::{Call, Consistency};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportTuples {
    /// The required freshness. Ignored if there is a cursor.
    pub consistency: Consistency,
    /// The filter; `None` for all tuples.
    pub filter: Option<TupleFilter>,
    /// The most tuples in one page; 0 for the maximum.
    pub page_tuples: usize,
    /// Continues after the page with this cursor, at the same state. The filter must be the same.
    pub cursor: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportPage {
    /// The tuples; never empty.
    pub tuples: Vec<Tuple>,
    /// The cursor for what follows the last of them. Opaque.
    pub cursor: String,
}

#[derive(Debug)]
pub struct ExportStream {
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
    /// The pages. The stream ends after the last one, or after an error. Dropping it ends the export.
    pub pages: StreamReceiver<ExportPage>,
}

impl TupleService {
    pub fn export_tuples(&self, call: Call, request: ExportTuples) -> BoxFuture<'_, Result<ExportStream, Error>> {
        Box::pin(async move {
            validation::check_limit(request.page_tuples, limits::EXPORT_PAGE)?;
            if let Some(filter) = &request.filter {
                validation::check_filter_shape(filter)?;
            }
            let digest =
                Digest::new(call.store, PagedRead::Export { filter: request.filter.as_ref() }).at(call.past.at);
            let cursor = request.cursor.as_deref();
            let scope = request.filter.as_ref().map_or(AnswerTypes::Everything, scope);
            let (read_context, position) =
                self.backend.resume_stream(call, &request.consistency, cursor, digest, scope).await?;
            if let Some(filter) = request.filter.clone().filter(|filter| filter.subject.is_some()) {
                let named_in = read_context.clone();
                let check = move || named_in.schema()?.schema().check_filter_value(&filter);
                self.backend.pool.run(call.deadline, check).await?;
            }
            let ReadContext { view, zookie, raised, .. } = read_context;
            let after = position.map(StreamPosition::tuple).transpose()?;
            let page_tuples = if request.page_tuples == 0 { limits::EXPORT_PAGE } else { request.page_tuples };
            let shape = move |tuples: Vec<Tuple>| {
                let last = tuples.last().expect("a page has tuples");
                let cursor = Cursor::after(zookie, digest, StreamPosition::Tuple(last.key.clone())).encode();
                ExportPage { tuples, cursor }
            };
            let (mut sender, pages) = StreamSender::new(PAGES_AHEAD, self.backend.stream_limits(call, pages::ADVICE));
            // Even the first page is long, so that a burst of exports would get new calls refused.
            sender.first_queue = Work::Stream;
            let pager = self.pager(call, view, request.filter.unwrap_or_default())?;
            tokio::spawn(Client::current().serve(pager.run(
                sender,
                Extent { after, page_tuples, limit: usize::MAX },
                shape,
            )));
            Ok(ExportStream { zookie, raised, pages })
        })
    }
}
