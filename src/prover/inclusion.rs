//! Proves by their structure alone, without a solver, that one of the prover's formulas implies another, as `viewer`
//! implies `viewer + owner`. Handles all *members* (relations and permissions) of a recursion at once. A *pair* is a
//! premise and a conclusion; the *askers* are the subjects that a proof is about, and a *tier* is a group of them, such
//! as all objects.
//!
//! Example: the old `view = viewer + parent->view` implies the new `view = viewer + owner + parent->view` if each old
//! operand implies a new one. For `viewer` that is evident. For `parent->view` it depends on the pair (old `view`, new
//! `view`) itself, which is assumed. No pair that is needed fails, so the implication holds.
//!
//! Most schema changes add or remove an operand. Induction would prove what follows from that along each path through
//! the types that inherit from each other, and their paths are exponentially many. Here each pair of formulas is looked
//! at once: it is taken to hold until a pair that it rests on has failed. A pair that fails claims nothing.
//!
//! # Why the pairs that remain hold
//! No member here excludes itself, so each path through the equations passes a bounded number of negations. Use induction on
//! the sum of these bounds for both formulas, then on the stage (see `induction.rs`) at which the first one holds of an
//! object, then on their size. A negation lowers the sum, a relationship lowers the stage, and every other rule the size.

use std::rc::Rc;

use foldhash::{HashMap, HashSet};
use quorate_core::model::{RelationName, TypeName};
use quorate_core::mutant::Mutant;

use crate::budget::{Exhausted, Meter};
use crate::formula::{Formula, Node};
use crate::subjects::{Askers, SubjectKind, Subjects};
use crate::system::System;
use crate::vocabulary::{Atom, Tier, Vocabulary};

/// The most pairs of one tier, which bounds their memory. One kind of subject has a quarter of them.
const MAX_PAIRS: usize = 1 << 19;
/// The most kinds of subject that have pairs of their own.
const MAX_KINDS: usize = 8;

/// A premise and a conclusion.
type Pair = (Formula, Formula);
/// Kinds of subject, each as a type and the relation of its usersets.
type Kinds = Rc<HashSet<(TypeName, Option<RelationName>)>>;

#[derive(Debug)]
struct Entry {
    pair: Pair,
    has_failed: bool,
    /// For a pair that needs only one of its reasons: how many of them have failed.
    failed_reasons: usize,
    /// The entries that depend on this one.
    dependents: Vec<usize>,
}

/// The results for pairs: for each tier, and for up to [`MAX_KINDS`] single object types. If a relation newly accepts
/// `bot`, a pair can fail for the tier of all objects, and still hold for `user`.
#[derive(Debug)]
pub(crate) struct InclusionCache {
    tiers: [Inclusions; 3],
    kinds: HashMap<SubjectKind, Inclusions>,
}

impl InclusionCache {
    pub(crate) fn new(subjects: &Subjects) -> Self {
        let unshared = subjects.kinds.iter().filter(|kind| kind.is_known != [true; 2]);
        let unshared = Rc::new(unshared.map(|kind| (kind.object_type.clone(), kind.relation.clone())).collect());
        let tiers = [Tier::Objects, Tier::AcceptedUsersets, Tier::OtherUsersets];
        Self {
            tiers: tiers.map(|tier| Inclusions::new(Askers::Tier(tier), Rc::clone(&unshared))),
            kinds: HashMap::default(),
        }
    }

    /// For the subjects of the tier that both schemas know.
    pub(crate) fn of_tier(&mut self, tier: Tier) -> &mut Inclusions {
        &mut self.tiers[tier as usize]
    }

    /// The most specific results that cover the askers. Those of a tier cover only the subjects that both schemas
    /// define.
    pub(crate) fn of(&mut self, askers: &Askers) -> Option<&mut Inclusions> {
        match askers {
            Askers::Kind(kind) if kind.is_known != [true; 2] => None,
            Askers::Kind(kind)
                if kind.tier == Tier::Objects && (self.kinds.len() < MAX_KINDS || self.kinds.contains_key(kind)) =>
            {
                Some(self.kinds.entry(kind.clone()).or_insert_with(|| Inclusions::new(askers.clone(), Rc::default())))
            }
            Askers::Kind(_) | Askers::Tier(_) => Some(self.of_tier(askers.tier())),
        }
    }
}

/// What is known of pairs, for some subjects.
#[derive(Debug)]
pub(crate) struct Inclusions {
    askers: Askers,
    /// The kinds among the askers that these results do not cover.
    left_out: Kinds,
    numbers: HashMap<Pair, usize>,
    entries: Vec<Entry>,
    /// The entries to look at. Work that ran out of steps goes on with the next query.
    pending: Vec<usize>,
    /// The entries before this one do not change any more.
    settled: usize,
}

impl Inclusions {
    fn new(askers: Askers, left_out: Kinds) -> Self {
        Self { askers, left_out, numbers: HashMap::default(), entries: Vec::new(), pending: Vec::new(), settled: 0 }
    }

    /// Whether the premise implies the conclusion on every object. Neither may depend on a member that excludes itself.
    /// Takes a part of the steps only, so that induction can still be tried.
    pub(crate) fn proves(
        &mut self,
        pair: Pair,
        system: &System,
        vocabulary: &Vocabulary,
        meter: &mut Meter<'_>,
    ) -> bool {
        let rules = Rules { system, vocabulary, askers: self.askers.clone(), left_out: Rc::clone(&self.left_out) };
        if let Some(holds) = rules.at_a_glance(pair) {
            return holds;
        }
        let number = self.number(pair);
        if number >= self.settled && meter.within(meter.left() / 4, |meter| self.settle(&rules, meter)).is_ok() {
            self.settled = self.entries.len();
        }
        number < self.settled && !self.entries[number].has_failed
    }

