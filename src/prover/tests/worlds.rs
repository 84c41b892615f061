//! Enumerates and samples *worlds* (data sets over a few objects) for the prover's tests. A world is a list of choices:
//! each tuple key has no relationship or one of a few, each attribute and each parameter of the request one of a few
//! values. A batch holds a world in each bit of a machine word.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{RelationName, Tuple};
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::Value as Json;

/// One bit for each world of a batch.
pub(super) type Lanes = u128;

/// All that is stored, and the context of the request.
#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) relationships: Vec<Tuple>,
    pub(super) context: CaveatContext,
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Tuple { key, qualifiers } in &self.relationships {
            let caveat = qualifiers.caveat.as_ref().map(|it| format!("[{}:{}]", it.name, it.context_json));
            let expiration = qualifiers.expires_at.map(|it| format!("[expiration:{}]", it.to_rfc3339()));
            write!(f, "{key}{}{} ", caveat.unwrap_or_default(), expiration.unwrap_or_default())?;
        }
        write!(f, "with {}", self.context)
    }
}

/// One way in which a choice can fall.
#[derive(Debug, Clone)]
pub(super) enum Alternative {
    Stored(Vec<Tuple>),
    Sent(String, Json),
}

struct Choice {
    /// Its alternatives, as places in [`Space::alternatives`]. The first stores nothing.
    indexes: Range<usize>,
    /// The choices of one relation are equally likely in a random batch.
    relation: Option<RelationName>,
}

#[derive(Default)]
pub(super) struct Space {
    choices: Vec<Choice>,
    pub(super) alternatives: Vec<Alternative>,
}

/// For each alternative, the worlds that have it.
pub(super) type Batch = Vec<Lanes>;

impl Space {
    /// Adds a choice, and returns the places of its alternatives.
    pub(super) fn add(&mut self, relation: Option<&RelationName>, alternatives: Vec<Alternative>) -> Range<usize> {
        let indexes = self.alternatives.len()..self.alternatives.len() + alternatives.len();
        self.alternatives.extend(alternatives);
        self.choices.push(Choice { indexes: indexes.clone(), relation: relation.cloned() });
        indexes
    }

    pub(super) fn world(&self, batch: &Batch, lane: u32) -> World {
        let mut relationships = Vec::new();
        let mut context = serde_json::Map::new();
        for (alternative, _) in self.alternatives.iter().zip(batch).filter(|(_, lanes)| **lanes >> lane & 1 == 1) {
            match alternative {
                Alternative::Stored(tuples) => relationships.extend(tuples.iter().cloned()),
                Alternative::Sent(name, value) => drop(context.insert(name.clone(), value.clone())),
            }
        }
        World { relationships, context: CaveatContext::from_map(context).expect("a small context") }
    }

    /// For each number, the worlds that have at least so many relationships.
    pub(super) fn sizes(&self, batch: &Batch) -> [Lanes; 12] {
        let mut at_least = [0; 12];
        at_least[0] = Lanes::MAX;
        for (alternative, lanes) in self.alternatives.iter().zip(batch).filter(|(_, lanes)| **lanes != 0) {
            let Alternative::Stored(tuples) = alternative else { continue };
            for _ in tuples {
                (1..at_least.len()).rev().for_each(|size| at_least[size] |= at_least[size - 1] & lanes);
            }
        }
        at_least
    }

    fn empty_batch(&self) -> Batch {
        let mut batch = vec![0; self.alternatives.len()];
        self.choices.iter().for_each(|choice| batch[choice.indexes.start] = Lanes::MAX);
        batch
    }

    /// Random worlds. Each relation draws its density, so some batches have long chains and no bans, and others circles.
    pub(super) fn random_batch(&self, rng: &mut StdRng) -> Batch {
        let mut batch = vec![0; self.alternatives.len()];
        let mut halvings = BTreeMap::new();
        for Choice { indexes, relation } in &self.choices {
            let halvings =
                *halvings.entry(relation).or_insert_with(|| [1, 1, 2, 2, 2, 3, 3, 5][rng.random_range(0..8)]);
            let mut left = (0..halvings).fold(Lanes::MAX, |lanes, _| lanes & rng.random::<Lanes>());
            batch[indexes.start] = Lanes::MAX;
            let others = indexes.len() - 1;
            let first = rng.random_range(0..others.max(1));
            for turn in 0..others {
                let taken = if turn + 1 == others { left } else { left & rng.random::<Lanes>() };
                batch[indexes.start + 1 + (first + turn) % others] = taken;
                batch[indexes.start] &= !taken;
                left &= !taken;
            }
        }
        batch
    }

    /// All worlds, those with the fewest choices made first.
    pub(super) fn all_batches(&self) -> impl Iterator<Item = Batch> {
        let made =
            self.choices.iter().flat_map(|it| it.indexes.clone().skip(1).map(move |index| (it.indexes.start, index)));
        let made: Vec<(usize, usize)> = made.collect();
        let mut subset = Some(Vec::new());
        std::iter::from_fn(move || {
            subset.as_ref()?;
            let mut batch = self.empty_batch();
            let mut lane = 0;
            while let Some(chosen) = subset.as_mut().filter(|_| lane < Lanes::BITS) {
                if chosen.windows(2).all(|pair: &[usize]| made[pair[0]].0 != made[pair[1]].0) {
                    for (nothing, index) in chosen.iter().map(|at| made[*at]) {
                        batch[nothing] &= !(1 << lane);
                        batch[index] |= 1 << lane;
                    }
                    lane += 1;
                }
                if !advance(chosen, made.len()) || chosen.len() > self.choices.len() {
                    subset = None;
                }
            }
            Some(batch)
        })
    }
}

/// Turns a rising list of numbers below `limit` into the next of its length, or else into the first longer one.
fn advance(subset: &mut Vec<usize>, limit: usize) -> bool {
    let length = subset.len();
    match (0..length).rev().find(|at| subset[*at] + length - at < limit) {
        Some(at) => {
            let first = subset[at] + 1;
            subset.splice(at.., first..first + length - at);
        }
        None => *subset = (0..=length).collect(),
    }
    subset.len() <= limit
}

#[test]
fn every_world_is_enumerated() {
    let mut space = Space::default();
    for (name, count) in [("a", 2), ("b", 3), ("c", 4), ("d", 1), ("e", 3), ("f", 5)] {
        space.add(None, (0..count).map(|value| Alternative::Sent(name.to_owned(), value.into())).collect());
    }
    let worlds = space
        .all_batches()
        .flat_map(|batch| (0..Lanes::BITS).map(|lane| space.world(&batch, lane)).collect::<Vec<_>>());
    let contexts: std::collections::BTreeSet<String> = worlds.map(|it| it.context.to_json_text()).collect();
    assert_eq!(contexts.len(), 2 * 3 * 4 * 3 * 5);
}
