//! What a store knows about the zookies of other clusters, and about those of discarded changes. A copy inherits this from
//! its primary when it is filled. The record is in the store's key-value table, under the key `L`.
//!
//! Example: the north is the primary, the south has copied it up to index 40, and is promoted. The north has gone on to 45, and
//! is refilled from the south at index 50, without those changes. Its zookies from 41 to 50 are then *lost*: the north, and every
//! store that is filled from it later, refuse them for ever.

use quorate_core::model::{Lineage, Revision, StoreId};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::{Deserialize, Serialize};

use super::CopyRecord;
use crate::codec;

const KEY: u8 = b'L';

/// The zookies of a cluster that name a state with a discarded change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostZookies {
    pub lineage: Lineage,
    pub after: Revision,
    pub through: Revision,
}

/// The part of another cluster's history that a store's data includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncludedHistory {
    pub lineage: Lineage,
    pub through: Revision,
    /// Of that cluster's log at that index; 0 if unknown.
    pub history_hash: u64,
}

/// What the first step of a fill says about the store that it copies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CopyOrigin {
    /// The primary's cluster, and its addresses for messages. `None` is stored for a move.
    pub primary: Option<(Lineage, String)>,
    /// What the primary includes of third clusters, with one item for each.
    pub included: Vec<IncludedHistory>,
    /// In a command, a range may end in the future. It then ends at the command's entry.
    pub lost: Vec<LostZookies>,
}

impl CopyOrigin {
    /// The end of a range that includes every zookie which this cluster has issued so far.
    pub const UNTIL_NOW: Revision = Revision::new(u64::MAX);

    /// Stores the origin of the fill that begins at `at`. Zookies that were lost before stay lost.
    pub(super) fn record<B: StateBatch>(
        &self,
        batch: &mut B,
        (store, at): (StoreId, Revision),
        is_move: bool,
    ) -> Result<(), StoreError> {
        let (_, Self { mut lost, .. }) = decode(batch.cached_value(store, KEY)?)?;
        for range in &self.lost {
            let range = if range.through == Self::UNTIL_NOW { LostZookies { through: at, ..*range } } else { *range };
            if !lost.contains(&range) {
                lost.push(range);
            }
        }
        let origin = Self { primary: self.primary.clone().filter(|_| !is_move), included: self.included.clone(), lost };
        batch.put_value(store, &[KEY], Some(&codec::encode(&(at, origin))))
    }
}

fn decode(record: Option<Vec<u8>>) -> Result<(Revision, CopyOrigin), StoreError> {
    let decoded = record.as_deref().map_or_else(|| Ok(Default::default()), codec::decode);
    decoded.map_err(|error| StoreError::Corrupt { location: "origins of copies", what: error.to_string() })
}

/// How a store's data relates to a state of another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inclusion {
    /// The store has that state from this index of its own on.
    Since(Revision),
    /// The store is a copy of that cluster, and has only got to this index of it.
    NotYet(Revision),
    /// The store has that cluster's history up to this index, and follows it no longer.
    Never(Revision),
    Unrelated,
}

/// All that a store knows about other clusters' zookies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ZookieHistory {
    filled_at: Revision,
    origin: CopyOrigin,
    copy: CopyRecord,
}

impl ZookieHistory {
    /// The history as of the applied revision, from memory.
    pub fn read(state: &dyn KeyValues, store: StoreId) -> Result<Self, StoreError> {
        // In this order: `version` is then no newer than the position, and a change in between is noticed later.
        let (filled_at, origin) = decode(state.cached_value(store, KEY)?)?;
        Ok(Self { filled_at, origin, copy: CopyRecord::read(state, store)? })
    }

    /// Changes whenever a zookie that was accepted may now be refused: at each fill, and at each promotion.
    pub fn version(&self) -> Revision {
        self.filled_at.max(self.copy.promoted_at)
    }

    pub fn lost(&self) -> &[LostZookies] {
        if Mutant::DiscardedZookiesAllow.is_on() { &[] } else { &self.origin.lost }
    }

    /// Whether the state of a zookie has a change that was discarded.
    pub fn is_lost(&self, lineage: Lineage, at: Revision) -> bool {
        self.lost().iter().any(|range| range.lineage == lineage && range.after < at && at <= range.through)
    }

    /// Whether a migration is filling the store or following its primary, so that the store has no changes of its own.
    pub fn is_following(&self) -> bool {
        self.copy.following.is_some()
    }

    /// The index of the promotion that has ended the last fill.
    pub fn promoted_at(&self) -> Option<Revision> {
        Some(self.copy.promoted_at).filter(|at| *at > self.filled_at && !self.is_following())
    }

    /// The cluster that the store follows, and its addresses, as far as they are known.
    pub fn primary(&self) -> Option<(Lineage, &str)> {
        let lineage = self.copy.following.as_ref()?.position.lineage;
        let named = self.origin.primary.as_ref().filter(|(filled_from, _)| *filled_from == lineage);
        Some((lineage, named.map_or("", |(_, addresses)| addresses.as_str())))
    }

    /// The store that the position is in, in the primary's cluster.
    pub fn primary_store(&self) -> Option<StoreId> {
        self.copy.position().map(|(position, _)| position.store)
    }

    /// Whether the store follows this store, or did so until a promotion.
    pub fn has_copied(&self, lineage: Lineage, store: StoreId) -> bool {
        let promotions = self.copy.promotions.iter().filter(|frozen| frozen.promoted_at > self.filled_at);
        let mut positions = promotions.map(|frozen| frozen.position).chain(self.copy.position().map(|(it, _)| it));
        positions.any(|position| (position.lineage, position.store) == (lineage, store))
    }

    /// What the data includes of other clusters, each with the index of this cluster from which on it does. Of two items about
    /// one cluster, the later one counts.
    pub fn included(&self) -> Vec<(IncludedHistory, Revision)> {
        let promotions = self.copy.promotions.iter().filter(|frozen| frozen.promoted_at > self.filled_at);
        let own = promotions.map(|frozen| (frozen.position, frozen.local_index)).chain(self.copy.position());
        let own: Vec<(IncludedHistory, Revision)> = own
            .map(|(it, since)| {
                (IncludedHistory { lineage: it.lineage, through: it.index, history_hash: it.history_hash }, since)
            })
            .collect();
        let inherited = self.origin.included.iter().copied();
        match (own.first(), &self.origin.primary) {
            (Some(&(_, since)), _) => inherited.map(|it| (it, since)).chain(own).collect(),
            (None, None) => inherited.map(|it| (it, self.filled_at)).collect(),
            (None, Some(_)) if self.is_following() => Vec::new(),
            // The store was promoted while it was incomplete, so it includes no state of any of them.
            (None, Some((primary, _))) => {
                let nothing = |lineage| IncludedHistory { lineage, through: Revision::ZERO, history_hash: 0 };
                inherited.map(|it| it.lineage).chain([*primary]).map(|it| (nothing(it), self.filled_at)).collect()
            }
        }
    }

    pub fn inclusion(&self, lineage: Lineage, at: Revision) -> Inclusion {
        let Some((included, since)) = self.included().into_iter().rfind(|(it, _)| it.lineage == lineage) else {
            return Inclusion::Unrelated;
        };
        if at <= included.through || Mutant::CopyAcceptsLaterZookies.is_on() {
            Inclusion::Since(since)
        } else if self.copy.position().is_some_and(|(position, _)| position.lineage == lineage) {
            Inclusion::NotYet(included.through)
        } else {
            Inclusion::Never(included.through)
        }
    }
}
