//! Serves OpenFGA's `ReadChanges`: the changes to relationships, in the order of the log and without gaps.
//!
//! A new reader gets all changes since the store's creation, if history goes back that far; otherwise the current
//! relationships as if just written, and then the later changes. So the changes always add up to the relationships. A
//! reader that asks for the changes since a time gets all of them, or an error. It also gets an error if the result
//! would depend on wrong timestamps from before a repair of the log's clock.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{ChangeSource, Requirement};
use quorate_core::engine::CancelToken;
use quorate_core::model::{
    ClockGuard, Error, ErrorCode, Qualifiers, Revision, StoreId, TimestampMs, Tuple, TupleFilter, TupleKey, TypeName,
    UpdateKind,
};
use quorate_storage::store::TupleRow;

use super::read::{rows, write_time};
use super::{OpenfgaError, OpenfgaService, Page};
use crate::Call;
use crate::backend::ReadContext;
use crate::cursor::{Cursor, Digest, StreamPosition};
use crate::request_digest::PagedRead;

/// Transactions that are read at once.
const AT_ONCE: usize = 64;
/// The cursor at the end stays the same for this many log entries, whatever store they are about, since clients
/// recognize the end by a repeated cursor. Then it is renewed, so that it does not expire with history; so is an old cursor.
const RENEWED_AFTER: u64 = 1000;
/// How often the begin of history is searched at most, if it keeps moving meanwhile.
const ATTEMPTS: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadChanges {
    /// Only changes to objects of this type.
    pub object_type: Option<TypeName>,
    /// Only changes from this time on; ignored if there is a cursor.
    pub start: Option<TimestampMs>,
    /// The position to continue at; empty to begin.
    pub cursor: String,
    pub limit: usize,
}

/// A relationship that was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The relationship; without its condition if it was deleted.
    pub tuple: Tuple,
    pub deleted: bool,
    /// When it was written or deleted.
    pub at: TimestampMs,
}

/// The changes that a request asks for.
struct Changelog {
    source: Arc<dyn ChangeSource>,
    store: StoreId,
    object_type: Option<TypeName>,
    limit: usize,
    /// The entry that created the store.
    begin: Revision,
    created_at: TimestampMs,
    /// The entry after which times never decrease, and its time: that of the last repair, or else of an upgrade.
    timed_since: Option<(Revision, TimestampMs)>,
}

/// All changes up to `through` were reported, and `reported` updates of the next transaction.
#[derive(Debug, Clone, Copy)]
struct ChangePosition {
    through: Revision,
    reported: u64,
}

/// The changes, the state that they lead to, and the position to continue at.
type ChangeBatch = (Vec<Change>, Revision, StreamPosition);

/// The changes since a time, or until when changes have expired if some of them have.
type ChangesSince = Result<ChangeBatch, TimestampMs>;

/// The position at which to begin.
enum ChangesStart {
    /// The beginning, or a time.
    Start(Option<TimestampMs>),
    /// After this relationship, in the state at which the reader began.
    State(TupleKey),
    Changes(ChangePosition),
}

