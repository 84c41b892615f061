//! Defines the workloads of `quorate bench` and their parameters, and prepares the requests of each workload together
//! with the expected answers.

use std::sync::Arc;

use clap::ValueEnum;
use quorate_cli_common::failure::Failure;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequest, Consistency, LookupResourcesRequest, LookupSubjectsRequest, ObjectReference,
    SubjectReference,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::dataset::{DEEPEST, Dataset, Distribution, DistributionSampler, LIST_SIZES, List, Query, Shape};
use super::messages::HealthRequest;
use super::operation::{Call, Expected, Operation};

/// Requests prepared for a workload that asks at random.
const PREPARED: u64 = 1 << 16;
/// Items in the prepared bulk checks of a workload, all together.
const PREPARED_ITEMS: u64 = 1 << 18;
/// Keys of the lane that repeats itself.
const HOT_KEYS: u64 = 10_000;
/// Requests prepared for the lane that never repeats itself; it begins again after so many.
const COLD_KEYS: u64 = 1 << 20;

/// The kind of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Workload {
    /// Health checks: the cost of a call without any decision
    Empty,
    /// Checks of direct viewers
    Flat,
    /// Checks that are denied: half of them direct, half through groups (--depth)
    Negative,
    /// Checks through nested groups (--depth)
    NestedGroups,
    /// Checks through nested directories (--depth)
    ArrowChain,
    /// Checks with a large fan-out (--shape)
    FanOut,
    /// Checks of an intersection and an exclusion
    SetAlgebra,
    /// The same 10,000 direct checks, repeated
    CacheHot,
    /// Direct checks, each only once
    CacheCold,
    /// 60 % direct checks, 30 % through groups (--depth), 10 % denied; 80 % of the requests are about 20 % of the documents;
    /// 1 % writes (--writes)
    Mix,
    /// Lookups of resources (--hits)
    LookupResources,
    /// Lookups of subjects (--hits)
    LookupSubjects,
    /// Bulk checks (--items), half of them denied
    BulkCheck,
    /// Writes of new relationships (--items)
    Write,
    /// Bulk imports of new relationships (--items)
    Import,
    /// Each client writes (--writes), and checks what it wrote with the zookie of the write
    ReadYourWrites,
    /// Revocations and checks in a scratch store, to find stale allows under your own faults (--edge)
    NewEnemy,
}

/// The parameters of a workload.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct WorkloadArgs {
    /// Groups or directories between document and user
    #[arg(long, value_name = "LINKS", default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=DEEPEST))]
    pub(super) depth: u64,
    /// Shape of the fan-out [default: all, one after the other]
    #[arg(long, value_enum, value_name = "SHAPE")]
    pub(super) shape: Option<Shape>,
    /// Results of a lookup: 10, 1000 or 10000
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    pub(super) hits: u64,
    /// Checks or relationships per request [default: 50 for bulk-check, 1 for write, 1000 for import]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub(super) items: Option<u64>,
    /// Writes, in percent [default: 1]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(super) writes: Option<u8>,
    /// Choose documents by a Zipf distribution (0.99) instead of evenly; for flat and negative
    #[arg(long)]
    pub(super) zipf: bool,
    /// Add viewers to the documents that flat checks, instead of to new ones; for write and mix
    #[arg(long)]
    pub(super) checked_documents: bool,
}

impl WorkloadArgs {
    /// Checks or relationships in one request of `workload`.
    pub(super) fn items(&self, workload: Workload) -> u64 {
        self.items.unwrap_or(match workload {
            Workload::BulkCheck => 50,
            Workload::Import => 1000,
            _ => 1,
        })
    }

    /// The part of the operations that write.
    pub(super) fn write_share(&self) -> f64 {
        f64::from(self.writes.unwrap_or(1)) / 100.0
    }
}

