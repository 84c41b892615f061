//! The *write record*, which is stored beside the relationships of a write: its time, its API key and the caller's
//! reason.
//!
//! An [`Author`] has two forms in bincode, so every record and message that contains one can have either:
//!
//! ```text
//! key | reason | operation                                            at every feature level
//! "\0" | key | reason | operation | cluster key | actor | moved from    only if one of the last three is set
//! ```

use std::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Revision, TimestampMs};

/// Begins the extended form of an author. No API key has this name.
const EXTENDED: &str = "\0";
const EXTENDED_FIELDS: usize = 7;

/// Who asked for a write, and why.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Author {
    /// The name of the API key; empty for what the cluster does by itself.
    pub key: String,
    /// The reason that the caller gave; empty for none.
    pub reason: String,
    /// The number that the caller gave to all writes of one import or deletion; 0 for none.
    pub operation: u64,
    /// The [id](super::ClusterKeyRecord::id) of the key, if it is a cluster key. Apply refuses a command whose key is gone.
    pub cluster_key: Option<Revision>,
    /// The person or program on whose behalf the caller says that it wrote.
    pub actor: Option<String>,
    /// For a step that moves relationships to another relation: the write that made them.
    pub moved_from: Option<Box<OriginalWrite>>,
}

/// The write that made relationships, before they were moved to another relation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OriginalWrite {
    pub time: Option<TimestampMs>,
    pub key: String,
    pub reason: String,
    pub actor: Option<String>,
}

impl Author {
    /// The operation of the writes that a migration copies from another system, whose no-op writes are unknown.
    pub const MOVE: u64 = u64::MAX;
    /// With that operation, a reason that begins so is the fencing token of one run of `quorate store move`.
    pub const MOVE_RUN_PREFIX: &str = "store-move:";

    pub const fn new(key: String, reason: String, operation: u64) -> Self {
        Self { key, reason, operation, cluster_key: None, actor: None, moved_from: None }
    }

    /// Whether the author needs the extended form, which earlier versions cannot read.
    pub fn is_extended(&self) -> bool {
        self.cluster_key.is_some() || self.actor.is_some() || self.moved_from.is_some()
    }

    /// The author for a cluster that may not know the extended form. A cluster that has cluster keys knows it.
    pub fn for_any_level(self) -> Self {
        if self.cluster_key.is_some() { self } else { Self::new(self.key, self.reason, self.operation) }
    }
}

impl Serialize for Author {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { key, reason, operation, cluster_key, actor, moved_from } = self;
        if self.is_extended() {
            (EXTENDED, key, reason, operation, cluster_key, actor, moved_from).serialize(to)
        } else {
            (key, reason, operation).serialize(to)
        }
    }
}

impl<'de> Deserialize<'de> for Author {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_tuple(EXTENDED_FIELDS, AuthorVisitor)
    }
}

struct AuthorVisitor;

impl<'de> Visitor<'de> for AuthorVisitor {
    type Value = Author;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an author")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Author, A::Error> {
        fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
            fields.next_element()?.ok_or_else(|| A::Error::custom("an author lacks a field"))
        }
        let fields = &mut fields;
        let first: String = next(fields)?;
        if first != EXTENDED {
            return Ok(Author::new(first, next(fields)?, next(fields)?));
        }
        let plain = Author::new(next(fields)?, next(fields)?, next(fields)?);
        let author = Author { cluster_key: next(fields)?, actor: next(fields)?, moved_from: next(fields)?, ..plain };
        // Each author has one encoding, since nodes hash what they encode.
        if author.is_extended() { Ok(author) } else { Err(A::Error::custom("an extended author has no extension")) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRecord {
    /// The cluster's time then.
    pub time: TimestampMs,
    /// Who asked for it, and why.
    pub author: Author,
}
