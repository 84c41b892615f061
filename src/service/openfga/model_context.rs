//! The basis of an answer: the state, the model, and the relationships that the client sends along.

use std::sync::Arc;

use quorate_consistency::{AnswerTypes, Requirement};
use quorate_core::model::{Error, ModelUlid, Revision, Rollout, StoreId, StoreUlid, Tuple};
use quorate_runtime::request_attributes::with_decisions;
use quorate_storage::store::{Overlay, ReadView};

use super::{ModelAnswer, Openfga, OpenfgaError, validation};
use crate::read_context::{ReadContext, SchemaChoice};
use crate::schema_cache::ReadySchema;
use crate::{Call, Consistency};

/// The basis of an answer.
#[derive(Clone)]
pub(super) struct ModelContext {
    /// Evaluated against schema version `by` only.
    pub(super) basis: ReadContext,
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
        let view: Arc<dyn ReadView> = Arc::new(Overlay::new(Arc::clone(&self.basis.view), contextual));
        let basis = self.basis.judged_by_alone(self.by, view);
        Ok(Self { basis, ..self })
    }

    /// The revision by which apply knows the models that judged a write: since when they apply.
    pub(super) fn judged_by(&self) -> Revision {
        self.basis.judged_by(Some(self.at)).unwrap_or(self.at)
    }

    /// An answer on this basis.
    pub(super) fn judged<T>(&self, value: T) -> ModelAnswer<T> {
        ModelAnswer { value, model: self.model, zookie: self.basis.zookie }
    }
}

impl Openfga<'_> {
    /// The basis of a request about the objects in `scope`.
    pub(super) async fn settle(
        self,
        call: Call,
        consistency: &Consistency,
        scope: AnswerTypes<'_>,
        named: Option<ModelUlid>,
    ) -> Result<ModelContext, OpenfgaError> {
        let basis = self.0.basis_about(call, consistency, scope).await?;
        let basis = self.0.with_later_suspensions(call, basis).await?;
        let is_newest = matches!(consistency, Consistency::FullyConsistent | Consistency::AtExactSnapshot(_));
        self.under_model(call, basis, is_newest, named).await
    }

    /// The basis of a request that is about no objects.
    pub(super) async fn settle_at(
        self,
        call: Call,
        requirement: Requirement,
        named: Option<ModelUlid>,
    ) -> Result<ModelContext, OpenfgaError> {
        let basis = self.0.basis(call, requirement).await?;
        self.under_model(call, basis, requirement == Requirement::FullyConsistent, named).await
    }

    async fn under_model(
        self,
        call: Call,
        mut basis: ReadContext,
        is_newest: bool,
        named: Option<ModelUlid>,
    ) -> Result<ModelContext, OpenfgaError> {
        let mut found = self.place(&basis, named)?;
        if found.is_none() && !is_newest {
            // This node may lack the entry that wrote the model.
            basis = self.0.basis(call, Requirement::FullyConsistent).await?;
            found = self.place(&basis, named)?;
        }
        let Some(at) = found else {
            return Err(match named {
                Some(id) => OpenfgaError::ModelNotFound(id),
                None => OpenfgaError::NoModel(self.ulid(call.store)?),
            });
        };
        let view = Arc::clone(&basis.view);
        let by = SchemaChoice::Model(at);
        let basis = basis.judged_by_alone(by, view);
        let ready = self.ready(call, &basis, by).await?;
        // A schema of another language does not count.
        let Some(model) = ready.model else { return Err(OpenfgaError::NoModel(self.ulid(call.store)?)) };
        Ok(ModelContext { basis, by, ready, at, model, is_latest: named.is_none() })
    }

    /// The id by which clients know the store.
    fn ulid(self, store: StoreId) -> Result<StoreUlid, Error> {
        let found = self.0.views()?.directory().store(store)?;
        Ok(found.map_or(StoreUlid::DEFAULT, |store| store.ulid))
    }

    /// Switches to the candidate that is being rolled out, if the request `is_in` its part and names no model.
    pub(super) async fn rolled_out(
        self,
        call: Call,
        settled: ModelContext,
        is_in: impl Fn(&Rollout) -> bool,
    ) -> Result<ModelContext, OpenfgaError> {
        let rollout = settled.basis.rollout().filter(|(rollout, _)| settled.is_latest && is_in(rollout));
        let Some((_, by)) = rollout else { return Ok(settled) };
        let view = Arc::clone(&settled.basis.view);
        let basis = settled.basis.judged_by_alone(by, view);
        let ready = self.ready(call, &basis, by).await?;
        Ok(ModelContext { basis, by, ready, ..settled })
    }

    async fn ready(self, call: Call, basis: &ReadContext, by: SchemaChoice) -> Result<Arc<ReadySchema>, OpenfgaError> {
        if let Some(ready) = basis.ready_at_hand(by) {
            return Ok(ready);
        }
        let basis = basis.clone();
        Ok(self.0.pool.run(call.deadline, move || basis.ready(by)).await?)
    }

    /// The entry that wrote the model, if the state has it.
    fn place(self, basis: &ReadContext, named: Option<ModelUlid>) -> Result<Option<Revision>, OpenfgaError> {
        let found = match named {
            None => basis.view.metadata().schema_revision(),
            Some(id) => match self.0.schemas.named_model(basis.store, id).and_then(|ready| ready.revision) {
                Some(at) => Ok(Some(at).filter(|at| *at <= basis.view.revision())),
                None => basis.view.metadata().models().find(id),
            },
        };
        Ok(found.map_err(Error::from)?)
    }
}
