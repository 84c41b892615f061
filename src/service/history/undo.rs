//! Takes a write back, part by part: planned here from history, and applied only if none of its relationships
//! has changed since. So no later change is ever overwritten, not even one that ended where the write did.
//! Later writes that changed nothing count too: see `objections`. An undo is such a write where it finds nothing to do.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Change, ChangeSource, Requirement, Zookie};
use quorate_core::model::{
    Error, ErrorCode, Qualifiers, Revision, SourceName, StoreId, Tuple, TupleKey, TupleUpdate, UpdateKind, WriteRecord,
    limits,
};
use quorate_raft::{CommandBody, FeatureLevel, GuardedUndo, ProposalResult, SourceState, TraceSearch, UndoTuples};
use quorate_storage::store::{KeyValues, traces};

use super::influence::InfluenceGraph;
use super::objections::{Guards, Objections};
use super::{HistoryService, attribute_values};
use crate::backend::{ReadContext, proposal_result};
use crate::schema_cache::ReadySchema;
use crate::tuples::attributes;
use crate::{Call, Consistency};

/// How often a part is planned at most, if its relationships keep changing meanwhile.
const ATTEMPTS: usize = 5;
/// Updates of a write that one part takes back.
const PART_UPDATES: usize = if cfg!(test) { 3 } else { 5_000 };
/// Writes that one call looks through for the next of an operation.
const WRITES_AT_ONCE: usize = if cfg!(test) { 2 } else { 1_000 };

/// A request to take a write back.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Undo {
    /// The zookie of the write; with an operation, that of its last write or a later one.
    pub zookie: String,
    /// The operation whose writes are all taken back, and a zookie from before the first.
    pub operation: Option<(u64, String)>,
    /// Whether to report only.
    pub dry_run: bool,
    /// Continues after the answer with this cursor.
    pub cursor: Option<String>,
}

/// What becomes of a relationship that the write changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UndoResult {
    /// It is written as it was before.
    Restored,
    /// It is deleted.
    Deleted,
    /// It is as before already.
    AsBefore,
    /// Somebody has changed it since.
    ChangedSince,
    /// The write at this revision changed nothing, but spoke against the access that the undo would give.
    Contradicted(Revision),
    /// A source owns its relation.
    OwnedBySource(SourceName),
    /// The schema no longer accepts what it was, or not so many values, for this reason.
    RefusedBySchema(String),
}

/// One part of an undo.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndoAnswer {
    /// The relationships as they were before the write; those that did not exist, as it made them.
    pub tuples: Vec<(Tuple, UndoResult)>,
    /// The write that the part belongs to, and its record.
    pub write: Option<(Revision, Option<WriteRecord>)>,
    /// The cursor for the next part; `None` after the last.
    pub cursor: Option<String>,
    /// A state that includes this part.
    pub zookie: Zookie,
    /// Whether all later writes that changed nothing are known.
    pub is_traced: bool,
}

/// The writes to take back: the one in `(since, through]`, or all of an operation.
#[derive(Debug, Clone, Copy)]
struct UndoRange {
    since: Revision,
    through: Revision,
    operation: Option<u64>,
}

/// How far an undo has come: through the writes up to `after`, and so many updates of the next.
#[derive(Debug, Clone, Copy)]
struct UndoPosition {
    after: Revision,
    updates: usize,
}

impl UndoRange {
    fn position(self, cursor: Option<&str>) -> Result<UndoPosition, Error> {
        const MESSAGE: &str = "the cursor is not one of this undo; send it with the request that returned it";
        let Some(cursor) = cursor else { return Ok(UndoPosition { after: self.since, updates: 0 }) };
        let position = cursor.split_once('.').and_then(|(after, updates)| {
            Some(UndoPosition { after: Revision::new(after.parse().ok()?), updates: updates.parse().ok()? })
        });
        let position = position.filter(|position| (self.since..self.through).contains(&position.after));
        position.ok_or_else(|| Error::new(ErrorCode::InvalidCursor, MESSAGE))
    }

    fn cursor(self, UndoPosition { after, updates }: UndoPosition) -> Option<String> {
        (after < self.through).then(|| format!("{after}.{updates}"))
    }