impl OpenfgaService {
    /// Returns changes, and the cursor to continue with. At the end, the cursor stays valid and leads to later changes.
    pub fn read_changes(&self, call: Call, asked: ReadChanges) -> BoxFuture<'_, Result<Page<Change>, OpenfgaError>> {
        Box::pin(async move {
            let ReadChanges { object_type, start, cursor, limit } = asked;
            let of_type = object_type.as_ref().map(TypeName::as_str);
            let lineage = self.backend.lineage()?;
            let digest = Digest::new(call.store, PagedRead::Changes { object_type: of_type });
            // Clients must see their own writes.
            let mut state = Requirement::FullyConsistent;
            let mut from = ChangesStart::Start(start);
            if !cursor.is_empty() {
                let cursor = Cursor::decode(&cursor)?;
                if cursor.lineage == lineage
                    && cursor.digest != digest
                    && self.is_of_changes(call, cursor.digest).await?
                {
                    return Err(OpenfgaError::CursorOfAnotherType);
                }
                cursor.belongs(lineage, digest)?;
                from = match cursor.after {
                    StreamPosition::Changes { reported } => {
                        ChangesStart::Changes(ChangePosition { through: cursor.revision, reported })
                    }
                    after => {
                        state = Requirement::AtExactSnapshot(cursor.revision);
                        ChangesStart::State(after.tuple()?)
                    }
                };
            }
            let read_context = self.backend.read_context(call, state).await.map_err(expired)?;
            let store = self.backend.views()?.directory().store(call.store).map_err(Error::from)?;
            let log = Changelog {
                source: self.backend.changes()?,
                store: call.store,
                object_type,
                limit,
                begin: store.as_ref().map(|store| store.created_at).unwrap_or_default(),
                created_at: store.map(|store| store.ulid.time()).unwrap_or_default(),
                timed_since: quorate_state_machine::timed_since(self.backend.views()?.key_values())
                    .map_err(Error::from)?,
            };
            let next_batch = move |cancel_token: &CancelToken| log.next_batch(from, &read_context, cancel_token);
            let reported = self.backend.pool.evaluate(call.deadline, next_batch).await.map_err(expired)?;
            if state == Requirement::FullyConsistent {
                self.backend.await_stable_state(call.deadline).await?;
            }
            let (items, through, after) = reported.map_err(|until| OpenfgaError::StartExpired { until })?;
            let next = Cursor { lineage, revision: through, digest, after };
            Ok(Page { cursor: next_of(cursor, next, items.is_empty(), &*self.backend.changes()?), items })
        })
    }

    /// Whether a cursor with this digest belongs to changes of the same store, to all or to those of one type.
    async fn is_of_changes(&self, call: Call, digest: Digest) -> Result<bool, OpenfgaError> {
        let is_of = |object_type: Option<&str>| digest == Digest::new(call.store, PagedRead::Changes { object_type });
        if is_of(None) {
            return Ok(true);
        }
        match self.model_context_at(call, Requirement::MinimizeLatency, None).await {
            Ok(model_context) => {
                Ok(model_context.ready.schema().definitions.keys().any(|name| is_of(Some(name.as_str()))))
            }
            Err(OpenfgaError::NoModel(_)) => Ok(false),
            Err(problem) => Err(problem),
        }
    }
}

/// The cursor of an answer: that of the request, if nothing has happened since.
fn next_of(asked: String, next: Cursor, is_end: bool, source: &dyn ChangeSource) -> String {
    let is_recent = |asked: Cursor| {
        matches!(asked.after, StreamPosition::Changes { .. })
            && next.revision.index().saturating_sub(asked.revision.index()) < RENEWED_AFTER
            && !source.expires_soon(asked.revision)
    };
    let stays = is_end && Cursor::decode(&asked).is_ok_and(is_recent);
    if stays { asked } else { next.encode() }
}

/// Only a cursor can name a state that has expired from history.
fn expired(error: Error) -> OpenfgaError {
    if error.code == ErrorCode::RevisionExpired { OpenfgaError::CursorExpired } else { error.into() }
}

impl Changelog {
    /// The changes after `from`, and the position to continue at.
    fn next_batch(
        &self,
        from: ChangesStart,
        read_context: &ReadContext,
        cancel_token: &CancelToken,
    ) -> Result<ChangesSince, Error> {
        match from {
            ChangesStart::State(after) => self.state(read_context, Some(after), cancel_token).map(Ok),
            ChangesStart::Changes(position) => self.read(position, None, cancel_token).map(Ok),
            ChangesStart::Start(start) => {
                for _ in 0..ATTEMPTS {
                    match self.since(start, read_context, cancel_token) {
                        Err(error) if error.code == ErrorCode::RevisionExpired => {}
                        reported => return reported,
                    }
                }
                Err(Error::new(ErrorCode::Unavailable, "history is being removed faster than it is read; try again"))
            }
        }
    }

    /// All changes since `start`, or since the creation of the store; `RevisionExpired` if history moves meanwhile.
    fn since(
        &self,
        start: Option<TimestampMs>,
        read_context: &ReadContext,
        cancel_token: &CancelToken,
    ) -> Result<ChangesSince, Error> {
        // What came before that entry was earlier than `start`, whatever times it has.
        let earlier = self.timed_since.filter(|(_, began)| start.is_some_and(|start| start > *began));
        let begin = earlier.map_or(self.begin, |(at, _)| at.max(self.begin));
        if self.is_readable(begin) {
            return self.read(ChangePosition { through: begin, reported: 0 }, start, cancel_token).map(Ok);
        }
        let Some(since) = start else { return self.state(read_context, None, cancel_token).map(Ok) };
        // Searched first: what expires after that makes the read fail, or concerns nothing that it returns.
        let oldest = self.oldest(read_context.zookie.revision);
        let until = self.source.expired_until(self.store)?;
        let is_from_before_repair = earlier.is_some() && until > read_context.time_bounds.latest;
        if until >= since && !is_from_before_repair {
            Ok(Err(until))
        } else {
            self.read(oldest, start, cancel_token).map(Ok)
        }
    }

