//! Finds, for `quorate permission review`, the deletions that a permission depends on: deleted relationships and lifted
//! suspensions that would deny the permission if they still existed, such as a lifted ban.
//!
//! The cluster decides this. A check is sent together with a deleted relationship. If the answer gets worse, that
//! relationship was an exclusion: a ban, a membership in a banned group, or the start of an arrow. A check cannot carry
//! values of attributes, so the call that lists the former values also tests them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use prost::Message as _;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_convert::{ExplanationForm, typed_explanation};
use quorate_core::caveat::ValueType;
use quorate_core::model::ObjectId;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequestItem, CheckPermissionRequest, CheckPermissionResponse, Consistency,
    ReflectionDefinition, RelationshipFilter, SubjectReference,
};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{LiftedSuspension, ListDeletedRelationshipsRequest, LoggedRelationship, Proof};
use tonic::Code;
use tonic::metadata::BinaryMetadataValue;

/// The checks for one permission, beyond which the search gives up.
const MAX_CHECKS: usize = 100;
/// The most relationships or ids that one request for history may name.
pub(super) const MAX_NAMED: usize = 250;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Object {
    object_type: String,
    id: String,
}

impl Object {
    fn to_filter(&self) -> RelationshipFilter {
        RelationshipFilter {
            resource_type: self.object_type.clone(),
            optional_resource_id: self.id.clone(),
            ..RelationshipFilter::default()
        }
    }
}

/// Deleted relationships that are tried together: each but the last leads to the object of the next.
struct Candidate {
    deleted: Vec<LoggedRelationship>,
    /// The objects whose deletions are tried without it.
    known: Arc<BTreeSet<Object>>,
}

/// Finds the deleted exclusions for the permissions of one review.
pub(super) struct DeletedExclusions {
    /// The types that have attributes.
    holders: BTreeSet<String>,
    deleted: Mutex<HashMap<Object, Arc<[LoggedRelationship]>>>,
    lifted: Mutex<HashMap<Object, Vec<LiftedSuspension>>>,
    is_incomplete: AtomicBool,
}

impl DeletedExclusions {
    pub(super) fn new(definitions: &[ReflectionDefinition]) -> Self {
        let holders = definitions.iter().filter(|definition| {
            let mut subjects = definition.relations.iter().flat_map(|relation| &relation.subject_types);
            subjects.any(|subject| ValueType::of_name(&subject.subject_definition_name).is_some())
        });
        let holders = holders.map(|definition| definition.name.clone()).collect();
        Self { holders, deleted: Mutex::default(), lifted: Mutex::default(), is_incomplete: AtomicBool::default() }
    }

