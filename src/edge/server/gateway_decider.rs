//! Answers questions of gateways and of AuthZEN, in the same way as all others.

use std::sync::Arc;

use futures::FutureExt as _;
use http::HeaderMap;
use quorate_convert::{from_consistency, from_context, from_object, from_subject, to_decision, to_request_context};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, ResourceQuestion, SubjectQuestion};
use quorate_core::model::{Decision, EnforcementMode, Language, ObjectRef, RelationName, TypeName};
use quorate_core::schema::Member;
use quorate_gate::{
    Answer, Answers, Cause, Decide, DecisionError, FoundObjects, Freshness as Wanted, OriginalRequest, Page,
    PagedLookup, QuestionContext, Verdict,
};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as PairResponse;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsPair, CheckBulkPermissionsRequest, CheckBulkPermissionsRequestItem, CheckPermissionRequest,
    Consistency, PartialCaveatInfo,
};
use tonic::Code;

use super::forwarded_search::{is_of_node, resource_page, subject_page};
use super::keys;
use super::pagination::part;
use crate::answer::NoAnswer;
use crate::call_record::{note_forwarded, note_gateway_question};
use crate::error_info::ErrorInfo;
use crate::forwarding::{ForwardError, forwarded_consistency};
use crate::freshness::Freshness;
use crate::shared::Shared;
use crate::state::State;

/// The decision of the system being replaced: `allow` or `deny`. A gateway must set or remove this header.
const EXISTING: &str = "x-existing-decision";
/// One in this many differences from that decision is logged.
const LOGGED_ONE_IN: u64 = 10;

/// The edge as the decider for gateways and AuthZEN.
#[derive(Clone)]
pub(super) struct GatewayDecider(pub(super) Arc<Shared>);

fn freshness(wanted: &Wanted) -> Freshness {
    match wanted {
        Wanted::Fast => Freshness::Fast,
        Wanted::AtLeast(token) => Freshness::AtLeast(token.clone()),
        Wanted::Full(_) => Freshness::NodeOnly,
    }
}

/// The same for a page of a search.
fn page_freshness(page: &Page, wanted: &Wanted) -> Freshness {
    if is_of_node(page) { Freshness::NodeOnly } else { freshness(wanted) }
}

/// The same as the consistency of a request to a node.
fn consistency(wanted: &Wanted) -> Option<Consistency> {
    forwarded_consistency(Some(from_consistency(wanted.consistency())))
}

/// Refuses a context that a node would refuse: the same question must not depend on who answers it.
fn bounded(context: &CaveatContext) -> Result<(), DecisionError> {
    if context.is_empty() {
        return Ok(());
    }
    to_request_context(Some(&from_context(context))).map(drop).map_err(DecisionError::from)
}

/// Converts the decision of a node. Only a permission becomes an allow.
fn decision(decided: Permissionship, missing: Option<PartialCaveatInfo>) -> Result<Decision, DecisionError> {
    let unknown = || DecisionError::unavailable("a node answered without a decision");
    to_decision(decided, missing.as_ref()).ok_or_else(unknown)
}

impl GatewayDecider {
    /// Asks a node if the edge has no answer.
    async fn check_on_node(&self, why: NoAnswer, item: &CheckItem, wanted: &Wanted) -> Result<Answer, DecisionError> {
        let request = CheckPermissionRequest {
            consistency: consistency(wanted),
            resource: Some(from_object(&item.resource)),
            permission: item.permission.to_string(),
            subject: Some(from_subject(&item.subject)),
            context: (!item.context.is_empty()).then(|| from_context(&item.context)),
            with_tracing: false,
        };
        let ask = self.0.forward(why, wanted.forwarded()?, request, |channel, request| {
            async move { PermissionsServiceClient::new(channel).check_permission(request).await }.boxed()
        });
        let answer = ask.await.map_err(unanswered)?;
        let decision = decision(answer.permissionship(), answer.partial_caveat_info)?;
        let zookie = answer.checked_at.map(|token| token.token).unwrap_or_default();
        note_forwarded([(item, Some(&decision))], &zookie);
        Ok(Answer { decision, zookie })
    }

