//! Encodes and parses a *link* of the audit log's hash chain: the field `chain`, which is the last one of each line:
//!
//! ```text
//! {"time":…,"chain":{"id":"9f…","line":7,"previous":"41…","hash":"c0…"}}
//! ```
//!
//! `hash` is the first 128 bits of the BLAKE3 digest of all bytes before `,"hash"`. So each line can be checked alone,
//! and `previous` ties it to the one before.

use std::fmt;
use std::io::Write as _;
use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stored_line::LineHead;
use crate::trail_line::TRAIL_KIND;

const CHAIN_FIELD: &str = r#","chain":"#;
const HASH_FIELD: &str = r#","hash":""#;
const LINE_END: &str = r#""}}"#;
const HASH_DIGITS: usize = 32;

/// The random name of a chain. It lasts as long as a writer finds its last line again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChainId(u64);

/// The hash of a line, which covers all earlier lines of its chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LineHash(u128);

macro_rules! hexadecimal {
    ($name:ident, $number:ty) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:0digits$x}", self.0, digits = 2 * size_of::<$number>())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let digits = <&str>::deserialize(from)?;
                <$number>::from_str_radix(digits, 16).map(Self).map_err(serde::de::Error::custom)
            }
        }
    };
}
hexadecimal!(ChainId, u64);
hexadecimal!(LineHash, u128);

impl LineHash {
    fn of(bytes: &[u8]) -> Self {
        let digest = blake3::hash(bytes);
        Self(u128::from_be_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes")))
    }
}

/// The place of a line in its chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) id: ChainId,
    /// Its number, from 1.
    pub(crate) line: u64,
    /// Whether no chained line stands before it in its file.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) opens_file: bool,
    /// The writer may have removed the lines before this number. A line that opens a file lacks it only if another
    /// program removes old files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_from: Option<u64>,
    /// The number of unchained lines that the writer found between the previous line and this one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) skips: u64,
    pub(crate) previous: LineHash,
    #[serde(skip_serializing)]
    pub(crate) hash: LineHash,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Why a line has no place in a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unchained {
    /// It has a link, which does not fit its bytes; or has lost the one that all lines of its kind have.
    Changed,
    /// It is a whole line without a link.
    EarlierBuild,
    /// It is not a whole line.
    Torn,
}

impl Link {
    /// The link of a line, which is given without its line break.
    pub(crate) fn parse(text: &str) -> Result<Self, Unchained> {
        let sealed = text.strip_suffix(LINE_END).and_then(|rest| {
            let (rest, digits) = rest.split_at_checked(rest.len().checked_sub(HASH_DIGITS)?)?;
            Some((rest.strip_suffix(HASH_FIELD)?, digits))
        });
        match sealed {
            Some((covered, digits)) if LineHash::of(covered.as_bytes()).to_string() == digits => {
                let start = covered.rfind(CHAIN_FIELD).ok_or(Unchained::Changed)? + CHAIN_FIELD.len();
                let link = serde_json::from_str::<Self>(&text[start..text.len() - 1]).ok();
                // With this range, the numbers of its neighbours exist.
                link.filter(|link| (1..u64::MAX).contains(&link.line)).ok_or(Unchained::Changed)
            }
            // A power cut leaves zeros where the disk had not got the bytes yet.
            _ if text.contains('\0') => Err(Unchained::Torn),
            Some(_) => Err(Unchained::Changed),
            None if LineHead::parse(text).is_none() => Err(Unchained::Torn),
            None if has_chain_field(text) => Err(Unchained::Changed),
            // No build has written a trail without a chain.
            None if LineHead::parse(text).is_some_and(|head| head.kind == TRAIL_KIND) => Err(Unchained::Changed),
            None => Err(Unchained::EarlierBuild),
        }
    }
}

fn has_chain_field(text: &str) -> bool {
    text.contains(r#""chain""#)
        && serde_json::from_str::<serde_json::Value>(text).is_ok_and(|line| line.get("chain").is_some())
}

/// The end of a chain: the link of its next line, but for the hash.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Chain {
    pub(crate) next: Link,
}

impl Chain {
    /// A chain without lines.
    pub(crate) fn new() -> Self {
        Self::at(ChainId(rand::random()), 1, LineHash::default())
    }

    /// The chain that ends with this line.
    pub(crate) fn after(last: &Link) -> Self {
        Self::at(last.id, last.line.saturating_add(1), last.hash)
    }

    fn at(id: ChainId, line: u64, previous: LineHash) -> Self {
        let hash = LineHash::default();
        Self { next: Link { id, line, opens_file: false, kept_from: None, skips: 0, previous, hash } }
    }

    /// Appends `lines` to `sealed`, each with its link. Each is a JSON object with fields, and a line break.
    pub(crate) fn seal(&mut self, lines: &str, sealed: &mut Vec<u8>) {
        for line in lines.lines() {
            let start = sealed.len();
            sealed.extend_from_slice(line.strip_suffix('}').unwrap_or(line).as_bytes());
            sealed.extend_from_slice(CHAIN_FIELD.as_bytes());
            serde_json::to_writer(&mut *sealed, &self.next).expect("a link is plain data");
            sealed.pop();
            let hash = LineHash::of(&sealed[start..]);
            writeln!(sealed, "{HASH_FIELD}{hash}{LINE_END}").expect("a vector takes all bytes");
            *self = Self::after(&Link { hash, ..self.next });
        }
    }
}
