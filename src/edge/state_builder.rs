//! Builds the snapshots (*states*) of an edge's replica from a node's replication messages, in log order. Uses no
//! network and no clock, so it also loads the edge's copy on disk, which consists of the same messages.
//!
//! The edge holds the relations that the node says it sends, and never those that this binary believes to need: a
//! relation that is not sent is *not held*, so that missing data is never taken for an absence of relationships.

mod addition;
mod rebuild;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_convert::{Zookie, to_stored_tuple, to_suspension_update};
use quorate_core::engine::Plan;
use quorate_core::graph::{GraphFull, GraphRevision, GraphView, GraphWriter, RelationSet};
use quorate_core::model::{
    ClockGuard, EnforcementMode, EnforcementModes, Error, Floor, Floors, Language, Lineage, RelationName, Revision,
    Rollout, RolloutBy, RolloutShare, SilenceLimit, SourceName, StoreId, SubjectMap, SuspensionStart,
    SuspensionUpdateKind, TimestampMs, TupleUpdate, TypeEnforcementMode, TypeName, TypeRelation, UpdateKind,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema;
use quorate_core::schema::Schema;
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1::floor::Least;
use quorate_wire::quorate::v1::{
    FollowedChanges, FollowedRelation, FollowedRelationships, FollowedRollout, FollowedSchema, Following, HeldState,
    Loaded, PointFloors, PointMode, PointModes, PointSilenceLimit, PointSuspensions, Progress, TypeMode,
};

use self::addition::Addition;
use self::rebuild::Rebuilds;
use crate::state::{Relations, Schemas, SentSuspensions, State, to_suspended};

/// Why messages do not result in a state. Everything from their stream must be discarded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateBuilderError {
    /// Another version of the binary may understand it.
    #[error("the node sent what this version does not understand: {0}")]
    NotUnderstood(String),
    /// A message that is not allowed at this point.
    #[error("the node sent {0} out of order")]
    OutOfOrder(&'static str),
    /// The relationships do not fit into memory.
    #[error(transparent)]
    Full(#[from] GraphFull),
}

impl From<Error> for StateBuilderError {
    fn from(error: Error) -> Self {
        Self::NotUnderstood(error.message)
    }
}

/// The current content, and the content that is being loaded to replace it.
#[derive(Default)]
pub(crate) struct StateBuilder {
    lineage: u64,
    store: u32,
    held: Option<Content>,
    loading: Option<Content>,
    /// The relations that are being added to the current content.
    addition: Option<Addition>,
    modes: Arc<EnforcementModes>,
    sent_modes: Option<PointModes>,
    floors: Arc<Floors>,
    sent_floors: Option<PointFloors>,
    silence_limits: Arc<[SilenceLimit]>,
    /// The pages of suspended subjects so far.
    suspension_pages: SubjectMap<SuspensionStart>,
    /// Whether the current stream has said who is suspended.
    has_suspensions: bool,
}

struct Content {
    writer: GraphWriter,
    reached: GraphRevision,
    rebuilds: Rebuilds,
    schemas: Arc<Schemas>,
    /// Relations that are not held, but may have outdated relationships in the graph.
    leftovers: Relations,
    at: Revision,
    history_hash: u64,
    suspensions: SentSuspensions,
    /// The index of the last change to the relationships, the schemas or the suspensions.
    changed: Revision,
    time: TimestampMs,
    /// Whether there are changes that no state has yet.
    is_new: bool,
}

impl StateBuilder {
    /// The state from which a node may continue: its lineage and its index.
    pub(crate) fn held(&self) -> Option<(u64, Revision)> {
        self.held.as_ref().map(|held| (self.lineage, held.at))
    }

    /// The same as a message, with the proof of its history.
    pub(crate) fn held_state(&self) -> Option<HeldState> {
        let held = self.held.as_ref()?;
        let history_hash = if Mutant::EdgeProvesNoHistory.is_on() { None } else { Some(held.history_hash) };
        Some(HeldState { lineage: self.lineage, index: held.at.index(), history_hash })
    }

    /// Forgets everything, so that the next stream starts from the beginning.
    pub(crate) fn forget(&mut self) {
        *self = Self::default();
    }

    /// Handles the start of a stream. Discards partly loaded content.
    pub(crate) fn following(&mut self, message: &Following) -> Result<(), StateBuilderError> {
        self.loading = None;
        self.addition = None;
        self.suspension_pages = SubjectMap::default();
        self.has_suspensions = false;
        if message.continues && (self.held.is_none() || (message.lineage, message.store) != (self.lineage, self.store))
        {
            return Err(StateBuilderError::OutOfOrder("the continuation of a state that is not held"));
        }
        if (message.lineage, message.store) != (self.lineage, self.store) {
            // Indexes of another lineage, and relationships of another store, do not fit the current content.
            self.forget();
        }
        self.lineage = message.lineage;
        self.store = message.store;
        Ok(())
    }

    pub(crate) fn schema(&mut self, message: FollowedSchema) -> Result<(), StateBuilderError> {
        let schemas = Arc::new(read(&message)?);
        let index = Revision::new(message.index);
        self.refuse_during_addition("a schema")?;
        match &mut self.held {
            Some(held) if !message.reloads && self.loading.is_none() => {
                if message.adds {
                    self.addition = Some(held.begin_addition(schemas));
                } else if schemas.relations.is_subset(&held.schemas.relations) {
                    held.set_schemas(schemas)?;
                } else {
                    return Err(StateBuilderError::OutOfOrder("changes to relationships that it did not send"));
                }
            }
            Some(_) | None if message.adds => return Err(StateBuilderError::OutOfOrder("added relations")),
            held => {
                if let Some(held) = held {
                    held.rebuilds.cancel();
                }
                self.loading = Some(Content::new(schemas, index));
            }
        }
        Ok(())
    }

    pub(crate) fn relationships(&mut self, message: FollowedRelationships) -> Result<(), StateBuilderError> {
        if message.relationships.len() != message.written_at.len() {
            return Err(StateBuilderError::OutOfOrder("relationships without their indexes"));
        }
        let rows = message.relationships.into_iter().zip(message.written_at);
        let rows = rows.map(|(sent, written_at)| to_stored_tuple(sent).map(|tuple| (Revision::new(written_at), tuple)));
        if let (Some(addition), Some(held)) = (&self.addition, &mut self.held) {
            return held.add(addition, &rows.collect::<Result<Vec<_>, _>>()?);
        }
        let loading = self.loading.as_mut().ok_or(StateBuilderError::OutOfOrder("relationships"))?;
        for row in rows {
            let (written_at, tuple) = row?;
            loading.writer.put(written_at, &tuple)?;
        }
        Ok(())
    }

    pub(crate) fn loaded(&mut self, message: &Loaded) -> Result<(), StateBuilderError> {
        if let Some(mut loading) = self.loading.take() {
            loading.writer.pack();
            loading.changed = Revision::new(message.index);
            self.held = Some(loading);
        }
        let held = self.held.as_mut().ok_or(StateBuilderError::OutOfOrder("the end of what it did not send"))?;
        if let Some(addition) = self.addition.take() {
            held.end_addition(addition, message.index)?;
        }
        if !self.has_suspensions {
            // An edge of an earlier build would never say that they end.
            if held.suspensions.as_ref().is_some_and(|suspended| !suspended.is_empty()) {
                return Err(StateBuilderError::OutOfOrder("a state without its suspensions"));
            }
            held.suspensions = None;
        }
        held.reach(message.index, message.history_hash, message.time_ms)
    }

    /// Changes who is suspended, or takes a page of all of them.
    pub(crate) fn suspensions(&mut self, message: &PointSuspensions) -> Result<(), StateBuilderError> {
        self.refuse_during_addition("suspensions")?;
        let update = to_suspension_update(message)?;
        match update.kind {
            SuspensionUpdateKind::Change => {
                let held = self.held.as_mut().filter(|held| self.loading.is_none() && held.suspensions.is_some());
                let held = held.ok_or(StateBuilderError::OutOfOrder("changes of suspensions"))?;
                held.advance(update.index, message.history_hash)?;
                update.apply_to(held.suspensions.get_or_insert_default());
                held.changed = update.index;
                held.is_new = true;
            }
            SuspensionUpdateKind::Page => update.apply_to(&mut self.suspension_pages),
            SuspensionUpdateKind::LastPage => {
                let mut all = std::mem::take(&mut self.suspension_pages);
                update.apply_to(&mut all);
                // Content that knows none needs them even if it is being replaced: the floors in their place end now.
                if let Some(held) =
                    self.held.as_mut().filter(|held| self.loading.is_none() || held.suspensions.is_none())
                {
                    held.suspensions = Some(all.clone());
                    held.is_new = true;
                }
                if let Some(loading) = &mut self.loading {
                    loading.suspensions = Some(all);
                }
                self.has_suspensions = true;
            }
        }
        Ok(())
    }

    /// Who is suspended in the current content.
    pub(crate) fn suspended(&self) -> SentSuspensions {
        self.held.as_ref()?.suspensions.clone()
    }

    pub(crate) fn changes(&mut self, message: FollowedChanges) -> Result<(), StateBuilderError> {
        self.refuse_during_addition("changes")?;
        let held =
            self.held.as_mut().filter(|_| self.loading.is_none()).ok_or(StateBuilderError::OutOfOrder("changes"))?;
        let index = Revision::new(message.index);
        held.advance(index, message.history_hash)?;
        let updates = message.updates.into_iter().map(tuple_update).collect::<Result<Vec<_>, _>>()?;
        held.writer.update_all(index, &updates)?;
        held.rebuilds.record(index, updates);
        held.changed = index;
        held.is_new = true;
        Ok(())
    }

    pub(crate) fn progress(&mut self, message: &Progress) -> Result<(), StateBuilderError> {
        self.refuse_during_addition("progress")?;
        match &mut self.held {
            // The old state does not change while a new one is being loaded.
            Some(held) if self.loading.is_none() => held.reach(message.index, message.history_hash, message.time_ms),
            Some(_) | None => Ok(()),
        }
    }

    /// Replaces the modes, which say whose decisions count.
    pub(crate) fn modes(&mut self, message: PointModes) -> Result<(), StateBuilderError> {
        let setting = |sent: &TypeMode| -> Result<(TypeName, TypeEnforcementMode), StateBuilderError> {
            let mode = match PointMode::try_from(sent.mode) {
                Ok(PointMode::Off) => EnforcementMode::Off,
                Ok(PointMode::Shadow) => EnforcementMode::Shadow,
                Ok(PointMode::Enforce) => EnforcementMode::Enforce,
                Ok(PointMode::Unspecified) | Err(_) => {
                    return Err(StateBuilderError::NotUnderstood(format!("the mode {}", sent.mode)));
                }
            };
            let name = TypeName::kept(&sent.resource_type).map_err(Error::from)?;
            Ok((name, TypeEnforcementMode { mode, share: share(sent.share)? }))
        };
        let by_type = message.modes.iter().map(setting).collect::<Result<_, _>>()?;
        self.modes = Arc::new(EnforcementModes { since: Revision::new(message.index), by_type });
        self.sent_modes = Some(message);
        if let Some(held) = &mut self.held {
            held.is_new = true;
        }
        Ok(())
    }

    /// Replaces the floors, which answers must meet.
    pub(crate) fn floors(&mut self, message: PointFloors) -> Result<(), StateBuilderError> {
        self.sent_floors = Some(message.clone());
        let mut by_type = BTreeMap::new();
        self.silence_limits = message.silence_limits.iter().map(silence_limit).collect::<Result<_, _>>()?;
        let own = message.floors.len().saturating_sub(message.substitute_floors as usize);
        for sent in message.floors.into_iter().take(own) {
            let age = match sent.least {
                Some(Least::MaxStaleness(age)) => Duration::try_from(age).ok(),
                Some(Least::FullyConsistent(_)) | None => None,
            };
            // An unknown floor is treated as the strictest one.
            let floor = age.map_or(Floor::FullyConsistent, Floor::MaxStaleness);
            by_type.insert(TypeName::kept(&sent.object_type).map_err(Error::from)?, floor);
        }
        self.floors = Arc::new(Floors { version: Revision::new(message.index), by_type });
        if let Some(held) = &mut self.held {
            held.is_new = true;
        }
        Ok(())
    }

    /// The current schemas, unless relationships are being loaded for the next ones.
    pub(crate) fn schemas(&self) -> Option<Arc<Schemas>> {
        self.held.as_ref().filter(|_| !self.is_loading() && !self.is_adding()).map(|held| Arc::clone(&held.schemas))
    }

    /// Whether new content is being loaded.
    pub(crate) fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Whether relations are being added to the current content.
    pub(crate) fn is_adding(&self) -> bool {
        self.addition.is_some()
    }

    /// The content must not move on before it has the added relations.
    fn refuse_during_addition(&self, what: &'static str) -> Result<(), StateBuilderError> {
        if self.is_adding() { Err(StateBuilderError::OutOfOrder(what)) } else { Ok(()) }
    }

    /// The newest state, if it was not returned before. Rebuilds of the graph begin and end here, so call this regularly.
    pub(crate) fn state(&mut self) -> Option<State> {
        let held = self.held.as_mut()?;
        if self.loading.is_none() && self.addition.is_none() {
            held.free_unused_ids();
        }
        if !std::mem::take(&mut held.is_new) {
            return None;
        }
        let view = held.publish();
        let zookie =
            Zookie { lineage: Lineage(self.lineage), shard: 0, revision: held.at, store: StoreId::new(self.store) };
        Some(State {
            zookie,
            history_hash: held.history_hash,
            changed: held.changed,
            view,
            schemas: Arc::clone(&held.schemas),
            time: held.time,
            size: held.writer.size(),
            modes: Arc::clone(&self.modes),
            sent_modes: self.sent_modes.clone(),
            floors: Arc::clone(&self.floors),
            sent_floors: self.sent_floors.clone(),
            silence_limits: Arc::clone(&self.silence_limits),
            suspended: to_suspended(&held.suspensions),
            sent_suspensions: held.suspensions.clone(),
        })
    }
}

impl Content {
    fn new(schemas: Arc<Schemas>, at: Revision) -> Self {
        let reached = GraphRevision::default();
        let writer = GraphWriter::new(RelationSet::Only(schemas.relations.clone()), reached.clone());
        Self {
            writer,
            reached,
            rebuilds: Rebuilds::default(),
            schemas,
            leftovers: Relations::new(),
            at,
            history_hash: 0,
            suspensions: None,
            changed: at,
            time: TimestampMs::default(),
            is_new: false,
        }
    }

    /// A view of the relationships as they are now.
    fn publish(&mut self) -> GraphView {
        self.writer.publish(self.at);
        self.reached.advance(self.at);
        self.writer.graph().view(self.at).expect("it was published just now")
    }

    /// Moves to the index of `schemas`, whose relations must all be loaded.
    fn set_schemas(&mut self, schemas: Arc<Schemas>) -> Result<(), StateBuilderError> {
        self.advance(Revision::new(schemas.sent.index), schemas.sent.history_hash)?;
        if schemas.relations != self.schemas.relations {
            // Relations that are not sent any more must not be held any more.
            self.writer.narrow(self.at, RelationSet::Only(schemas.relations.clone()));
            self.leftovers = &(&self.leftovers | &self.schemas.relations) - &schemas.relations;
        }
        // Each stream begins with the schemas, also one that continues.
        if !is_same(&schemas.sent, &self.schemas.sent) {
            self.changed = self.at;
        }
        self.schemas = schemas;
        self.is_new = true;
        Ok(())
    }

    fn advance(&mut self, index: Revision, history_hash: u64) -> Result<(), StateBuilderError> {
        if index < self.at {
            return Err(StateBuilderError::OutOfOrder("an earlier index"));
        }
        self.at = index;
        self.history_hash = history_hash;
        Ok(())
    }

    fn reach(&mut self, index: u64, history_hash: u64, time_ms: u64) -> Result<(), StateBuilderError> {
        self.advance(Revision::new(index), history_hash)?;
        // The clocks of the nodes differ a little. A time that is much earlier follows a wrong one, or its repair.
        let time = TimestampMs(time_ms);
        self.time = if ClockGuard::agree(self.time, time) { self.time.max(time) } else { time };
        // Also without checks: the guard must know the clock from before a jump.
        crate::clock::time_bounds(self.time);
        self.is_new = true;
        Ok(())
    }
}

fn tuple_update(sent: RelationshipUpdate) -> Result<TupleUpdate, StateBuilderError> {
    let tuple = to_stored_tuple(sent.relationship.unwrap_or_default())?;
    let kind = match Operation::try_from(sent.operation) {
        Ok(Operation::Create | Operation::Touch) => UpdateKind::Touch,
        Ok(Operation::Delete) => UpdateKind::Delete,
        Ok(Operation::Unspecified) | Err(_) => {
            return Err(StateBuilderError::NotUnderstood(format!("the operation {}", sent.operation)));
        }
    };
    Ok(TupleUpdate { kind, tuple })
}

fn silence_limit(sent: &PointSilenceLimit) -> Result<SilenceLimit, StateBuilderError> {
    let owned = relations(&sent.relations)?.into_iter();
    Ok(SilenceLimit {
        source: SourceName::new(&sent.source).map_err(Error::from)?,
        relations: owned.map(|(object_type, relation)| TypeRelation { object_type, relation }).collect(),
        max_silence_ms: sent.max_silence_ms,
        counted_from: TimestampMs(sent.counted_from_ms),
        resumed_at: Revision::new(sent.resumed_at),
    })
}

fn relations(relations: &[FollowedRelation]) -> Result<Relations, StateBuilderError> {
    let names = relations.iter().map(|sent| -> Result<_, StateBuilderError> {
        let name = |error: quorate_core::model::NameError| StateBuilderError::NotUnderstood(error.to_string());
        Ok((TypeName::kept(&sent.resource_type).map_err(name)?, RelationName::kept(&sent.relation).map_err(name)?))
    });
    names.collect()
}

fn read(message: &FollowedSchema) -> Result<Schemas, StateBuilderError> {
    let not_understood = |what: &str, error: String| StateBuilderError::NotUnderstood(format!("{what}: {error}"));
    let language = Language::ALL.into_iter().find(|language| language.name() == message.language);
    let language = language.ok_or_else(|| not_understood("the language of the schema", message.language.clone()))?;
    let parse = |text: &str| -> Result<Arc<Schema>, StateBuilderError> {
        let schema = if message.written_at == 0 { Ok(Schema::default()) } else { schema::read(language, text) };
        schema.map(Arc::new).map_err(|error| not_understood("the schema", error.to_string()))
    };
    let in_force = parse(&message.schema)?;
    let rolled_out = match &message.rollout {
        Some(rollout) => Some((rule(rollout)?, Plan::beside(parse(&rollout.schema)?, &in_force))),
        None => None,
    };
    let relations = relations(&message.relations)?;
    // Whether relations are added depends on the reader, which for a follower or the copy on disk is another one.
    let sent = FollowedSchema { adds: false, ..message.clone() };
    Ok(Schemas { in_force: Plan::new(in_force), rolled_out, relations, sent })
}

/// Whether two messages describe the same schemas and relations, whatever their indexes.
fn is_same(message: &FollowedSchema, other: &FollowedSchema) -> bool {
    let FollowedSchema {
        index: _,
        written_at,
        schema,
        language,
        rollout,
        reloads: _,
        adds: _,
        relations,
        history_hash: _,
    } = message;
    *written_at == other.written_at
        && *schema == other.schema
        && *language == other.language
        && *rollout == other.rollout
        && *relations == other.relations
}

fn share(hundredths: u32) -> Result<RolloutShare, StateBuilderError> {
    RolloutShare::new(hundredths).ok_or_else(|| StateBuilderError::NotUnderstood(format!("a share of {hundredths}")))
}

fn rule(rollout: &FollowedRollout) -> Result<Rollout, StateBuilderError> {
    Ok(Rollout {
        version: rollout.version.parse()?,
        by: if rollout.by_resource { RolloutBy::Resource } else { RolloutBy::Subject },
        share: share(rollout.share)?,
        started_at: Revision::new(rollout.started_at),
    })
}

#[cfg(test)]
mod tests;