    /// Whether a search may have missed a deletion that history has.
    pub(super) fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Relaxed)
    }

    /// Learns in a few calls which subjects and objects of these answers have lost nothing, as most have.
    pub(super) async fn prefetch(
        &self,
        cluster: &Connection,
        consistency: &Consistency,
        answers: impl Iterator<Item = (&SubjectReference, &CheckPermissionResponse)>,
    ) {
        let (mut subjects, mut objects) = (BTreeSet::new(), BTreeSet::new());
        for (subject, answer) in answers {
            subjects.extend(single_subject(subject));
            objects.extend(self.objects_of(answer));
        }
        objects.extend(subjects.iter().filter(|subject| self.holders.contains(&subject.object_type)).cloned());
        subjects.retain(|subject| !self.lifted.lock().contains_key(subject));
        objects.retain(|object| !self.deleted.lock().contains_key(object));
        let free = without_results(cluster, consistency, subjects, true).await;
        self.lifted.lock().extend(free.into_iter().map(|subject| (subject, Vec::new())));
        let free = without_results(cluster, consistency, objects, false).await;
        self.deleted.lock().extend(free.into_iter().map(|object| (object, Arc::default())));
    }

    /// The former relationships that would take away what `check` was answered with, each with the write that ended it. If
    /// several versions of a relationship would, only the latest is returned. The relationships in `granting`, through which
    /// the permission is granted, are left out in all their versions.
    pub(super) async fn find(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        answer: &CheckPermissionResponse,
        granting: &[LoggedRelationship],
    ) -> Result<Vec<LoggedRelationship>, Failure> {
        let mut found: Vec<LoggedRelationship> = Vec::new();
        if answer.permissionship() == Permissionship::NoPermission {
            return Ok(found);
        }
        let none = Candidate { deleted: Vec::new(), known: Arc::default() };
        let mut candidates = VecDeque::from(self.extend(cluster, check, answer, &none).await?);
        for _ in 0..MAX_CHECKS {
            let is_settled = |last: &LoggedRelationship| granting.iter().chain(&found).any(|it| has_same_key(it, last));
            candidates.retain(|candidate| !candidate.deleted.last().is_some_and(is_settled));
            let Some(candidate) = candidates.pop_front() else { break };
            let request = || {
                let mut request = ExplanationForm::Typed.request(check.clone());
                for relationship in candidate.deleted.iter().filter_map(|logged| logged.relationship.as_ref()) {
                    let value = BinaryMetadataValue::from_bytes(&relationship.encode_to_vec());
                    request.metadata_mut().append_bin(metadata::RELATIONSHIP, value);
                }
                request
            };
            let checked = cluster.read(async |node| node.permissions().check_permission(request()).await).await;
            match checked {
                Ok(other) if other.permissionship == answer.permissionship => {
                    candidates.extend(self.extend(cluster, check, &other, &candidate).await?);
                }
                Ok(other) if other.permissionship() == Permissionship::HasPermission => {}
                Ok(_) => {
                    let new: Vec<_> = candidate.deleted.into_iter().filter(|it| !found.contains(it)).collect();
                    found.extend(new);
                }
                Err(error) => self.pass_over(error)?,
            }
        }
        self.is_incomplete.fetch_or(!candidates.is_empty(), Ordering::Relaxed);
        found.extend(self.denying_values(cluster, check, answer).await?);
        Ok(found)
    }

    /// The suspensions that would deny `subject` everything, each with the change that ended it.
    pub(super) async fn lifted_suspensions(
        &self,
        cluster: &Connection,
        consistency: &Consistency,
        subject: &SubjectReference,
    ) -> Result<Vec<LiftedSuspension>, Failure> {
        let Some(object) = single_subject(subject) else { return Ok(Vec::new()) };
        let known = self.lifted.lock().get(&object).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let request = ListDeletedRelationshipsRequest {
            consistency: Some(consistency.clone()),
            filter: Some(object.to_filter()),
            suspensions: true,
            ..ListDeletedRelationshipsRequest::default()
        };
        let lifted =
            match cluster.read(async |node| node.history().list_deleted_relationships(request.clone()).await).await {
                Ok(listed) => {
                    self.is_incomplete.fetch_or(listed.truncated || !listed.suspensions, Ordering::Relaxed);
                    listed.lifted_suspensions
                }
                Err(error) => self.pass_over(error).map(|()| Vec::new())?,
            };
        self.lifted.lock().insert(object, lifted.clone());
        Ok(lifted)
    }

    /// The former values that would deny it: of the subject, and of the objects that the answer shows.
    async fn denying_values(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        answer: &CheckPermissionResponse,
    ) -> Result<Vec<LoggedRelationship>, Failure> {
        let mut objects = self.objects_of(answer);
        let subject = check.subject.as_ref().and_then(|subject| subject.object.clone());
        objects.extend(subject.map(|it| Object { object_type: it.object_type, id: it.object_id }));
        let mut found = Vec::new();
        for object in objects.iter().filter(|object| self.holders.contains(&object.object_type)) {
            if self.deleted_on(cluster, check, object).await?.iter().any(is_value) {
                let CheckPermissionRequest { resource, permission, subject, context, .. } = check.clone();
                let denying = CheckBulkPermissionsRequestItem { resource, permission, subject, context };
                found.extend(self.list(cluster, check, object, Some(denying)).await?);
            }
        }
        Ok(found)
    }

    /// The objects in the derivation of an answer whose relationships can exclude.
    fn objects_of(&self, answer: &CheckPermissionResponse) -> BTreeSet<Object> {
        let mut objects = BTreeSet::new();
        let explanation = answer.debug_trace.as_ref().and_then(typed_explanation).unwrap_or_default();
        self.is_incomplete.fetch_or(explanation.truncated, Ordering::Relaxed);
        if let Some(root) = &explanation.root {
            add_objects(root, false, &mut objects);
        }
        objects
    }

    /// The candidates that add to `tried` a deletion on an object that only its answer shows.
    async fn extend(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        answer: &CheckPermissionResponse,
        tried: &Candidate,
    ) -> Result<Vec<Candidate>, Failure> {
        let known = Arc::new(&*tried.known | &self.objects_of(answer));
        let mut candidates = Vec::new();
        for object in known.difference(&tried.known) {
            for logged in self.deleted_on(cluster, check, object).await?.iter().filter(|it| may_exclude(it, check)) {
                let deleted = tried.deleted.iter().chain([logged]).cloned().collect();
                candidates.push(Candidate { deleted, known: Arc::clone(&known) });
            }
        }
        Ok(candidates)
    }

    async fn deleted_on(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        object: &Object,
    ) -> Result<Arc<[LoggedRelationship]>, Failure> {
        let known = self.deleted.lock().get(object).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let deleted: Arc<[LoggedRelationship]> = self.list(cluster, check, object, None).await?.into();
        self.deleted.lock().insert(object.clone(), Arc::clone(&deleted));
        Ok(deleted)
    }

    async fn list(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        object: &Object,
        denying: Option<CheckBulkPermissionsRequestItem>,
    ) -> Result<Vec<LoggedRelationship>, Failure> {
        let (consistency, filter) = (check.consistency.clone(), Some(object.to_filter()));
        let request =
            ListDeletedRelationshipsRequest { consistency, filter, all_versions: true, denying, ..Default::default() };
        match cluster.read(async |node| node.history().list_deleted_relationships(request.clone()).await).await {
            Ok(listed) => {
                self.is_incomplete.fetch_or(listed.truncated, Ordering::Relaxed);
                Ok(listed.relationships)
            }
            Err(error) => self.pass_over(error).map(|()| Vec::new()),
        }
    }

    /// A review needs no deletions to be right. So it goes on where an earlier node lacks the call, the key may not make
    /// it, a floor refuses it, or the schema no longer accepts a relationship.
    fn pass_over(&self, error: CallError) -> Result<(), Failure> {
        let refusals = [Code::Unimplemented, Code::PermissionDenied, Code::InvalidArgument, Code::FailedPrecondition];
        if !refusals.contains(&error.code()) {
            return Err(error.into());
        }
        self.is_incomplete.store(true, Ordering::Relaxed);
        Ok(())
    }
}

