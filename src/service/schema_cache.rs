//! A cache of schemas that are ready for use: parsed, and planned for evaluation. A schema version is immutable, so an
//! entry never goes stale; the least recently used one is evicted.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::engine::Plan;
use quorate_core::model::{Error, ErrorCode, Language, ModelUlid, Revision, StoreId};
use quorate_core::schema::{self, Schema};
use quorate_storage::store::{ReadView, StoreError, StoredModel, StoredSchema};

/// Limit of versions: a handful of stores, each with the latest and a few that old zookies still ask for.
const KEPT: usize = 64;
/// Limit of the bytes of their texts. A ready schema takes some thirty times the memory of its text.
const KEPT_TEXT_BYTES: usize = 16 << 20;

/// One version of a schema, ready for use. If no schema was ever written, an empty one without a revision.
#[derive(Debug)]
pub(crate) struct ReadySchema {
    /// The entry that put it in force, or kept it.
    pub(crate) revision: Option<Revision>,
    /// Its model id, in a language that has models.
    pub(crate) model: Option<ModelUlid>,
    /// The text as it was written. One copy, however many explanations show it.
    pub(crate) text: Arc<str>,
    /// The evaluation plan, which includes the schema.
    pub(crate) plan: Plan,
    /// The decisions made with it, for a deliberate bug: a decision also depends on the state.
    #[cfg(feature = "testing")]
    pub(crate) decisions:
        Mutex<std::collections::HashMap<quorate_core::engine::CheckItem, quorate_core::model::Decision>>,
}

impl ReadySchema {
    /// An active schema, ready for use.
    pub(crate) fn new(revision: Option<Revision>, text: Arc<str>, schema: Schema) -> Self {
        Self::with_plan(revision, text, Plan::new(Arc::new(schema)))
    }

    /// The same schema, for relationships that `current` allows, which is in force.
    pub(crate) fn beside(&self, current: &Self) -> Self {
        let plan = Plan::beside(Arc::clone(self.plan.schema()), current.schema());
        Self::with_plan(self.revision, Arc::clone(&self.text), plan)
    }

    fn with_plan(revision: Option<Revision>, text: Arc<str>, plan: Plan) -> Self {
        Self {
            revision,
            model: None,
            text,
            plan,
            #[cfg(feature = "testing")]
            decisions: Mutex::default(),
        }
    }

