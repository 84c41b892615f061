//! The metrics of the replicated data: the sizes of the stores, and how far the continuous backups are.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use quorate_core::model::StoreUlid;

/// Beyond so many stores, the smaller ones share a label.
const MAX_STORE_LABELS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StoreLabels {
    store: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PlaceLabels {
    place: String,
}

/// Current values, which are replaced at each scrape.
#[derive(Debug, Default)]
pub struct DataMetrics {
    relationships: Family<StoreLabels, Gauge>,
    limits: Family<StoreLabels, Gauge>,
    backup_lag: Family<PlaceLabels, Gauge>,
    full_backup_age: Family<PlaceLabels, Gauge>,
    full_backup_interval: Family<PlaceLabels, Gauge>,
}

fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl DataMetrics {
    /// Shows these stores, each with its relationships and its limit.
    pub fn set_stores(&self, mut stores: Vec<(StoreUlid, u64, Option<u64>)>) {
        self.relationships.clear();
        self.limits.clear();
        stores.sort_by_key(|(_, relationships, _)| std::cmp::Reverse(*relationships));
        for (rank, (ulid, relationships, limit)) in stores.into_iter().enumerate() {
            let has_label = rank < MAX_STORE_LABELS;
            let labels = StoreLabels { store: if has_label { ulid.to_string() } else { "other".to_owned() } };
            self.relationships.get_or_create(&labels).inc_by(gauge(relationships));
            if let Some(limit) = limit.filter(|_| has_label) {
                self.limits.get_or_create(&labels).set(gauge(limit));
            }
        }
    }

    /// Shows these backup locations, each with its lag, and with the age and the interval of its full backups.
    pub fn set_backups<'a>(&self, places: impl Iterator<Item = (&'a str, Duration, Option<(Duration, Duration)>)>) {
        [&self.backup_lag, &self.full_backup_age, &self.full_backup_interval].into_iter().for_each(Family::clear);
        for (place, lag, full) in places {
            // The library does not escape the values of labels.
            let place = place.replace(|c: char| c.is_control() || c == '"' || c == '\\', "_");
            let labels = PlaceLabels { place };
            self.backup_lag.get_or_create(&labels).set(gauge(lag.as_secs()));
            if let Some((age, interval)) = full {
                self.full_backup_age.get_or_create(&labels).set(gauge(age.as_secs()));
                self.full_backup_interval.get_or_create(&labels).set(gauge(interval.as_secs()));
            }
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("store_relationships", "The relationships of a store", self.relationships.clone());
        registry.register("store_relationship_limit", "The limit of a store, if it has one", self.limits.clone());
        let lag = "The time for which a continuous backup may lack writes";
        registry.register_with_unit("backup_lag", lag, Unit::Seconds, self.backup_lag.clone());
        let (age, interval) = ("The age of the last full backup", "The time between two full backups, by the schedule");
        registry.register_with_unit("backup_full_age", age, Unit::Seconds, self.full_backup_age.clone());
        registry.register_with_unit("backup_full_interval", interval, Unit::Seconds, self.full_backup_interval.clone());
    }
}
