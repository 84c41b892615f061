//! The result of expanding a permission: a tree of unions, intersections and exclusions, with subjects as leaves.

use crate::model::{ObjectRef, RelationName, SubjectRef};

/// A node, which describes a relation or permission on an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpandedTree {
    pub object: ObjectRef,
    pub relation: RelationName,
    pub body: ExpandedBody,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpandedBody {
    /// Any of these.
    Union(Vec<ExpandedTree>),
    /// All of these.
    Intersection(Vec<ExpandedTree>),
    /// The first without the others.
    Exclusion(Vec<ExpandedTree>),
    /// These subjects, in the order of the store.
    Subjects(Vec<SubjectRef>),
}
