//! Defines a *probe*: a point look-up of one tuple by borrowed names. A `ProbeHint` caches the internal numbers of the
//! relation and the subject, for the next probe with both.

use crate::model::{ObjectId, ObjectRef, RelationName, SubjectRef, TupleKey, TypeName};

/// A relationship to look up. Unlike a [`TupleKey`], it copies no names: each copy writes to a reference counter, which
/// other threads write to as well.
#[derive(Debug, Clone, Copy)]
pub struct Probe<'a> {
    pub resource_type: &'a TypeName,
    pub resource_id: &'a ObjectId,
    pub relation: &'a RelationName,
    pub subject: &'a SubjectRef,
}

impl<'a> Probe<'a> {
    pub fn of(TupleKey { resource, relation, subject }: &'a TupleKey) -> Self {
        Self { resource_type: &resource.object_type, resource_id: &resource.object_id, relation, subject }
    }

    /// The key of the tuple that the probe looks up.
    pub fn to_key(self) -> TupleKey {
        let resource = ObjectRef { object_type: self.resource_type.clone(), object_id: self.resource_id.clone() };
        TupleKey { resource, relation: self.relation.clone(), subject: self.subject.clone() }
    }
}

/// What a view found out about one relation and one subject, for the next probe with both. Only the view that wrote it
/// may read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ProbeHint {
    /// Nothing yet.
    #[default]
    Unknown,
    /// The relation names the subject on no resource.
    Nowhere,
    /// The numbers that the view has for such relationships.
    At {
        /// That of their types and relations.
        kind: u16,
        /// That of the subject's id.
        subject: u32,
    },
}
