//! An immutable snapshot of an edge's replica at one log index, and the evaluation of queries on it. Each index has a
//! new `State`. Besides relationships and schemas, a state has the suspended subjects, the *floors* (the minimum
//! consistency levels of object types) and the *modes* (whether gateways enforce the edge's decisions).

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use quorate_audit::PATH_LIMITS;
use quorate_convert::Zookie;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{self, Budget, CheckContext, CheckError, CheckItem, Explanation, Plan};
use quorate_core::graph::{GraphSize, GraphView};
use quorate_core::model::{
    Decision, EnforcementModes, Error, Floors, Language, ObjectRef, RelationName, Revision, Rollout, RolloutBy,
    SilenceLimit, SubjectMap, SuspendedSubjects, SuspensionStart, TimeBounds, TimestampMs, TypeName, millis,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::{Schema, SilentSources};
use quorate_core::store::TupleRow;
use quorate_wire::quorate::v1::{FollowedSchema, PointFloors, PointModes};

use crate::clock;

/// Relations of types. All relationships of each are held.
pub(crate) type Relations = BTreeSet<(TypeName, RelationName)>;

/// The active schema, compiled for checks, and the one that is being rolled out.
#[derive(Debug)]
pub(crate) struct Schemas {
    pub(crate) in_force: Plan,
    pub(crate) rolled_out: Option<(Rollout, Plan)>,
    /// The relations that are held, each with all of its relationships.
    pub(crate) relations: Relations,
    /// The schemas as the node sent them.
    pub(crate) sent: FollowedSchema,
}

/// The suspended subjects; `None` if the source of the state knows nothing of suspensions.
pub(crate) type SentSuspensions = Option<SubjectMap<SuspensionStart>>;

/// The same for the engine.
pub(crate) fn to_suspended(sent: &SentSuspensions) -> SuspendedSubjects {
    sent.clone().filter(|sent| !sent.is_empty()).map_or(SuspendedSubjects::NONE, SuspendedSubjects::new)
}

/// The relationships of the scope at one index, with the schema of that index.
pub(crate) struct State {
    pub(crate) zookie: Zookie,
    /// The hash of the cluster's log up to this state; 0 if its source has none.
    pub(crate) history_hash: u64,
    /// The index of the last change to the relationships, the schemas or the suspensions.
    pub(crate) changed: Revision,
    pub(crate) view: GraphView,
    pub(crate) schemas: Arc<Schemas>,
    /// The cluster's time in this state.
    pub(crate) time: TimestampMs,
    pub(crate) size: GraphSize,
    /// The modes, which say whose decisions count at gateways.
    pub(crate) modes: Arc<EnforcementModes>,
    /// The same as the node sent it.
    pub(crate) sent_modes: Option<PointModes>,
    /// The floors, which answers must meet.
    pub(crate) floors: Arc<Floors>,
    /// The same as the node sent it.
    pub(crate) sent_floors: Option<PointFloors>,
    /// The maximum silences of sources, which come with the floors.
    pub(crate) silence_limits: Arc<[SilenceLimit]>,
    /// The subjects that are denied everything.
    pub(crate) suspended: SuspendedSubjects,
    /// The same as the node sent it.
    pub(crate) sent_suspensions: SentSuspensions,
}

impl State {
    pub(crate) fn revision(&self) -> Revision {
        self.zookie.revision
    }

    /// The first state with these relationships and schemas.
    pub(crate) fn since(&self) -> Zookie {
        Zookie { revision: self.changed, ..self.zookie }
    }

    /// The time for expirations: the later of the cluster's and the local one.
    pub(crate) fn now(&self) -> TimeBounds {
        clock::time_bounds(self.time).at_least(self.time.into())
    }

    /// The same for a state that may lack the writes of the last `age`. Those may have renewed a ban, so what has expired since
    /// then grants nothing, and still excludes.
    pub(crate) fn now_at_age(&self, age: Duration) -> TimeBounds {
        let now = self.now();
        if Mutant::EdgeEndsBansByClock.is_on() {
            return now;
        }
        TimeBounds { earliest: TimestampMs(now.earliest.0.saturating_sub(millis(age))), ..now }
    }

    pub(crate) fn schema(&self) -> &Schema {
        self.schemas.in_force.schema()
    }

    /// The schema in force, and the one that is being rolled out.
    pub(crate) fn schemas(&self) -> Vec<&Schema> {
        let rolled_out = self.schemas.rolled_out.as_ref().map(|(_, plan)| &**plan.schema());
        [self.schema()].into_iter().chain(rolled_out).collect()
    }

    pub(crate) fn language(&self) -> Language {
        let sent = &self.schemas.sent.language;
        Language::ALL.into_iter().find(|language| language.name() == sent).unwrap_or(Language::Spicedb)
    }

    /// The schema for a check. For a subject `type:id#relation`, the object decides which one.
    pub(crate) fn plan(&self, resource: &ObjectRef, subject: &ObjectRef) -> &Plan {
        self.chosen(|rollout| rollout.covers_check(resource, subject))
    }

    /// The schema for a list that is requested for an object.
    pub(crate) fn plan_for_list(&self, asked_for: &ObjectRef) -> &Plan {
        self.chosen(|rollout| rollout.has(asked_for))
    }

    /// The rollout that divides a list of subjects or of resources, with the active and the new schema.
    pub(crate) fn division(&self, listed: RolloutBy) -> Option<(Rollout, [&Plan; 2])> {
        let (rollout, new) = self.schemas.rolled_out.as_ref()?;
        rollout.divides_list_of(listed).then_some((*rollout, [&self.schemas.in_force, new]))
    }

    fn chosen(&self, is_in: impl Fn(&Rollout) -> bool) -> &Plan {
        match &self.schemas.rolled_out {
            Some((rollout, plan)) if is_in(rollout) => plan,
            Some(_) | None => &self.schemas.in_force,
        }
    }

    /// What the engine needs besides a query with this context.
    pub(crate) fn check_context(&self, now: TimeBounds, context: CaveatContext) -> CheckContext {
        CheckContext { now, context, suspended: self.suspended.clone() }
    }

    /// Fails if a permission depends on a source that has exceeded its maximum silence. The cluster's clock comes with each
    /// lease and runs on without the cluster, so this machine's clock counts only while that of the cluster is unknown.
    pub(crate) fn refuse_silent(
        &self,
        plan: &Plan,
        object_type: &TypeName,
        permission: &RelationName,
    ) -> Result<(), Error> {
        if Mutant::EdgeIgnoresSilence.is_on() {
            return Ok(());
        }
        if self.silence_limits.is_empty() {
            return Ok(());
        }
        let now = match clock::cluster_clock_ms() {
            0 => self.now().latest,
            time => TimestampMs(time),
        };
        SilentSources::among(&self.silence_limits, self.revision(), now).refuse(plan.schema(), object_type, permission)
    }

    /// The same for a check.
    pub(crate) fn refuse_silent_check(&self, item: &CheckItem) -> Result<(), Error> {
        self.refuse_silent(
            self.plan(&item.resource, &item.subject.object),
            &item.resource.object_type,
            &item.permission,
        )
    }

    /// The answer to one query, as if the state were current.
    pub(crate) fn check(&self, item: &CheckItem, budget: &Budget) -> Result<Decision, CheckError> {
        self.check_at(self.now(), item, budget)
    }

    /// The answer to one query.
    pub(crate) fn check_at(&self, now: TimeBounds, item: &CheckItem, budget: &Budget) -> Result<Decision, CheckError> {
        let CheckItem { resource, permission, subject, context } = item;
        let check_context = self.check_context(now, context.clone());
        let plan = self.plan(resource, &subject.object);
        engine::refuse_attribute(plan, item)?;
        Ok(engine::check(plan, &self.view, resource, permission, subject, &check_context, budget)?.decision)
    }

    /// The explanation of an answer, for the audit log.
    pub(crate) fn explain(
        &self,
        now: TimeBounds,
        item: &CheckItem,
        budget: &Budget,
    ) -> Result<Explanation, CheckError> {
        let plan = self.plan(&item.resource, &item.subject.object);
        Ok(engine::explain(plan, &self.view, item, now, &self.suspended, budget, PATH_LIMITS)?.1)
    }

    /// Visits all relationships, in no particular order.
    pub(crate) fn all(&self, visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>) {
        self.view.all(visit);
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("index", &self.view.revision()).finish_non_exhaustive()
    }
}
