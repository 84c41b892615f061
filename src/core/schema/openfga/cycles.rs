//! Finds two errors in an OpenFGA model: relations that are computed from themselves, and relations that no subject can
//! ever have. Both searches take time in proportion to the size of the model, whatever its shape.

use super::model::{Subjects, TextRange, Userset};
use super::names::{Names, RelationId};

/// A relation that is computed from itself through other relations of the same object, and the place where the cycle
/// begins.
pub(super) fn circle(names: &Names<'_>) -> Option<(RelationId, TextRange)> {
    let count = names.relations.len();
    let mut dependents: Vec<Vec<RelationId>> = vec![Vec::new(); count];
    let mut left = vec![0_usize; count];
    let computed = |id: RelationId| {
        let named = &names.relations[id];
        named.relation.userset.leaves().into_iter().filter_map(move |leaf| match leaf {
            Userset::Computed(name) => Some((names.relation_id(&named.of.name.value, &name.value)?, name.span)),
            Userset::This(_)
            | Userset::From { .. }
            | Userset::Union(..)
            | Userset::Intersection(..)
            | Userset::Difference(..) => None,
        })
    };
    for (id, left) in left.iter_mut().enumerate() {
        for (target, _) in computed(id) {
            dependents[target].push(id);
            *left += 1;
        }
    }
    // A relation whose dependencies are all done leads to no cycle.
    let mut done: Vec<RelationId> = (0..count).filter(|id| left[*id] == 0).collect();
    while let Some(id) = done.pop() {
        for dependent in &dependents[id] {
            left[*dependent] -= 1;
            if left[*dependent] == 0 {
                done.push(*dependent);
            }
        }
    }
    let mut at = (0..count).find(|id| left[*id] > 0)?;
    let mut seen = vec![false; count];
    loop {
        let (next, span) = computed(at).find(|(target, _)| left[*target] > 0)?;
        if seen[at] {
            return Some((at, span));
        }
        seen[at] = true;
        at = next;
    }
}

/// The first relation that nobody can ever have, whichever relationships are written.
pub(super) fn without_entry(names: &Names<'_>) -> Option<RelationId> {
    let count = names.relations.len();
    let mut gates = Gates { all: Vec::new(), waiting: vec![Vec::new(); count], open: Vec::new() };
    for (id, named) in names.relations.iter().enumerate() {
        gates.add(names, id, &named.relation.userset, Up::Relation(id));
    }
    let entered = gates.run(count);
    entered.iter().position(|entered| !entered)
}

/// The parent of a gate.
#[derive(Debug, Clone, Copy)]
enum Up {
    Relation(RelationId),
    Gate(usize),
}

/// A part of a relation, which opens once enough of its own parts have.
struct Gate {
    up: Up,
    left: usize,
}

struct Gates {
    all: Vec<Gate>,
    /// For each relation, the gates that wait for it.
    waiting: Vec<Vec<usize>>,
    /// Gates to notify that one of their parts has opened.
    open: Vec<usize>,
}

impl Gates {
    /// Reading limits the depth of a userset, which bounds the recursion.
    fn add(&mut self, names: &Names<'_>, id: RelationId, userset: &Userset, up: Up) {
        let gate = self.all.len();
        let left = match userset {
            Userset::This(_) | Userset::Computed(_) | Userset::From { .. } | Userset::Union(..) => 1,
            Userset::Intersection(operands, _) => operands.len(),
            Userset::Difference(..) => 2,
        };
        self.all.push(Gate { up, left });
        let named = &names.relations[id];
        let of = named.of.name.value.as_str();
        match userset {
            Userset::This(_) => {
                for restriction in &named.relation.restrictions {
                    match &restriction.value.subjects {
                        Subjects::Objects | Subjects::Everyone => self.open.push(gate),
                        Subjects::Userset(_) => self.wait(names.userset(&restriction.value), gate),
                    }
                }
            }
            Userset::Computed(name) => self.wait(names.relation_id(of, &name.value), gate),
            Userset::From { target, tupleset } => {
                names.followed(of, &tupleset.value, &target.value).for_each(|id| self.wait(Some(id), gate));
            }
            Userset::Union(operands, _) | Userset::Intersection(operands, _) => {
                operands.iter().for_each(|operand| self.add(names, id, operand, Up::Gate(gate)));
            }
            Userset::Difference(base, removed) => {
                self.add(names, id, base, Up::Gate(gate));
                self.add(names, id, removed, Up::Gate(gate));
            }
        }
    }

    fn wait(&mut self, relation: Option<RelationId>, gate: usize) {
        if let Some(relation) = relation {
            self.waiting[relation].push(gate);
        }
    }

    /// For each relation, whether anybody can have it.
    fn run(mut self, count: usize) -> Vec<bool> {
        let mut entered = vec![false; count];
        while let Some(gate) = self.open.pop() {
            let Gate { up, left } = &mut self.all[gate];
            // A gate that is already open notifies nobody again.
            if *left == 0 {
                continue;
            }
            *left -= 1;
            match *up {
                _ if *left > 0 => {}
                Up::Gate(up) => self.open.push(up),
                Up::Relation(id) => {
                    entered[id] = true;
                    self.open.append(&mut self.waiting[id]);
                }
            }
        }
        entered
    }
}