impl Workload {
    /// Its name on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// What it does, with those of the parameters that it heeds.
    pub(super) fn describe(self, args: &WorkloadArgs) -> String {
        let name = self.name();
        match self {
            Self::NestedGroups | Self::ArrowChain | Self::Negative => format!("{name}, depth {}", args.depth),
            Self::FanOut => match args.shape.and_then(|shape| shape.to_possible_value()) {
                Some(shape) => format!("{name}, {}", shape.get_name()),
                None => name,
            },
            Self::LookupResources | Self::LookupSubjects => format!("{name}, {} hits", args.hits),
            Self::BulkCheck | Self::Write | Self::Import => format!("{name}, {} items", args.items(self)),
            Self::Mix => format!("{name}, depth {}, {:.0} % writes", args.depth, args.write_share() * 100.0),
            Self::ReadYourWrites => format!("{name}, {:.0} % writes", args.write_share() * 100.0),
            Self::Flat if args.zipf => format!("{name}, zipf"),
            Self::Empty | Self::Flat | Self::SetAlgebra | Self::CacheHot | Self::CacheCold | Self::NewEnemy => name,
        }
    }

    /// The operations that are asked in turn; none where a workload only writes.
    pub(super) fn prepare(
        self,
        dataset: &Dataset,
        args: &WorkloadArgs,
        consistency: Option<&Consistency>,
        seed: u64,
    ) -> Result<Arc<[Operation]>, Failure> {
        let random = &mut StdRng::seed_from_u64(seed);
        let asks = WorkloadContext { dataset, args, consistency };
        let pick = if args.zipf { Distribution::Zipf } else { Distribution::Uniform };
        let picker = |pick| DistributionSampler::new(pick, dataset.flat.documents());
        Ok(match self {
            Self::Empty => Arc::from([empty()]),
            Self::Flat => asks.checks(PREPARED, |at| dataset.flat.hit(at, random), &picker(pick)),
            Self::Negative => asks.checks(PREPARED, |at| asks.miss(at, random), &picker(pick)),
            Self::Mix => asks.checks(PREPARED, |at| asks.mixed(at, random), &picker(Distribution::Pareto)),
            Self::NestedGroups => asks.each(PREPARED, || dataset.nested.hit(args.depth, random)),
            Self::ArrowChain => asks.each(PREPARED, || dataset.arrows.hit(args.depth, random)),
            Self::FanOut => {
                let shapes = args.shape.map_or(Shape::ALL.to_vec(), |shape| vec![shape]);
                let mut turn = shapes.iter().cycle().copied();
                asks.each(PREPARED, || dataset.fan_out.hit(turn.next().unwrap_or(Shape::Direct), random))
            }
            Self::SetAlgebra => asks.each(PREPARED, || dataset.algebra.query(random)),
            Self::CacheHot => asks.distinct(HOT_KEYS),
            Self::CacheCold => asks.distinct(COLD_KEYS),
            Self::BulkCheck => asks.bulk(args.items(self), random),
            Self::LookupResources => asks.lookups(|list| asks.lookup_resources(list))?,
            Self::LookupSubjects => asks.lookups(|list| asks.lookup_subjects(list))?,
            Self::Write | Self::Import | Self::ReadYourWrites | Self::NewEnemy => Arc::from([]),
        })
    }
}

/// Asks nothing.
pub(super) fn empty() -> Operation {
    Operation::new(Call::Health, &HealthRequest {}, Expected::Serving, 1)
}

/// What queries are made of.
#[derive(Clone, Copy)]
struct WorkloadContext<'a> {
    dataset: &'a Dataset,
    args: &'a WorkloadArgs,
    consistency: Option<&'a Consistency>,
}

