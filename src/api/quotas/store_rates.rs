//! The limit of requests per second for each named store on this node, for all keys together, so that no tenant uses
//! the share of others.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use parking_lot::Mutex;
use quorate_core::model::{Error, StoreId, StoreRecord};
use quorate_runtime::security::{RateLimits, Usage};
use quorate_runtime::sharing::Client;

use super::refusals::{QuotaOwner, refused};

/// The maximum number of stores counted at the same time. With more, all counts are reset.
const MAX_COUNTED_STORES: usize = quorate_core::model::limits::STORES as usize;

/// The current request rate of each store.
#[derive(Debug)]
pub(crate) struct StoreRates {
    each: RateLimits,
    used: Mutex<HashMap<StoreId, Usage>>,
}

impl StoreRates {
    /// Creates the counters; `None` if there is no limit.
    pub(crate) fn new(each: RateLimits) -> Option<Arc<Self>> {
        each.rate.is_some().then(|| Arc::new(Self { each, used: Mutex::new(HashMap::new()) }))
    }

    /// Counts one more request in `store`.
    pub(crate) fn count(&self, store: &StoreRecord) -> Result<(), Error> {
        let mut used = self.used.lock();
        if used.len() >= MAX_COUNTED_STORES && !used.contains_key(&store.id) {
            used.clear();
        }
        let usage = used.entry(store.id).or_insert_with(|| Usage::new(self.each));
        let client = Client::current();
        usage
            .count_as(client.is_change)
            .map_err(|exceeded| refused(exceeded, QuotaOwner::Store(store.name.as_str()), &client))
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use quorate_core::model::ErrorCode;

    use super::*;

    fn store(number: u32) -> StoreRecord {
        StoreRecord { id: StoreId::new(number), ..StoreRecord::of_default() }
    }

    #[test]
    fn each_store_has_its_own_rate_limit() {
        assert!(StoreRates::new(RateLimits::default()).is_none(), "nothing is bounded");
        let each = RateLimits { rate: NonZeroU32::new(2), ..RateLimits::default() };
        let rates = StoreRates::new(each).expect("bounded");
        let spend = |number| (0..1000).find_map(|_| rates.count(&store(number)).err()).expect("two a second");
        let error = spend(2);
        assert_eq!((error.code, &error.details), (ErrorCode::RateLimited, &vec![("limit_of", "store".to_owned())]));
        assert!(error.retry_after.is_some_and(|wait| !wait.is_zero()));
        assert_eq!(rates.count(&store(3)), Ok(()));
        for number in 0..2 * u32::try_from(MAX_COUNTED_STORES).expect("few") {
            rates.count(&store(10 + number)).expect("the first of each");
        }
        assert!(rates.used.lock().len() <= MAX_COUNTED_STORES);
    }
}
