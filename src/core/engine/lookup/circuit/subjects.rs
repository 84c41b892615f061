//! Evaluates one circuit for many subjects. The *baseline* is the value of each gate for a subject that no tuple names. For another
//! subject, only the gates that differ from the baseline are evaluated, from the subject's tuples upwards.
//!
//! Example: with `team.active = member & org->member`, each employee changes `org#member`, which all teams read. So once such a
//! change has cost as much as the whole circuit, it gets a baseline of its own, and later employees cost only their own teams.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use foldhash::HashMap;
use smallvec::SmallVec;

use super::STEPS_PER_READ;
use super::draft::{Draft, Source};
use super::layout::{Circuit, Gate, GateIx, Input};
use super::value::{MissingParameters, Value};
use crate::engine::lookup::memory::table_bytes;
use crate::engine::plan::{CallPlan, MemberId};
use crate::model::ObjectId;
use crate::mutant::Mutant;

/// A gate with more inputs keeps their [`Tally`]. A change that spreads over fewer gates gets no baseline.
const FEW_GATES: usize = 8;
/// Each combination of large groups needs a baseline: 12 departments at 12 sites would need 144.
const MAX_BASELINES: usize = 64;

/// The gates at which tuples name each subject.
#[derive(Debug, Default)]
pub(super) struct NamedSubjects {
    /// Each subject's last entry of `tuples`.
    last: HashMap<ObjectId, u32>,
    /// A gate, the value of the tuple, and the subject's previous entry.
    tuples: Vec<(GateIx, Value, Option<u32>)>,
}

impl NamedSubjects {
    pub(super) fn add(&mut self, id: &ObjectId, gate: GateIx, value: Value) {
        let previous = self.last.insert(id.clone(), self.tuples.len() as u32);
        self.tuples.push((gate, value, previous));
    }

    pub(super) fn len(&self) -> usize {
        self.tuples.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        table_bytes::<(ObjectId, u32)>(self.last.capacity(), self.last.keys())
            + self.tuples.capacity() * size_of::<(GateIx, Value, Option<u32>)>()
    }

    fn of(&self, id: &ObjectId) -> impl Iterator<Item = (GateIx, Value)> {
        let tuple = |at: u32| self.tuples[at as usize];
        let tuples =
            std::iter::successors(self.last.get(id).copied().map(tuple), move |(.., before)| before.map(tuple));
        tuples.map(|(gate, value, _)| (gate, value))
    }
}

/// An operand of `gate` that the subject's attributes decide.
#[derive(Debug)]
pub(super) struct SubjectCall {
    pub(super) gate: GateIx,
    pub(super) call: Arc<CallPlan>,
    pub(super) member: MemberId,
    pub(super) object: ObjectId,
}

/// How many inputs of a gate have each value.
type Tally = SmallVec<(Value, u32), 3>;

#[derive(Debug)]
struct Baseline {
    values: Vec<Value>,
    tallies: HashMap<GateIx, Tally>,
}

impl Baseline {
    fn tally(&mut self, circuit: &Circuit, gate: GateIx, steps: &mut u64) -> Tally {
        let inputs = circuit.inputs(gate).0;
        let mut count = || {
            let mut tally = Tally::new();
            for value in inputs.iter().map(|input| input.passes(self.values[input.gate as usize])) {
                match tally.iter_mut().find(|(known, _)| *known == value) {
                    Some((_, count)) => *count += 1,
                    None => tally.push((value, 1)),
                }
            }
            *steps += inputs.len() as u64;
            tally
        };
        if inputs.len() > FEW_GATES { self.tallies.entry(gate).or_insert_with(count).clone() } else { count() }
    }
}

/// An operand of `gate` differs from the baseline.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ChangedOperand {
    gate: GateIx,
    /// The subject's change that led here; `None` for an operand that only the subject has.
    cause: Option<usize>,
    before: Option<Value>,
    after: Value,
}

/// A gate has another value than in a baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Change {
    baseline: usize,
    gate: GateIx,
    value: Value,
}

/// The state of the evaluation for one subject.
struct Propagation {
    /// The baseline that the subject's changes are relative to.
    baseline: usize,
    /// The value of the root, if it differs from that baseline.
    of_root: Option<Value>,
}

