//! A cache of schemas that are ready for use: parsed, and planned for evaluation. A schema version is immutable, so an
//! entry never goes stale; the least recently used ones are evicted. Versions with the same text share one plan, whatever
//! their stores.

use std::sync::{Arc, OnceLock};

use foldhash::HashMap;
use parking_lot::Mutex;
use quorate_core::engine::Plan;
use quorate_core::model::{Error, ErrorCode, Language, ModelUlid, Revision, StoreId, Tuple};
use quorate_core::schema::{self, DependencyGraph, Member, Schema};
use quorate_runtime::config::MemorySize;
use quorate_storage::store::{ReadView, StoreError, StoredModel, StoredSchema};

use crate::inline_tries::InlineTries;

/// Limit of the versions of one store: the latest, its releases, and a few that old zookies still ask for.
const VERSIONS_OF_STORE: usize = 64;
/// Limit of the memory of all versions, and that limit on the smallest node.
const BUDGET: MemorySize = MemorySize::Percent(25);
const MIN_BUDGET_BYTES: usize = 32 << 20;
/// The memory of a plan for each byte of its text or JSON, as measured, and that of a version without its plan.
const PLAN_BYTES_PER_TEXT_BYTE: usize = 26;
const PLAN_BYTES_PER_JSON_BYTE: usize = 8;
const VERSION_BYTES: usize = 512;
/// The least memory of a member, of an operand, and of a type that a relation allows. Partials make many of these from little text.
const PART_BYTES: usize = 200;

