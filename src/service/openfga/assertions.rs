//! Stores and reads the assertions of an OpenFGA model. They are kept for test tools, and not evaluated here; only
//! their queries are validated.

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::limits::ASSERTIONS_BYTES;
use quorate_core::model::{Error, ErrorCode, ModelUlid};
use quorate_state_machine::OpenfgaChange;

use super::{CheckQuery, OpenfgaError, OpenfgaService, validation};
use crate::Call;
use crate::backend::proposal_result;

impl OpenfgaService {
    /// Replaces the assertions of a model by `bytes`, which encode `asserted`.
    pub fn write_assertions<'a>(
        &'a self,
        call: Call,
        model: ModelUlid,
        asserted: &'a [CheckQuery],
        bytes: Vec<u8>,
    ) -> BoxFuture<'a, Result<Zookie, OpenfgaError>> {
        Box::pin(async move {
            if bytes.len() > ASSERTIONS_BYTES {
                return Err(OpenfgaError::Validation(format!(
                    "the assertions have {} bytes; the limit is {ASSERTIONS_BYTES}",
                    bytes.len()
                )));
            }
            let model_context = self.model_context_at(call, Requirement::MinimizeLatency, Some(model)).await?;
            for CheckQuery { key, contextual, context: _ } in asserted {
                let schema = model_context.ready.schema();
                validation::query(schema, key)?;
                let fits = contextual.iter().try_for_each(|tuple| validation::tuple(schema, tuple));
                fits.map_err(|problem| OpenfgaError::Validation(problem.to_string()))?;
            }
            let change = OpenfgaChange::WriteAssertions { store: call.store, model, bytes };
            let written = proposal_result::<OpenfgaChange>(self.backend.propose(call, change.into()).await?)?;
            let refused = |refusal| Error::new(ErrorCode::Internal, format!("assertions came to {refusal:?}"));
            written.outcome.map_err(refused)?;
            Ok(self.backend.receipt(call.store, written.revision, written.repeated)?.zookie)
        })
    }

    /// The assertions of a model; empty if there are none.
    pub fn read_assertions(&self, call: Call, model: ModelUlid) -> BoxFuture<'_, Result<Vec<u8>, OpenfgaError>> {
        Box::pin(async move {
            let model_context = self.model_context_at(call, Requirement::FullyConsistent, Some(model)).await?;
            let view = model_context.read_context.view;
            let read = move || Ok(view.metadata().models().assertions(model)?);
            let assertions = self.backend.pool.run(call.deadline, read).await?;
            self.backend.await_stable_state(call.deadline).await?;
            Ok(assertions)
        })
    }
}
