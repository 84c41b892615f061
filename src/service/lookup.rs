//! Looks up the resources of a subject and the subjects of a resource, and expands permissions into trees.
//!
//! A lookup streams its results in batches, all from one view (read-only snapshot). Each batch runs on the evaluation
//! pool, and the next one begins when the client has room for it. So a slow client holds no thread, a disconnect ends
//! the lookup after the current batch, and never more than a few batches are in memory. Results that are very cheap are
//! found before the first batch, on the thread that serves the request: see [`batches`].

mod batches;
mod filter;
mod page;
mod rollout;
mod subject_pages;

use std::sync::Arc;

pub use filter::FilterAnswer;
use futures::future::BoxFuture;
use page::{Page, PageSize};
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{
    self, BatchContext, CancelToken, ExpandedTree, FoundResource, FoundSubject, LookupBudget, ResourceLookup,
    ResourceQuery, SubjectQuery, WalkOrder,
};
use quorate_core::model::{Decision, Error, ObjectId, ObjectRef, RelationName, RolloutBy, Tuple};
use quorate_state_machine::FeatureLevel;
use quorate_storage::store::TupleReader;
pub(crate) use rollout::Division;
pub use subject_pages::SubjectCursors;
use tokio::sync::watch;

use crate::backend::{Backend, QueryState, ReadPath};
use crate::cursor::{Cursor, Digest, LookupCursors, StreamPosition, WalkParameters};
use crate::request_digest::PagedRead;
use crate::schema_cache::ReadySchema;
use crate::stream_sender::StreamReceiver;
use crate::{Call, Consistency};

/// Batches that wait for the reader.
pub(crate) const BATCHES_AHEAD: usize = 2;

/// On which objects of a type does a subject have a permission?
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupResources {
    /// The required freshness. Ignored if there is a cursor.
    pub consistency: Consistency,
    pub query: ResourceQuery,
    pub context: CaveatContext,
    /// The most results to return; 0 for all.
    pub limit: usize,
    /// Continues after the result with this cursor, at the same state. All other fields must be unchanged.
    pub cursor: Option<String>,
    /// Relationships that count beside the stored ones, as in [`QueryState`].
    pub contextual: Vec<Tuple>,
}

/// A resource, and the cursor for what follows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceWithCursor {
    pub id: ObjectId,
    /// Never a denial.
    pub decision: Decision,
    /// Opaque.
    pub cursor: String,
}

/// The answer to a lookup of resources.
#[derive(Debug)]
pub struct ResourceStream {
    /// The state that all results are about.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
    /// Each resource once. It ends after the last batch, or after an error. Dropping it ends the lookup.
    pub batches: StreamReceiver<Vec<ResourceWithCursor>>,
    is_of_known_objects: watch::Receiver<Option<bool>>,
}

impl ResourceStream {
    /// Whether objects without any relationship may have the permission too, and cannot be named. Waits for the first batch.
    pub async fn is_of_known_objects(&mut self) -> bool {
        self.is_of_known_objects.wait_for(Option::is_some).await.is_ok_and(|known| *known == Some(true))
    }
}

/// Which subjects of a kind have a permission on an object?
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupSubjects {
    pub consistency: Consistency,
    pub query: SubjectQuery,
    pub context: CaveatContext,
    /// Whether the results include `*`, which stands for every subject of its type, if it has the permission.
    pub wildcards: bool,
    /// Relationships that count beside the stored ones, as in [`QueryState`].
    pub contextual: Vec<Tuple>,
}

/// The answer to a lookup of subjects.
#[derive(Debug)]
pub struct SubjectStream {
    /// The state that all results are about.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
    /// Each subject once. It ends after the last batch, or after an error. Dropping it ends the lookup.
    pub batches: StreamReceiver<Vec<FoundSubject>>,
    pub cursors: SubjectCursors,
    /// Whether it is a page of a search that every node can continue at a cursor.
    pub is_resumable_search: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpandAnswer {
    pub tree: ExpandedTree,
    /// The state that it is based on.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

impl LookupResources {
    fn digest(&self, call: Call) -> Digest {
        let ResourceQuery { resource_type, permission, subject } = &self.query;
        let names = [
            resource_type.as_str(),
            permission.as_str(),
            subject.object.object_type.as_str(),
            subject.object.object_id.as_str(),
            subject.relation.as_ref().map_or("", RelationName::as_str),
        ];
        let consistency = &self.consistency;
        let context = &self.context.to_string();
        let limit = self.limit;
        let digest = Digest::new(call.store, PagedRead::Resources { names, consistency, context, limit });
        digest.under(call.version).at(call.past.at).with(&self.contextual)
    }
}

/// Looks up resources and subjects, and expands permissions.
#[derive(Clone)]
pub struct LookupService {
    backend: Arc<Backend>,
}

impl LookupService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    pub fn lookup_resources(
        &self,
        call: Call,
        request: LookupResources,
    ) -> BoxFuture<'_, Result<ResourceStream, Error>> {
        self.search_resources(call, request, None)
    }

