//! Test helpers that apply commands directly, without a Raft log, for the tests of code that proposes commands.

use std::sync::Arc;

use quorate_core::model::{Floors, StoreId, SuspensionHistory, TimestampMs};
use quorate_storage::store::StateStore;

use crate::apply::{Applier, Apply, ClusterSettings, FloorTable, Shadow, ShadowTable};
use crate::entry::{Entry, LogPosition, Payload};
use crate::{Applied, Command, CommandBody, FeatureLevel};

/// Applies `body` to `store` as the next entry of a log, as every node would.
pub fn apply_alone<S: StateStore>(store: &Arc<S>, proposed_at: TimestampMs, body: CommandBody) -> Applied {
    apply_at(store, store.applied().index() + 1, proposed_at, body)
}

/// Applies `body` to `store` as the entry with this index. An empty store accepts any index.
pub fn apply_at<S: StateStore>(store: &Arc<S>, index: u64, proposed_at: TimestampMs, body: CommandBody) -> Applied {
    let command = Command::new(u128::from(index), proposed_at, Arc::new(body));
    let entry = Entry { position: LogPosition { term: 1, index }, payload: Payload::Command(command) };
    let mut applier = Applier::open(Arc::clone(store)).expect("readable");
    let mut applied = applier.apply(&[entry]).expect("writable");
    applied.pop().expect("one for each entry")
}

/// The floors of `id` that are in force in `store`.
pub fn floors_of<S: StateStore>(store: &Arc<S>, id: StoreId) -> Arc<Floors> {
    let table = FloorTable::read(&**store).expect("readable");
    Arc::clone(table.of(id))
}

/// The running shadow of `id` in `store`.
pub fn shadow_of<S: StateStore>(store: &Arc<S>, id: StoreId) -> Option<Arc<Shadow>> {
    ShadowTable::read(&**store).expect("readable").of(id).cloned()
}

pub fn suspensions_of<S: StateStore>(store: &Arc<S>) -> Arc<SuspensionHistory> {
    Arc::clone(Applier::open(Arc::clone(store)).expect("readable").suspensions())
}

/// The largest leader time in the log that `store` has applied.
pub fn log_time_of<S: StateStore>(store: &Arc<S>) -> TimestampMs {
    Applier::open(Arc::clone(store)).expect("readable").state().cluster_time
}

pub fn level_of<S: StateStore>(store: &Arc<S>) -> FeatureLevel {
    ClusterSettings::read(&**store).expect("readable").level
}
