//! Tests the restore of a store into a new one: every kind of record arrives.

use quorate_consistency::ViewSource;
use quorate_core::model::{CaveatUse, CounterName, ModelUlid, ObjectRef, RolloutBy, StoreRecord, TupleFilter};

use super::*;
use crate::testing::{SCHEMA, TestNode, call, key};
use crate::{Services, StoreReader};

const MODEL: &str = r#"{"schema_version":"1.1","type_definitions":[{"type":"user"}]}"#;

async fn incomplete(services: &Services, language: Language) -> (StoreRecord, StoreRef) {
    let store = services.stores.create(call(), None, None, language, String::new()).await.expect("room").store;
    let called = StoreRef::Ulid(store.ulid);
    (store, called)
}

/// Fills a new store, with each call made twice, and returns the records that are read from it.
async fn round_trip(language: Language, all: &[StoreRecords]) -> Result<Vec<StoreRecords>, Error> {
    let (node, services) = TestNode::start();
    let (store, called) = incomplete(&services, language).await;
    for records in all.iter().flat_map(|records| [records, records]) {
        services.stores.fill_store(call(), &called, records.encode()).await?;
    }
    let view = node.view(store.id, Requirement::FullyConsistent, call().deadline).await?;
    let mut read = Vec::new();
    StoreReader { store, view }.read(&mut |records| {
        read.push(match records {
            StoreRecords::Rollout(rollout) => StoreRecords::Rollout(Rollout { started_at: Revision::ZERO, ..rollout }),
            other => other,
        });
        Ok(())
    })?;
    Ok(read)
}

/// Relationships that no schema here allows, in the order of a scan.
fn pages(time: Option<TimestampMs>) -> [StoreRecords; 2] {
    let mut tuples = ["document:a#viewer@user:a", "document:b#gone@user:b", "document:c#viewer@user:c"]
        .map(|text| (Tuple::unqualified(key(text)), time));
    tuples[0].0.key.subject.object = ObjectRef::kept("user", "ann@example.com").expect("storable");
    tuples[1].0.qualifiers.caveat = Some(CaveatUse { name: "gone".into(), context_json: r#"{"a":1}"#.into() });
    tuples[2].0.qualifiers.expires_at = Some(TimestampMs(5));
    [&tuples[..2], &tuples[2..]].map(|page| StoreRecords::Relationships(page.to_vec()))
}

fn kept(index: u64, is_released: bool) -> StoreRecords {
    StoreRecords::KeptSchema { written_at: Revision::new(index), text: format!("{SCHEMA} // {index}"), is_released }
}

fn spicedb_records() -> Vec<StoreRecords> {
    let version = SchemaVersionId::new(Revision::new(902), &format!("{SCHEMA} // 902"));
    let share = "10%".parse().expect("valid");
    let filter = TupleFilter { relation: Some(key("document:a#gone@user:a").relation), ..TupleFilter::default() };
    let mut all = vec![
        StoreRecords::Schema { written_at: Revision::new(900), text: SCHEMA.to_owned() },
        kept(901, true),
        kept(902, false),
        StoreRecords::Rollout(Rollout { version, by: RolloutBy::Subject, share, started_at: Revision::ZERO }),
        StoreRecords::Counter(Counter { name: CounterName::new("all_gone").expect("valid"), filter }),
    ];
    all.extend(pages(None));
    all
}

#[tokio::test]
async fn every_record_arrives_as_it_is() {
    let all = spicedb_records();
    assert_eq!(round_trip(Language::Spicedb, &all).await, Ok(all));
    // The later model has the smaller id.
    let [first, second] = [9, 3].map(|time| ModelUlid::new(TimestampMs(time), 0));
    let mut all = vec![
        StoreRecords::Model { id: first, text: MODEL.to_owned() },
        StoreRecords::Assertions { model: first, bytes: vec![1, 2] },
        StoreRecords::Model { id: second, text: MODEL.to_owned() },
    ];
    all.extend(pages(Some(TimestampMs(7))));
    assert_eq!(round_trip(Language::Openfga, &all).await, Ok(all));
}

#[tokio::test]
async fn records_that_would_harm_a_node_are_refused_and_so_is_a_complete_store() {
    let (node, services) = TestNode::start();
    let (_, called) = incomplete(&services, Language::Spicedb).await;
    let fill = async |bytes: Vec<u8>| services.stores.fill_store(call(), &called, bytes).await.map_err(|it| it.code);
    let schema = |text: &str| StoreRecords::Schema { written_at: Revision::new(1), text: text.to_owned() }.encode();
    assert_eq!(fill(schema(SCHEMA)).await, Ok(()));
    let plain = Tuple::unqualified(key("document:a#viewer@user:a"));
    let mut long = plain.clone();
    long.qualifiers.caveat = Some(CaveatUse { name: "x".repeat(1 << 16), context_json: String::new() });
    let before = node.applied();
    for bytes in [
        vec![2, 99, 0, 0, 0],
        schema("definition {"),
        StoreRecords::Model { id: ModelUlid::new(TimestampMs(1), 0), text: MODEL.to_owned() }.encode(),
        StoreRecords::Relationships(vec![(long, None)]).encode(),
        StoreRecords::Relationships(vec![(plain, None); 2]).encode(),
    ] {
        assert!(fill(bytes).await.is_err());
    }
    assert_eq!(node.applied(), before);
    let name = StoreName::new("acme").expect("valid");
    services.stores.complete_store(call(), &called, name, None).await.expect("a free name");
    assert_eq!(fill(schema(SCHEMA)).await, Err(ErrorCode::WrongState));
}

#[tokio::test]
async fn below_the_reserve_no_record_is_restored() {
    let (node, services) = TestNode::start();
    let (_, called) = incomplete(&services, Language::Spicedb).await;
    for records in spicedb_records() {
        *node.shortage.lock() = Some(quorate_raft::DiskShortage { nodes: [quorate_core::model::NodeId(1)].into() });
        let refused = services.stores.fill_store(call(), &called, records.encode()).await.expect_err("no room");
        assert!(crate::backend::is_lack_of_space(&refused), "{refused}");
        *node.shortage.lock() = None;
        services.stores.fill_store(call(), &called, records.encode()).await.expect("there is room");
    }
}
