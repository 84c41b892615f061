//! Keeps the actor of each suspension that has one, in the key-value table of the default store, for as long as the
//! suspension's own record.
//!
//! ```text
//! z | from | type \0 id      the actor, as UTF-8
//! ```

use quorate_core::model::{StoreId, Suspension};
use quorate_storage::store::{KeyValues, StateBatch, StoreError};

use super::command_context::CommandContext;
use super::suspensions::key_with;

const PREFIX: u8 = b'z';

/// The person on whose behalf the terms of `suspension` were set, as its API key claimed.
pub fn suspension_actor(key_values: &dyn KeyValues, suspension: &Suspension) -> Result<Option<String>, StoreError> {
    let stored = key_values.stored_value(StoreId::DEFAULT, &key_with(PREFIX, suspension))?;
    Ok(stored.map(|actor| String::from_utf8_lossy(&actor).into_owned()))
}

/// Keeps the actor of the command that makes `suspension`.
pub(super) fn put<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    suspension: &Suspension,
) -> Result<(), StoreError> {
    let Some(actor) = context.author.and_then(|author| author.actor.as_ref()) else { return Ok(()) };
    batch.put_value(StoreId::DEFAULT, &key_with(PREFIX, suspension), Some(actor.as_bytes()))
}

pub(super) fn delete<B: StateBatch>(batch: &mut B, suspension: &Suspension) -> Result<(), StoreError> {
    let key = key_with(PREFIX, suspension);
    if batch.value(StoreId::DEFAULT, &key)?.is_none() {
        return Ok(());
    }
    batch.put_value(StoreId::DEFAULT, &key, None)
}
