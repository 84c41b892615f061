//! Defines tuples (relationships): `resource#relation@subject`, with optional *qualifiers* (a caveat and an
//! expiration). Also the timestamp type of expirations.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ObjectRef, RelationName, SubjectRef, UtcTime};

/// What identifies a tuple. Qualifiers are not part of the identity, as in SpiceDB.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TupleKey {
    pub resource: ObjectRef,
    pub relation: RelationName,
    pub subject: SubjectRef,
}

impl fmt::Display for TupleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}@{}", self.resource, self.relation, self.subject)
    }
}

/// A time in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct TimestampMs(pub u64);

impl TimestampMs {
    /// The last millisecond of the year 9999.
    pub const END_OF_CALENDAR: Self = Self(253_402_300_799_999);

    /// The time in the format of RFC 3339, in UTC; the bare number if no calendar has it.
    pub fn to_rfc3339(self) -> String {
        UtcTime::from_millis(self).map_or_else(|| self.0.to_string(), |time| time.to_string())
    }
}

/// The whole milliseconds of a duration, or `u64::MAX` if there are more.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A caveat named by a tuple, with the context stored beside it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CaveatUse {
    /// The caveat's name in the schema.
    pub name: String,
    /// The stored context as JSON text; empty for none.
    pub context_json: String,
}

/// What limits a tuple's effect. The on-disk format has room for both from the first version on.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Qualifiers {
    /// The tuple counts only where this caveat holds.
    pub caveat: Option<CaveatUse>,
    /// The tuple counts only before this time.
    pub expires_at: Option<TimestampMs>,
}

impl Qualifiers {
    /// Whether nothing limits the tuple.
    pub fn is_empty(&self) -> bool {
        self.caveat.is_none() && self.expires_at.is_none()
    }

    /// Whether the tuple has expired at `now`. At the very moment of its expiration it has.
    pub fn expired(&self, now: TimestampMs) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tuple {
    /// Identity.
    pub key: TupleKey,
    /// Limits.
    pub qualifiers: Qualifiers,
}

impl Tuple {
    /// A tuple that holds without limits.
    pub fn unqualified(key: TupleKey) -> Self {
        Self { key, qualifiers: Qualifiers::default() }
    }

    /// The approximate size of the stored tuple in bytes: its texts, and a little for separators.
    pub fn text_bytes(&self) -> usize {
        const DIVIDERS: usize = 64;
        let TupleKey { resource, relation, subject } = &self.key;
        let caveat = self.qualifiers.caveat.as_ref().map_or(0, |caveat| caveat.name.len() + caveat.context_json.len());
        let object = |object: &ObjectRef| object.object_type.as_str().len() + object.object_id.as_str().len();
        let relations = relation.as_str().len() + subject.relation.as_ref().map_or(0, |name| name.as_str().len());
        DIVIDERS + object(resource) + object(&subject.object) + relations + caveat
    }
}
