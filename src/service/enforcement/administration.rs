//! Serves the calls of operators and clients about the enforcement points of a store. A *point* is a process, such as a
//! sidecar, that answers checks from its own replica.
//!
//! The calls list and remove points, set whether their decisions are enforced (the *mode*), compute a digest to compare
//! a point's relationships with, and wait until every node and point decides by a write, or can allow nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use quorate_consistency::{Requirement, Zookie, await_stable};
use quorate_convert::RelationshipDigest;
use quorate_core::engine::CancelToken;
use quorate_core::model::{
    EnforcementModes, Error, ErrorCode, Revision, StoreId, SuspensionScope, TypeEnforcementMode, TypeName, limits,
    millis,
};
use quorate_core::schema::{PointLimits, Question};
use quorate_core::text_encoding::ShellCommand;
use quorate_raft::{Enforcement, EnforcementPoints, PointState};
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{EnforcementLabels, METRICS, seconds};
use quorate_state_machine::{ChangePoints, PointChange, PointRecord};
use quorate_wire::quorate::v1 as wire;

use super::EnforcementService;
use super::relation_scope::{by_type, needed, page};
use super::session::LEASE;
use crate::Call;
use crate::backend::{ZookiePlace, proposal_result, unknown_outcome};

/// The most that a call without a deadline waits beyond the time limit of requests, for a node that does not respond.
const MAX_EXTRA_WAIT: Duration = Duration::from_secs(60);
/// A wait with a shorter deadline is a poll.
const MAX_POLL: Duration = Duration::from_secs(1);

/// The points of a store.
#[derive(Debug, Clone, PartialEq)]
pub struct PointList {
    /// The points, sorted by name.
    pub points: Vec<wire::PointStatus>,
    /// The last index that this node has applied.
    pub index: Revision,
    /// The mode of their decisions for each type. Without one, the decisions are enforced.
    pub modes: Arc<EnforcementModes>,
}

