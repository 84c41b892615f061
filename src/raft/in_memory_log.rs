//! A stand-in for the Raft log, without other nodes and without a disk, for a store that lives as long as a test. A
//! proposed command is applied directly, by the same state machine as on every node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_core::model::SuspensionHistory;
use quorate_runtime::clock::wall_clock;
use quorate_state_machine::apply::{Applier, Apply, FloorTable, RunningShadows};
use quorate_state_machine::entry::{Entry, LogPosition, Payload};
use quorate_state_machine::{
    Applied, ChangeSuspensions, Command, CommandBody, FeatureLevel, RaiseLevel, SupportedLevels, codec,
};
use quorate_storage::store::{StateStore, StoreError};
use tokio::sync::watch;

use crate::propose::COMMAND_BYTES;
use crate::{AppliedMark, Propose, ProposeError};

/// The log, and the only writer of its store.
pub struct InMemoryLog<S> {
    applier: Mutex<Applier<S>>,
    applied: watch::Sender<AppliedMark>,
    floors: watch::Sender<Arc<FloorTable>>,
    shadows: RunningShadows,
}

impl<S: StateStore> InMemoryLog<S> {
    /// Opens a log that continues from the state in `store`, at the highest feature level that this binary supports.
    pub fn open(store: Arc<S>) -> Result<Self, StoreError> {
        let applier = Applier::open(store)?;
        let applied = watch::Sender::new(AppliedMark::of(applier.state()));
        let floors = watch::Sender::new(Arc::clone(applier.floors()));
        let shadows = RunningShadows::default();
        shadows.follow(applier.shadows());
        let log = Self { applier: Mutex::new(applier), applied, floors, shadows };
        let to = SupportedLevels::supported_here().highest;
        if to > FeatureLevel::FIRST {
            // Refused if the store already has that level.
            let raise = CommandBody::RaiseLevel(RaiseLevel { to, members: BTreeSet::new() });
            log.append(raise)
                .map_err(|error| StoreError::Corrupt { location: "feature level", what: error.to_string() })?;
        }
        Ok(log)
    }

    pub fn applied(&self) -> watch::Receiver<AppliedMark> {
        self.applied.subscribe()
    }

    pub fn floors(&self) -> Arc<FloorTable> {
        Arc::clone(&self.floors.borrow())
    }

    pub fn shadows(&self) -> &RunningShadows {
        &self.shadows
    }

    pub fn suspensions(&self) -> Arc<SuspensionHistory> {
        Arc::clone(self.applier.lock().suspensions())
    }

    /// Ends the suspensions whose time is over, as the leader of a cluster would.
    pub fn end_due_suspensions(&self) -> Result<(), ProposeError> {
        while let Some(due) = ChangeSuspensions::due(&self.suspensions(), wall_clock()) {
            self.append(due.into())?;
        }
        Ok(())
    }

    pub fn level(&self) -> FeatureLevel {
        self.applier.lock().settings().level
    }

    fn append(&self, body: CommandBody) -> Result<Applied, ProposeError> {
        let bytes = codec::encoded_bytes(&body);
        if bytes > COMMAND_BYTES {
            return Err(ProposeError::TooLarge { bytes, limit: COMMAND_BYTES });
        }
        let mut applier = self.applier.lock();
        let position = LogPosition { term: 1, index: applier.state().revision().index() + 1 };
        let command = Command::new(rand::random(), wall_clock(), Arc::new(body));
        let applied = applier.apply(&[Entry { position, payload: Payload::Command(command) }]);
        let mut applied = applied.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        // Floors first: a reader at an index must find every floor that was set up to it.
        self.floors.send_replace(Arc::clone(applier.floors()));
        self.shadows.follow(applier.shadows());
        self.applied.send_replace(AppliedMark::of(applier.state()));
        applied.pop().ok_or_else(|| ProposeError::Unknown("an entry was applied without an answer".into()))
    }
}

impl<S: StateStore> Propose for InMemoryLog<S> {
    fn propose(&self, body: CommandBody, _: Instant) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        async move { self.append(body) }.boxed()
    }
}
