//! Tests the messages that an in-memory node sends to watchers.

use quorate_core::model::SubjectFilter;

use super::*;
use crate::testing::{LINEAGE, SCHEMA, TestNode, call, key, update};
use crate::{Services, WriteTuples};

fn from(start: WatchStart) -> Watch {
    Watch { start, object_types: Vec::new(), filters: Vec::new(), kinds: WatchKinds::default() }
}

async fn write(services: &Services, text: &str) -> Zookie {
    let updates = vec![update(UpdateKind::Touch, text)];
    services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid").zookie
}

#[tokio::test]
async fn a_watch_sends_all_transactions_in_order_across_batches() {
    let (_, services) = TestNode::start();
    let start = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie;
    let count = 2 * TRANSACTIONS_AT_ONCE + 3;
    for n in 0..count {
        write(&services, &format!("document:d{n}#viewer@user:b")).await;
    }
    let mut events = services.watches.watch(call(), from(WatchStart::After(start.encode()))).await.expect("begins");
    let mut last = start.revision;
    for n in 0..count {
        let event = events.recv().await.expect("goes on").expect("no error");
        let WatchEvent::Tuples { updates, zookie, .. } = event else { panic!("not a transaction: {event:?}") };
        assert_eq!(updates, [update(UpdateKind::Touch, &format!("document:d{n}#viewer@user:b"))]);
        assert!(zookie.revision > last && zookie.lineage.0 == LINEAGE);
        last = zookie.revision;
    }
}

