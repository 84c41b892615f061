//! Relationships with a caveat or an expiration, and the patterns with which preconditions, reads and deletions
//! match relationships.

use std::fmt;
use std::time::SystemTime;

use quorate_convert::{from_context, to_context};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::subject_filter::RelationFilter;

use crate::error::Error;
use crate::query::Context;
use crate::requests::{Object, Subject};
use crate::validity::Validity;

/// A relationship, which may have a caveat or expire: one to [write](crate::Write::touch_relationship), a
/// [contextual](crate::Check::relationships) one, or a stored one. To keep relationships in a map, use their [key](Self::key).
// Not `Hash` or `Ord`: a deletion may lack the caveat, so a set of relationships would keep revoked grants.
#[derive(Debug, Clone, PartialEq)]
pub struct Relationship(pub(crate) wire::Relationship, pub(crate) Validity);

impl Relationship {
    /// `subject` has `relation` to `resource`.
    #[must_use]
    pub fn new(resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        let Subject(subject, validity) = subject.into();
        let relationship = wire::Relationship {
            resource: Some(resource.0.clone()),
            relation: relation.into(),
            subject: Some(subject),
            ..Default::default()
        };
        Self(relationship, validity)
    }

    /// One that a node has sent.
    pub(crate) fn stored(relationship: wire::Relationship) -> Self {
        Self(relationship, Validity::Valid)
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

    /// `document:plan` in `document:plan#viewer@user:emil`.
    #[must_use]
    pub fn resource(&self) -> Object {
        Object(self.0.resource.clone().unwrap_or_default())
    }

    /// `viewer` in `document:plan#viewer@user:emil`.
    #[must_use]
    pub fn relation(&self) -> &str {
        &self.0.relation
    }

    /// `user:emil` in `document:plan#viewer@user:emil`.
    #[must_use]
    pub fn subject(&self) -> Subject {
        Subject(self.0.subject.clone().unwrap_or_default(), self.1)
    }

    /// The resource, the relation and the subject. A store has at most one relationship with each key. Compare keys to find the
    /// relationship that a [deletion](crate::watches::Update::Delete) is about: the deletion may lack the caveat and the expiration.
    #[must_use]
    pub fn key(&self) -> (Object, String, Subject) {
        (self.resource(), self.relation().to_owned(), self.subject())
    }

    /// The name of the [caveat](Self::caveat), if there is one.
    #[must_use]
    pub fn caveat_name(&self) -> Option<&str> {
        self.0.optional_caveat.as_ref().map(|caveat| caveat.caveat_name.as_str())
    }

    /// The values that are stored with the [caveat](Self::caveat), if there is one.
    #[must_use]
    pub fn caveat_context(&self) -> Option<Context> {
        to_context(self.0.optional_caveat.as_ref()?.context.as_ref()).ok().map(Context)
    }

    /// When the relationship [expires](Self::expires_at), if it does.
    #[must_use]
    pub fn expiration(&self) -> Option<SystemTime> {
        self.0.optional_expires_at?.try_into().ok()
    }
}

/// `document:plan#viewer@user:emil`, without the caveat and the expiration.
impl fmt::Display for Relationship {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}@{}", self.resource(), self.relation(), self.subject())
    }
}

/// The relationships that a [precondition](crate::Write::must_exist), a read or a deletion is about. A part that is not
/// named matches anything. A call with an empty type, id or relation in a pattern is refused.
#[derive(Debug, Clone, PartialEq)]
pub struct Pattern {
    pub(crate) filter: wire::RelationshipFilter,
    pub(crate) validity: Validity,
}

impl Pattern {
    /// The relationships of all resources of a type.
    #[must_use]
    pub fn resource_type(resource_type: impl Into<String>) -> Self {
        let mut pattern = Self::all();
        pattern.filter.resource_type = pattern.part(resource_type);
        pattern
    }

    /// The relationships of one resource.
    #[must_use]
    pub fn resource(resource: &Object) -> Self {
        let mut pattern = Self::resource_type(resource.0.object_type.clone());
        pattern.filter.optional_resource_id = pattern.part(resource.id());
        pattern
    }

    /// The relationships of exactly this subject, with resources of all types.
    #[must_use]
    pub fn of_subject(subject: impl Into<Subject>) -> Self {
        Self::all().subject(subject)
    }

    /// Only those with this relation.
    #[must_use]
    pub fn relation(mut self, relation: impl Into<String>) -> Self {
        self.filter.optional_relation = self.part(relation);
        self
    }

    /// Only those with exactly this subject: `group:staff` does not match `group:staff#member`.
    #[must_use]
    pub fn subject(mut self, subject: impl Into<Subject>) -> Self {
        let Subject(wire::SubjectReference { object, optional_relation }, validity) = subject.into();
        let wire::ObjectReference { object_type, object_id } = object.unwrap_or_default();
        self.validity = self.validity.and(validity);
        self.filter.optional_subject_filter = Some(wire::SubjectFilter {
            subject_type: self.part(object_type),
            optional_subject_id: self.part(object_id),
            optional_relation: Some(RelationFilter { relation: optional_relation }),
        });
        self
    }

    pub(crate) fn to_filter(&self) -> Result<wire::RelationshipFilter, Error> {
        self.validity.require()?;
        Ok(self.filter.clone())
    }

    fn all() -> Self {
        Self { filter: wire::RelationshipFilter::default(), validity: Validity::Valid }
    }

    /// Returns `part`. An empty one makes the pattern invalid.
    fn part(&mut self, part: impl Into<String>) -> String {
        let part = part.into();
        if part.is_empty() {
            self.validity = self.validity.and(Validity::EmptyPatternPart);
        }
        part
    }
}
