//! Stores and changes the cluster's settings: its feature level, the localities (region and zone) of its members, and
//! its home region (where the leader should be). The settings are one metadata record, written when it changes, and
//! never at the first feature level, which has no settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::model::{Locality, LocalityName, NodeId};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::closure;
use crate::{FeatureLevel, Outcome, RaiseLevel, Refusal, codec};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The feature level that every member supports.
    pub level: FeatureLevel,
    /// The localities of the members that have reported one.
    pub localities: BTreeMap<NodeId, Locality>,
    /// The home region, where the leader should be, if one is set.
    pub home_region: Option<LocalityName>,
    /// Whether the cluster refuses queries. This has a record of its own: see `closure`.
    #[serde(skip)]
    pub is_closed: bool,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self { level: FeatureLevel::FIRST, localities: BTreeMap::new(), home_region: None, is_closed: false }
    }
}

impl ClusterSettings {
    /// Whether a member is in the home region. Without a home region, every member is.
    pub fn is_home(&self, node_id: NodeId) -> bool {
        self.home_region.is_none() || self.region_of(node_id) == self.home_region.as_ref()
    }

    /// The region of a member, if it has reported one.
    pub fn region_of(&self, node_id: NodeId) -> Option<&LocalityName> {
        self.localities.get(&node_id)?.region.as_ref()
    }

    pub fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        let stored =
            store.meta(MetaKey::Settings)?.map_or_else(|| Ok(Self::default()), |record| Self::decode(&record))?;
        Ok(Self { is_closed: closure::is_closed(store)?, ..stored })
    }

    /// Decodes a record of [`MetaKey::Settings`], which does not say whether the cluster is closed.
    pub fn decode(record: &[u8]) -> Result<Self, StoreError> {
        codec::decode(record).map_err(|e| StoreError::Corrupt { location: "cluster settings", what: e.to_string() })
    }
}

/// Raises the feature level, if it is still lower and all members were asked.
pub(super) fn raise<B: StateBatch>(
    batch: &mut B,
    settings: &mut Arc<ClusterSettings>,
    members: &BTreeSet<NodeId>,
    raise: &RaiseLevel,
) -> Result<Outcome, StoreError> {
    if raise.to <= settings.level {
        return Ok(Outcome::Refused(Refusal::WrongLevel { current: settings.level }));
    }
    if !members.is_subset(&raise.members) {
        return Ok(Outcome::Refused(Refusal::MembersChanged));
    }
    if raise.to >= FeatureLevel::EXPIRATION {
        batch.index_expirations()?;
    }
    if raise.to >= FeatureLevel::WRITE_TIMES {
        batch.keep_write_times()?;
    }
    change(batch, settings, |settings| settings.level = raise.to)
}

/// Sets the locality of a member.
pub(super) fn set_locality<B: StateBatch>(
    batch: &mut B,
    settings: &mut Arc<ClusterSettings>,
    members: &BTreeSet<NodeId>,
    node_id: NodeId,
    locality: &Locality,
) -> Result<Outcome, StoreError> {
    if !members.contains(&node_id) {
        return Ok(Outcome::Refused(Refusal::MembersChanged));
    }
    change(batch, settings, |settings| {
        if locality.is_empty() {
            settings.localities.remove(&node_id);
        } else {
            settings.localities.insert(node_id, locality.clone());
        }
    })
}

pub(super) fn set_home<B: StateBatch>(
    batch: &mut B,
    settings: &mut Arc<ClusterSettings>,
    region: Option<&LocalityName>,
) -> Result<Outcome, StoreError> {
    change(batch, settings, |settings| settings.home_region = region.cloned())
}

/// Removes the localities of former members.
pub(super) fn retain<B: StateBatch>(
    batch: &mut B,
    settings: &mut Arc<ClusterSettings>,
    members: &BTreeSet<NodeId>,
) -> Result<(), StoreError> {
    change(batch, settings, |settings| settings.localities.retain(|id, _| members.contains(id))).map(drop)
}

fn change<B: StateBatch>(
    batch: &mut B,
    settings: &mut Arc<ClusterSettings>,
    change: impl FnOnce(&mut ClusterSettings),
) -> Result<Outcome, StoreError> {
    let mut next = ClusterSettings::clone(settings);
    change(&mut next);
    if next != **settings {
        batch.put_meta(MetaKey::Settings, &codec::encode_at(next.level, &next))?;
        *settings = Arc::new(next);
    }
    Ok(Outcome::Done)
}
