//! Imports a stream of new tuples, however long, with CREATE semantics.
//!
//! The tuples that fit into one log entry are written atomically. A longer stream becomes several entries, each atomic,
//! in the order of the stream: if one is refused, those before it stay, and the error has the number of their tuples. A
//! single entry would block all other writes, and memory, for as long as the client sends.
//!
//! An entry is refused for lack of space only if it can only grant access. The import then goes on, since later entries
//! may have bans, and fails at its end.

use std::hash::BuildHasher as _;
use std::time::Duration;

use foldhash::HashSet;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use quorate_consistency::Zookie;
use quorate_core::model::{Effect, Error, ErrorCode, Revision, Tuple, TupleUpdate, UpdateKind, limits};
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::Client;
use tokio::time::timeout;

use super::write::WriteTuples;
use super::{TupleService, validation};
use crate::Call;
use crate::backend::is_lack_of_space;

/// An import ends if its client sends nothing for this long.
const SENDER_TIMEOUT: Duration = Duration::from_secs(60);
/// A batch with more tuples will probably fill an entry, so it gets that room at once, and is not copied again as it grows.
const LONG_IMPORT_TUPLES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportAnswer {
    pub count: u64,
    /// The state that has all of them.
    pub zookie: Zookie,
}

/// Tuples that wait to become one entry.
#[derive(Default)]
struct ImportBatch {
    updates: Vec<TupleUpdate>,
    /// The hashes of their keys, which take a twelfth of the memory of the keys.
    hashes: HashSet<u64>,
    bytes: usize,
}

impl ImportBatch {
    /// Adds a tuple. One that the portion already has counts as existing, as it would with an entry in between.
    fn add(&mut self, tuple: Tuple) -> Result<(), Error> {
        let hash = self.hashes.hasher().hash_one(&tuple.key);
        if !self.hashes.insert(hash) && self.updates.iter().any(|update| update.tuple.key == tuple.key) {
            return Err(validation::already_exists(&tuple.key));
        }
        if self.updates.len() == LONG_IMPORT_TUPLES {
            self.updates.reserve_exact(limits::IMPORT_ENTRY_TUPLES - LONG_IMPORT_TUPLES);
        }
        self.bytes += tuple.text_bytes();
        self.updates.push(TupleUpdate { kind: UpdateKind::Create, tuple });
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.updates.len() >= limits::IMPORT_ENTRY_TUPLES || self.bytes >= limits::IMPORT_ENTRY_BYTES
    }
}

/// How far an import has come.
#[derive(Default)]
struct ImportProgress {
    /// The tuples that are stored, from the beginning of the stream and without a gap.
    loaded: u64,
    /// The refusal of the first entry that was skipped.
    skipped: Option<Error>,
    /// The tuples that were stored after that.
    loaded_later: u64,
    /// The first and the last entry that was stored.
    written: Option<(Zookie, Zookie)>,
}

