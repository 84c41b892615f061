//! The stored form of schemas, and the storage traits for OpenFGA *models*: schemas that are never deleted. The newest
//! model is the active one, and a request may name any.

use std::sync::Arc;

use super::StoreError;
use crate::model::{Language, ModelUlid, Revision, SchemaVersionId, StoreId};

/// A schema as stored, which never changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSchema {
    /// The entry that has activated the schema, or has kept it beside the active one.
    pub revision: Revision,
    /// The entry that first wrote it: an earlier one if the schema was kept before.
    pub written_at: Revision,
    pub language: Language,
    /// The text as written.
    pub text: Arc<str>,
}

impl StoredSchema {
    pub fn id(&self) -> SchemaVersionId {
        SchemaVersionId::new(self.written_at, &self.text)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredModel {
    pub id: ModelUlid,
    pub schema: StoredSchema,
}

/// The models that a view shows.
pub trait Models: Send + Sync {
    /// The entry that wrote the model with this id.
    fn find(&self, id: ModelUlid) -> Result<Option<Revision>, StoreError>;

    /// The models written before `before`, the newest first; at most `limit` of them.
    fn list(&self, before: Revision, limit: usize) -> Result<Vec<StoredModel>, StoreError>;

    /// The assertions about a model, as encoded by the caller; empty if there are none. They are those of the latest
    /// state, whatever the view shows.
    fn assertions(&self, id: ModelUlid) -> Result<Vec<u8>, StoreError>;
}

pub trait ModelBatch {
    /// Whether the store has a model of this id, this batch's writes included.
    fn has_model(&mut self, store: StoreId, id: ModelUlid) -> Result<bool, StoreError>;

    /// Activates a model at `at`; the entry at `written_at` wrote it. The model stays for as long
    /// as the store does.
    fn put_model(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        id: ModelUlid,
        text: &str,
    ) -> Result<(), StoreError>;

    /// Replaces the assertions about a model.
    fn put_assertions(&mut self, store: StoreId, at: Revision, id: ModelUlid, bytes: &[u8]) -> Result<(), StoreError>;
}