    /// The same for several questions.
    async fn check_all_on_node(
        &self,
        why: NoAnswer,
        items: &[CheckItem],
        wanted: &Wanted,
    ) -> Result<Answers, DecisionError> {
        let item = |item: &CheckItem| CheckBulkPermissionsRequestItem {
            resource: Some(from_object(&item.resource)),
            permission: item.permission.to_string(),
            subject: Some(from_subject(&item.subject)),
            context: (!item.context.is_empty()).then(|| from_context(&item.context)),
        };
        let request = CheckBulkPermissionsRequest {
            consistency: consistency(wanted),
            items: items.iter().map(item).collect(),
            with_tracing: false,
        };
        let ask = self.0.forward(why, wanted.forwarded()?, request, |channel, request| {
            async move { PermissionsServiceClient::new(channel).check_bulk_permissions(request).await }.boxed()
        });
        let answer = ask.await.map_err(unanswered)?;
        let decided = |pair: CheckBulkPermissionsPair| match pair.response {
            Some(PairResponse::Item(item)) => decision(item.permissionship(), item.partial_caveat_info),
            Some(PairResponse::Error(error)) => {
                let cause = cause(Code::from(error.code), &ErrorInfo::from_item(&error).reason);
                Err(DecisionError::new(cause, error.message))
            }
            None => Err(DecisionError::unavailable("a node answered without a decision")),
        };
        let decisions: Vec<_> = answer.pairs.into_iter().map(decided).collect();
        if decisions.len() != items.len() {
            return Err(DecisionError::unavailable("a node answered other questions than those in the request"));
        }
        let zookie = answer.checked_at.map(|token| token.token).unwrap_or_default();
        note_forwarded(items.iter().zip(decisions.iter().map(|decision| decision.as_ref().ok())), &zookie);
        Ok(Answers { decisions, zookie })
    }
}

/// The decision of the system that is being replaced, if the gateway sent it.
fn existing(headers: &HeaderMap) -> Option<bool> {
    match headers.get(EXISTING)?.as_bytes() {
        b"allow" => Some(true),
        b"deny" => Some(false),
        _ => None,
    }
}

impl GatewayDecider {
    /// Compares the answer with the decision of the system that is being replaced, and logs some of the differences.
    fn compare(&self, item: &CheckItem, answer: &Answer, headers: &HeaderMap) {
        let (Some(theirs), metrics) = (existing(headers), &self.0.metrics) else { return };
        metrics.existing_compared.inc();
        if theirs == (answer.decision == Decision::Allowed) {
            return;
        }
        let CheckItem { resource, permission, subject, .. } = item;
        let zookie = &answer.zookie;
        if metrics.existing_differences.inc().is_multiple_of(LOGGED_ONE_IN) {
            let existing = if theirs { "allow" } else { "deny" };
            tracing::info!(%resource, %permission, %subject, existing, %zookie, "the existing system decides differently");
        }
    }
}

impl Decide for GatewayDecider {
    fn mode(&self, resource_type: &TypeName, subject: Option<&ObjectRef>) -> EnforcementMode {
        // Even without a lease: where another system decides, failures of this edge must not matter.
        let mode = self.0.state.load().as_ref().map_or(EnforcementMode::Enforce, |state| match subject {
            Some(subject) => state.modes.of(resource_type, subject),
            None => state.modes.of_unknown(resource_type),
        });
        if self.0.is_shadow && mode == EnforcementMode::Enforce { EnforcementMode::Shadow } else { mode }
    }

    fn language(&self) -> Language {
        // While the edge loads, every question must get as far as the error that says so. SpiceDB's rules escape ids, and
        // so refuse none.
        self.0.state.load().as_deref().map_or(Language::Spicedb, State::language)
    }

