//! Keeps the replicated table of read leases: the regions with local reads, and the *holders* (nodes that may have a
//! lease to answer linearizable reads without asking the leader). The table is one metadata record.
//!
//! Invariant: a holder leaves the table only when it releases its lease, or when the leader *evicts* it (records that
//! the lease has ended). Removing its region or its membership is not enough: the holder may not have heard of either,
//! and writes must wait for it as long as it may have a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::enforcement::HolderRegistration;
use quorate_core::model::{LocalityName, NodeId, Revision, limits};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::ClusterSettings;
use super::command_context::CommandContext;
use crate::{ChangeReadLeases, Outcome, Refusal, codec};

/// A process that may hold a read lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderRecord {
    /// The node that it runs.
    pub node_id: NodeId,
    /// Its random number.
    pub process: u64,
    /// The entry that registered it. It reads no earlier state under a lease.
    pub registered_at: Revision,
}

/// Where local reads are on, and whom writes wait for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderTable {
    /// The regions whose nodes hold leases.
    pub regions: BTreeSet<LocalityName>,
    pub holders: BTreeMap<u64, HolderRecord>,
}

impl HolderTable {
    /// Whether regions are named, or holders remain. If not, every applied index is stable.
    pub fn is_on(&self) -> bool {
        !self.regions.is_empty() || !self.holders.is_empty()
    }

    /// Whether a member is in one of the regions.
    pub fn names(&self, settings: &ClusterSettings, node_id: NodeId) -> bool {
        settings.region_of(node_id).is_some_and(|region| self.regions.contains(region))
    }

    /// The holders, as the rules know them.
    pub fn registered(&self) -> impl Iterator<Item = (HolderRegistration, &HolderRecord)> {
        let registration = |instance: u64, at: Revision| HolderRegistration { instance, at: at.index() };
        self.holders.iter().map(move |(instance, holder)| (registration(*instance, holder.registered_at), holder))
    }

    pub fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        let Some(record) = store.meta(MetaKey::ReadLeases)? else { return Ok(Self::default()) };
        codec::decode(&record).map_err(|error| StoreError::Corrupt { location: "read leases", what: error.to_string() })
    }

    pub fn write<B: StateBatch>(&self, batch: &mut B) -> Result<(), StoreError> {
        batch.put_meta(MetaKey::ReadLeases, &codec::encode(self))
    }
}

/// Applies a change. Only members have a locality in `settings`.
pub(super) fn change<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<HolderTable>,
    settings: &ClusterSettings,
    context: CommandContext<'_>,
    change: &ChangeReadLeases,
) -> Result<Outcome, StoreError> {
    let mut next = HolderTable::clone(table);
    match *change {
        ChangeReadLeases::SetRegions { ref regions } => next.regions.clone_from(regions),
        ChangeReadLeases::Register { instance, node_id, process } => {
            if !next.names(settings, node_id) {
                return Ok(Outcome::Refused(Refusal::MembersChanged));
            }
            if next.holders.contains_key(&instance) {
                return Ok(Outcome::Refused(Refusal::PointTaken));
            }
            if next.holders.len() >= limits::READ_LEASE_HOLDERS {
                return Ok(Outcome::Refused(Refusal::TooManyPoints { limit: limits::READ_LEASE_HOLDERS as u64 }));
            }
            next.holders.insert(instance, HolderRecord { node_id, process, registered_at: context.at });
        }
        ChangeReadLeases::Release { instance } => {
            next.holders.remove(&instance);
        }
        ChangeReadLeases::Evict { instance, registered_at, term } => {
            if term != context.term {
                return Ok(Outcome::Refused(Refusal::TermPassed));
            }
            next.holders.retain(|known, holder| (*known, holder.registered_at) != (instance, registered_at));
        }
    }
    if next != **table {
        next.write(batch)?;
        *table = Arc::new(next);
    }
    Ok(Outcome::Done)
}