    /// The current relationships, as if they had just been written.
    fn state(
        &self,
        read_context: &ReadContext,
        after: Option<TupleKey>,
        cancel_token: &CancelToken,
    ) -> Result<ChangeBatch, Error> {
        let filter = TupleFilter { resource_type: self.object_type.clone(), ..TupleFilter::default() };
        let (rows, more) = rows(read_context, &filter, after, self.limit, cancel_token)?;
        let last = rows.last().map(|row| row.tuple.key.clone()).filter(|_| more);
        let written = |row: TupleRow| {
            let at = write_time(read_context, &row, self.created_at)?;
            Ok::<_, Error>(Change { deleted: false, at, tuple: row.tuple })
        };
        let items = rows.into_iter().map(written).collect::<Result<_, _>>()?;
        Ok((
            items,
            read_context.zookie.revision,
            last.map_or(StreamPosition::Changes { reported: 0 }, StreamPosition::Tuple),
        ))
    }

    /// Refuses to select a change by its `time`, if the log's time was set back from there.
    fn refuse_repaired(&self, at: Revision, time: TimestampMs) -> Result<(), Error> {
        match self.timed_since {
            Some((repaired, began)) if at < repaired && time > began && !ClockGuard::agree(time, began) => {
                let began = began.to_rfc3339();
                let message = format!(
                    "start_time is before the repair of the log's time at {began}, and earlier changes have wrong times: \
                     name a later time, or none"
                );
                Err(Error::new(ErrorCode::InvalidArgument, message).with("earliest_time", began))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the changes after `after` can be read.
    fn is_readable(&self, after: Revision) -> bool {
        // Cheap: only reads the changes of one store, up to the first one.
        self.source.changes(self.store, after, 1).is_ok()
    }

    /// Finds the first readable state by bisection: all later ones are readable, too.
    fn oldest(&self, latest: Revision) -> ChangePosition {
        let mut expired = self.begin.index();
        let mut readable = latest.index();
        while readable - expired > 1 {
            let middle = expired + (readable - expired) / 2;
            if self.is_readable(Revision::new(middle)) { readable = middle } else { expired = middle }
        }
        ChangePosition { through: Revision::new(readable), reported: 0 }
    }

    fn read(
        &self,
        mut position: ChangePosition,
        start: Option<TimestampMs>,
        cancel_token: &CancelToken,
    ) -> Result<ChangeBatch, Error> {
        let batch =
            |items, ChangePosition { through, reported }| (items, through, StreamPosition::Changes { reported });
        let mut items = Vec::new();
        let mut time = self.created_at;
        while cancel_token.waits() {
            let part = self.source.changes(self.store, position.through, AT_ONCE)?;
            for (at, (revision, record)) in part.records.iter().enumerate() {
                let known = record.written_at();
                if let Some(time) = known.filter(|_| start.is_some()) {
                    self.refuse_repaired(*revision, time)?;
                }
                // Earlier writes with metadata of their own have no time. They happened before the next change that has
                // one, and a reader must miss none that may have happened since `start`.
                let next = || part.records[at + 1..].iter().find_map(|(_, later)| later.written_at());
                let is_late = start.is_none_or(|start| known.or_else(next).is_none_or(|time| time >= start));
                time = known.unwrap_or_else(|| time.max(start.filter(|_| is_late).unwrap_or_default()));
                for update in record.updates.iter().skip(usize::try_from(position.reported).unwrap_or(usize::MAX)) {
                    if items.len() == self.limit {
                        return Ok(batch(items, position));
                    }
                    position.reported += 1;
                    let key = &update.tuple.key;
                    if is_late && self.object_type.as_ref().is_none_or(|wanted| *wanted == key.resource.object_type) {
                        items.push(change(&update.tuple, update.kind, time));
                    }
                }
                position = ChangePosition { through: *revision, reported: 0 };
            }
            if part.records.is_empty() {
                position = ChangePosition { through: position.through.max(part.through), reported: 0 };
                break;
            }
        }
        // If time runs out, the next request continues.
        Ok(batch(items, position))
    }
}

fn change(tuple: &Tuple, kind: UpdateKind, at: TimestampMs) -> Change {
    match kind {
        UpdateKind::Create | UpdateKind::Touch | UpdateKind::CreateValue | UpdateKind::TouchValue => {
            Change { tuple: tuple.clone(), deleted: false, at }
        }
        UpdateKind::Delete => {
            let tuple = Tuple { key: tuple.key.clone(), qualifiers: Qualifiers::default() };
            Change { tuple, deleted: true, at }
        }
    }
}
