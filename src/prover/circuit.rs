//! Builds Boolean gates and counters on a SAT solver for the schema prover, and charges the solver's work to the
//! prover's step budget. This is the only file that names the solver.

use batsat::{Callbacks, ClauseKind, Solver, SolverInterface, SolverOpts, lbool};
use foldhash::HashMap;

use crate::budget::{Exhausted, Meter};

pub(crate) use batsat::Lit;

/// The conflicts after which the solver is interrupted, to charge its work.
const CONFLICTS_PER_SLICE: u32 = 300;
/// The most variables of one solver, which bounds its memory.
const MAX_VARIABLES: u32 = 250_000;
const STEPS_PER_CONFLICT: u64 = 20;
const STEPS_PER_CLAUSE: usize = 2;
const STEPS_PER_SOLVER: usize = 50;

/// Stops the solver after a number of conflicts.
struct ConflictLimit(u32);

impl Callbacks for ConflictLimit {
    fn on_new_clause(&mut self, _: &[Lit], kind: ClauseKind) {
        if matches!(kind, ClauseKind::Learnt) {
            self.0 = self.0.saturating_sub(1);
        }
    }

    fn stop(&self) -> bool {
        self.0 == 0
    }
}

/// Clauses, and the gates that they define. Constants are folded, and equal gates share one literal.
pub(crate) struct Circuit {
    solver: Box<Solver<ConflictLimit>>,
    truth: Lit,
    gates: HashMap<Vec<Lit>, Lit>,
    /// Steps that no meter has been charged yet.
    debt: usize,
}

impl Circuit {
    pub(crate) fn new() -> Self {
        let mut solver = Box::new(Solver::new(SolverOpts::default(), ConflictLimit(CONFLICTS_PER_SLICE)));
        let truth = Lit::new(solver.new_var_default(), true);
        solver.add_clause_reuse(&mut vec![truth]);
        Self { solver, truth, gates: HashMap::default(), debt: STEPS_PER_SOLVER }
    }

    pub(crate) fn constant(&self, value: bool) -> Lit {
        if value { self.truth } else { !self.truth }
    }

    /// A free variable, which the solver tries to leave false.
    pub(crate) fn input(&mut self) -> Lit {
        self.debt += STEPS_PER_CLAUSE;
        Lit::new(self.solver.new_var(lbool::FALSE, true), true)
    }

    /// Demands that one of the literals is true.
    pub(crate) fn require(&mut self, mut clause: Vec<Lit>) {
        self.debt += STEPS_PER_CLAUSE + clause.len() / 4;
        self.solver.add_clause_reuse(&mut clause);
    }

    pub(crate) fn and(&mut self, mut inputs: Vec<Lit>) -> Lit {
        self.debt += 1 + inputs.len() / 4;
        inputs.retain(|input| *input != self.truth);
        inputs.sort_unstable();
        inputs.dedup();
        if inputs.contains(&!self.truth) || inputs.windows(2).any(|pair| pair[0] == !pair[1]) {
            return !self.truth;
        }
        if inputs.len() < 2 {
            return inputs.pop().unwrap_or(self.truth);
        }
        if let Some(known) = self.gates.get(&inputs) {
            return *known;
        }
        // The inputs decide a gate. A solver that guessed gates too would make many inputs true that nothing needs.
        let output = Lit::new(self.solver.new_var(lbool::UNDEF, false), true);
        inputs.iter().for_each(|input| self.require(vec![!output, *input]));
        self.require(inputs.iter().map(|input| !*input).chain([output]).collect());
        self.gates.insert(inputs, output);
        output
    }

    pub(crate) fn or(&mut self, mut inputs: Vec<Lit>) -> Lit {
        inputs.iter_mut().for_each(|input| *input = !*input);
        !self.and(inputs)
    }

