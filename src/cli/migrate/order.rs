//! Compares two revision tokens (ZedTokens or zookies) of a migration's source, and computes the time between them.
//!
//! Tokens are opaque by contract. They are decoded only to show the lag, to notice that a watch has caught up (which a read-only store is told), to skip
//! needless comparisons of suspensions and minimum consistency levels, and to refuse to copy a cluster onto itself. If
//! tokens cannot be decoded, a silent watch counts as caught up. No written data depends on the decoding.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use quorate_convert::{ZedToken, Zookie};
use quorate_core::model::Lineage;

/// The maximum number of decimals in a revision.
const DECIMALS: usize = 10;
/// Revisions from this number on (a day in 2001) are nanoseconds since 1970.
const NANOSECONDS_FROM: u128 = 1_000_000_000_000_000_000;

/// The position of a token, as far as it can be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
enum TokenPosition {
    /// Of Quorate: the cluster's lineage, and the index.
    Index(Lineage, u64),
    /// Of SpiceDB: the number of a transaction or a time, and its decimals.
    Number(u128, u64),
    /// Of SpiceDB with PostgreSQL, for example: a [`PostgresSnapshot`], or else a text that can only be equal to another.
    Text(String),
}

/// The transactions that have ended in a state of PostgreSQL: those below `xmax` that are not in progress. SpiceDB writes all
/// numbers as their distance from `xmin`.
#[derive(Clone, PartialEq, prost::Message)]
struct PostgresSnapshot {
    #[prost(uint64, tag = "1")]
    xmin: u64,
    #[prost(int64, tag = "2")]
    xmax: i64,
    #[prost(int64, repeated, tag = "3")]
    in_progress: Vec<i64>,
}

impl PostgresSnapshot {
    fn from_text(text: &str) -> Option<Self> {
        Self::decode(&STANDARD.decode(text).ok()?[..]).ok().filter(|snapshot| snapshot.xmin > 0)
    }

    fn id(&self, distance: i64) -> i128 {
        i128::from(self.xmin) + i128::from(distance)
    }

    fn has_ended(&self, id: i128) -> bool {
        id < self.id(self.xmax) && self.in_progress.iter().all(|open| self.id(*open) != id)
    }

    /// Whether all transactions that have ended in `other` have ended here.
    fn includes(&self, other: &Self) -> bool {
        self.id(self.xmax) >= other.id(other.xmax)
            && self.in_progress.iter().all(|open| !other.has_ended(self.id(*open)))
    }
}

impl TokenPosition {
    fn from_token(token: &str) -> Option<Self> {
        if let Ok(zookie) = Zookie::decode(token) {
            return Some(Self::Index(zookie.lineage, zookie.revision.index()));
        }
        let ZedToken { revision } = ZedToken::decode(token)?;
        let (whole, rest) = revision.split_once('.').unwrap_or((&revision, ""));
        let decimals = if rest.len() <= DECIMALS { format!("{rest:0<DECIMALS$}").parse().ok() } else { None };
        match (whole.parse(), decimals) {
            (Ok(whole), Some(decimals)) => Some(Self::Number(whole, decimals)),
            _ => Some(Self::Text(revision)),
        }
    }
}

/// Whether a state that includes everything up to `seen` includes everything up to `head`; `None` if the tokens cannot
/// be compared.
pub(super) fn covers(seen: &str, head: &str) -> Option<bool> {
    if seen == head {
        return Some(true);
    }
    match (TokenPosition::from_token(seen)?, TokenPosition::from_token(head)?) {
        (TokenPosition::Index(of, seen), TokenPosition::Index(other, head)) if of == other => Some(seen >= head),
        (TokenPosition::Number(seen, after), TokenPosition::Number(head, then)) => Some((seen, after) >= (head, then)),
        (TokenPosition::Text(seen), TokenPosition::Text(head)) if seen == head => Some(true),
        // The database may have other users, whose transactions no watch reports. So the opposite proves nothing.
        (TokenPosition::Text(seen), TokenPosition::Text(head)) => {
            PostgresSnapshot::from_text(&seen)?.includes(&PostgresSnapshot::from_text(&head)?).then_some(true)
        }
        _ => None,
    }
}