#[tokio::test]
async fn a_stalled_watcher_gets_an_error_and_can_resume() {
    let (_, services) = TestNode::start_impatient();
    let start = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let count = 2 * MESSAGES_AHEAD;
    for n in 0..count {
        write(&services, &format!("document:d{n}#viewer@user:b")).await;
    }
    let mut events =
        services.watches.watch(call(), from(WatchStart::After(start.zookie.encode()))).await.expect("begins");
    while !events.is_closed() {
        tokio::task::yield_now().await;
    }
    let mut told = Vec::new();
    let error = loop {
        match events.recv().await.expect("the last word comes before the end") {
            Ok(WatchEvent::Tuples { zookie, .. }) => told.push(zookie),
            Ok(event) => panic!("not a transaction: {event:?}"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.code, ErrorCode::ResourceExhausted);
    assert_eq!(events.recv().await, None);
    let resumed = WatchStart::After(told.last().expect("some were told").encode());
    let mut events = services.watches.watch(call(), from(resumed)).await.expect("goes on");
    for _ in told.len()..count {
        events.recv().await.expect("goes on").expect("no error");
    }
}

#[tokio::test]
async fn checkpoints_go_on_while_nothing_changes() {
    let (_, services) = TestNode::start();
    let start = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie;
    let kinds = WatchKinds { schema: false, checkpoints: true };
    let watch = Watch { kinds, ..from(WatchStart::After(start.encode())) };
    let mut events = services.watches.watch(call(), watch).await.expect("begins");
    for _ in 0..2 {
        let event = events.recv().await.expect("goes on").expect("no error");
        assert_eq!(event, WatchEvent::Checkpoint { zookie: start });
    }
}

#[tokio::test]
async fn a_watch_sends_only_tuples_that_match_both_types_and_filters() {
    let (_, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let of_user = |name: &str| TupleFilter {
        subject: Some(SubjectFilter::exactly(&key(&format!("group:g#member@user:{name}")).subject)),
        ..TupleFilter::default()
    };
    for text in ["document:a#viewer@user:b", "group:a#member@user:b", "document:a#viewer@user:c"] {
        write(&services, text).await;
    }
    let watch = Watch {
        object_types: vec![key("document:a#viewer@user:b").resource.object_type],
        filters: vec![of_user("b"), of_user("c")],
        ..from(WatchStart::Snapshot)
    };
    let mut events = services.watches.watch(call(), watch).await.expect("begins");
    let mut told = Vec::new();
    while let WatchEvent::Snapshot { updates } = events.recv().await.expect("goes on").expect("no error") {
        told.extend(updates.iter().map(|update| update.tuple.key.to_string()));
    }
    assert_eq!(told, ["document:a#viewer@user:b", "document:a#viewer@user:c"]);
    write(&services, "group:b#member@user:b").await;
    write(&services, "document:b#viewer@user:b").await;
    let event = events.recv().await.expect("goes on").expect("no error");
    assert!(
        matches!(event, WatchEvent::Tuples { updates, .. } if updates[0].tuple.key == key("document:b#viewer@user:b"))
    );
}

#[tokio::test]
async fn a_watch_ends_when_its_reader_has_gone() {
    let (node, services) = TestNode::start();
    services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
    let before = Arc::strong_count(&node);
    let events = services.watches.watch(call(), from(WatchStart::Now)).await.expect("begins");
    assert!(Arc::strong_count(&node) > before, "a watcher holds on to its node");
    drop(events);
    while Arc::strong_count(&node) > before {
        tokio::task::yield_now().await;
    }
}

/// Services with `room` left in the memory for unread answers, the start of transactions of these `sizes`, and the rest of the memory.
async fn short_of_memory(room: usize, sizes: &[usize]) -> (Arc<Services>, Watch, UnreadBytes) {
    let inline = crate::ServiceLimits { concurrent_evaluations: 0, ..crate::testing::limits() };
    let (_, services) = TestNode::start_with(Services::new(inline));
    let start = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie;
    for (part, size) in sizes.iter().enumerate() {
        let updates =
            (0..*size).map(|n| update(UpdateKind::Touch, &format!("document:d{part}-{n}#viewer@user:b"))).collect();
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
    }
    let mut others = services.backend.pool.unread.open(Client::default()).charge(0);
    while others.try_read_ahead(1 << 10) {}
    others.resize(others.amount() / 2 * 3 - room);
    (services, from(WatchStart::After(start.encode())), others)
}

async fn next_size(events: &mut WatchStream) -> usize {
    match events.recv().await {
        Some(Ok(WatchEvent::Tuples { updates, .. })) => updates.len(),
        other => panic!("not a transaction: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_watches_stay_within_their_memory_and_miss_nothing() {
    const ROOM: usize = 1 << 20;
    let sizes = [1, 1_000, 2, 1_000, 1_000, 1];
    let (services, watch, others) = short_of_memory(ROOM, &sizes).await;
    let reading = (0..40).map(async |_| {
        let mut events = services.watches.watch(call(), watch.clone()).await.expect("begins");
        for size in sizes {
            assert_eq!(next_size(&mut events).await, size);
            let held = services.backend.pool.unread.held() - others.amount();
            assert!(held <= ROOM + 40 * (8 << 10), "{held} bytes");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    futures::future::join_all(reading).await;
}

#[tokio::test(start_paused = true)]
async fn hung_watches_of_the_same_key_hold_back_no_change_for_long() {
    let sizes = [1_000, 1_000, 1_000, 1];
    let (services, watch, _others) = short_of_memory(1 << 20, &sizes).await;
    let mut hung = Vec::new();
    for _ in 0..20 {
        hung.push(services.watches.watch(call(), watch.clone()).await.expect("begins"));
        tokio::task::yield_now().await;
    }
    let began = tokio::time::Instant::now();
    let mut healthy = services.watches.watch(call(), watch).await.expect("begins");
    for size in sizes {
        assert_eq!(next_size(&mut healthy).await, size);
    }
    // The hung watches fill the memory up to seven times, and each eviction takes 11 s.
    assert!(began.elapsed() < Duration::from_secs(80), "{:?}", began.elapsed());
    assert_eq!(hung[0].recv().await.expect("a last word").expect_err("evicted").code, ErrorCode::ResourceExhausted);
}