    /// The next write to take back, or else how far there is none.
    fn next_write(
        self,
        changes: &dyn ChangeSource,
        store: StoreId,
        mut after: Revision,
    ) -> Result<Result<Change, Revision>, Error> {
        for _ in 0..WRITES_AT_ONCE {
            let next = changes.changes(store, after, 1)?.records.into_iter().next();
            let Some((at, change)) = next.filter(|(at, _)| *at <= self.through) else { return Ok(Err(self.through)) };
            let of_change = change.author.as_ref().map(|author| author.operation);
            if !change.updates.is_empty() && (self.operation.is_none() || self.operation == of_change) {
                return Ok(Ok((at, change)));
            }
            after = at;
        }
        Ok(Err(after))
    }
}

fn previous(at: Revision) -> Revision {
    Revision::new(at.index().saturating_sub(1))
}

impl HistoryService {
    /// Takes back the next part of a write, or fails.
    pub(super) fn undo_part(&self, call: Call, request: Undo) -> BoxFuture<'_, Result<UndoAnswer, Error>> {
        Box::pin(async move {
            self.backend
                .require_level(call.deadline, FeatureLevel::PROVENANCE, "nothing was written: undo needs")
                .await?;
            let range = self.undo_range(call, &request)?;
            let from = range.position(request.cursor.as_deref())?;
            for _ in 0..ATTEMPTS {
                let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
                if range.through > read_context.zookie.revision {
                    let message = format!("nothing was written: the cluster has not reached index {}", range.through);
                    return Err(Error::new(ErrorCode::ZookieFromFuture, message));
                }
                // As long as this view exists, history keeps what the relationships were before.
                let Some(before) = self.backend.earlier_read_context(call, &read_context, range.since).await? else {
                    const MESSAGE: &str = "nothing was written: history no longer has the state before this write; read \
                                           the relationships from a backup, and write them again";
                    return Err(Error::new(ErrorCode::RevisionExpired, MESSAGE));
                };
                let changes = self.backend.changes()?;
                let views = Arc::clone(self.backend.views()?);
                let plan =
                    move || UndoPlanner::new(&read_context, &before, range, views.key_values())?.plan(&*changes, from);
                let planned = self.backend.pool.run(call.deadline, plan).await;
                // The plan also rests on the latest traces and sources, and no proposal follows that would wait for them.
                if request.dry_run || !matches!(planned, Ok((_, Some(_)))) {
                    self.backend.await_stable_state(call.deadline).await?;
                }
                let (answer, undo) = planned?;
                let Some(undo) = undo.filter(|_| !request.dry_run) else { return Ok(answer) };
                let ProposalResult { revision, outcome, .. } =
                    proposal_result::<UndoTuples>(self.backend.propose(call, undo).await?)?;
                // Every refusal says that a relationship, its traces, the schema or a source has changed since the plan.
                if outcome.is_ok() {
                    return Ok(UndoAnswer {
                        zookie: self.backend.receipt(call.store, revision, false)?.zookie,
                        ..answer
                    });
                }
            }
            const MESSAGE: &str = "nothing was written: the relationships kept changing during the undo; try again";
            Err(Error::new(ErrorCode::Conflict, MESSAGE))
        })
    }

    fn undo_range(&self, call: Call, request: &Undo) -> Result<UndoRange, Error> {
        const OF_ANOTHER: &str = "nothing was written: this zookie is from another store; name that store";
        const REVERSED: &str = "nothing was written: `since` must be a zookie from before the writes";
        let views = self.backend.views()?;
        let revision = |token: &str| {
            let zookie = Zookie::decode(token)?;
            Consistency::AtExactSnapshot(token.to_owned()).requirement(|zookie| views.zookie_origin(zookie))?;
            let is_own = zookie.store == call.store;
            if is_own { Ok(zookie.revision) } else { Err(Error::new(ErrorCode::InvalidZookie, OF_ANOTHER)) }
        };
        let through = revision(&request.zookie)?;
        let (since, operation) = match &request.operation {
            Some((operation, since)) => (revision(since)?, Some(*operation)),
            None => (previous(through), None),
        };
        if since >= through {
            return Err(Error::new(ErrorCode::InvalidArgument, REVERSED));
        }
        Ok(UndoRange { since, through, operation })
    }
}

/// Decides what becomes of each relationship, on the latest state.
struct UndoPlanner<'a> {
    read_context: &'a ReadContext,
    /// The state before the writes.
    earlier: &'a ReadContext,
    range: UndoRange,
    key_values: &'a dyn KeyValues,
    sources: Vec<(SourceName, SourceState)>,
    active: Arc<ReadySchema>,
    rolled_out: Option<Arc<ReadySchema>>,
}

