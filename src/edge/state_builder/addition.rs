//! Loads an *addition*: the relationships of the relations that a schema change adds to an edge's scope. The edge keeps
//! the relationships that it has, and answers from its state before the change until the addition is complete.
//!
//! The relationships go into the edge's one graph as they arrive, outside of the scope that its views show. So do those
//! of an addition that broke off, and of a relation that a schema dropped: these *leftovers* miss every later change.
//!
//! Invariant: no state shows a leftover. An addition begins by deleting the leftovers of its relations.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::graph::RelationSet;
use quorate_core::model::{Revision, Tuple};
use quorate_core::mutant::Mutant;

use super::{Content, StateBuilderError};
use crate::state::{Relations, Schemas};

/// An addition that is not complete yet.
pub(super) struct Addition {
    /// The schemas that apply once it is complete.
    schemas: Arc<Schemas>,
    added: Relations,
}

impl Content {
    /// Begins to load the relations of `schemas` that are not held.
    pub(super) fn begin_addition(&mut self, schemas: Arc<Schemas>) -> Addition {
        self.cancel_rebuild();
        let added = &schemas.relations - &self.schemas.relations;
        self.delete_leftovers(&added & &self.leftovers);
        self.leftovers.extend(added.iter().cloned());
        Addition { schemas, added }
    }

    /// Stores relationships of `addition`, each with the index that wrote it. No state shows them yet.
    pub(super) fn add(&mut self, addition: &Addition, rows: &[(Revision, Tuple)]) -> Result<(), StateBuilderError> {
        self.with_scope(addition.added.clone(), |content| {
            rows.iter().try_for_each(|(written_at, tuple)| content.writer.put(*written_at, tuple))
        })?;
        Ok(())
    }

    /// Moves to the state of the schema change, whose index the node's `loaded` repeats.
    pub(super) fn end_addition(&mut self, addition: Addition, index: u64) -> Result<(), StateBuilderError> {
        if index != addition.schemas.sent.index {
            return Err(StateBuilderError::OutOfOrder("added relations of another index than their schema"));
        }
        self.set_schemas(addition.schemas)
    }

    fn cancel_rebuild(&mut self) {
        if Mutant::RebuildOutlastsAddition.is_on() {
            return;
        }
        self.rebuilds.cancel();
    }

    fn delete_leftovers(&mut self, relations: Relations) {
        if relations.is_empty() {
            return;
        }
        if Mutant::EdgeKeepsDroppedRelation.is_on() {
            return;
        }
        self.with_scope(relations, |content| {
            content.publish().all(&mut |row| {
                content.writer.delete(content.at, &row.tuple.key);
                ControlFlow::Continue(())
            });
        });
    }

