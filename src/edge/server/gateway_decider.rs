//! Implements the trait `Decide` for an edge, through which gateways (reverse proxies such as nginx) and AuthZEN
//! clients get their decisions. Converts their queries for `handlers`, and the results back.

use std::sync::Arc;

use http::HeaderMap;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, EnforcementMode, Language, ObjectRef, RelationName, TypeName};
use quorate_core::schema::Member;
use quorate_gate::{
    Answer, Answers, Cause, Decide, DecisionError, FoundObjects, GateDecision, OriginalRequest, Page, QueryContext,
};

use super::forwarded_search::{relay_page, resource_page, search, subject_page};
use super::handlers::{self, Front, LookupResult};
use super::keys;
use super::pagination::part;
use crate::answer::NoAnswer;
use crate::call_record::note_gateway_query;
use crate::forwarding::ForwardError;
use crate::shared::Shared;
use crate::state::State;

/// The decision of the system being replaced: `allow` or `deny`. A gateway must set or remove this header.
const EXISTING: &str = "x-existing-decision";
/// One in this many differences from that decision is logged.
const LOGGED_ONE_IN: u64 = 10;

/// The edge as the decider for gateways and AuthZEN.
#[derive(Clone)]
pub(super) struct GatewayDecider(pub(super) Arc<Shared>);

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
        if self.0.is_in_shadow_mode && mode == EnforcementMode::Enforce { EnforcementMode::Shadow } else { mode }
    }

    fn language(&self) -> Language {
        // While the edge loads, a gateway's query must get as far as the error that says so. SpiceDB's rules escape ids.
        self.0.state.load().as_deref().map_or(Language::Spicedb, State::language)
    }

    fn require_language(&self) -> Result<(), DecisionError> {
        if self.0.state.load().is_some() { Ok(()) } else { Err(self.0.refuse(NoAnswer::Unavailable).into()) }
    }

    fn record_decision(&self, original: &OriginalRequest<'_>, decision: &GateDecision) {
        self.0.note_gate_decision(original, decision);
    }

    async fn check(&self, query: CheckItem, asking: &QueryContext<'_>) -> Result<Answer, DecisionError> {
        note_gateway_query(&query, asking.headers);
        let response = handlers::check(&self.0, &query, Front::Gateway(&asking.freshness)).await;
        let answer = Answer::try_from(response.map_err(unanswered)?)?;
        self.compare(&query, &answer, asking.headers);
        Ok(answer)
    }

    async fn check_all(&self, queries: Vec<CheckItem>, asking: &QueryContext<'_>) -> Result<Answers, DecisionError> {
        let response = handlers::check_bulk(&self.0, queries, Front::Gateway(&asking.freshness)).await;
        let Answers { decisions, zookie } = Answers::from(response.map_err(unanswered)?);
        Ok(Answers { decisions: decisions.into_iter().map(|decision| decision.map_err(relayed)).collect(), zookie })
    }

    async fn resources(
        &self,
        query: ResourceQuery,
        context: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        let lookup = search(query.clone(), context.clone(), &page, &asking.freshness, resource_page);
        let mut found = match handlers::lookup_resources(&self.0, query, context, lookup).await.map_err(unanswered)? {
            LookupResult::Local(found) => found,
            LookupResult::Forwarded(found, _) => return Ok(relay_page(found)),
        };
        found.all.retain(|found| found.decision == Decision::Allowed);
        let zookie = found.zookie.encode();
        let (found, next) = part(found, &page, |found| &found.id)?;
        let ids = found.into_iter().map(|found| found.id).collect();
        Ok(FoundObjects { ids, everybody_but: None, next, zookie })
    }

    async fn subjects(
        &self,
        query: SubjectQuery,
        context: CaveatContext,
        page: Page,
        asking: &QueryContext<'_>,
    ) -> Result<FoundObjects, DecisionError> {
        let lookup = search(query.clone(), context.clone(), &page, &asking.freshness, subject_page);
        let found = handlers::lookup_subjects(&self.0, query, context, true, lookup).await;
        let mut found = match found.map_err(unanswered)? {
            LookupResult::Local(found) => found,
            LookupResult::Forwarded(found, _) => return Ok(relay_page(found)),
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

    async fn permissions(&self, of: &TypeName, _: &QueryContext<'_>) -> Result<Vec<RelationName>, DecisionError> {
        keys::binding_for(keys::SCHEMA)?;
        let found = self.0.answer(|state, _| {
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
        ForwardError::There(status) => relayed(DecisionError::from_status(&status)),
    }
}

/// A node's refusal as the client gets it. If a node refuses this edge's own key or store, the client need not know.
fn relayed(refusal: DecisionError) -> DecisionError {
    let cause = match refusal.cause {
        Cause::NoStore | Cause::Unauthenticated | Cause::Forbidden => Cause::Unavailable,
        cause @ (Cause::Unknown | Cause::Unfit | Cause::Malformed | Cause::Busy | Cause::Unavailable) => cause,
    };
    DecisionError::new(cause, refusal.message)
}

#[cfg(test)]
mod tests {
    use quorate_convert::to_status;
    use quorate_core::model::{Error, ErrorCode, limits};
    use quorate_gate::limit_context;

    use super::*;
    use crate::testing::{Node, check_item};
    use crate::{Edge, Settings};

    #[tokio::test]
    async fn an_edge_connected_in_shadow_shadows_its_gateways_and_still_denies_checks() {
        for (is_in_shadow_mode, mode) in [(false, EnforcementMode::Enforce), (true, EnforcementMode::Shadow)] {
            let node = Node::start().await;
            let settings = Settings::new("test", vec!["document#view".parse().expect("valid")], node.endpoints.clone());
            let edge = if is_in_shadow_mode { Edge::connect_in_shadow(settings) } else { Edge::connect(settings) };
            let edge = edge.expect("it begins");
            let gateway = GatewayDecider(Arc::clone(&edge.shared));
            let document = TypeName::new("document").expect("valid");
            assert_eq!(gateway.mode(&document, None), mode, "while the edge loads");
            assert_eq!(gateway.require_language().map_err(|why| why.cause), Err(Cause::Unavailable));

            let mut stream = node.stream().await;
            let (_, registration) = stream.begin(5, &["document:a#viewer@user:tom"]).await;
            assert_eq!(registration.shadow, is_in_shadow_mode, "the cluster learns the mode");
            stream.grant().await;
            edge.ready().await;
            assert_eq!(gateway.mode(&document, None), mode);
            let decide = |text: &str| edge.check(&check_item(text)).expect("an answer").decision;
            assert_eq!(decide("document:a#view@user:tom"), Decision::Allowed);
            assert_eq!(decide("document:a#view@user:eve"), Decision::Denied);
        }
    }

    #[test]
    fn forwarded_errors_get_the_same_cause_as_local_ones() {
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
    fn a_caveat_context_has_the_same_size_limit_as_on_a_node() {
        let of = |bytes: usize| {
            let note = ("note".to_owned(), "x".repeat(bytes).into());
            CaveatContext::from_map([note].into_iter().collect()).expect("valid")
        };
        let bounded = |context: &CaveatContext| limit_context(context).map_err(DecisionError::from);
        assert_eq!(bounded(&CaveatContext::new()), Ok(()));
        assert_eq!(bounded(&of(limits::REQUEST_CONTEXT_BYTES - 100)), Ok(()));
        assert_eq!(bounded(&of(limits::REQUEST_CONTEXT_BYTES)).map_err(|why| why.cause), Err(Cause::Malformed));
    }
}
