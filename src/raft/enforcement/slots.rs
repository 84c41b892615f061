//! Counts the *slots* of enforcement points (processes, such as edges, that answer checks from their own copy of the
//! data). Each registered point uses one of the cluster's slots, and one of its API key's, until it leaves or is evicted.
//! So a point that has stopped may keep a new one out.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::model::limits;

use super::EnforcementPoints;

/// How long a refusal counts. A refused edge tries again every few seconds.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);

/// When this node last refused a point for lack of a slot, by the name of its API key.
pub(super) type Refusals = BTreeMap<String, Duration>;

/// The slots of the cluster, or of one API key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PointSlots {
    /// The name of the API key; `None` for the cluster.
    pub key: Option<String>,
    pub limit: usize,
    pub used: usize,
    /// How many of the points have no lease. Only the leader knows any.
    pub silent: usize,
    /// Whether this node has refused a point in the last minute.
    pub has_refused: bool,
}

impl EnforcementPoints {
    /// Records that a point with this API key got no slot.
    pub fn record_refusal(&self, key: &str) {
        let now = self.now();
        let mut refusals = self.refusals.lock();
        refusals.retain(|_, at| *at + REFUSAL_MEMORY > now);
        if refusals.len() < limits::POINTS {
            refusals.insert(key.to_owned(), now);
        }
    }

    /// The slots of the cluster, and then those of each API key in `key_limits` that has a point.
    pub fn slots(&self, key_limits: &BTreeMap<String, usize>) -> Vec<PointSlots> {
        let silent = self.without_lease();
        let table = self.table();
        let mut cluster = PointSlots { limit: limits::POINTS, ..PointSlots::default() };
        let mut by_key: BTreeMap<&str, PointSlots> = BTreeMap::new();
        for (point, record) in table.registered() {
            let of_key = key_limits.get(&record.key).map(|limit| {
                let unused = || PointSlots { key: Some(record.key.clone()), limit: *limit, ..PointSlots::default() };
                by_key.entry(record.key.as_str()).or_insert_with(unused)
            });
            for slots in of_key.into_iter().chain([&mut cluster]) {
                slots.used += 1;
                slots.silent += usize::from(silent.contains(&point.instance));
            }
        }
        let now = self.now();
        for (key, _) in self.refusals.lock().iter().filter(|(_, at)| **at + REFUSAL_MEMORY > now) {
            cluster.has_refused = true;
            if let Some(slots) = by_key.get_mut(key.as_str()) {
                slots.has_refused = true;
            }
        }
        std::iter::once(cluster).chain(by_key.into_values()).collect()
    }
}
