//! The data types of a chaos run's history (requests, answers, faults), which a run writes and the checkers read.
//!
//! This module does not depend on how requests reach a cluster, and does not judge whether answers are right.

mod answer;
mod consistency;
mod edn;
mod event;
mod fault;
mod jsonl;
mod log;
mod observation;
mod operation;
mod process_health;
mod relationship;
mod request;
mod schema_version;
mod trail;

pub use answer::{Answer, Failure, ReadMetadata, Tree};
pub use consistency::{Floor, Floors, FloorsInForce, Mode, Token};
pub use edn::to_edn;
pub use event::{Completion, Event, Invocation, Kind, Process};
pub use fault::{FaultKind, FaultRecord};
pub use jsonl::{FileError, lines_of, read_lines, write_lines};
pub use log::{ChainSample, LogEntry, SharedEntries, WatchSession};
pub use observation::{Expectation, ListingDigest, RestoredBackup};
pub use operation::{Operation, Outcome, PairingError, pair};
pub use process_health::ResourceUsage;
pub use process_health::{Incident, IncidentKind};
pub use relationship::Qualifiers;
pub use relationship::{Relationship, Subject, SyntaxError};
pub use request::Row;
pub use request::{Request, Store, Update, Workload, Write};
pub use schema_version::{RolloutBy, VersionChange};
pub use trail::{Trail, TrailContent, TrailLine, UpdateSum, short_hash};
