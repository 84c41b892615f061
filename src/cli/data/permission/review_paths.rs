//! Adds to each permission of `quorate permission review` the relationships that grant it, with their writes, and the deletions
//! that it depends on.
//!
//! The permissions of a batch share their calls: one bulk check, and one read of history for each type. What those calls leave
//! out, because an explanation is large or the key may not ask, is read for each permission alone.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use quorate_cli_common::failure::Failure;
use quorate_convert::{ExplanationForm, to_stored_tuple, typed_explanation};
use quorate_core::model::{ObjectId, Tuple, TupleKey, TypeName};
use quorate_validation::text_format::relationship_syntax::relationship_to_wire;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem, CheckPermissionRequest, CheckPermissionResponse,
    RelationshipFilter,
};
use quorate_wire::quorate::v1::{LoggedRelationship, ReadRelationshipLogRequest};

use super::deleted_exclusions::{DeletedExclusions, MAX_NAMED};
use super::explain;
use super::explanation_tree::{ExplanationTree, Reason, ReasonKind};
use super::review_grants::Review;
use super::review_report::Grant;
use crate::relationship::{only, read_log};

/// The permissions in one bulk check. Their explanations share a limit of size.
const BATCH: usize = 100;
/// Permissions whose further calls run at the same time.
const MAX_CONCURRENT_GRANTS: usize = 8;

pub(super) struct Paths<'a> {
    review: &'a Review,
    /// The relationships whose writes were looked up.
    logged: Mutex<HashMap<TupleKey, LoggedRelationship>>,
    exclusions: DeletedExclusions,
}

/// A permission with its explained check.
struct Checked {
    grant: Grant,
    check: CheckPermissionRequest,
    answer: CheckPermissionResponse,
    reasons: Vec<Reason>,
}

impl<'a> Paths<'a> {
    pub(super) fn new(review: &'a Review) -> Self {
        Self { review, logged: Mutex::default(), exclusions: DeletedExclusions::new(&review.definitions) }
    }

    /// Whether the deletion of an exclusion may be missing.
    pub(super) fn is_incomplete(&self) -> bool {
        self.exclusions.is_incomplete()
    }

    pub(super) async fn explain(&self, grants: Vec<Grant>) -> Result<Vec<Grant>, Failure> {
        let Review { cluster, consistency, .. } = self.review;
        let mut explained = Vec::with_capacity(grants.len());
        let mut grants = grants.into_iter();
        while grants.len() > 0 {
            let batch = self.check(grants.by_ref().take(BATCH).collect()).await?;
            self.prefetch_writes(&batch).await;
            let answers = batch.iter().map(|checked| (&checked.grant.subject, &checked.answer));
            self.exclusions.prefetch(cluster, consistency, answers).await;
            let completed = stream::iter(batch).map(|checked| self.complete(checked)).buffered(MAX_CONCURRENT_GRANTS);
            explained.extend(completed.try_collect::<Vec<_>>().await?);
        }
        Ok(explained)
    }

    fn check_of(&self, grant: &Grant) -> CheckPermissionRequest {
        let mut subject = grant.subject.clone();
        // What holds for everybody holds for somebody whom no relationship names.
        if let Some(object) = subject.object.as_mut().filter(|object| object.object_id == ObjectId::WILDCARD) {
            object.object_id = format!("anybody-{:016x}", rand::random::<u64>());
        }
        CheckPermissionRequest {
            consistency: Some(self.review.consistency.clone()),
            resource: Some(grant.resource.clone()),
            permission: grant.permission.clone(),
            subject: Some(subject),
            context: self.review.context.clone(),
            with_tracing: true,
        }
    }

    async fn check(&self, grants: Vec<Grant>) -> Result<Vec<Checked>, Failure> {
        let cluster = &self.review.cluster;
        let checks: Vec<CheckPermissionRequest> = grants.iter().map(|grant| self.check_of(grant)).collect();
        let mut answers = self.bulk_answers(&checks).await.into_iter();
        let mut batch = Vec::with_capacity(grants.len());
        for (grant, check) in grants.into_iter().zip(checks) {
            let answer = match answers.next().flatten() {
                Some(answer) => answer,
                None => {
                    let request = || ExplanationForm::Typed.request(check.clone());
                    cluster.read(async |node| node.permissions().check_permission(request()).await).await?
                }
            };
            let tree = answer.debug_trace.as_ref().and_then(explain::explanation_in);
            batch.push(Checked {
                grant,
                check,
                answer,
                reasons: tree.map(ExplanationTree::granting_reasons).unwrap_or_default(),
            });
        }
        Ok(batch)
    }

