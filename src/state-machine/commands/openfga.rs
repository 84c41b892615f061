//! Commands that exist only for OpenFGA stores: every authorization model is kept for good, and writes and
//! deletions of tuples depend on whether the tuples exist.

use quorate_core::model::{ModelUlid, Revision, SourceName, StoreId, TimestampMs, Tuple, TupleKey, TypeRelation};
use serde::{Deserialize, Serialize};

use crate::{CommandBody, CreateStore, KeyedRequest, Outcome, Proposal, Refusal};

/// A change to an OpenFGA store. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenfgaChange {
    /// Add a store with a label that differs from its name.
    CreateStore {
        create: CreateStore,
        /// The name that people see; it need not be unique.
        label: String,
    },
    WriteModel(WriteModel),
    WriteTuples(OpenfgaWrite),
    /// Replace the assertions of a model.
    WriteAssertions {
        store: StoreId,
        model: ModelUlid,
        /// The encoded assertions, which this module does not interpret.
        bytes: Vec<u8>,
    },
    /// Activate a model, by an idempotent request.
    WriteModelOnce {
        write: WriteModel,
        /// The idempotency key of the request.
        request: KeyedRequest,
    },
    /// Write and delete tuples that come from another system.
    WriteDated {
        write: OpenfgaWrite,
        /// When each tuple to be written was written there, in their order, where that is known.
        times: Vec<Option<TimestampMs>>,
    },
    /// Activate a model, unless another one was activated or began to be rolled out in the meantime.
    ReplaceModel {
        write: WriteModel,
        /// The revision by which apply knows the models that the proposer saw; `None` if it saw none.
        replaces: Option<Revision>,
        /// The idempotency key of the request, if there is one.
        request: Option<KeyedRequest>,
    },
}

/// A new model. Existing data never prevents writing a model: tuples that the model does not accept are ignored under it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteModel {
    pub store: StoreId,
    /// The permanent id of the model.
    pub id: ModelUlid,
    pub text: String,
}

/// Changes to tuples, all or nothing, first the deletions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenfgaWrite {
    pub store: StoreId,
    /// The latest model, if the tuples were validated against it; apply refuses if there is a later model.
    pub latest: Option<Revision>,
    pub deletes: Vec<TupleKey>,
    /// Whether missing tuples are ignored; otherwise the whole write is refused.
    pub ignores_missing: bool,
    pub writes: Vec<Tuple>,
    /// Whether tuples that exist with the same qualifiers are ignored; otherwise the whole write is refused.
    pub ignores_existing: bool,
    /// The idempotency key of the request, if there is one.
    pub request: Option<KeyedRequest>,
}

impl OpenfgaWrite {
    /// The keys of all tuples in the write.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &TupleKey> {
        self.deletes.iter().chain(self.writes.iter().map(|tuple| &tuple.key))
    }
}

impl OpenfgaChange {
    /// The store whose content this changes.
    pub fn store(&self) -> Option<StoreId> {
        match self {
            Self::CreateStore { .. } => None,
            Self::WriteModel(write) | Self::WriteModelOnce { write, .. } | Self::ReplaceModel { write, .. } => {
                Some(write.store)
            }
            Self::WriteTuples(write) | Self::WriteDated { write, .. } => Some(write.store),
            Self::WriteAssertions { store, .. } => Some(*store),
        }
    }

    /// The changes to tuples, if it makes any.
    pub(crate) fn write_of_tuples(&self) -> Option<&OpenfgaWrite> {
        match self {
            Self::WriteTuples(write) | Self::WriteDated { write, .. } => Some(write),
            Self::CreateStore { .. }
            | Self::WriteModel(_)
            | Self::WriteAssertions { .. }
            | Self::WriteModelOnce { .. }
            | Self::ReplaceModel { .. } => None,
        }
    }

    pub fn tuples(&self) -> usize {
        self.write_of_tuples().map_or(0, |write| write.deletes.len() + write.writes.len())
    }
}

impl CommandBody {
    /// Whether this is a new write if its idempotency key is remembered with other content, from
    /// [`crate::FeatureLevel::REUSABLE_IDEMPOTENCY_KEYS`] on. OpenFGA's SDKs give all chunks of a write the same key, and hide
    /// the refusal of a chunk.
    pub fn may_reuse_key(&self) -> bool {
        matches!(self.change(), Self::Modelled(change) if change.write_of_tuples().is_some())
    }
}

/// Why an [`OpenfgaChange`] is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpenfgaRefusal {
    /// The change was validated against a model that is no longer the latest. Validate again.
    Outdated {
        /// The entry that wrote the latest model.
        current: Option<Revision>,
    },
    /// A tuple to be written exists.
    Exists(TupleKey),
    /// A tuple to be written exists with other qualifiers.
    Differs(TupleKey),
    /// A tuple to be deleted does not exist.
    Missing(TupleKey),
    /// A source owns a relation that the change would write or delete in.
    Owned {
        relation: TypeRelation,
        source: SourceName,
    },
    ModelExists,
}

/// For all changes except the creation of a store, which has the outcomes of [`CreateStore`].
impl Proposal for OpenfgaChange {
    type Effect = ();
    type Refusal = OpenfgaRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), OpenfgaRefusal>> {
        let refusal = match outcome {
            Outcome::Done => return Some(Ok(())),
            Outcome::Refused(Refusal::SchemaChanged { current }) => OpenfgaRefusal::Outdated { current: *current },
            Outcome::Refused(Refusal::AlreadyExists { key }) => OpenfgaRefusal::Exists(key.clone()),
            Outcome::Refused(Refusal::TupleDiffers { key }) => OpenfgaRefusal::Differs(key.clone()),
            Outcome::Refused(Refusal::TupleMissing { key }) => OpenfgaRefusal::Missing(key.clone()),
            Outcome::Refused(Refusal::OwnedBySource { relation, source }) => {
                OpenfgaRefusal::Owned { relation: relation.clone(), source: source.clone() }
            }
            Outcome::Refused(Refusal::ModelExists) => OpenfgaRefusal::ModelExists,
            _ => return None,
        };
        Some(Err(refusal))
    }
}
