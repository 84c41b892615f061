//! Lists, finds, creates and deletes stores. A *store* is one schema with its relationships: a namespace for a tenant
//! or an application. An *incomplete* store is still being filled by a restore, and decides nothing until then.

mod copy_steps;
mod copy_stream;
mod deleted_copies;
mod moving;
mod read_only;
mod records;
mod restore;
mod zookie_history;

use std::sync::Arc;
use std::time::Instant;

pub use copy_steps::check_max_silence;
pub(crate) use copy_steps::refusal_error as copy_refusal_error;
pub use deleted_copies::MissingSuspensions;
use futures::future::BoxFuture;
use quorate_consistency::{Requirement, ViewSource, Zookie};
use quorate_core::model::{Error, ErrorCode, Language, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid, limits};
use quorate_state_machine::{
    AlterStore, CreateStore, CreateStoreRefusal, DeleteStore, OpenfgaChange, Refusal, StoreAlteration, StoreSize,
};
pub use records::{StoreReader, StoreRecords};
pub use restore::{CompletedStore, OriginalStore};

pub(crate) use self::zookie_history::lost_zookies;
use crate::backend::{Backend, proposal_result, require_state};
use crate::{Call, StoreUse};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedStore {
    pub store: StoreRecord,
    /// The first state that includes it.
    pub zookie: Zookie,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreList {
    /// The stores, sorted by name, including the default one.
    pub stores: Vec<StoreRecord>,
    /// A state in which they existed.
    pub zookie: Zookie,
}

fn unknown(called: &StoreRef) -> Error {
    Error::new(ErrorCode::UnknownStore, format!("there is no store {called}")).with("store", called)
}

impl Backend {
    /// The name with which a suggested command goes to `store`; `None` for the default store, which needs none.
    pub(crate) fn suggested_name(&self, store: StoreId) -> Option<StoreName> {
        let record = self.views().ok()?.directory().store(store).ok()??;
        (store != StoreId::DEFAULT).then_some(record.name)
    }
}

/// Lists, finds, creates and deletes stores.
#[derive(Clone)]
pub struct StoreService {
    backend: Arc<Backend>,
}

impl StoreService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    /// The name with which a suggested command goes to `store`.
    pub fn suggested_name(&self, store: StoreId) -> Option<StoreName> {
        self.backend.suggested_name(store)
    }

    /// Finds a store by its name or id. If this node knows none, it may lack the entry that created it: then it first
    /// applies all that was acknowledged before this call, and looks again.
    pub async fn find_store(&self, called: &StoreRef, deadline: Instant) -> Result<StoreRecord, Error> {
        if called.is_default() {
            return Ok(StoreRecord::of_default());
        }
        match self.backend.views()?.directory().find_store(called)? {
            Some(found) => Ok(found),
            None => self.find_newest_store(called, deadline).await,
        }
    }

    /// Waits until this node's list of stores is as fresh as `call` requires, and no older than the ceiling.
    pub async fn await_fresh_stores(&self, call: Call) -> Result<(), Error> {
        self.backend.read_context(call, Requirement::MinimizeLatency).await.map(drop)
    }

    /// Finds a store by its name or id in the latest state.
    fn find_newest_store<'a>(
        &'a self,
        called: &'a StoreRef,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<StoreRecord, Error>> {
        Box::pin(async move {
            let views = self.backend.views()?;
            views.view(StoreId::DEFAULT, Requirement::FullyConsistent, deadline).await?;
            let found = views.directory().find_store(called)?;
            self.backend.await_stable_state(deadline).await?;
            found.ok_or_else(|| unknown(called))
        })
    }

    /// Lists stores sorted by name, after `after` if it is given: at most `limit`, or [`limits::STORES_PER_LIST`] if
    /// that is 0.
    pub fn list_stores(
        &self,
        call: Call,
        after: Option<StoreName>,
        limit: usize,
    ) -> BoxFuture<'_, Result<StoreList, Error>> {
        Box::pin(async move {
            let max_stores = if limit == 0 { limits::STORES_PER_LIST } else { limit.min(limits::STORES_PER_LIST) };
            let views = Arc::clone(self.backend.views()?);
            let view = views.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await?;
            let list = move || {
                let mut stores = views.directory().list_stores(after.as_ref(), max_stores)?;
                if after.is_none_or(|after| after.as_str() < StoreName::DEFAULT) {
                    stores.push(StoreRecord::of_default());
                    stores.sort_by(|a, b| a.name.cmp(&b.name));
                    stores.truncate(max_stores);
                }
                Ok(stores)
            };
            let stores = self.backend.pool.run(call.deadline, list).await?;
            self.backend.await_stable_state(call.deadline).await?;
            Ok(StoreList { stores, zookie: self.backend.zookie(StoreId::DEFAULT, view.revision())? })
        })
    }

    pub fn create_store(
        &self,
        call: Call,
        name: StoreName,
        language: Language,
    ) -> BoxFuture<'_, Result<CreatedStore, Error>> {
        self.create(call, Some(name), None, language, String::new())
    }

    /// Without a name, the store decides nothing until [`Self::complete_store`]. `id` can be the id that the store has in another
    /// cluster. `label` is its display name in OpenFGA's protocol; empty for its name.
    pub fn create(
        &self,
        call: Call,
        name: Option<StoreName>,
        id: Option<StoreUlid>,
        language: Language,
        label: String,
    ) -> BoxFuture<'_, Result<CreatedStore, Error>> {
        Box::pin(async move {
            let ulid = id.unwrap_or(StoreUlid::new(self.backend.views()?.now(), rand::random()));
            let name = name.unwrap_or_else(|| StoreRecord::name_while_incomplete(ulid));
            let create = CreateStore { ulid, name: name.clone(), language };
            let command = match label.as_str() {
                "" => create.into(),
                label => OpenfgaChange::CreateStore { create, label: label.to_owned() }.into(),
            };
            let created = proposal_result::<CreateStore>(self.backend.propose(call, command).await?)?;
            match created.outcome {
                Ok(id) => {
                    let zookie = self.backend.receipt(id, created.revision, created.repeated)?.zookie;
                    let store = StoreRecord { id, ulid, name, label, language, created_at: created.revision };
                    Ok(CreatedStore { store, zookie })
                }
                Err(CreateStoreRefusal::Exists) => {
                    let message =
                        format!("no store was created: the name {name} is already in use; choose another one");
                    Err(Error::new(ErrorCode::StoreExists, message).with("name", name))
                }
                Err(CreateStoreRefusal::TooMany { limit }) => {
                    let message =
                        format!("no store was created: the limit of {limit} stores is reached; delete one first");
                    Err(Error::new(ErrorCode::ResourceExhausted, message))
                }
            }
        })
    }

    /// The size of a store, as far as this node has applied. A node that is no member yet has the default store too, and knows none.
    pub fn size(&self, store: StoreId) -> Result<StoreSize, Error> {
        let Ok(views) = self.backend.views() else { return Ok(StoreSize::default()) };
        Ok(StoreSize::read(views.key_values(), store)?)
    }

    /// Replaces the limit of a store's relationships.
    pub fn set_limit<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
        relationships: Option<u64>,
    ) -> BoxFuture<'a, Result<StoreRecord, Error>> {
        Box::pin(async move { Ok(self.alter(call, called, StoreAlteration::SetLimit { relationships }).await?.0) })
    }

    async fn alter(
        &self,
        call: Call,
        called: &StoreRef,
        change: StoreAlteration,
    ) -> Result<(StoreRecord, Zookie, Option<Refusal>), Error> {
        let store = if called.is_default() {
            StoreRecord::of_default()
        } else {
            self.find_newest_store(called, call.deadline).await?
        };
        let applied = self.backend.propose(call, AlterStore { store: store.id, change }.into()).await?;
        match applied.outcome.refusal() {
            Some(Refusal::UnknownStore) => Err(unknown(called)),
            refusal => Ok((store.clone(), self.backend.zookie(store.id, applied.revision)?, refusal.cloned())),
        }
    }

    /// Deletes a store with all its content. The zookie names the first state without it.
    pub fn delete_store<'a>(
        &'a self,
        call: Call,
        called: &'a StoreRef,
    ) -> BoxFuture<'a, Result<(StoreRecord, Zookie), Error>> {
        Box::pin(async move {
            const DEFAULT: &str =
                "the default store cannot be deleted; delete its relationships, and write an empty schema";
            if called.is_default() {
                return Err(Error::new(ErrorCode::InvalidArgument, DEFAULT));
            }
            let store = self.find_newest_store(called, call.deadline).await?;
            let gone = proposal_result::<DeleteStore>(
                self.backend.propose(call, DeleteStore { ulid: store.ulid }.into()).await?,
            )?;
            let Ok(()) = gone.outcome;
            Ok((store, self.backend.receipt(StoreId::DEFAULT, gone.revision, gone.repeated)?.zookie))
        })
    }
}

