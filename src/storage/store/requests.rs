//! Lists the remembered requests (the records of idempotency keys) of one store, for a move to another cluster.

use quorate_core::model::{IdempotencyKey, Revision, StoreId};

use super::{RequestRecord, StoreError};

/// Remembered requests, in the order of the log. A page has all requests of a revision, or none of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestPage {
    pub requests: Vec<(IdempotencyKey, RequestRecord)>,
    /// The revision after which the next page begins.
    pub through: Revision,
    pub has_more: bool,
}

/// A state that can list its remembered requests.
pub trait RequestIndex: Send + Sync {
    /// The next requests of `store` that took effect after the revision `after`. A page may be empty although more follow.
    fn requests_after(&self, store: StoreId, after: Revision) -> Result<RequestPage, StoreError>;
}
