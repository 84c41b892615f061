//! `MemoryStore`, the in-memory storage backend: the reference that the RocksDB backend is compared with, and the
//! backend of tests that need no disk.
//!
//! Invariant: obvious correctness comes before speed. Every version is kept, and a scan sorts what it finds. It must not
//! share code with the store that it checks: no key codec, no iterator logic.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, RwLock};

use super::memory_state::{MemoryState, SchemaText, live_at, read, write};
use super::memory_view::{MemoryView, stored};
use super::revision_bounds::WriteOrder;
use super::writer::{WriterPermit, WriterSlot};
use super::{
    ChangeRecord, CommitObserver, ExpiredChanges, ExpiredPage, ExpiringTuple, Footprint, KeyValueVisitor, KeyValues,
    MetaKey, ModelBatch, Models, ReadView, RequestRecord, StateBatch, StateStore, StoreCatalog, StoreChange,
    StoreError, StoredModel, TupleReader as _,
};
use crate::model::{
    Counter, IdempotencyKey, ModelUlid, Qualifiers, Revision, SchemaReleases, StoreId, StoreName, StoreRecord,
    StoreRef, StoreUlid, TimestampMs, TupleFilter, TupleKey, WriteRecord,
};

/// A store that exists as long as the process. Expired revisions are refused, but their data is kept.
#[derive(Debug, Default)]
pub struct MemoryStore {
    /// Each view keeps the state that it was made of, so that [`MemoryStore::replace`] does not change what it shows.
    live: RwLock<Arc<RwLock<MemoryState>>>,
    writer: WriterSlot,
}

impl MemoryStore {
    /// An empty store at revision zero.
    pub fn new() -> Self {
        Self::default()
    }

    /// Copies the store: the copy is what a crash right now would leave of a durable one.
    pub fn fork(&self) -> Self {
        let copy = read(&self.state()).clone();
        Self { live: RwLock::new(Arc::new(RwLock::new(copy))), writer: WriterSlot::default() }
    }

    pub(super) fn state(&self) -> Arc<RwLock<MemoryState>> {
        Arc::clone(&read(&self.live))
    }

    /// All of `store` at `revision`.
    ///
    /// # Errors
    /// When the revision is not readable.
    pub fn read(&self, store: StoreId, revision: Revision) -> Result<MemoryView, StoreError> {
        read(&self.state()).retained().check(revision)?;
        Ok(MemoryView { state: self.state(), store, revision })
    }

    /// Passes the whole state to `show`, for saving.
    pub fn with_state<T>(&self, show: impl FnOnce(&MemoryState) -> T) -> T {
        show(&read(&self.state()))
    }

    /// Replaces everything by `next`. Views made before keep what they show.
    ///
    /// # Errors
    /// When `next` is older than the present state: what was readable must not vanish.
    pub fn replace(&self, next: MemoryState) -> Result<(), StoreError> {
        let permit = self.writer.take();
        let applied = read(&self.state()).applied;
        if next.applied < applied {
            let what = format!("it is at revision {}, below the applied {applied}", next.applied);
            return Err(StoreError::Corrupt { location: "checkpoint", what });
        }
        let applied = next.applied;
        *write(&self.live) = Arc::new(RwLock::new(next.indexed()));
        permit.replaced(applied);
        Ok(())
    }
}

impl StateStore for MemoryStore {
    type Batch<'a> = MemoryBatch<'a>;

