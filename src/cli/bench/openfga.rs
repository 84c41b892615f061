//! Compares the processor time of the same checks over `authzed.api.v1` and over `openfga.v1`, each in a store of its
//! language with the same data. Also prepares the checks for an OpenFGA server to which the second store was copied.

use std::sync::Arc;

use prost::Message as _;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_core::model::StoreRef;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{CheckPermissionRequest, Consistency, ObjectReference};
use quorate_wire::openfga::v1::{
    CheckRequest, CheckRequestTupleKey, ConsistencyPreference, CreateStoreRequest, ListStoresRequest,
};
use serde_json::json;

use super::ab_comparison::{ComparisonSummary, alternate};
use super::connection::{NodeConnection, OperationResult};
use super::dataset::Dataset;
use super::dataset_import::{self, LOAD_TIMEOUT};
use super::load_generator::{LoadResult, LoadSetup};
use super::operation::{Call, Expected, Operation};
use super::operation_sequence::WriteMethod;
use super::prepared_workload::{PreparedWorkload, WorkloadSpec};
use super::workload::{Workload, empty};
use super::{BenchArgs, ReadConsistency};

const STORE: &str = "quorate-benchmark";
/// What `schema.zed` says, in the other language, and as a node writes it.
const MODEL: &str = include_str!("model.fga");

/// Each level over both protocols.
pub(super) async fn measure(
    args: &BenchArgs,
    stage: &LoadSetup,
    dataset: &Dataset,
    prepared: &PreparedWorkload,
) -> Result<(Vec<LoadResult>, ComparisonSummary), Failure> {
    let other = prepare(args, dataset, prepared).await?;
    let nothing = |_: bool| std::future::ready(Ok::<(), Failure>(()));
    let measured = alternate(args, stage, [prepared, &other], nothing, nothing).await?;
    let compared = compare(&measured);
    Ok((measured, compared))
}

fn freshness(lag: ReadConsistency) -> Result<ConsistencyPreference, Failure> {
    match lag {
        ReadConsistency::Default => Ok(ConsistencyPreference::Unspecified),
        ReadConsistency::Minimize => Ok(ConsistencyPreference::MinimizeLatency),
        ReadConsistency::Full => Ok(ConsistencyPreference::HigherConsistency),
        ReadConsistency::Fresh | ReadConsistency::Exact => {
            Err(Failure::usage("openfga.v1 needs --consistency full or minimize"))
        }
    }
}

/// Prepares checks for a server to which the benchmark's store was copied. Loads nothing.
pub(super) async fn prepare_copy(
    any: &Connection,
    lane: &NodeConnection,
    spec: &WorkloadSpec<'_>,
) -> Result<PreparedWorkload, Failure> {
    let freshness = freshness(spec.consistency)?;
    let initial_consistency = Requirement::MinimizeLatency(true);
    let prepared = |operations| PreparedWorkload {
        operations,
        write_method: WriteMethod::Write,
        initial_consistency,
        import: None,
    };
    if spec.workload == Workload::Empty {
        return Ok(prepared(Arc::from([empty()])));
    }
    let missing = || {
        let what = format!("the server has no data for --tuples {} and this --seed", spec.dataset.size());
        Failure::usage(what)
            .hint("measure a cluster with --openfga, then copy its stores with quorate migrate to-openfga")
    };
    let store = known_store(any).await?.ok_or_else(missing)?;
    let check = spec.dataset.mark_query().to_check(Consistency::default());
    let mark = Operation::new(Call::Check, &check, Expected::Decision(true), 1);
    let mark = translated(&mark, &store, freshness).expect("it is a check");
    match lane.clone().perform(&mark).await {
        Ok(OperationResult::Right(_)) => {}
        Ok(OperationResult::Wrong(_)) => return Err(missing()),
        Err(status) => return Err(Failure::new(status.message().to_owned())),
    }
    let only_checks = || Failure::usage("--openfga-only needs a --workload of single checks, or empty");
    if spec.workload == Workload::Mix {
        return Err(only_checks());
    }
    let operations = spec.workload.prepare(spec.dataset, spec.args, None, spec.seed)?;
    Ok(prepared(all_translated(&operations, &store, freshness).ok_or_else(only_checks)?))
}

async fn prepare(
    args: &BenchArgs,
    dataset: &Dataset,
    prepared: &PreparedWorkload,
) -> Result<PreparedWorkload, Failure> {
    let freshness = freshness(args.consistency)?;
    let store = store(&args.connection.open(LOAD_TIMEOUT)?).await?;
    let named: StoreRef = store.parse().map_err(|_| Failure::new(format!("{store:?} is not the id of a store")))?;
    let connection = args.connection.clone().in_store(named);
    dataset_import::load(&connection.open(LOAD_TIMEOUT)?, dataset, MODEL).await?;
    for node in connection.open_each(LOAD_TIMEOUT)? {
        dataset_import::settle(&node, dataset).await?;
    }
    let operations = all_translated(&prepared.operations, &store, freshness);
    let operations = operations.ok_or_else(|| Failure::usage("--openfga needs a --workload of single checks"))?;
    Ok(PreparedWorkload {
        operations,
        write_method: prepared.write_method,
        initial_consistency: prepared.initial_consistency.clone(),
        import: None,
    })
}

