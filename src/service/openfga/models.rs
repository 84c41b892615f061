//! Writes, reads and lists OpenFGA's authorization models. A model is never changed or removed; lists begin with the
//! newest.

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, IdempotencyKey, ModelUlid, Revision};
use quorate_core::schema::SchemaError;
use quorate_state_machine::{OpenfgaChange, OpenfgaRefusal, WriteModel};
use quorate_storage::store::StoredModel;
use rand::random;

use super::{ListPage, ModelAnswer, OpenfgaError, OpenfgaService};
use crate::backend::{Precheck, keyed, proposal_result};
use crate::request_digest::RepeatableWrite;
use crate::schema::ValidSchemaChange;
use crate::schema_text::to_stored;
use crate::{Call, WriteReceipt};

/// A list ends early after this many bytes of text: an answer is one message.
const LISTED_BYTES: usize = 8 << 20;

impl OpenfgaService {
    /// Writes a model, which is the latest from then on. `id` can be the id that it has elsewhere. If the same model
    /// already exists with this id, the write succeeds.
    pub fn write_model(
        &self,
        call: Call,
        text: String,
        id: Option<ModelUlid>,
    ) -> BoxFuture<'_, Result<ModelAnswer<()>, OpenfgaError>> {
        Box::pin(async move {
            let ModelAnswer { value: _, model, zookie } = self.write_model_once(call, text, id, None).await?;
            Ok(ModelAnswer { value: (), model, zookie })
        })
    }

    /// Writes a model with the client's idempotency key, if any. Returns whether it took effect before.
    pub fn write_model_once(
        &self,
        call: Call,
        text: String,
        id: Option<ModelUlid>,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<ModelAnswer<bool>, OpenfgaError>> {
        Box::pin(async move {
            let views = self.backend.views()?;
            let request = keyed(key, RepeatableWrite::Schema { text: &text });
            // A client that sent a message has not seen its JSON, so a position in that would mislead.
            let is_json = text.trim_start().starts_with('{');
            let describe = move |error: SchemaError| if is_json { error.message } else { error.to_string() };
            let validate = move || Ok(to_stored(text).map_err(describe));
            let text = self.backend.pool.run(call.deadline, validate).await?.map_err(OpenfgaError::InvalidModel)?;
            let id = id.unwrap_or(ModelUlid::new(views.now(), random()));
            let write = WriteModel { store: call.store, id, text: text.clone() };
            let change = match request {
                Some(request) => OpenfgaChange::WriteModelOnce { write, request },
                None => OpenfgaChange::WriteModel(write),
            };
            let written = proposal_result::<OpenfgaChange>(self.backend.propose(call, change.into()).await?)?;
            if written.outcome.is_err() && *self.read_model(call, id).await?.schema.text != *text {
                return Err(OpenfgaError::Conflict(format!("no model was written: another one has the id {id}")));
            }
            let model = if written.repeated { self.model_written_at(call, written.revision).await? } else { id };
            let WriteReceipt { zookie, replayed } =
                self.backend.receipt(call.store, written.revision, written.repeated)?;
            Ok(ModelAnswer { value: replayed, model, zookie })
        })
    }

    /// Writes a model in place of the one that `precheck` saw. `None` if that is no longer the only one in force.
    pub(crate) async fn replace_model(
        &self,
        call: Call,
        text: String,
        key: Option<IdempotencyKey>,
        precheck: Precheck<ValidSchemaChange>,
    ) -> Result<Option<(WriteReceipt, ModelUlid)>, Error> {
        let request = keyed(key, RepeatableWrite::Schema { text: &text });
        let text = self.backend.pool.run(call.deadline, move || Ok(to_stored(text)?)).await?;
        let id = ModelUlid::new(self.backend.views()?.now(), random());
        let write = WriteModel { store: call.store, id, text };
        let change = |validated: ValidSchemaChange| OpenfgaChange::ReplaceModel {
            write,
            replaces: validated.replaces,
            request: request.clone(),
        };
        let written = self.backend.propose_or_replay(call, request.as_ref(), precheck, change).await?;
        match written.outcome {
            Ok(()) => {}
            Err(OpenfgaRefusal::Outdated { .. }) => return Ok(None),
            Err(other) => {
                return Err(Error::new(ErrorCode::Internal, format!("the write of a model came to {other:?}")));
            }
        }
        let model = if written.repeated { self.model_written_at(call, written.revision).await? } else { id };
        Ok(Some((self.backend.receipt(call.store, written.revision, written.repeated)?, model)))
    }

    /// The model that the entry at `at` wrote.
    async fn model_written_at(&self, call: Call, at: Revision) -> Result<ModelUlid, OpenfgaError> {
        let view = self.backend.read_context(call, Requirement::AtLeastAsFresh(at)).await?.view;
        let after = Revision::new(at.index().saturating_add(1));
        let found =
            self.backend.pool.run(call.deadline, move || Ok(view.metadata().models().list(after, 1)?.pop())).await?;
        let missing = || Error::new(ErrorCode::Internal, format!("the model written at {at} is missing"));
        Ok(found.filter(|model| model.schema.revision == at).ok_or_else(missing)?.id)
    }

    /// A model as it was written.
    pub fn read_model(&self, call: Call, id: ModelUlid) -> BoxFuture<'_, Result<StoredModel, OpenfgaError>> {
        Box::pin(async move {
            // It never changes, so any state that has it will do.
            let model_context = self.model_context_at(call, Requirement::MinimizeLatency, Some(id)).await?;
            let view = model_context.read_context.view;
            let at = model_context.at;
            let after = Revision::new(at.index().saturating_add(1));
            let found =
                self.backend.pool.run(call.deadline, move || Ok(view.metadata().models().list(after, 1)?)).await?;
            found.into_iter().find(|model| model.id == id).ok_or(OpenfgaError::ModelNotFound(id))
        })
    }

    /// Lists at most `limit` models from the newest to the oldest, beginning after `after` if there is one.
    pub fn list_models(
        &self,
        call: Call,
        after: Option<ModelUlid>,
        limit: usize,
    ) -> BoxFuture<'_, Result<ListPage<StoredModel>, OpenfgaError>> {
        Box::pin(async move {
            let view = self.backend.read_context(call, Requirement::FullyConsistent).await?.view;
            let list = move || {
                let mut before = match after {
                    None => Revision::new(u64::MAX),
                    Some(id) => match view.metadata().models().find(id)? {
                        Some(at) => at,
                        None => return Ok(None),
                    },
                };
                let mut items = Vec::new();
                let mut bytes = 0;
                while items.len() < limit && bytes < LISTED_BYTES {
                    let Some(next) = view.metadata().models().list(before, 1)?.pop() else {
                        return Ok(Some(ListPage { items, more: false }));
                    };
                    before = next.schema.revision;
                    bytes += next.schema.text.len();
                    items.push(next);
                }
                Ok(Some(ListPage { items, more: !view.metadata().models().list(before, 1)?.is_empty() }))
            };
            self.backend.pool.run(call.deadline, list).await?.ok_or(OpenfgaError::InvalidCursor)
        })
    }
}
