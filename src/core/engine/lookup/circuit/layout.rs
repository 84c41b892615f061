//! Orders the gates of a circuit, each after its inputs, and evaluates them. Gates in a cycle are evaluated together.
//!
//! Unions are merged where possible, so that nested groups cost one gate however deep they are, and also if they contain each
//! other.
//!
//! Example: `org#member` contains the teams `a` and `b`, which contain each other. Both teams have the same members, so they become
//! one gate. If only `org#member` reads that gate, a lookup of subjects merges all three. If `a` *excluded* the members of `b`, their
//! gates would stay apart, as a cycle.

use std::ops::Range;

use smallvec::SmallVec;

use super::value::{Operator, Value};
use crate::mutant::Mutant;

/// A cycle whose values still change after so many passes is left to a check.
const MAX_PASSES: usize = 32;

pub(super) type GateIx = u32;
/// The values of the gates of one cycle, or of one gate outside of cycles.
pub(super) type Values = SmallVec<Value, 1>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Input {
    pub(super) gate: GateIx,
    /// Whether it is the right side of an exclusion. Never so for [`Operator::Any`].
    pub(super) is_negated: bool,
}

impl Input {
    pub(super) fn passes(self, value: Value) -> Value {
        if self.is_negated { value.negated() } else { value }
    }
}

#[derive(Debug)]
pub(super) struct Gate {
    pub(super) operator: Operator,
    /// The result of the operands that are no gates.
    pub(super) constant: Value,
    pub(super) inputs: SmallVec<Input, 2>,
}

impl Gate {
    pub(super) fn new(operator: Operator) -> Self {
        Self { operator, constant: operator.neutral(), inputs: SmallVec::new() }
    }

    pub(super) fn add_constant(&mut self, value: Value) {
        self.constant = self.operator.apply(self.constant, value);
    }

    /// The result of the constant and `operands`.
    pub(super) fn combine(&self, operands: impl Iterator<Item = Value>) -> Value {
        operands.fold(self.constant, |result, operand| self.operator.apply(result, operand))
    }
}

#[derive(Debug, Default)]
pub(super) struct Circuit {
    /// The inputs of each gate are sorted.
    pub(super) gates: Vec<Gate>,
    /// For each gate, the gates of its cycle; only itself if it is in none.
    pub(super) cycles: Vec<Range<GateIx>>,
}

/// The unions that read a union.
#[derive(Clone, Copy, PartialEq)]
enum Readers {
    None,
    /// Only this component, after merging.
    One(usize),
    Others,
}

impl Circuit {
    /// Orders `gates`, all of which the first one leads to. Returns the new position of each. With `merges_unions`, a union that
    /// only one other union reads becomes a part of that one, and so has no value of its own.
    pub(super) fn lay_out(gates: Vec<Gate>, merges_unions: bool) -> (Self, Vec<GateIx>) {
        let (components, component_of) = components(&gates);
        let is_any = |gate: &GateIx| gates[*gate as usize].operator == Operator::Any;
        let is_union: Vec<bool> = components.iter().map(|component| component.iter().all(is_any)).collect();
        let mut owners: Vec<usize> = (0..components.len()).collect();
        let mut readers = vec![Readers::None; components.len()];
        for (at, component) in components.iter().enumerate().rev().filter(|_| merges_unions) {
            if let (true, Readers::One(owner)) = (is_union[at], readers[at]) {
                owners[at] = owner;
            }
            let reader = if is_union[at] { Readers::One(owners[at]) } else { Readers::Others };
            for input in component.iter().flat_map(|gate| &gates[*gate as usize].inputs) {
                let read = &mut readers[component_of[input.gate as usize]];
                *read = if *read == Readers::None || *read == reader { reader } else { Readers::Others };
                if Mutant::CircuitMergesSharedUnion.is_on() && component_of[input.gate as usize] != at {
                    *read = reader;
                }
            }
        }
        let (mut circuit, mut positions) = (Self::default(), vec![0; gates.len()]);
        for (at, component) in components.iter().enumerate().filter(|(at, _)| owners[*at] == *at) {
            let start = circuit.gates.len() as GateIx;
            let cycle = start..start + if is_union[at] { 1 } else { component.len() as GateIx };
            for (position, gate) in cycle.clone().cycle().zip(component) {
                positions[*gate as usize] = position;
            }
            for gate in &component[..cycle.len()] {
                circuit.gates.push(Gate::new(gates[*gate as usize].operator));
                circuit.cycles.push(cycle.clone());
            }
        }
        for (gate, at) in component_of.iter().enumerate().filter(|(_, at)| owners[**at] != **at) {
            positions[gate] = positions[components[owners[*at]][0] as usize];
        }
        for (gate, position) in gates.into_iter().zip(&positions) {
            let placed = &mut circuit.gates[*position as usize];
            placed.add_constant(gate.constant);
            let inputs = gate.inputs.iter().map(|input| Input { gate: positions[input.gate as usize], ..*input });
            placed.inputs.extend(inputs.filter(|input| input.gate != *position));
        }
        circuit.gates.iter_mut().for_each(|gate| gate.inputs.sort_unstable_by_key(|input| input.gate));
        (circuit, positions)
    }

