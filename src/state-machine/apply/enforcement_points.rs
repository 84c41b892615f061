//! Keeps the replicated table of enforcement points ("points": processes, such as edges, that answer checks under a
//! lease, and that writes can wait for). A point is *evicted* (users see `fenced`) once a log entry records that its
//! lease has expired.
//!
//! The points of all stores are one metadata record, replaced when a point is added or removed. Another record has the
//! points that no write waits for. The log does not hold the leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::enforcement::PointRegistration;
use quorate_core::model::{EnforcementModes, PointName, Revision, StoreId, TypeEnforcementMode, TypeName, limits};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::command_context::CommandContext;
use crate::{ChangePoints, Outcome, PointChange, Refusal, RegisterPoint, codec};

/// An upper bound for the size of a point's record, without the texts that [`limits::POINT_BYTES`] bounds.
const RECORD_BYTES: usize = 1 << 10;
// An unreadable table would keep every node from starting.
const _: () = assert!(
    limits::POINTS * (limits::POINT_BYTES + RECORD_BYTES) + limits::POINT_MODES * RECORD_BYTES <= codec::STATE_BYTES
);

/// An enforcement point that is registered, or was.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointRecord {
    /// The store whose relationships it has.
    pub store: StoreId,
    /// Its name, for people.
    pub name: PointName,
    pub version: String,
    pub questions: Vec<String>,
    pub lease_ms: u32,
    /// The name of the API key that it registered with.
    pub key: String,
    /// The entry that registered it: it answers from no earlier state.
    pub registered_at: Revision,
    /// The entry that evicted it: no write waits for it any more.
    pub evicted_at: Option<Revision>,
}

/// The enforcement points, by the instance number that their processes chose.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PointTable {
    by_instance: BTreeMap<u64, Arc<PointRecord>>,
    /// The modes of their decisions, by store.
    modes: BTreeMap<StoreId, Arc<EnforcementModes>>,
    /// The points that no write waits for, each with the maximum age, in milliseconds, of the state that it decides by.
    /// Stored in a record of its own.
    #[serde(skip)]
    unawaited: BTreeMap<u64, u64>,
}

impl PointTable {
    /// The points of `store`, including evicted ones.
    pub fn of(&self, store: StoreId) -> impl Iterator<Item = (u64, &Arc<PointRecord>)> {
        self.by_instance
            .iter()
            .filter(move |(_, point)| point.store == store)
            .map(|(instance, point)| (*instance, point))
    }

    /// The point with this instance number.
    pub fn get(&self, instance: u64) -> Option<&Arc<PointRecord>> {
        self.by_instance.get(&instance)
    }

    /// The modes of the decisions of the points of `store`; `None` if none was ever set.
    pub fn modes(&self, store: StoreId) -> Option<&Arc<EnforcementModes>> {
        self.modes.get(&store)
    }

    /// The maximum age of the state that a point may decide by without the cluster. `Some` only for a point that
    /// continues without the cluster, for which no write waits.
    pub fn max_staleness(&self, instance: u64) -> Option<Duration> {
        self.unawaited.get(&instance).copied().map(Duration::from_millis)
    }

    /// The point, unless it has registered again since the entry `at`.
    fn registration(&self, store: StoreId, instance: u64, at: Revision) -> Option<&Arc<PointRecord>> {
        self.get(instance).filter(|point| point.store == store && point.registered_at == at)
    }

    /// Whether the point is registered, and by this entry.
    pub fn is_registered(&self, instance: u64, at: Revision) -> bool {
        self.get(instance).is_some_and(|point| point.evicted_at.is_none() && point.registered_at == at)
    }

    /// All points that writes wait for.
    pub fn awaited(&self) -> impl Iterator<Item = (PointRegistration, &PointRecord)> {
        self.registered().filter(|(point, _)| !self.unawaited.contains_key(&point.instance))
    }

    /// All points that may still allow something, according to the log.
    pub fn registered(&self) -> impl Iterator<Item = (PointRegistration, &PointRecord)> {
        let registered = self.by_instance.iter().filter(|(_, point)| point.evicted_at.is_none());
        registered.map(|(instance, point)| {
            let lease = Duration::from_millis(point.lease_ms.into());
            (PointRegistration { instance: *instance, at: point.registered_at.index(), lease }, &**point)
        })
    }

    pub(crate) fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        let corrupt =
            |e: codec::CodecError| StoreError::Corrupt { location: "enforcement points", what: e.to_string() };
        let Some(record) = store.meta(MetaKey::Points)? else { return Ok(Self::default()) };
        let mut table: Self = codec::decode_large(&record).map_err(corrupt)?;
        if let Some(record) = store.meta(MetaKey::UnawaitedPoints)? {
            table.unawaited = codec::decode_large(&record).map_err(corrupt)?;
        }
        Ok(table)
    }

    /// Replaces the records that `before` was read from.
    fn write<B: StateBatch>(&mut self, batch: &mut B, before: &Self) -> Result<(), StoreError> {
        self.unawaited.retain(|instance, _| self.by_instance.contains_key(instance));
        batch.put_meta(MetaKey::Points, &codec::encode(self))?;
        // Below the level that introduces unawaited points, there are none, and no record.
        if self.unawaited == before.unawaited {
            return Ok(());
        }
        batch.put_meta(MetaKey::UnawaitedPoints, &codec::encode(&self.unawaited))
    }

    /// Makes room for one more point of a key: evicted points are removed first, the oldest before the others.
    fn make_room(&mut self, register: &RegisterPoint) -> Result<(), Refusal> {
        let of_key = self.registered().filter(|(_, point)| point.key == register.key).count();
        if of_key >= register.max_points_of_key as usize {
            return Err(Refusal::TooManyPoints { limit: register.max_points_of_key.into() });
        }
        if self.by_instance.len() < limits::POINTS {
            return Ok(());
        }
        let evicted = self.by_instance.iter().filter_map(|(instance, point)| Some((point.evicted_at?, *instance)));
        let Some((_, oldest)) = evicted.min() else {
            return Err(Refusal::TooManyPoints { limit: limits::POINTS as u64 });
        };
        self.by_instance.remove(&oldest);
        Ok(())
    }
}

