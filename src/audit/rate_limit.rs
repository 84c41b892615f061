//! A rate limit for lines that anybody can cause: a rate per second, a burst, and a count of the lines refused.

use std::time::Instant;

/// A burst has the lines of this many seconds.
const BURST_SECONDS: f64 = 10.0;

/// The state of the rate limit.
#[derive(Debug)]
pub(crate) struct LineRateLimit {
    per_second: f64,
    left: f64,
    since: Instant,
    suppressed: u64,
}

impl LineRateLimit {
    pub(crate) fn new(per_second: u32, now: Instant) -> Self {
        let per_second = f64::from(per_second);
        Self { per_second, left: per_second * BURST_SECONDS, since: now, suppressed: 0 }
    }

    /// Asks for one more line. If allowed, returns the number of lines refused since the last allowed one.
    pub(crate) fn take(&mut self, now: Instant) -> Option<u64> {
        let passed = now.saturating_duration_since(self.since).as_secs_f64();
        self.since = self.since.max(now);
        self.left = (self.left + passed * self.per_second).min(self.per_second * BURST_SECONDS);
        if self.left < 1.0 {
            self.suppressed += 1;
            return None;
        }
        self.left -= 1.0;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_flood_leaves_a_few_lines_and_its_size() {
        let begin = Instant::now();
        let mut rate = LineRateLimit::new(10, begin);
        let passed = (0..10_000).filter_map(|_| rate.take(begin)).count();
        assert_eq!(passed, 100);
        assert_eq!(rate.take(begin + Duration::from_millis(200)), Some(9_900));
        assert_eq!(rate.take(begin + Duration::from_millis(200)), Some(0));
        assert_eq!(rate.take(begin + Duration::from_millis(200)), None);
        assert_eq!(LineRateLimit::new(0, begin).take(begin + Duration::from_secs(60)), None);
    }
}
