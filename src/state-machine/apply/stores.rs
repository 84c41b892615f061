//! Applies the commands that create, alter and delete stores (the namespaces of tenants). A store's content is not
//! deleted here: each node removes the content on its own when no readable revision includes it any more.
//!
//! These commands read the committed state, and no later entry is applied in the same batch. So the record of a store, read
//! from there, is right for every entry.

use std::sync::Arc;

use quorate_core::model::{StoreId, StoreName, StoreRecord, StoreRef, limits};
use quorate_storage::store::{ChangeRecord, MetaKey, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::applied_state::AppliedState;
use super::cached_state::CachedState;
use super::command_context::CommandContext;
use super::sources::{self, SourceTable};
use super::{
    DeletedCopy, DeletedStore, RestoredStore, cluster_keys, enforcement_points, floors, read_only_stores, received,
    shadows, store_sizes, store_states, suspensions,
};
use crate::{
    AlterStore, CommandBody, CreateStore, DeleteStore, FeatureLevel, Outcome, Refusal, StoreAlteration, codec,
};

/// Counts of the stores other than the default one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct StoreCounters {
    /// The highest number ever assigned to a store. Never decreases, so that no number is used twice.
    last: StoreId,
    stores: u64,
}

impl StoreCounters {
    fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        let Some(record) = store.meta(MetaKey::Stores)? else { return Ok(Self { last: StoreId::DEFAULT, stores: 0 }) };
        codec::decode(&record).map_err(|e| StoreError::Corrupt { location: "count of stores", what: e.to_string() })
    }

    fn write<B: StateBatch>(self, batch: &mut B) -> Result<(), StoreError> {
        batch.put_meta(MetaKey::Stores, &codec::encode(&self))
    }
}

/// Whether a command names a store that does not exist. Below [`FeatureLevel::STORES`], only the default store exists.
pub(super) fn is_unknown<S: StateStore>(
    store: &S,
    id: Option<StoreId>,
    level: FeatureLevel,
) -> Result<bool, StoreError> {
    let Some(id) = id.filter(|_| level >= FeatureLevel::STORES) else { return Ok(false) };
    Ok(!store.has_store(id)?)
}

pub(super) fn create<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    create: &CreateStore,
    label: &str,
) -> Result<Outcome, StoreError> {
    let CreateStore { ulid, name, language } = create;
    let is_taken = |called| Ok::<_, StoreError>(store.find_store(&called)?.is_some());
    if name.as_str() == StoreName::DEFAULT
        || is_taken(StoreRef::Name(name.clone()))?
        || is_taken(StoreRef::Ulid(*ulid))?
    {
        return Ok(Outcome::Refused(Refusal::StoreExists));
    }
    let StoreCounters { last, stores } = StoreCounters::read(store)?;
    // The highest possible number has no number after it to end its key range.
    let next = last.get().checked_add(1).filter(|next| *next < u32::MAX && stores < limits::STORES);
    let Some(id) = next.map(StoreId::new) else {
        return Ok(Outcome::Refused(Refusal::TooManyStores { limit: limits::STORES }));
    };
    let name = name.clone();
    let label = label.to_owned();
    let created = StoreRecord { id, ulid: *ulid, name, label, language: *language, created_at: context.at };
    batch.put_store(&created)?;
    if context.level >= FeatureLevel::STORE_SIZES {
        store_sizes::begin(batch, id)?;
    }
    StoreCounters { last: id, stores: stores + 1 }.write(batch)?;
    Ok(Outcome::StoreCreated { store: id })
}

/// Changes the name, the limit or the count of a store, or who may write to it.
pub(super) fn alter<S: StateStore>(
    state: &S,
    batch: &mut S::Batch<'_>,
    tables: (&mut AppliedState, &mut Arc<SourceTable>),
    context: CommandContext<'_>,
    AlterStore { store, change }: &AlterStore,
) -> Result<Outcome, StoreError> {
    match change {
        StoreAlteration::Complete { name } | StoreAlteration::CompleteCopy { name, .. } => {
            let Some(record) = state.store(*store)?.filter(StoreRecord::is_incomplete) else {
                return Ok(Outcome::Refused(Refusal::ValidationOutdated));
            };
            if name.as_str() == StoreName::DEFAULT || state.find_store(&StoreRef::Name(name.clone()))?.is_some() {
                return Ok(Outcome::Refused(Refusal::StoreExists));
            }
            batch.rename_store(&record, name)?;
            if let StoreAlteration::CompleteCopy { origin, .. } = *change {
                RestoredStore { origin, completed_at: context.at, time: context.now }.write(batch, *store)?;
            }
        }
        StoreAlteration::SetLimit { relationships } => {
            store_sizes::update(batch, *store, |size| size.limit = *relationships)?
        }
        StoreAlteration::Count { earlier } => store_sizes::update(batch, *store, |size| {
            if !std::mem::replace(&mut size.is_complete, true) {
                size.counted = size.counted.saturating_add(*earlier);
            }
        })?,
        StoreAlteration::MakeReadOnly { writer } => read_only_stores::make_read_only(batch, *store, writer)?,
        StoreAlteration::Promote => return read_only_stores::promote(batch, *store),
        StoreAlteration::SetState(status) => {
            let ulid = state.store(*store)?.unwrap_or_else(StoreRecord::of_default).ulid;
            return store_states::set(batch, context, (*store, ulid), status);
        }
        StoreAlteration::Receive { state: moved, .. } => {
            return received::receive(batch, tables, context, *store, moved);
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn delete<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    CachedState { jobs, floors, shadows, points, sources, suspensions: suspended, .. }: &mut CachedState,
    context: CommandContext<'_>,
    delete: DeleteStore,
) -> Result<Outcome, StoreError> {
    let Some(gone) = store.find_store(&StoreRef::Ulid(delete.ulid))? else {
        return Ok(Outcome::Refused(Refusal::UnknownStore));
    };
    let exemption = CommandBody::from(delete).descriptor().exemption;
    if let Some(refusal) = read_only_stores::refuse(batch, context, gone.id, exemption)? {
        return Ok(Outcome::Refused(refusal));
    }
    batch.delete_store(context.at, &gone)?;
    if context.level >= FeatureLevel::CONTINUOUS_BACKUP {
        let floors = Arc::clone(floors.of(gone.id));
        DeletedStore { record: gone.clone(), floors, at: context.at, time: context.now }.keep(batch, suspended)?;
    }
    DeletedCopy::keep(batch, &gone, suspended)?;
    cluster_keys::forget_store(store, batch, context, &gone)?;
    floors::forget(batch, floors, gone.id)?;
    shadows::forget(batch, shadows, gone.id)?;
    sources::forget(batch, sources, gone.id)?;
    super::jobs::forget(batch, jobs, context, gone.id)?;
    suspensions::forget(batch, suspended, gone.id)?;
    enforcement_points::forget(batch, points, gone.id)?;
    let StoreCounters { last, stores } = StoreCounters::read(store)?;
    StoreCounters { last, stores: stores.saturating_sub(1) }.write(batch)?;
    // This change wakes watchers of the store, and lets history release its data.
    let change = ChangeRecord { op_id: context.op_id, schema_changed: true, ..ChangeRecord::default() };
    batch.put_change(gone.id, context.at, &change)?;
    Ok(Outcome::Done)
}