    fn meta(&self, key: MetaKey) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(read(&self.state()).meta.get(&key).cloned())
    }

    fn applied(&self) -> Revision {
        read(&self.state()).applied
    }

    fn oldest(&self) -> Revision {
        read(&self.state()).oldest
    }

    fn footprint(&self) -> Footprint {
        Footprint::default()
    }

    fn expired(
        &self,
        after: Option<&ExpiringTuple>,
        until: TimestampMs,
        limit: usize,
    ) -> Result<ExpiredPage, StoreError> {
        Ok(read(&self.state()).expired(after, until, limit))
    }

    fn count_expired(
        &self,
        after: Option<&ExpiringTuple>,
        until: TimestampMs,
        limit: usize,
    ) -> Result<usize, StoreError> {
        Ok(read(&self.state()).expired(after, until, limit).found.len())
    }

    fn view(&self, store: StoreId, revision: Revision) -> Result<Arc<dyn ReadView>, StoreError> {
        Ok(Arc::new(self.read(store, revision)?))
    }

    fn changes(
        &self,
        store: StoreId,
        after: Revision,
        through: Revision,
        visit: &mut dyn FnMut(Revision, ChangeRecord) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let state = self.state();
        let state = read(&state);
        state.retained().check(through)?;
        state.retained().check(after)?;
        let records: Vec<(Revision, ChangeRecord)> = match state.stores.get(&store) {
            None => return Ok(()),
            Some(tenant) => tenant
                .changes
                .iter()
                .filter(|(at, _)| **at > after && **at <= through)
                .map(|(at, change)| (*at, change.clone()))
                .collect(),
        };
        drop(state);
        for (at, change) in records {
            if visit(at, change).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn expired_changes(&self, store: StoreId) -> Result<ExpiredChanges, StoreError> {
        let state = self.state();
        let state = read(&state);
        let last = state.stores.get(&store).and_then(|tenant| tenant.changes.range(..=state.oldest).next_back());
        let time = last.and_then(|(_, change)| change.written_at());
        Ok(time.map_or(ExpiredChanges::Unknown, ExpiredChanges::Until))
    }

    fn changed_within(&self, after: Revision, through: Revision) -> Result<bool, StoreError> {
        let within = |at: &Revision| *at > after && *at <= through;
        Ok(read(&self.state()).stores.values().any(|tenant| tenant.changes.keys().any(within)))
    }

    fn observe(&self, observer: Arc<dyn CommitObserver>) {
        self.writer.observe(observer);
    }

    fn batch(&self) -> MemoryBatch<'_> {
        let permit = self.writer.take();
        let order = WriteOrder::above(read(&self.state()).retained());
        MemoryBatch { state: self.state(), staged: Staged::default(), order, permit }
    }
}

/// The writes of a batch that is not committed yet.
#[derive(Debug, Default)]
pub(super) struct Staged {
    /// In the order of writing: a later write of the same tuple at the same revision replaces the earlier one.
    tuples: Vec<(StoreId, Revision, TupleKey, Option<Qualifiers>)>,
    write_times: Vec<(StoreId, Revision, TupleKey, TimestampMs)>,
    write_records: Vec<(StoreId, Revision, WriteRecord)>,
    pub(super) schemas: Vec<(StoreId, Revision, SchemaText)>,
    pub(super) assertions: Vec<(StoreId, ModelUlid, Vec<u8>)>,
    counters: Vec<(StoreId, Revision, Vec<Counter>)>,
    releases: Vec<(StoreId, Revision, Arc<SchemaReleases>)>,
    kept: Vec<(StoreId, Revision, SchemaText)>,
    changes: Vec<(StoreId, Revision, ChangeRecord)>,
    /// `None` for a forgotten request.
    requests: BTreeMap<(StoreId, IdempotencyKey), Option<RequestRecord>>,
    directory: BTreeMap<StoreId, Option<StoreRecord>>,
    /// `None` for a deleted key.
    key_values: BTreeMap<(StoreId, Vec<u8>), Option<Vec<u8>>>,
    meta: BTreeMap<MetaKey, Vec<u8>>,
}

/// The open batch of a [`MemoryStore`].
#[derive(Debug)]
pub struct MemoryBatch<'a> {
    pub(super) state: Arc<RwLock<MemoryState>>,
    pub(super) staged: Staged,
    pub(super) order: WriteOrder,
    permit: WriterPermit<'a>,
}

