//! Applies the commands that keep, release, roll out and withdraw a store's schema versions other than the active one.
//! A rollout is a canary release of one version.
//!
//! A version that is being rolled out was validated when the rollout began. Since then every write is valid under both
//! versions: so the version can be activated, or withdrawn, whatever was written.

use quorate_core::model::{
    KeptSchema, Language, ModelUlid, RetiredSchema, Rollout, SchemaReleases, SchemaVersionId, StoreId, limits,
    text_hash,
};
use quorate_storage::store::{StateBatch, StateStore, StoreError, StoredSchema};

use super::RestoredStore;
use super::command_context::CommandContext;
use super::preconditions::{self, OrphanGuards};
use crate::{ChangeReleases, FeatureLevel, Outcome, Refusal, ReleaseChange, StartRollout, StoreState, StoreStatus};

/// Changes the versions of a store. Reads the committed state, so it must be the first entry of its batch.
pub(super) fn change<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    ChangeReleases { store: id, change }: &ChangeReleases,
) -> Result<Outcome, StoreError> {
    let id = *id;
    let at = context.at;
    let mut releases = batch.releases(id)?.as_deref().cloned().unwrap_or_default();
    let mut outcome = Outcome::Done;
    let changes_answers = match change {
        ReleaseChange::Keep { text } | ReleaseChange::KeepOnce { text, .. } => {
            let hash = text_hash(text);
            if let Some(kept) = releases.kept.iter().find(|kept| kept.hash == hash) {
                return Ok(Outcome::SchemaKept { version: kept.id });
            }
            let version = SchemaVersionId::new(at, text);
            if let Some(refusal) = keep(batch, id, &mut releases, context, version, text, false)? {
                return Ok(Outcome::Refused(refusal));
            }
            context.date_schema(batch, id)?;
            outcome = Outcome::SchemaKept { version };
            false
        }
        ReleaseChange::Release { version, text } => {
            match (releases.kept.iter_mut().find(|kept| kept.id == *version), text) {
                (Some(kept), _) => kept.released = true,
                (None, Some(text)) if SchemaVersionId::new(version.written_at(), text) == *version => {
                    if let Some(refusal) = keep(batch, id, &mut releases, context, *version, text, true)? {
                        return Ok(Outcome::Refused(refusal));
                    }
                    if is_being_filled(store, id, context.level)? {
                        RestoredStore::note_copied_version(batch, id, context.level, *version)?;
                    }
                }
                (None, _) => return Ok(Outcome::Refused(Refusal::UnknownVersion)),
            }
            releases.retired.retain(|retired| retired.id != *version);
            false
        }
        ReleaseChange::Restore { written_at, text, is_active } => {
            if !is_being_filled(store, id, context.level)? {
                return Ok(Outcome::Refused(Refusal::ValidationOutdated));
            }
            let version = SchemaVersionId::new(*written_at, text);
            if *is_active {
                batch.enforce_schema(id, at, *written_at, text)?;
            } else if releases.kept(version).is_none()
                && let Some(refusal) = keep(batch, id, &mut releases, context, version, text, false)?
            {
                return Ok(Outcome::Refused(refusal));
            }
            RestoredStore::note_copied_version(batch, id, context.level, version)?;
            *is_active
        }
        ReleaseChange::Retire { version } => {
            if let Some(rollout) = releases.rollout.filter(|rollout| rollout.version == *version) {
                return Ok(Outcome::Refused(Refusal::RolloutUnderWay { version: rollout.version }));
            }
            let Some(index) = releases.kept.iter().position(|kept| kept.id == *version) else {
                return Ok(Outcome::Refused(Refusal::UnknownVersion));
            };
            let KeptSchema { id, kept_at, .. } = releases.kept.remove(index);
            releases.retired.push(RetiredSchema { id, retired_at: at, kept_at });
            let forgotten = releases.retired.len().saturating_sub(limits::RETIRED_SCHEMAS);
            releases.retired.drain(..forgotten);
            false
        }
        ReleaseChange::StartRollout(start) => {
            if let Some(refusal) = check_start(store, batch, id, &releases, context, start)? {
                return Ok(Outcome::Refused(refusal));
            }
            let StartRollout { version, by, share, .. } = *start;
            releases.rollout = Some(Rollout { version, by, share, started_at: at });
            releases.stricter_since = at;
            true
        }
        ReleaseChange::StepRollout { version, share } => {
            let Some(rollout) = releases.rollout.as_mut().filter(|rollout| rollout.version == *version) else {
                return Ok(Outcome::Refused(Refusal::NoRollout));
            };
            rollout.share = *share;
            true
        }
        ReleaseChange::FinishRollout { version } => {
            let Some(rollout) = releases.rollout.take_if(|rollout| rollout.version == *version) else {
                return Ok(Outcome::Refused(Refusal::NoRollout));
            };
            let kept = releases.kept(rollout.version).map(|kept| kept.kept_at);
            let schema =
                kept.map(|kept_at| store.view(id, store.applied())?.metadata().kept_schema(kept_at)).transpose()?;
            let missing =
                || StoreError::Corrupt { location: "schema releases", what: "a text that is named is gone".into() };
            let schema = schema.flatten().ok_or_else(missing)?;
            let language = store.view(id, store.applied())?.metadata().schema()?.map(|in_force| in_force.language);
            enforce(batch, context, id, language, &schema)?;
            // Once active, the version is kept like every other schema, and needs no entry here unless it is released.
            releases.kept.retain(|kept| kept.released || kept.id != *version);
            true
        }
        ReleaseChange::StopRollout { version } => {
            if releases.rollout.take_if(|rollout| rollout.version == *version).is_none() {
                return Ok(Outcome::Refused(Refusal::NoRollout));
            }
            true
        }
    };
    batch.put_releases(id, at, &releases)?;
    if changes_answers {
        // Caches of answers must be notified.
        batch.put_change(id, at, &context.schema_change(String::new()))?;
    }
    Ok(outcome)
}

