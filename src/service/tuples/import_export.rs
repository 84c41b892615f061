//! Imports: a stream of new tuples, however long, with CREATE semantics.
//!
//! What fits into one entry of the log is all or nothing. A longer stream becomes several entries, each all or nothing,
//! in the order of the stream: if one is refused, those before it stay, and the error has the number of their tuples. A
//! single entry would block all other writes, and memory, for as long as the client sends.

use std::time::Duration;

use foldhash::HashSet;
use futures::{Stream, StreamExt as _};
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::model::{Effect, Error, ErrorCode, Tuple, TupleFilter, TupleKey, TupleUpdate, UpdateKind, limits};
use quorate_runtime::clock::monotonic;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::pages::{Extent, PAGES_AHEAD};
use super::read::scope;
use super::write::WriteTuples;
use super::{pages, validation};
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::read_context::ReadContext;
use crate::request_digest::PagedRead;
use crate::stream_sender::StreamSender;
use crate::{Call, Consistency, Services};

/// An import ends if its client sends nothing for this long.
const STALLED_SENDER: Duration = Duration::from_secs(60);

/// Tuples that wait to become one entry.
#[derive(Default)]
struct Portion {
    updates: Vec<TupleUpdate>,
    keys: HashSet<TupleKey>,
    bytes: usize,
}

impl Portion {
    /// Adds a tuple. One that the portion already has counts as existing, as it would with an entry in between.
    fn add(&mut self, tuple: Tuple) -> Result<(), Error> {
        if !self.keys.insert(tuple.key.clone()) {
            return Err(validation::already_exists(&tuple.key));
        }
        self.bytes += tuple.text_bytes();
        self.updates.push(TupleUpdate { kind: UpdateKind::Create, tuple });
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.updates.len() >= limits::IMPORT_ENTRY_TUPLES || self.bytes >= limits::IMPORT_ENTRY_BYTES
    }
}

impl Services {
    /// Creates the tuples of `batches`, and returns how many there were.
    ///
    /// The deadline of `call` is for the whole import; one entry has at most the time of one request.
    pub async fn import_tuples(
        &self,
        call: Call,
        batches: impl Stream<Item = Result<Vec<Tuple>, Error>> + Send,
    ) -> Result<u64, Error> {
        const BUSY: &str = "nothing was imported: this node has too many imports in progress; try again later";
        let _permit = self
            .imports
            .try_acquire()
            .map_err(|_| Error::new(ErrorCode::ResourceExhausted, BUSY).with_effect(Effect::None))?;
        let mut loaded = 0;
        self.import_all(call, batches, &mut loaded).await.map_err(|error| partly(error, loaded))?;
        Ok(loaded)
    }

    async fn import_all(
        &self,
        call: Call,
        batches: impl Stream<Item = Result<Vec<Tuple>, Error>> + Send,
        loaded: &mut u64,
    ) -> Result<(), Error> {
        const STALLED: &str = "no relationships arrived for too long; send them faster, or end the stream";
        const LATE: &str = "the deadline passed before the stream of relationships ended; send the rest with a longer \
                            deadline";
        let mut batches = std::pin::pin!(batches);
        let mut portion = Portion::default();
        loop {
            let patience = STALLED_SENDER.min(call.deadline.saturating_duration_since(monotonic()));
            let batch = timeout(patience, batches.next());
            let late = |_| {
                let message = if patience < STALLED_SENDER { LATE } else { STALLED };
                Error::new(ErrorCode::DeadlineExceeded, message)
            };
            let Some(batch) = batch.await.map_err(late)? else { break };
            for tuple in batch? {
                portion.add(tuple)?;
                if portion.is_full() {
                    self.create(call, std::mem::take(&mut portion), loaded).await?;
                }
            }
        }
        self.create(call, portion, loaded).await
    }

    async fn create(&self, call: Call, portion: Portion, loaded: &mut u64) -> Result<(), Error> {
        let count = portion.updates.len() as u64;
        if count == 0 {
            return Ok(());
        }
        let deadline = call.deadline.min(monotonic() + self.limits.request_timeout);
        let request = WriteTuples { updates: portion.updates, ..WriteTuples::default() };
        self.propose_write(Call { deadline, ..call }, request).await?;
        *loaded += count;
        Ok(())
    }
}

/// The error of an import that has stored `loaded` tuples.
fn partly(mut error: Error, loaded: u64) -> Error {
    let existing = error.details.iter().find(|(name, _)| *name == "relationship").map(|(_, key)| key.clone());
    if let (ErrorCode::AlreadyExists, Some(key)) = (error.code, existing) {
        // The advice for a write does not help: an import has no TOUCH.
        error.message = format!(
            "nothing was written: `{key}` already exists, or comes twice; an import only creates, so leave it out"
        );
    }
    let go_on = match error.code {
        ErrorCode::OutcomeUnknown => "the next ones may have been imported too, so read before you continue",
        _ => "continue after them",
    };
    if loaded > 0 {
        // What is said of the refused entry is not true of the whole import.
        let claims = ["nothing was written: ", "nothing was changed: "];
        let why = claims.iter().find_map(|claim| error.message.strip_prefix(claim)).unwrap_or(&error.message);
        error.message = format!("{why}; the first {loaded} relationships of the stream were imported: {go_on}");
        error = error.with_effect(Effect::Partial);
    }
    error.with("relationships_loaded", loaded)
}

// Exports: all tuples, or those that match a filter, in large pages from one view. A cursor continues at the same
// state, on any node.

/// An export.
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

/// One page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportPage {
    /// The tuples; never empty.
    pub tuples: Vec<Tuple>,
    /// The cursor for what follows the last of them. Opaque.
    pub cursor: String,
}

/// The answer to an export.
#[derive(Debug)]
pub struct ExportStream {
    /// The state that is exported.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
    /// The pages. The stream ends after the last one, or after an error. Dropping it ends the export.
    pub pages: mpsc::Receiver<Result<ExportPage, Error>>,
}

impl Services {
    /// Exports tuples.
    pub async fn export_tuples(&self, call: Call, request: ExportTuples) -> Result<ExportStream, Error> {
        validation::check_limit(request.page_tuples, limits::EXPORT_PAGE)?;
        if let Some(filter) = &request.filter {
            validation::check_filter_shape(filter)?;
        }
        let digest = Digest::of(call.store, PagedRead::Export { filter: request.filter.as_ref() }).at(call.past.at);
        let cursor = request.cursor.as_deref();
        let scope = request.filter.as_ref().map_or(AnswerTypes::Everything, scope);
        let (read_context, place) = self.resume_stream(call, &request.consistency, cursor, digest, scope).await?;
        let ReadContext { view, zookie, raised, .. } = read_context;
        let after = place.map(StreamPosition::tuple).transpose()?;
        let page_tuples = if request.page_tuples == 0 { limits::EXPORT_PAGE } else { request.page_tuples };
        let shape = move |tuples: Vec<Tuple>| {
            let last = tuples.last().expect("a page has tuples");
            let cursor = Cursor::after(zookie, digest, StreamPosition::Tuple(last.key.clone())).encode();
            ExportPage { tuples, cursor }
        };
        let (outlet, pages) = StreamSender::new(PAGES_AHEAD, self.stream_terms(call, pages::ADVICE));
        let pager = self.pager(call, view, request.filter.unwrap_or_default())?;
        tokio::spawn(pager.run(outlet, Extent { after, page_tuples, limit: usize::MAX }, shape));
        Ok(ExportStream { zookie, raised, pages })
    }
}
