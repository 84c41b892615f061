//! Defines what the code around a command must know of it: its feature level, its store, its idempotency key, and how
//! batches, closed stores, undos and the trail treat it. `table` has the descriptor of each command.
//!
//! Invariant: the steps of apply ask the descriptor, and never match on commands.

mod table;

use quorate_core::model::{
    ModelUlid, ObjectRef, Revision, SchemaVersionId, SourceName, StoreId, StoreUlid, Tuple, TupleFilter, TupleKey,
    TupleUpdate,
};

use crate::{
    ChangeSuspensions, CommandBody, CreateStore, DeleteObject, FeatureLevel, KeyedRequest, NodeAddress, OpenfgaWrite,
    ShadowDefinition,
};

/// The properties of one command. A descriptor only borrows from its command, so making one allocates nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Descriptor<'a> {
    /// The command in the lines of a node's log.
    pub(crate) name: &'static str,
    /// See [`CommandBody::level`].
    pub(crate) level: FeatureLevel,
    /// See [`CommandBody::store`].
    pub(crate) store: Option<StoreId>,
    /// See [`CommandBody::keyed`].
    pub(crate) request: Option<&'a KeyedRequest>,
    pub(crate) batching: Batching,
    pub(crate) prefetch: Prefetch<'a>,
    /// See [`CommandBody::concerns_every_check`].
    pub(crate) concerns_every_check: bool,
    /// See [`CommandBody::awaits_holders`].
    pub(crate) awaits_holders: bool,
    pub(crate) exemption: Exemption,
    pub(crate) intent: IntentRule<'a>,
    pub(crate) trail: TrailRule<'a>,
}

impl<'a> Descriptor<'a> {
    /// See [`CommandBody::keyed`].
    pub(crate) fn keyed(&self) -> Option<(StoreId, &'a KeyedRequest)> {
        Some((self.store.unwrap_or(StoreId::DEFAULT), self.request?))
    }
}

/// The place of a command in a write batch. A wrong `Anywhere` makes nodes diverge, since they cut batches differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Batching {
    /// The command reads single keys, through the batch.
    Anywhere,
    /// The command scans the committed state, which must be the state that the previous entry left.
    First,
    /// The command may add, rename or delete a store, which later entries look up in the committed state.
    Last,
}

/// The tuples that are read ahead for a command, together with those of its whole batch. Only speed depends on this.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Prefetch<'a> {
    Nothing,
    Updates(&'a [TupleUpdate]),
    Keys(&'a [TupleKey]),
    OpenfgaWrite(&'a OpenfgaWrite),
}

impl<'a> Prefetch<'a> {
    pub(crate) fn keys(self) -> impl Iterator<Item = &'a TupleKey> {
        let (updates, keys, tuples): (&[TupleUpdate], &[TupleKey], &[Tuple]) = match self {
            Self::Nothing => (&[], &[], &[]),
            Self::Updates(updates) => (updates, &[], &[]),
            Self::Keys(keys) => (&[], keys, &[]),
            Self::OpenfgaWrite(write) => (&[], &write.deletes, &write.writes),
        };
        updates.iter().map(|update| &update.tuple.key).chain(keys).chain(tuples.iter().map(|tuple| &tuple.key))
    }
}

/// When a store that refuses ordinary writes still takes a command from everybody. Such a store is read-only, or part of
/// a move. A wrong exemption lets the two copies of the store differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exemption {
    Never,
    /// Like `Never`, for a command that keeps the position of a copy true.
    KeepsPosition,
    /// For administration, and the cluster's own work.
    Always,
    /// For restrictions: not during a move, whose other side would not enforce them.
    WhileOpen,
    WhileSealed,
    /// While the store is receiving or sealed, and so answers no check. Also for a migration whose store was promoted.
    WhileOutOfService,
}

/// The intent that a command leaves unless it is refused. A command that can revoke what is already absent must leave
/// one: otherwise the undo of an earlier revocation restores the access.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IntentRule<'a> {
    /// The command asks for the revocation of no tuple that an undo could write.
    Nothing,
    /// The command names single tuples, and records those that it leaves unchanged while it is executed.
    IdleUpdates,
    Filter {
        filter: &'a TupleFilter,
        /// Where a step of the deletion begins.
        after: Option<&'a TupleKey>,
    },
    Object(&'a ObjectRef),
    /// The command takes back the write at this entry.
    Undo(Revision),
}

/// What the trail records of a command that took effect. A record has no tuples, no idempotency key, and texts only as
/// digests.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TrailRule<'a> {
    /// The command changes only what the cluster keeps for its own work.
    Nothing,
    /// The command as it is.
    Command,
    /// The command as it is, if its author has an API key.
    CommandOfOperator,
    /// A change to tuples, if there was one.
    Tuples(TupleCause<'a>),
    WriteSchema {
        text: &'a str,
        model: Option<ModelUlid>,
    },
    KeepSchema(&'a str),
    /// Like `KeepSchema`, unless an earlier entry has kept the same text.
    KeepSchemaIfNew(&'a str),
    ReleaseSchema(StoreId, SchemaVersionId),
    StartShadow(&'a ShadowDefinition),
    WriteAssertions(ModelUlid),
    /// The change, for those subjects whose suspensions it has changed.
    Suspensions(&'a ChangeSuspensions),
    /// The suspensions that a copy has got from its primary, as a change that suspends or resumes.
    CopiedSuspensions(StoreId),
    CreateStore(&'a CreateStore),
    DeleteStore(StoreUlid),
    AdmitNode(&'a NodeAddress),
    /// No record: the command's author becomes the author of the next change to the members.
    AuthorOfMemberChange,
}

/// Why tuples changed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TupleCause<'a> {
    Write,
    Delete(&'a TupleFilter),
    DeleteObject(&'a DeleteObject),
    /// The undo of the write at this entry.
    Undo(Revision),
    Expire,
    Rows(&'a SourceName),
}

impl CommandBody {
    /// The store whose content this changes.
    pub fn store(&self) -> Option<StoreId> {
        self.descriptor().store
    }

    /// The idempotent request whose only effect this is, if its client gave it a key; and the store that it changes.
    /// The default store remembers the requests about all stores.
    pub fn keyed(&self) -> Option<(StoreId, &KeyedRequest)> {
        self.descriptor().keyed()
    }

    /// The level that the state must have before this may be proposed.
    pub fn level(&self) -> FeatureLevel {
        self.descriptor().level
    }

    /// Whether every linearizable check must wait until this command is stable (applied by every holder of a read
    /// lease), as after a change of the schema. The tuples that an entry changes do not count: they are recorded
    /// separately, when they are committed. If in doubt, a new command says yes: that only delays checks, while a wrong no
    /// makes local reads stale.
    pub fn concerns_every_check(&self) -> bool {
        self.descriptor().concerns_every_check
    }

    /// Whether its proposal is answered only when its index is stable. That holds for all commands but those that say whom
    /// writes wait for: they would wait for the very holder that they are about, or add its delay to that of a point.
    pub fn awaits_holders(&self) -> bool {
        self.descriptor().awaits_holders
    }
}
