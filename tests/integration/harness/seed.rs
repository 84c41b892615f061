//! The seeds of tests that choose their steps at random.

use super::say;

/// The seed in CI, where the same steps are taken each time.
const OF_CI: u64 = 11;

/// The seed of `test`, which is printed: `QUORATE_SEED`, or outside of CI a new one.
pub(crate) fn seed(test: &str) -> u64 {
    let given = std::env::var("QUORATE_SEED").ok().map(|seed| seed.parse().expect("QUORATE_SEED is a number"));
    let seed = given.unwrap_or_else(|| if std::env::var_os("CI").is_some() { OF_CI } else { rand::random() });
    say(&format!("{test}: seed {seed}"));
    seed
}