/// Whether a move or a restore may bring the store `id` the versions of its original.
fn is_being_filled<S: StateStore>(store: &S, id: StoreId, level: FeatureLevel) -> Result<bool, StoreError> {
    let is_receiving =
        level >= FeatureLevel::MOVED_STATE && StoreStatus::read(store, id)?.state == StoreState::Receiving;
    Ok(is_receiving || store.store(id)?.is_some_and(|record| record.is_incomplete()))
}

/// Activates a version, be it a schema or a model.
fn enforce<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    language: Option<Language>,
    StoredSchema { written_at, text, .. }: &StoredSchema,
) -> Result<(), StoreError> {
    match language {
        Some(Language::Openfga) => {
            let id = ModelUlid::new(context.now, context.op_id);
            batch.put_model(store, context.at, *written_at, id, text)
        }
        Some(Language::Spicedb) | None => batch.enforce_schema(store, context.at, *written_at, text),
    }
}

/// Keeps the text of a version, if there is room for it.
pub(super) fn keep<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    releases: &mut SchemaReleases,
    CommandContext { at, .. }: CommandContext<'_>,
    id: SchemaVersionId,
    text: &str,
    released: bool,
) -> Result<Option<Refusal>, StoreError> {
    if releases.kept.len() >= limits::KEPT_SCHEMAS {
        return Ok(Some(Refusal::TooManyVersions { limit: limits::KEPT_SCHEMAS as u64 }));
    }
    batch.keep_schema(store, at, id.written_at(), text)?;
    releases.kept.push(KeptSchema { id, kept_at: at, hash: text_hash(text), bytes: text.len() as u64, released });
    Ok(None)
}

/// Whether a version can begin to validate writes.
fn check_start<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    id: StoreId,
    releases: &SchemaReleases,
    context: CommandContext<'_>,
    start: &StartRollout,
) -> Result<Option<Refusal>, StoreError> {
    if let Some(Rollout { version, .. }) = releases.rollout {
        return Ok(Some(Refusal::RolloutUnderWay { version }));
    }
    if releases.kept(start.version).is_none() {
        return Ok(Some(Refusal::UnknownVersion));
    }
    if let Some(refusal) = preconditions::schema(batch, id, start.replaces)? {
        return Ok(Some(refusal));
    }
    if start.orphan_guards.is_empty() {
        return Ok(None);
    }
    let view = store.view(id, store.applied())?;
    let StartRollout { orphan_guards, validated_at, expired_by, .. } = start;
    let guards =
        OrphanGuards { store: id, filters: orphan_guards, validated_at: *validated_at, expired_by: *expired_by };
    preconditions::orphans(store, &*view, &guards, context.now, context.level)
}
