//! Relationships with a caveat or an expiration, and the patterns with which preconditions match relationships.

use std::time::SystemTime;

use quorate_convert::from_context;
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::subject_filter::RelationFilter;

use crate::query::Context;
use crate::requests::{Object, Subject};

/// A relationship for [`Write::touch_relationship`](crate::Write::touch_relationship), which may have a caveat or expire.
#[derive(Debug, Clone, PartialEq)]
pub struct Relationship(pub(crate) wire::Relationship);

impl Relationship {
    /// `subject` has `relation` to `resource`.
    #[must_use]
    pub fn new(resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        Self(wire::Relationship {
            resource: Some(resource.0.clone()),
            relation: relation.into(),
            subject: Some(subject.into().0),
            ..Default::default()
        })
    }

    /// The relationship counts only where the caveat `name` holds. `stored` has the values that queries cannot override.
    #[must_use]
    pub fn caveat(mut self, name: impl Into<String>, stored: &Context) -> Self {
        let context = Some(from_context(&stored.0));
        self.0.optional_caveat = Some(wire::ContextualizedCaveat { caveat_name: name.into(), context });
        self
    }

    /// The relationship counts only before `time`.
    #[must_use]
    pub fn expires_at(mut self, time: SystemTime) -> Self {
        self.0.optional_expires_at = Some(time.into());
        self
    }
}

/// The relationships that a [precondition](crate::Write::must_exist) is about. A part that is not named matches anything.
/// A write with an empty type, id or relation in a pattern is refused.
#[derive(Debug, Clone, PartialEq)]
pub struct Pattern {
    pub(crate) filter: wire::RelationshipFilter,
    /// On the wire, an empty part would match anything.
    pub(crate) has_empty_part: bool,
}

impl Pattern {
    /// The relationships of all resources of a type.
    #[must_use]
    pub fn resource_type(resource_type: impl Into<String>) -> Self {
        let filter = wire::RelationshipFilter { resource_type: resource_type.into(), ..Default::default() };
        Self { has_empty_part: filter.resource_type.is_empty(), filter }
    }

    /// The relationships of one resource.
    #[must_use]
    pub fn resource(resource: &Object) -> Self {
        let mut pattern = Self::resource_type(resource.0.object_type.clone());
        pattern.filter.optional_resource_id = resource.0.object_id.clone();
        pattern.has_empty_part |= resource.0.object_id.is_empty();
        pattern
    }

    /// Only those with this relation.
    #[must_use]
    pub fn relation(mut self, relation: impl Into<String>) -> Self {
        self.filter.optional_relation = relation.into();
        self.has_empty_part |= self.filter.optional_relation.is_empty();
        self
    }

    /// Only those with exactly this subject: `group:staff` does not match `group:staff#member`.
    #[must_use]
    pub fn subject(mut self, subject: impl Into<Subject>) -> Self {
        let wire::SubjectReference { object, optional_relation } = subject.into().0;
        let wire::ObjectReference { object_type, object_id } = object.unwrap_or_default();
        self.has_empty_part |= object_type.is_empty() || object_id.is_empty();
        self.filter.optional_subject_filter = Some(wire::SubjectFilter {
            subject_type: object_type,
            optional_subject_id: object_id,
            optional_relation: Some(RelationFilter { relation: optional_relation }),
        });
        self
    }
}