impl TupleService {
    /// Creates the tuples of `batches`.
    ///
    /// The deadline of `call` is for the whole import; one entry has at most the time of one request.
    pub fn import_tuples<'a>(
        &'a self,
        call: Call,
        batches: impl Stream<Item = Result<Vec<Tuple>, Error>> + Send + 'a,
    ) -> BoxFuture<'a, Result<ImportAnswer, Error>> {
        self.import_tuples_boxed(call, batches.boxed())
    }

    fn import_tuples_boxed<'a>(
        &'a self,
        call: Call,
        batches: BoxStream<'a, Result<Vec<Tuple>, Error>>,
    ) -> BoxFuture<'a, Result<ImportAnswer, Error>> {
        Box::pin(async move {
            const BUSY: &str = "nothing was imported: this node has too many imports in progress; try again later";
            let _permit = self
                .imports
                .try_claim(&Client::current(), 1)
                .ok_or_else(|| Error::new(ErrorCode::ResourceExhausted, BUSY).with_effect(Effect::None))?;
            let mut progress = ImportProgress::default();
            let ended = self.import_all(call, batches, &mut progress).await;
            if let Some(error) = ended.err().or(progress.skipped.take()) {
                return Err(partial_import_error(error, &progress));
            }
            let zookie = match progress.written {
                Some((_, last)) => last,
                None => self.write_tuples(self.step_of_import(call), WriteTuples::default()).await?.zookie,
            };
            Ok(ImportAnswer { count: progress.loaded, zookie })
        })
    }

    async fn import_all(
        &self,
        call: Call,
        mut batches: BoxStream<'_, Result<Vec<Tuple>, Error>>,
        progress: &mut ImportProgress,
    ) -> Result<(), Error> {
        const STALLED: &str = "no relationships arrived for too long; send them faster, or end the stream";
        const LATE: &str = "the deadline passed before the stream of relationships ended; send the rest with a longer \
                            deadline";
        let mut pending = ImportBatch::default();
        loop {
            let wait = SENDER_TIMEOUT.min(call.deadline.saturating_duration_since(monotonic()));
            let batch = timeout(wait, batches.next());
            let late = |_| {
                let message = if wait < SENDER_TIMEOUT { LATE } else { STALLED };
                Error::new(ErrorCode::DeadlineExceeded, message)
            };
            let Some(batch) = batch.await.map_err(late)? else { break };
            for tuple in batch? {
                pending.add(tuple)?;
                if pending.is_full() {
                    self.create(call, std::mem::take(&mut pending), progress).await?;
                }
            }
        }
        self.create(call, pending, progress).await
    }

    async fn create(&self, call: Call, pending: ImportBatch, progress: &mut ImportProgress) -> Result<(), Error> {
        let count = pending.updates.len() as u64;
        if count == 0 {
            return Ok(());
        }
        let request = WriteTuples { updates: pending.updates, ..WriteTuples::default() };
        match self.propose_write(self.step_of_import(call), request).await {
            Ok(receipt) => {
                let loaded = if progress.skipped.is_some() { &mut progress.loaded_later } else { &mut progress.loaded };
                *loaded += count;
                progress.written = Some((progress.written.map_or(receipt.zookie, |(first, _)| first), receipt.zookie));
            }
            Err(error) if is_lack_of_space(&error) => _ = progress.skipped.get_or_insert(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The call for one step of an import, which has at most the time of one request.
    fn step_of_import(&self, call: Call) -> Call {
        Call { deadline: call.deadline.min(monotonic() + self.backend.limits.request_timeout), ..call }
    }
}

/// Adds to `error` how much the import has stored.
fn partial_import_error(mut error: Error, progress: &ImportProgress) -> Error {
    let ImportProgress { loaded, loaded_later, .. } = *progress;
    let existing = error.details.iter().find(|(name, _)| *name == "relationship").map(|(_, key)| key.clone());
    if let (ErrorCode::AlreadyExists, Some(key)) = (error.code, existing) {
        // The advice for a write does not help: an import has no TOUCH.
        error.message = format!(
            "nothing was written: could not CREATE relationship `{key}`, as it already existed, or comes twice; \
             an import only creates, so leave it out"
        );
    }
    let advice = match error.code {
        ErrorCode::OutcomeUnknown => "the next ones may have been imported too, so read before you continue".to_owned(),
        _ if loaded_later > 0 => format!(
            "so were {loaded_later} later ones, in parts that can take access away; continue after the first {loaded}, by \
             writes with TOUCH"
        ),
        _ => "continue after them".to_owned(),
    };
    if let Some((first, last)) = progress.written {
        // What is said of the refused entry is not true of the whole import.
        let claims = ["nothing was written: ", "nothing was changed: "];
        let why = claims.iter().find_map(|claim| error.message.strip_prefix(claim)).unwrap_or(&error.message);
        error.message = format!("{why}; the first {loaded} relationships of the stream were imported: {advice}");
        let before = Zookie { revision: Revision::new(first.revision.index().saturating_sub(1)), ..first };
        error = error.with_effect(Effect::Partial).with("zookie", last.encode()).with("zookie_before", before.encode());
    }
    error.with("relationships_loaded", loaded).with("relationships_written", loaded + loaded_later)
}
