//! Paginates a lookup of subjects. As in a lookup of resources, a cursor is valid for one snapshot and one request.

use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, Zookie};
use quorate_core::engine::{BatchContext, FoundSubject, LookupBudget, SubjectLookup, SubjectQuery, WalkOrder};
use quorate_core::model::{Error, ObjectRef, RelationName, RolloutBy, SubjectRef, SuspendedSubjects, TupleKey};
use quorate_core::mutant::Mutant;
use quorate_storage::store::TupleReader;

use super::page::{Page, PageSize};
use super::{LookupService, LookupSubjects, SubjectStream};
use crate::backend::ReadPath;
use crate::cursor::{Cursor, Digest, LookupCursors, StreamPosition, WalkParameters};
use crate::request_digest::PagedRead;
use crate::schema_cache::ReadySchema;
use crate::{Call, Consistency};

/// The cursors of the results of one lookup of subjects.
#[derive(Debug, Clone)]
pub struct SubjectCursors {
    by_position: LookupCursors,
    walk: WalkParameters,
    zookie: Zookie,
    digest: Digest,
    query: SubjectQuery,
}

impl SubjectCursors {
    /// The cursor for what follows `found`.
    pub fn after(&self, found: &FoundSubject) -> String {
        found.position.map_or_else(|| self.decoded(found).encode(), |position| self.by_position.after(position))
    }

    fn decoded(&self, found: &FoundSubject) -> Cursor {
        if let Some(count) = found.position {
            return Cursor::after(self.zookie, self.digest, StreamPosition::Candidates { walk: self.walk, count });
        }
        let SubjectQuery { resource, permission, subject_type, subject_relation } = self.query.clone();
        let object = ObjectRef { object_type: subject_type, object_id: found.id.clone() };
        let last =
            TupleKey { resource, relation: permission, subject: SubjectRef { object, relation: subject_relation } };
        Cursor::after(self.zookie, self.digest, StreamPosition::Tuple(last))
    }
}

impl LookupSubjects {
    fn digest(&self, call: Call, limit: usize) -> Digest {
        let SubjectQuery { resource, permission, subject_type, subject_relation } = &self.query;
        let names = [
            resource.object_type.as_str(),
            resource.object_id.as_str(),
            permission.as_str(),
            subject_type.as_str(),
            subject_relation.as_ref().map_or("", RelationName::as_str),
        ];
        let context = &self.context.to_string();
        let asked =
            PagedRead::Subjects { names, consistency: &self.consistency, context, wildcards: self.wildcards, limit };
        Digest::new(call.store, asked).under(call.version).at(call.past.at).with(&self.contextual)
    }
}

