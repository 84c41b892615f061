//! Forwards AuthZEN searches from an edge to a node. A node's page tokens get a prefix, so that later pages of the same
//! search go to a node too.

use futures::FutureExt as _;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{ResourceQuery, SubjectQuery};
use quorate_gate::{FoundObjects, Freshness, Page, PagedLookup, SearchPage};
use quorate_wire::authzed::v1::{LookupResourcesRequest, LookupSubjectsRequest};
use tonic::transport::Channel;
use tonic::{Request, Response};

use super::handlers::{Front, Lookup, NodeResponse, Paging, node};
use crate::call_record::note_forwarded;
use crate::forwarding::forwarded_consistency;

/// Precedes the token of a node. Those of an edge begin with a digit.
const NODE_TOKEN_PREFIX: &str = "n.";

type NodePage = NodeResponse<FoundObjects>;

/// Whether the page continues a search that a node began.
pub(super) fn is_of_node(page: &Page) -> bool {
    page.token.as_ref().is_some_and(|token| token.starts_with(NODE_TOKEN_PREFIX))
}

/// The lookup for one page of a search. `send` is [`resource_page`] or [`subject_page`].
pub(super) fn search<'a, Q>(
    query: Q,
    context: CaveatContext,
    page: &'a Page,
    freshness: &'a Freshness,
    send: fn(Channel, Request<PagedLookup<Q>>) -> NodePage,
) -> Lookup<'a, PagedLookup<Q>, FoundObjects> {
    let token = page.token.as_deref().and_then(|token| token.strip_prefix(NODE_TOKEN_PREFIX)).map(str::to_owned);
    let consistency = forwarded_consistency(freshness.consistency());
    let message = PagedLookup { query, context, page: Page { limit: page.limit, token }, consistency };
    Lookup { front: Front::Gateway(freshness), paging: Paging::Search(page), message, send }
}

/// A node's page as the client gets it.
pub(super) fn relay_page(mut found: FoundObjects) -> FoundObjects {
    note_forwarded(std::iter::empty(), &found.zookie);
    found.next = found.next.map(|token| format!("{NODE_TOKEN_PREFIX}{token}"));
    found
}

/// Asks a node for a page of resources.
pub(super) fn resource_page(channel: Channel, request: Request<PagedLookup<ResourceQuery>>) -> NodePage {
    let (metadata, extensions, lookup) = request.into_parts();
    let call = move |message: LookupResourcesRequest, page: SearchPage| {
        let request = page.add_to(Request::from_parts(metadata, extensions, message));
        let mut client = node(channel);
        async move { client.lookup_resources(request).await }
    };
    async move { lookup.resources(call).await.map(Response::new) }.boxed()
}

/// Asks a node for a page of subjects.
pub(super) fn subject_page(channel: Channel, request: Request<PagedLookup<SubjectQuery>>) -> NodePage {
    let (metadata, extensions, lookup) = request.into_parts();
    let call = move |message: LookupSubjectsRequest, page: SearchPage| {
        let request = page.add_to(Request::from_parts(metadata.clone(), extensions.clone(), message));
        let mut client = node(channel.clone());
        async move { client.lookup_subjects(request).await }
    };
    async move { lookup.subjects(call).await.map(Response::new) }.boxed()
}