/// The id of the benchmark's store, if it exists.
async fn known_store(cluster: &Connection) -> Result<Option<String>, Failure> {
    let named = ListStoresRequest { name: STORE.to_owned(), ..ListStoresRequest::default() };
    let known = cluster.read(async |node| node.openfga().list_stores(named.clone()).await);
    Ok(known.await?.stores.into_iter().next().map(|known| known.id))
}

/// The id of the benchmark's store, which is created if it does not exist.
async fn store(cluster: &Connection) -> Result<String, Failure> {
    if let Some(known) = known_store(cluster).await? {
        return Ok(known);
    }
    let create = |node: quorate_cli_common::connection::NodeClient| async move {
        node.openfga().create_store(CreateStoreRequest { name: STORE.to_owned() }).await
    };
    Ok(cluster.write(create).await?.id)
}

/// Translates checks to `openfga.v1`; `None` if there are none, or if an operation is not a check.
fn all_translated(operations: &[Operation], store: &str, freshness: ConsistencyPreference) -> Option<Arc<[Operation]>> {
    let all: Option<Arc<[Operation]>> = operations.iter().map(|one| translated(one, store, freshness)).collect();
    all.filter(|all| !all.is_empty())
}

/// Translates a check to `openfga.v1`; `None` for any other operation.
fn translated(operation: &Operation, store: &str, freshness: ConsistencyPreference) -> Option<Operation> {
    let Expected::Decision(_) = operation.expected else { return None };
    let check = CheckPermissionRequest::decode(operation.body.clone()).ok()?;
    let object = |it: ObjectReference| format!("{}:{}", it.object_type, it.object_id);
    let key = CheckRequestTupleKey {
        user: object(check.subject?.object?),
        relation: check.permission,
        object: object(check.resource?),
    };
    let request = CheckRequest {
        store_id: store.to_owned(),
        tuple_key: Some(key),
        consistency: freshness.into(),
        ..CheckRequest::default()
    };
    Some(Operation::new(Call::OpenfgaCheck, &request, operation.expected.clone(), 1))
}

fn compare(measured: &[LoadResult]) -> ComparisonSummary {
    let costs = |pair: &[LoadResult; 2]| {
        let each = |half: &LoadResult| half.server.map(|server| half.each(server.processor)).unwrap_or_default();
        (each(&pair[0]), each(&pair[1]))
    };
    let costs: Vec<(f64, f64)> = measured.as_chunks::<2>().0.iter().map(costs).collect();
    let ratio = |(one, other): &(f64, f64)| other / one.max(1e-3);
    let line = |cost: &(f64, f64)| {
        let (one, other) = cost;
        format!(
            "a check takes {one:.1} us over authzed.api.v1, {other:.1} us over openfga.v1: {:.2} times",
            ratio(cost)
        )
    };
    let json = json!({ "cpu_ratios": costs.iter().map(ratio).collect::<Vec<_>>() });
    ComparisonSummary { name: "openfga", json, lines: costs.iter().map(line).collect() }
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::{openfga, spicedb};
    use quorate_wire::authzed::v1::Consistency;

    use super::super::dataset::Query;
    use super::super::report::tests::level;
    use super::*;

    #[test]
    fn a_check_asks_for_the_same_in_both_protocols() {
        let query = Query::new("d-1".to_owned(), "view", "ann", true);
        let check = Operation::new(Call::Check, &query.to_check(Consistency::default()), Expected::Decision(true), 1);
        let other = translated(&check, "S", ConsistencyPreference::MinimizeLatency).expect("it is a check");
        let request = CheckRequest::decode(other.body).expect("its message");
        let key = request.tuple_key.expect("it asks for one");
        assert_eq!([key.user, key.relation, key.object], ["user:ann", "view", "doc:d-1"]);
        assert!(matches!(other.expected, Expected::Decision(true)));
        assert!(translated(&super::super::workload::empty(), "S", ConsistencyPreference::MinimizeLatency).is_none());
    }

    #[test]
    fn both_languages_have_the_same_relations() {
        let names = |schema: quorate_core::schema::Schema| {
            let names =
                |(of, it): (_, quorate_core::schema::Definition)| (of, it.members.into_keys().collect::<Vec<_>>());
            schema.definitions.into_iter().map(names).collect::<Vec<_>>()
        };
        let zed = spicedb::parse(super::super::dataset::SCHEMA).expect("valid");
        assert_eq!(names(openfga::parse(MODEL).expect("valid")), names(zed));
        let written = openfga::Model::read(MODEL).expect("valid").to_dsl().expect("it came as text");
        assert_eq!(written.trim_end(), MODEL.trim_end(), "as a node writes it");
    }

    #[test]
    fn costs_are_compared_pair_by_pair() {
        let compared = compare(&[level(1000.0, 10_000, 1), level(1000.0, 5_000, 1)]);
        assert!(compared.lines[0].contains("100.0 us over authzed.api.v1, 200.0 us"), "{:?}", compared.lines);
        assert_eq!(compared.json["cpu_ratios"][0], 2.0);
    }
}
