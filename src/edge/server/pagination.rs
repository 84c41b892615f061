//! Paginates a search that an edge cannot leave to a node. An edge keeps no earlier states, so it computes the whole list again
//! for each page. The page token shows whether the list is still the one that the first page came from.

use quorate_convert::Zookie;
use quorate_core::model::ObjectId;
use quorate_gate::{Cause, DecisionError, Page};

use crate::queries::ListResult;

/// Hexadecimal digits of a digest in a token.
const DIGITS: usize = 16;

/// Where a page begins, as its token says.
struct PageStart<'t> {
    /// The number of results on the pages before.
    skipped: usize,
    /// The digest of these results.
    digest: &'t str,
    /// The digest of the whole list.
    of_all: &'t str,
    /// The first state with the relationships and schemas that they come from.
    since: Zookie,
}

impl<'t> PageStart<'t> {
    fn read(token: &'t str) -> Option<Self> {
        let (skipped, rest) = token.split_once('.')?;
        let (digest, rest) = rest.split_once('.')?;
        let (since, of_all) = rest.split_once('.').unwrap_or((rest, ""));
        Some(Self { skipped: skipped.parse().ok()?, digest, of_all, since: Zookie::decode(since).ok()? })
    }
}

/// The results of a page, and the token of the next one. Refuses a further page if a write or a new schema has changed
/// the list since the page before.
///
/// What has expired since then is on no further page. If a result of an earlier page has expired, the count of results no
/// longer tells where the next page begins, so that page is refused, too.
pub(super) fn part<T>(
    ListResult { all, since, .. }: ListResult<T>,
    page: &Page,
    id: impl Fn(&T) -> &ObjectId,
) -> Result<(Vec<T>, Option<String>), DecisionError> {
    let digest = |results: &[T]| {
        let mut hash = blake3::Hasher::new();
        for result in results {
            // No id has a zero byte.
            hash.update(id(result).as_str().as_bytes()).update(&[0]);
        }
        hash.finalize().to_hex()[..DIGITS].to_owned()
    };
    let of_all = digest(&all);
    let skipped = match page.token.as_deref().map(PageStart::read) {
        None => 0,
        Some(None) => {
            const MESSAGE: &str = "this is not a page token; repeat the request without it";
            return Err(DecisionError::new(Cause::Malformed, MESSAGE));
        }
        Some(Some(start)) => {
            let before = all.get(..start.skipped);
            let is_changed = start.since != since && start.of_all != of_all;
            if is_changed || before.is_none_or(|before| digest(before) != start.digest) {
                const MESSAGE: &str =
                    "the relationships changed since the first page; repeat the request without a token";
                return Err(DecisionError::unavailable(MESSAGE));
            }
            start.skipped
        }
    };
    let page_items = page.max_results();
    let until = skipped.saturating_add(page_items);
    let next = all.get(..until).filter(|before| before.len() < all.len());
    let next = next.map(|before| format!("{until}.{}.{}.{of_all}", digest(before), since.encode()));
    Ok((all.into_iter().skip(skipped).take(page_items).collect(), next))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::HeaderMap;
    use quorate_core::caveat::CaveatContext;
    use quorate_core::engine::ResourceQuery;
    use quorate_core::model::{KeyBinding, RelationName, SubjectRef, TypeName};
    use quorate_gate::{Decide as _, FoundObjects, Freshness, QueryContext};
    use quorate_wire::quorate::v1::Progress;
    use quorate_wire::quorate::v1::follow_response::Message;

    use super::*;
    use crate::edge::Edge;
    use crate::server::gateway_decider::GatewayDecider;
    use crate::server::keys::with_binding;
    use crate::settings::Settings;
    use crate::testing::{Node, changes, progress, until};

    /// The documents that tom can view, one on each page.
    async fn documents(edge: &Edge, token: Option<String>) -> Result<FoundObjects, DecisionError> {
        let query = ResourceQuery {
            resource_type: TypeName::new("document").expect("valid"),
            permission: RelationName::new("view").expect("valid"),
            subject: SubjectRef::new("user", "tom", "").expect("valid"),
        };
        let headers = HeaderMap::new();
        let asking = QueryContext { freshness: Freshness::Fast, headers: &headers };
        let decider = GatewayDecider(Arc::clone(&edge.shared));
        let page = decider.resources(query, CaveatContext::new(), Page { limit: Some(1), token }, &asking);
        with_binding(KeyBinding::unlimited(), page).await
    }

    async fn reach(edge: &Edge, index: u64) {
        until(|| edge.zookie().is_some_and(|zookie| zookie.revision.index() == index)).await;
    }

    #[tokio::test]
    async fn pages_go_on_until_the_list_changes_or_a_result_expires() {
        let soon = crate::clock::wall_time().0 + 3_600_000;
        let node = Node::start().await;
        let questions = vec!["document#view".parse().expect("valid")];
        // The edge tries to forward the search, but this node serves no lookups.
        let settings = Settings { compare_one_in: 0, ..Settings::new("test", questions, node.endpoints.clone()) };
        let edge = Edge::connect(settings).expect("it begins");
        let mut stream = node.stream().await;
        let first = format!("document:a#viewer@user:tom until {soon}");
        stream.begin(5, &[first.as_str(), "document:b#viewer@user:tom", "document:c#viewer@user:tom"]).await;
        stream.grant().await;
        edge.ready().await;

        // Writes elsewhere in the cluster arrive as progress.
        let mut token = None;
        let mut pages = Vec::new();
        for index in 6.. {
            let page = documents(&edge, token).await.expect("nothing changed");
            pages.push(page.ids.iter().map(ToString::to_string).collect::<Vec<_>>());
            token = page.next;
            if token.is_none() {
                break;
            }
            stream.say([progress(index)]).await;
            reach(&edge, index).await;
        }
        assert_eq!(pages, [["a"], ["b"], ["c"]]);

        let token = documents(&edge, None).await.expect("an answer").next;
        stream.say([changes(19, &["+document:d#viewer@user:eve"])]).await;
        reach(&edge, 19).await;
        assert_eq!(documents(&edge, token.clone()).await.expect("the list is the same").ids.len(), 1);
        stream.say([changes(20, &["+document:d#viewer@user:tom"])]).await;
        reach(&edge, 20).await;
        let refused = documents(&edge, token).await.expect_err("something changed");
        assert!(refused.cause == Cause::Unavailable && refused.message.contains("without a token"), "{refused:?}");

        // Without the first result, the second page would begin too late.
        let token = documents(&edge, None).await.expect("an answer").next;
        assert_eq!(documents(&edge, token.clone()).await.expect("nothing changed").ids.len(), 1);
        stream.say([Message::Progress(Progress { index: 21, time_ms: soon, history_hash: 0 })]).await;
        reach(&edge, 21).await;
        assert_eq!(documents(&edge, token).await.expect_err("it expired").cause, Cause::Unavailable);

        let unknown = documents(&edge, Some("1.x".to_owned())).await.expect_err("it is no token");
        assert_eq!(unknown.cause, Cause::Malformed);
    }
}