    /// Runs `change` while the graph's scope is `relations`, which are not held.
    fn with_scope<T>(&mut self, relations: Relations, change: impl FnOnce(&mut Self) -> T) -> T {
        self.writer.narrow(self.at, RelationSet::Only(relations));
        let result = change(self);
        // On its own: a version of the graph with relationships that were written after `at` has no view at `at`.
        self.writer.publish(self.at);
        self.writer.narrow(self.at, RelationSet::Only(self.schemas.relations.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_wire::quorate::v1::follow_response::Message;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::state_builder::StateBuilder;
    use crate::state_builder::rebuild::RebuildJob;
    use crate::testing::{RELATIONS, SCHEMA, addition, changes, following, loaded, page, schema, take};

    /// A store after one entry of the log.
    #[derive(Clone, Default)]
    struct Entry {
        scope: BTreeSet<&'static str>,
        /// Each relationship with the index that wrote it.
        stored: BTreeMap<String, u64>,
        /// The relationship that the entry wrote or deleted; `None` if it changed the schema.
        changed: Option<String>,
    }

    fn is_of(relations: &BTreeSet<&str>, relationship: &str) -> bool {
        relations.iter().any(|relation| relationship.starts_with(&relation.replace('#', ":a#")))
    }

    impl Entry {
        fn relations(&self) -> Vec<&str> {
            self.scope.iter().copied().collect()
        }

        fn of(&self, relations: &BTreeSet<&str>) -> BTreeMap<String, u64> {
            self.stored.clone().into_iter().filter(|(relationship, _)| is_of(relations, relationship)).collect()
        }

        /// What a node sends for this entry.
        fn messages(&self, index: u64, before: &Self) -> Vec<Message> {
            let added = &self.scope - &before.scope;
            match &self.changed {
                Some(changed) if !is_of(&self.scope, changed) => Vec::new(),
                Some(changed) => {
                    let sign = if self.stored.contains_key(changed) { '+' } else { '-' };
                    vec![changes(index, &[&format!("{sign}{changed}")])]
                }
                None if added.is_empty() => vec![schema(index, SCHEMA, &self.relations(), false)],
                None => {
                    let pages = self.of(&added).into_iter().map(|(relationship, at)| page(at, &[&relationship]));
                    [addition(index, SCHEMA, &self.relations())]
                        .into_iter()
                        .chain(pages)
                        .chain([loaded(index)])
                        .collect()
                }
            }
        }
    }

    fn random_log(random: &mut StdRng) -> Vec<Entry> {
        let mut log = vec![Entry::default(); 2];
        for index in 2..40 {
            let mut entry = Entry { changed: None, ..log.last().expect("not empty").clone() };
            if random.random_bool(0.25) {
                entry.scope = RELATIONS.into_iter().filter(|_| random.random_bool(0.6)).collect();
            } else {
                let relation = RELATIONS[random.random_range(0..RELATIONS.len())].replace('#', ":a#");
                let changed = format!("{relation}@user:u{}", random.random_range(0..3));
                if entry.stored.remove(&changed).is_none() {
                    entry.stored.insert(changed.clone(), index);
                }
                entry.changed = Some(changed);
            }
            log.push(entry);
        }
        log
    }

    /// Follows a random log over streams that break at random, while rebuilds of the graph begin and end at random.
    /// Returns whether every state equals the store at its index.
    fn agrees_with_the_store(seed: u64) -> bool {
        let mut random = StdRng::seed_from_u64(seed);
        let log = random_log(&mut random);
        let mut builder = StateBuilder::default();
        take(&mut builder, [following(false), schema(1, SCHEMA, &[], true), loaded(1)]).expect("in order");
        let mut rebuild: Option<RebuildJob> = None;
        loop {
            let held = builder.held().expect("it has a state").1.index();
            let entry = |index: u64| &log[usize::try_from(index).expect("small")];
            let mut messages =
                vec![following(true), schema(held, SCHEMA, &entry(held).relations(), false), loaded(held)];
            messages
                .extend((held + 1..log.len() as u64).flat_map(|index| entry(index).messages(index, entry(index - 1))));
            let sent = random.random_range(1..20);
            let is_last = sent >= messages.len();
            for message in messages.into_iter().take(sent) {
                // New floors make a new state at any moment.
                let floors = random.random_bool(0.5).then(|| Message::Floors(Default::default()));
                take(&mut builder, [message].into_iter().chain(floors)).expect("in order");
                if random.random_bool(0.4) {
                    match rebuild.take() {
                        Some(job) => job.force(),
                        None if builder.is_adding() => {}
                        None => rebuild = builder.held.as_mut().map(Content::begin_rebuild),
                    }
                }
                // Several messages may arrive between two states.
                let Some(state) = random.random_bool(0.7).then(|| builder.state()).flatten() else { continue };
                let mut shown = BTreeMap::new();
                state.all(&mut |row| {
                    shown.insert(row.tuple.key.to_string(), row.written_at.index());
                    ControlFlow::Continue(())
                });
                let expected = entry(state.revision().index());
                if shown != expected.of(&expected.scope) || state.schemas.relations.len() != expected.scope.len() {
                    return false;
                }
            }
            if is_last {
                return true;
            }
        }
    }

    #[test]
    fn every_state_equals_the_store_while_relations_are_dropped_and_added_and_the_graph_is_rebuilt() {
        const SEEDS: u64 = 100;
        assert_eq!((0..SEEDS).find(|seed| !agrees_with_the_store(*seed)), None);
        for mutant in [Mutant::EdgeKeepsDroppedRelation, Mutant::RebuildMissesChanges, Mutant::RebuildOutlastsAddition]
        {
            assert!(mutant.during(|| !(0..SEEDS).all(agrees_with_the_store)), "{mutant:?}");
        }
    }
}
