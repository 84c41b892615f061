//! The `Backend` that all services share: the node's views (read-only snapshots of a store), its Raft log and
//! changelog, the compiled schemas, and the thread pool for evaluations.
//!
//! A service reads through a [`ReadContext`] (`contexts`, `past`, `query_state`, `stability`), and writes by
//! proposing a command (`authors`, `disk_reserve`, `idempotency`). This module does not depend on any service.

mod authors;
mod contexts;
mod disk_reserve;
mod freshness;
mod gates;
mod idempotency;
mod past;
mod query_state;
mod read_context;
mod stability;
mod store_state;
mod zookie_origins;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub(crate) use disk_reserve::is_lack_of_space;
pub use idempotency::WriteReceipt;
pub(crate) use idempotency::{Precheck, keyed, proposal_result};
pub use query_state::QueryState;
use quorate_consistency::{ChangeSource, Requirement, ViewSource, Zookie};
use quorate_core::model::limits::READER_TIMEOUT;
use quorate_core::model::{Error, ErrorCode, Lineage, Revision, StoreId};
pub use quorate_raft::with_author;
use quorate_raft::{EnforcementPoints, Propose};
use quorate_runtime::sharing::Client;
use quorate_runtime::telemetry::METRICS;
use quorate_state_machine::{Applied, CommandBody, FeatureLevel};
pub(crate) use read_context::{ReadContext, SchemaChoice};
pub(crate) use stability::{PendingCheck, ReadPath, unknown_outcome};
pub(crate) use store_state::{STORE_STATE, refuse_content_change, require_state};
use tokio_util::sync::CancellationToken;
pub(crate) use zookie_origins::ZookiePlace;

use crate::Call;
use crate::overload::EvaluationPool;
use crate::schema_cache::SchemaCache;
use crate::stream_sender::StreamLimits;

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

/// The parts of a node that the services work through.
pub(crate) struct Backend {
    member: OnceLock<Member>,
    /// Why a node that is a member has not attached its parts yet.
    pub(crate) absence: OnceLock<Explanation>,
    /// Only set in a cluster.
    points: OnceLock<Arc<EnforcementPoints>>,
    /// Whether a task publishes jobs while this node leads.
    pub(crate) has_publisher: AtomicBool,
    /// Only set on a node.
    pub(crate) keyring: OnceLock<Arc<quorate_runtime::security::Keyring>>,
    pub(crate) stopping: CancellationToken,
    pub(crate) schemas: Arc<SchemaCache>,
    pub(crate) pool: EvaluationPool,
    pub(crate) limits: ServiceLimits,
    pub(crate) reader_timeout: Duration,
}

type Explanation = Box<dyn Fn() -> String + Send + Sync>;

/// The parts that a node has once it is a member.
struct Member {
    views: Arc<dyn ViewSource>,
    log: Arc<dyn Propose>,
    changes: Arc<dyn ChangeSource>,
}

impl Backend {
    /// The backend of a node that is not a member yet, with a pool of its own.
    pub(crate) fn new(limits: ServiceLimits) -> Self {
        Self::with_pool(limits, EvaluationPool::new(limits.concurrent_evaluations, limits.evaluation_wait))
    }

    pub(crate) fn with_pool(limits: ServiceLimits, pool: EvaluationPool) -> Self {
        Self {
            member: OnceLock::new(),
            absence: OnceLock::new(),
            points: OnceLock::new(),
            keyring: OnceLock::new(),
            has_publisher: AtomicBool::new(false),
            stopping: CancellationToken::new(),
            schemas: Arc::default(),
            pool,
            limits,
            reader_timeout: READER_TIMEOUT,
        }
    }

    pub(crate) fn attach(&self, views: Arc<dyn ViewSource>, log: Arc<dyn Propose>, changes: Arc<dyn ChangeSource>) {
        // A second call would come from the same node; the first parts stay in place.
        let _ = self.member.set(Member { views, log, changes });
    }

    pub(crate) fn attach_points(&self, points: Arc<EnforcementPoints>) {
        let _ = self.points.set(points);
    }

    pub(crate) fn points(&self) -> Option<&Arc<EnforcementPoints>> {
        self.points.get()
    }

    /// The time limits of a stream that answers `call`. A reader that is too slow gets the advice.
    pub(crate) fn stream_limits(&self, call: Call, advice: &'static str) -> StreamLimits {
        let unread = self.pool.unread.clone();
        StreamLimits { deadline: call.stream_deadline, reader_timeout: self.reader_timeout, advice, unread }
    }

    /// See [`Propose::sheds_write`].
    pub(crate) fn sheds_write(&self, client: &dyn Fn() -> Option<Client>) -> bool {
        self.member.get().is_some_and(|member| member.log.sheds_write(client))
    }

    /// See [`Propose::leads`].
    pub(crate) fn leads(&self) -> bool {
        self.member.get().is_some_and(|member| member.log.leads())
    }