/// Ends a stream whose store was deleted or sealed.
pub(crate) fn require_live(views: &dyn ViewSource, store: StoreId) -> Result<(), Error> {
    if !views.directory().has_store(store)? {
        return Err(Error::new(ErrorCode::UnknownStore, "the store was deleted with all its data"));
    }
    require_state(views, store, StoreUse::Decisions)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::UpdateKind;

    use super::*;
    use crate::testing::{SCHEMA, TestNode, call, key, update};
    use crate::{
        CheckItem, Consistency, Explain, ReadTuples, Services, Watch, WatchKinds, WatchStart, WriteSchema, WriteTuples,
    };

    fn name(text: &str) -> StoreName {
        StoreName::new(text).expect("valid")
    }

    fn named(text: &str) -> StoreRef {
        text.parse().expect("valid")
    }

    async fn created(services: &Services, text: &str) -> Call {
        let created = services.stores.create_store(call(), name(text), Language::Spicedb).await.expect("a new name");
        Call { store: created.store.id, ..call() }
    }

    async fn touch(services: &Services, call: Call, text: &str) -> Result<Zookie, Error> {
        let updates = vec![update(UpdateKind::Touch, text)];
        let written = services.tuples.write_tuples(call, WriteTuples { updates, ..WriteTuples::default() }).await?;
        Ok(written.zookie)
    }

    async fn check(services: &Services, call: Call, text: &str) -> Result<quorate_core::model::Decision, Error> {
        let key = key(text);
        let permission = key.relation;
        let context = quorate_core::caveat::CaveatContext::new();
        let item = CheckItem { resource: key.resource, permission, subject: key.subject, context };
        Ok(services
            .checks
            .check(call, (&Consistency::FullyConsistent).into(), item, Explain::No)
            .await?
            .answer
            .decision)
    }

    #[tokio::test]
    async fn stores_are_created_found_and_listed() {
        let (node, services) = TestNode::start();
        let create = |text| services.stores.create_store(call(), name(text), Language::Spicedb);
        let acme = create("acme").await.expect("a new name");
        for (taken, code) in [("acme", ErrorCode::StoreExists), ("default", ErrorCode::StoreExists)] {
            assert_eq!(create(taken).await.expect_err(taken).code, code);
        }
        for called in [named("acme"), StoreRef::Ulid(acme.store.ulid)] {
            assert_eq!(services.stores.find_store(&called, call().deadline).await, Ok(acme.store.clone()));
        }
        create("zoo").await.expect("a new name");
        let list = async |after: Option<&str>, limit| -> Vec<String> {
            let list = services.stores.list_stores(call(), after.map(name), limit).await.expect("there are some");
            list.stores.iter().map(|store| store.name.to_string()).collect()
        };
        assert_eq!(list(None, 0).await, ["acme", "default", "zoo"]);
        assert_eq!((list(None, 1).await, list(Some("acme"), 1).await), (vec!["acme".into()], vec!["default".into()]));
        assert_eq!(list(Some("default"), 9).await, ["zoo"]);
        node.asked.lock().clear();
        let unknown = services.stores.find_store(&named("other"), call().deadline).await.expect_err("there is none");
        assert_eq!(unknown.code, ErrorCode::UnknownStore);
        assert_eq!(*node.asked.lock(), [Requirement::FullyConsistent], "it may have been created elsewhere just now");
    }

    #[tokio::test]
    async fn stores_are_isolated_from_each_other() {
        const TUPLE: &str = "document:a#viewer@user:b";
        let (_, services) = TestNode::start();
        let one = created(&services, "one").await;
        let other = created(&services, "other").await;
        for store in [one, other, call()] {
            let unknown = services.schemas.read_schema(store).await.expect_err("none was written there");
            assert_eq!(unknown.code, ErrorCode::SchemaNotFound);
            // The same key in each: a repetition is one in its own store only.
            let key = quorate_core::model::IdempotencyKey::new("k").ok();
            let written = services.schemas.write_schema(store, WriteSchema { text: SCHEMA.to_owned(), key }).await;
            assert!(!written.expect("valid").replayed);
        }
        let token = touch(&services, one, TUPLE).await.expect("valid");
        let view = "document:a#view@user:b";
        assert_eq!(check(&services, one, view).await, Ok(quorate_core::model::Decision::Allowed));
        for store in [other, call()] {
            assert_eq!(check(&services, store, view).await, Ok(quorate_core::model::Decision::Denied));
        }

        let watch = |token: Zookie| Watch {
            start: WatchStart::After(token.encode()),
            object_types: Vec::new(),
            filters: Vec::new(),
            kinds: WatchKinds::default(),
        };
        services.watches.watch(one, watch(token)).await.expect("it goes on there");
        let refused = services.watches.watch(other, watch(token)).await.expect_err("it is of another store");
        assert_eq!(refused.code, ErrorCode::InvalidZookie);
        let read = |cursor, token: Zookie| ReadTuples {
            consistency: Consistency::AtLeastAsFresh(token.encode()),
            filter: quorate_core::model::TupleFilter {
                resource_type: Some(key(TUPLE).resource.object_type),
                ..Default::default()
            },
            limit: 1,
            cursor,
        };
        let mut pages = services.tuples.read_tuples(one, read(None, token)).await.expect("valid").pages;
        let cursor = pages.recv().await.expect("a page").expect("answers").remove(0).cursor;
        let refused =
            services.tuples.read_tuples(other, read(Some(cursor), token)).await.expect_err("it is of another store");
        assert_eq!(refused.code, ErrorCode::InvalidCursor);
        services.tuples.read_tuples(other, read(None, token)).await.expect("the log is one, and so are its states");
    }

    #[tokio::test]
    async fn a_store_that_is_deleted_is_gone_for_everybody() {
        const TUPLE: &str = "document:a#viewer@user:b";
        let (_, services) = TestNode::start();
        let store = created(&services, "acme").await;
        services.schemas.write_schema(store, SCHEMA.to_owned()).await.expect("valid");
        let before = touch(&services, store, TUPLE).await.expect("valid");
        let watch = Watch {
            start: WatchStart::Now,
            object_types: Vec::new(),
            filters: Vec::new(),
            kinds: WatchKinds::default(),
        };
        let mut events = services.watches.watch(store, watch).await.expect("it is there");

        services.stores.delete_store(call(), &named("default")).await.expect_err("it is always there");
        let (gone, _) = services.stores.delete_store(call(), &named("acme")).await.expect("it is there");
        assert_eq!(gone.id, store.store);
        let code = |error: Error| error.code;
        // A client that had found it should look again, and finds none.
        assert_eq!(touch(&services, store, TUPLE).await.map_err(code), Err(ErrorCode::StoreGone));
        assert_eq!(check(&services, store, TUPLE).await.map_err(code), Err(ErrorCode::StoreGone));
        let exactly = Consistency::AtExactSnapshot(before.encode());
        let reflected = services.schemas.reflect_schema(store, &exactly, Vec::new()).await;
        assert_eq!(reflected.map(drop).map_err(code), Err(ErrorCode::StoreGone), "in no state of before either");
        let found = services.stores.find_store(&named("acme"), call().deadline).await;
        assert_eq!(found.map_err(code), Err(ErrorCode::UnknownStore));
        let ended = events.recv().await.expect("a last word").expect_err("nothing more can come");
        assert_eq!(ended.code, ErrorCode::UnknownStore);
        assert_eq!(
            services.stores.delete_store(call(), &named("acme")).await.map_err(code).map(drop),
            Err(ErrorCode::UnknownStore)
        );

        let again = created(&services, "acme").await;
        assert_ne!(again.store, store.store);
        assert_eq!(touch(&services, store, TUPLE).await.map_err(code), Err(ErrorCode::StoreGone));
        let found = services.stores.find_store(&named("acme"), call().deadline).await.expect("it was made again");
        assert_eq!(found.id, again.store);
        assert_eq!(services.schemas.read_schema(again).await.map_err(code).map(drop), Err(ErrorCode::SchemaNotFound));
    }
}