impl<'a> UndoPlanner<'a> {
    fn new(
        read_context: &'a ReadContext,
        earlier: &'a ReadContext,
        range: UndoRange,
        key_values: &'a dyn KeyValues,
    ) -> Result<Self, Error> {
        let sources = quorate_raft::sources(key_values, read_context.store)?;
        let rolled_out = read_context.rollout().map(|(_, version)| read_context.ready(version)).transpose()?;
        Ok(Self {
            read_context,
            earlier,
            range,
            key_values,
            sources,
            active: read_context.active_schema()?,
            rolled_out,
        })
    }

    /// The part that begins at `from`, and its command if it changes anything.
    fn plan(&self, changes: &dyn ChangeSource, from: UndoPosition) -> Result<(UndoAnswer, Option<CommandBody>), Error> {
        let range = self.range;
        let store = self.read_context.store;
        let zookie = self.read_context.zookie;
        let (at, change) = match range.next_write(changes, store, from.after)? {
            Ok(write) => write,
            Err(_) if range.operation.is_none() => return Err(no_write(range.through)),
            Err(after) => {
                let cursor = range.cursor(UndoPosition { after, updates: 0 });
                return Ok((UndoAnswer { tuples: Vec::new(), write: None, cursor, zookie, is_traced: true }, None));
            }
        };
        let traced_since = traces::since(self.key_values)?;
        let mut tuples = Vec::new();
        let mut idle_updates = Vec::new();
        let mut bytes = 0;
        let mut done = from.updates;
        for update in change.updates.iter().skip(from.updates).take(PART_UPDATES) {
            if bytes >= limits::IMPORT_ENTRY_BYTES {
                break;
            }
            done += 1;
            if let Some((tuple, result)) = self.decide(at, &update.tuple)? {
                bytes += tuple.text_bytes();
                if traced_since.is_some() {
                    idle_updates.extend(self.idle_update(at, update, &result)?);
                }
                tuples.push((tuple, result));
            }
        }
        let next = if done < change.updates.len() {
            UndoPosition { after: previous(at), updates: done }
        } else {
            UndoPosition { after: at, updates: 0 }
        };
        let guards = self.obey_traces(at, &mut tuples)?;
        attribute_values::obey_limits(
            self.active.schema(),
            &*self.read_context.view.tuples(),
            range.since,
            &mut tuples,
        )?;
        let updates: Vec<TupleUpdate> = tuples.iter().filter_map(update_of).collect();
        // Idle updates are not marked, so that they replace no value.
        let updates = [attributes::marked(self.active.schema(), &updates), idle_updates].concat();
        let undo = (!updates.is_empty()).then(|| {
            let schema_revision = self.read_context.validation_revision(self.active.revision).unwrap_or_default();
            let preconditions = Vec::new();
            let metadata_json = String::new();
            let write = quorate_raft::WriteTuples {
                store,
                schema_revision,
                preconditions,
                updates,
                metadata_json,
                request: None,
            };
            let undo = UndoTuples { of: at, planned_at: zookie.revision, write };
            let Guards { deletions, touches } = guards;
            match traced_since {
                Some(_) => CommandBody::GuardedUndo(GuardedUndo { undo, deletions, touches }),
                None => CommandBody::UndoTuples(undo),
            }
        });
        let is_traced = traced_since.is_some_and(|since| since < at);
        let write = Some((at, change.write_record()));
        Ok((UndoAnswer { tuples, write, cursor: range.cursor(next), zookie, is_traced }, undo))
    }

    /// Takes out of `part` what the writes after the one at `at` spoke against.
    fn obey_traces(&self, at: Revision, part: &mut [(Tuple, UndoResult)]) -> Result<Guards, Error> {
        let mut graph = InfluenceGraph::default();
        for ready in [&self.active].into_iter().chain(&self.rolled_out) {
            graph.add(ready.schema());
        }
        let except = self.range.operation.map(|operation| (operation, self.range.through));
        let traces = TraceSearch { key_values: self.key_values, store: self.read_context.store, after: at, except };
        let tuples = self.read_context.view.tuples();
        let before = self.earlier.view.tuples();
        let guards =
            Objections { schema: self.active.schema(), graph, tuples: &*tuples, tuples_before: &*before, traces }
                .obey(part)?;
        Ok(guards)
    }