impl StateBatch for MemoryBatch<'_> {
    fn lookup_written(&mut self, store: StoreId, key: &TupleKey) -> Result<Option<(Revision, Qualifiers)>, StoreError> {
        let own = self.staged.tuples.iter().rev().find(|(s, _, k, _)| *s == store && k == key);
        if let Some((_, at, _, what)) = own {
            return Ok(what.clone().map(|qualifiers| (*at, qualifiers)));
        }
        let state = read(&self.state);
        let latest = state.stores.get(&store).and_then(|tenant| tenant.versions(key)?.iter().next_back());
        Ok(latest.and_then(|(at, what)| Some((*at, what.clone()?))))
    }

    fn other_values(
        &mut self,
        store: StoreId,
        values: &mut dyn Iterator<Item = &TupleKey>,
    ) -> Result<Vec<TupleKey>, StoreError> {
        let revision = read(&self.state).applied;
        let view = MemoryView { state: Arc::clone(&self.state), store, revision };
        let mut others = Vec::new();
        for value in values {
            let filter = TupleFilter {
                resource_type: Some(value.resource.object_type.clone()),
                resource_id: Some(value.resource.object_id.clone()),
                relation: Some(value.relation.clone()),
                ..TupleFilter::default()
            };
            view.scan(&filter, None, &mut |row| {
                others.extend((row.tuple.key != *value).then_some(row.tuple.key));
                ControlFlow::Continue(())
            })?;
        }
        Ok(others)
    }

    fn value(&mut self, store: StoreId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let map_key = (store, key.to_vec());
        match self.staged.key_values.get(&map_key) {
            Some(own) => Ok(own.clone()),
            None => Ok(read(&self.state).key_values.get(&map_key).cloned()),
        }
    }

    fn put_value(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        self.staged.key_values.insert((store, key.to_vec()), value.map(<[u8]>::to_vec));
        Ok(())
    }

    fn schema_revision(&mut self, store: StoreId) -> Result<Option<Revision>, StoreError> {
        let own = self.staged.schemas.iter().rev().find(|(s, _, _)| *s == store).map(|(_, at, _)| *at);
        let state = read(&self.state);
        let stored = state.stores.get(&store).and_then(|tenant| tenant.schemas.keys().next_back()).copied();
        Ok(own.or(stored))
    }

    fn counters(&mut self, store: StoreId) -> Result<Vec<Counter>, StoreError> {
        if let Some((_, _, own)) = self.staged.counters.iter().rev().find(|(s, _, _)| *s == store) {
            return Ok(own.clone());
        }
        let state = read(&self.state);
        let stored = state.stores.get(&store).and_then(|tenant| tenant.counters.values().next_back());
        Ok(stored.cloned().unwrap_or_default())
    }

    fn releases(&mut self, store: StoreId) -> Result<Option<Arc<SchemaReleases>>, StoreError> {
        let own = self.staged.releases.iter().rev().find(|(s, _, _)| *s == store).map(|(_, _, own)| Arc::clone(own));
        let state = read(&self.state);
        let stored = state.stores.get(&store).and_then(|tenant| tenant.releases.values().next_back());
        Ok(own.or_else(|| stored.cloned()))
    }

    fn request(&mut self, store: StoreId, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError> {
        let map_key = (store, key.clone());
        match self.staged.requests.get(&map_key) {
            Some(own) => Ok(own.clone()),
            None => Ok(read(&self.state).requests.get(&map_key).cloned()),
        }
    }

    fn oldest_request(
        &mut self,
        from: Revision,
    ) -> Result<Option<(StoreId, IdempotencyKey, RequestRecord)>, StoreError> {
        let mut remembered = read(&self.state).requests.clone();
        for (map_key, own) in &self.staged.requests {
            match own {
                Some(record) => drop(remembered.insert(map_key.clone(), record.clone())),
                None => drop(remembered.remove(map_key)),
            }
        }
        let there = remembered.into_iter().filter(|(_, record)| record.at >= from);
        let oldest = there.min_by(|(a, first), (b, second)| (first.at, a).cmp(&(second.at, b)));
        Ok(oldest.map(|((store, key), record)| (store, key, record)))
    }

    fn put_store(&mut self, store: &StoreRecord) -> Result<(), StoreError> {
        self.order.note(store.created_at);
        self.staged.directory.insert(store.id, Some(store.clone()));
        Ok(())
    }

    fn rename_store(&mut self, store: &StoreRecord, name: &StoreName) -> Result<(), StoreError> {
        self.staged.directory.insert(store.id, Some(StoreRecord { name: name.clone(), ..store.clone() }));
        Ok(())
    }

    fn delete_store(&mut self, at: Revision, store: &StoreRecord) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.directory.insert(store.id, None);
        self.permit.note(store.id, at, StoreChange::DeleteStore);
        Ok(())
    }

    fn put_unreported(
        &mut self,
        store: StoreId,
        at: Revision,
        key: &TupleKey,
        qualifiers: Option<&Qualifiers>,
        time: Option<TimestampMs>,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.tuples.push((store, at, key.clone(), qualifiers.cloned()));
        self.staged.write_times.extend(time.map(|time| (store, at, key.clone(), time)));
        Ok(())
    }

    fn report(&mut self, store: StoreId, at: Revision, change: StoreChange) {
        self.permit.note(store, at, change);
    }

    fn index_expirations(&mut self) -> Result<(), StoreError> {
        Ok(()) // All tuples are looked at whenever somebody asks.
    }

    fn keep_write_times(&mut self) -> Result<(), StoreError> {
        Ok(()) // The changelog is never collected here, and has them.
    }

    fn enforce_schema(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        text: &str,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.schemas.push((store, at, SchemaText { written_at, model: None, text: Arc::from(text) }));
        Ok(())
    }

    fn keep_schema(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        text: &str,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.kept.push((store, at, SchemaText { written_at, model: None, text: Arc::from(text) }));
        Ok(())
    }

    fn put_releases(&mut self, store: StoreId, at: Revision, releases: &SchemaReleases) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.releases.push((store, at, Arc::new(releases.clone())));
        Ok(())
    }

    fn put_counters(&mut self, store: StoreId, at: Revision, counters: &[Counter]) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.counters.push((store, at, counters.to_vec()));
        Ok(())
    }

    fn put_change(&mut self, store: StoreId, at: Revision, change: &ChangeRecord) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.changes.push((store, at, change.clone()));
        self.permit.note(store, at, StoreChange::Logged);
        Ok(())
    }

    fn put_write_record(&mut self, store: StoreId, at: Revision, record: &WriteRecord) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.write_records.push((store, at, record.clone()));
        Ok(())
    }

    fn put_request(&mut self, store: StoreId, key: &IdempotencyKey, record: &RequestRecord) -> Result<(), StoreError> {
        self.order.note(record.at);
        self.staged.requests.insert((store, key.clone()), Some(record.clone()));
        Ok(())
    }

    fn forget_request(&mut self, store: StoreId, key: &IdempotencyKey) -> Result<(), StoreError> {
        self.staged.requests.insert((store, key.clone()), None);
        Ok(())
    }

    fn expire_below(&mut self, oldest: Revision) {
        self.order.expire_below(oldest);
    }

    fn put_meta(&mut self, key: MetaKey, value: &[u8]) -> Result<(), StoreError> {
        self.staged.meta.insert(key, value.to_vec());
        Ok(())
    }

    fn commit(self, applied: Revision) -> Result<(), StoreError> {
        let retained = self.order.finish(applied);
        let mut state = write(&self.state);
        for (store, at, key, what) in self.staged.tuples {
            state.stores.entry(store).or_default().write(key, at, what);
        }
        for (store, at, key, time) in self.staged.write_times {
            state.stores.entry(store).or_default().write_times.insert((key, at), time);
        }
        for (store, at, record) in self.staged.write_records {
            state.stores.entry(store).or_default().write_records.insert(at, record);
        }
        for (store, at, text) in self.staged.schemas {
            state.stores.entry(store).or_default().schemas.insert(at, text);
        }
        for (store, model, bytes) in self.staged.assertions {
            state.stores.entry(store).or_default().assertions.insert(model, bytes);
        }
        for (store, at, counters) in self.staged.counters {
            state.stores.entry(store).or_default().counters.insert(at, counters);
        }
        for (store, at, releases) in self.staged.releases {
            state.stores.entry(store).or_default().releases.insert(at, releases);
        }
        for (store, at, text) in self.staged.kept {
            state.stores.entry(store).or_default().kept.insert(at, text);
        }
        for (store, at, change) in self.staged.changes {
            state.stores.entry(store).or_default().changes.insert(at, change);
        }
        for (map_key, record) in self.staged.requests {
            match record {
                Some(record) => drop(state.requests.insert(map_key, record)),
                None => drop(state.requests.remove(&map_key)),
            }
        }
        for (map_key, value) in self.staged.key_values {
            match value {
                Some(value) => drop(state.key_values.insert(map_key, value)),
                None => drop(state.key_values.remove(&map_key)),
            }
        }
        state.directory.extend(self.staged.directory);
        state.meta.extend(self.staged.meta);
        (state.oldest, state.applied) = (retained.oldest, retained.applied);
        drop(state);
        self.permit.committed(applied);
        Ok(())
    }
}

