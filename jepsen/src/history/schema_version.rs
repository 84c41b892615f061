//! The schema version changes that a history records: store a version (`Keep`), let requests name it (`Release`), end
//! that (`Retire`), and the steps of a rollout, which applies the version to a share of the subjects or resources.

use serde::{Deserialize, Serialize};

/// What decides which version answers a check during a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RolloutBy {
    /// The subject of the check.
    Subject,
    /// The object of the check.
    Resource,
}

/// A change of the existing versions, or of a rollout. Once it is kept, a version has the name that the cluster gave
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VersionChange {
    /// Keep this version of the test's schema. It answers nobody yet.
    Keep { version: usize },
    /// Let requests name it.
    Release { name: String },
    /// Let no request name it any more.
    Retire { name: String },
    /// Begin a rollout: the version answers a share of all.
    Start {
        name: String,
        /// What decides who belongs to the share.
        by: RolloutBy,
        /// In hundredths of a percent.
        share: u32,
    },
    /// Change the share of the version that is rolled out.
    Step {
        /// The new share, in hundredths of a percent.
        share: u32,
    },
    /// End the rollout, and put its version into force.
    Finish,
    /// End the rollout without its version.
    Back,
}

impl VersionChange {
    /// Its name in a history.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Keep { .. } => "keep-version",
            Self::Release { .. } => "release-version",
            Self::Retire { .. } => "retire-version",
            Self::Start { .. } => "start-rollout",
            Self::Step { .. } => "step-rollout",
            Self::Finish => "finish-rollout",
            Self::Back => "take-rollout-back",
        }
    }

    /// Whether it changes a rollout. The log has these changes, and no others of versions.
    pub fn is_of_rollout(&self) -> bool {
        match self {
            Self::Start { .. } | Self::Step { .. } | Self::Finish | Self::Back => true,
            Self::Keep { .. } | Self::Release { .. } | Self::Retire { .. } => false,
        }
    }

    pub fn names(&self) -> Option<&str> {
        match self {
            Self::Release { name } | Self::Retire { name } | Self::Start { name, .. } => Some(name),
            Self::Keep { .. } | Self::Step { .. } | Self::Finish | Self::Back => None,
        }
    }
}
