//! Applies the state that a move copies beside schemas and relationships: sources with their rows, counters, and idempotency
//! keys. Only a store that is receiving takes this state, and only from the run that last set the store's status.

use std::sync::Arc;

use quorate_core::model::StoreId;
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::applied_state::AppliedState;
use super::command_context::CommandContext;
use super::store_states::{self, StoreState, StoreStatus};
use super::{SourceTable, idempotency, sources};
use crate::{MovedState, Outcome, Refusal};

pub(super) fn receive<B: StateBatch>(
    batch: &mut B,
    (state, table): (&mut AppliedState, &mut Arc<SourceTable>),
    context: CommandContext<'_>,
    store: StoreId,
    moved: &MovedState,
) -> Result<Outcome, StoreError> {
    let status = StoreStatus::decode(batch.cached_value(store, store_states::KEY)?)?;
    if status.state != StoreState::Receiving || context.author.is_none_or(|author| author.reason != status.run) {
        return Ok(Outcome::Refused(Refusal::MoveSuperseded));
    }
    match moved {
        MovedState::Settings { sources: moved, counters, is_final } => {
            if let Some(refusal) = sources::receive(batch, table, context, store, moved, *is_final)? {
                return Ok(Outcome::Refused(Refusal::Source(refusal)));
            }
            if batch.counters(store)? != *counters {
                batch.put_counters(store, context.at, counters)?;
            }
        }
        MovedState::RowData(_) if Mutant::MoveForgetsRows.is_on() => {}
        MovedState::Requests(_) if Mutant::MoveForgetsKeys.is_on() => {}
        MovedState::RowData(changes) => {
            for (key, value) in changes {
                batch.put_value(store, key, value.as_deref())?;
            }
        }
        MovedState::Requests(requests) => {
            for (request, outcome) in requests {
                idempotency::forget_other_content(batch, state, context, store, request)?;
                idempotency::remember(batch, state, context, store, request, outcome)?;
            }
        }
    }
    Ok(Outcome::Done)
}
