//! The deletions that a permission rests on: relationships that would deny it if they still existed.
//!
//! The cluster decides that itself. A check brings a deleted relationship along, and if the answer gets worse, that was an
//! exclusion, whether it was a ban, a membership in a banned group, or the start of an arrow.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use prost::Message as _;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_convert::{ProofForm, typed_explanation};
use quorate_core::caveat::ValueType;
use quorate_core::model::ObjectId;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::{CheckPermissionRequest, CheckPermissionResponse, RelationshipFilter};
use quorate_wire::quorate::v1::{ListDeletedRelationshipsRequest, LoggedRelationship, Proof};
use tonic::Code;
use tonic::metadata::BinaryMetadataValue;

/// The checks for one permission, beyond which the search gives up.
const MAX_CHECKS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Object {
    object_type: String,
    id: String,
}

/// Deleted relationships that are tried together: each but the last leads to the object of the next.
struct Candidate {
    deleted: Vec<LoggedRelationship>,
    /// The objects whose deletions are tried without it.
    known: Arc<BTreeSet<Object>>,
}

/// Finds the deleted exclusions for the permissions of one review.
#[derive(Default)]
pub(super) struct DeletedExclusions {
    deleted: Mutex<HashMap<Object, Arc<[LoggedRelationship]>>>,
    is_incomplete: AtomicBool,
}

impl DeletedExclusions {
    /// Whether a search may have missed a deletion that history has.
    pub(super) fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Relaxed)
    }

    /// The deleted relationships that would take away what `check` was answered with, each with its deletion.
    pub(super) async fn find(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        answer: &CheckPermissionResponse,
    ) -> Result<Vec<LoggedRelationship>, Failure> {
        let mut found: Vec<LoggedRelationship> = Vec::new();
        if answer.permissionship() == Permissionship::NoPermission {
            return Ok(found);
        }
        let none = Candidate { deleted: Vec::new(), known: Arc::default() };
        let mut candidates = VecDeque::from(self.extend(cluster, check, answer, &none).await?);
        for _ in 0..MAX_CHECKS {
            let Some(candidate) = candidates.pop_front() else { break };
            let request = || {
                let mut request = ProofForm::Typed.request(check.clone());
                for relationship in candidate.deleted.iter().filter_map(|logged| logged.relationship.as_ref()) {
                    let value = BinaryMetadataValue::from_bytes(&relationship.encode_to_vec());
                    request.metadata_mut().append_bin("quorate-relationship-bin", value);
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
        Ok(found)
    }

    /// The candidates that add to `tried` a deletion on an object that only its answer shows.
    async fn extend(
        &self,
        cluster: &Connection,
        check: &CheckPermissionRequest,
        answer: &CheckPermissionResponse,
        tried: &Candidate,
    ) -> Result<Vec<Candidate>, Failure> {
        let mut objects = BTreeSet::clone(&tried.known);
        let explanation = answer.debug_trace.as_ref().and_then(typed_explanation).unwrap_or_default();
        self.is_incomplete.fetch_or(explanation.truncated, Ordering::Relaxed);
        if let Some(root) = &explanation.root {
            add_objects(root, false, &mut objects);
        }
        let known = Arc::new(objects);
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
        let filter = RelationshipFilter {
            resource_type: object.object_type.clone(),
            optional_resource_id: object.id.clone(),
            ..RelationshipFilter::default()
        };
        let request = ListDeletedRelationshipsRequest { consistency: check.consistency.clone(), filter: Some(filter) };
        let listed = cluster.read(async |node| node.history().list_deleted_relationships(request.clone()).await).await;
        let deleted: Arc<[LoggedRelationship]> = match listed {
            Ok(listed) => {
                self.is_incomplete.fetch_or(listed.truncated, Ordering::Relaxed);
                listed.relationships.into()
            }
            Err(error) => self.pass_over(error).map(|()| Arc::default())?,
        };
        self.deleted.lock().insert(object.clone(), Arc::clone(&deleted));
        Ok(deleted)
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
        !is_another && ValueType::of_name(&named.object_type).is_none()
    })
}