    pub(crate) fn schema(&self) -> &Schema {
        self.plan.schema()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Key {
    store: StoreId,
    revision: Option<Revision>,
    /// The entry that put the active schema under which relationships were written, if that is another version.
    beside: Option<Revision>,
}

impl Key {
    /// The active version in `view`.
    fn active(store: StoreId, view: &dyn ReadView) -> Result<Self, StoreError> {
        Ok(Self { store, revision: view.metadata().schema_revision()?, beside: None })
    }

    /// The model that the entry at `at` wrote. In force or not, it determines itself which relationships count.
    fn model(store: StoreId, at: Revision) -> Self {
        Self { store, revision: Some(at), beside: None }
    }

    /// The version that the entry at `kept_at` kept.
    fn kept(store: StoreId, view: &dyn ReadView, kept_at: Revision) -> Result<Self, StoreError> {
        Ok(Self { store, revision: Some(kept_at), beside: view.metadata().schema_revision()? })
    }
}

/// The versions in use, the most recently used one last.
#[derive(Debug, Default)]
pub(crate) struct SchemaCache {
    entries: Mutex<Vec<Entry>>,
    /// The versions that are being prepared. Threads that need the same one wait for its lock, so that it is prepared
    /// once; threads that need another one do not wait.
    making: Mutex<Vec<(Key, Arc<Mutex<()>>)>>,
}

#[derive(Debug)]
struct Entry {
    key: Key,
    ready: Arc<ReadySchema>,
}

impl SchemaCache {
    /// The active schema in `view`. Reads storage and may parse: not for network threads.
    pub(crate) fn active(&self, store: StoreId, view: &dyn ReadView) -> Result<Arc<ReadySchema>, Error> {
        self.ready(Key::active(store, view)?, || Self::make(view))
    }

    /// The schema that the entry at `kept_at` kept, for relationships as the active one in `view` allows them.
    pub(crate) fn kept(
        &self,
        store: StoreId,
        view: &dyn ReadView,
        kept_at: Revision,
    ) -> Result<Arc<ReadySchema>, Error> {
        self.ready(Key::kept(store, view, kept_at)?, || self.make_kept(store, view, kept_at))
    }

    /// The model that the entry at `at` wrote.
    pub(crate) fn model(&self, store: StoreId, view: &dyn ReadView, at: Revision) -> Result<Arc<ReadySchema>, Error> {
        self.ready(Key::model(store, at), || Self::make_model(view, at))
    }

    fn ready(&self, key: Key, make: impl FnOnce() -> Result<ReadySchema, Error>) -> Result<Arc<ReadySchema>, Error> {
        if let Some(found) = self.lookup(key) {
            return Ok(found);
        }
        let turn = self.turn(key);
        let made = {
            let _turn = turn.lock();
            self.lookup(key).map_or_else(|| make().map(|ready| self.insert(key, Arc::new(ready))), Ok)
        };
        self.making.lock().retain(|(other, _)| *other != key);
        made
    }

    /// The lock to hold while this version is prepared.
    fn turn(&self, key: Key) -> Arc<Mutex<()>> {
        let mut making = self.making.lock();
        if let Some((_, turn)) = making.iter().find(|(other, _)| *other == key) {
            return Arc::clone(turn);
        }
        let turn = Arc::default();
        making.push((key, Arc::clone(&turn)));
        turn
    }

    fn make(view: &dyn ReadView) -> Result<ReadySchema, Error> {
        let Some(stored) = view.metadata().schema()? else {
            return Ok(ReadySchema::new(None, Arc::default(), Schema::default()));
        };
        if stored.language == Language::Openfga {
            return Self::make_model(view, stored.revision);
        }
        let schema = read(&stored)?;
        Ok(ReadySchema::new(Some(stored.revision), stored.text, schema))
    }

    fn make_model(view: &dyn ReadView, at: Revision) -> Result<ReadySchema, Error> {
        let newest = view.metadata().models().list(Revision::new(at.index().saturating_add(1)), 1)?.pop();
        let missing = || Error::new(ErrorCode::Internal, format!("the model written at {at} is missing"));
        let StoredModel { id, schema } = newest.filter(|it| it.schema.revision == at).ok_or_else(missing)?;
        let ready = ReadySchema::new(Some(at), Arc::clone(&schema.text), read(&schema)?);
        Ok(ReadySchema { model: Some(id), ..ready })
    }

    fn make_kept(&self, store: StoreId, view: &dyn ReadView, kept_at: Revision) -> Result<ReadySchema, Error> {
        let missing = || Error::new(ErrorCode::Internal, format!("the schema stored at {kept_at} is missing"));
        let stored = view.metadata().kept_schema(kept_at)?.ok_or_else(missing)?;
        let current = self.active(store, view)?;
        // A kept schema does not record its language, which is that of its store.
        let language = if current.model.is_some() { Language::Openfga } else { stored.language };
        let stored = StoredSchema { language, ..stored };
        let plan = Plan::beside(Arc::new(read(&stored)?), current.schema());
        Ok(ReadySchema::with_plan(Some(kept_at), stored.text, plan))
    }

    /// The active schema, if it is ready already. Neither parses nor waits for a thread that does.
    pub(crate) fn cached_active(&self, store: StoreId, view: &dyn ReadView) -> Option<Arc<ReadySchema>> {
        self.lookup(Key::active(store, view).ok()?)
    }

    /// The model that the entry at `at` wrote, if it is ready already.
    pub(crate) fn cached_model(&self, store: StoreId, at: Revision) -> Option<Arc<ReadySchema>> {
        self.lookup(Key::model(store, at))
    }

    /// The model with this id, if it is ready already.
    pub(crate) fn named_model(&self, store: StoreId, id: ModelUlid) -> Option<Arc<ReadySchema>> {
        let entries = self.entries.lock();
        let is_named = |entry: &&Entry| entry.key.store == store && entry.ready.model == Some(id);
        entries.iter().rev().find(is_named).map(|entry| Arc::clone(&entry.ready))
    }

    /// The version that the entry at `kept_at` kept, if it is ready already.
    pub(crate) fn cached_kept(
        &self,
        store: StoreId,
        view: &dyn ReadView,
        kept_at: Revision,
    ) -> Option<Arc<ReadySchema>> {
        self.lookup(Key::kept(store, view, kept_at).ok()?)
    }

    /// The version that was used last, for a deliberate bug: another one may be in force.
    #[cfg(feature = "testing")]
    pub(crate) fn last_used(&self) -> Option<Arc<ReadySchema>> {
        self.entries.lock().last().map(|entry| Arc::clone(&entry.ready))
    }

    fn lookup(&self, key: Key) -> Option<Arc<ReadySchema>> {
        let mut entries = self.entries.lock();
        let at = entries.iter().rposition(|entry| entry.key == key)?;
        // The last position is by far the most common one, and then nothing moves.
        entries[at..].rotate_left(1);
        entries.last().map(|entry| Arc::clone(&entry.ready))
    }

    fn insert(&self, key: Key, ready: Arc<ReadySchema>) -> Arc<ReadySchema> {
        let mut entries = self.entries.lock();
        let mut bytes = ready.text.len() + entries.iter().map(|entry| entry.ready.text.len()).sum::<usize>();
        let fits = |count: usize, bytes: usize| count < KEPT && bytes <= KEPT_TEXT_BYTES;
        let mut oldest = 0;
        while oldest < entries.len() && !fits(entries.len() - oldest, bytes) {
            bytes -= entries[oldest].ready.text.len();
            oldest += 1;
        }
        entries.drain(..oldest);
        entries.push(Entry { key, ready: Arc::clone(&ready) });
        ready
    }
}

fn read(stored: &StoredSchema) -> Result<Schema, Error> {
    schema::read(stored.language, &stored.text).map_err(|error| {
        let message = format!("the stored schema of revision {} is not valid here: {error}", stored.revision);
        Error::new(ErrorCode::Internal, message)
    })
}

#[cfg(test)]
mod tests {
    use quorate_storage::store::{MemoryStore, StateBatch as _, StateStore as _};

    use super::*;

    fn ready(text_bytes: usize) -> Arc<ReadySchema> {
        Arc::new(ReadySchema::new(None, " ".repeat(text_bytes).into(), Schema::default()))
    }

    #[test]
    fn the_least_recently_used_version_makes_room() {
        let cache = SchemaCache::default();
        let key = |n: usize| Key { store: StoreId::DEFAULT, revision: Some(Revision::new(n as u64)), beside: None };
        for n in 0..KEPT {
            cache.insert(key(n), ready(1));
        }
        assert!(cache.lookup(key(0)).is_some());
        cache.insert(key(KEPT), ready(1));
        assert!(cache.lookup(key(0)).is_some(), "was used");
        assert!(cache.lookup(key(1)).is_none(), "was the oldest");
        assert_eq!(cache.entries.lock().len(), KEPT);
        cache.insert(key(KEPT + 1), ready(KEPT_TEXT_BYTES - 2));
        assert_eq!(cache.entries.lock().len(), 3, "two small ones have room beside it");
        cache.insert(key(KEPT + 2), ready(2 * KEPT_TEXT_BYTES));
        assert!(cache.lookup(key(KEPT + 2)).is_some(), "the one in use is kept whatever its size");
        assert_eq!(cache.entries.lock().len(), 1);
    }

    #[test]
    fn versions_of_different_stores_are_kept_apart() {
        let cache = SchemaCache::default();
        let key = |store| Key { store: StoreId::new(store), revision: Some(Revision::new(1)), beside: None };
        cache.insert(key(1), ready(1));
        assert!(cache.lookup(key(2)).is_none());
    }

    #[test]
    fn a_version_is_made_once_however_many_ask_and_holds_up_no_other() {
        let store = MemoryStore::new();
        for (at, text) in [(1, "definition user {}"), (2, "definition group {}")] {
            let mut batch = store.batch();
            batch.put_schema(StoreId::DEFAULT, Revision::new(at), text).expect("writes");
            batch.commit(Revision::new(at)).expect("commits");
        }
        let view = |at| store.view(StoreId::DEFAULT, Revision::new(at)).expect("there");
        let cache = SchemaCache::default();
        let first = view(1);
        let second = view(2);
        let ask = |view: &Arc<dyn ReadView>| cache.active(StoreId::DEFAULT, view.as_ref()).expect("valid");
        // As if another thread took long to prepare the first version.
        let turn = cache.turn(Key { store: StoreId::DEFAULT, revision: Some(Revision::new(1)), beside: None });
        let making = turn.lock();
        std::thread::scope(|scope| {
            let asking: Vec<_> = (0..4).map(|_| scope.spawn(|| ask(&first))).collect();
            assert_eq!(ask(&second).revision, Some(Revision::new(2)));
            drop(making);
            let ready: Vec<_> = asking.into_iter().map(|thread| thread.join().expect("answers")).collect();
            assert!(ready.iter().all(|it| Arc::ptr_eq(it, &ready[0]) && it.revision == Some(Revision::new(1))));
        });
        assert!(cache.making.lock().is_empty());
    }
}
