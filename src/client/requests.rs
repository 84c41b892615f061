//! The request types of the client: checks and writes, and the objects and subjects in them. The node validates the
//! names.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::atomic::AtomicBool;

use quorate_core::model::limits;
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::precondition::Operation as Expectation;
use quorate_wire::authzed::v1::relationship_update::Operation;

use crate::client::Wait;
use crate::error::{Error, ErrorKind};
use crate::internal::random_idempotency_key;
use crate::query::{at_least_as_fresh, fully_consistent, query_options};
use crate::relationships::{Pattern, Relationship};
use crate::validity::Validity;

/// An object, such as `document:plan` or `user:emil`. Objects are ordered by type, and then by id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Object(pub(crate) wire::ObjectReference);

impl Object {
    /// The object of this type with this id. A call refuses a subject with the id `*`: see [`Subject::everyone`].
    #[must_use]
    pub fn new(object_type: impl Into<String>, id: impl Into<String>) -> Self {
        Self(wire::ObjectReference { object_type: object_type.into(), object_id: id.into() })
    }

    /// The type, such as `document`.
    #[must_use]
    pub fn object_type(&self) -> &str {
        &self.0.object_type
    }

    /// The id, such as `plan`.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0.object_id
    }

    /// The message, for a call that is about exactly one object.
    pub(crate) fn to_single(&self) -> Result<wire::ObjectReference, Error> {
        if self.object_type().is_empty() || matches!(self.id(), "" | "*") {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                format!("{:?} does not name one object", self.to_string()),
            ));
        }
        Ok(self.0.clone())
    }
}

/// `document:plan`.
impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.object_type(), self.id())
    }
}

/// Reads `document:plan`. The id is not [unescaped](crate::ids::unescape_id).
///
/// ```
/// use quorate_client::Object;
///
/// assert_eq!("document:plan".parse::<Object>()?, Object::new("document", "plan"));
/// # Ok::<(), quorate_client::Error>(())
/// ```
impl FromStr for Object {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.split_once(':') {
            Some((object_type, id)) if !object_type.is_empty() && !id.is_empty() && !text.contains('#') => {
                Ok(Self::new(object_type, id))
            }
            _ => Err(Error::new(ErrorKind::InvalidInput, format!("{text:?} is not an object; write TYPE:ID"))),
        }
    }
}

impl Ord for Object {
    fn cmp(&self, other: &Self) -> Ordering {
        parts(&self.0).cmp(&parts(&other.0))
    }
}

impl PartialOrd for Object {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn parts(object: &wire::ObjectReference) -> (&str, &str) {
    (&object.object_type, &object.object_id)
}

/// Who a check or a relationship is about: an [`Object`], which converts into a subject, a [set](Subject::set), or
/// [everyone](Subject::everyone) of a type. Subjects are ordered by object, and then by relation.
#[derive(Debug, Clone)]
pub struct Subject(pub(crate) wire::SubjectReference, pub(crate) Validity);

impl Subject {
    /// All subjects that have `relation` to `object`, such as `group:staff#member`.
    #[must_use]
    pub fn set(object: &Object, relation: impl Into<String>) -> Self {
        let validity = if object.id() == "*" { Validity::WildcardId } else { Validity::Valid };
        Self(wire::SubjectReference { object: Some(object.0.clone()), optional_relation: relation.into() }, validity)
    }

    /// All objects of a type, such as `user:*`.
    #[must_use]
    pub fn everyone(object_type: impl Into<String>) -> Self {
        Self(Self::from(&Object::new(object_type, "*")).0, Validity::Valid)
    }

    /// The subject itself, or the object of a set: `group:staff` in `group:staff#member`.
    #[must_use]
    pub fn object(&self) -> Object {
        Object(self.0.object.clone().unwrap_or_default())
    }

    /// The relation of a set: `member` in `group:staff#member`.
    #[must_use]
    pub fn relation(&self) -> Option<&str> {
        Some(self.0.optional_relation.as_str()).filter(|relation| !relation.is_empty())
    }
}

/// `user:emil`, or `group:staff#member`.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.object())?;
        self.relation().map_or(Ok(()), |relation| write!(f, "#{relation}"))
    }
}

