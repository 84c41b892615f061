//! The commands that the log replicates, and their outcomes. A command carries everything that apply needs, so that the
//! state machine reads no clock and no configuration and compiles no schema.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use quorate_core::model::{
    CounterName, Floor, IdempotencyKey, Language, Locality, LocalityName, NodeId, Precondition, Revision,
    SchemaVersionId, SourceName, StoreId, StoreName, StoreUlid, TimestampMs, TupleFilter, TupleKey, TupleUpdate,
    TypeName, TypeRelation,
};
use serde::{Deserialize, Serialize};

use crate::entry::KeptRecord;
use crate::{
    AlterStore, AuthoredChange, ChangeBackups, ChangeCopy, ChangeJob, ChangeKeys, ChangePoints, ChangeReadLeases,
    ChangeReleases, ChangeSource, ChangeSuspensions, DeleteObject, FeatureLevel, GuardedUndo, Ingest, JobRefusal,
    KeyRefusal, MoveTuples, OpenfgaChange, PrescannedChange, RepairTime, SetShadow, SetTuples, SourceRefusal,
    SourceReport, UndoTuples,
};

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Chosen by the node that received the request; finds the entry again when the outcome of a proposal is unknown.
    pub op_id: u128,
    /// The proposing leader's clock. Apply uses the maximum of this and earlier times.
    pub proposed_at: TimestampMs,
    /// The change. Shared by all users of the entry: the log, replication, and apply.
    pub body: Arc<CommandBody>,
    #[serde(skip)]
    pub(crate) kept: KeptRecord,
}

impl Command {
    /// Creates a command.
    pub fn new(op_id: u128, proposed_at: TimestampMs, body: Arc<CommandBody>) -> Self {
        Self { op_id, proposed_at, body, kept: KeptRecord::default() }
    }
}

/// A command in the lines of a node's log.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (operation {:032x})", self.body.descriptor().name, self.op_id)
    }
}

/// The change that a command makes. Variants are appended, each with a descriptor in `descriptor/table.rs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandBody {
    /// Change tuples one by one.
    WriteTuples(WriteTuples),
    /// Remove the tuples that match a filter.
    DeleteTuples(DeleteTuples),
    /// Replace the schema.
    WriteSchema(WriteSchema),
    /// Register or unregister a relationship counter.
    ChangeCounter(ChangeCounter),
    /// Reserve a node id that was never used before, for a node at these addresses.
    AdmitNode(NodeAddress),
    /// Release the history below a revision.
    AdvanceWatermark {
        /// The oldest revision that stays readable.
        oldest: Revision,
    },
    /// Replace the floors.
    SetFloors(SetFloors),
    /// Raise the feature level. Allowed at every level, since it is proposed only when all members support the new one.
    RaiseLevel(RaiseLevel),
    /// Replace the locality of a member.
    SetLocality { node_id: NodeId, locality: Locality },
    /// Replace the home region.
    SetHomeRegion {
        /// The region where the leader should be; `None` for anywhere.
        region: Option<LocalityName>,
    },
    /// Remove tuples that have expired.
    RemoveExpired(RemoveExpired),
    /// Remove some of the tuples that match a filter, and return where to continue.
    DeleteStep(DeleteStep),
    /// Add a store.
    CreateStore(CreateStore),
    /// Delete a store with all its content.
    DeleteStore(DeleteStore),
    /// Change tuples, or remove those that match a filter, using the matches of a prescan.
    Prescanned(PrescannedChange),
    /// Start or end the trial of another schema.
    SetShadow(SetShadow),
    /// Change the schema versions that a store has beside the active one.
    ChangeReleases(ChangeReleases),
    /// Register, evict or remove an enforcement point, or set a mode.
    ChangePoints(ChangePoints),
    /// Apply rows of a source, with the relationships that they give.
    Ingest(Ingest),
    /// Change a source without applying rows.
    ChangeSource(ChangeSource),
    /// Change a store whose language has models.
    Modelled(OpenfgaChange),
    /// Make another change, and keep who asked for it.
    Authored(AuthoredChange),
    /// Take back changes of an earlier write.
    UndoTuples(UndoTuples),
    /// Suspend subjects, or end suspensions.
    ChangeSuspensions(ChangeSuspensions),
    /// Take back changes of an earlier write, unless a later one has spoken against that.
    GuardedUndo(GuardedUndo),
    /// Set the log's time back.
    RepairTime(RepairTime),
    /// Change nothing, but name the author of the change to the members that follows.
    AnnounceMemberChange,
    /// Name the regions with local reads, or change the holders of read leases.
    ChangeReadLeases(ChangeReadLeases),
    /// Say how far a continuous backup is.
    ChangeBackups(ChangeBackups),
    /// Change the name, the limit or the count of a store.
    AlterStore(AlterStore),
    /// Remove the tuples that have an object as their resource or subject.
    DeleteObject(DeleteObject),
    /// Suspend subjects, or end suspensions, once for an idempotency key.
    KeyedSuspensions { change: ChangeSuspensions, request: KeyedRequest },
    /// Let a restored or recovered cluster answer queries.
    OpenCluster,
    /// Make these tuples the only ones in their relation of their resource.
    SetTuples(SetTuples),
    /// Move some tuples to other relations.
    MoveTuples(MoveTuples),
    /// Create or remove a cluster key.
    ChangeKeys(ChangeKeys),
    /// Change a read-only store as its primary has changed.
    ChangeCopy(ChangeCopy),
    /// Begin, stage, publish or discard a job.
    ChangeJob(Box<ChangeJob>),
}

