//! Creates, finds, lists and deletes the stores of OpenFGA's API. Several stores may have the same display name, which
//! may contain spaces; each store also has a unique name for operators.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::engine::CancelToken;
use quorate_core::model::{
    Error, ErrorCode, Language, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid, TimestampMs,
};
use quorate_state_machine::{CreateStore, CreateStoreRefusal, OpenfgaChange};
use rand::random;

use super::{ListPage, OpenfgaError, OpenfgaService};
use crate::Call;
use crate::backend::proposal_result;

/// Stores that are read at once, if the first ones did not fill the page.
const AT_ONCE: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    pub id: StoreId,
    /// Its permanent id.
    pub ulid: StoreUlid,
    /// Its display name.
    pub name: String,
    pub created_at: TimestampMs,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListStores {
    /// Only stores after this one, in the order of their ids.
    pub after: Option<StoreUlid>,
    /// Only stores with this display name.
    pub name: Option<String>,
    pub limit: usize,
}

impl From<StoreRecord> for Store {
    fn from(StoreRecord { id, ulid, name, label, .. }: StoreRecord) -> Self {
        let name = if label.is_empty() { name.to_string() } else { label };
        Self { id, ulid, name, created_at: ulid.time() }
    }
}

impl OpenfgaService {
    /// Creates a store. `id` can be the id that it has elsewhere. `name` also becomes its unique name for operators, if
    /// it is valid as one, not taken, and gives no key of a deleted store access. If a store with this id and name already exists, the call succeeds.
    pub fn create_store(
        &self,
        call: Call,
        name: String,
        id: Option<StoreUlid>,
    ) -> BoxFuture<'_, Result<Store, OpenfgaError>> {
        Box::pin(async move {
            let ulid = id.unwrap_or(StoreUlid::new(self.backend.views()?.now(), random()));
            let own = StoreName::new(&format!("fga-{}", ulid.to_string().to_lowercase())).map_err(Error::from)?;
            let names = [(StoreName::new(&name).ok(), String::new()), (Some(own), name.clone())];
            for (called, label) in names {
                let Some(called) = called else { continue };
                if self.backend.obstacle_to_name(call, &called, &[ulid]).await?.is_some() {
                    continue;
                }
                let create = CreateStore { ulid, name: called, language: Language::Openfga };
                let change = OpenfgaChange::CreateStore { create, label };
                let created = proposal_result::<CreateStore>(self.backend.propose(call, change.into()).await?)?;
                match created.outcome {
                    Ok(id) => {
                        self.backend.receipt(id, created.revision, created.repeated)?;
                        return Ok(Store { id, ulid, name, created_at: ulid.time() });
                    }
                    Err(CreateStoreRefusal::Exists) => {}
                    Err(CreateStoreRefusal::TooMany { limit }) => {
                        let message =
                            format!("no store was created: the limit of {limit} stores is reached; delete one first");
                        return Err(Error::new(ErrorCode::ResourceExhausted, message).into());
                    }
                }
            }
            match self.find_store(ulid, call.deadline).await {
                Ok(store) if store.name == name => Ok(store),
                _ => Err(OpenfgaError::Conflict(format!("no store was created: another one has the id {ulid}"))),
            }
        })
    }

    /// Finds the store with this id. A store of another language does not count.
    pub fn find_store(&self, ulid: StoreUlid, deadline: Instant) -> BoxFuture<'_, Result<Store, OpenfgaError>> {
        Box::pin(async move {
            // This node may not know of a deletion yet.
            self.backend.views()?.view(StoreId::DEFAULT, Requirement::FullyConsistent, deadline).await?;
            let found = self.stores.find_store(&StoreRef::Ulid(ulid), deadline).await?;
            self.backend.await_stable_state(deadline).await?;
            if found.language == Language::Openfga { Ok(found.into()) } else { Err(OpenfgaError::StoreNotFound) }
        })
    }

    /// Stores in the order of their ids.
    pub fn list_stores(&self, call: Call, list: ListStores) -> BoxFuture<'_, Result<ListPage<Store>, OpenfgaError>> {
        Box::pin(async move {
            let views = Arc::clone(self.backend.views()?);
            views.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await?;
            let look = move |cancel_token: &CancelToken| {
                let ListStores { mut after, name, limit } = list;
                let is_meant = |store: &StoreRecord| {
                    let called = if store.label.is_empty() { store.name.as_str() } else { &store.label };
                    store.language == Language::Openfga
                        && !store.is_incomplete()
                        && name.as_ref().is_none_or(|name| name == called)
                };
                let mut items: Vec<Store> = Vec::new();
                let mut at_once = limit.saturating_add(1).min(AT_ONCE);
                while cancel_token.waits() {
                    let part = views.directory().list_stores_by_id(after, at_once)?;
                    let is_last = part.len() < at_once;
                    at_once = AT_ONCE;
                    after = part.last().map(|store| store.ulid);
                    items.extend(part.into_iter().filter(is_meant).map(Store::from));
                    if items.len() > limit || is_last {
                        let more = items.len() > limit;
                        items.truncate(limit);
                        return Ok(ListPage { items, more });
                    }
                }
                Err(Error::new(ErrorCode::DeadlineExceeded, "the deadline passed while the stores were listed"))
            };
            let page = self.backend.pool.evaluate(call.deadline, look).await?;
            self.backend.await_stable_state(call.deadline).await?;
            Ok(page)
        })
    }

    /// Deletes a store with all its content. Does nothing if there is none.
    pub fn delete_store(&self, call: Call, ulid: StoreUlid) -> BoxFuture<'_, Result<(), OpenfgaError>> {
        Box::pin(async move {
            let deleted = match self.find_store(ulid, call.deadline).await {
                Ok(_) => {
                    self.stores.delete_store(call, &StoreRef::Ulid(ulid)).await.map(drop).map_err(OpenfgaError::from)
                }
                Err(problem) => Err(problem),
            };
            match deleted {
                Err(OpenfgaError::StoreNotFound) => Ok(()),
                deleted => deleted,
            }
        })
    }
}