/// Whether both tokens are of the same store of the same cluster of Quorate.
pub(super) fn are_of_one_store(one: &str, other: &str) -> bool {
    match (Zookie::decode(one), Zookie::decode(other)) {
        (Ok(one), Ok(other)) => (one.lineage, one.store) == (other.lineage, other.store),
        _ => false,
    }
}

/// How far `seen` is behind `head` by the clock of the source; `None` if its tokens contain no time.
pub(super) fn lag(seen: &str, head: &str) -> Option<Duration> {
    match (TokenPosition::from_token(seen)?, TokenPosition::from_token(head)?) {
        (TokenPosition::Number(seen, _), TokenPosition::Number(head, _)) if seen.min(head) >= NANOSECONDS_FROM => {
            Some(Duration::from_nanos(u64::try_from(head.saturating_sub(seen)).unwrap_or(u64::MAX)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Revision, StoreId};

    use super::*;

    /// Encodes the revision as SpiceDB does: in field 1 of field 3.
    fn zed(revision: &str) -> String {
        let length = u8::try_from(revision.len()).expect("short");
        STANDARD.encode([&[0x1a, length + 2, 0x0a, length], revision.as_bytes()].concat())
    }

    fn zookie(lineage: u64, index: u64) -> String {
        Zookie { lineage: Lineage(lineage), shard: 0, revision: Revision::new(index), store: StoreId::DEFAULT }.encode()
    }

    #[test]
    fn tokens_are_compared_where_that_means_something() {
        for (seen, head, expected) in [
            (zed("10"), zed("9"), Some(true)),
            (zed("9"), zed("10"), Some(false)),
            (zed("1700000000000000000.0000000002"), zed("1700000000000000000.0000000010"), Some(false)),
            (zed("1700000000000000001"), zed("1700000000000000000.0000000010"), Some(true)),
            (zed("CAESBQ=="), zed("CAESBQ=="), Some(true)),
            (zed("CAESBQ=="), zed("CAESBg=="), None),
            (zookie(1, 9), zookie(1, 9), Some(true)),
            (zookie(1, 8), zookie(1, 9), Some(false)),
            (zookie(1, 9), zookie(2, 8), None),
            (zookie(1, 9), zed("8"), None),
            ("what".to_owned(), "what".to_owned(), Some(true)),
            ("what".to_owned(), "else".to_owned(), None),
            (String::new(), zed("1"), None),
        ] {
            assert_eq!(covers(&seen, &head), expected, "{seen} {head}");
        }
    }

    #[test]
    fn a_snapshot_of_postgresql_covers_those_whose_ended_transactions_it_has() {
        let token = |xmin, xmax, in_progress: &[i64]| {
            zed(&STANDARD.encode(PostgresSnapshot { xmin, xmax, in_progress: in_progress.to_vec() }.encode_to_vec()))
        };
        // 101 and 103 are in progress.
        let head = token(101, 4, &[0, 2]);
        let seen = [token(110, 0, &[]), token(103, 4, &[0]), token(102, 5, &[0]), token(104, 0, &[])];
        assert_eq!(seen.map(|seen| covers(&seen, &head)), [Some(true), Some(true), None, None]);
    }

    #[test]
    fn a_store_is_known_by_its_tokens() {
        assert!(are_of_one_store(&zookie(1, 8), &zookie(1, 9)));
        assert!(!are_of_one_store(&zookie(1, 8), &zookie(2, 8)));
        assert!(!are_of_one_store(&zed("8"), &zed("8")), "SpiceDB's tokens do not name the cluster");
    }

    /// As a SpiceDB 1.5x wrote it.
    #[test]
    fn a_real_token_is_read() {
        let token = "Gh8KEzE3OTUzNDc3MjE2NTcxMjgwOTQSCDlmZjNjMjdk";
        assert_eq!(TokenPosition::from_token(token), Some(TokenPosition::Number(1_795_347_721_657_128_094, 0)));
        let later = zed("1795347723657128094.5");
        assert_eq!(lag(token, &later), Some(Duration::from_secs(2)));
        assert_eq!(lag(&later, token), Some(Duration::ZERO));
        assert_eq!(lag(&zed("7"), &zed("9")), None, "numbers of transactions are no times");
    }
}
