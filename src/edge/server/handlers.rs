//! The request handlers of an edge: one function for each kind of query, whichever protocol (*front*) it came by. Each
//! checks the API key, answers from memory if the edge can, and otherwise forwards the query to a node.

mod forwarded_bulk;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_convert::{
    ExplanationForm, ExplanationRecipient, RequiredFreshness, from_decision, from_missing, to_decision, to_rpc_status,
};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{CheckItem, FoundResource, FoundSubject, ResourceQuery, SubjectQuery};
use quorate_core::model::{Decision, Error, KeyBinding, limits};
use quorate_gate::{Freshness as GatewayFreshness, Page, bulk_decision, check_request};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as PairResponse;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsPair, CheckBulkPermissionsResponse, CheckBulkPermissionsResponseItem, CheckPermissionRequest,
    CheckPermissionResponse, ZedToken,
};
use tokio::sync::OwnedSemaphorePermit;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use self::forwarded_bulk::ForwardedBulk;
use super::forwarded_search::is_of_node;
use super::keys;
use crate::answer::{Answer, NoAnswer};
use crate::call_record::note_forwarded;
use crate::cluster_client::Pace;
use crate::forwarding::{ForwardError, forwarded_consistency};
use crate::freshness::Freshness;
use crate::queries::{ListResult, MAX_LIST_ITEMS};
use crate::shared::Shared;

/// The protocol that a query came by, with what its request requires of the answer.
#[derive(Clone, Copy)]
pub(super) enum Front<'a> {
    /// `authzed.api.v1`. `trace` is the form of the trace, if the client asks for one.
    Grpc { required: &'a RequiredFreshness, trace: Option<ExplanationForm> },
    /// AuthZEN, `ext_authz` or forward-auth.
    Gateway(&'a GatewayFreshness),
}

impl Front<'_> {
    /// What the edge's own state must meet.
    fn freshness(self) -> Freshness {
        match self {
            // Only a node can trace an answer.
            Self::Grpc { trace: Some(_), .. } => Freshness::NodeOnly,
            Self::Grpc { required, trace: None } => Freshness::from(required.consistency.clone()),
            Self::Gateway(freshness) => Freshness::from(freshness.consistency()),
        }
    }

    /// What a node must meet if it answers for the edge.
    fn required(self) -> Result<RequiredFreshness, Error> {
        match self {
            Self::Grpc { required, .. } => Ok(required.clone()),
            Self::Gateway(freshness) => freshness.forwarded(),
        }
    }

    fn trace(self) -> Option<ExplanationForm> {
        match self {
            Self::Grpc { trace, .. } => trace,
            Self::Gateway(_) => None,
        }
    }

    /// Refuses a context that a node would refuse: the result must not depend on who answers.
    fn limit_context(self, context: &CaveatContext) -> Result<(), Error> {
        match self {
            // Decoding the message has checked the limit.
            Self::Grpc { .. } => Ok(()),
            Self::Gateway(_) => quorate_gate::limit_context(context),
        }
    }
}

/// A client that accepts responses of any size that a node sends.
pub(super) fn node(channel: Channel) -> PermissionsServiceClient<Channel> {
    PermissionsServiceClient::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES)
}

fn token_text(token: Option<&ZedToken>) -> &str {
    token.map_or("", |token| &token.token)
}

pub(super) async fn check(
    shared: &Arc<Shared>,
    item: &CheckItem,
    front: Front<'_>,
) -> Result<CheckPermissionResponse, ForwardError> {
    let binding = keys::require(keys::CHECK, [&item.resource.object_type])?;
    front.limit_context(&item.context)?;
    let why = match shared.ask(item, &front.freshness()).await {
        Ok(Answer { decision, zookie }) => {
            shared.metrics.answered.inc();
            return Ok(CheckPermissionResponse {
                checked_at: Some(ZedToken { token: zookie.encode() }),
                permissionship: from_decision(&decision).into(),
                partial_caveat_info: from_missing(&decision),
                debug_trace: None,
                optional_expires_at: None,
            });
        }
        Err(why) => why,
    };
    // Boxed, so that the future of each check is small: few are forwarded.
    Box::pin(forward_check(shared, why, item, front, &binding)).await
}

