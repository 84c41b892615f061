//! Notices that the wall clock of this node differs from those of the other members. The wall clock decides when
//! relationships expire and whether certificates are valid, so a wrong clock denies access on this node alone.

use std::fmt;

use crate::network::Peers;

/// Clocks may differ by this much, in milliseconds. Synchronised ones differ by far less.
const MAX_SKEW_MS: i64 = 10_000;

/// How far this node's clock is ahead of those of most others, in milliseconds; negative if it is behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockSkew(i64);

impl fmt::Display for ClockSkew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.unsigned_abs() / 1_000;
        let direction = if self.0 > 0 { "ahead of" } else { "behind" };
        write!(
            f,
            "the clock of this machine is {seconds} s {direction} those of most other nodes: synchronise it (NTP), since \
             expiration and certificates depend on it"
        )
    }
}

/// Compares this node's clock with those of the others, given how far each is ahead. This clock is wrong if it differs
/// in the same direction from more than half of them. In a cluster of two, both nodes report a skew: nobody knows whose
/// clock is right.
fn find_skew(mut others: Vec<i64>) -> Option<ClockSkew> {
    others.sort_unstable();
    // More than half of the others are ahead by at least the first number, and by at most the second.
    let least = *others.get(others.len().checked_sub(1)? / 2)?;
    let greatest = *others.get(others.len() / 2)?;
    if least > MAX_SKEW_MS {
        return Some(ClockSkew(-least));
    }
    (greatest < -MAX_SKEW_MS).then_some(ClockSkew(-greatest))
}

impl Peers {
    /// Whether the clock of this node is wrong, as far as the others have answered.
    pub(crate) fn wrong_clock(&self) -> Option<ClockSkew> {
        find_skew(self.clocks_ahead())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_reported_if_most_other_clocks_differ_in_one_direction() {
        const HOUR: i64 = 3_600_000;
        for (others, expected) in [
            (&[MAX_SKEW_MS][..], None),
            (&[], None),
            (&[HOUR], Some(-HOUR)),
            (&[-HOUR], Some(HOUR)),
            (&[0, HOUR], None),
            (&[0, -HOUR], None),
            (&[-HOUR, HOUR], None),
            (&[HOUR + 5, HOUR], Some(-HOUR)),
            (&[-HOUR - 5, -HOUR], Some(HOUR)),
            (&[HOUR, 0, HOUR], Some(-HOUR)),
            (&[-HOUR, 0, -HOUR, 0], None),
            (&[-HOUR, 0, -HOUR, -HOUR], Some(HOUR)),
        ] {
            assert_eq!(find_skew(others.to_vec()), expected.map(ClockSkew), "{others:?}");
        }
    }

    #[test]
    fn the_warning_names_the_direction_of_the_skew() {
        assert!(ClockSkew(61_000).to_string().contains("is 61 s ahead of those"));
        assert!(ClockSkew(-61_000).to_string().contains("is 61 s behind those"));
    }
}
