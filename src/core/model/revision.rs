//! Defines `Revision`, an index of the replicated log, and `StoreId`, the number of the store (tenant) that a tuple
//! belongs to.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An index of the replicated log. The state at revision `r` is the result of entries `1..=r`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Revision(u64);

impl Revision {
    /// The state before the first entry: empty.
    pub const ZERO: Self = Self(0);

    /// The revision of log index `index`.
    pub const fn new(index: u64) -> Self {
        Self(index)
    }

    pub const fn index(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a store (tenant). Every key begins with it, so that no scan can cross from one store to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreId(u32);

impl StoreId {
    /// The store of requests that name none. It always exists.
    pub const DEFAULT: Self = Self(1);

    /// The store of number `id`.
    pub const fn new(id: u32) -> Self {
        Self(id)
    }

    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