    fn fits(&self, context: &CaveatContext) -> Result<(), DecisionError> {
        bounded(context)
    }

    fn record_verdict(&self, original: &OriginalRequest<'_>, verdict: &Verdict) {
        self.0.note_verdict(original, verdict);
    }

    async fn check(&self, question: CheckItem, asking: &QuestionContext<'_>) -> Result<Answer, DecisionError> {
        note_gateway_question(&question, asking.headers);
        keys::require(keys::CHECK, [&question.resource.object_type])?;
        bounded(&question.context)?;
        let answer = match self.0.ask(&question, &freshness(&asking.freshness)).await {
            Ok(answer) => {
                self.0.metrics.answered.inc();
                Answer { decision: answer.decision, zookie: answer.zookie.encode() }
            }
            // Boxed, so that the future of each check is small: few are forwarded.
            Err(why) => Box::pin(self.check_on_node(why, &question, &asking.freshness)).await?,
        };
        self.compare(&question, &answer, asking.headers);
        Ok(answer)
    }

    async fn check_all(
        &self,
        questions: Vec<CheckItem>,
        asking: &QuestionContext<'_>,
    ) -> Result<Answers, DecisionError> {
        keys::require(keys::CHECKS, questions.iter().map(|question| &question.resource.object_type))?;
        questions.iter().try_for_each(|question| bounded(&question.context))?;
        let (decisions, zookie) = match self.0.ask_all(questions.clone(), &freshness(&asking.freshness)).await {
            Ok(answered) => answered,
            Err(why) => return self.check_all_on_node(why, &questions, &asking.freshness).await,
        };
        self.0.metrics.answered.inc_by(decisions.len() as u64);
        let decisions = decisions.into_iter().map(|decision| decision.map_err(DecisionError::from)).collect();
        Ok(Answers { decisions, zookie: zookie.encode() })
    }

    async fn resources(
        &self,
        question: ResourceQuestion,
        context: CaveatContext,
        page: Page,
        asking: &QuestionContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        keys::require(keys::RESOURCES, [&question.resource_type])?;
        bounded(&context)?;
        let found =
            self.0.resources(question.clone(), context.clone(), &page_freshness(&page, &asking.freshness)).await;
        let mut found = match found.and_then(|found| self.0.pageable(found, &question.resource_type, &page)) {
            Ok(found) => found,
            Err(why) => {
                let lookup = PagedLookup { question, context, page, consistency: consistency(&asking.freshness) };
                return self
                    .0
                    .forward_search(why, asking.freshness.forwarded()?, lookup, resource_page)
                    .await
                    .map_err(unanswered);
            }
        };
        found.all.retain(|found| found.decision == Decision::Allowed);
        let zookie = found.zookie.encode();
        let (found, next) = part(found, &page, |found| &found.id)?;
        let ids = found.into_iter().map(|found| found.id).collect();
        Ok(FoundObjects { ids, everybody_but: None, next, zookie })
    }

    async fn subjects(
        &self,
        question: SubjectQuestion,
        context: CaveatContext,
        page: Page,
        asking: &QuestionContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        keys::require(keys::SUBJECTS, [&question.resource.object_type])?;
        bounded(&context)?;
        let found = self.0.subjects(question.clone(), context.clone(), &page_freshness(&page, &asking.freshness)).await;
        let mut found = match found.and_then(|found| self.0.pageable(found, &question.resource.object_type, &page)) {
            Ok(found) => found,
            Err(why) => {
                let lookup = PagedLookup { question, context, page, consistency: consistency(&asking.freshness) };
                return self
                    .0
                    .forward_search(why, asking.freshness.forwarded()?, lookup, subject_page)
                    .await
                    .map_err(unanswered);
            }
        };
        found.all.retain(|found| found.decision == Decision::Allowed);
        let zookie = found.zookie.encode();
        let (found, next) = part(found, &page, |found| &found.id)?;
        let mut answer = FoundObjects { next, zookie, ..FoundObjects::default() };
        for subject in found {
            if subject.id.is_wildcard() {
                answer.everybody_but = Some(subject.excluded.into_iter().map(|excluded| excluded.id).collect());
            } else {
                answer.ids.push(subject.id);
            }
        }
        Ok(answer)
    }

