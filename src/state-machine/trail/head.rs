//! Stores the *head* of the trail (the cluster's change log, for audits): where the trail begins and ends. Also stores
//! the *foundings*: the restores and recoveries that tell which cluster wrote which part of the trail.

use quorate_core::model::{Author, Lineage, Revision, TimestampMs};
use quorate_storage::store::{KeyValues, StateBatch, StoreError, trail};
use serde::{Deserialize, Serialize};

use crate::codec;

/// The ends of the trail. It exists from the entry that raises the feature level.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrailHead {
    /// Changes up to this entry have no record.
    pub since: Revision,
    /// The entry of the newest change.
    pub newest: Revision,
    /// The log's time at that entry.
    pub newest_time: TimestampMs,
    /// Who has asked for the change to the members that is under way.
    pub announcement: Option<MemberAnnouncement>,
}

/// The author of the next change to the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAnnouncement {
    pub author: Author,
    /// The term of the leader that was asked. A later leader only finishes what was begun.
    pub term: u64,
}

/// How a cluster came from another one. Variants are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundingKind {
    Restore,
    /// From the data of a member.
    Recovery,
}

/// The founding of a cluster from the state of another. Indexes above `through` mean other entries in each of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub kind: FoundingKind,
    /// The lineage of the old cluster.
    pub from: Lineage,
    /// The lineage of the new one.
    pub lineage: Lineage,
    /// The last entry that both have.
    pub through: Revision,
    /// The entry of the last change that both have.
    pub newest: Revision,
    /// The time by the clock of the machine that founded it, or the log's time if that is later.
    pub time: TimestampMs,
}

fn corrupt(error: &codec::CodecError) -> StoreError {
    StoreError::Corrupt { location: "trail", what: error.to_string() }
}

impl TrailHead {
    /// The head in a state; `None` below the feature level.
    pub fn read(key_values: &dyn KeyValues) -> Result<Option<Self>, StoreError> {
        trail::head(key_values)?.map(|record| codec::decode(&record).map_err(|error| corrupt(&error))).transpose()
    }

    pub(crate) fn write<B: StateBatch>(&self, batch: &mut B) -> Result<(), StoreError> {
        trail::put_head(batch, &codec::encode(self))
    }
}

impl Founding {
    /// The foundings that led to a state since its trail began, the oldest first.
    pub fn read_all(key_values: &dyn KeyValues) -> Result<Vec<Self>, StoreError> {
        let Some(record) = trail::foundings(key_values)? else { return Ok(Vec::new()) };
        codec::decode(&record).map_err(|error| corrupt(&error))
    }

    /// Adds this founding to those that `state` has.
    pub fn record<B: StateBatch>(self, state: &dyn KeyValues, batch: &mut B) -> Result<(), StoreError> {
        let mut all = Self::read_all(state)?;
        all.push(self);
        trail::put_foundings(batch, &codec::encode(&all))
    }
}