async fn forward_check(
    shared: &Shared,
    why: NoAnswer,
    item: &CheckItem,
    front: Front<'_>,
    binding: &KeyBinding,
) -> Result<CheckPermissionResponse, ForwardError> {
    let required = front.required()?;
    let mut request = check_request(item, forwarded_consistency(required.consistency.clone()));
    request.with_tracing = front.trace().is_some();
    let recipient = ExplanationRecipient { binding, form: front.trace().unwrap_or(ExplanationForm::Trace) };
    let upstream_form = recipient.upstream_form();
    let call = shared.forward(why, required, Pace::Edge, request, move |channel, request| {
        let request = upstream_form.request::<CheckPermissionRequest>(request);
        async move { node(channel).check_permission(request).await }.boxed()
    });
    let mut response = call.await?;
    let decision = to_decision(response.permissionship(), response.partial_caveat_info.as_ref());
    note_forwarded([(item, decision.as_ref())], token_text(response.checked_at.as_ref()));
    response.debug_trace = response.debug_trace.map(|debug| recipient.relay(debug));
    Ok(response)
}

/// The response has one pair for each item, in order. The pairs do not repeat the items, whose contexts the front has limited.
pub(super) async fn check_bulk(
    shared: &Arc<Shared>,
    items: Vec<CheckItem>,
    front: Front<'_>,
) -> Result<CheckBulkPermissionsResponse, ForwardError> {
    let binding = keys::require(keys::CHECKS, items.iter().map(|item| &item.resource.object_type))?;
    let items = Arc::new(items);
    let why = match shared.ask_all(Arc::clone(&items), &front.freshness()).await {
        Ok((decisions, zookie)) => {
            shared.metrics.answered.inc_by(decisions.len() as u64);
            let pairs = decisions.into_iter().map(pair).collect();
            return Ok(CheckBulkPermissionsResponse { checked_at: Some(ZedToken { token: zookie.encode() }), pairs });
        }
        Err(why) => why,
    };
    Box::pin(forward_bulk(shared, why, &items, front, &binding)).await
}

fn pair(result: Result<Decision, Error>) -> CheckBulkPermissionsPair {
    let response = match result {
        Ok(decision) => PairResponse::Item(CheckBulkPermissionsResponseItem {
            permissionship: from_decision(&decision).into(),
            partial_caveat_info: from_missing(&decision),
            debug_trace: None,
        }),
        Err(error) => PairResponse::Error(to_rpc_status(error)),
    };
    CheckBulkPermissionsPair { request: None, response: Some(response) }
}

async fn forward_bulk(
    shared: &Shared,
    why: NoAnswer,
    items: &Arc<Vec<CheckItem>>,
    front: Front<'_>,
    binding: &KeyBinding,
) -> Result<CheckBulkPermissionsResponse, ForwardError> {
    let required = front.required()?;
    let request = ForwardedBulk {
        items: Arc::clone(items),
        consistency: forwarded_consistency(required.consistency.clone()),
        with_tracing: front.trace().is_some(),
        shares_contexts: matches!(front, Front::Gateway(_)),
    };
    let recipient = ExplanationRecipient { binding, form: front.trace().unwrap_or(ExplanationForm::Trace) };
    let upstream_form = recipient.upstream_form();
    let call = shared.forward(why, required, Pace::Edge, request, move |channel, request| {
        forwarded_bulk::send(channel, upstream_form.request::<ForwardedBulk>(request)).boxed()
    });
    let mut response = call.await?;
    let decisions: Vec<Option<Decision>> = response.pairs.iter().map(|pair| bulk_decision(pair).ok()).collect();
    note_forwarded(items.iter().zip(decisions.iter().map(Option::as_ref)), token_text(response.checked_at.as_ref()));
    for pair in &mut response.pairs {
        if let Some(PairResponse::Item(item)) = &mut pair.response {
            item.debug_trace = item.debug_trace.take().map(|debug| recipient.relay(debug));
        }
    }
    Ok(response)
}

