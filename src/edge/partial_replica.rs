//! An in-memory replica of the relationships that some permissions depend on, built like an edge's but without a lease.
//! It is for programs that need each state in order but decide no access, such as outputs, which export permissions to
//! other systems.

use quorate_convert::Zookie;
use quorate_core::engine::Plan;
use quorate_core::graph::GraphView;
use quorate_core::model::{Error, RelationName, Rollout, RolloutShare, SuspendedSubjects, TimestampMs, TypeName};
use quorate_core::mutant::Mutant;
use quorate_core::schema::SilentSources;
use quorate_wire::quorate::v1::HeldState;
use quorate_wire::quorate::v1::follow_response::Message;

use crate::state::State;
use crate::state_builder::{StateBuilder, StateBuilderError};

/// The relationships behind some queries, from the messages of `EdgeService.Follow`.
#[derive(Default)]
pub struct PartialReplica(StateBuilder);

/// These relationships at one index of the log.
#[derive(Debug)]
pub struct PartialReplicaState(State);

/// Why messages do not result in a state. Everything received must be discarded.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct PartialReplicaError(#[from] StateBuilderError);

impl PartialReplica {
    /// Processes the next message of a stream. Ignores messages for enforcement points, such as leases.
    pub fn take(&mut self, message: Message) -> Result<(), PartialReplicaError> {
        match message {
            Message::Following(following) => self.0.following(&following)?,
            Message::Schema(schema) => self.0.schema(schema)?,
            Message::Relationships(page) => self.0.relationships(page)?,
            Message::Loaded(loaded) => self.0.loaded(&loaded)?,
            Message::Changes(changes) => self.0.changes(changes)?,
            Message::Progress(progress) => self.0.progress(&progress)?,
            Message::Suspensions(suspensions) => self.0.suspensions(&suspensions)?,
            Message::Floors(floors) => self.0.floors(floors)?,
            Message::Modes(_) | Message::Registered(_) | Message::Granted(_) | Message::Fenced(_) => {}
        }
        Ok(())
    }

    /// The state from which a stream can continue: its lineage, its index, and the proof of its history.
    #[must_use]
    pub fn reached(&self) -> Option<HeldState> {
        self.0.held_state()
    }

    /// The newest state, if it was not returned before.
    pub fn state(&mut self) -> Option<PartialReplicaState> {
        self.0.state().map(PartialReplicaState)
    }
}

impl PartialReplicaState {
    /// The zookie of the state.
    #[must_use]
    pub fn zookie(&self) -> Zookie {
        self.0.zookie
    }

    /// The relationships. Reports relations that the queries do not need as not held.
    #[must_use]
    pub fn view(&self) -> &GraphView {
        &self.0.view
    }

    /// The rollout, if its version decides any check.
    #[must_use]
    pub fn rollout(&self) -> Option<Rollout> {
        let (rollout, _) = self.0.schemas.rolled_out.as_ref()?;
        (rollout.share != RolloutShare::NONE && !Mutant::TablesIgnoreRollout.is_on()).then_some(*rollout)
    }

    /// The schema versions that decide checks, compiled: one, or the active and the new one.
    #[must_use]
    pub fn plans(&self) -> Vec<&Plan> {
        let active = &self.0.schemas.in_force;
        match self.rollout().zip(self.0.schemas.rolled_out.as_ref()) {
            None => vec![active],
            Some((rollout, (_, new))) if rollout.divides_checks() => vec![active, new],
            Some((_, (_, new))) => vec![new],
        }
    }

    /// From which of the cluster's times an edge with this state would refuse a permission, and why; `None` if never.
    #[must_use]
    pub fn refusal(&self, object_type: &TypeName, permission: &RelationName) -> Option<(TimestampMs, Error)> {
        if Mutant::TablesIgnoreSilence.is_on() {
            return None;
        }
        let limits = &self.0.silence_limits;
        let mut times: Vec<TimestampMs> = limits.iter().map(|limit| limit.deadline()).chain([TimestampMs(0)]).collect();
        times.retain(|time| time.0 < u64::MAX);
        times.sort_unstable();
        times.into_iter().find_map(|time| {
            let silent = SilentSources::among(limits, self.0.revision(), time);
            let refuse = |plan: &Plan| silent.refuse(plan.schema(), object_type, permission).err();
            self.plans().into_iter().find_map(refuse).map(|error| (time, error))
        })
    }

    /// The subjects that are denied everything, if the stream was asked for them.
    #[must_use]
    pub fn suspended(&self) -> &SuspendedSubjects {
        &self.0.suspended
    }

    /// The time for expirations.
    #[must_use]
    pub fn now(&self) -> TimestampMs {
        self.0.now().earliest
    }
}
