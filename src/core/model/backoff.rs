//! Exponential backoff: computes a pause between attempts that doubles up to a limit. The caller sleeps, and adds
//! jitter.

use std::time::Duration;

/// The pauses of one repeated operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    doublings: u32,
}

impl Backoff {
    /// Begins with `first`, and never exceeds `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, doublings: 0 }
    }

    /// The pause that follows `earlier` others, for callers that count their attempts.
    pub fn nth(&self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }

    /// The pause that is due.
    pub fn peek(&self) -> Duration {
        self.nth(self.doublings)
    }

    /// Takes the pause that is due; the next is twice as long.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.peek();
        self.doublings = self.doublings.saturating_add(1);
        pause
    }

    /// Whether no pause was taken since the beginning, or the last reset.
    pub fn is_reset(&self) -> bool {
        self.doublings == 0
    }

    /// Begins again, after a success.
    pub fn reset(&mut self) {
        self.doublings = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_begin_again() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        let pauses = [(); 6].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(backoff.nth(u32::MAX), Duration::from_secs(1));
        assert!(!backoff.is_reset());
        backoff.reset();
        assert!(backoff.is_reset());
        assert_eq!(backoff.peek(), Duration::from_millis(100));
    }
}