impl EnforcementService {
    /// Waits until every node, and every enforcement point of the store, decides by a state that includes the write with
    /// this zookie, or can no longer allow anything. At the deadline, returns which ones are missing: the write itself
    /// took effect. A change of suspensions in all stores waits for the points of all. A copy first waits for a zookie of
    /// its primary to arrive.
    pub fn enforced(&self, call: Call, zookie: Zookie) -> BoxFuture<'_, Result<Enforcement, Error>> {
        self.wait(call, zookie, false)
    }

    /// The same in a call of its own, after the write was answered. With a short deadline, such a call only asks who is
    /// missing so far, and that is no failure in the metrics.
    pub fn enforced_afterwards(&self, call: Call, zookie: Zookie) -> BoxFuture<'_, Result<Enforcement, Error>> {
        self.wait(call, zookie, call.deadline < monotonic() + MAX_POLL)
    }

    fn wait(&self, call: Call, zookie: Zookie, is_poll: bool) -> BoxFuture<'_, Result<Enforcement, Error>> {
        Box::pin(async move {
            const ELSEWHERE: &str = "this zookie is from another store";
            const FOREIGN: &str = "this zookie is from another cluster";
            let mut history = self.backend.zookie_history(call.store)?;
            // The zookie of a suspension in all stores is one of the default store.
            let is_of_other_store =
                history.primary_store().is_some_and(|it| ![it, StoreId::DEFAULT].contains(&zookie.store));
            if is_of_other_store && history.primary().is_some_and(|(lineage, _)| lineage == zookie.lineage) {
                return Err(Error::new(ErrorCode::InvalidZookie, ELSEWHERE));
            }
            if matches!(self.backend.place_zookie(&history, zookie)?, ZookiePlace::Ahead(_)) {
                history = self.backend.await_primary(call.store, zookie, call.deadline).await?;
            }
            let zookie = match self.backend.place_zookie(&history, zookie)? {
                ZookiePlace::Own | ZookiePlace::Foreign if zookie.store != call.store => {
                    return Err(Error::new(ErrorCode::InvalidZookie, ELSEWHERE));
                }
                ZookiePlace::Own => zookie,
                ZookiePlace::Copied(revision) => self.backend.zookie(call.store, revision)?,
                ZookiePlace::Ahead(_) => return Ok(Enforcement { enforced: false, ..Enforcement::default() }),
                ZookiePlace::Foreign => return Err(Error::new(ErrorCode::ForeignZookie, FOREIGN)),
            };
            // Without a cluster there are no points.
            let Some(points) = self.backend.points() else {
                return Ok(Enforcement { enforced: true, ..Enforcement::default() });
            };
            let begun = monotonic();
            let views = self.backend.views()?;
            let Zookie { store, revision: at, .. } = zookie;
            // Only a state that has the entry shows what it was.
            if !points.has_applied(at, call.deadline).await {
                if !is_poll {
                    METRICS.points.awaited.get_or_create(&EnforcementLabels { outcome: "missing" }).inc();
                }
                return Ok(Enforcement { enforced: false, ..points.enforced(store, at, begun).await });
            }
            // The zookie of a change in all stores is one of the default store.
            let in_all =
                views.suspensions().last_change(SuspensionScope::AllStores, at).filter(|_| store == StoreId::DEFAULT);
            let store = (in_all != Some(at)).then_some(store);
            // The time limit of requests is shorter than the wait for a silent node, and a client that sets none would wait.
            let deadline = match call.stream_deadline {
                Some(_) => call.deadline,
                None => call.deadline + EnforcementPoints::max_node_wait(views.ceiling()).min(MAX_EXTRA_WAIT),
            };
            let mut enforcement = points.enforced_with_nodes(store, at, views.ceiling(), deadline).await;
            // A repeated call about all stores may have changed nothing, while the first one has not arrived.
            let seen = &self.enforced_in_all_stores;
            if let Some(earlier) = in_all.filter(|it| *it < at && it.index() > seen.load(Ordering::Relaxed))
                && enforcement.enforced
            {
                let of_earlier = points.enforced_with_nodes(None, earlier, views.ceiling(), deadline).await;
                if of_earlier.enforced {
                    seen.fetch_max(earlier.index(), Ordering::Relaxed);
                } else {
                    enforcement = of_earlier;
                }
            }
            enforcement.enforced = enforcement.enforced && points.outlast_earlier_leases(LEASE, deadline).await;
            // A silent node may answer under its read lease for longer than its ceiling.
            if enforcement.enforced
                && let Err(error) = await_stable(&**views, at, deadline).await
            {
                if !is_poll {
                    return Err(unknown_outcome(error));
                }
                enforcement.enforced = false;
            }
            if is_poll && !enforcement.enforced {
                return Ok(enforcement);
            }
            METRICS.points.wait.observe(seconds(monotonic().duration_since(begun)));
            let outcome = if enforcement.enforced { "enforced" } else { "missing" };
            METRICS.points.awaited.get_or_create(&EnforcementLabels { outcome }).inc();
            Ok(enforcement)
        })
    }

    /// The enforcement points of the store.
    pub fn list_points(&self, call: Call) -> BoxFuture<'_, Result<PointList, Error>> {
        Box::pin(async move {
            // So that every point that was registered before the call is included.
            let index = self.backend.read_context(call, Requirement::FullyConsistent).await?.view.revision();
            let Some(points) = self.backend.points() else {
                return Ok(PointList { points: Vec::new(), index, modes: Arc::default() });
            };
            let table = points.table();
            self.backend.await_stable_state(call.deadline).await?;
            let modes = table.modes(call.store).cloned().unwrap_or_default();
            let registered: Vec<_> = table.of(call.store).collect();
            if registered.is_empty() {
                return Ok(PointList { points: Vec::new(), index, modes });
            }
            let states: BTreeMap<u64, PointState> =
                points.survey(call.store, call.deadline).await?.into_iter().collect();
            let nodes = states.values().map(|state| state.node).collect();
            let (in_shadow_mode, clock_jumps) = join(points.in_shadow_mode(&nodes), points.clock_jumps(&nodes)).await;
            let question = |text: &String| {
                let (resource_type, permission) = text.split_once('#').unwrap_or((text.as_str(), ""));
                wire::PointQuestion { resource_type: resource_type.to_owned(), permission: permission.to_owned() }
            };
            let status = |(instance, point): (u64, &Arc<PointRecord>)| {
                let state = states.get(&instance).copied().unwrap_or_default();
                wire::PointStatus {
                    name: point.name.to_string(),
                    instance,
                    version: point.version.clone(),
                    questions: point.questions.iter().map(question).collect(),
                    registered_at: point.registered_at.index(),
                    confirmed: state.confirmed,
                    lease_left_ms: u32::try_from(state.lease_left.as_millis()).unwrap_or(u32::MAX),
                    fenced: point.evicted_at.is_some(),
                    max_staleness_ms: table.max_staleness(instance).map_or(0, millis),
                    node: state.node.0,
                    shadow: in_shadow_mode.contains(&instance),
                    clock_jump_ms: clock_jumps.get(&instance).copied().unwrap_or(0),
                }
            };
            let mut points: Vec<wire::PointStatus> = registered.into_iter().map(status).collect();
            points.sort_by(|a, b| (&a.name, a.instance).cmp(&(&b.name, b.instance)));
            Ok(PointList { points, index, modes })
        })
    }

    /// Changes the mode of all enforcement points' decisions about a type, at one index.
    pub fn set_point_mode(
        &self,
        call: Call,
        resource_type: TypeName,
        setting: Option<TypeEnforcementMode>,
    ) -> BoxFuture<'_, Result<Zookie, Error>> {
        Box::pin(async move {
            let change = PointChange::SetMode { resource_type, setting };
            let applied = self.backend.propose(call, ChangePoints { store: call.store, change }.into()).await?;
            let result = proposal_result::<ChangePoints>(applied)?;
            result.outcome.map_err(|_| {
                let message = format!("the limit of {} types with a mode is reached", limits::POINT_MODES);
                Error::new(ErrorCode::ResourceExhausted, message)
            })?;
            Ok(self.backend.receipt(call.store, result.revision, result.repeated)?.zookie)
        })
    }

    /// Removes an enforcement point once it can no longer allow anything. A live one registers again.
    pub fn remove_point(&self, call: Call, instance: u64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let points = self
                .backend
                .points()
                .filter(|points| points.table().of(call.store).any(|(known, _)| known == instance));
            let Some(points) = points else {
                self.backend.await_stable_state(call.deadline).await?;
                let status = ShellCommand::new("edge status").store(self.backend.suggested_name(call.store));
                let message = format!("there is no enforcement point {instance:016x} in this store; see `{status}`");
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            };
            points.remove(call.store, instance, call.deadline).await
        })
    }

    /// A digest of the relationships that `questions` need, at an index.
    pub fn digest_scope<'a>(
        &'a self,
        call: Call,
        questions: Vec<Question>,
        at: Revision,
        bounds: &'a PointLimits,
    ) -> BoxFuture<'a, Result<RelationshipDigest, Error>> {
        Box::pin(async move {
            bounds.check(&questions)?;
            let read_context = self.backend.read_context(call, Requirement::AtExactSnapshot(at)).await?;
            let digest = move |cancel_token: &CancelToken| {
                let relations = needed(&read_context, &questions, false)?.relations;
                let mut digest = RelationshipDigest::default();
                for (resource_type, relations) in by_type(&relations) {
                    let mut after = None;
                    loop {
                        if !cancel_token.waits() {
                            return Err(Error::new(ErrorCode::DeadlineExceeded, "the scope could not be read in time"));
                        }
                        let (rows, next) =
                            page(read_context.view.as_ref(), &resource_type, &relations, after.as_ref())?;
                        rows.iter().for_each(|row| digest.add(&row.tuple));
                        after = next;
                        if after.is_none() {
                            break;
                        }
                    }
                }
                Ok(digest)
            };
            self.backend.pool.evaluate(call.deadline, digest).await
        })
    }
}