impl WorkloadContext<'_> {
    fn check(&self, query: &Query) -> Operation {
        let request = query.to_check(self.consistency.cloned());
        Operation::new(Call::Check, &request, Expected::Decision(query.allowed), 1)
    }

    fn each(&self, count: u64, mut ask: impl FnMut() -> Query) -> Arc<[Operation]> {
        (0..count).map(|_| self.check(&ask())).collect()
    }

    /// Checks of documents of the flat part, as often as `picker` says.
    fn checks(&self, count: u64, mut ask: impl FnMut(u64) -> Query, picker: &DistributionSampler) -> Arc<[Operation]> {
        let mut picks = StdRng::seed_from_u64(count);
        (0..count).map(|_| self.check(&ask(picker.pick(&mut picks)))).collect()
    }

    /// Direct checks, all different, at most as many as there are.
    fn distinct(&self, max_operations: u64) -> Arc<[Operation]> {
        let flat = &self.dataset.flat;
        (0..max_operations.min(flat.pairs())).map(|at| self.check(&flat.nth_pair(at))).collect()
    }

    fn miss(&self, document: u64, random: &mut StdRng) -> Query {
        if random.random() {
            self.dataset.flat.miss(document, random)
        } else {
            self.dataset.nested.miss(self.args.depth, random)
        }
    }

    fn mixed(&self, document: u64, random: &mut StdRng) -> Query {
        match random.random_range(0..10) {
            0..6 => self.dataset.flat.hit(document, random),
            6..9 => self.dataset.nested.hit(self.args.depth, random),
            _ => self.dataset.flat.miss(document, random),
        }
    }

    fn bulk(&self, items: u64, random: &mut StdRng) -> Arc<[Operation]> {
        let flat = &self.dataset.flat;
        let count = (PREPARED_ITEMS / items).max(16);
        let prepared = (0..count).map(|_| {
            let queries: Vec<Query> = (0..items)
                .map(|_| {
                    let document = random.random_range(0..flat.documents());
                    if random.random() { flat.hit(document, random) } else { flat.miss(document, random) }
                })
                .collect();
            let request = CheckBulkPermissionsRequest {
                consistency: self.consistency.cloned(),
                items: queries.iter().map(Query::to_item).collect(),
                with_tracing: false,
            };
            let expected = Expected::Decisions(queries.iter().map(|query| query.allowed).collect());
            Operation::new(Call::BulkCheck, &request, expected, items)
        });
        prepared.collect()
    }

    fn lookups(&self, ask: impl Fn(List) -> Operation) -> Result<Arc<[Operation]>, Failure> {
        let lists = self.dataset.lists.with_length(self.args.hits);
        if !lists.is_empty() {
            return Ok(lists.into_iter().map(ask).collect());
        }
        Err(Failure::usage(match LIST_SIZES.iter().find(|(hits, _)| *hits == self.args.hits) {
            Some((hits, least)) => format!("{hits} hits need --tuples {least} or more"),
            None => "--hits can be 10, 1000 or 10000".to_owned(),
        }))
    }

    fn lookup_resources(&self, list: List) -> Operation {
        let user = ObjectReference { object_type: "user".to_owned(), object_id: list.user() };
        let request = LookupResourcesRequest {
            consistency: self.consistency.cloned(),
            resource_object_type: "doc".to_owned(),
            permission: "view".to_owned(),
            subject: Some(SubjectReference { object: Some(user), optional_relation: String::new() }),
            ..Default::default()
        };
        let expected = Expected::Ids { prefix: list.documents().into(), count: list.hits };
        Operation::new(Call::LookupResources, &request, expected, list.hits)
    }

    fn lookup_subjects(&self, list: List) -> Operation {
        let request = LookupSubjectsRequest {
            consistency: self.consistency.cloned(),
            resource: Some(ObjectReference { object_type: "doc".to_owned(), object_id: list.document() }),
            permission: "view".to_owned(),
            subject_object_type: "user".to_owned(),
            ..Default::default()
        };
        let expected = Expected::Ids { prefix: list.users().into(), count: list.hits };
        Operation::new(Call::LookupSubjects, &request, expected, list.hits)
    }
}
