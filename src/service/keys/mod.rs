//! Creates, lists and removes *cluster keys*: the API keys that are part of the replicated state. The API decides who may.

mod source;
mod store_names;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, ViewSource};
use quorate_core::model::{
    ClusterKey, ClusterKeyRecord, Error, ErrorCode, IdempotencyKey, Revision, StoreId, StoreName, StoreRecord,
    StoreRef, StoreUlid, TimestampMs,
};
use quorate_raft::EnforcementPoints;
use quorate_runtime::security::{KeyEntry, Keyring};
use quorate_state_machine::{
    ChangeKeys, ClusterKeys, FeatureLevel, KeyChange, KeyRefusal, KeySelection, KeyedRequest, StoreState, codec,
};
use source::ReplicatedKeys;

use crate::backend::{Backend, proposal_result};
use crate::{Call, StoreService};

/// The most keys in one answer.
const KEYS_PER_LIST: usize = 1_000;
/// An answer ends with the key that takes it to about this size.
const LIST_BYTES: usize = 1 << 20;
/// What each store of a key adds to that size.
const STORE_BYTES: usize = 200;
/// The most keys that the answer to a removal names as created by the removed one.
const CREATED_KEYS_SHOWN: usize = 100;

/// A key with the stores that it names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedKey {
    pub record: ClusterKeyRecord,
    /// Each store, and the cluster to which it moves or has moved; empty for none.
    pub stores: Vec<(StoreRecord, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPage {
    pub keys: Vec<ListedKey>,
    /// The name after which the next page begins, unless this is the last one.
    pub next: Option<String>,
    /// The number of all keys, whatever the filter.
    pub total: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedKey {
    /// `None` if the request repeats an earlier one.
    pub key: Option<ListedKey>,
    /// Some of the keys that a key of this name created.
    pub created_keys: Vec<String>,
}

/// Creates, lists and removes cluster keys.
pub struct KeyService {
    backend: Arc<Backend>,
    stores: StoreService,
}

fn find_store(views: &dyn ViewSource, called: &StoreRef) -> Result<StoreRecord, Error> {
    if called.is_default() {
        return Ok(StoreRecord::of_default());
    }
    let unknown = || Error::new(ErrorCode::UnknownStore, format!("there is no store {called}")).with("store", called);
    views.directory().find_store(called)?.ok_or_else(unknown)
}

fn keyed(key: Option<IdempotencyKey>, request: &str) -> Option<KeyedRequest> {
    Some(KeyedRequest { key: key?, digest: *blake3::hash(request.as_bytes()).as_bytes() })
}

fn listed(views: &dyn ViewSource, stores: &StoreService, record: ClusterKeyRecord) -> Result<ListedKey, Error> {
    let mut named = Vec::new();
    // A store may have been deleted since the key was read.
    for store in record.key.named_stores().into_iter().filter_map(|id| find_store(views, &StoreRef::Ulid(id)).ok()) {
        let status = stores.status(store.id)?;
        let has_left = matches!(status.state, StoreState::Paused | StoreState::Sealed);
        named.push((store, if has_left { status.peer } else { String::new() }));
    }
    Ok(ListedKey { record, stores: named })
}

impl KeyService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), stores: StoreService::new(backend) }
    }

    /// Lets `keyring` admit the cluster keys. Only a node of a cluster does so: a backup has keys that were removed since.
    pub fn attach(&self, keyring: &Arc<Keyring>) {
        keyring.attach_cluster(Box::new(ReplicatedKeys(Arc::downgrade(&self.backend))));
        let _ = self.backend.keyring.set(Arc::clone(keyring));
    }

    /// The first time at which a cluster key will expire.
    pub fn next_expiry(&self) -> Option<TimestampMs> {
        let views = self.backend.views().ok()?;
        ClusterKeys(views.key_values()).next_expiry(views.clock_time()).ok()?
    }

    /// Refuses `name` for a store if the key of a deleted store would then reach it. `own` has the id of the store, and of those
    /// that it is a copy of.
    pub fn require_unclaimed<'a>(
        &'a self,
        call: Call,
        name: &'a StoreName,
        own: &'a [StoreUlid],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.backend.obstacle_to_name(call, name, own).await?.map_or(Ok(()), Err) })
    }

    fn keyring(&self) -> Result<&Keyring, Error> {
        const MESSAGE: &str = "only the nodes of a cluster store keys";
        self.backend.keyring.get().map(Arc::as_ref).ok_or_else(|| Error::new(ErrorCode::Unsupported, MESSAGE))
    }

    /// The state of this node, once it has all that was acknowledged before.
    async fn newest(&self, call: Call) -> Result<&Arc<dyn ViewSource>, Error> {
        let views = self.backend.views()?;
        views.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await?;
        Ok(views)
    }

    /// Stores a valid entry as a key, and returns that key. Waits for no other node: each catches up when it meets the key.
    pub fn create(
        &self,
        call: Call,
        entry: KeyEntry,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<ClusterKey, Error>> {
        Box::pin(async move {
            let name = &entry.name;
            let taken = |why: String| Err(Error::new(ErrorCode::KeyExists, format!("no key was created: {why}")));
            let keyring = self.keyring()?;
            self.backend.require_level(call.deadline, FeatureLevel::CLUSTER_KEYS, "cluster keys need").await?;
            if entry.expires.is_some_and(|expiry| expiry.has_passed()) {
                return Err(Error::new(ErrorCode::InvalidArgument, "no key was created: its expiry is in the past"));
            }
            // A node that is behind may know an earlier store of the same name.
            let is_bound = entry.named_stores().next().is_some();
            let views = if is_bound { self.newest(call).await? } else { self.backend.views()? };
            let new = entry.to_cluster_key(|store| Ok(find_store(&**views, store)?.ulid))?;
            if keyring.has_local_name(name) || keyring.has_local_hash(new.hash) {
                return taken(format!("this node's own keys have the name {name}, or the secret; choose another one"));
            }
            let request = keyed(key, &format!("create key\n{}", entry.to_toml()));
            let change = ChangeKeys { change: KeyChange::Create(Box::new(new.clone())), request };
            let result = proposal_result::<ChangeKeys>(self.backend.propose(call, change.into()).await?)?;
            match result.outcome {
                Ok(()) | Err(KeyRefusal::Exists) => {
                    self.backend.receipt(StoreId::DEFAULT, result.revision, result.repeated)?;
                    Ok(new)
                }
                Err(KeyRefusal::NameTaken) => taken(format!("the cluster has a key named {name}; choose another name")),
                Err(KeyRefusal::SecretTaken) => taken("another key has the secret; generate a new one".to_owned()),
                Err(KeyRefusal::SecretRemoved) => {
                    taken("a key with the secret was removed; generate a new one".to_owned())
                }
                Err(KeyRefusal::TooMany) => {
                    let limit = ClusterKey::MAX_COUNT;
                    let message = format!("no key was created: the limit of {limit} keys is reached; remove one first");
                    Err(Error::new(ErrorCode::ResourceExhausted, message))
                }
                Err(refusal @ (KeyRefusal::Unknown | KeyRefusal::AuthorRemoved)) => {
                    Err(Error::new(ErrorCode::Internal, format!("the creation of a key ended with {refusal:?}")))
                }
            }
        })
    }

    /// Lists the keys of a store, or else of a creator, or else all, whose names are after `after`:
    /// at most `limit`, or as many as one answer may have if that is 0.
    pub fn list(
        &self,
        call: Call,
        store: Option<StoreRef>,
        created_by: Option<String>,
        after: String,
        limit: usize,
    ) -> BoxFuture<'_, Result<KeyPage, Error>> {
        Box::pin(async move {
            let limit = if limit == 0 { KEYS_PER_LIST } else { limit.min(KEYS_PER_LIST) };
            let (views, stores) = (Arc::clone(self.newest(call).await?), self.stores.clone());
            let list = move || {
                let selection = match (&store, &created_by) {
                    (None, None) => KeySelection::All,
                    (Some(store), _) => KeySelection::OfStore(find_store(&*views, store)?.ulid),
                    (None, Some(name)) => KeySelection::CreatedBy(name),
                };
                let state = ClusterKeys(views.key_values());
                let names = state.names(selection, &after, limit + 1)?;
                let (mut keys, mut bytes, mut next) = (Vec::new(), 0, None);
                for (at, name) in names.iter().enumerate() {
                    if at == limit || bytes >= LIST_BYTES {
                        next = Some(names[at - 1].clone());
                        break;
                    }
                    if let Some(record) = state.named(name)? {
                        bytes += codec::encoded_bytes(&record) + STORE_BYTES * record.key.named_stores().len();
                        keys.push(listed(&*views, &stores, record)?);
                    }
                }
                Ok(KeyPage { keys, next, total: state.summary()?.count })
            };
            self.backend.pool.run(call.deadline, list).await
        })
    }

    /// Removes a key, and returns once no node accepts it. Also waits before it fails for an unknown key, since an earlier call may
    /// have removed the key and not have waited to the end.
    pub fn remove(
        &self,
        call: Call,
        name: String,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<RemovedKey, Error>> {
        Box::pin(async move {
            let is_local = self.keyring()?.has_local_name(&name);
            self.backend.require_level(call.deadline, FeatureLevel::CLUSTER_KEYS, "cluster keys need").await?;
            let views = self.newest(call).await?;
            let before = ClusterKeys(views.key_values()).named(&name)?;
            let request = keyed(key, &format!("remove key\n{name}"));
            let change = ChangeKeys { change: KeyChange::Remove { name: name.clone() }, request };
            let result = proposal_result::<ChangeKeys>(self.backend.propose(call, change.into()).await?)?;
            self.backend.receipt(StoreId::DEFAULT, result.revision, result.repeated)?;
            self.await_nodes(call, &name, result.revision).await?;
            if result.outcome.is_err() {
                let advice = match is_local {
                    true => {
                        "it is one of this node's own keys, so remove it from the key file or the configuration of each node"
                    }
                    false => "see `quorate key list --cluster`",
                };
                let message = format!("the cluster has no key named {name}; {advice}");
                return Err(Error::new(ErrorCode::UnknownKey, message).with("name", name));
            }
            let state = ClusterKeys(views.key_values());
            let created_keys = state.names(KeySelection::CreatedBy(&name), "", CREATED_KEYS_SHOWN)?;
            let key = before.filter(|_| !result.repeated).map(|record| listed(&**views, &self.stores, record));
            Ok(RemovedKey { key: key.transpose()?, created_keys })
        })
    }

    /// Waits until each node has applied the entry at `at`, or can no longer accept a key by an earlier state.
    async fn await_nodes(&self, call: Call, name: &str, at: Revision) -> Result<(), Error> {
        let Some(points) = self.backend.points() else { return Ok(()) };
        let ceiling = self.backend.views()?.ceiling();
        // The time limit of requests is shorter than the wait for a silent node, and a client that sets none would wait.
        let deadline = match call.stream_deadline {
            Some(_) => call.deadline,
            None => call.deadline + EnforcementPoints::max_node_wait(ceiling),
        };
        let missing = match points.has_applied(at, deadline).await {
            true => Vec::from_iter(points.missing_nodes(at, ceiling, deadline).await.iter().map(ToString::to_string)),
            false => vec!["unknown".to_owned()],
        };
        if missing.is_empty() {
            return Ok(());
        }
        let missing = missing.join(",");
        let message = format!(
            "no write of the key {name} commits any more, but the deadline came before every node refused the key (missing \
             nodes: {missing}); repeat the removal with more time"
        );
        Err(Error::new(ErrorCode::NotEnforced, message).with("missing_nodes", missing))
    }
}
