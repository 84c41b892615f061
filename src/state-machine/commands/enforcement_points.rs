//! The commands about enforcement points ("points": processes, such as edges, that answer checks under a lease). A
//! command registers a point, evicts it (records that its lease has expired), removes it, or sets the mode of
//! decisions.

use quorate_core::model::{PointName, Revision, StoreId, TypeEnforcementMode, TypeName};
use serde::{Deserialize, Serialize};

use crate::{Outcome, Proposal, Refusal};

/// A change to the enforcement points of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePoints {
    pub store: StoreId,
    pub change: PointChange,
}

/// A change to one point, or to the mode of all. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointChange {
    /// Registers a point: from now on writes wait for it. A registered point stays as it is.
    Register(RegisterPoint),
    /// Evicts a point that was silent for longer than its lease: it can allow nothing, and no write waits for it, until
    /// it is registered again.
    Evict {
        /// The instance number of the point.
        instance: u64,
        /// The entry that registered it. The point may have registered again since, by another entry.
        registered_at: Revision,
        /// The term whose leader found the silence. Another leader may have renewed its lease since, so apply refuses
        /// this in another term.
        term: u64,
    },
    /// Removes a point that allows nothing any more: it said so, or it was evicted.
    Forget {
        /// The instance number of the point.
        instance: u64,
        registered_at: Revision,
    },
    /// Sets the mode of the decisions of all points, from this entry on.
    SetMode {
        resource_type: TypeName,
        /// The mode; `None` restores the default.
        setting: Option<TypeEnforcementMode>,
    },
    /// As [`PointChange::Register`], but no write waits for the point: without the cluster it continues with a state of
    /// up to this age.
    RegisterUnawaited {
        register: RegisterPoint,
        /// The age, in milliseconds.
        max_staleness_ms: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterPoint {
    /// The instance number that its process chose; another process is another point.
    pub instance: u64,
    /// Its name, for people.
    pub name: PointName,
    pub version: String,
    /// The questions that it answers, for people.
    pub questions: Vec<String>,
    pub lease_ms: u32,
    /// The point whose process has certainly ended, if this one replaces it.
    pub successor_of: Option<u64>,
    /// The name of the API key that it registered with.
    pub key: String,
    /// The number of points that may be registered with that key.
    pub max_points_of_key: u32,
}

/// Why a point is not registered, or not evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointRefusal {
    /// The limit on enforcement points is reached.
    TooMany { limit: u64 },
    /// The instance number is in use, in another store or with another key.
    Taken,
    /// The leader of another term found the point silent.
    Outdated,
}

impl Proposal for ChangePoints {
    /// The revision at which the point was registered, for a registration.
    type Effect = Option<Revision>;
    type Refusal = PointRefusal;

    fn read(outcome: &Outcome) -> Option<Result<Option<Revision>, PointRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(None)),
            Outcome::PointRegistered { at } => Some(Ok(Some(*at))),
            Outcome::Refused(Refusal::TooManyPoints { limit }) => Some(Err(PointRefusal::TooMany { limit: *limit })),
            Outcome::Refused(Refusal::PointTaken) => Some(Err(PointRefusal::Taken)),
            Outcome::Refused(Refusal::TermPassed) => Some(Err(PointRefusal::Outdated)),
            _ => None,
        }
    }
}