/// The object, unless `subject` is a userset or a wildcard.
fn single_subject(subject: &SubjectReference) -> Option<Object> {
    let single =
        subject.object.clone().filter(|it| subject.optional_relation.is_empty() && it.object_id != ObjectId::WILDCARD);
    single.map(|it| Object { object_type: it.object_type, id: it.object_id })
}

/// Those of `objects` that certainly have no deleted relationships, or with `suspensions`, no lifted suspensions. If a call
/// fails, its objects are asked about one by one later, which reports the error.
async fn without_results(
    cluster: &Connection,
    consistency: &Consistency,
    objects: BTreeSet<Object>,
    suspensions: bool,
) -> Vec<Object> {
    let mut by_type: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for Object { object_type, id } in objects {
        by_type.entry(object_type).or_default().push(id);
    }
    let mut free = Vec::new();
    for (object_type, ids) in by_type {
        for ids in ids.chunks(MAX_NAMED) {
            let request = ListDeletedRelationshipsRequest {
                consistency: Some(consistency.clone()),
                filter: Some(RelationshipFilter { resource_type: object_type.clone(), ..Default::default() }),
                suspensions,
                screened_ids: ids.to_vec(),
                ..Default::default()
            };
            let listed =
                cluster.read(async |node| node.history().list_deleted_relationships(request.clone()).await).await;
            let ids = listed.into_iter().flat_map(|listed| listed.ids_without_results);
            free.extend(ids.map(|id| Object { object_type: object_type.clone(), id }));
        }
    }
    free
}

/// Adds the objects whose relationships can exclude: those with a permission, and all behind an exclusion. The decoder of
/// messages bounds the depth.
fn add_objects(proof: &Proof, is_excluded: bool, objects: &mut BTreeSet<Object>) {
    if let Some(resource) = proof.resource.as_ref().filter(|_| is_excluded || !proof.is_relation) {
        objects.insert(Object { object_type: resource.object_type.clone(), id: resource.object_id.clone() });
    }
    for step in &proof.steps {
        if let Some(further) = &step.proof {
            add_objects(further, is_excluded || step.exclusions > 0, objects);
        }
    }
}

/// Whether a relationship can concern the subject of a check: it names neither somebody else, nor a value.
fn may_exclude(logged: &LoggedRelationship, check: &CheckPermissionRequest) -> bool {
    let Some(subject) = logged.relationship.as_ref().and_then(|it| it.subject.as_ref()) else { return false };
    let asked = check.subject.as_ref().and_then(|it| it.object.as_ref());
    subject.object.as_ref().zip(asked).is_some_and(|(named, asked)| {
        let is_another = subject.optional_relation.is_empty()
            && named.object_type == asked.object_type
            && named.object_id != asked.object_id
            && named.object_id != ObjectId::WILDCARD;
        !is_another && !is_value(logged)
    })
}

fn is_value(logged: &LoggedRelationship) -> bool {
    let subject = logged.relationship.as_ref().and_then(|it| it.subject.as_ref()?.object.as_ref());
    subject.is_some_and(|subject| ValueType::of_name(&subject.object_type).is_some())
}

fn has_same_key(one: &LoggedRelationship, other: &LoggedRelationship) -> bool {
    let both = one.relationship.as_ref().zip(other.relationship.as_ref());
    both.is_some_and(|(one, other)| {
        one.resource == other.resource && one.relation == other.relation && one.subject == other.subject
    })
}
