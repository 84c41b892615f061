//! The numeric ids of a compiled schema: for types, for *members* (relations and permissions), and for kinds of
//! subject.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::engine) struct TypeId(pub(super) u32);

/// A relation or permission of a type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::engine) struct MemberId(pub(super) u32);

/// The kind of subject that a check asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::engine) enum SubjectKind {
    Object(TypeId),
    /// The members of a relation or permission.
    Userset(MemberId),
}

impl TypeId {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

impl MemberId {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}
