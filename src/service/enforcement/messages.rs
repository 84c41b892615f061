//! The messages between a node and an enforcement point (a process, such as a sidecar, that answers checks from its own
//! replica). The *questions* of a point are the permissions that it answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::enforcement::Predecessor;
use quorate_core::model::{
    EnforcementModes, Floors, Language, Lineage, PointName, RelationName, Revision, Rollout, SilenceLimit, StoreId,
    SuspensionUpdate, TimestampMs, TupleUpdate, TypeName,
};
use quorate_core::schema::{PointLimits, Question};
use quorate_storage::store::TupleRow;

/// What an enforcement point asks to follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follow {
    /// The questions that need the relationships.
    pub questions: Vec<Question>,
    /// The state that the point already has.
    pub held: Option<PointPosition>,
    /// The limits that the point's API key sets.
    pub bounds: PointLimits,
    /// Whether the point answers only from what it was sent, and has a node answer the rest with full consistency.
    pub keeps_to_scope: bool,
    /// Whether the point can be sent only the relations that a schema adds to what it needs.
    pub knows_additions: bool,
}

/// A state that a point has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PointPosition {
    pub lineage: Lineage,
    pub index: Revision,
    /// The hash of the history that led to it, if the point keeps one.
    pub history_hash: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PointEvent {
    /// The first message.
    Following {
        lineage: Lineage,
        store: StoreId,
        /// Whether the point continues from the state that it has.
        continues: bool,
    },
    /// The schema from an index on.
    Schema(FollowedSchema),
    /// Some relationships of the state that is being loaded.
    Relationships(Vec<TupleRow>),
    /// The state is complete.
    Loaded {
        index: Revision,
        /// The time that expirations are compared with.
        time: TimestampMs,
    },
    /// The changes of one entry, as far as the point needs them.
    Changes {
        index: Revision,
        /// The updates, in the order of the request that wrote them.
        updates: Vec<TupleUpdate>,
    },
    /// The modes of the point's decisions, from an index on. Without this message, the decisions are enforced.
    Modes(Arc<EnforcementModes>),
    /// The minimum consistency of its answers, from an index on, and the limits that it must enforce.
    Floors(Arc<Floors>, FollowedSilences),
    /// Who is suspended: all before each `Loaded`, and then each change. Only for points that know suspensions.
    Suspensions(SuspensionUpdate),
    /// Everything up to the index was sent.
    Progress {
        index: Revision,
        /// The time that expirations are compared with.
        time: TimestampMs,
    },
    Registered {
        /// The id that its process chose.
        instance: u64,
        at: Revision,
        lease: Duration,
        /// The greatest age of the state that it may decide by without a lease, if it may.
        max_staleness: Option<Duration>,
    },
    Granted {
        number: u64,
        /// An index, and the maximum possible age of the state at that index, if it is known.
        fresh: Option<(Revision, Duration)>,
        /// The greatest age of a state that the point may answer from, if it is known.
        ceiling: Option<Duration>,
        /// The time, unless this node distrusts a jump of its clock.
        clock: Option<TimestampMs>,
    },
    /// The registration has ended.
    Evicted {
        reason: String,
        /// Whether the point must not answer from the state that it has, even without a lease.
        discard: bool,
    },
}

/// The maximum silences of the sources that own a relation of a point.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FollowedSilences {
    pub limits: Vec<SilenceLimit>,
    /// A point of 1.0 does not know the limits. It gets the floor `fully_consistent` for these types, so that it asks a node.
    pub substituted_types: BTreeSet<TypeName>,
    /// They travel with the limits, so that a point keeps them on disk, and relays them.
    pub lost_zookies: Vec<quorate_wire::quorate::v1::LostZookies>,
}

/// The schemas that a point decides by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowedSchema {
    /// The index from which on they apply.
    pub index: Revision,
    /// The entry that wrote the active schema; zero where there is none.
    pub written_at: Revision,
    pub text: Arc<str>,
    pub language: Language,
    /// A version that decides a part of the requests, with its text.
    pub rollout: Option<(Rollout, Arc<str>)>,
    /// Whether all relationships are sent again.
    pub reloads: bool,
    /// Whether the relationships of the relations that were not sent so far follow.
    pub adds: bool,
    /// The relations whose relationships are sent.
    pub relations: BTreeSet<(TypeName, RelationName)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PointMessage {
    /// It has the data that it needs, and wants to decide.
    Register(NewPoint),
    /// It needs a lease.
    Renew {
        /// Its number for the renewal.
        number: u64,
        /// See [`PointMessage::Confirm`].
        confirmed: u64,
        /// The jump of its clock that it distrusts; 0 for none.
        clock_jump_ms: i64,
    },
    /// It no longer answers from any state before this index.
    Confirm(u64),
    /// It no longer allows anything.
    Leave,
    /// It has received so many batches of added relations on this stream.
    Received(u64),
}

/// A point that wants to be registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPoint {
    /// The id that its process chose.
    pub instance: u64,
    /// Its name, for people.
    pub name: PointName,
    pub version: String,
    /// The process that used its directory before.
    pub successor_of: Option<Predecessor>,
    /// The greatest age of the state that it decides by without a lease, if it does.
    pub max_staleness: Option<Duration>,
    /// Whether it is in shadow mode by itself, for types that other points enforce.
    pub is_in_shadow_mode: bool,
}
