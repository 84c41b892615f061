//! Streams the tuples of one view (read-only snapshot) in pages, for reads and exports. However slow the client is,
//! never more than a few pages are in memory, and no page has expired tuples.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use quorate_consistency::ViewSource;
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, TimestampMs, Tuple, TupleFilter, TupleKey};
use quorate_storage::store::ReadView;

use crate::answer_bytes::StreamItem;
use crate::overload::EvaluationPool;
use crate::stream_sender::{FREE_BYTES, StreamError, StreamSender};

/// Pages that wait for the reader.
pub(super) const PAGES_AHEAD: usize = 2;
/// Advice for a reader whose stream ended too early.
pub(super) const ADVICE: &str = "continue after the last cursor";
/// A page ends once its names and contexts exceed this, so that it fits into a message that clients accept.
const PAGE_BYTES: usize = 2 << 20;
/// The tuples and the bytes of a page while the memory for unread answers is short. Each tuple may get a cursor, too.
const SMALL_PAGE: (usize, usize) = (100, FREE_BYTES / 4);
/// A page ends after this many rows, even without a tuple: so a filter that matches little holds no thread for long,
/// and a reader that has gone is noticed.
const PAGE_ROWS: usize = if cfg!(test) { 700 } else { 50_000 };

#[derive(Debug, Clone)]
pub(super) struct Extent {
    /// Strictly after this one.
    pub(super) after: Option<TupleKey>,
    pub(super) page_tuples: usize,
    /// Most tuples in all.
    pub(super) limit: usize,
}

pub(super) struct Pager {
    pub(super) pool: EvaluationPool,
    pub(super) page_timeout: Duration,
    pub(super) view: Arc<dyn ReadView>,
    pub(super) filter: Arc<TupleFilter>,
    /// Provides the time. What has expired when a page is made is not in it.
    pub(super) views: Arc<dyn ViewSource>,
    /// The time that counts instead, if the read is about one.
    pub(super) at: Option<TimestampMs>,
}

/// Some tuples, and the position to continue after; `None` at the end.
struct Page {
    tuples: Vec<Tuple>,
    next: Option<TupleKey>,
}

impl Pager {
    /// Reads page by page, and sends what `shape` makes of each.
    pub(super) async fn run<T: StreamItem>(
        self,
        pages: StreamSender<T>,
        extent: Extent,
        shape: impl Fn(Vec<Tuple>) -> T,
    ) {
        let ended = self.read(&pages, extent, shape).await;
        pages.end(ended);
    }

    async fn read<T: StreamItem>(
        &self,
        pages: &StreamSender<T>,
        mut extent: Extent,
        shape: impl Fn(Vec<Tuple>) -> T,
    ) -> Result<(), StreamError> {
        while extent.limit > 0 {
            let permit = pages.reserve().await?;
            let (max_tuples, max_bytes) = if permit.is_memory_short { SMALL_PAGE } else { (usize::MAX, PAGE_BYTES) };
            let wanted = extent.limit.min(extent.page_tuples).min(max_tuples);
            let read = self.page_reader(extent.after.take(), wanted, max_bytes);
            let page = pages.step(&self.pool, self.page_timeout, read).await?;
            extent.limit -= page.tuples.len();
            if !page.tuples.is_empty() {
                permit.send(shape(page.tuples));
            }
            extent.after = page.next;
            if extent.after.is_none() {
                return Ok(());
            }
        }
        Ok(())
    }

    fn page_reader(
        &self,
        after: Option<TupleKey>,
        wanted: usize,
        max_bytes: usize,
    ) -> impl FnOnce(&CancelToken) -> Result<Page, Error> + Send + use<> {
        let view = Arc::clone(&self.view);
        let filter = Arc::clone(&self.filter);
        let views = Arc::clone(&self.views);
        let at = self.at;
        move |_: &CancelToken| {
            let now = at.unwrap_or_else(|| views.now());
            let mut tuples = Vec::<Tuple>::new();
            let mut bytes = 0;
            let passed = view.tuples().scan_some(&filter, after.as_ref(), PAGE_ROWS, &mut |row| {
                if row.tuple.qualifiers.expired(now) {
                    return ControlFlow::Continue(());
                }
                bytes += row.tuple.text_bytes();
                tuples.push(row.tuple);
                let full = tuples.len() >= wanted || bytes > max_bytes;
                if full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            let full = tuples.len() >= wanted || bytes > max_bytes;
            let next = if full { tuples.last().map(|last| last.key.clone()) } else { passed };
            Ok(Page { tuples, next })
        }
    }
}
