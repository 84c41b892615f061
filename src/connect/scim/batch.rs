//! Collects the rows that several SCIM requests have changed, so that the connector stores them in the cluster
//! together. Requests share a batch only while it fits into one call, so sharing never splits a request that would be
//! atomic by itself.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_wire::quorate::v1::{self as wire, row_change};

use super::directory::{Directory, RowId};
use super::tables::ScimTables;
use crate::row_relationships::{MAX_CALL_BYTES, PREFERRED_CALL_ROWS, calls};

/// The most bytes that requests share. The cluster counts a short relationship at several times its length.
const MAX_SHARED_BYTES: usize = MAX_CALL_BYTES / 6;

/// Rows, each in the state that it had when it was added.
#[derive(Debug, Default)]
pub(super) struct Batch {
    changes: BTreeMap<RowId, wire::RowChange>,
    bytes: usize,
}

impl Batch {
    pub(super) fn new(tables: &ScimTables, directory: &Directory, rows: impl IntoIterator<Item = RowId>) -> Self {
        let mut batch = Self::default();
        for row in rows {
            let change = tables.change(directory, &row, 0);
            batch.bytes += change.encoded_len();
            batch.changes.insert(row, change);
        }
        batch
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn has_room_for(&self, later: &Self) -> bool {
        let fits = self.changes.len() + later.changes.len() <= PREFERRED_CALL_ROWS
            && self.bytes + later.bytes <= MAX_SHARED_BYTES;
        fits || self.is_empty() || later.is_empty()
    }

    pub(super) fn append(&mut self, later: Self) {
        self.bytes += later.bytes;
        self.changes.extend(later.changes);
    }

    /// Divides the rows into calls. Where they do not fit into one, the connector may die between two: so no
    /// membership is stored without its group, and memberships stay together if they can. Those that shut somebody out come
    /// first, unless the calls `are_staged`. Then the successor publishes what was stored, and with new members first, nobody
    /// who is in a group before and after is out of it in that state.
    pub(super) fn into_calls(self, version: u64, are_staged: bool) -> Vec<Vec<wire::RowChange>> {
        let mut resources = Vec::new();
        let mut leaving = Vec::new();
        let mut staying = Vec::new();
        let mut gone = Vec::new();
        for (row, mut change) in self.changes {
            change.version = version;
            let gives =
                matches!(&change.change, Some(row_change::Change::Gives(gives)) if !gives.relationships.is_empty());
            match (&row, &change.change) {
                (RowId::Membership { .. }, _) if gives => staying.push(change),
                (RowId::Membership { .. }, _) => leaving.push(change),
                (RowId::User(_) | RowId::Group(_), Some(row_change::Change::Gone(_))) => gone.push(change),
                (RowId::User(_) | RowId::Group(_), _) => resources.push(change),
            }
        }
        let memberships = if are_staged { [staying, leaving] } else { [leaving, staying] };
        let parts = [resources, memberships.into_iter().flatten().collect(), gone];
        let whole = calls(parts.concat());
        if whole.len() == 1 {
            whole
        } else {
            parts.into_iter().filter(|part| !part.is_empty()).flat_map(calls).collect()
        }
    }
}
