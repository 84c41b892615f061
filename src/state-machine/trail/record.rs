//! The record of one change in the trail (the cluster's change log, for audits). The changed relationships are in the
//! store's changelog instead, and texts appear as digests, so records are small.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use quorate_core::model::{
    Author, ModelUlid, NodeId, Revision, RolloutShare, SourceName, StoreId, StoreName, StoreUlid, TimestampMs,
    TupleFilter, text_hash,
};
use quorate_storage::store::{KeyValues, StoreError, trail};
use serde::{Deserialize, Serialize};

use crate::{CommandBody, NodeAddress, codec};

/// A change that took effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrailRecord {
    /// The entry of the change before this one. By it a reader knows whether it has missed any.
    pub previous: Revision,
    pub time: TimestampMs,
    pub author: Author,
    pub store: Option<TrailStore>,
    /// Whether the changelog of that store has a record of this entry.
    pub is_in_changelog: bool,
    pub action: TrailAction,
}

/// A store, with the names that it had at a change: it may be gone when the record is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrailStore {
    pub id: StoreId,
    /// Its id and its name; `None` for the default store.
    pub names: Option<(StoreUlid, StoreName)>,
}

/// What a change did. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrailAction {
    /// Tuples were changed by name.
    Write,
    /// Tuples that match this filter were removed.
    Delete(Box<TupleFilter>),
    /// Changes of the write at this entry were taken back.
    Undo(Revision),
    Expire,
    /// Rows of this source changed tuples.
    Rows(SourceName),
    /// A schema was activated, or a model added.
    WriteSchema {
        text: SchemaDigest,
        /// The id of a model.
        model: Option<ModelUlid>,
    },
    /// A schema is kept beside the active one.
    KeepSchema(SchemaDigest),
    StartShadow {
        text: SchemaDigest,
        /// The share of the checks that are tried with it.
        share: RolloutShare,
    },
    /// The assertions of this model were replaced.
    WriteAssertions(ModelUlid),
    /// A node got this id.
    AdmitNode {
        node_id: NodeId,
        address: NodeAddress,
    },
    Members {
        before: TrailMembers,
        after: TrailMembers,
    },
    /// A command without tuples and texts, as far as it had an effect.
    Command(Box<CommandBody>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaDigest {
    /// Its BLAKE3 hash.
    pub hash: [u8; 32],
    pub bytes: u64,
}

impl SchemaDigest {
    pub(crate) fn of(text: &str) -> Self {
        Self { hash: text_hash(text), bytes: text.len() as u64 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrailMembers {
    /// All of them, with their addresses.
    pub nodes: BTreeMap<NodeId, NodeAddress>,
    pub voters: BTreeSet<NodeId>,
}

impl TrailRecord {
    /// The first `limit` records of the entries in `(after, through]`. `after` must not be below the oldest readable revision.
    pub fn read(
        key_values: &dyn KeyValues,
        after: Revision,
        through: Revision,
        limit: usize,
    ) -> Result<Vec<(Revision, Self)>, StoreError> {
        let corrupt = |error: codec::CodecError| StoreError::Corrupt { location: "trail", what: error.to_string() };
        let mut records = Vec::new();
        trail::visit(key_values, after, through, |at, record| {
            if records.len() >= limit {
                return Ok(ControlFlow::Break(()));
            }
            records.push((at, codec::decode_large(record).map_err(corrupt)?));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(records)
    }
}
