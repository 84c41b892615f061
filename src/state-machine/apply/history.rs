//! Records the time and author of each write, from [`FeatureLevel::PROVENANCE`] on, and applies undos, which revert an
//! earlier write. Also starts the recording of *intents*: records of writes that changed nothing, which an undo must
//! respect.
//!
//! The key-value table of the default store has the times that no changelog has:
//!
//! ```text
//! w                            the entry after which every change has its time, and its own time
//! w | !milliseconds | !index   nothing: that entry changed suspensions then. The latest comes first
//! ```

use std::ops::ControlFlow;

use quorate_core::model::{Author, Language, Revision, StoreId, TimestampMs, TupleUpdate, WriteRecord};
use quorate_storage::store::intents::{self, IntentKind};
use quorate_storage::store::{ChangeRecord, KeyValues, StateBatch, StateStore, StoreError};

use super::command_context::CommandContext;
use super::intents::IntentSearch;
use super::tuples;
use crate::{CommandBody, FeatureLevel, GuardedUndo, Outcome, Refusal, UndoTuples, WriteTuples, codec};

const TIMES: u8 = b'w';

/// The author to keep with a command at this level.
pub(super) fn author(body: &CommandBody, level: FeatureLevel) -> Option<&Author> {
    static THE_CLUSTER: Author = Author::new(String::new(), String::new(), 0);
    (level >= FeatureLevel::PROVENANCE).then(|| body.author().unwrap_or(&THE_CLUSTER))
}

/// Whether the time of a command about the store `id` is kept at this level. Below [`FeatureLevel::PROVENANCE`], only a
/// store whose language shows when relationships were written keeps it.
pub(super) fn keeps_write_time<S: StateStore>(
    store: &S,
    id: Option<StoreId>,
    level: FeatureLevel,
) -> Result<bool, StoreError> {
    if level >= FeatureLevel::PROVENANCE {
        return Ok(true);
    }
    let Some(id) = id.filter(|_| level >= FeatureLevel::WRITE_TIMES) else { return Ok(false) };
    Ok(store.store(id)?.is_some_and(|record| record.language == Language::Openfga))
}

/// Records that the time of every change after this command is kept, and that these times never decrease.
pub(super) fn begin<B: StateBatch>(batch: &mut B, context: CommandContext<'_>) -> Result<(), StoreError> {
    batch.put_value(StoreId::DEFAULT, &[TIMES], Some(&codec::encode(&(context.at, context.now))))
}

/// Begins each kind of history whose feature level the command has reached. `level_after` is the level after the command.
pub(super) fn begin_at_raise<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    level_after: FeatureLevel,
) -> Result<(), StoreError> {
    let has_reached = |level: FeatureLevel| context.level < level && level <= level_after;
    if has_reached(FeatureLevel::PROVENANCE) {
        begin(batch, context)?;
    }
    if has_reached(FeatureLevel::INTENTS) {
        intents::begin(batch, context.at)?;
    }
    if has_reached(FeatureLevel::UNDO_INTENTS) {
        intents::begin_undos(batch, context.at)?;
    }
    Ok(())
}

/// The entry after which the changes of all stores have their times, and that entry's time; `None` below
/// [`FeatureLevel::PROVENANCE`].
pub fn timed_since(key_values: &dyn KeyValues) -> Result<Option<(Revision, TimestampMs)>, StoreError> {
    key_values.stored_value(StoreId::DEFAULT, &[TIMES])?.as_deref().map(decode_beginning).transpose()
}

/// The time of the last [`begin`], as far as `batch` has come.
pub(super) fn began<B: StateBatch>(batch: &mut B) -> Result<Option<TimestampMs>, StoreError> {
    let beginning = batch.value(StoreId::DEFAULT, &[TIMES])?.as_deref().map(decode_beginning).transpose()?;
    Ok(beginning.map(|(_, time)| time))
}

fn decode_beginning(record: &[u8]) -> Result<(Revision, TimestampMs), StoreError> {
    codec::decode(record).map_err(|e| StoreError::Corrupt { location: "times of writes", what: e.to_string() })
}

/// Notes the time of a command that changes answers, and is in no changelog.
pub(super) fn note_time<B: StateBatch>(batch: &mut B, context: CommandContext<'_>) -> Result<(), StoreError> {
    let key = [&[TIMES][..], &(!context.now.0).to_be_bytes(), &(!context.at.index()).to_be_bytes()].concat();
    batch.put_value(StoreId::DEFAULT, &key, Some(&[]))
}