/// How far a change spread for one subject.
#[derive(Debug)]
struct Spread {
    change: Change,
    cause: Option<usize>,
    /// The operands that it changed, directly or not, and the largest part of those that goes through one other change.
    operands: usize,
    largest_part: usize,
}

#[derive(Debug, Default)]
struct CostlyChange {
    /// The operands that it has changed, for all subjects so far.
    cost: usize,
    /// The baseline that includes the change.
    baseline: Option<usize>,
}

#[derive(Debug)]
pub(super) struct SubjectCircuit {
    circuit: Circuit,
    root: GateIx,
    /// For each gate, the gates outside of its cycle that read it.
    readers: Vec<SmallVec<Input, 2>>,
    /// The number of gates and inputs.
    size: usize,
    named: NamedSubjects,
    calls: Vec<SubjectCall>,
    baselines: Vec<Baseline>,
    costly: HashMap<Change, CostlyChange>,
    /// Buffers for the current subject, which are reused to save allocations.
    pending: BinaryHeap<Reverse<ChangedOperand>>,
    spreads: Vec<Spread>,
    /// The values in the baseline of one gate's changed operands.
    replaced: Vec<Value>,
}

impl SubjectCircuit {
    pub(super) fn new(Draft { gates, mut named, mut calls, .. }: Draft) -> Self {
        let (circuit, positions) = Circuit::lay_out(gates, true);
        let gates = named.tuples.iter_mut().map(|(gate, ..)| gate).chain(calls.iter_mut().map(|call| &mut call.gate));
        gates.for_each(|gate| *gate = positions[*gate as usize]);
        let mut readers = vec![SmallVec::new(); circuit.gates.len()];
        for gate in 0..circuit.gates.len() as GateIx {
            for input in circuit.inputs(gate).0 {
                readers[input.gate as usize].push(Input { gate, ..*input });
            }
        }
        let mut values = Vec::new();
        circuit.evaluate(&mut values);
        Self {
            root: positions[0],
            readers,
            size: circuit.gates.iter().map(|gate| 1 + gate.inputs.len()).sum(),
            circuit,
            named,
            calls,
            baselines: vec![Baseline { values, tallies: HashMap::default() }],
            costly: HashMap::default(),
            pending: BinaryHeap::new(),
            spreads: Vec::new(),
            replaced: Vec::new(),
        }
    }

    pub(super) fn seen_objects(&self) -> usize {
        self.circuit.gates.len() + self.named.len() + self.costly.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let of_gate = size_of::<(Gate, [GateIx; 2], SmallVec<Input, 2>)>() + self.baselines.len() * size_of::<Value>();
        let tallies: usize = self.baselines.iter().map(|baseline| baseline.tallies.capacity()).sum();
        self.circuit.gates.len() * of_gate
            + 2 * self.size * size_of::<Input>()
            + tallies * size_of::<(GateIx, Tally)>()
            + self.costly.capacity() * size_of::<(Change, CostlyChange)>()
            + self.pending.capacity() * size_of::<ChangedOperand>()
            + self.spreads.capacity() * size_of::<Spread>()
            + self.replaced.capacity() * size_of::<Value>()
            + self.named.memory_bytes()
    }

    /// The value of the root for the subject of `source`, and the steps that it took.
    pub(super) fn value(&mut self, source: &Source<'_>, missing: &mut MissingParameters) -> (Value, u64) {
        let mut steps = 0;
        let calls = self.calls.iter().map(|SubjectCall { gate, call, member, object }| {
            let (value, work) = source.call(call, (*member, object), missing);
            steps += work * STEPS_PER_READ;
            (*gate, value)
        });
        for (gate, after) in self.named.of(&source.subject.object.object_id).chain(calls) {
            self.pending.push(Reverse(ChangedOperand { gate, cause: None, before: None, after }));
        }
        let value = self.propagate(&mut steps);
        self.add_baselines(&mut steps);
        (value, steps)
    }

