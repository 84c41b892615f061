//! The command with which a migration keeps a read-only store equal to a store of another cluster, its *primary*. Each step
//! names the primary's state that the copy has before it, and the one that the copy has after it.

use quorate_core::model::{
    Lineage, ObjectRef, Revision, RolloutBy, RolloutShare, StoreId, SuspensionTerms, TimestampMs, TupleKey,
    TupleUpdate, TypeRelation,
};
use serde::{Deserialize, Serialize};

use crate::CopyOrigin;

/// A state of the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryPosition {
    pub lineage: Lineage,
    /// The number of the store in the primary's cluster.
    pub store: StoreId,
    pub index: Revision,
    /// The hash of the primary's log up to `index`. A cluster that was rolled back uses its indexes a second time.
    pub history_hash: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeCopy {
    pub store: StoreId,
    pub change: CopyChange,
}

/// What happens to the copy. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyChange {
    /// Replaces the maximum silence; 0 stands for none.
    SetMaxSilence {
        max_silence_ms: u64,
    },
    /// The same for the migration, which cannot change a limit that exists.
    OfferMaxSilence {
        max_silence_ms: u64,
    },
    /// Gives the store a new position. Has no effect a second time.
    Begin {
        /// A random number, without which no step is accepted from now on.
        copy_id: u64,
        position: PrimaryPosition,
        /// Whether the store has the relationships of that state already. If not, it answers no query until it is complete.
        is_verified: bool,
        origin: CopyOrigin,
    },
    Step(CopyStep),
    /// Drops the position, before a migration that has none.
    Forget,
    /// Says that a store without a position has all changes that its source had at `time`.
    Current {
        time: TimestampMs,
    },
    /// Promotes the store, even if it is incomplete.
    PromoteAnyway,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStep {
    /// As in [`CopyChange::Begin`].
    pub copy_id: u64,
    /// A random number of the migration's process, by which a repeated step is known.
    pub run: u64,
    /// The index of the position that the store must have.
    pub from: Revision,
    /// The position after the step. It stays the same for all parts of a change but the last.
    pub to: PrimaryPosition,
    pub content: CopyContent,
    /// The relations on which no answer may depend after the step.
    pub gate: Vec<TypeRelation>,
    /// A time at which the primary had nothing beyond `to`.
    pub current_at: Option<TimestampMs>,
}

/// What a step changes besides the position. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyContent {
    Nothing,
    /// Deletes some of the relationships that the store had before it was filled.
    Clear {
        after: Option<TupleKey>,
    },
    Tuples {
        /// Touches and deletions, no tuple twice.
        updates: Vec<TupleUpdate>,
        metadata_json: String,
    },
    Schema {
        text: String,
    },
    /// Starts, changes or ends the rollout.
    Rollout(Option<CopiedRollout>),
    /// For each subject, all suspensions that the primary has. One of them at most may be new to the copy.
    Suspensions(Vec<(ObjectRef, Vec<SuspensionTerms>)>),
    /// Says that the store equals the primary at its position.
    Complete {
        /// The end of the reasons of suspensions that a migration without a position has copied. Those end now.
        mark: String,
    },
}

/// A rollout of the primary. The id of its version decides which checks belong to the share, so the copy keeps the id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedRollout {
    pub written_at: Revision,
    pub text: String,
    pub by: RolloutBy,
    pub share: RolloutShare,
}

/// Why a copy refuses a command. Variants are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRefusal {
    NotReadOnly,
    /// The step does not continue from the store's position.
    OtherPosition,
    /// The store has a position, which a write that names none would make untrue.
    HasPosition,
    /// The store lacks a part of the primary's state.
    Incomplete,
    /// A source owns relations of the store, which therefore cannot be emptied.
    HasSources,
}

impl CopyChange {
    /// How many tuples the change names; `None` if its work is not bounded by those.
    pub fn tuples(&self) -> Option<usize> {
        match self {
            Self::Step(CopyStep { content: CopyContent::Tuples { updates, .. }, .. }) => Some(updates.len()),
            Self::Step(CopyStep { content: CopyContent::Nothing, .. }) | Self::Current { .. } => Some(0),
            _ => None,
        }
    }
}