    /// The answers that have a whole explanation. A check that fails reports its error when it is sent alone.
    async fn bulk_answers(&self, checks: &[CheckPermissionRequest]) -> Vec<Option<CheckPermissionResponse>> {
        let item = |check: &CheckPermissionRequest| {
            let CheckPermissionRequest { resource, permission, subject, context, .. } = check.clone();
            CheckBulkPermissionsRequestItem { resource, permission, subject, context }
        };
        let consistency = Some(self.review.consistency.clone());
        let bulk =
            CheckBulkPermissionsRequest { consistency, items: checks.iter().map(item).collect(), with_tracing: true };
        let request = || ExplanationForm::Typed.request(bulk.clone());
        let answered =
            self.review.cluster.read(async |node| node.permissions().check_bulk_permissions(request()).await).await;
        let answer = |response: Option<Response>| {
            let Response::Item(item) = response? else { return None };
            let is_whole = !typed_explanation(item.debug_trace.as_ref()?)?.truncated;
            is_whole.then(|| CheckPermissionResponse {
                permissionship: item.permissionship,
                debug_trace: item.debug_trace,
                ..CheckPermissionResponse::default()
            })
        };
        answered.into_iter().flat_map(|answered| answered.pairs).map(|pair| answer(pair.response)).collect()
    }

    async fn prefetch_writes(&self, batch: &[Checked]) {
        let mut by_type: BTreeMap<&TypeName, BTreeSet<&TupleKey>> = BTreeMap::new();
        for reason in batch.iter().flat_map(|checked| &checked.reasons) {
            if let ReasonKind::Relationship(key) = &reason.kind
                && !self.logged.lock().contains_key(key)
            {
                by_type.entry(&key.resource.object_type).or_default().insert(key);
            }
        }
        for (resource_type, keys) in by_type {
            let named: Vec<_> =
                keys.into_iter().map(|key| relationship_to_wire(&Tuple::unqualified(key.clone()))).collect();
            for only in named.chunks(MAX_NAMED) {
                let request = ReadRelationshipLogRequest {
                    consistency: Some(self.review.consistency.clone()),
                    filter: Some(RelationshipFilter { resource_type: resource_type.to_string(), ..Default::default() }),
                    cursor: String::new(),
                    only: only.to_vec(),
                };
                let page = self
                    .review
                    .cluster
                    .read(async |node| node.history().read_relationship_log(request.clone()).await)
                    .await;
                let keyed = |logged: LoggedRelationship| {
                    Some((to_stored_tuple(logged.relationship.clone()?).ok()?.key, logged))
                };
                self.logged.lock().extend(page.into_iter().flat_map(|page| page.relationships).filter_map(keyed));
            }
        }
    }

    /// Adds the relationships that grant the permission, and the deleted ones that would deny it.
    async fn complete(&self, Checked { mut grant, check, answer, reasons }: Checked) -> Result<Grant, Failure> {
        let Review { cluster, consistency, .. } = self.review;
        for reason in reasons {
            match reason.kind {
                ReasonKind::Relationship(key) => {
                    let logged = self.logged(key).await?.filter(|logged| !grant.through.contains(logged));
                    grant.through.extend(logged);
                }
                ReasonKind::Remark => grant.notes.push(reason.text),
                ReasonKind::Excludes | ReasonKind::Irrelevant => {}
            }
        }
        grant.deleted_exclusions = self.exclusions.find(cluster, &check, &answer, &grant.through).await?;
        grant.lifted_suspensions = self.exclusions.lifted_suspensions(cluster, consistency, &grant.subject).await?;
        Ok(grant)
    }

    /// A relationship with its write; `None` if it was deleted meanwhile.
    async fn logged(&self, key: TupleKey) -> Result<Option<LoggedRelationship>, Failure> {
        let known = self.logged.lock().get(&key).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let found = read_log(&self.review.cluster, &self.review.consistency, only(&key)).await?.pop();
        self.logged.lock().extend(found.clone().map(|found| (key, found)));
        Ok(found)
    }
}
