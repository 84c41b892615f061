//! The request types of the client: checks and writes, and the objects and subjects in them. The node validates the
//! names.

use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::relationship_update::Operation;

use crate::internal::random_idempotency_key;

/// An object, such as `document:plan` or `user:emil`.
#[derive(Debug, Clone, PartialEq)]
pub struct Object(wire::ObjectReference);

impl Object {
    /// The object of this type with this id. As a subject, the id `*` stands for all objects of the type.
    #[must_use]
    pub fn new(object_type: impl Into<String>, id: impl Into<String>) -> Self {
        Self(wire::ObjectReference { object_type: object_type.into(), object_id: id.into() })
    }
}

/// Who a check or a relationship is about: an [`Object`], which converts into a subject, or a [set](Subject::set).
#[derive(Debug, Clone, PartialEq)]
pub struct Subject(wire::SubjectReference);

impl Subject {
    /// All subjects that have `relation` to `object`, such as `group:staff#member`.
    #[must_use]
    pub fn set(object: &Object, relation: impl Into<String>) -> Self {
        Self(wire::SubjectReference { object: Some(object.0.clone()), optional_relation: relation.into() })
    }
}

impl From<&Object> for Subject {
    fn from(object: &Object) -> Self {
        Self::set(object, "")
    }
}

/// The query whether a subject has a permission. By default, the node answers from the state that it has, which may
/// lack the latest writes.
#[derive(Debug, Clone)]
pub struct Check {
    pub(crate) request: wire::CheckPermissionRequest,
}

impl Check {
    /// Asks whether `subject` has `permission` on `resource`.
    #[must_use]
    pub fn new(resource: &Object, permission: impl Into<String>, subject: impl Into<Subject>) -> Self {
        let request = wire::CheckPermissionRequest {
            resource: Some(resource.0.clone()),
            permission: permission.into(),
            subject: Some(subject.into().0),
            ..Default::default()
        };
        Self { request }
    }

    /// Requires a state that includes the write which returned `zookie`.
    #[must_use]
    pub fn at_least_as_fresh(self, zookie: impl Into<String>) -> Self {
        self.with_requirement(Requirement::AtLeastAsFresh(wire::ZedToken { token: zookie.into() }))
    }

    /// Requires a state that includes every write which was acknowledged before the check.
    #[must_use]
    pub fn fully_consistent(self) -> Self {
        self.with_requirement(Requirement::FullyConsistent(true))
    }

    fn with_requirement(mut self, requirement: Requirement) -> Self {
        self.request.consistency = Some(wire::Consistency { requirement: Some(requirement) });
        self
    }
}

/// Changes to relationships that take effect together, and once.
///
/// A write has its own idempotency key. Sending the same value again is a retry: it returns the zookie of the first
/// success, and changes nothing more, for as long as the cluster remembers the key: at least an hour. To make the same
/// changes anew, build a new write.
// Not `Clone`: copies that are extended differently would share a key.
#[derive(Debug)]
pub struct Write {
    pub(crate) request: wire::WriteRelationshipsRequest,
    pub(crate) idempotency_key: String,
    pub(crate) is_awaited: bool,
}

impl Write {
    /// A write without changes, with a random idempotency key.
    #[must_use]
    pub fn new() -> Self {
        Self {
            request: wire::WriteRelationshipsRequest::default(),
            idempotency_key: random_idempotency_key().to_string(),
            is_awaited: false,
        }
    }

    /// Writes the relationship, whether or not it exists.
    #[must_use]
    pub fn touch(self, resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        self.with_update(Operation::Touch, resource, relation.into(), subject.into())
    }

    /// Creates the relationship. If it exists, the whole write is refused.
    #[must_use]
    pub fn create(self, resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        self.with_update(Operation::Create, resource, relation.into(), subject.into())
    }

    /// Deletes the relationship, if it exists.
    #[must_use]
    pub fn delete(self, resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        self.with_update(Operation::Delete, resource, relation.into(), subject.into())
    }

    /// Replaces the random idempotency key, so that another process can retry the write, for example after a restart: 1
    /// to 128 printable ASCII characters, different for each write. A cluster remembers a key for at least an hour.
    #[must_use]
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: key.into(), ..self }
    }

    /// Succeeds only once no node or edge can answer without the write; otherwise fails with
    /// [`ErrorKind::NotEnforced`](crate::ErrorKind::NotEnforced). An unresponsive node delays the write for 10.5 seconds by
    /// default, so set a longer [timeout](crate::ClientBuilder::timeout). Nodes before 1.1 refuse such a write.
    #[must_use]
    pub fn await_enforced(self) -> Self {
        Self { is_awaited: true, ..self }
    }

    fn with_update(mut self, operation: Operation, resource: &Object, relation: String, subject: Subject) -> Self {
        let relationship = wire::Relationship {
            resource: Some(resource.0.clone()),
            relation,
            subject: Some(subject.0),
            ..Default::default()
        };
        self.request
            .updates
            .push(wire::RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) });
        self
    }
}

impl Default for Write {
    fn default() -> Self {
        Self::new()
    }
}
