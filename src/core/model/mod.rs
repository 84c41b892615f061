//! The vocabulary of the product: names, references, tuples, filters, revisions, decisions, limits and the closed error
//! code. Pure values: nothing here does IO or knows a wire format.

mod backoff;
mod clock_guard;
mod cluster_key;
mod consistency_floor;
pub mod data_directory;
mod decision;
mod enforcement_mode;
mod error;
mod filter;
mod filter_index;
mod id_escaping;
mod ids;
mod job_gate;
mod key_binding;
mod language;
pub mod limits;
mod locality;
mod name;
mod reference;
mod revision;
mod schema_version;
mod source;
mod store;
mod suspension;
mod suspension_history;
mod time_bounds;
mod tuple;
mod tuple_update;
mod ulid;
mod utc_time;
mod write_record;

pub use backoff::Backoff;
pub use clock_guard::{ClockGuard, ClockJump, ClockReading};
pub use cluster_key::{ClusterKey, ClusterKeyRecord, ClusterKeyScope};
pub use consistency_floor::{Floor, Floors};
pub use decision::Decision;
pub use enforcement_mode::{EnforcementMode, EnforcementModes, TypeEnforcementMode};
pub use error::{Effect, Error, ErrorCode};
pub use filter::{Counter, SubjectFilter, SubjectRelationFilter, TraitFilter, TupleFilter};
pub use filter_index::FilterIndex;
pub(crate) use id_escaping::is_unescaped;
pub use id_escaping::{
    IdEscaping, escape_id, escaped_object, needs_escape, other_spelling, spelling_warning, unescape_id,
    unescaped_object,
};
pub use ids::{Lineage, NodeId, NodeIdentity};
pub use job_gate::JobGate;
pub use key_binding::KeyBinding;
pub use language::Language;
pub use locality::Locality;
pub use name::{
    CaveatName, CounterName, IdempotencyKey, LocalityName, NameError, ObjectId, PointName, RelationName, SourceName,
    StoreName, TypeName,
};
pub use reference::{ObjectRef, SubjectRef};
pub use revision::{Revision, StoreId};
pub use schema_version::{
    KeptSchema, RetiredSchema, Rollout, RolloutBy, RolloutShare, SchemaReleases, SchemaVersionId, text_hash,
};
pub use source::{RowName, RowVersion, SilenceLimit, SourceFindings, TypeRelation, may_remove_rows};
pub use store::{StoreRecord, StoreRef};
pub use suspension::{
    SubjectMap, SuspendedSubjects, SuspensionLookup, SuspensionStart, SuspensionStatus, SuspensionUpdate,
    SuspensionUpdateKind,
};
pub use suspension_history::{Suspension, SuspensionHistory, SuspensionScope, SuspensionTerms};
pub use time_bounds::TimeBounds;
pub use tuple::{CaveatUse, Qualifiers, TimestampMs, Tuple, TupleKey, millis};
pub use tuple_update::{Precondition, PreconditionKind, TupleUpdate, UpdateKind};
pub use ulid::{ModelUlid, StoreUlid};
pub use utc_time::UtcTime;
pub use write_record::{Author, OriginalWrite, WriteRecord};