    fn member(&self) -> Result<&Member, Error> {
        const MESSAGE: &str = "this node is not a member of a cluster yet: run `quorate cluster init` or \
                               `quorate cluster join`";
        let why = || self.absence.get().map_or_else(|| MESSAGE.to_owned(), |explain| explain());
        self.member.get().ok_or_else(|| Error::new(ErrorCode::Unavailable, why()))
    }

    pub(crate) fn views(&self) -> Result<&Arc<dyn ViewSource>, Error> {
        Ok(&self.member()?.views)
    }

    pub(crate) async fn propose(&self, call: Call, body: CommandBody) -> Result<Applied, Error> {
        if let Some(shortage) = self.member()?.log.disk_shortage()
            && let Some(earlier) = Box::pin(self.check_reserve(call, &body, shortage)).await?
        {
            return Ok(earlier);
        }
        if let Some(lack) = self.lack_of_room(&body)?
            && let Some(earlier) = Box::pin(self.check_limit(call, &body, lack)).await?
        {
            return Ok(earlier);
        }
        let body = authors::authored(self.views()?.level(), body);
        let applied = self.member()?.log.propose(body, call.deadline).await?;
        METRICS.writes.inc();
        if let Some(quorate_state_machine::Refusal::ClusterKey(quorate_state_machine::KeyRefusal::AuthorRemoved)) =
            applied.outcome.refusal()
        {
            return Err(Error::new(ErrorCode::PermissionDenied, "the key of this call was removed"));
        }
        read_only_error(&applied).map_or(Ok(applied), Err)
    }

    pub(crate) fn changes(&self) -> Result<Arc<dyn ChangeSource>, Error> {
        Ok(Arc::clone(&self.member()?.changes))
    }

    pub(crate) fn lineage(&self) -> Result<Lineage, Error> {
        Ok(self.member()?.views.lineage())
    }

    /// The zookie of a state of `store`.
    pub(crate) fn zookie(&self, store: StoreId, revision: Revision) -> Result<Zookie, Error> {
        Ok(Zookie { lineage: self.lineage()?, shard: 0, revision, store })
    }

    /// Refuses a call if the state is below the feature level that the call needs, as that of an old backup can be. `what`
    /// begins the refusal, as in `queries by time need`.
    pub(crate) async fn require_level(&self, deadline: Instant, needed: FeatureLevel, what: &str) -> Result<(), Error> {
        let views = self.views()?;
        if views.level() < needed {
            // This node may only lack the entry that raised the level.
            views.view(StoreId::DEFAULT, Requirement::FullyConsistent, deadline).await?;
        }
        let level = views.level();
        if level >= needed {
            return Ok(());
        }
        let message =
            format!("{what} feature level {needed}, but the cluster is at {level}; see `quorate cluster upgrade`");
        Err(Error::new(ErrorCode::WrongState, message))
    }

    /// Refuses a store that no longer exists, or that does not serve the call in its state.
    pub(crate) fn require_store(&self, call: Call) -> Result<(), Error> {
        let views = self.views()?;
        if call.store != StoreId::DEFAULT && !views.directory().has_store(call.store)? {
            return Err(deleted_meanwhile());
        }
        store_state::require_state_for(&**views, call)
    }
}

/// The error for a command of any kind that was refused because its store takes part in a migration, or did.
fn read_only_error(applied: &Applied) -> Option<Error> {
    let (state, message) = match applied.outcome.refusal()? {
        quorate_state_machine::Refusal::StoreReadOnly { writer } => (
            "read_only",
            format!(
                "the store is read-only for everybody but `quorate migrate` with the key {writer}; write to the migration's \
                 source, or run `quorate store promote`"
            ),
        ),
        quorate_state_machine::Refusal::StorePromoted => (
            "promoted",
            "the store was promoted, so its migration must stop; to migrate into the store again, run `quorate store read-only`"
                .to_owned(),
        ),
        quorate_state_machine::Refusal::MoveSuperseded => ("read_only", "a later run of the move has taken over".to_owned()),
        quorate_state_machine::Refusal::Copy(refusal) => return Some(crate::stores::copy_refusal_error(*refusal)),
        quorate_state_machine::Refusal::StoreNotOpen(state) => return Some(store_state::not_open(*state)),
        _ => return None,
    };
    Some(Error::new(ErrorCode::WrongState, format!("nothing was written: {message}")).with(STORE_STATE, state))
}

/// The error for a store that was deleted after a request had found it. If this node lagged, another store may have had
/// its name for long: so the client should ask again.
fn deleted_meanwhile() -> Error {
    const MESSAGE: &str =
        "the store was deleted during this request; try again, since there may be a new one with its name";
    Error::new(ErrorCode::StoreGone, MESSAGE)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_state_machine::{CommandBody, RaiseLevel};

    use super::*;
    use crate::testing::{TestNode, call};

    #[tokio::test]
    async fn only_a_cluster_below_the_level_is_refused_and_no_node_that_is_behind() {
        let (node, services) = TestNode::start_at_first_level();
        let require = |needed| services.backend.require_level(call().deadline, needed, "sources need");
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