/// Implements `From` for the commands that are a variant of [`CommandBody`] as they stand.
macro_rules! bodies_from {
    ($($variant:ident($command:ty),)*) => {
        $(impl From<$command> for CommandBody {
            fn from(command: $command) -> Self {
                Self::$variant(command)
            }
        })*
    };
}

bodies_from! {
    AlterStore(AlterStore),
    ChangeCopy(ChangeCopy),
    ChangeBackups(ChangeBackups),
    ChangeCounter(ChangeCounter),
    ChangeKeys(ChangeKeys),
    ChangePoints(ChangePoints),
    ChangeReadLeases(ChangeReadLeases),
    ChangeReleases(ChangeReleases),
    ChangeSource(ChangeSource),
    ChangeSuspensions(ChangeSuspensions),
    CreateStore(CreateStore),
    DeleteObject(DeleteObject),
    DeleteStore(DeleteStore),
    GuardedUndo(GuardedUndo),
    Ingest(Ingest),
    Modelled(OpenfgaChange),
    RaiseLevel(RaiseLevel),
    SetFloors(SetFloors),
    SetShadow(SetShadow),
    UndoTuples(UndoTuples),
    WriteSchema(WriteSchema),
    WriteTuples(WriteTuples),
}

/// A request that takes effect once, however often it is sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedRequest {
    /// The key that its client chose.
    pub key: IdempotencyKey,
    /// The digest of what its client asked for, without anything that the proposer added: so it is the same for each
    /// repetition.
    pub digest: [u8; 32],
}

/// Changes to tuples, all or nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteTuples {
    /// The store to change.
    pub store: StoreId,
    /// The schema that the updates were validated against; apply refuses when another is in force.
    pub schema_revision: Revision,
    /// Evaluated on the state before the updates.
    pub preconditions: Vec<Precondition>,
    /// In the order of the request, no tuple twice.
    pub updates: Vec<TupleUpdate>,
    /// The caller's metadata as JSON text; empty for none.
    pub metadata_json: String,
    /// The idempotency key of the request, if there is one.
    pub request: Option<KeyedRequest>,
}

impl WriteTuples {
    /// Whether an update replaces the value of an attribute.
    pub fn replaces_values(&self) -> bool {
        self.updates.iter().any(|update| update.kind.replaces())
    }
}

/// Deletion by filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTuples {
    /// The store to change.
    pub store: StoreId,
    /// Evaluated on the state before the removal.
    pub preconditions: Vec<Precondition>,
    /// What to remove.
    pub filter: TupleFilter,
    /// Remove at most this many. Expired tuples do not cause a refusal; below [`FeatureLevel::EXPIRATION`] they are
    /// removed last, from that level on they do not count at all.
    pub limit: u64,
    /// Whether stopping at the limit with more to remove is a success; otherwise the command is refused and nothing is
    /// removed.
    pub allow_partial: bool,
    /// The caller's metadata as JSON text; empty for none.
    pub metadata_json: String,
    /// The idempotency key of the request, if there is one.
    pub request: Option<KeyedRequest>,
}