/// The language of a schema, the hash of its text, and for a kept version the hash of the active schema's text.
type PlanKey = (Language, blake3::Hash, Option<blake3::Hash>);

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
    pub(crate) plan: Arc<Plan>,
    /// The memory of the plan.
    plan_bytes: usize,
    /// `None` for a plan that is not shared.
    plan_key: Option<PlanKey>,
    /// Whether the data of recent checks was in memory.
    pub(crate) inline_tries: InlineTries,
    /// Built for the first write that needs it.
    dependencies: OnceLock<Mutex<DependencyGraph>>,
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

    fn with_plan(revision: Option<Revision>, text: Arc<str>, plan: impl Into<Arc<Plan>>) -> Self {
        let plan: Arc<Plan> = plan.into();
        Self {
            revision,
            model: None,
            plan_bytes: plan_bytes(&text, plan.schema()),
            text,
            plan,
            plan_key: None,
            inline_tries: InlineTries::default(),
            dependencies: OnceLock::new(),
        }
    }

    pub(crate) fn schema(&self) -> &Schema {
        self.plan.schema()
    }

    /// Whether adding one of `tuples` can take access away, as a ban or the value of an attribute does.
    pub(crate) fn may_restrict(&self, tuples: &[Tuple]) -> bool {
        let graph = self.dependencies.get_or_init(|| Mutex::new(DependencyGraph::of(self.schema()))).lock();
        tuples.iter().any(|tuple| graph.may_restrict(&tuple.key))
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

/// The versions in use.
#[derive(Debug, Default)]
pub(crate) struct SchemaCache {
    entries: Mutex<Entries>,
    /// The versions that are being prepared. Threads that need the same one wait for its lock, so that it is prepared
    /// once; threads that need another one do not wait.
    making: Mutex<Vec<(Key, Arc<Mutex<()>>)>>,
}

#[derive(Debug)]
struct Entry {
    key: Key,
    ready: Arc<ReadySchema>,
    /// The value of [`Entries::uses`] at its last use.
    last_use: u64,
}

#[derive(Debug)]
struct SharedPlan {
    text: Arc<str>,
    plan: Arc<Plan>,
    versions: usize,
}

#[derive(Debug)]
struct Entries {
    by_store: HashMap<StoreId, Vec<Entry>>,
    plans: HashMap<PlanKey, SharedPlan>,
    uses: u64,
    bytes: usize,
    budget: usize,
}

impl Default for Entries {
    fn default() -> Self {
        let budget = BUDGET.bytes().max(MIN_BUDGET_BYTES);
        Self { by_store: HashMap::default(), plans: HashMap::default(), uses: 0, bytes: 0, budget }
    }
}

impl Entries {
    fn find(&mut self, store: StoreId, is_wanted: impl Fn(&Entry) -> bool) -> Option<Arc<ReadySchema>> {
        let entry = self.by_store.get_mut(&store)?.iter_mut().rfind(|entry| is_wanted(entry))?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(Arc::clone(&entry.ready))
    }

    fn add(&mut self, key: Key, mut ready: ReadySchema) -> Arc<ReadySchema> {
        let mut owns_plan = true;
        if let Some(plan_key) = ready.plan_key {
            let new = SharedPlan { text: ready.text, plan: ready.plan, versions: 0 };
            let shared = self.plans.entry(plan_key).or_insert(new);
            shared.versions += 1;
            owns_plan = shared.versions == 1;
            ready.text = Arc::clone(&shared.text);
            ready.plan = Arc::clone(&shared.plan);
        }
        self.bytes += bytes_of(&ready, owns_plan);
        self.uses += 1;
        let ready = Arc::new(ready);
        self.by_store.entry(key.store).or_default().push(Entry { key, ready: Arc::clone(&ready), last_use: self.uses });
        ready
    }

    fn remove(&mut self, key: Key) -> Option<Entry> {
        let versions = self.by_store.get_mut(&key.store)?;
        let position = versions.iter().position(|entry| entry.key == key)?;
        let entry = versions.remove(position);
        if versions.is_empty() {
            self.by_store.remove(&key.store);
        }
        let owns_plan = entry.ready.plan_key.is_none_or(|plan_key| {
            let shared = self.plans.get_mut(&plan_key).expect("a plan stays while a version has it");
            shared.versions -= 1;
            shared.versions == 0 && self.plans.remove(&plan_key).is_some()
        });
        self.bytes -= bytes_of(&entry.ready, owns_plan);
        Some(entry)
    }

    /// Removes the least recently used versions beyond the limits, but never `newest`. Frees an eighth of the budget at once,
    /// since finding those versions takes a pass over all stores.
    fn evict(&mut self, newest: Key) -> Vec<Entry> {
        let versions = &self.by_store[&newest.store];
        let excess = versions.iter().min_by_key(|entry| entry.last_use).filter(|_| versions.len() > VERSIONS_OF_STORE);
        let excess = excess.map(|entry| entry.key);
        let mut evicted = Vec::from_iter(excess.and_then(|key| self.remove(key)));
        if self.bytes > self.budget {
            let mut by_use: Vec<_> =
                self.by_store.values().flatten().map(|entry| (entry.last_use, entry.key)).collect();
            by_use.sort_unstable_by_key(|(last_use, _)| *last_use);
            for (_, key) in by_use {
                if key == newest || self.bytes <= self.budget / 8 * 7 {
                    break;
                }
                evicted.extend(self.remove(key));
            }
        }
        evicted
    }
}

fn bytes_of(ready: &ReadySchema, with_plan: bool) -> usize {
    VERSION_BYTES + if with_plan { ready.plan_bytes } else { 0 }
}

fn plan_bytes(text: &str, schema: &Schema) -> usize {
    let per_byte = if text.trim_start().starts_with('{') { PLAN_BYTES_PER_JSON_BYTE } else { PLAN_BYTES_PER_TEXT_BYTE };
    let parts_of = |member: &Member| match member {
        Member::Relation(relation) => 1 + relation.allowed.len(),
        Member::Permission(permission) => 1 + permission.rewrite.leaves().len(),
    };
    let parts: usize = schema.definitions.values().flat_map(|it| it.members.values()).map(parts_of).sum();
    let pattern_bytes: usize = schema.caveats.values().map(|caveat| caveat.pattern_bytes()).sum();
    (per_byte * text.len()).max(PART_BYTES * parts) + pattern_bytes
}

impl SchemaCache {
    /// The active schema in `view`. Reads storage and may parse: not for network threads.
    pub(crate) fn active(&self, store: StoreId, view: &dyn ReadView) -> Result<Arc<ReadySchema>, Error> {
        self.ready(Key::active(store, view)?, || self.make(view))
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
        self.ready(Key::model(store, at), || self.make_model(view, at))
    }

    fn ready(&self, key: Key, make: impl FnOnce() -> Result<ReadySchema, Error>) -> Result<Arc<ReadySchema>, Error> {
        if let Some(found) = self.lookup(key) {
            return Ok(found);
        }
        let turn = self.turn(key);
        let made = {
            let _turn = turn.lock();
            self.lookup(key).map_or_else(|| make().map(|ready| self.insert(key, ready)), Ok)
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

    fn make(&self, view: &dyn ReadView) -> Result<ReadySchema, Error> {
        let Some(stored) = view.metadata().schema()? else {
            return Ok(ReadySchema::new(None, Arc::default(), Schema::default()));
        };
        if stored.language == Language::Openfga {
            return self.make_model(view, stored.revision);
        }
        self.compile(stored, None)
    }

    /// Compiles `stored`, unless a cached version has the same plan. The plan of a kept version depends on the `active` schema too.
    fn compile(&self, stored: StoredSchema, active: Option<&ReadySchema>) -> Result<ReadySchema, Error> {
        let hash = |text: &str| blake3::hash(text.as_bytes());
        let plan_key = (stored.language, hash(&stored.text), active.map(|active| hash(&active.text)));
        let shared = self.entries.lock().plans.get(&plan_key).map(|shared| Arc::clone(&shared.plan));
        let plan = match (shared, active) {
            (Some(plan), _) => plan,
            (None, Some(active)) => Arc::new(Plan::beside(Arc::new(read(&stored)?), active.schema())),
            (None, None) => Arc::new(Plan::new(Arc::new(read(&stored)?))),
        };
        Ok(ReadySchema { plan_key: Some(plan_key), ..ReadySchema::with_plan(Some(stored.revision), stored.text, plan) })
    }

    fn make_model(&self, view: &dyn ReadView, at: Revision) -> Result<ReadySchema, Error> {
        let newest = view.metadata().models().list(Revision::new(at.index().saturating_add(1)), 1)?.pop();
        let missing = || Error::new(ErrorCode::Internal, format!("the model written at {at} is missing"));
        let StoredModel { id, schema } = newest.filter(|it| it.schema.revision == at).ok_or_else(missing)?;
        Ok(ReadySchema { model: Some(id), ..self.compile(schema, None)? })
    }

    fn make_kept(&self, store: StoreId, view: &dyn ReadView, kept_at: Revision) -> Result<ReadySchema, Error> {
        let missing = || Error::new(ErrorCode::Internal, format!("the schema stored at {kept_at} is missing"));
        let stored = view.metadata().kept_schema(kept_at)?.ok_or_else(missing)?;
        let current = self.active(store, view)?;
        // A kept schema does not record its language, which is that of its store.
        let language = if current.model.is_some() { Language::Openfga } else { stored.language };
        self.compile(StoredSchema { revision: kept_at, language, ..stored }, Some(&current))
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
        self.entries.lock().find(store, |entry| entry.ready.model == Some(id))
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

    fn lookup(&self, key: Key) -> Option<Arc<ReadySchema>> {
        self.entries.lock().find(key.store, |entry| entry.key == key)
    }

    fn insert(&self, key: Key, ready: ReadySchema) -> Arc<ReadySchema> {
        let mut entries = self.entries.lock();
        let ready = entries.add(key, ready);
        // Freed without the lock, which every check needs.
        let _evicted = entries.evict(key);
        drop(entries);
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

    fn ready(text_bytes: usize) -> ReadySchema {
        ReadySchema::new(None, " ".repeat(text_bytes).into(), Schema::default())
    }

    #[test]
    fn the_least_recently_used_version_makes_room() {
        let cache = SchemaCache::default();
        let key = |n: usize| Key { store: StoreId::DEFAULT, revision: Some(Revision::new(n as u64)), beside: None };
        for n in 0..VERSIONS_OF_STORE {
            cache.insert(key(n), ready(1));
        }
        assert!(cache.lookup(key(0)).is_some());
        cache.insert(key(VERSIONS_OF_STORE), ready(1));
        assert!(cache.lookup(key(0)).is_some(), "was used");
        assert!(cache.lookup(key(1)).is_none(), "was the oldest");
        let count = || cache.entries.lock().by_store[&StoreId::DEFAULT].len();
        assert_eq!(count(), VERSIONS_OF_STORE);
        cache.entries.lock().budget = (bytes_of(&ready(100), true) + 2 * bytes_of(&ready(1), true)).div_ceil(7) * 8;
        cache.insert(key(VERSIONS_OF_STORE + 1), ready(100));
        assert_eq!(count(), 3, "two small ones have room beside it");
        cache.insert(key(VERSIONS_OF_STORE + 2), ready(10_000));
        assert!(cache.lookup(key(VERSIONS_OF_STORE + 2)).is_some(), "the one in use is kept whatever its size");
        assert_eq!(count(), 1);
    }

    #[test]
    fn a_thousand_stores_stay_cached_and_equal_texts_share_one_plan() {
        let (state, cache) = (MemoryStore::new(), SchemaCache::default());
        let texts = ["definition user {}", "definition team {}"];
        let mut ready = Vec::new();
        for number in 1..=1_000_u32 {
            let (store, at) = (StoreId::new(number), Revision::new(number.into()));
            let mut batch = state.batch();
            batch.put_schema(store, at, texts[ready.len() % 2]).expect("writes");
            batch.commit(at).expect("commits");
            let version = cache.active(store, &*state.view(store, at).expect("there")).expect("valid");
            assert_eq!((version.revision, &*version.text), (Some(at), texts[ready.len() % 2]));
            ready.push((Key::model(store, at), version));
        }
        assert!(!Arc::ptr_eq(&ready[0].1.plan, &ready[1].1.plan));
        assert!(ready.windows(3).all(|three| Arc::ptr_eq(&three[0].1.plan, &three[2].1.plan)));
        let mut entries = cache.entries.lock();
        assert_eq!(entries.bytes, 1_000 * VERSION_BYTES + PLAN_BYTES_PER_TEXT_BYTE * texts.concat().len());
        assert!(ready.iter().all(|(key, _)| entries.remove(*key).is_some()));
        assert!(entries.bytes == 0 && entries.plans.is_empty() && entries.by_store.is_empty());
    }

    #[test]
    fn kept_versions_share_a_plan_only_beside_equal_active_schemas() {
        let (state, cache) = (MemoryStore::new(), SchemaCache::default());
        let [user, team] = ["definition user {}", "definition team {}"];
        let stores = [(1_u32, user, team), (2, user, team), (3, team, team), (4, user, user)];
        let [first, equal, other_active, other_kept] = stores.map(|(number, active, kept)| {
            let store = StoreId::new(number);
            let [at, kept_at] = [0, 1].map(|offset| Revision::new(2 * u64::from(number) + offset));
            let mut batch = state.batch();
            batch.put_schema(store, at, active).expect("writes");
            batch.keep_schema(store, kept_at, kept_at, kept).expect("writes");
            batch.commit(kept_at).expect("commits");
            let view = state.view(store, kept_at).expect("there");
            let version = cache.kept(store, &*view, kept_at).expect("valid");
            assert_eq!((version.revision, &*version.text), (Some(kept_at), kept));
            assert!(!Arc::ptr_eq(&version.plan, &cache.active(store, &*view).expect("valid").plan));
            Arc::clone(&version.plan)
        });
        assert_eq!([equal, other_active, other_kept].map(|plan| Arc::ptr_eq(&first, &plan)), [true, false, false]);
    }

    #[test]
    fn compiled_patterns_and_expanded_partials_are_charged() {
        let bytes = |text: &str| {
            let (state, at) = (MemoryStore::new(), Revision::new(1));
            let mut batch = state.batch();
            batch.put_schema(StoreId::DEFAULT, at, text).expect("writes");
            batch.commit(at).expect("commits");
            let cache = SchemaCache::default();
            cache.active(StoreId::DEFAULT, &*state.view(StoreId::DEFAULT, at).expect("there")).expect("valid");
            cache.entries.lock().bytes
        };
        assert!(bytes(r#"caveat staff(email string) { email.matches("^[\\p{L}0-9]{1,64}@example$") }"#) > 1 << 20);
        let members: String = (0..100).map(|n| format!("relation rel{n}: user\n")).collect();
        let types: String = (0..100).map(|n| format!("definition doc{n} {{\n...shared\n}}\n")).collect();
        assert!(
            bytes(&format!("use partial\ndefinition user {{}}\npartial shared {{\n{members}}}\n{types}")) > 2 << 20
        );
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