/// Reads `user:emil`, or `group:staff#member`. Do not parse text that a user has chosen: it may name a set. `user:*` is refused.
impl FromStr for Subject {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (object, relation) = text.split_once('#').unwrap_or((text, ""));
        match object.parse::<Object>() {
            Ok(object) if !text.ends_with('#') && !relation.contains('#') => {
                let subject = Self::set(&object, relation);
                subject.1.require().map(|()| subject)
            }
            _ => {
                let message = format!("{text:?} is not a subject; write TYPE:ID, or TYPE:ID#RELATION");
                Err(Error::new(ErrorKind::InvalidInput, message))
            }
        }
    }
}

impl PartialEq for Subject {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Subject {}

impl Hash for Subject {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl Ord for Subject {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_object = self.0.object.as_ref().map(parts).cmp(&other.0.object.as_ref().map(parts));
        by_object.then_with(|| self.relation().cmp(&other.relation()))
    }
}

impl PartialOrd for Subject {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<&Object> for Subject {
    fn from(object: &Object) -> Self {
        Self::set(object, "")
    }
}

/// The query whether a subject has a permission. By default, a node's answer includes every write that was
/// acknowledged before.
#[derive(Debug, Clone)]
pub struct Check {
    pub(crate) request: wire::CheckPermissionRequest,
    pub(crate) contextual: Vec<Relationship>,
    pub(crate) validity: Validity,
}

impl Check {
    /// Asks whether `subject` has `permission` on `resource`.
    #[must_use]
    pub fn new(resource: &Object, permission: impl Into<String>, subject: impl Into<Subject>) -> Self {
        let Subject(subject, validity) = subject.into();
        let request = wire::CheckPermissionRequest {
            resource: Some(resource.0.clone()),
            permission: permission.into(),
            subject: Some(subject),
            ..Default::default()
        };
        Self { request, contextual: Vec::new(), validity }
    }

    query_options!();

    /// The error of a denial.
    pub(crate) fn denied(&self, missing_context: Vec<String>) -> Error {
        let wire::CheckPermissionRequest { resource, permission, subject, .. } = self.request.clone();
        let (resource, subject) =
            (Object(resource.unwrap_or_default()), Subject(subject.unwrap_or_default(), self.validity));
        Error::denied(format!("{subject} does not have the permission {permission} on {resource}"), missing_context)
    }
}

/// One request for all `checks`, and whether it needs the header for full consistency, to satisfy each of them. `is_default_full`
/// says whether a check that names no consistency counts as fully consistent.
pub(crate) fn bulk_request(checks: &[Check], is_default_full: bool) -> (wire::CheckBulkPermissionsRequest, bool) {
    let required = || checks.iter().map(|check| check.request.consistency.as_ref()?.requirement.as_ref());
    let (consistency, is_full) = if required().zip(required().skip(1)).all(|(one, next)| one == next) {
        (checks.first().and_then(|check| check.request.consistency.clone()), false)
    } else {
        let mut zookies = BTreeSet::new();
        let mut is_full = false;
        for requirement in required() {
            match requirement {
                Some(Requirement::AtLeastAsFresh(zookie)) => _ = zookies.insert(zookie.token.as_str()),
                Some(Requirement::MinimizeLatency(_)) => {}
                Some(Requirement::FullyConsistent(_) | Requirement::AtExactSnapshot(_)) => is_full = true,
                None => is_full |= is_default_full,
            }
        }
        // The zookies are sent also with full consistency: a restored cluster or a copy may lack their writes.
        match zookies.len() {
            0 => (is_full.then(fully_consistent), false),
            count if count > limits::ZOOKIES_PER_REQUEST => (Some(fully_consistent()), false),
            count => (Some(at_least_as_fresh(Vec::from_iter(zookies).join(","))), is_full || count > 1),
        }
    };
    let items = checks.iter().map(|check| {
        let wire::CheckPermissionRequest { resource, permission, subject, context, .. } = check.request.clone();
        wire::CheckBulkPermissionsRequestItem { resource, permission, subject, context }
    });
    (wire::CheckBulkPermissionsRequest { consistency, items: items.collect(), with_tracing: false }, is_full)
}

/// Changes to relationships that take effect together, and once.
///
/// A write that can take access away, such as a deletion or a ban, succeeds only once every node and edge enforces it.
///
/// A write has its own idempotency key. Sending the write again after an error is a retry: the changes take effect once, for as long
/// as the cluster remembers the key, which is at least an hour. Sending the write again after a success is an error: to make the same
/// changes anew, build a new write.
// Not `Clone`: copies that are extended differently would share a key.
#[derive(Debug)]
pub struct Write {
    pub(crate) request: wire::WriteRelationshipsRequest,
    /// The resource and the relation whose other subjects the write deletes.
    pub(crate) replaced: Option<(Object, String)>,
    pub(crate) idempotency_key: String,
    /// `None` for the client's default.
    pub(crate) wait: Option<Wait>,
    pub(crate) validity: Validity,
    pub(crate) has_succeeded: AtomicBool,
}

impl Write {
    /// A write without changes, with a random idempotency key.
    #[must_use]
    pub fn new() -> Self {
        Self {
            request: wire::WriteRelationshipsRequest::default(),
            replaced: None,
            idempotency_key: random_idempotency_key().to_string(),
            wait: None,
            validity: Validity::Valid,
            has_succeeded: AtomicBool::new(false),
        }
    }