// The list of stores, in the store in memory: found by looking at every one.

impl StoreCatalog for MemoryStore {
    fn has_store(&self, store: StoreId) -> Result<bool, StoreError> {
        Ok(store == StoreId::DEFAULT || read(&self.state()).directory.get(&store).is_some_and(Option::is_some))
    }

    fn store(&self, store: StoreId) -> Result<Option<StoreRecord>, StoreError> {
        Ok(read(&self.state()).directory.get(&store).cloned().flatten())
    }

    fn find_store(&self, called: &StoreRef) -> Result<Option<StoreRecord>, StoreError> {
        Ok(read(&self.state()).directory.values().flatten().find(|store| store.is_called(called)).cloned())
    }

    fn list_stores(&self, after: Option<&StoreName>, limit: usize) -> Result<Vec<StoreRecord>, StoreError> {
        let mut found: Vec<StoreRecord> = read(&self.state()).directory.values().flatten().cloned().collect();
        found.retain(|store| after.is_none_or(|after| store.name > *after));
        found.sort_by(|a, b| a.name.cmp(&b.name));
        found.truncate(limit);
        Ok(found)
    }

    fn list_stores_by_id(&self, after: Option<StoreUlid>, limit: usize) -> Result<Vec<StoreRecord>, StoreError> {
        let mut found: Vec<StoreRecord> = read(&self.state()).directory.values().flatten().cloned().collect();
        found.retain(|store| after.is_none_or(|after| store.ulid > after));
        found.sort_by_key(|store| store.ulid);
        found.truncate(limit);
        Ok(found)
    }
}