impl DeleteTuples {
    /// The number of expired tuples that a deletion also removes at most. The others are left for the removal of
    /// expired tuples: one entry must not delay those after it.
    pub const MAX_EXPIRED_PER_DELETION: usize = 10_000;
}

/// One step of a deletion by filter. It begins where the previous step ended, to skip what was already removed: removed
/// tuples leave a tombstone for as long as history is kept, and scanning them again in every step would make the work grow
/// quadratically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteStep {
    /// What to remove. A step ends at the limit, with success, whether or not more matches. Expired tuples are also
    /// removed, and do not count towards the limit.
    pub delete: DeleteTuples,
    /// Remove only tuples after this one, in the scan order of the filter. It need not exist.
    pub after: Option<TupleKey>,
}

/// Replacement of the schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteSchema {
    /// The store to change.
    pub store: StoreId,
    /// The schema that the change was validated against; `None` for none. Apply refuses when another is in force.
    pub replaces: Option<Revision>,
    /// Filters that must match nothing, since their tuples would be orphaned. Expired tuples do not count.
    pub orphan_guards: Vec<TupleFilter>,
    /// Up to this revision, the filters are known to match nothing: apply checks only later writes, so that its work
    /// does not grow with the data.
    pub validated_at: Revision,
    /// The time by which all tuples that the filters match have expired: before that time the proposer's check is not valid.
    pub expired_by: TimestampMs,
    /// The new text.
    pub text: String,
    /// The idempotency key of the request, if there is one.
    pub request: Option<KeyedRequest>,
}

/// A change to the relationship counters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeCounter {
    pub store: StoreId,
    pub name: CounterName,
    /// The filter that it counts from now on; `None` to unregister it.
    pub filter: Option<TupleFilter>,
    /// The idempotency key of the request, if there is one.
    pub request: Option<KeyedRequest>,
}

/// Replacement of the floors of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetFloors {
    /// The store to change.
    pub store: StoreId,
    /// The version that the change was made from; zero for none. Apply refuses when another is in force.
    pub replaces: Revision,
    /// The new floors, by type.
    pub floors: BTreeMap<TypeName, Floor>,
}

/// Removal of expired tuples, a few at a time. The proposer has searched for them; apply checks each again, and leaves
/// those that were replaced or removed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveExpired {
    /// The store to change.
    pub store: StoreId,
    /// The tuples are removed if they had expired by this time. It is the time by a majority of the clocks, minus the
    /// grace period; the cluster's time is not used.
    pub until: TimestampMs,
    pub keys: Vec<TupleKey>,
}

/// A new store. Its number follows from the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateStore {
    /// Its permanent id.
    pub ulid: StoreUlid,
    /// Its name, which is unique.
    pub name: StoreName,
    /// The language of its schemas.
    pub language: Language,
}

/// Deletion of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteStore {
    /// The id of the store. Not its name, which another store may have by then.
    pub ulid: StoreUlid,
}

/// A raise of the feature level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The new level.
    pub to: FeatureLevel,
    /// The members that were known to support it. Apply refuses if another node is a member by then.
    pub members: BTreeSet<NodeId>,
}

/// The addresses of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct NodeAddress {
    /// `host:port` of the public API.
    pub client: String,
    /// `host:port` for the other nodes.
    pub peer: String,
}

/// The result of applying a command. The same on every node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command took effect. Also for entries that are not commands.
    Done,
    /// Tuples were removed by filter.
    Deleted {
        /// The number of removed tuples.
        count: u64,
        /// Whether the limit stopped it while more matched.
        partial: bool,
    },
    /// A node id was reserved.
    Admitted { node_id: NodeId },
    /// The command was refused as a whole and changed nothing.
    Refused(Refusal),
    /// A step of a deletion by filter ended, and more may match.
    DeletedThrough {
        /// The number of removed tuples.
        count: u64,
        /// The last tuple that the step handled: the next step begins after it.
        last: TupleKey,
    },
    /// A store was added.
    StoreCreated {
        /// Its number.
        store: StoreId,
    },
    /// A schema is kept beside the active one.
    SchemaKept { version: SchemaVersionId },
    /// An enforcement point is registered.
    PointRegistered {
        /// The entry that registered it, which may be an earlier one.
        at: Revision,
    },
    /// A source or its rows were changed.
    SourceChanged(SourceReport),
    /// An undo with an idempotency key took effect. Its answer is too large to remember, so a node derives the answer to a
    /// repetition from history.
    Undone {
        /// The state in which the changes were chosen.
        planned_at: Revision,
        /// The cluster's time at the undo.
        time: TimestampMs,
    },
    /// A source or its rows were changed, and its job is still open.
    SourceStaged(SourceReport),
}