    /// The same, for a page of `search_page` results of an AuthZEN search, if that is given. The stream then ends one result after
    /// that page, and each page may have its own size.
    pub fn search_resources(
        &self,
        call: Call,
        request: LookupResources,
        search_page: Option<usize>,
    ) -> BoxFuture<'_, Result<ResourceStream, Error>> {
        Box::pin(async move {
            let size = PageSize::new(request.limit, search_page)?;
            let digest = request.digest(call);
            let types = AnswerTypes::Type(&request.query.resource_type);
            let (read_context, resume_position) = self
                .backend
                .resume_stream(call, &request.consistency, request.cursor.as_deref(), digest, types)
                .await?;
            let read_context = self.backend.with_later_suspensions(call, read_context).await?;
            let read_context = self.backend.with_contextual(call, read_context, &request.contextual).await?;
            let now = read_context.now;
            let zookie = read_context.zookie;
            let raised = read_context.raised.clone();
            let order = if self.has_resumable_lists()? { WalkOrder::DepthFirst } else { WalkOrder::BreadthFirst };
            let first_page = (WalkParameters { walked_at: now, order }, 0);
            let (walk, count) = resume_position.map(StreamPosition::candidates).transpose()?.unwrap_or(first_page);
            let LookupResources { query, context, cursor, .. } = request;
            let version = read_context.version_of_list(&query.subject.object);
            self.backend.refuse_silent(call, &read_context, version, &query.resource_type, &query.permission).await?;
            let check_context = read_context.check_context(context);
            let mut divided = None;
            if let Some(division) = read_context.division(RolloutBy::Resource) {
                let asked = (query.clone(), check_context.clone());
                divided = Some(self.divide_resources(call, &read_context, division, asked).await?);
            }
            let version = divided.as_ref().map_or(version, |divided| divided.walked);
            let begin = move |ready: &ReadySchema, bounds: LookupBudget| {
                ResourceLookup::new(&ready.plan, query.clone(), check_context.clone(), walk.walked_at, count, bounds)
                    .map(|lookup| lookup.in_order(&ready.plan, walk.order))
            };
            let cursors = LookupCursors::new(zookie, digest, walk);
            let mut page = Page::new(size, cursor.is_none(), &self.backend.pool.walks);
            let (known_objects_sender, is_of_known_objects) = watch::channel(None);
            let next = move |mut lookup: ResourceLookup,
                             ready: &ReadySchema,
                             tuples: &dyn TupleReader,
                             batch_context: &BatchContext| {
                let found = lookup.next_batch(&ready.plan, tuples, batch_context, page.left)?;
                known_objects_sender.send_replace(Some(lookup.is_of_known_objects()));
                let Some(mut found) = found else { return Ok(None) };
                if let Some(divided) = &divided {
                    found = divided.apply(tuples, batch_context, found)?;
                }
                let lookup = page.add(&found, lookup, |last: &FoundResource| {
                    Cursor::after(zookie, digest, StreamPosition::Candidates { walk, count: last.position })
                });
                let with_cursor = |FoundResource { id, decision, position }| ResourceWithCursor {
                    id,
                    decision,
                    cursor: cursors.after(position),
                };
                let batch: Vec<ResourceWithCursor> = found.into_iter().map(with_cursor).collect();
                Ok(Some((batch, lookup)))
            };
            let batches = self
                .stream_lookup(call, read_context, version, (cursor.as_deref(), size.results()), begin, next)
                .await?;
            Ok(ResourceStream { zookie, raised, batches, is_of_known_objects })
        })
    }

    /// Whether every node understands the newer cursors and page tokens.
    fn has_resumable_lists(&self) -> Result<bool, Error> {
        Ok(self.backend.views()?.level() >= FeatureLevel::RESUMABLE_LISTS)
    }

    /// Looks up all subjects.
    pub fn lookup_subjects(&self, call: Call, request: LookupSubjects) -> BoxFuture<'_, Result<SubjectStream, Error>> {
        self.page_of_subjects(call, request, 0, None)
    }

    /// Expands a permission on an object.
    pub fn expand<'a>(
        &'a self,
        call: Call,
        state: QueryState<'a>,
        resource: ObjectRef,
        permission: RelationName,
    ) -> BoxFuture<'a, Result<ExpandAnswer, Error>> {
        Box::pin(async move {
            let types = AnswerTypes::Type(&resource.object_type);
            let read_context = self.backend.context_for_permissions(call, state, types, ReadPath::Local).await?;
            let zookie = read_context.zookie;
            let raised = read_context.raised.clone();
            let expand = move |cancel_token: &CancelToken| {
                let ready = read_context.ready(read_context.version_of_list(&resource))?;
                read_context.silent.refuse(ready.schema(), &resource.object_type, &permission)?;
                let tuples = read_context.view.tuples();
                let suspended = &read_context.suspended;
                read_context.certain_tree(|now| {
                    Ok(engine::expand(&ready.plan, &*tuples, &resource, &permission, now, suspended, cancel_token)?)
                })
            };
            Ok(ExpandAnswer { tree: self.backend.pool.evaluate(call.deadline, expand).await?, zookie, raised })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use quorate_core::engine::CheckItem;
    use quorate_core::model::{ErrorCode, Revision, SubjectRef, TypeName, UpdateKind, limits};

    use super::*;
    use crate::overload::Work;
    use crate::testing::{SCHEMA, TestNode, call, key, update};
    use crate::{Explain, ReadTuples, Services, WriteTuples};

    async fn with_tuples(texts: impl IntoIterator<Item = String>) -> (Arc<TestNode>, Arc<Services>) {
        let (node, services) = TestNode::start();
        write(&services, texts).await;
        (node, services)
    }

    async fn write(services: &Services, texts: impl IntoIterator<Item = String>) {
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let updates: Vec<_> = texts.into_iter().map(|text| update(UpdateKind::Touch, &text)).collect();
        for updates in updates.chunks(limits::UPDATES_PER_WRITE) {
            let write = WriteTuples { updates: updates.to_vec(), ..WriteTuples::default() };
            services.tuples.write_tuples(call(), write).await.expect("valid");
        }
    }

    fn documents_of(user: &str, limit: usize, cursor: Option<String>) -> LookupResources {
        LookupResources {
            consistency: Consistency::FullyConsistent,
            query: ResourceQuery {
                resource_type: TypeName::new("document").expect("valid"),
                permission: RelationName::new("view").expect("valid"),
                subject: SubjectRef::new("user", user, "").expect("valid"),
            },
            context: CaveatContext::new(),
            limit,
            cursor,
            contextual: Vec::new(),
        }
    }

    async fn collect(mut stream: ResourceStream) -> Vec<ResourceWithCursor> {
        let mut all = Vec::new();
        while let Some(batch) = stream.batches.recv().await {
            all.extend(batch.expect("answers"));
        }
        all
    }

    fn ids(found: &[ResourceWithCursor]) -> Vec<&str> {
        found.iter().map(|found| found.id.as_str()).collect()
    }

    #[tokio::test]
    async fn pages_are_about_the_state_of_the_first_and_repeat_nothing() {
        let texts =
            (0..5).flat_map(|n| [format!("document:v{n}#viewer@user:b"), format!("document:v{n}#owner@user:b")]);
        let (_, services) = with_tuples(texts).await;
        let whole = services.lookups.lookup_resources(call(), documents_of("b", 0, None)).await.expect("valid");
        let whole = collect(whole).await;
        let mut paged: Vec<ResourceWithCursor> = Vec::new();
        let mut zookies = Vec::new();
        loop {
            let cursor = paged.last().map(|found| found.cursor.clone());
            let page = services.lookups.lookup_resources(call(), documents_of("b", 2, cursor)).await.expect("valid");
            zookies.push(page.zookie);
            let page = collect(page).await;
            if page.is_empty() {
                break;
            }
            paged.extend(page);
            // What is written between two pages is in neither.
            let late = update(UpdateKind::Touch, &format!("document:a{}#viewer@user:b", paged.len()));
            let write = WriteTuples { updates: vec![late], ..WriteTuples::default() };
            services.tuples.write_tuples(call(), write).await.expect("valid");
        }
        assert_eq!(ids(&paged), ids(&whole));
        assert_eq!(whole.len(), 5);
        assert!(zookies.iter().all(|zookie| zookie.revision == zookies[0].revision));
    }

    /// Takes the walk that is kept for the page after `found`. Returns how many candidates that walk has found.
    fn take_walk(services: &Services, found: &ResourceWithCursor) -> Option<u64> {
        let cursor = Cursor::decode(&found.cursor).expect("a cursor");
        services.lookups.backend.pool.walks.resume::<ResourceLookup>(&cursor).map(|lookup| lookup.position())
    }

    #[tokio::test]
    async fn a_later_page_takes_over_the_walk_and_can_be_repeated_without_it() {
        let (_, services) = with_tuples((0..13).map(|n| format!("document:v{n}#viewer@user:b"))).await;
        let page = async |after: Option<&ResourceWithCursor>| {
            let request = documents_of("b", 2, after.map(|found| found.cursor.clone()));
            collect(services.lookups.lookup_resources(call(), request).await.expect("valid")).await
        };
        let first = page(None).await;
        assert_eq!(take_walk(&services, &first[1]), None);
        let second = page(first.last()).await;
        let third = page(second.last()).await;
        let fourth = page(third.last()).await;
        assert_eq!([&third, &fourth].map(|page| take_walk(&services, &page[1])), [None, Some(8)]);

        // The third page goes to another node.
        assert_eq!([page(first.last()).await, page(third.last()).await], [second.clone(), fourth.clone()]);
        assert_eq!([&second, &fourth].map(|page| take_walk(&services, &page[1])), [None, Some(8)]);
    }

    #[tokio::test]
    async fn a_search_looks_one_result_ahead_and_keeps_its_walk_before_that_result() {
        let (_, services) = with_tuples((0..9).map(|n| format!("document:v{n}#viewer@user:b"))).await;
        let page = async |size: usize, after: Option<&ResourceWithCursor>| {
            let request = documents_of("b", 0, after.map(|found| found.cursor.clone()));
            collect(services.lookups.search_resources(call(), request, Some(size)).await.expect("valid")).await
        };
        let first = page(1, None).await;
        let second = page(3, Some(&first[0])).await;
        let third = page(2, Some(&second[2])).await;
        assert_eq!(ids(&[first, second, third.clone()].concat()).join(" "), "v0 v1 v1 v2 v3 v4 v4 v5 v6");
        assert_eq!([(); 2].map(|()| take_walk(&services, &third[1])), [Some(6), None]);
    }

    #[tokio::test]
    async fn a_list_keeps_its_order_when_the_feature_level_is_raised() {
        let (node, services) = TestNode::start_at_first_level();
        node.raise(FeatureLevel::OLDEST_SERVED);
        write(&services, (0..4).map(|n| format!("document:v{n}#viewer@user:b"))).await;
        let page = async |after: Option<&ResourceWithCursor>| {
            let request = documents_of("b", 2, after.map(|found| found.cursor.clone()));
            let found = collect(services.lookups.lookup_resources(call(), request).await.expect("valid")).await;
            let cursor = Cursor::decode(&found[1].cursor).expect("a cursor");
            (cursor.after.candidates().expect("of a lookup").0.order, found)
        };
        let (order, first) = page(None).await;
        node.raise(FeatureLevel::RESUMABLE_LISTS);
        let orders = [order, page(first.last()).await.0, page(None).await.0];
        assert_eq!(orders, [WalkOrder::BreadthFirst, WalkOrder::BreadthFirst, WalkOrder::DepthFirst]);
    }

    #[tokio::test]
    async fn a_cursor_holds_for_the_very_same_request_only() {
        let (_, services) = with_tuples((0..3).map(|n| format!("document:v{n}#viewer@user:b"))).await;
        let page = services.lookups.lookup_resources(call(), documents_of("b", 2, None)).await.expect("valid");
        let cursor = Some(collect(page).await.remove(0).cursor);
        let read = ReadTuples {
            consistency: Consistency::FullyConsistent,
            filter: quorate_core::model::TupleFilter {
                resource_type: TypeName::new("document").ok(),
                ..Default::default()
            },
            limit: 2,
            cursor: None,
        };
        let mut pages = services.tuples.read_tuples(call(), read.clone()).await.expect("valid").pages;
        let of_a_read = pages.recv().await.expect("a page").expect("answers").remove(0).cursor;
        for refused in [
            documents_of("c", 2, cursor.clone()),
            documents_of("b", 1, cursor.clone()),
            documents_of("b", 2, Some(of_a_read)),
            documents_of("b", 2, Some("?".to_owned())),
        ] {
            let error = services.lookups.lookup_resources(call(), refused).await.expect_err("another request");
            assert_eq!(error.code, ErrorCode::InvalidCursor);
        }
        let error =
            services.tuples.read_tuples(call(), ReadTuples { cursor, ..read }).await.expect_err("another request");
        assert_eq!(error.code, ErrorCode::InvalidCursor);
        let too_many = documents_of("b", limits::LOOKUP_LIMIT + 1, None);
        let error = services.lookups.lookup_resources(call(), too_many).await.expect_err("too many");
        assert_eq!(error.code, ErrorCode::LimitTooLarge);
    }

    #[tokio::test]
    async fn a_reader_that_takes_nothing_holds_no_thread() {
        let (_, services) = with_tuples((0..4000).map(|n| format!("document:v{n}#viewer@user:b"))).await;
        let mut slow = Vec::new();
        for _ in 0..4 {
            slow.push(services.lookups.lookup_resources(call(), documents_of("b", 0, None)).await.expect("valid"));
        }
        let key = key("document:v1#view@user:b");
        let item = CheckItem {
            resource: key.resource,
            permission: key.relation,
            subject: key.subject,
            context: CaveatContext::new(),
        };
        services
            .checks
            .check(call(), (&Consistency::FullyConsistent).into(), item, Explain::No)
            .await
            .expect("a thread is free");
        for stream in slow {
            assert_eq!(collect(stream).await.len(), 4000);
        }
    }

    #[tokio::test]
    async fn a_list_that_waits_for_its_reader_gives_its_permit_to_the_next() {
        let limits = crate::ServiceLimits { concurrent_evaluations: 1, ..crate::testing::limits() };
        let (_, services) = TestNode::start_with(Services::new(limits));
        write(&services, (0..4000).map(|n| format!("document:v{n}#viewer@user:b"))).await;
        let permits = &services.lookups.backend.pool.lists;
        let acquire = async |deadline| permits.acquire(permits.new_list(true), Work::LongList, deadline).await;
        let (lost, running) = (acquire(Some(Instant::now())).await, acquire(None).await);
        drop(lost);
        // The limit is one. The list is the newest, so it gets that permit first.
        let mut older = Box::pin(acquire(Some(call().deadline)));
        assert!(futures::poll!(&mut older).is_pending());
        let list = services.lookups.lookup_resources(call(), documents_of("b", 0, None));
        let unread = tokio::time::timeout_at(call().deadline.into(), list).await.expect("the headers need no permit");
        permits.await_waiting_lists(2).await;
        drop(running);
        older.await.expect("the unread list has released the permit");
        assert_eq!(collect(unread.expect("valid")).await.len(), 4000);
    }

    #[tokio::test]
    async fn subjects_and_trees_say_which_state_they_are_about() {
        let (node, services) = with_tuples(
            ["document:a#viewer@user:*", "document:a#viewer@user:b", "document:a#owner@user:c"].map(str::to_owned),
        )
        .await;
        let query = |permission: &str| SubjectQuery {
            resource: key("document:a#view@user:x").resource,
            permission: RelationName::new(permission).expect("valid"),
            subject_type: TypeName::new("user").expect("valid"),
            subject_relation: None,
        };
        let lookup = |permission, wildcards| LookupSubjects {
            consistency: Consistency::FullyConsistent,
            query: query(permission),
            context: CaveatContext::new(),
            wildcards,
            contextual: Vec::new(),
        };
        let mut latest = None;
        for (wildcards, expected) in [(true, &["*", "b", "c"][..]), (false, &["b", "c"])] {
            let mut answer = services.lookups.lookup_subjects(call(), lookup("view", wildcards)).await.expect("valid");
            let mut found = Vec::new();
            while let Some(batch) = answer.batches.recv().await {
                found.extend(batch.expect("answers").into_iter().map(|found| found.id.to_string()));
            }
            found.sort();
            assert_eq!(found, expected);
            assert_eq!(answer.zookie.revision, node.applied());
            latest = Some(answer.zookie);
        }
        let error =
            services.lookups.lookup_subjects(call(), lookup("absent", true)).await.expect_err("no such permission");
        assert_eq!(error.code, ErrorCode::UnknownRelation);

        let before = Zookie { revision: Revision::new(node.applied().index() - 1), ..latest.expect("asked") };
        let resource = || query("view").resource;
        let exactly = Consistency::AtExactSnapshot(before.encode());
        for (consistency, subjects) in [(exactly, 0), (Consistency::FullyConsistent, 2)] {
            let viewer = RelationName::new("viewer").expect("valid");
            let answer =
                services.lookups.expand(call(), (&consistency).into(), resource(), viewer).await.expect("valid");
            let quorate_core::engine::ExpandedBody::Subjects(found) = answer.tree.body else { panic!("a leaf") };
            assert_eq!(found.len(), subjects);
        }
    }
}