    /// What becomes of a relationship that the write at `at` changed; `None` if a later write of the operation decides.
    fn decide(&self, at: Revision, written: &Tuple) -> Result<Option<(Tuple, UndoResult)>, Error> {
        let key = &written.key;
        let view = &self.read_context.view;
        let (last, current) = view.metadata().last_change(key, view.revision())?.unwrap_or_default();
        if last != at && self.is_of_operation(last)? {
            return Ok(None);
        }
        let counts = |it: &Qualifiers| !it.expired(self.read_context.now);
        let current = current.filter(counts);
        let wanted = self.before(key, at)?.filter(counts);
        let tuple = wanted.clone().map_or_else(|| written.clone(), |qualifiers| Tuple { key: key.clone(), qualifiers });
        let result = if current == wanted {
            UndoResult::AsBefore
        } else if let Some(source) = self.owner(key) {
            UndoResult::OwnedBySource(source.clone())
        } else if last != at || (wanted.is_some() && self.has_later_value(key, at)?) {
            UndoResult::ChangedSince
        } else if wanted.is_none() {
            UndoResult::Deleted
        } else {
            let mut schemas = [&self.active].into_iter().chain(&self.rolled_out);
            match schemas.try_for_each(|ready| ready.schema().check_tuple(&tuple)) {
                Ok(()) => UndoResult::Restored,
                Err(refused) => UndoResult::RefusedBySchema(refused.message),
            }
        };
        Ok(Some((tuple, result)))
    }

    /// An update that changes nothing, for a relationship that a later write has taken back already. Its trace keeps an undo
    /// of that write from bringing back what the write at `at` did.
    fn idle_update(
        &self,
        at: Revision,
        written: &TupleUpdate,
        result: &UndoResult,
    ) -> Result<Option<TupleUpdate>, Error> {
        let key = &written.tuple.key;
        if !matches!(result, UndoResult::AsBefore | UndoResult::ChangedSince) || self.owner(key).is_some() {
            return Ok(None);
        }
        let view = &self.read_context.view;
        let (last, stored) = view.metadata().last_change(key, view.revision())?.unwrap_or_default();
        Ok(match stored {
            _ if last == at => None,
            None if written.kind != UpdateKind::Delete => {
                Some(TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(key.clone()) })
            }
            Some(qualifiers) if *result == UndoResult::AsBefore && !qualifiers.expired(self.read_context.now) => {
                Some(TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple { key: key.clone(), qualifiers } })
            }
            Some(_) | None => None,
        })
    }

    /// Whether `key` is the value of an attribute of which any value was written or deleted after the write at `at`, and
    /// outside its operation.
    fn has_later_value(&self, key: &TupleKey, at: Revision) -> Result<bool, Error> {
        if !attributes::is_single(self.active.schema(), key) {
            return Ok(false);
        }
        for later in self.read_context.view.metadata().relation_changes(&key.resource, &key.relation, at)? {
            if !self.is_of_operation(later)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The qualifiers of `key` before the write at `at`, and before the writes of the operation right in front of it.
    fn before(&self, key: &TupleKey, mut at: Revision) -> Result<Option<Qualifiers>, Error> {
        loop {
            match self.read_context.view.metadata().last_change(key, previous(at))? {
                Some((earlier, _)) if self.is_of_operation(earlier)? => at = earlier,
                found => return Ok(found.and_then(|(_, qualifiers)| qualifiers)),
            }
        }
    }

    fn is_of_operation(&self, at: Revision) -> Result<bool, Error> {
        let UndoRange { since, through, operation } = self.range;
        let Some(operation) = operation.filter(|_| since < at && at <= through) else { return Ok(false) };
        Ok(self
            .read_context
            .view
            .metadata()
            .write_record(at)?
            .is_some_and(|record| record.author.operation == operation))
    }

    fn owner(&self, TupleKey { resource, relation, .. }: &TupleKey) -> Option<&SourceName> {
        let owns = |state: &SourceState| state.owned(resource.object_type.as_str(), relation.as_str()).is_some();
        self.sources.iter().find(|(_, state)| owns(state)).map(|(name, _)| name)
    }
}

fn update_of((tuple, result): &(Tuple, UndoResult)) -> Option<TupleUpdate> {
    match result {
        UndoResult::Restored => Some(TupleUpdate { kind: UpdateKind::Touch, tuple: tuple.clone() }),
        UndoResult::Deleted => {
            Some(TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(tuple.key.clone()) })
        }
        UndoResult::AsBefore
        | UndoResult::ChangedSince
        | UndoResult::Contradicted(_)
        | UndoResult::OwnedBySource(_)
        | UndoResult::RefusedBySchema(_) => None,
    }
}

fn no_write(at: Revision) -> Error {
    let message = format!(
        "nothing was written: the entry at index {at} changed no relationship of this store; name the zookie that the \
         write itself returned"
    );
    Error::new(ErrorCode::InvalidArgument, message)
}
