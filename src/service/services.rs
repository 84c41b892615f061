//! What all use cases share: the node's parts that they work through, the compiled schemas and the evaluation pool.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use quorate_consistency::{ChangeSource, Requirement, ViewSource, Zookie};
use quorate_core::model::{Error, ErrorCode, Language, Revision, SchemaVersionId, StoreId, limits};
use quorate_raft::{Applied, CommandBody, EnforcementPoints, FeatureLevel, Propose};
use quorate_runtime::telemetry::METRICS;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::evaluation_pool::EvaluationPool;
use crate::history::Past;
use crate::load_shedding::AdmissionControl;
use crate::read_context::StalenessBound;
use crate::schema_cache::SchemaCache;
use crate::shadow::ShadowWorker;
use crate::stream_sender::StreamLimits;

/// A stream ends if its reader reads nothing for this long.
const READER_PATIENCE: Duration = Duration::from_secs(60);
/// Apply reads this many stored rows in about a millisecond.
const NEAR_ROWS: usize = 1_000;

/// Limits of a node that an operator can set.
#[derive(Debug, Clone, Copy)]
pub struct ServiceLimits {
    /// Evaluations that run at the same time. 0 runs each on the calling thread: for a simulation, in which one thread
    /// decides the order of everything.
    pub concurrent_evaluations: usize,
    /// How long an evaluation may wait for its turn during a burst; a tenth of that under constant load.
    pub evaluation_wait: Duration,
    /// Time limit of a request if the client sets no deadline, and always of one page of a long read.
    pub request_timeout: Duration,
}

/// The parameters of a request besides its content.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// The store that it is about.
    pub store: StoreId,
    /// The language of that store, which determines the valid names.
    pub language: Language,
    /// When its answer becomes useless.
    pub deadline: Instant,
    /// When a stream that answers it must have ended; `None` if it may continue as long as it is read.
    pub stream_deadline: Option<Instant>,
    /// The greatest age of the state that answers it, whatever else it asks for.
    pub staleness: StalenessBound,
    /// The released version of the schema that judges it; `None` for the active one.
    pub version: Option<SchemaVersionId>,
    /// What it says about the past.
    pub past: Past,
}

/// The use cases. Created when the node starts, so that the public API can listen. While the node is not a member of a
/// cluster, all answers are `Unavailable`, until [`Services::attach`].
pub struct Services {
    member: OnceLock<Member>,
    /// Only set in a cluster.
    points: OnceLock<Arc<EnforcementPoints>>,
    ready: watch::Sender<bool>,
    pub(crate) stopping: CancellationToken,
    pub(crate) schemas: Arc<SchemaCache>,
    pub(crate) pool: EvaluationPool,
    pub(crate) shadows: ShadowWorker,
    pub(crate) limits: ServiceLimits,
    pub(crate) reader_patience: Duration,
    /// Stored rows that apply may read for one filter. Larger searches take place before.
    pub(crate) near_rows: usize,
    /// A permit for each running import.
    pub(crate) imports: Semaphore,
    /// One permit, for the validation of files that runs.
    pub(crate) playground: Arc<Semaphore>,
}

/// The parts that a node has once it is a member.
struct Member {
    views: Arc<dyn ViewSource>,
    log: Arc<dyn Propose>,
    changes: Arc<dyn ChangeSource>,
}

impl Services {
    /// The use cases of a node that is not a member yet.
    #[must_use]
    pub fn new(limits: ServiceLimits) -> Self {
        Self {
            member: OnceLock::new(),
            points: OnceLock::new(),
            ready: watch::Sender::new(false),
            stopping: CancellationToken::new(),
            schemas: Arc::new(SchemaCache::default()),
            pool: EvaluationPool::new(limits.concurrent_evaluations, limits.evaluation_wait),
            shadows: ShadowWorker::default(),
            limits,
            reader_patience: READER_PATIENCE,
            near_rows: NEAR_ROWS,
            imports: Semaphore::new(limits::CONCURRENT_IMPORTS),
            playground: Arc::new(Semaphore::new(1)),
        }
    }

    /// Sets how many stored rows apply reads at most for one filter, as if each took long.
    #[must_use]
    pub fn with_near_rows(self, near_rows: usize) -> Self {
        Self { near_rows, ..self }
    }

    /// The use cases of another store in the same process, on the same threads.
    #[must_use]
    pub fn beside(&self) -> Self {
        let no_threads = ServiceLimits { concurrent_evaluations: 0, ..self.limits };
        let playground = Arc::clone(&self.playground);
        Self { pool: self.pool.clone(), playground, limits: self.limits, ..Self::new(no_threads) }
    }

