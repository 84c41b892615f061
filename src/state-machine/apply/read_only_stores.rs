//! Makes the target store of a migration read-only for all other writers, until an operator *promotes* the store (opens
//! it for ordinary writes, and closes it to the migration). Suspensions, minimum consistency levels and administration
//! stay possible. The mark is a record in the store's key-value table, under the key `M`.
//!
//! The state machine enforces this, and not the node that receives a write, so the rule covers every later write in the
//! log.

use quorate_core::model::{Author, StoreId};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::{Deserialize, Serialize};

use super::command_context::CommandContext;
use super::copies;
use super::store_states::{self, StoreState, StoreStatus};
use crate::commands::descriptor::Exemption;
use crate::{CopyRefusal, FeatureLevel, Outcome, Refusal, codec};

const KEY: u8 = b'M';

/// A store that is, or was, the read-only target of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationTarget {
    /// The name of the migration's API key.
    pub writer: String,
    /// Whether the store takes everybody's writes again. The migration's are then refused: one that still runs would replay old
    /// grants over newer revocations.
    pub is_promoted: bool,
}

impl MigrationTarget {
    fn decode(record: Option<Vec<u8>>) -> Result<Option<Self>, StoreError> {
        let target = record.as_deref().map(codec::decode).transpose();
        target.map_err(|error| StoreError::Corrupt { location: "read-only stores", what: error.to_string() })
    }

    /// The record of `store`; `None` if the store was never read-only.
    pub fn read(state: &dyn KeyValues, store: StoreId) -> Result<Option<Self>, StoreError> {
        Self::decode(state.stored_value(store, &[KEY])?)
    }
}

pub(super) fn make_read_only<B: StateBatch>(batch: &mut B, store: StoreId, writer: &str) -> Result<(), StoreError> {
    let target = MigrationTarget { writer: writer.to_owned(), is_promoted: false };
    batch.put_value(store, &[KEY], Some(&codec::encode(&target)))
}

pub(super) fn is_read_only<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<bool, StoreError> {
    Ok(MigrationTarget::decode(batch.cached_value(store, KEY)?)?.is_some_and(|target| !target.is_promoted))
}

/// The name of the key of the store's last migration; empty if there was none.
pub(super) fn writer<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<String, StoreError> {
    Ok(MigrationTarget::decode(batch.cached_value(store, KEY)?)?.map(|target| target.writer).unwrap_or_default())
}

/// Makes `writer` the key of the store's migration, if a migration fills the store.
pub(super) fn replace_writer<B: StateBatch>(batch: &mut B, store: StoreId, writer: &str) -> Result<(), StoreError> {
    match MigrationTarget::decode(batch.cached_value(store, KEY)?)? {
        Some(MigrationTarget { is_promoted: false, .. }) => make_read_only(batch, store, writer),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn promote<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<Outcome, StoreError> {
    let Some(target) = MigrationTarget::decode(batch.cached_value(store, KEY)?)? else {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    };
    batch.put_value(store, &[KEY], Some(&codec::encode(&MigrationTarget { is_promoted: true, ..target })))?;
    Ok(Outcome::Done)
}

/// Whether a store that refuses ordinary writes takes a command with this exemption from everybody.
fn is_exempt(state: StoreState, exemption: Exemption) -> bool {
    match exemption {
        Exemption::Never | Exemption::KeepsPosition => false,
        Exemption::Always => true,
        Exemption::WhileOpen => state == StoreState::Open,
        Exemption::WhileSealed => state == StoreState::Sealed,
        Exemption::WhileOutOfService => !state.decides(),
    }
}

/// Refuses a change of `store` that its author may not make, or that the store's state forbids.
pub(super) fn refuse<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    exemption: Exemption,
) -> Result<Option<Refusal>, StoreError> {
    if context.level < FeatureLevel::READ_ONLY_STORES {
        return Ok(None);
    }
    let target = MigrationTarget::decode(batch.cached_value(store, KEY)?)?;
    let migration = context.author.filter(|author| author.operation == Author::MOVE);
    let is_migration = migration.zip(target.as_ref()).is_some_and(|(author, target)| author.key == target.writer);
    let StoreStatus { state, run, .. } = StoreStatus::decode(batch.cached_value(store, store_states::KEY)?)?;
    let is_other_run = migration.is_some_and(|it| it.reason.starts_with(Author::MOVE_RUN_PREFIX) && it.reason != run);
    if is_other_run && context.level >= FeatureLevel::STORE_STATES && !Mutant::MoveUnfenced.is_on() {
        return Ok(Some(Refusal::MoveSuperseded));
    }
    match state {
        StoreState::Open => {}
        StoreState::Receiving | StoreState::Sealed if exemption == Exemption::WhileOutOfService => return Ok(None),
        StoreState::Receiving | StoreState::Paused if is_migration => {}
        state => return Ok((!is_exempt(state, exemption)).then_some(Refusal::StoreNotOpen(state))),
    }
    let Some(MigrationTarget { writer, is_promoted }) = target else { return Ok(None) };
    if Mutant::PromotedTakesMigration.is_on() && is_promoted {
        return Ok(None);
    }
    if is_migration && exemption == Exemption::Never && copies::has_position(batch, store)? {
        return Ok(Some(Refusal::Copy(CopyRefusal::HasPosition)));
    }
    Ok(if is_promoted {
        is_migration.then_some(Refusal::StorePromoted)
    } else {
        (!is_migration && !is_exempt(state, exemption)).then_some(Refusal::StoreReadOnly { writer })
    })
}
