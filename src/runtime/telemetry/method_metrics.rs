//! The time series of one gRPC method. Every call updates two of them, so they are kept at hand: to find one in its family takes a
//! lock that all threads share, and a hash of the labels.
//!
//! As in the family, a series exists from its first use on.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

use super::metrics::{CallLabels, LatencyLabels, METRICS, seconds};

/// The first so many values of a label keep their series. Further ones are found in the family.
const KEPT_SERIES: usize = 8;

#[derive(Debug)]
pub struct MethodMetrics {
    method: &'static str,
    by_code: KeptSeries<Counter>,
    by_consistency: KeptSeries<Histogram>,
}

impl MethodMetrics {
    /// `method` is without its service.
    pub const fn new(method: &'static str) -> Self {
        Self { method, by_code: KeptSeries::new(), by_consistency: KeptSeries::new() }
    }

    /// Counts a call that has ended with `code`.
    pub fn count(&self, code: &'static str) {
        let find = || METRICS.calls.get_or_create_owned(&CallLabels { method: self.method, code });
        self.by_code.update(code, find, Counter::inc);
    }

    /// Records the time until the answer of a call.
    pub fn observe(&self, consistency: &'static str, time: Duration) {
        let find = || METRICS.call_duration.get_or_create_owned(&LatencyLabels { method: self.method, consistency });
        self.by_consistency.update(consistency, find, |histogram| histogram.observe(seconds(time)));
    }
}

/// Series by the value of one label. A clone of a series shares its data.
#[derive(Debug)]
struct KeptSeries<M>([OnceLock<(&'static str, M)>; KEPT_SERIES]);

impl<M> KeptSeries<M> {
    const fn new() -> Self {
        Self([const { OnceLock::new() }; KEPT_SERIES])
    }

    fn update<R>(&self, value: &'static str, find: impl Fn() -> M, update: impl FnOnce(&M) -> R) -> R {
        let mut kept = self.0.iter().map(|slot| slot.get_or_init(|| (value, find())));
        match kept.find(|(known, _)| *known == value) {
            Some((_, series)) => update(series),
            None => update(&find()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_is_counted_in_its_own_series_however_many_there_are() {
        let (method, codes) = ("ManyCodes", ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
        assert!(codes.len() > KEPT_SERIES);
        // Two services can have a method of the same name.
        let services = [(); 2].map(|()| MethodMetrics::new(method));
        for first in 0..codes.len() {
            codes[first..].iter().for_each(|code| services[first % 2].count(code));
        }
        let counts = codes.map(|code| METRICS.calls.get_or_create(&CallLabels { method, code }).get());
        assert_eq!(counts, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    }
}