/// Registers, evicts or removes a point, or sets a mode.
pub(super) fn change<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<PointTable>,
    context: CommandContext<'_>,
    ChangePoints { store, change }: &ChangePoints,
) -> Result<Outcome, StoreError> {
    let before = Arc::clone(table);
    let outcome = match change {
        PointChange::Register(register) => match begin(table, context.at, *store, register, None) {
            Ok(at) => Outcome::PointRegistered { at },
            Err(refusal) => return Ok(Outcome::Refused(refusal)),
        },
        PointChange::RegisterUnawaited { register, max_staleness_ms } => {
            match begin(table, context.at, *store, register, Some(*max_staleness_ms)) {
                Ok(at) => Outcome::PointRegistered { at },
                Err(refusal) => return Ok(Outcome::Refused(refusal)),
            }
        }
        PointChange::Evict { term, .. } if *term != context.term => return Ok(Outcome::Refused(Refusal::TermPassed)),
        PointChange::Evict { instance, registered_at, .. } => {
            let known = table.registration(*store, *instance, *registered_at);
            let known = known.filter(|point| point.evicted_at.is_none());
            if let Some(known) = known {
                let evicted = PointRecord { evicted_at: Some(context.at), ..PointRecord::clone(known) };
                Arc::make_mut(table).by_instance.insert(*instance, Arc::new(evicted));
            }
            Outcome::Done
        }
        PointChange::SetMode { resource_type, setting } => {
            match set_mode(table, context.at, *store, resource_type, *setting) {
                Ok(()) => Outcome::Done,
                Err(refusal) => return Ok(Outcome::Refused(refusal)),
            }
        }
        PointChange::Forget { instance, registered_at } => {
            if table.registration(*store, *instance, *registered_at).is_some() {
                Arc::make_mut(table).by_instance.remove(instance);
            }
            Outcome::Done
        }
    };
    Arc::make_mut(table).write(batch, &before)?;
    Ok(outcome)
}

/// Sets the mode of decisions about a type.
fn set_mode(
    table: &mut Arc<PointTable>,
    at: Revision,
    store: StoreId,
    resource_type: &TypeName,
    setting: Option<TypeEnforcementMode>,
) -> Result<(), Refusal> {
    let mut modes = table.modes(store).map(|modes| EnforcementModes::clone(modes)).unwrap_or_default();
    modes.since = at;
    match setting {
        Some(setting) => _ = modes.by_type.insert(resource_type.clone(), setting),
        None => _ = modes.by_type.remove(resource_type),
    }
    let others = table.modes.iter().filter(|(other, _)| **other != store);
    let count = modes.by_type.len() + others.map(|(_, modes)| modes.by_type.len()).sum::<usize>();
    if setting.is_some() && count > limits::POINT_MODES {
        return Err(Refusal::TooManyPoints { limit: limits::POINT_MODES as u64 });
    }
    Arc::make_mut(table).modes.insert(store, Arc::new(modes));
    Ok(())
}

/// Registers a point, and returns the revision of its registration, by this entry or an earlier one; `max_staleness_ms`
/// is set for a point that no write waits for.
fn begin(
    table: &mut Arc<PointTable>,
    at: Revision,
    store: StoreId,
    register: &RegisterPoint,
    max_staleness_ms: Option<u64>,
) -> Result<Revision, Refusal> {
    if let Some(known) = table.get(register.instance).filter(|point| point.evicted_at.is_none()) {
        let is_same = known.store == store && known.key == register.key;
        let registered_at = known.registered_at;
        // A point that registered below the level with unawaited points reports its maximum staleness as soon as it
        // can.
        if is_same && let Some(age) = max_staleness_ms {
            Arc::make_mut(table).unawaited.insert(register.instance, age);
        }
        return if is_same { Ok(registered_at) } else { Err(Refusal::PointTaken) };
    }
    let mut next = PointTable::clone(table);
    next.by_instance.remove(&register.instance);
    if let Some(before) = register.successor_of
        && next.get(before).is_some_and(|point| point.store == store && point.key == register.key)
    {
        next.by_instance.remove(&before);
    }
    next.make_room(register)?;
    let point = PointRecord {
        store,
        name: register.name.clone(),
        version: register.version.clone(),
        questions: register.questions.clone(),
        lease_ms: register.lease_ms,
        key: register.key.clone(),
        registered_at: at,
        evicted_at: None,
    };
    next.by_instance.insert(register.instance, Arc::new(point));
    match max_staleness_ms {
        Some(age) => _ = next.unawaited.insert(register.instance, age),
        None => _ = next.unawaited.remove(&register.instance),
    }
    *table = Arc::new(next);
    Ok(at)
}

/// Removes the points of a store.
pub(super) fn forget<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<PointTable>,
    store: StoreId,
) -> Result<(), StoreError> {
    if table.of(store).next().is_none() && table.modes(store).is_none() {
        return Ok(());
    }
    let before = Arc::clone(table);
    let table = Arc::make_mut(table);
    table.by_instance.retain(|_, point| point.store != store);
    table.modes.remove(&store);
    table.write(batch, &before)
}