    async fn permissions(&self, of: &TypeName, _: &QuestionContext<'_>) -> Result<Vec<RelationName>, DecisionError> {
        keys::binding_for(keys::SCHEMA)?;
        let found = self.0.answer(|state| {
            let definition = state.schema().definitions.get(of);
            let members = || definition.into_iter().flat_map(|definition| &definition.members);
            let of_kind = |wanted: bool| {
                let is_wanted = move |member: &Member| matches!(member, Member::Permission(_)) == wanted;
                members().filter(move |(_, member)| is_wanted(member)).map(|(name, _)| name.clone()).collect::<Vec<_>>()
            };
            let mut permissions = of_kind(true);
            if permissions.is_empty() || state.language() == Language::Openfga {
                permissions.extend(of_kind(false));
            }
            Ok(permissions)
        });
        found.map(|(names, _)| names).map_err(|why| DecisionError::from(self.0.refuse(why)))
    }
}

fn unanswered(refused: ForwardError) -> DecisionError {
    match refused {
        ForwardError::Here(error) => error.into(),
        ForwardError::There(status) => {
            DecisionError::new(cause(status.code(), &ErrorInfo::from_status(&status).reason), status.message())
        }
    }
}

/// The cause to report for a node's refusal. If a node refuses this edge's own key or store, the client need not know.
fn cause(code: Code, reason: &str) -> Cause {
    match Cause::from_status(code, reason) {
        Cause::NoStore | Cause::Unauthenticated | Cause::Forbidden => Cause::Unavailable,
        cause @ (Cause::Unknown | Cause::Unfit | Cause::Malformed | Cause::Busy | Cause::Unavailable) => cause,
    }
}

#[cfg(test)]
mod tests {
    use quorate_convert::to_status;
    use quorate_core::model::{Error, ErrorCode, limits};

    use super::*;

    #[test]
    fn what_a_node_refuses_means_the_same_as_if_the_edge_did() {
        use ErrorCode as E;
        for code in [
            E::InvalidArgument,
            E::UnknownDefinition,
            E::UnknownRelation,
            E::CaveatEvaluation,
            E::CaveatParameterType,
            E::InvalidZookie,
            E::DepthExceeded,
            E::WrongState,
            E::Unavailable,
            E::RateLimited,
            E::Internal,
        ] {
            let refused = unanswered(ForwardError::There(to_status(Error::new(code, "why"))));
            assert_eq!(refused.cause, Cause::from_code(code), "{code:?}");
        }
        for code in [E::UnknownStore, E::Unauthenticated, E::ScopeMissing] {
            let refused = unanswered(ForwardError::There(to_status(Error::new(code, "why"))));
            assert_eq!(refused.cause, Cause::Unavailable, "{code:?}");
        }
    }

    #[test]
    fn a_context_has_the_bound_that_it_has_on_a_node() {
        let of = |bytes: usize| {
            let note = "x".repeat(bytes);
            CaveatContext::from_json_text(&format!(r#"{{"note": "{note}"}}"#)).expect("valid")
        };
        assert_eq!(bounded(&CaveatContext::new()), Ok(()));
        assert_eq!(bounded(&of(limits::REQUEST_CONTEXT_BYTES - 100)), Ok(()));
        assert_eq!(bounded(&of(limits::REQUEST_CONTEXT_BYTES)).map_err(|why| why.cause), Err(Cause::Malformed));
    }
}