    /// Connects the node's own parts, once it is a member of a cluster. Only the first call has an effect: a node never
    /// changes its cluster.
    pub fn attach(&self, views: Arc<dyn ViewSource>, log: Arc<dyn Propose>, changes: Arc<dyn ChangeSource>) {
        // A second call would come from the same node; the first parts stay in place.
        let _ = self.member.set(Member { views, log, changes });
    }

    /// Connects the cluster's enforcement points. Must precede [`Services::attach`]: no write is answered without them.
    pub fn attach_points(&self, points: Arc<EnforcementPoints>) {
        let _ = self.points.set(points);
    }

    pub(crate) fn points(&self) -> Option<&Arc<EnforcementPoints>> {
        self.points.get()
    }

    /// Sets whether the node is ready for requests.
    pub fn set_ready(&self, ready: bool) {
        self.ready.send_if_modified(|known| std::mem::replace(known, ready) != ready);
    }

    /// Whether the node is ready for requests, now and from now on.
    #[must_use]
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// The door, which can refuse requests for evaluations before they are read.
    #[must_use]
    pub fn door(&self) -> AdmissionControl {
        self.pool.door()
    }

    /// Time limit of a request if the client sets none.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.limits.request_timeout
    }

    /// The time limits of a stream that answers `call`. A reader that is too slow gets the advice.
    pub(crate) fn stream_terms(&self, call: Call, advice: &'static str) -> StreamLimits {
        StreamLimits { deadline: call.stream_deadline, patience: self.reader_patience, advice }
    }

    fn member(&self) -> Result<&Member, Error> {
        const MESSAGE: &str = "this node is not a member of a cluster yet: run `quorate cluster init` or \
                               `quorate cluster join`";
        self.member.get().ok_or_else(|| Error::new(ErrorCode::Unavailable, MESSAGE))
    }

    pub(crate) fn views(&self) -> Result<&Arc<dyn ViewSource>, Error> {
        Ok(&self.member()?.views)
    }

    pub(crate) async fn propose(&self, call: Call, body: CommandBody) -> Result<Applied, Error> {
        let body = self.authored(call, body).await?;
        let applied = self.member()?.log.propose(body, call.deadline).await?;
        METRICS.writes.inc();
        Ok(applied)
    }

    pub(crate) fn changes(&self) -> Result<Arc<dyn ChangeSource>, Error> {
        Ok(Arc::clone(&self.member()?.changes))
    }

    /// Ends everything that has no end of its own, because this node stops.
    pub fn stop(&self) {
        self.stopping.cancel();
        self.shadows.stop();
    }

    pub(crate) fn lineage(&self) -> Result<u64, Error> {
        Ok(self.member()?.views.lineage())
    }

    /// The zookie of a state of `store`.
    pub(crate) fn zookie(&self, store: StoreId, revision: Revision) -> Result<Zookie, Error> {
        Ok(Zookie { lineage: self.lineage()?, shard: 0, revision, store })
    }
}

// Commands that need a feature level of the cluster.

impl Services {
    /// Refuses a command if the cluster is below the feature level that it needs. If only this node is, it may lack the
    /// entry that raised the level: then it first applies all that was acknowledged before this call, and looks again.
    /// `what` begins the refusal, as in `sources need`.
    pub(crate) async fn require_level(&self, deadline: Instant, needed: FeatureLevel, what: &str) -> Result<(), Error> {
        let views = self.views()?;
        if views.level() >= needed {
            return Ok(());
        }
        views.view(StoreId::DEFAULT, Requirement::FullyConsistent, deadline).await?;
        let level = views.level();
        if level >= needed {
            return Ok(());
        }
        let message =
            format!("{what} feature level {needed}, but the cluster is at {level}; see `quorate cluster upgrade`");
        Err(Error::new(ErrorCode::WrongState, message))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_raft::{CommandBody, RaiseLevel};

    use super::*;
    use crate::testing::{TestNode, call};

    #[tokio::test]
    async fn only_a_cluster_below_the_level_is_refused_and_no_node_that_is_behind() {
        let (node, services) = TestNode::start();
        let require = |needed| services.require_level(call().deadline, needed, "sources need");
        let refused = require(FeatureLevel::INGESTION).await.expect_err("the cluster is at the first level");
        assert_eq!(refused.code, ErrorCode::WrongState);
        assert_eq!(
            refused.message,
            "sources need feature level 6, but the cluster is at 1; see `quorate cluster upgrade`"
        );
        // Another node's answer said that the level was raised, and this one applies it only when it asks.
        let raise = RaiseLevel { to: FeatureLevel::INGESTION, members: BTreeSet::new() };
        node.meanwhile.lock().push_back(CommandBody::RaiseLevel(raise));
        node.asked.lock().clear();
        for _ in 0..2 {
            assert_eq!(require(FeatureLevel::INGESTION).await, Ok(()));
            assert_eq!(*node.asked.lock(), [Requirement::FullyConsistent], "it asks only once");
        }
    }
}
