//! Determines the data that an OpenFGA request is evaluated against: the snapshot, the authorization model, and the
//! contextual tuples that the client sends.

use std::sync::Arc;

use quorate_consistency::{AnswerTypes, Requirement};
use quorate_core::model::{Error, ModelUlid, Revision, Rollout, RolloutBy, StoreId, StoreUlid, Tuple};
use quorate_runtime::request_attributes::with_decisions;
use quorate_storage::store::{Overlay, ReadView};

use super::{ModelAnswer, OpenfgaError, OpenfgaService, validation};
use crate::backend::{ReadContext, ReadPath, SchemaChoice};
use crate::lookup::Division;
use crate::schema_cache::ReadySchema;
use crate::{Call, Consistency};

/// The read context of an answer.
#[derive(Clone)]
pub(super) struct ModelContext {
    /// Evaluated against schema version `by` only.
    pub(super) read_context: ReadContext,
    /// The model, or the candidate that replaces it for a part of the requests.
    pub(super) by: SchemaChoice,
    pub(super) ready: Arc<ReadySchema>,
    /// The entry that wrote the model.
    pub(super) at: Revision,
    pub(super) model: ModelUlid,
    /// Whether the request names no model.
    is_latest: bool,
}

impl ModelContext {
    /// Adds relationships that count beside the stored ones, if the model accepts them.
    pub(super) fn with(self, contextual: Vec<Tuple>) -> Result<Self, OpenfgaError> {
        if contextual.is_empty() {
            return Ok(self);
        }
        contextual.iter().try_for_each(|tuple| validation::tuple(self.ready.schema(), tuple))?;
        with_decisions(|decisions| decisions.bring(&contextual));
        // Of several with the same key, the first counts in OpenFGA, but the last in an overlay.
        let contextual = contextual.into_iter().rev();
        let view: Arc<dyn ReadView> = Arc::new(Overlay::new(Arc::clone(&self.read_context.view), contextual));
        let read_context = self.read_context.pinned_to(self.by, view);
        Ok(Self { read_context, ..self })
    }

    /// The rollout that divides a list of users or of objects, if the request names no model.
    pub(super) fn division(&self, listed: RolloutBy) -> Option<Division> {
        let (rollout, new) = self.read_context.rollout().filter(|_| self.is_latest)?;
        rollout.divides_list_of(listed).then_some((rollout, [SchemaChoice::Model(self.at), new]))
    }

    /// The revision by which apply knows the models that validated a write: since when they apply.
    pub(super) fn validation_revision(&self) -> Revision {
        self.read_context.validation_revision(Some(self.at)).unwrap_or(self.at)
    }

    /// An answer on this read context.
    pub(super) fn answer<T>(&self, value: T) -> ModelAnswer<T> {
        ModelAnswer { value, model: self.model, zookie: self.read_context.zookie }
    }
}

impl OpenfgaService {
    /// The read context of a request about the objects in `scope`.
    pub(super) async fn model_context(
        &self,
        call: Call,
        consistency: &Consistency,
        scope: AnswerTypes<'_>,
        named: Option<ModelUlid>,
        path: ReadPath<'_>,
    ) -> Result<ModelContext, OpenfgaError> {
        let read_context = self.backend.context_with_floors(call, consistency, scope, path).await?;
        let read_context = self.backend.with_later_suspensions(call, read_context).await?;
        let is_newest = matches!(consistency, Consistency::FullyConsistent | Consistency::AtExactSnapshot(_));
        self.under_model(call, read_context, is_newest, named).await
    }

    /// The read context of a request that is about no objects.
    pub(super) async fn model_context_at(
        &self,
        call: Call,
        requirement: Requirement,
        named: Option<ModelUlid>,
    ) -> Result<ModelContext, OpenfgaError> {
        let read_context = self.backend.read_context(call, requirement).await?;
        self.under_model(call, read_context, requirement == Requirement::FullyConsistent, named).await
    }

    async fn under_model(
        &self,
        call: Call,
        mut read_context: ReadContext,
        is_newest: bool,
        named: Option<ModelUlid>,
    ) -> Result<ModelContext, OpenfgaError> {
        let mut found = self.model_revision(&read_context, named)?;
        if found.is_none() && !is_newest {
            // This node may lack the entry that wrote the model.
            read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            found = self.model_revision(&read_context, named)?;
        }
        let Some(at) = found else {
            return Err(match named {
                Some(id) => OpenfgaError::ModelNotFound(id),
                None => OpenfgaError::NoModel(self.ulid(call.store)?),
            });
        };
        let view = Arc::clone(&read_context.view);
        let by = SchemaChoice::Model(at);
        let read_context = read_context.pinned_to(by, view);
        let ready = self.ready(call, &read_context, by).await?;
        // A schema of another language does not count.
        let Some(model) = ready.model else { return Err(OpenfgaError::NoModel(self.ulid(call.store)?)) };
        Ok(ModelContext { read_context, by, ready, at, model, is_latest: named.is_none() })
    }

    /// The id by which clients know the store.
    fn ulid(&self, store: StoreId) -> Result<StoreUlid, Error> {
        let found = self.backend.views()?.directory().store(store)?;
        Ok(found.map_or(StoreUlid::DEFAULT, |store| store.ulid))
    }

    /// Switches to the candidate that is being rolled out, if the request `is_in` its part and names no model.
    pub(super) async fn rolled_out(
        &self,
        call: Call,
        model_context: ModelContext,
        is_in: impl Fn(&Rollout) -> bool,
    ) -> Result<ModelContext, OpenfgaError> {
        let rollout =
            model_context.read_context.rollout().filter(|(rollout, _)| model_context.is_latest && is_in(rollout));
        let Some((_, by)) = rollout else { return Ok(model_context) };
        let view = Arc::clone(&model_context.read_context.view);
        let read_context = model_context.read_context.pinned_to(by, view);
        let ready = self.ready(call, &read_context, by).await?;
        Ok(ModelContext { read_context, by, ready, ..model_context })
    }

    async fn ready(
        &self,
        call: Call,
        read_context: &ReadContext,
        by: SchemaChoice,
    ) -> Result<Arc<ReadySchema>, OpenfgaError> {
        if let Some(ready) = read_context.cached_schema(by) {
            return Ok(ready);
        }
        let read_context = read_context.clone();
        Ok(self.backend.pool.run(call.deadline, move || read_context.ready(by)).await?)
    }

    /// The entry that wrote the model, if the state has it.
    fn model_revision(
        &self,
        read_context: &ReadContext,
        named: Option<ModelUlid>,
    ) -> Result<Option<Revision>, OpenfgaError> {
        let found = match named {
            None => read_context.view.metadata().schema_revision(),
            Some(id) => match self.backend.schemas.named_model(read_context.store, id).and_then(|ready| ready.revision)
            {
                Some(at) => Ok(Some(at).filter(|at| *at <= read_context.view.revision())),
                None => read_context.view.metadata().models().find(id),
            },
        };
        Ok(found.map_err(Error::from)?)
    }
}
