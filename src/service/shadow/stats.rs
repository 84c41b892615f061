//! Collects this node's results of one shadow test (live checks evaluated again under a second schema): counts, and
//! some examples of differences. Memory is bounded, whatever clients ask.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use quorate_consistency::ViewSource;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Error, Language, RelationName, Revision, StoreId, StoreUlid, TypeName};
use quorate_core::schema;
use quorate_runtime::telemetry::{METRICS, ShadowLabels};
use quorate_state_machine::Shadow;

use super::{DecisionChange, Difference, ShadowReport};
use crate::backend::ReadContext;
use crate::schema_cache::ReadySchema;

/// Limit of separate counts. Names come from schemas, so there are hardly ever as many.
const GROUPS: usize = 1_000;
/// Limits of the differences that are kept with their explanations: of all kinds, and of one kind.
const EXAMPLES: usize = 100;
const EXAMPLES_OF_A_KIND: usize = 5;

/// The number of checks of one kind that the other schema would answer differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DifferenceCount {
    pub object_type: TypeName,
    pub permission: RelationName,
    /// What the other schema would do.
    pub would: DecisionChange,
    pub checks: u64,
}

/// A kind of difference: object type, permission, and what the other schema would do.
type DifferenceKind = (TypeName, RelationName, DecisionChange);

#[derive(Debug, Default)]
struct DifferenceGroup {
    compared: u64,
    counts: BTreeMap<DifferenceKind, u64>,
    examples: Vec<Difference>,
}

pub(super) struct ShadowStats {
    pub(super) store: StoreId,
    pub(super) shadow: Arc<Shadow>,
    /// The number of checks that were answered during the shadow test.
    seen: AtomicU64,
    dropped: AtomicU64,
    found: Mutex<DifferenceGroup>,
    /// The compiled shadow schema, with the revision of the active schema that it was compiled against. Released when
    /// idle.
    ready: Mutex<Option<(Option<Revision>, Arc<ReadySchema>)>>,
    /// The name of the store in metrics.
    label: OnceLock<String>,
    /// Finds that name. Must not hold the store open.
    views: Weak<dyn ViewSource>,
}

impl ShadowStats {
    pub(super) fn new(store: StoreId, shadow: Arc<Shadow>, views: Weak<dyn ViewSource>) -> Self {
        let seen = AtomicU64::new(0);
        let dropped = AtomicU64::new(0);
        let found = Mutex::default();
        let ready = Mutex::default();
        let label = OnceLock::new();
        Self { store, shadow, seen, dropped, found, ready, label, views }
    }

    /// The id of the store. Searches all stores for its number, once for each shadow.
    fn label(&self) -> &str {
        let find = || {
            if self.store == StoreId::DEFAULT {
                return Some(StoreUlid::DEFAULT);
            }
            let stores = self.views.upgrade()?.directory().list_stores(None, usize::MAX).ok()?;
            stores.into_iter().find(|store| store.id == self.store).map(|store| store.ulid)
        };
        self.label.get_or_init(|| find().map_or_else(|| "other".to_owned(), |ulid| ulid.to_string()))
    }

    /// Whether the next check belongs to the part that is tried. Multiples of the golden ratio are spread evenly, and
    /// so are every second or third of them: a pattern in the order of the checks hides none of them.
    pub(super) fn samples_next(&self) -> bool {
        const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
        const HUNDREDTHS: u128 = 10_000;
        let point = self.seen.fetch_add(1, Ordering::Relaxed).wrapping_mul(GOLDEN);
        let hundredth = (u128::from(point) * HUNDREDTHS) >> u64::BITS;
        hundredth < u128::from(self.shadow.trial.share.hundredths())
    }

    /// Counts checks that there was no time for.
    pub(super) fn count_dropped(&self, checks: usize) {
        self.dropped.fetch_add(checks as u64, Ordering::Relaxed);
        METRICS.shadow_checks.get_or_create(&ShadowLabels { outcome: "dropped" }).inc_by(checks as u64);
    }

    /// The compiled shadow schema. Stored relationships follow the active schema, and the shadow schema may not accept
    /// them all, so it is compiled against the active schema, and again whenever that changes.
    pub(super) fn ready(&self, read_context: &ReadContext) -> Result<Arc<ReadySchema>, Error> {
        let current = read_context.active_schema()?;
        let mut ready = self.ready.lock();
        if let Some((beside, ready)) = &*ready
            && *beside == current.revision
        {
            return Ok(Arc::clone(ready));
        }
        let language: Language = self.shadow.trial.language;
        let text: &str = &self.shadow.trial.text;
        let alone = ReadySchema::new(Some(self.shadow.since), text.into(), schema::read(language, text)?);
        let made = Arc::new(alone.beside(&current));
        *ready = Some((current.revision, Arc::clone(&made)));
        Ok(made)
    }

    /// Frees the compiled shadow schema. The next check compiles it again.
    pub(super) fn rest(&self) {
        *self.ready.lock() = None;
    }

    /// Records the result of a check, and returns whether an example of this difference is wanted.
    pub(super) fn note(&self, item: &CheckItem, would: Option<DecisionChange>) -> bool {
        let outcome = if would.is_some() { "different" } else { "same" };
        METRICS.shadow_checks.get_or_create(&ShadowLabels { outcome }).inc();
        let label = would.map(|_| self.label());
        let mut found = self.found.lock();
        found.compared += 1;
        let Some(would) = would else { return false };
        let kind = (item.resource.object_type.clone(), item.permission.clone(), would);
        METRICS.shadow_differences.count([label.unwrap_or_default(), kind.0.as_str(), kind.1.as_str()], would.name());
        let has_room = found.counts.len() < GROUPS || found.counts.contains_key(&kind);
        if has_room {
            *found.counts.entry(kind).or_default() += 1;
        }
        let alike = |known: &&Difference| {
            known.would == would
                && known.item.permission == item.permission
                && known.item.resource.object_type == item.resource.object_type
        };
        let examples = &found.examples;
        examples.len() < EXAMPLES
            && examples.iter().filter(alike).count() < EXAMPLES_OF_A_KIND
            && !examples.iter().any(|known| known.item == *item)
    }

    pub(super) fn keep(&self, example: Difference) {
        self.found.lock().examples.push(example);
    }

    /// All counts. The caller adds which schema is tried.
    pub(super) fn report(&self) -> ShadowReport {
        let found = self.found.lock();
        let count = |((object_type, permission, would), checks): (&DifferenceKind, &u64)| DifferenceCount {
            object_type: object_type.clone(),
            permission: permission.clone(),
            would: *would,
            checks: *checks,
        };
        ShadowReport {
            tried: None,
            compared: found.compared,
            dropped: self.dropped.load(Ordering::Relaxed),
            differences: found.counts.iter().map(count).collect(),
        }
    }

    /// The differences that were kept, in the order in which they were found.
    pub(super) fn examples(&self) -> Vec<Difference> {
        self.found.lock().examples.clone()
    }
}
