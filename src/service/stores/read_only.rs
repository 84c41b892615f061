//! Makes a store read-only for all API keys but that of the migration that fills it, and *promotes* it (makes it
//! writable again). Also pauses and seals a store. The state machine enforces all of these for writes.

use futures::future::BoxFuture;
use quorate_consistency::Zookie;
use quorate_core::model::{Error, ErrorCode, StoreId, StoreRecord, StoreRef};
use quorate_state_machine::{JobRefusal, MigrationTarget, Refusal, StoreAlteration, StoreStatus};

use super::StoreService;
use crate::Call;

impl StoreService {
    /// The status of `store`, as far as this node has applied.
    pub fn status(&self, store: StoreId) -> Result<StoreStatus, Error> {
        let Ok(views) = self.backend.views() else { return Ok(StoreStatus::default()) };
        Ok(StoreStatus::read(views.key_values(), store)?)
    }

    /// Replaces the state and the peer of a store, if its status still has the version in `status`.
    pub async fn set_status(
        &self,
        call: Call,
        called: &StoreRef,
        status: StoreStatus,
    ) -> Result<(StoreRecord, Zookie), Error> {
        const CHANGED: &str = "the state of the store has changed meanwhile; is another `quorate store move` running?";
        let (store, zookie, refusal) = Box::pin(self.alter(call, called, StoreAlteration::SetState(status))).await?;
        match refusal {
            None => Ok((store, zookie)),
            Some(Refusal::Job(JobRefusal::Unfinished { job })) => Err(crate::jobs::unfinished(job)),
            Some(_) => Err(Error::new(ErrorCode::WrongState, CHANGED)),
        }
    }

    /// The name of the API key whose migration alone may write to `store`, as far as this node has applied.
    pub fn only_writer(&self, store: StoreId) -> Result<Option<String>, Error> {
        let Ok(views) = self.backend.views() else { return Ok(None) };
        let target = MigrationTarget::read(views.key_values(), store)?;
        Ok(target.filter(|target| !target.is_promoted).map(|target| target.writer))
    }

    /// Makes a store read-only for everybody but a migration with the API key named `writer`; `None` promotes the store.
    pub fn set_only_writer<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        writer: Option<String>,
    ) -> BoxFuture<'a, Result<StoreRecord, Error>> {
        Box::pin(async move {
            let change = writer.map_or(StoreAlteration::Promote, |writer| StoreAlteration::MakeReadOnly { writer });
            let (store, _, refusal) = self.alter(call, called, change).await?;
            if refusal.is_some() {
                let message = format!("nothing was changed: the store {called} was never read-only");
                return Err(Error::new(ErrorCode::WrongState, message));
            }
            Ok(store)
        })
    }
}