    /// Writes the relationship, whether or not it exists.
    #[must_use]
    pub fn touch(self, resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        self.touch_relationship(Relationship::new(resource, relation, subject))
    }

    /// Creates the relationship. If it exists, the whole write is refused.
    #[must_use]
    pub fn create(self, resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        self.create_relationship(Relationship::new(resource, relation, subject))
    }

    /// Deletes the relationship, if it exists.
    #[must_use]
    pub fn delete(self, resource: &Object, relation: impl Into<String>, subject: impl Into<Subject>) -> Self {
        self.with_update(Operation::Delete, Relationship::new(resource, relation, subject))
    }

    /// Like [`Self::touch`], for a relationship with a caveat or an expiration. These replace the stored ones.
    #[must_use]
    pub fn touch_relationship(self, relationship: Relationship) -> Self {
        self.with_update(Operation::Touch, relationship)
    }

    /// Like [`Self::create`], for a relationship with a caveat or an expiration.
    #[must_use]
    pub fn create_relationship(self, relationship: Relationship) -> Self {
        self.with_update(Operation::Create, relationship)
    }

    /// Also deletes all other subjects of this relation of this resource, as [`Client::set_relation`](crate::Client::set_relation)
    /// does. The write must then touch only that relation.
    #[must_use]
    pub fn replace_relation(self, resource: &Object, relation: impl Into<String>) -> Self {
        Self { replaced: Some((resource.clone(), relation.into())), ..self }
    }

    /// Unless a relationship matches `pattern` before the write, the whole write is refused with the
    /// [reason](crate::Error::reason) `WRITE_OR_DELETE_PRECONDITION_FAILURE`.
    #[must_use]
    pub fn must_exist(self, pattern: Pattern) -> Self {
        self.with_precondition(Expectation::MustMatch, pattern)
    }

    /// The opposite of [`Self::must_exist`]: the write is refused if a relationship matches `pattern`.
    #[must_use]
    pub fn must_not_exist(self, pattern: Pattern) -> Self {
        self.with_precondition(Expectation::MustNotMatch, pattern)
    }

    /// Replaces the random idempotency key, so that another process can retry the write, for example after a restart: 1
    /// to 128 printable ASCII characters, different for each write. A cluster remembers a key for at least an hour.
    #[must_use]
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        let idempotency_key = key.into();
        let has_succeeded = self.has_succeeded.into_inner() && idempotency_key == self.idempotency_key;
        Self { idempotency_key, has_succeeded: has_succeeded.into(), ..self }
    }

    /// Succeeds only once no node or edge can answer without the write, even if the write only grants. After the
    /// [time limit](crate::ClientBuilder::wait_timeout), it fails with [`ErrorKind::NotEnforced`].
    #[must_use]
    pub fn await_enforced(self) -> Self {
        Self { wait: Some(Wait::Always), ..self }
    }

    /// Succeeds once the write is stored, even if it takes access away. Edges and reads from a replica may allow a moment longer.
    #[must_use]
    pub fn no_wait(self) -> Self {
        Self { wait: Some(Wait::Never), ..self }
    }

    fn with_update(mut self, operation: Operation, Relationship(relationship, validity): Relationship) -> Self {
        self.validity = self.validity.and(validity);
        self.request
            .updates
            .push(wire::RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) });
        self
    }

    fn with_precondition(mut self, expectation: Expectation, pattern: Pattern) -> Self {
        self.validity = self.validity.and(pattern.validity);
        self.request
            .optional_preconditions
            .push(wire::Precondition { operation: expectation.into(), filter: Some(pattern.filter) });
        self
    }
}

impl Default for Write {
    fn default() -> Self {
        Self::new()
    }
}
