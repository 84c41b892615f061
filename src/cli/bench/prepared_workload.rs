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

pub(super) struct WorkloadSpec<'a> {
    pub(super) dataset: &'a Dataset,
    pub(super) workload: Workload,
    pub(super) args: &'a WorkloadArgs,
    pub(super) lag: ReadConsistency,
    pub(super) zookie: Option<&'a str>,
    pub(super) seed: u64,
    pub(super) loads: bool,
}

/// The requests of a workload, ready to be sent.
pub(super) struct PreparedWorkload {
    pub(super) operations: Arc<[Operation]>,
    pub(super) by: WriteMethod,
    /// How a client that reads its own writes begins.
    pub(super) zookie: Requirement,
    pub(super) loaded: Option<ImportResult>,
}

impl PreparedWorkload {
    pub(super) fn scripts(&self, args: &BenchArgs, load: LoadLevel, run: &str) -> Vec<OperationSequence> {
        let clients = load.clients();
        let items = args.what.items(args.workload);
        let share = args.what.write_share();
        let checked = args.what.checked_documents.then(|| Dataset::new(args.tuples, args.seed).flat.documents());
        let script = |client: usize| {
            let name = format!("{run}-{client}");
            let random = || StdRng::seed_from_u64(args.seed.wrapping_add(client as u64));
            let turn = || OperationCycle::new(self.operations.clone(), client, clients);
            match args.workload {
                Workload::Write | Workload::Import => {
                    OperationSequence::Writes(NewRelationships::new(self.by, name, items, checked))
                }
                Workload::ReadYourWrites => {
                    OperationSequence::Own(Box::new(ReadYourWrites::new(name, share, self.zookie.clone(), random())))
                }
                Workload::Mix => OperationSequence::Mixed {
                    turn: turn(),
                    writes: NewRelationships::new(self.by, name, 1, checked),
                    share,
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
                | Workload::BulkCheck => OperationSequence::Prepared(turn()),
            }
        };
        (0..clients).map(script).collect()
    }
}
