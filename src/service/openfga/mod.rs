//! The service behind OpenFGA's API, for stores whose schemas are OpenFGA authorization models. Models are never
//! removed. A request names a model or is evaluated under the latest, and stored relationships count as far as that
//! model accepts them.
//!
//! `model_context` determines the snapshot and the model of a request, and `validation` checks names and relationships
//! against a model; the other files serve the calls. The API layer has already parsed the protocol's strings into
//! names. The log index orders everything: models and changes have the index of the entry that wrote them.
//!
//! # Default consistency
//!
//! Clients hold no token, may reach another node each time, and must see their own writes. No staleness bound ensures
//! that, so [`CONSISTENCY`] asks for all that was acknowledged before the request began. That costs a confirmation by
//! the leader, shared by all requests that wait for it. Clients can ask for less, or send the zookie of a write.

mod assertions;
mod changes;
mod check;
mod error;
mod expand;
mod lists;
mod model_context;
mod models;
mod read;
mod stores;
#[cfg(test)]
mod tests;
mod validation;
mod write;

use std::sync::Arc;

pub use changes::{Change, ReadChanges};
pub use check::CheckResults;
pub use error::OpenfgaError;
pub use expand::{Tree, TreeBody};
pub use lists::ObjectStream;
use quorate_consistency::Zookie;
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{ModelUlid, Tuple, TupleKey};
use quorate_runtime::config::OpenfgaSection;
pub use quorate_storage::store::{StoredModel, StoredSchema};
pub use read::Read;
pub(super) use read::rows;
pub use stores::{ListStores, Store};
pub use write::Write;

use crate::backend::Backend;
use crate::{CheckService, Consistency, LookupService, StoreService};

/// The default consistency: everything acknowledged before the request began.
pub const CONSISTENCY: Consistency = Consistency::FullyConsistent;

/// The terms on which a query is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryOptions {
    /// The model; `None` for the latest.
    pub model: Option<ModelUlid>,
    pub consistency: Consistency,
    /// Relationships that count for this query alone.
    pub contextual: Vec<Tuple>,
    pub context: CaveatContext,
}

impl Default for QueryOptions {
    fn default() -> Self {
        Self { model: None, consistency: CONSISTENCY, contextual: Vec::new(), context: CaveatContext::new() }
    }
}

/// An answer, with the model and the state that it is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelAnswer<T> {
    pub value: T,
    pub model: ModelUlid,
    pub zookie: Zookie,
}

/// One query of many, each with its own context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckQuery {
    pub key: TupleKey,
    /// Relationships that count for this query alone.
    pub contextual: Vec<Tuple>,
    pub context: CaveatContext,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The position to continue at; empty at the end.
    pub cursor: String,
}

/// A part of a list that continues after its last item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage<T> {
    /// The items, in order.
    pub items: Vec<T>,
    pub more: bool,
}

/// The use cases of OpenFGA's clients.
#[derive(Clone)]
pub struct OpenfgaService {
    backend: Arc<Backend>,
    checks: CheckService,
    lookups: LookupService,
    stores: StoreService,
    /// The sizes of requests that are accepted.
    pub limits: OpenfgaSection,
}

impl OpenfgaService {
    pub(crate) fn new(
        backend: &Arc<Backend>,
        checks: &CheckService,
        lookups: &LookupService,
        stores: &StoreService,
    ) -> Self {
        Self {
            backend: Arc::clone(backend),
            checks: checks.clone(),
            lookups: lookups.clone(),
            stores: stores.clone(),
            limits: OpenfgaSection::default(),
        }
    }
}
