//! The system that `quorate bench` measures: a cluster that speaks `authzed.api.v1`, a copy of its data in OpenFGA, or
//! etcd. Loads the data, prepares the requests, and after the run verifies that acknowledged writes are present.

use std::sync::Arc;

use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::tls::GrpcEndpoint;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{Consistency, ZedToken};

use super::connection::{NodeConnection, RequestMetadata};
use super::dataset::{Query, SCHEMA};
use super::dataset_import::LOAD_TIMEOUT;
use super::operation_sequence::WriteMethod;
use super::prepared_workload::{PreparedWorkload, WorkloadSpec};
use super::workload::Workload;
use super::{BenchArgs, ReadConsistency, dataset_import, etcd, openfga, workload};

pub(super) enum Target {
    Cluster { any: Connection, each: Vec<Connection> },
    Openfga { any: Connection, lane: Box<NodeConnection> },
    Etcd { lane: Box<NodeConnection> },
}

impl Target {
    pub(super) fn new(
        args: &BenchArgs,
        endpoints: &[GrpcEndpoint],
        metadata: &RequestMetadata,
    ) -> Result<Self, Failure> {
        let connection = &args.connection;
        let lane = || Box::new(NodeConnection::new(&endpoints[0], metadata.clone()));
        if args.etcd {
            return Ok(Self::Etcd { lane: lane() });
        }
        if args.openfga_only {
            return Ok(Self::Openfga { any: connection.open(LOAD_TIMEOUT)?, lane: lane() });
        }
        Ok(Self::Cluster { any: connection.open(LOAD_TIMEOUT)?, each: connection.open_each(LOAD_TIMEOUT)? })
    }

    /// Loads the dataset if necessary, and prepares the requests.
    pub(super) async fn prepare(&self, spec: &WorkloadSpec<'_>) -> Result<PreparedWorkload, Failure> {
        match self {
            Self::Cluster { any, each } => prepare_cluster(any, each, spec).await,
            Self::Openfga { any, lane } => openfga::prepare_copy(any, lane, spec).await,
            Self::Etcd { lane } => prepare_etcd(lane, spec).await,
        }
    }

    /// Which of these queries, about what was written, have a wrong answer.
    pub(super) async fn wrong_answers(&self, written: &[Query]) -> Result<Vec<Query>, Failure> {
        match self {
            Self::Cluster { any, .. } => dataset_import::wrong_answers(any, written).await,
            // This target only gets checks, so nothing was written.
            Self::Openfga { .. } => Ok(Vec::new()),
            Self::Etcd { lane } => etcd::wrong_answers(lane, written).await,
        }
    }
}

async fn prepare_cluster(
    any: &Connection,
    each: &[Connection],
    spec: &WorkloadSpec<'_>,
) -> Result<PreparedWorkload, Failure> {
    let dataset = spec.dataset;
    if spec.workload == Workload::Empty {
        let operations = Arc::from([workload::empty()]);
        return Ok(PreparedWorkload {
            operations,
            write_method: WriteMethod::Write,
            initial_consistency: Requirement::FullyConsistent(true),
            import: None,
        });
    }
    let import = if spec.imports_dataset { dataset_import::load(any, dataset, SCHEMA).await? } else { None };
    let Some(token) = dataset_import::mark(any, dataset).await? else {
        let what = format!("the cluster has no data for --tuples {} and this --seed", dataset.size());
        return Err(
            Failure::usage(what).hint("omit --no-load, or use the --tuples and --seed of the run that loaded the data")
        );
    };
    for node in each {
        dataset_import::settle(node, dataset).await?;
    }
    let token = spec.zookie.map_or(token, |token| ZedToken { token: token.to_owned() });
    let requirement = match spec.consistency {
        ReadConsistency::Default => None,
        ReadConsistency::Minimize => Some(Requirement::MinimizeLatency(true)),
        ReadConsistency::Fresh => Some(Requirement::AtLeastAsFresh(token.clone())),
        ReadConsistency::Full => Some(Requirement::FullyConsistent(true)),
        ReadConsistency::Exact => Some(Requirement::AtExactSnapshot(token.clone())),
    };
    // A client that reads its own writes always names a consistency, since a server's default may not show them.
    let initial_consistency = match spec.consistency {
        ReadConsistency::Default | ReadConsistency::Full => Requirement::FullyConsistent(true),
        ReadConsistency::Minimize | ReadConsistency::Fresh | ReadConsistency::Exact => {
            Requirement::AtLeastAsFresh(token)
        }
    };
    let consistency = requirement.map(|requirement| Consistency { requirement: Some(requirement) });
    let operations = spec.workload.prepare(dataset, spec.args, consistency.as_ref(), spec.seed)?;
    let write_method = if spec.workload == Workload::Import { WriteMethod::Import } else { WriteMethod::Write };
    Ok(PreparedWorkload { operations, write_method, initial_consistency, import })
}

async fn prepare_etcd(lane: &NodeConnection, spec: &WorkloadSpec<'_>) -> Result<PreparedWorkload, Failure> {
    let serializable = match spec.consistency {
        ReadConsistency::Minimize => true,
        ReadConsistency::Default | ReadConsistency::Full => false,
        ReadConsistency::Fresh | ReadConsistency::Exact => {
            return Err(Failure::usage("--etcd needs --consistency full or minimize"));
        }
    };
    let operations = match spec.workload {
        Workload::Empty => Arc::from([workload::empty()]),
        Workload::Write => Arc::from([]),
        Workload::Flat | Workload::Mix => {
            if spec.imports_dataset {
                etcd::load(lane, spec.dataset).await?;
            }
            etcd::reads(spec.dataset, serializable, spec.seed)
        }
        _ => return Err(Failure::usage("--etcd needs --workload write, flat, mix or empty")),
    };
    Ok(PreparedWorkload {
        operations,
        write_method: WriteMethod::EtcdPut,
        initial_consistency: Requirement::FullyConsistent(true),
        import: None,
    })
}