    /// The inputs of a gate from before its cycle, and those from within.
    pub(super) fn inputs(&self, gate: GateIx) -> (&[Input], &[Input]) {
        let (inputs, start) = (&self.gates[gate as usize].inputs, self.cycles[gate as usize].start);
        inputs.split_at(inputs.partition_point(|input| input.gate < start))
    }

    /// Appends the values of all gates after those that `values` has. Returns the steps.
    pub(super) fn evaluate(&self, values: &mut Vec<Value>) -> u64 {
        let mut steps = 0;
        while let Some(cycle) = self.cycles.get(values.len()) {
            let outer = cycle.clone().map(|gate| {
                let inputs = self.inputs(gate).0;
                steps += 1 + inputs.len() as u64;
                self.gates[gate as usize].combine(inputs.iter().map(|input| input.passes(values[input.gate as usize])))
            });
            let outer = outer.collect();
            values.extend(self.solve(cycle.clone(), outer, &mut steps));
        }
        steps
    }

    /// The values of the gates of `cycle`, given what their constants and their inputs from before the cycle result in.
    ///
    /// As in a check, that is the least fixpoint. The missing parameters are collected afterwards, since a gate that is open in one
    /// pass can become true. An exclusion of something within the cycle is unknown.
    pub(super) fn solve(&self, cycle: Range<GateIx>, outer: Values, steps: &mut u64) -> Values {
        if cycle.len() == 1 {
            return outer;
        }
        let mut values: Values = std::iter::repeat_n(Value::False, cycle.len()).collect();
        for keep in [Value::without_reasons, std::convert::identity] {
            let is_stable = (0..MAX_PASSES).any(|_| {
                let mut is_stable = true;
                for (at, gate) in cycle.clone().enumerate() {
                    let (operator, inputs) = (self.gates[gate as usize].operator, self.inputs(gate).1);
                    let of = |input: &Input| match input.is_negated {
                        true if Mutant::CircuitIgnoresExclusionCycle.is_on() => Value::True,
                        true => Value::UNKNOWN,
                        false => values[(input.gate - cycle.start) as usize],
                    };
                    let value = keep(inputs.iter().fold(outer[at], |result, input| operator.apply(result, of(input))));
                    is_stable &= std::mem::replace(&mut values[at], value) == value;
                    *steps += inputs.len() as u64;
                }
                is_stable
            });
            if !is_stable {
                return std::iter::repeat_n(Value::UNKNOWN, cycle.len()).collect();
            }
        }
        values
    }
}

/// The strongly connected components, each after all that it reads, and the component of each gate. Tarjan's algorithm.
fn components(gates: &[Gate]) -> (Vec<SmallVec<GateIx, 1>>, Vec<usize>) {
    const NONE: usize = usize::MAX;
    let (mut components, mut component_of) = (Vec::new(), vec![NONE; gates.len()]);
    // The gates that have no component yet, and the position of each gate there.
    let (mut open, mut positions) = (vec![0], vec![NONE; gates.len()]);
    positions[0] = 0;
    // A gate, its next input, and the lowest position in `open` that it leads to.
    let mut path = vec![(0, 0, 0)];
    while let Some((gate, next, low)) = path.pop() {
        if let Some(input) = gates[gate].inputs.get(next).map(|input| input.gate as usize) {
            let reached = if component_of[input] == NONE { positions[input] } else { NONE };
            path.push((gate, next + 1, low.min(reached)));
            if positions[input] == NONE {
                positions[input] = open.len();
                path.push((input, 0, open.len()));
                open.push(input as GateIx);
            }
        } else if low == positions[gate] {
            let component: SmallVec<GateIx, 1> = open.drain(low..).rev().collect();
            component.iter().for_each(|gate| component_of[*gate as usize] = components.len());
            components.push(component);
        } else if let Some((_, _, outer_low)) = path.last_mut() {
            *outer_low = low.min(*outer_low);
        }
    }
    (components, component_of)
}