/// The part of a lookup's results that a request asks for.
#[derive(Clone, Copy)]
pub(super) enum Paging<'a> {
    All,
    /// A page by limit and cursor. All such pages must come from one state, which only a node keeps.
    Cursor,
    /// A page of an AuthZEN search. A search of several pages is left to a node, which keeps the state and the walk. If no node
    /// answers, the edge pages it. A search stays where its first page came from: a node may find the results in another order.
    Search(&'a Page),
}

pub(super) type NodeResponse<A> = BoxFuture<'static, Result<Response<A>, Status>>;

/// How a front asks for a lookup. Fronts differ in what they need of a node: a stream to relay, or one page.
pub(super) struct Lookup<'a, M, A> {
    pub(super) front: Front<'a>,
    pub(super) paging: Paging<'a>,
    /// What `send` sends to a node, if the lookup is forwarded.
    pub(super) message: M,
    pub(super) send: fn(Channel, Request<M>) -> NodeResponse<A>,
}

pub(super) enum LookupResult<T, A> {
    /// All results, whichever page was asked for.
    Local(ListResult<T>),
    /// A node's answer, and the permit if its stream has a large flow-control window.
    Forwarded(A, Option<OwnedSemaphorePermit>),
}

pub(super) async fn lookup_resources<M: Clone, A>(
    shared: &Arc<Shared>,
    query: ResourceQuery,
    context: CaveatContext,
    lookup: Lookup<'_, M, A>,
) -> Result<LookupResult<FoundResource, A>, ForwardError> {
    keys::require(keys::RESOURCES, [&query.resource_type])?;
    lookup.front.limit_context(&context)?;
    let freshness = lookup.freshness();
    lookup.answer(shared, |most| shared.resources(query.clone(), context.clone(), most, &freshness)).await
}

pub(super) async fn lookup_subjects<M: Clone, A>(
    shared: &Arc<Shared>,
    query: SubjectQuery,
    context: CaveatContext,
    returns_exceptions: bool,
    lookup: Lookup<'_, M, A>,
) -> Result<LookupResult<FoundSubject, A>, ForwardError> {
    keys::require(keys::SUBJECTS, [&query.resource.object_type])?;
    lookup.front.limit_context(&context)?;
    let freshness = lookup.freshness();
    let find = |most| shared.subjects(query.clone(), context.clone(), (returns_exceptions, most), &freshness);
    lookup.answer(shared, find).await
}

impl<M: Clone, A> Lookup<'_, M, A> {
    fn freshness(&self) -> Freshness {
        match self.paging {
            Paging::Cursor => Freshness::NodeOnly,
            Paging::Search(page) if is_of_node(page) => Freshness::NodeOnly,
            Paging::All | Paging::Search(_) => self.front.freshness(),
        }
    }

    /// Returns what the edge finds, or else forwards the lookup. `find` gives up beyond the number of results that it is given.
    async fn answer<T, F>(self, shared: &Shared, find: impl Fn(usize) -> F) -> Result<LookupResult<T, A>, ForwardError>
    where
        F: Future<Output = Result<ListResult<T>, NoAnswer>>,
    {
        let (most, began_here) = match self.paging {
            Paging::All | Paging::Cursor => (MAX_LIST_ITEMS, false),
            Paging::Search(page) if page.token.is_none() && shared.settings.forwards => (page.max_results(), false),
            Paging::Search(page) => (MAX_LIST_ITEMS, page.token.is_some() && !is_of_node(page)),
        };
        let local = |found: ListResult<T>| {
            shared.metrics.answered.inc();
            LookupResult::Local(found)
        };
        let why = match find(most).await {
            Ok(found) => return Ok(local(found)),
            Err(why) => why,
        };
        let required = self.front.required()?;
        if began_here {
            return Err(shared.refuse(why).into());
        }
        let (pace, permit) = match self.front {
            Front::Grpc { .. } => shared.cluster.relay_pace(),
            Front::Gateway(_) => (Pace::Edge, None),
        };
        let has_several_pages = most < MAX_LIST_ITEMS && matches!(why, NoAnswer::Large);
        let status = match shared.forward(why, required, pace, self.message, self.send).await {
            Err(ForwardError::There(status)) if has_several_pages => status,
            answer => return Ok(LookupResult::Forwarded(answer?, permit)),
        };
        find(MAX_LIST_ITEMS).await.map(local).map_err(|_| ForwardError::There(status))
    }
}