/// The index and time of the latest command that `note_time` has recorded and that `is_wanted` accepts.
pub fn last_noted(
    key_values: &dyn KeyValues,
    is_wanted: impl Fn(Revision, TimestampMs) -> bool,
) -> Result<Option<(Revision, TimestampMs)>, StoreError> {
    let number = |bytes: Option<&[u8]>| Some(!u64::from_be_bytes(bytes?.try_into().ok()?));
    let mut found = None;
    key_values.kept(StoreId::DEFAULT, &[TIMES, 0], &[TIMES + 1], &mut |key, _| {
        let noted = number(key.get(9..)).map(Revision::new).zip(number(key.get(1..9)).map(TimestampMs));
        found = noted.filter(|(at, time)| is_wanted(*at, *time));
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(found)
}

impl CommandContext<'_> {
    /// The changelog record of the command, which makes these updates. The caller must put it into the changelog.
    pub(super) fn change(self, updates: Vec<TupleUpdate>, metadata_json: String) -> ChangeRecord {
        self.is_in_changelog.set(true);
        let op_id = self.op_id;
        let time = self.write_time;
        let author = self.author.cloned();
        ChangeRecord { op_id, updates, schema_changed: false, metadata_json, time, author }
    }

    /// The changelog record of the command, which changes how checks are answered.
    pub(super) fn schema_change(self, metadata_json: String) -> ChangeRecord {
        ChangeRecord { schema_changed: true, ..self.change(Vec::new(), metadata_json) }
    }

    /// The time that each written tuple must store itself, where no record of the write keeps the time.
    pub(super) fn tuple_time(self) -> Option<TimestampMs> {
        self.write_time.filter(|_| self.author.is_none())
    }

    /// Keeps the record of the command, which writes a version of the schema.
    pub(super) fn date_schema<B: StateBatch>(self, batch: &mut B, store: StoreId) -> Result<(), StoreError> {
        let Some(author) = self.author.cloned() else { return Ok(()) };
        batch.put_write_record(store, self.at, &WriteRecord { time: self.now, author })
    }
}

/// Takes back changes of an earlier write. Reads the committed state, so it must be the first entry of its batch.
pub(super) fn undo<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    UndoTuples { of: _, planned_at, write }: &UndoTuples,
) -> Result<Outcome, StoreError> {
    if has_changed_since(store, batch, *planned_at, write)? {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    }
    Ok(match tuples::write(store, batch, context, write, None)? {
        Outcome::Done if write.request.is_some() => Outcome::Undone { planned_at: *planned_at, time: context.now },
        outcome => outcome,
    })
}

/// Whether a tuple that `write` updates may have changed after `planned_at`, in the committed state.
pub(super) fn has_changed_since<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    planned_at: Revision,
    write: &WriteTuples,
) -> Result<bool, StoreError> {
    // A deletion below the oldest readable revision has left a tombstone on some nodes and none on others, so nodes
    // would disagree on whether a tuple has changed since.
    if planned_at < store.oldest() {
        return Ok(true);
    }
    let view = store.view(write.store, store.applied())?;
    for update in &write.updates {
        let key = &update.tuple.key;
        let replaced = batch.other_values(write.store, &mut update.kind.replaces().then_some(key).into_iter())?;
        for key in replaced.iter().chain([key]) {
            if view.metadata().last_change(key, view.revision())?.is_some_and(|(at, _)| at > planned_at) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Like [`undo`], unless a write since the plan has spoken against it.
pub(super) fn guarded_undo<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    guarded: &GuardedUndo,
) -> Result<Outcome, StoreError> {
    let UndoTuples { of, planned_at, write } = &guarded.undo;
    let outdated = Ok(Outcome::Refused(Refusal::ValidationOutdated));
    // The plan may have missed intents that have left history, and nodes differ in which of them they still have.
    if *of.min(planned_at) < store.oldest() {
        return outdated;
    }
    let search = IntentSearch { key_values: store, store: write.store, after: *planned_at };
    if !search.find(IntentKind::Deletion, &guarded.deletions, |_, _| Ok(true))?.is_empty()
        || !search.find(IntentKind::Touch, &guarded.touches, |_, _| Ok(true))?.is_empty()
    {
        return outdated;
    }
    let view = store.view(write.store, store.applied())?;
    for key in write.updates.iter().filter(|update| update.kind.replaces()).map(|update| &update.tuple.key) {
        if !view.metadata().relation_changes(&key.resource, &key.relation, *planned_at)?.is_empty() {
            return outdated;
        }
    }
    undo(store, batch, context, &guarded.undo)
}
