//! The work limits of one call of the schema prover, and the meter that enforces them. Work is counted in steps, not in
//! time, so a verdict does not depend on the machine.

use quorate_core::engine::CancelToken;

/// The number of steps between two checks for cancellation.
const STEPS_PER_CANCEL_CHECK: u64 = 4096;

/// What one call may spend. A step is about a tenth of a microsecond.
#[derive(Debug, Clone)]
pub struct Budget {
    /// The steps of all queries together.
    pub steps: u64,
    /// The steps of one query, so that a hard one leaves something for the others.
    pub steps_per_query: u64,
    /// How many objects of each type the search for an example may use.
    pub objects_per_type: usize,
    /// Stops the work on cancellation or at a deadline. The remaining queries stay undecided.
    pub cancel_token: CancelToken,
}

/// For comparisons and invariants.
impl Default for Budget {
    fn default() -> Self {
        Self {
            steps: 300_000_000,
            steps_per_query: 20_000_000,
            objects_per_type: 4,
            cancel_token: CancelToken::default(),
        }
    }
}

impl Budget {
    /// A smaller budget, for the warnings that are computed unasked whenever a schema is validated.
    pub fn for_warnings() -> Self {
        Self { steps: 3_000_000, steps_per_query: 100_000, ..Self::default() }
    }

    /// The same limits, for work on behalf of `cancel_token`.
    pub fn on_behalf_of(self, cancel_token: CancelToken) -> Self {
        Self { cancel_token, ..self }
    }
}

/// The steps have run out, or the call was cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exhausted;

/// Counts what a call spends.
#[derive(Debug)]
pub(crate) struct Meter<'a> {
    pub(crate) budget: &'a Budget,
    pub(crate) spent: u64,
    /// The value of `spent` at which the current work ends.
    limit: u64,
    next_cancel_check: u64,
    is_cancelled: bool,
}

impl<'a> Meter<'a> {
    pub(crate) fn new(budget: &'a Budget) -> Self {
        Self { budget, spent: 0, limit: budget.steps, next_cancel_check: 0, is_cancelled: false }
    }

    /// Runs `work` with at most `steps` of those that are left.
    pub(crate) fn within<T>(&mut self, steps: u64, work: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.limit;
        self.limit = outer.min(self.spent.saturating_add(steps));
        let result = work(self);
        self.limit = outer;
        result
    }

    pub(crate) fn left(&self) -> u64 {
        self.limit.saturating_sub(self.spent)
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.spent = self.spent.saturating_add(steps as u64);
        if self.spent >= self.next_cancel_check {
            self.next_cancel_check = self.spent.saturating_add(STEPS_PER_CANCEL_CHECK);
            self.is_cancelled = !self.budget.cancel_token.waits();
        }
        if self.spent > self.limit || self.is_cancelled { Err(Exhausted) } else { Ok(()) }
    }
}
