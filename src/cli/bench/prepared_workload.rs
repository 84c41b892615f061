//! The specification of a workload of `quorate bench`, and the requests prepared from that specification. Also gives
//! each simulated client its sequence of operations.

use std::sync::Arc;

use quorate_wire::authzed::v1::consistency::Requirement;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::dataset::Dataset;
use super::dataset_import::ImportResult;
use super::load_generator::LoadLevel;
use super::operation::Operation;
use super::operation_sequence::{NewRelationships, OperationCycle, OperationSequence, ReadYourWrites, WriteMethod};
use super::workload::{Workload, WorkloadArgs};
use super::{BenchArgs, ReadConsistency};

/// What the command line asks a target to prepare.
pub(super) struct WorkloadSpec<'a> {
    pub(super) dataset: &'a Dataset,
    pub(super) workload: Workload,
    pub(super) args: &'a WorkloadArgs,
    pub(super) consistency: ReadConsistency,
    /// The zookie that reads name, instead of the one of the dataset's import.
    pub(super) zookie: Option<&'a str>,
    pub(super) seed: u64,
    /// Whether to import the dataset if the target lacks it.
    pub(super) imports_dataset: bool,
}

/// The requests of a workload, ready to be sent.
pub(super) struct PreparedWorkload {
    /// The requests that clients cycle through; empty if each client generates its own.
    pub(super) operations: Arc<[Operation]>,
    pub(super) write_method: WriteMethod,
    /// The consistency of a client that reads its own writes, before its first write.
    pub(super) initial_consistency: Requirement,
    /// `None` if this run has imported nothing.
    pub(super) import: Option<ImportResult>,
}

impl PreparedWorkload {
    /// The operations of each client. `run_id` keeps the relationships that they write apart from those of other runs.
    pub(super) fn sequences(&self, args: &BenchArgs, load: LoadLevel, run_id: &str) -> Vec<OperationSequence> {
        let clients = load.clients();
        let batch_size = args.what.items(args.workload);
        let write_share = args.what.write_share();
        let checked_documents =
            args.what.checked_documents.then(|| Dataset::new(args.tuples, args.seed).flat.documents());
        let sequence = |client: usize| {
            let name = format!("{run_id}-{client}");
            let random = || StdRng::seed_from_u64(args.seed.wrapping_add(client as u64));
            let cycle = || OperationCycle::new(self.operations.clone(), client, clients);
            let writes =
                |name, batch_size| NewRelationships::new(self.write_method, name, batch_size, checked_documents);
            match args.workload {
                Workload::Write | Workload::Import => OperationSequence::Writes(writes(name, batch_size)),
                Workload::ReadYourWrites => {
                    let operations = ReadYourWrites::new(name, write_share, self.initial_consistency.clone(), random());
                    OperationSequence::ReadYourWrites(Box::new(operations))
                }
                Workload::Mix => OperationSequence::Mixed {
                    reads: cycle(),
                    writes: writes(name, 1),
                    write_share,
                    random: Box::new(random()),
                },
                Workload::Empty
                | Workload::Flat
                | Workload::Negative
                | Workload::NestedGroups
                | Workload::ArrowChain
                | Workload::FanOut
                | Workload::SetAlgebra
                | Workload::CacheHot
                | Workload::CacheCold
                | Workload::LookupResources
                | Workload::LookupSubjects
                | Workload::NewEnemy
                | Workload::BulkCheck => OperationSequence::Prepared(cycle()),
            }
        };
        (0..clients).map(sequence).collect()
    }
}
