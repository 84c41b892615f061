//! The command that creates and removes cluster keys: the API keys that are part of the replicated state.

use quorate_core::model::ClusterKey;
use serde::{Deserialize, Serialize};

use super::descriptor::{Batching, Descriptor, Exemption, IntentRule, Prefetch, TrailRule};
use crate::{FeatureLevel, KeyedRequest, Outcome, Proposal, Refusal};

/// A change to one cluster key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeKeys {
    pub change: KeyChange,
    /// The idempotency key of the request, if there is one.
    pub request: Option<KeyedRequest>,
}

/// Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    Create(Box<ClusterKey>),
    Remove { name: String },
}

/// Why a command is refused because of a cluster key. Variants are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRefusal {
    /// The key of the command's author is gone. Any command can have this outcome.
    AuthorRemoved,
    /// No key has the name.
    Unknown,
    /// The key exists, with the same secret and the same rights.
    Exists,
    NameTaken,
    /// Another key has the secret.
    SecretTaken,
    /// A key with the secret was removed, and no retry may bring it back.
    SecretRemoved,
    /// The limit on keys is reached.
    TooMany,
}

impl ChangeKeys {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        Descriptor {
            name: "change the cluster keys",
            level: FeatureLevel::CLUSTER_KEYS,
            store: None,
            request: self.request.as_ref(),
            batching: match self.change {
                // The deletion of a store finds the store's keys in the committed state.
                KeyChange::Create(_) => Batching::Last,
                KeyChange::Remove { .. } => Batching::Anywhere,
            },
            prefetch: Prefetch::Nothing,
            // Keys decide who may ask, and change no answer.
            concerns_every_check: false,
            awaits_holders: true,
            exemption: Exemption::Always,
            intent: IntentRule::Nothing,
            trail: TrailRule::Command,
        }
    }
}

impl Proposal for ChangeKeys {
    type Effect = ();
    type Refusal = KeyRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), KeyRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(())),
            Outcome::Refused(Refusal::ClusterKey(refusal)) => Some(Err(*refusal)),
            _ => None,
        }
    }
}
