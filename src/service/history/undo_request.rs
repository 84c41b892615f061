//! The request and the response of an undo.

use quorate_consistency::Zookie;
use quorate_core::model::{IdempotencyKey, Revision, SourceName, Tuple, TupleKey, WriteRecord};

/// A request to take a write back.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Undo {
    /// The zookie of the write; with an operation, that of its last write or a later one.
    pub zookie: String,
    /// The operation whose writes are all taken back, and a zookie from before the first. If that zookie is empty, the undo
    /// finds the first write.
    pub operation: Option<(u64, String)>,
    pub dry_run: bool,
    /// Whether later grants and schemas are taken as they stand, although they may let in more people together with the undo.
    pub allows_new_access: bool,
    /// Continues after the answer with this cursor.
    pub cursor: Option<String>,
    /// The idempotency key of this part. A dry run ignores the key.
    pub key: Option<IdempotencyKey>,
}

/// The result of the undo for one relationship that the write changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UndoResult {
    /// It is written as it was before.
    Restored,
    Deleted,
    /// It is as before already.
    AsBefore,
    ChangedSince,
    /// The write at this revision changed nothing, but spoke against the access that the undo would give.
    Contradicted(Revision),
    /// The step at this revision has moved it to other relations, where it stays.
    Moved(Revision),
    OwnedBySource(SourceName),
    /// The schema no longer accepts what it was, or not so many values, for this reason.
    RefusedBySchema(String),
    /// It may get this query an allow, which neither the state before the write nor the present one gives.
    NewAccess(Box<TupleKey>),
    /// It gives access, and a restriction of the same write cannot be restored.
    WithoutRestriction,
    /// The write at this revision asked for it as it is, and whether its earlier form is stricter cannot be decided.
    Unordered(Revision),
    /// Too much depends on it to show that it lets in nobody new.
    TooManyConsequences,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undone {
    /// As it was before the write; if it did not exist, as it was written.
    pub tuple: Tuple,
    pub result: UndoResult,
    /// Whether it, or its absence, may still give access that the write gave. If it is restored: that happens against a later
    /// revocation, because it counts as a ban.
    pub remains: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndoAnswer {
    pub tuples: Vec<Undone>,
    /// The write that the part belongs to, and its record.
    pub write: Option<(Revision, Option<WriteRecord>)>,
    /// The cursor for the next part; `None` after the last.
    pub cursor: Option<String>,
    /// A state that includes this part.
    pub zookie: Zookie,
    /// Whether the part took effect when it was sent before.
    pub replayed: bool,
    /// Whether all later writes that changed nothing are known.
    pub has_intents: bool,
    /// In the first part of the undo of one write: the state before its operation, if that has other writes that still stand.
    pub operation_since: Option<Zookie>,
}