    /// A totalizer: output `n` is true if more than `n` inputs are. It has at most `width` outputs.
    pub(crate) fn count(&mut self, inputs: &[Lit], width: usize) -> Vec<Lit> {
        if inputs.len() < 2 {
            return inputs.to_vec();
        }
        let (left, right) = inputs.split_at(inputs.len() / 2);
        let [left, right] = [left, right].map(|half| {
            let counted = self.count(half, width);
            [self.truth].into_iter().chain(counted).collect::<Vec<_>>()
        });
        let outputs: Vec<Lit> =
            (0..inputs.len().min(width)).map(|_| Lit::new(self.solver.new_var_default(), true)).collect();
        for (i, at_least_i) in left.iter().enumerate() {
            for (j, at_least_j) in right.iter().enumerate() {
                if let Some(output) = (i + j).checked_sub(1).and_then(|more_than| outputs.get(more_than)) {
                    self.require(vec![!*at_least_i, !*at_least_j, *output]);
                }
            }
        }
        outputs
    }

    /// Charges the clauses that were added since the last time.
    pub(crate) fn charge(&mut self, meter: &mut Meter<'_>) -> Result<(), Exhausted> {
        meter.spend(std::mem::take(&mut self.debt))?;
        if self.solver.num_vars() > MAX_VARIABLES { Err(Exhausted) } else { Ok(()) }
    }

    /// Whether all clauses and `assumed` can be true together.
    pub(crate) fn solve(&mut self, assumed: &[Lit], meter: &mut Meter<'_>) -> Result<bool, Exhausted> {
        let work = |solver: &Solver<_>| solver.num_propagations() + STEPS_PER_CONFLICT * solver.num_conflicts();
        self.charge(meter)?;
        loop {
            let before = work(&self.solver);
            self.solver.cb_mut().0 = CONFLICTS_PER_SLICE;
            let result = self.solver.solve_limited(assumed);
            meter.spend(1 + (work(&self.solver) - before) as usize + self.solver.num_vars() as usize / 8)?;
            if result != lbool::UNDEF {
                return Ok(result == lbool::TRUE);
            }
        }
    }

    /// The value of a literal in the last solution.
    pub(crate) fn is_true(&self, literal: Lit) -> bool {
        self.solver.value_lit(literal) == lbool::TRUE
    }

    /// After an unsatisfiable call: whether this assumed literal is in the unsatisfiable core.
    pub(crate) fn is_in_core(&self, assumed: Lit) -> bool {
        self.solver.unsat_core().contains(&!assumed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Budget;

    #[test]
    fn the_core_has_the_assumptions_that_clash_and_no_others() {
        let budget = Budget::default();
        let mut circuit = Circuit::new();
        let [a, b, c] = [(); 3].map(|()| circuit.input());
        let both = circuit.and(vec![a, b]);
        assert_eq!(circuit.solve(&[c, both, !a], &mut Meter::new(&budget)), Ok(false));
        assert_eq!([c, both, !a].map(|it| circuit.is_in_core(it)), [false, true, true]);
        assert_eq!(circuit.solve(&[c, a, !a], &mut Meter::new(&budget)), Ok(false));
        assert_eq!([c, a, !a].map(|it| circuit.is_in_core(it)), [false, true, true]);
    }

    #[test]
    fn a_counter_bounds_how_many_inputs_are_true() {
        let budget = Budget::default();
        let mut circuit = Circuit::new();
        let inputs = [(); 7].map(|()| circuit.input());
        let more_than = circuit.count(&inputs, 4);
        for (chosen, bound) in (0..=7).flat_map(|chosen| (0..4).map(move |bound| (chosen, bound))) {
            let assumed: Vec<Lit> = inputs.iter().rev().take(chosen).copied().chain([!more_than[bound]]).collect();
            assert_eq!(circuit.solve(&assumed, &mut Meter::new(&budget)), Ok(chosen <= bound), "{chosen} {bound}");
        }
    }

    #[test]
    fn a_hard_problem_ends_with_the_budget() {
        let budget = Budget { steps: 100_000, ..Budget::default() };
        let mut circuit = Circuit::new();
        let pigeons: Vec<[Lit; 12]> = (0..13).map(|_| [(); 12].map(|()| circuit.input())).collect();
        for (number, holes) in pigeons.iter().enumerate() {
            circuit.require(holes.to_vec());
            for other in &pigeons[..number] {
                holes.iter().zip(other).for_each(|(one, two)| circuit.require(vec![!*one, !*two]));
            }
        }
        let mut meter = Meter::new(&budget);
        assert_eq!(circuit.solve(&[], &mut meter), Err(Exhausted));
        assert!(meter.spent < 2 * budget.steps, "{}", meter.spent);
    }
}