// Expired tuples in the store in memory: found by looking at every tuple.

impl MemoryState {
    /// The first `limit` tuples after `after` that have expired at `until`.
    pub(super) fn expired(&self, after: Option<&ExpiringTuple>, until: TimestampMs, limit: usize) -> ExpiredPage {
        let mut found = Vec::new();
        let is_there = |store: &StoreId| self.directory.get(store).is_none_or(Option::is_some);
        for (store, tenant) in self.stores.iter().filter(|(store, _)| is_there(store)) {
            for ((resource, relation), subjects) in &tenant.tuples {
                for (subject, versions) in subjects {
                    let Some((written_at, qualifiers)) = live_at(versions, self.applied) else { continue };
                    let Some(expires_at) = qualifiers.expires_at.filter(|at| *at <= until) else { continue };
                    let resource = resource.clone();
                    let relation = relation.clone();
                    let key = TupleKey { resource, relation, subject: subject.clone() };
                    found.push(ExpiringTuple { expires_at, store: *store, key, written_at });
                }
            }
        }
        found.retain(|expiring| after.is_none_or(|after| expiring > after));
        found.sort();
        let more = found.len() > limit;
        found.truncate(limit);
        let next = found.last().filter(|_| more).cloned();
        ExpiredPage { found, next }
    }
}

// The key-value tables of the store in memory.

impl KeyValues for MemoryStore {
    fn kept(&self, store: StoreId, from: &[u8], until: &[u8], visit: KeyValueVisitor<'_>) -> Result<(), StoreError> {
        let state = self.state();
        let within = |key: &[u8]| key >= from && key < until;
        let found: Vec<(Vec<u8>, Vec<u8>)> = {
            let state = read(&state);
            let all = state.key_values.iter().filter(|((of, key), _)| *of == store && within(key));
            all.map(|((_, key), value)| (key.clone(), value.clone())).collect()
        };
        for (key, value) in found {
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

// Models in the store in memory: found by looking at every one.

impl Models for MemoryView {
    fn find(&self, id: ModelUlid) -> Result<Option<Revision>, StoreError> {
        Ok(self.of_store(|tenant| {
            let shown = tenant.schemas.range(..=self.revision);
            shown.filter(|(_, text)| text.model == Some(id)).map(|(at, _)| *at).next()
        }))
    }

    fn list(&self, before: Revision, limit: usize) -> Result<Vec<StoredModel>, StoreError> {
        let listed = self.of_store(|tenant| {
            let shown = tenant.schemas.range(..=self.revision).rev().filter(|(at, _)| **at < before);
            let models =
                shown.filter_map(|(at, text)| Some(StoredModel { id: text.model?, schema: stored((at, text)) }));
            Some(models.take(limit).collect())
        });
        Ok(listed.unwrap_or_default())
    }

    fn assertions(&self, id: ModelUlid) -> Result<Vec<u8>, StoreError> {
        Ok(self.of_store(|tenant| tenant.assertions.get(&id).cloned()).unwrap_or_default())
    }
}

impl ModelBatch for MemoryBatch<'_> {
    fn has_model(&mut self, store: StoreId, id: ModelUlid) -> Result<bool, StoreError> {
        let own = self.staged.schemas.iter().any(|(of, _, text)| *of == store && text.model == Some(id));
        let state = read(&self.state);
        let stored = state.stores.get(&store).into_iter().flat_map(|tenant| tenant.schemas.values());
        Ok(own || stored.into_iter().any(|text| text.model == Some(id)))
    }

    fn put_model(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        id: ModelUlid,
        text: &str,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        let text = SchemaText { written_at, model: Some(id), text: Arc::from(text) };
        self.staged.schemas.push((store, at, text));
        Ok(())
    }

    fn put_assertions(&mut self, store: StoreId, at: Revision, id: ModelUlid, bytes: &[u8]) -> Result<(), StoreError> {
        self.order.note(at);
        self.staged.assertions.push((store, id, bytes.to_vec()));
        Ok(())
    }
}
