//! Commands that concern the history of a store: a wrapper that adds the author to a change, and the undo of an earlier
//! write.

use std::cell::Cell;
use std::collections::BTreeSet;

use quorate_core::model::{Author, Revision, TupleKey};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{CommandBody, Outcome, Proposal, WriteRefusal, WriteTuples};

/// A change, and who asked for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthoredChange {
    /// Who asked for it, and why.
    pub author: Author,
    /// The change, which names no author itself.
    #[serde(deserialize_with = "unnested")]
    pub change: Box<CommandBody>,
}

/// Refuses an authored change within another: damaged bytes could nest them until the stack overflows.
fn unnested<'de, D: Deserializer<'de>>(from: D) -> Result<Box<CommandBody>, D::Error> {
    thread_local! {
        static IS_WITHIN: Cell<bool> = const { Cell::new(false) };
    }
    if IS_WITHIN.replace(true) {
        return Err(D::Error::custom("a change has two authors"));
    }
    let change = Box::deserialize(from);
    IS_WITHIN.set(false);
    change
}

impl CommandBody {
    /// The change itself, without its author.
    pub fn change(&self) -> &Self {
        if let Self::Authored(authored) = self { &authored.change } else { self }
    }

    /// Who asked for the change, if the command says so.
    pub fn author(&self) -> Option<&Author> {
        if let Self::Authored(authored) = self { Some(&authored.author) } else { None }
    }
}

/// Changes to tuples that take back those of an earlier write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoTuples {
    /// The earlier write.
    pub of: Revision,
    /// The state in which the changes were chosen. Apply refuses if one of the tuples has changed since.
    pub planned_at: Revision,
    pub write: WriteTuples,
}

/// An undo that is also refused if a write since its plan left a conflicting intent (a record of a write that changed
/// nothing). It guards only the tuples by which it would grant access, so that no such write keeps it from revoking
/// access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedUndo {
    pub undo: UndoTuples,
    /// The tuples that nobody may have deleted again, by name or by a filter.
    pub deletions: BTreeSet<TupleKey>,
    /// The tuples that nobody may have touched again.
    pub touches: BTreeSet<TupleKey>,
}

impl Proposal for UndoTuples {
    type Effect = ();
    type Refusal = WriteRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), WriteRefusal>> {
        if matches!(outcome, Outcome::Undone { .. }) { Some(Ok(())) } else { WriteTuples::read(outcome) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_change_has_one_author() {
        let authored =
            |change| CommandBody::Authored(AuthoredChange { author: Author::default(), change: Box::new(change) });
        let once = authored(CommandBody::AdvanceWatermark { oldest: Revision::new(7) });
        assert!(codec::decode::<CommandBody>(&codec::encode(&authored(once.clone()))).is_err());
        assert_eq!(codec::decode(&codec::encode(&once)), Ok(once));
    }
}
