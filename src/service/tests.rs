//! Tests the response streams of the services. A stream that is cut short by its reader or its deadline ends with an
//! error, never as if it were complete. All others are complete, even if few of the relationships that they read match.

use std::time::{Duration, Instant};

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{ErrorCode, TupleFilter, UpdateKind};

use crate::stream_sender::StreamReceiver;
use crate::testing::{SCHEMA, TestNode, call, key, update};
use crate::{
    Call, Consistency, ExportTuples, LookupResources, LookupSubjects, ReadTuples, ResourceQuery, Services,
    SubjectQuery, Watch, WatchEvent, WatchKinds, WatchStart, WriteTuples,
};

/// More than can wait for the reader of any stream.
const RESULTS: usize = 4000;

/// The number of items, and the error at the end.
async fn drain<T>(mut stream: StreamReceiver<T>, count: impl Fn(&T) -> usize) -> End {
    let mut items = match stream.recv().await.expect("a first one") {
        Ok(first) => count(&first),
        Err(error) => return End { items: 0, error: Some(error.code) },
    };
    while !stream.is_closed() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    while let Some(item) = stream.recv().await {
        match item {
            Ok(item) => items += count(&item),
            Err(error) => return End { items, error: Some(error.code) },
        }
    }
    End { items, error: None }
}

#[derive(Debug, PartialEq, Eq)]
struct End {
    items: usize,
    error: Option<ErrorCode>,
}

/// Each stream, read by a reader that takes the first item and then pauses until the writer has ended the stream.
async fn ends(services: &Services, call: Call) -> Vec<(&'static str, End)> {
    let consistency = Consistency::FullyConsistent;
    let asked = key("document:all#view@user:b");
    let filter = TupleFilter { resource_type: Some(asked.resource.object_type.clone()), ..TupleFilter::default() };
    let read = ReadTuples { consistency: consistency.clone(), filter, limit: 0, cursor: None };
    let read = services.tuples.read_tuples(call, read).await.expect("valid").pages;
    let export = ExportTuples { page_tuples: 500, ..ExportTuples::default() };
    let export = services.tuples.export_tuples(call, export).await.expect("valid").pages;
    let query = ResourceQuery {
        resource_type: asked.resource.object_type.clone(),
        permission: asked.relation.clone(),
        subject: asked.subject.clone(),
    };
    let context = CaveatContext::new();
    let resources = LookupResources {
        consistency: consistency.clone(),
        query,
        context: context.clone(),
        limit: 0,
        cursor: None,
        contextual: Vec::new(),
    };
    let resources = services.lookups.lookup_resources(call, resources).await.expect("valid").batches;
    let query = SubjectQuery {
        resource: asked.resource,
        permission: asked.relation,
        subject_type: asked.subject.object.object_type,
        subject_relation: None,
    };
    let subjects = LookupSubjects { consistency, query, context, wildcards: true, contextual: Vec::new() };
    let subjects = services.lookups.lookup_subjects(call, subjects).await.expect("valid").batches;
    let (read, export, resources, subjects) = tokio::join!(
        drain(read, Vec::len),
        drain(export, |page| page.tuples.len()),
        drain(resources, Vec::len),
        drain(subjects, Vec::len),
    );
    vec![("read", read), ("export", export), ("resources", resources), ("subjects", subjects)]
}

async fn write_results(services: &Services) {
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let texts =
        (0..RESULTS).flat_map(|n| [format!("document:d{n}#viewer@user:b"), format!("document:all#viewer@user:u{n}")]);
    let updates: Vec<_> = texts.map(|text| update(UpdateKind::Touch, &text)).collect();
    for updates in updates.chunks(1000) {
        let write = WriteTuples { updates: updates.to_vec(), ..WriteTuples::default() };
        services.tuples.write_tuples(call(), write).await.expect("valid");
    }
}

#[tokio::test]
async fn a_reader_that_rests_too_long_never_takes_a_part_for_the_whole() {
    let (_, services) = TestNode::start_impatient();
    write_results(&services).await;
    for (stream, end) in ends(&services, call()).await {
        assert_eq!(end.error, Some(ErrorCode::ResourceExhausted), "{stream}");
        assert!((1..RESULTS).contains(&end.items), "{stream}: {}", end.items);
    }
}

#[tokio::test]
async fn a_stream_that_does_not_end_by_its_deadline_says_so() {
    let (_, services) = TestNode::start();
    write_results(&services).await;
    // On a busy machine the first items take their time.
    let mut timeout = Duration::from_millis(1500);
    let found = loop {
        let late = Call { stream_deadline: Some(Instant::now() + timeout), ..call() };
        let found = ends(&services, late).await;
        if found.iter().all(|(_, end)| end.items > 0) || timeout > Duration::from_secs(30) {
            break found;
        }
        timeout *= 3;
    };
    for (stream, end) in found {
        assert_eq!(end.error, Some(ErrorCode::DeadlineExceeded), "{stream}");
        assert!((1..RESULTS).contains(&end.items), "{stream}: {}", end.items);
    }
    let kinds = WatchKinds::default();
    let watch = Watch { start: WatchStart::Now, object_types: Vec::new(), filters: Vec::new(), kinds };
    let late = Call { stream_deadline: Some(Instant::now() + Duration::from_millis(100)), ..call() };
    let mut events = services.watches.watch(late, watch).await.expect("begins");
    assert_eq!(events.recv().await.expect("a last word").expect_err("late").code, ErrorCode::DeadlineExceeded);
    assert_eq!(events.recv().await, None);
}

#[tokio::test]
async fn a_filter_that_matches_little_finds_all_of_it() {
    let (_, services) = TestNode::start();
    write_results(&services).await;
    let owned =
        ["document:d17#owner@user:b", "document:d3999#owner@user:b"].map(|text| update(UpdateKind::Touch, text));
    let write = WriteTuples { updates: owned.to_vec(), ..WriteTuples::default() };
    services.tuples.write_tuples(call(), write).await.expect("valid");
    let owners = key("document:d17#owner@user:b");
    let filter = TupleFilter {
        resource_type: Some(owners.resource.object_type),
        relation: Some(owners.relation),
        ..TupleFilter::default()
    };
    let consistency = Consistency::FullyConsistent;
    let read = ReadTuples { consistency, filter: filter.clone(), limit: 0, cursor: None };
    let mut pages = services.tuples.read_tuples(call(), read).await.expect("valid").pages;
    let mut found = Vec::new();
    while let Some(page) = pages.recv().await {
        found.extend(page.expect("no error").into_iter().map(|row| row.tuple.key.to_string()));
    }
    assert_eq!(found, ["document:d17#owner@user:b", "document:d3999#owner@user:b"]);

    let kinds = WatchKinds::default();
    let watch = Watch { start: WatchStart::Snapshot, object_types: Vec::new(), filters: vec![filter], kinds };
    let mut events = services.watches.watch(call(), watch).await.expect("begins");
    let mut told = 0;
    loop {
        match events.recv().await.expect("goes on").expect("no error") {
            WatchEvent::Snapshot { updates } => told += updates.len(),
            WatchEvent::Checkpoint { .. } => break,
            event => panic!("not of a snapshot: {event:?}"),
        }
    }
    assert_eq!(told, 2);
}
