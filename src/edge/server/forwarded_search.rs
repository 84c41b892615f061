//! Searches of AuthZEN that a node answers in place of this edge. A search stays where its first page came from, since a
//! node may find the same results in another order.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_convert::RequiredFreshness;
use quorate_core::engine::{ResourceQuestion, SubjectQuestion};
use quorate_core::model::TypeName;
use quorate_gate::{FoundObjects, Page, PagedLookup};
use quorate_wire::authzed::v1::{LookupResourcesRequest, LookupSubjectsRequest};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::permissions::node;
use crate::answer::NoAnswer;
use crate::call_record::note_forwarded;
use crate::forwarding::ForwardError;
use crate::queries::ListResult;
use crate::shared::Shared;

/// Precedes the token of a node. Those of an edge begin with a digit.
const NODE_TOKEN_PREFIX: &str = "n.";

type NodePage = BoxFuture<'static, Result<Response<FoundObjects>, Status>>;

/// Whether the page continues a search that a node began.
pub(super) fn is_of_node(page: &Page) -> bool {
    page.token.as_ref().is_some_and(|token| token.starts_with(NODE_TOKEN_PREFIX))
}

/// Asks a node for a page of resources.
pub(super) fn resource_page(channel: Channel, request: Request<PagedLookup<ResourceQuestion>>) -> NodePage {
    let (metadata, extensions, lookup) = request.into_parts();
    let call = move |message: LookupResourcesRequest| {
        let request = Request::from_parts(metadata, extensions, message);
        let mut client = node(channel);
        async move { client.lookup_resources(request).await }
    };
    async move { lookup.resources(call).await.map(Response::new) }.boxed()
}

/// Asks a node for a page of subjects.
pub(super) fn subject_page(channel: Channel, request: Request<PagedLookup<SubjectQuestion>>) -> NodePage {
    let (metadata, extensions, lookup) = request.into_parts();
    let call = move |message: LookupSubjectsRequest| {
        let request = Request::from_parts(metadata.clone(), extensions.clone(), message);
        let mut client = node(channel.clone());
        async move { client.lookup_subjects(request).await }
    };
    async move { lookup.subjects(call).await.map(Response::new) }.boxed()
}

impl Shared {
    /// Leaves a search of several pages to a node if the type has a floor: the edge may meet the floor for the first page,
    /// and miss it for the next.
    pub(super) fn pageable<T>(
        &self,
        found: ListResult<T>,
        about: &TypeName,
        page: &Page,
    ) -> Result<ListResult<T>, NoAnswer> {
        if !self.settings.forwards || page.token.is_some() || found.all.len() <= page.max_results() {
            return Ok(found);
        }
        let state = self.state.load_full().ok_or(NoAnswer::Unavailable)?;
        match state.floors.strictest([about]) {
            Some((_, by)) => Err(NoAnswer::BelowFloor(by)),
            None => Ok(found),
        }
    }

    /// Asks a node for the page, if the reason `why` allows it and the search has not begun at this edge.
    pub(super) async fn forward_search<Q: Clone>(
        &self,
        why: NoAnswer,
        required: RequiredFreshness,
        mut lookup: PagedLookup<Q>,
        call: fn(Channel, Request<PagedLookup<Q>>) -> NodePage,
    ) -> Result<FoundObjects, ForwardError> {
        if let Some(token) = lookup.page.token.take() {
            let Some(token) = token.strip_prefix(NODE_TOKEN_PREFIX) else {
                return Err(ForwardError::Here(self.refuse(why)));
            };
            lookup.page.token = Some(token.to_owned());
        }
        let mut found = self.forward(why, required, lookup, call).await?;
        note_forwarded(std::iter::empty(), &found.zookie);
        found.next = found.next.map(|token| format!("{NODE_TOKEN_PREFIX}{token}"));
        Ok(found)
    }
}