/// Why apply refused a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The active schema is not the one that the command was validated against. Validate again and propose again.
    SchemaChanged {
        /// The active schema.
        current: Option<Revision>,
    },
    /// The precondition at this position did not hold.
    PreconditionFailed {
        /// Index into the command's preconditions.
        position: u32,
    },
    /// A CREATE met an existing tuple.
    AlreadyExists { key: TupleKey },
    /// The filter matches more than the limit.
    TooManyDeletes { limit: u64 },
    /// A counter of this name is registered.
    CounterExists,
    /// No counter of this name is registered.
    UnknownCounter,
    /// The limit on counters is reached.
    TooManyCounters { limit: u64 },
    /// The schema change would orphan a tuple.
    WouldOrphan {
        /// Index into the command's guards.
        position: u32,
        example: TupleKey,
    },
    /// The floors in force are not the ones that the change was made from. Read them, and make it again.
    FloorsChanged {
        /// The current version.
        current: Revision,
    },
    /// What the proposer found in an earlier state (by a prescan, a check for orphans or the plan of an undo) no longer
    /// decides the change. The proposer must read the state again.
    ValidationOutdated,
    /// The idempotency key was used for another request.
    KeyReused,
    /// The state is below the level that the command needs, or already at or above the level that the command sets.
    WrongLevel {
        /// The level of the state.
        current: FeatureLevel,
    },
    /// The members are not those that the command was made for.
    MembersChanged,
    /// The command's store was deleted, or never existed.
    UnknownStore,
    /// Another store has the name.
    StoreExists,
    /// The limit on stores is reached.
    TooManyStores { limit: u64 },
    /// The limit on types with a floor, in all stores together, is reached.
    TooManyFloors { limit: u64 },
    /// The limit on shadows, in all stores together, is reached.
    TooManyShadows { limit: u64 },
    /// The version of the schema is not kept.
    UnknownVersion,
    /// The limit on kept versions of the schema is reached.
    TooManyVersions { limit: u64 },
    /// Another version of the schema is being rolled out.
    RolloutUnderWay { version: SchemaVersionId },
    /// The version of the schema is not being rolled out.
    NoRollout,
    /// The limit on enforcement points, or on holders of read leases, is reached.
    TooManyPoints { limit: u64 },
    /// Another enforcement point, or holder of a read lease, has the instance number.
    PointTaken,
    /// The command is valid in another term only.
    TermPassed,
    /// A tuple to be deleted does not exist.
    TupleMissing { key: TupleKey },
    /// A tuple to be written exists with other qualifiers.
    TupleDiffers { key: TupleKey },
    /// Another model has the id.
    ModelExists,
    /// A source owns a relation that the command would write or delete in.
    OwnedBySource {
        relation: TypeRelation,
        /// The owner.
        source: SourceName,
    },
    /// The source refuses it.
    Source(SourceRefusal),
    /// The limit on suspensions, in all stores together, is reached.
    TooManySuspensions { limit: u64 },
    /// Only a migration may write to the store.
    StoreReadOnly {
        /// The name of the migration's API key.
        writer: String,
    },
    /// The store was promoted, so its migration may not write any more.
    StorePromoted,
    /// The store takes no writes in this state.
    StoreNotOpen(crate::StoreState),
    /// A later run of the store's move has taken over.
    MoveSuperseded,
    /// A cluster key is in the way, or is missing.
    ClusterKey(KeyRefusal),
    /// A copy refuses it.
    Copy(crate::CopyRefusal),
    /// A job refuses it.
    Job(JobRefusal),
}