    /// Evaluates the gates whose operands changed, in their order. So the gates before a change have the same values in the
    /// baseline that includes the change, and the pending operands remain valid there.
    fn propagate(&mut self, steps: &mut u64) -> Value {
        let mut subject = Propagation { baseline: 0, of_root: None };
        while let Some(&Reverse(ChangedOperand { gate, cause, .. })) = self.pending.peek() {
            let cycle = self.circuit.cycles[gate as usize].clone();
            if cycle.len() == 1 {
                let value = self.take_operands(gate, subject.baseline, steps);
                self.spread(&mut subject, gate, value, cause);
                continue;
            }
            let outer = cycle.clone().map(|gate| self.take_operands(gate, subject.baseline, steps)).collect();
            for (gate, value) in cycle.clone().zip(self.circuit.solve(cycle, outer, steps)) {
                self.spread(&mut subject, gate, value, cause);
            }
        }
        subject.of_root.unwrap_or(self.baselines[subject.baseline].values[self.root as usize])
    }

    /// Takes the pending operands of `gate`. Returns the result of its constant and of all operands from before its cycle.
    fn take_operands(&mut self, gate: GateIx, baseline: usize, steps: &mut u64) -> Value {
        let Self { circuit, baselines, pending, replaced, .. } = self;
        let Gate { operator, constant, .. } = circuit.gates[gate as usize];
        let mut value = constant;
        replaced.clear();
        while let Some(Reverse(operand)) = pending.peek_mut().filter(|it| it.0.gate == gate).map(PeekMut::pop) {
            value = operator.apply(value, operand.after);
            replaced.extend(operand.before);
            *steps += 1;
        }
        // One true operand decides a union, and one false operand an intersection.
        if value == operator.neutral().negated() {
            return value;
        }
        let tally = baselines[baseline].tally(circuit, gate, steps);
        let is_left =
            |(input, count): &&(Value, u32)| replaced.iter().filter(|it| *it == input).count() < *count as usize;
        tally.iter().filter(is_left).fold(value, |value, (input, _)| operator.apply(value, *input))
    }

    /// If the subject's `value` of `gate` differs from the baseline, passes the value on to the gates that read it.
    fn spread(&mut self, subject: &mut Propagation, gate: GateIx, value: Value, cause: Option<usize>) {
        let change = Change { baseline: subject.baseline, gate, value };
        let before = self.baselines[subject.baseline].values[gate as usize];
        if value == before {
            return;
        }
        if let Some(with_change) = self.costly.get(&change).and_then(|costly| costly.baseline) {
            if !Mutant::CircuitKeepsBaseline.is_on() {
                subject.baseline = with_change;
            }
            return;
        }
        if gate == self.root {
            subject.of_root = Some(value);
        }
        let (readers, at) = (&self.readers[gate as usize], Some(self.spreads.len()));
        self.spreads.push(Spread { change, cause, operands: readers.len(), largest_part: 0 });
        for reader in readers {
            let (before, after) = (Some(reader.passes(before)), reader.passes(value));
            self.pending.push(Reverse(ChangedOperand { gate: reader.gate, cause: at, before, after }));
        }
    }

    /// Charges the last subject's cost to the changes at which it branched out, and gives a baseline to those that have paid for one.
    fn add_baselines(&mut self, steps: &mut u64) {
        while let Some(Spread { change, cause, operands, largest_part }) = self.spreads.pop() {
            if let Some(cause) = cause.map(|cause| &mut self.spreads[cause]) {
                cause.operands += operands;
                cause.largest_part = cause.largest_part.max(operands);
            }
            let is_alone = self.circuit.cycles[change.gate as usize].len() == 1;
            if !is_alone || operands - largest_part <= FEW_GATES || self.baselines.len() == MAX_BASELINES {
                continue;
            }
            let costly = self.costly.entry(change).or_default();
            costly.cost += operands - largest_part;
            if costly.cost >= self.size {
                let mut values = self.baselines[change.baseline].values[..change.gate as usize].to_vec();
                values.push(change.value);
                *steps += self.circuit.evaluate(&mut values);
                costly.baseline = Some(self.baselines.len());
                self.baselines.push(Baseline { values, tallies: HashMap::default() });
            }
        }
    }
}
