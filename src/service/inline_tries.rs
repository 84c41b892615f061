//! Decides whether a check is first tried *inline*, on the network thread, where it may read only memory. With more data than
//! memory, most tries end at a block that is not cached, and the pool starts over. So while most tries of a permission miss,
//! only a sample of its checks is tried. The samples show when the data is cached again.
//!
//! The counts are hints: a race may lose one, and permissions may share a slot. No answer depends on them.

use std::hash::BuildHasher as _;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use foldhash::fast::FixedState;
use quorate_core::engine::CheckItem;

const SLOTS: usize = 32;
/// A miss wastes about half of what a hit saves, so tries pay until two of three miss.
const MISSES_PER_HIT: u8 = 2;
/// From this score on, checks are only sampled.
const SKIP_SCORE: u8 = 16;
/// Bounds the hits that end the sampling.
const MAX_SCORE: u8 = 32;
/// A prime, so that the samples do not follow a pattern of the client.
const CHECKS_PER_SAMPLE: u8 = 17;

/// The recent tries under one schema of one store. A store may have some relations in memory, and others on disk.
#[derive(Debug, Default)]
pub(crate) struct InlineTries([PermissionTries; SLOTS]);

impl InlineTries {
    pub(crate) fn of(&self, item: &CheckItem) -> &PermissionTries {
        let hash = FixedState::default().hash_one((item.resource.object_type.as_str(), item.permission.as_str()));
        &self.0[usize::from(hash.to_le_bytes()[0]) % SLOTS]
    }
}

/// While all tries hit, nothing is written here, so threads do not contend.
#[derive(Debug, Default)]
pub(crate) struct PermissionTries {
    /// The misses that hits have not made up for.
    score: AtomicU8,
    checks_while_skipping: AtomicU8,
}

impl PermissionTries {
    pub(crate) fn is_worth_trying(&self) -> bool {
        self.score.load(Relaxed) < SKIP_SCORE
            || self.checks_while_skipping.fetch_add(1, Relaxed).is_multiple_of(CHECKS_PER_SAMPLE)
    }

    pub(crate) fn note_hit(&self) {
        let score = self.score.load(Relaxed);
        if score > 0 {
            self.score.store(score.saturating_sub(MISSES_PER_HIT), Relaxed);
        }
    }

    pub(crate) fn note_miss(&self) {
        self.score.store(MAX_SCORE.min(self.score.load(Relaxed) + 1), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of `checks` that are tried.
    fn tried(tries: &PermissionTries, checks: usize, is_miss: impl Fn(usize) -> bool) -> usize {
        let worth_trying = (0..checks).filter(|_| tries.is_worth_trying());
        worth_trying.map(|at| if is_miss(at) { tries.note_miss() } else { tries.note_hit() }).fold(0, |sum, ()| sum + 1)
    }

    #[test]
    fn checks_are_tried_unless_most_miss() {
        for misses_of_ten in 0..=10 {
            let count = tried(&PermissionTries::default(), 10_000, |at| at % 10 < misses_of_ten);
            let expected = if misses_of_ten <= 6 { 10_000..=10_000 } else { 500..=1_000 };
            assert!(misses_of_ten == 7 || expected.contains(&count), "{misses_of_ten} of 10 miss: {count} tried");
        }
    }

    #[test]
    fn all_checks_are_tried_again_soon_after_any_number_of_misses() {
        let tries = PermissionTries::default();
        tried(&tries, 100_000, |_| true);
        tried(&tries, 160, |_| false);
        assert_eq!(tried(&tries, 1_000, |_| false), 1_000);
    }
}