    fn number(&mut self, pair: Pair) -> usize {
        *self.numbers.entry(pair).or_insert_with(|| {
            self.pending.push(self.entries.len());
            self.entries.push(Entry { pair, has_failed: false, failed_reasons: 0, dependents: Vec::new() });
            self.entries.len() - 1
        })
    }

    fn settle(&mut self, rules: &Rules<'_>, meter: &mut Meter<'_>) -> Result<(), Exhausted> {
        while let Some(&number) = self.pending.last() {
            let (needs_all, reasons) = rules.reasons(self.entries[number].pair);
            meter.spend(2 + reasons.len() / 2)?;
            if self.entries.len() > if matches!(self.askers, Askers::Tier(_)) { MAX_PAIRS } else { MAX_PAIRS / 4 } {
                return Err(Exhausted);
            }
            self.pending.pop();
            if self.entries[number].has_failed {
                continue;
            }
            let skipped = self.entries[number].failed_reasons;
            let mut stands = |reason: &Pair| rules.at_a_glance(*reason).unwrap_or_else(|| self.rest(number, *reason));
            let holds = if needs_all {
                reasons.iter().all(stands)
            } else if let Some(index) = reasons[skipped..].iter().position(&mut stands) {
                self.entries[number].failed_reasons += index;
                true
            } else {
                false
            };
            if !holds {
                self.entries[number].has_failed = true;
                self.pending.append(&mut self.entries[number].dependents);
            }
        }
        Ok(())
    }

    /// Records that the entry `dependent` depends on `pair`, unless `pair` has failed.
    fn rest(&mut self, dependent: usize, pair: Pair) -> bool {
        let number = self.number(pair);
        let entry = &mut self.entries[number];
        if number >= self.settled && !entry.has_failed {
            entry.dependents.push(dependent);
        }
        !entry.has_failed
    }
}

struct Rules<'a> {
    system: &'a System,
    vocabulary: &'a Vocabulary,
    askers: Askers,
    left_out: Kinds,
}

impl Rules<'_> {
    /// Whether the formula is a fact that holds for none of the subjects.
    fn is_false_fact(&self, formula: Formula) -> bool {
        let Node::Atom(id) = self.system.formulas.node(formula) else { return false };
        let atom = self.vocabulary.atom(*id);
        self.askers.value_of(atom) == Some(false)
            || matches!(atom, Atom::IsSubject { object_type, relation, .. }
                if !self.left_out.is_empty() && self.left_out.contains(&(object_type.clone(), relation.clone())))
    }

    fn nodes(&self, (premise, conclusion): Pair) -> (&Node, &Node) {
        (self.system.formulas.node(premise), self.system.formulas.node(conclusion))
    }

    /// Whether the pair holds, if that depends on no other pair.
    fn at_a_glance(&self, pair: Pair) -> Option<bool> {
        let (premise, conclusion) = pair;
        match self.nodes(pair) {
            _ if premise == conclusion => Some(true),
            _ if self.is_false_fact(premise) => Some(true),
            (Node::Any(_, variable), _) if self.is_false_fact(self.system.body(*variable)) => Some(true),
            (_, Node::Or(operands)) if operands.binary_search(&premise).is_ok() => Some(true),
            (Node::And(operands), _) if operands.binary_search(&conclusion).is_ok() => Some(true),
            (Node::Or(_) | Node::And(_), _) | (_, Node::Or(_) | Node::And(_)) => None,
            _ => self.inside(pair).is_none().then_some(false),
        }
    }

    /// Whether `pair` needs all of its reasons or only one, and the reasons: the pairs that it depends on.
    fn reasons(&self, pair: Pair) -> (bool, Vec<Pair>) {
        let (premise, conclusion) = pair;
        let premises = |operands: &[Formula]| operands.iter().map(|it| (*it, conclusion)).collect::<Vec<_>>();
        let conclusions = |operands: &[Formula]| operands.iter().map(|it| (premise, *it)).collect::<Vec<_>>();
        match self.nodes(pair) {
            (Node::Or(operands), _) => (true, premises(operands)),
            (_, Node::And(operands)) => (true, conclusions(operands)),
            (Node::And(all), Node::Or(any)) => (false, [conclusions(any), premises(all)].concat()),
            (Node::And(operands), _) => (false, premises(operands)),
            (_, Node::Or(operands)) => (false, conclusions(operands)),
            _ => (false, self.inside(pair).into_iter().collect()),
        }
    }

    /// The pair below two negations, or behind the same relationships.
    fn inside(&self, pair: Pair) -> Option<Pair> {
        match self.nodes(pair) {
            (Node::Not(one), Node::Not(other)) if Mutant::InclusionIgnoresNegation.is_on() => Some((*one, *other)),
            (Node::Not(one), Node::Not(other)) => Some((*other, *one)),
            (Node::Any(label, one), Node::Any(also, other)) | (Node::Every(label, one), Node::Every(also, other)) => {
                let also = if Mutant::InclusionIgnoresLabels.is_on() { label } else { also };
                (label == also).then(|| (self.system.body(*one), self.system.body(*other)))
            }
            _ => None,
        }
    }
}