impl LookupService {
    /// Looks up at most `limit` subjects; all if that is 0. With a `cursor`, it continues after that result, at the same
    /// state; the request and the limit must be unchanged. `*` is the last result of all, and has all its exceptions.
    pub fn page_of_subjects(
        &self,
        call: Call,
        request: LookupSubjects,
        limit: usize,
        cursor: Option<String>,
    ) -> BoxFuture<'_, Result<SubjectStream, Error>> {
        self.search_subjects(call, request, (limit, cursor), None)
    }

    /// The same, with `search_page` as in [`Self::search_resources`]. Each page of such a search must meet the floors.
    pub fn search_subjects(
        &self,
        call: Call,
        request: LookupSubjects,
        (limit, cursor): (usize, Option<String>),
        search_page: Option<usize>,
    ) -> BoxFuture<'_, Result<SubjectStream, Error>> {
        Box::pin(async move {
            let size = PageSize::new(limit, search_page)?;
            let is_resumable_search = size.of_search.is_some() && self.has_resumable_lists()?;
            let digest = request.digest(call, limit);
            let scope = AnswerTypes::Type(&request.query.resource.object_type);
            let (read_context, resume_position) =
                self.backend.resume_stream(call, &request.consistency, cursor.as_deref(), digest, scope).await?;
            if size.of_search.is_some() && cursor.is_some() {
                let same_state = Consistency::AtExactSnapshot(read_context.zookie.encode());
                let scope = AnswerTypes::Type(&request.query.resource.object_type);
                Box::pin(self.backend.context_with_floors(call, &same_state, scope, ReadPath::Local)).await?;
            }
            let read_context = self.backend.with_later_suspensions(call, read_context).await?;
            let read_context = self.backend.with_contextual(call, read_context, &request.contextual).await?;
            let zookie = read_context.zookie;
            let raised = read_context.raised.clone();
            let LookupSubjects { query, context, wildcards, .. } = request;
            let version = read_context.version_of_list(&query.resource);
            let object_type = &query.resource.object_type;
            self.backend.refuse_silent(call, &read_context, version, object_type, &query.permission).await?;
            let mut check_context = read_context.check_context(context);
            if Mutant::SuspendedAreListed.is_on() {
                check_context.suspended = SuspendedSubjects::NONE;
            }
            let (last_id, walked) = match resume_position {
                None => (None, None),
                Some(StreamPosition::Tuple(last)) => (Some(last.subject.object.object_id), None),
                Some(other) => (None, Some(other.candidates()?)),
            };
            let walked_at = walked.map_or(check_context.now.earliest, |(walk, _)| walk.walked_at);
            let walk = WalkParameters { walked_at, order: WalkOrder::BreadthFirst };
            let by_position = LookupCursors::new(zookie, digest, walk);
            let cursors = SubjectCursors { by_position, walk, zookie, digest, query: query.clone() };
            let mut divided = None;
            if let Some(division) = read_context.division(RolloutBy::Subject) {
                let (asked, walked_at) =
                    ((query.clone(), check_context.clone()), last_id.is_none().then_some(walked_at));
                divided = Some(self.divide_subjects(call, &read_context, division, asked, walked_at).await?);
            }
            let version = divided.as_ref().map_or(version, |divided| divided.walked);
            let begin = move |ready: &ReadySchema, bounds: LookupBudget| {
                let lookup = SubjectLookup::new(&ready.plan, query.clone(), check_context.clone(), bounds)?
                    .collecting_exceptions(wildcards);
                Ok(match (&last_id, walked) {
                    (Some(id), _) => lookup.after_id(id.clone()),
                    (None, Some((_, position))) => lookup.after_position(&ready.plan, walked_at, position),
                    (None, None) => lookup,
                })
            };
            let (mut page, of_page) = (Page::new(size, cursor.is_none(), &self.backend.pool.walks), cursors.clone());
            let next = move |mut lookup: SubjectLookup,
                             ready: &ReadySchema,
                             tuples: &dyn TupleReader,
                             batch_context: &BatchContext| {
                let Some(mut batch) = lookup.next_batch_up_to(&ready.plan, tuples, batch_context, page.left)? else {
                    return Ok(None);
                };
                batch.retain(|found| wildcards || !found.id.is_wildcard());
                if let Some(divided) = &divided {
                    batch = divided.apply(tuples, batch_context, batch, wildcards)?;
                }
                let lookup = page.add(&batch, lookup, |last: &FoundSubject| of_page.decoded(last));
                Ok(Some((batch, lookup)))
            };
            let batches = self
                .stream_lookup(call, read_context, version, (cursor.as_deref(), size.results()), begin, next)
                .await?;
            Ok(SubjectStream { zookie, raised, batches, cursors, is_resumable_search })
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::caveat::CaveatContext;
    use quorate_core::model::{ErrorCode, UpdateKind, limits};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::testing::{TestNode, call, key, update};
    use crate::{Services, WriteTuples};

    const SCHEMA: &str = "
        definition user {}
        definition group { relation member: user | group#member }
        definition document {
            relation parent: document
            relation viewer: user | user:* | group#member
            relation needed: user | user:* | group#member
            relation banned: user | group#member
            permission view = (viewer + parent->view) - banned
            permission both = viewer & needed
            permission pardoned = viewer - (banned - needed)
        }";

    fn request(asked: &str, wildcards: bool) -> LookupSubjects {
        let TupleKey { resource, relation, subject } = key(asked);
        let query = SubjectQuery {
            resource,
            permission: relation,
            subject_type: subject.object.object_type,
            subject_relation: subject.relation,
        };
        let context = CaveatContext::new();
        LookupSubjects { consistency: Consistency::FullyConsistent, query, context, wildcards, contextual: Vec::new() }
    }

    async fn write(services: &Services, kind: UpdateKind, text: &str) {
        let write = WriteTuples { updates: vec![update(kind, text)], ..WriteTuples::default() };
        services.tuples.write_tuples(call(), write).await.expect("valid");
    }

    async fn page(
        services: &Services,
        request: &LookupSubjects,
        limit: usize,
        cursor: Option<&String>,
    ) -> Result<(Vec<FoundSubject>, Vec<String>), Error> {
        let mut stream = services.lookups.page_of_subjects(call(), request.clone(), limit, cursor.cloned()).await?;
        let mut found = Vec::new();
        while let Some(batch) = stream.batches.recv().await {
            found.extend(batch?);
        }
        let cursors = found.iter().map(|found| stream.cursors.after(found)).collect();
        Ok((found, cursors))
    }

    fn relationship(random: &mut StdRng) -> String {
        let user = format!("user:u{}", random.random_range(0..12));
        let group = format!("group:g{}#member", random.random_range(0..3));
        let document = random.random_range(0..2);
        let relation = ["viewer", "viewer", "needed", "banned"][random.random_range(0..4)];
        match random.random_range(0..20) {
            0 => "document:0#parent@document:1".to_owned(),
            1 | 2 if relation != "banned" => format!("document:{document}#{relation}@user:*"),
            3 => format!("group:g{document}#member@{group}"),
            4..8 => format!("{group}@{user}"),
            8..11 => format!("document:{document}#{relation}@{group}"),
            _ => format!("document:{document}#{relation}@{user}"),
        }
    }

    #[tokio::test]
    async fn the_limit_of_long_lists_delays_only_new_long_lists() {
        use crate::overload::Work;

        let limits = crate::ServiceLimits { concurrent_evaluations: 1, ..crate::testing::limits() };
        let (_, services) = TestNode::start_with(Services::new(limits));
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let updates = (0..1_000).map(|user| update(UpdateKind::Touch, &format!("document:0#viewer@user:u{user}")));
        let viewers = WriteTuples { updates: updates.collect(), ..WriteTuples::default() };
        services.tuples.write_tuples(call(), viewers).await.expect("valid");
        write(&services, UpdateKind::Touch, "document:1#viewer@user:ann").await;
        let length = async |document: u8, limit| {
            let request = request(&format!("document:{document}#viewer@user:x"), true);
            page(&services, &request, limit, None).await.map(|(found, _)| found.len()).map_err(|error| error.code)
        };
        let permits = &services.lookups.backend.pool.lists;
        let acquire = async |deadline| permits.acquire(permits.new_list(true), Work::LongList, deadline).await;
        let lost = acquire(Some(std::time::Instant::now())).await.expect("no limit yet");
        let running = acquire(None).await.expect("no limit yet");
        drop(lost);
        let mut long = Box::pin(length(0, 0));
        tokio::select! {
            biased;
            length = &mut long => panic!("the list has no permit: {length:?}"),
            () = async {
                permits.await_waiting_lists(1).await;
                assert_eq!([length(1, 0).await, length(0, 900).await], [Ok(1), Ok(900)]);
            } => {}
        }
        drop(running);
        assert_eq!(long.await, Ok(1_000));
        assert!(permits.is_empty());
    }

    #[tokio::test]
    async fn pages_of_any_size_give_the_whole_list_of_the_first_state() {
        // Lists of several pages: without a wildcard, and with one that has exceptions.
        let mut tried = [0, 0];
        for seed in 0..12 {
            let mut random = StdRng::seed_from_u64(seed);
            let (_, services) = TestNode::start();
            services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
            for _ in 0..40 {
                write(&services, UpdateKind::Touch, &relationship(&mut random)).await;
            }
            for (asked, limit) in ["view@user:x", "both@user:x", "pardoned@user:x", "view@group:x#member"]
                .into_iter()
                .flat_map(|asked| [1, 2, 3, 7].map(|limit| (asked, limit)))
            {
                let request = request(&format!("document:0#{asked}"), random.random_range(0..4) > 0);
                let (whole, cursors) = page(&services, &request, 0, None).await.expect("valid");
                let mut paged = Vec::new();
                let mut cursor = None;
                loop {
                    let (found, mut cursors) = page(&services, &request, limit, cursor.as_ref()).await.expect("valid");
                    assert_eq!(found.len(), limit.min(whole.len() - paged.len()), "seed {seed}: {asked} by {limit}");
                    paged.extend(found);
                    let Some(last) = cursors.pop() else { break };
                    cursor = Some(last);
                    // What is written between two pages is in neither.
                    let kind = if random.random() { UpdateKind::Touch } else { UpdateKind::Delete };
                    write(&services, kind, &relationship(&mut random)).await;
                }
                assert_eq!(paged, whole, "seed {seed}: {asked} by {limit}");
                if let Some(last) = whole.last().filter(|_| whole.len() > limit) {
                    tried[usize::from(!last.excluded.is_empty())] += 1;
                    let at = random.random_range(0..whole.len());
                    let (rest, _) = page(&services, &request, 0, Some(&cursors[at])).await.expect("valid");
                    assert_eq!(rest, whole[at + 1..], "seed {seed}: {asked} after {at}");
                }
            }
        }
        assert!(tried.iter().all(|lists| *lists >= 5), "{tried:?}");
    }

    #[tokio::test]
    async fn a_cursor_of_subjects_holds_for_the_very_same_request_only() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        for viewer in ["user:a", "user:*"] {
            write(&services, UpdateKind::Touch, &format!("document:0#viewer@{viewer}")).await;
            let first = request("document:0#view@user:x", true);
            let (_, cursors) = page(&services, &first, 1, None).await.expect("valid");
            for (other, limit) in [
                (first.clone(), 2),
                (request("document:0#view@user:x", false), 1),
                (request("document:1#view@user:x", true), 1),
                (request("document:0#both@user:x", true), 1),
                (request("document:0#view@group:x#member", true), 1),
                (LookupSubjects { consistency: Consistency::MinimizeLatency, ..first.clone() }, 1),
            ] {
                let refused = page(&services, &other, limit, Some(&cursors[0])).await.expect_err("another request");
                assert_eq!(refused.code, ErrorCode::InvalidCursor);
            }
            let refused = page(&services, &first, limits::LOOKUP_LIMIT + 1, None).await.expect_err("too many");
            assert_eq!(refused.code, ErrorCode::LimitTooLarge);
        }
    }
}
