//! The commands about a store's schema versions other than the active one: which versions are kept, which ones clients
//! may name, and which clients get which version in a rollout. Also the command that starts and ends a *shadow*: a
//! second schema under which live checks are evaluated without affecting clients.

use quorate_core::model::{
    Language, Revision, RolloutBy, RolloutShare, SchemaVersionId, StoreId, TimestampMs, TupleFilter, TupleKey,
};
use serde::{Deserialize, Serialize};

use crate::{KeyedRequest, Outcome, Proposal, Refusal};

/// A change to the versions of a store's schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeReleases {
    pub store: StoreId,
    pub change: ReleaseChange,
}

/// A change to one version. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseChange {
    /// Keep a schema without activating it.
    Keep { text: String },
    /// Let clients name a version.
    Release {
        version: SchemaVersionId,
        /// Its text, if it is not kept yet.
        text: Option<String>,
    },
    /// Stop letting clients name a version, and stop keeping it.
    Retire { version: SchemaVersionId },
    /// Begin to roll out a version.
    StartRollout(StartRollout),
    /// Change the share of checks that the version answers.
    StepRollout {
        /// The version that is being rolled out.
        version: SchemaVersionId,
        /// The share of checks that the version answers from now on.
        share: RolloutShare,
    },
    /// Activate the version for everything.
    FinishRollout {
        /// The version that is being rolled out.
        version: SchemaVersionId,
    },
    /// End the rollout and leave the active schema as it is. Everything written since is valid under it, too.
    StopRollout {
        /// The version that is being rolled out.
        version: SchemaVersionId,
    },
    /// Keep a schema, by an idempotent request.
    KeepOnce {
        text: String,
        /// The idempotency key of the request.
        request: KeyedRequest,
    },
    /// Add a version to an incomplete store, with the id that it had in the store that is restored.
    Restore {
        /// The entry that wrote the text there.
        written_at: Revision,
        text: String,
        /// Whether it becomes the active schema, in SpiceDB's language; otherwise it is a candidate.
        is_active: bool,
    },
}

/// The start of a rollout. The version is validated as if it replaced the active schema, so that nothing remains to be
/// checked when the rollout finishes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRollout {
    /// The version, which must be kept.
    pub version: SchemaVersionId,
    /// How checks are divided between the versions.
    pub by: RolloutBy,
    /// The share of checks that the version answers.
    pub share: RolloutShare,
    /// The schema that validated relationships when this change was validated; apply refuses if that has changed.
    pub replaces: Option<Revision>,
    /// See [`WriteSchema`](crate::WriteSchema).
    pub orphan_guards: Vec<TupleFilter>,
    /// See [`WriteSchema`](crate::WriteSchema).
    pub validated_at: Revision,
    /// See [`WriteSchema`](crate::WriteSchema).
    pub expired_by: TimestampMs,
}

/// Why the versions were not changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseRefusal {
    UnknownVersion,
    /// The limit on kept versions is reached.
    TooMany {
        limit: u64,
    },
    /// A version is being rolled out.
    RolloutUnderWay {
        version: SchemaVersionId,
    },
    /// That version is not being rolled out.
    NoRollout,
    /// The schema or the data has changed since the version was validated. Validate again.
    Outdated,
    WouldOrphan {
        /// Index into the command's guards.
        position: u32,
        example: TupleKey,
    },
}

impl Proposal for ChangeReleases {
    /// The id of the kept version, if the change keeps one.
    type Effect = Option<SchemaVersionId>;
    type Refusal = ReleaseRefusal;

    fn read(outcome: &Outcome) -> Option<Result<Option<SchemaVersionId>, ReleaseRefusal>> {
        let refusal = match outcome {
            Outcome::Done => return Some(Ok(None)),
            Outcome::SchemaKept { version } => return Some(Ok(Some(*version))),
            Outcome::Refused(Refusal::UnknownVersion) => ReleaseRefusal::UnknownVersion,
            Outcome::Refused(Refusal::TooManyVersions { limit }) => ReleaseRefusal::TooMany { limit: *limit },
            Outcome::Refused(Refusal::RolloutUnderWay { version }) => {
                ReleaseRefusal::RolloutUnderWay { version: *version }
            }
            Outcome::Refused(Refusal::NoRollout) => ReleaseRefusal::NoRollout,
            Outcome::Refused(Refusal::SchemaChanged { .. } | Refusal::ValidationOutdated) => ReleaseRefusal::Outdated,
            Outcome::Refused(Refusal::WouldOrphan { position, example }) => {
                ReleaseRefusal::WouldOrphan { position: *position, example: example.clone() }
            }
            _ => return None,
        };
        Some(Err(refusal))
    }
}

// The command that starts and ends a shadow: another schema that a part of a store's checks is tried with, beside the
// one in force. No answer depends on it.

/// Start or end of a shadow. A store has at most one; a new one replaces the last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetShadow {
    /// The store whose checks are tried.
    pub store: StoreId,
    /// The schema to try; `None` to end the shadow.
    pub trial: Option<ShadowDefinition>,
}

/// A schema to try, stored completely: so the trial continues, whatever happens to the version that it was taken from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowDefinition {
    /// Its name, for people: a version, or a file.
    pub name: String,
    pub language: Language,
    pub text: String,
    /// The part of the checks that are tried.
    pub share: RolloutShare,
}

/// Why a shadow is not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShadowRefusal {
    /// The limit on shadows, in all stores together, is reached.
    TooMany { limit: u64 },
}

impl Proposal for SetShadow {
    type Effect = ();
    type Refusal = ShadowRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), ShadowRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(())),
            Outcome::Refused(Refusal::TooManyShadows { limit }) => Some(Err(ShadowRefusal::TooMany { limit: *limit })),
            _ => None,
        }
    }
}
