//! The limits of one permission check (depth, tuples read, caveat steps), and the meter that enforces them. A check
//! that exceeds a limit or is cancelled returns an error, never a decision.

use super::CheckError;
use super::cancel_token::CancelToken;

/// Default of [`Budget::max_depth`]. A level costs well under 4 KiB of stack, so that this fits a 16 MiB stack; a test
/// ensures that.
pub const DEFAULT_MAX_DEPTH: u32 = 4_000;

/// The stack of every thread that evaluates: 16 MiB for [`DEFAULT_MAX_DEPTH`], and the rest for its callers, such as the deepest
/// explanation. Untouched stack costs no memory, but a larger one would keep a node from starting under its `ulimit -v`.
pub const STACK_BYTES: usize = 24 << 20;

/// Default of [`Budget::max_steps`]: seconds of work, far above what any honest check reads.
pub const DEFAULT_MAX_STEPS: u64 = 1_000_000;

/// Default of [`Budget::max_caveat_steps`]: under a second of work, and twenty times what one evaluation may take.
pub const DEFAULT_MAX_CAVEAT_STEPS: u64 = 20_000_000;

/// Steps of a caveat that cost about as much as one tuple.
pub(super) const CAVEAT_STEPS_PER_READ: u64 = 100;

/// Tuples that are looked up or visited before the next check whether anyone still waits for the answer.
const READS_PER_CANCEL_CHECK: u64 = 1024;

/// What one check may spend.
#[derive(Debug, Clone)]
pub struct Budget {
    /// How deeply permissions may nest: each permission or relation counts one, and each operator inside one counts
    /// one. Chains of plain unions (groups in groups, `viewer + parent->view`) are followed without nesting and are not
    /// bound by this.
    pub max_depth: u32,
    /// How many tuples may be looked up or visited.
    pub max_steps: u64,
    /// How many steps the evaluations of all caveats may take together.
    pub max_caveat_steps: u64,
    /// Stops the check once its caller has left or its deadline has passed.
    pub cancel_token: CancelToken,
}

impl Default for Budget {
    fn default() -> Self {
        Self::on_behalf_of(CancelToken::default())
    }
}

impl Budget {
    /// The default limits, for work on behalf of `cancel_token`.
    pub fn on_behalf_of(cancel_token: CancelToken) -> Self {
        Self {
            max_depth: DEFAULT_MAX_DEPTH,
            max_steps: DEFAULT_MAX_STEPS,
            max_caveat_steps: DEFAULT_MAX_CAVEAT_STEPS,
            cancel_token,
        }
    }
}

/// Counts what a check spends.
#[derive(Debug)]
pub(super) struct Meter {
    budget: Budget,
    depth: u32,
    /// Tuples looked up or visited.
    pub(super) reads: u64,
    /// Relations and permissions of objects that were evaluated.
    pub(super) evaluated: u64,
    /// Steps of evaluations of caveats that are left.
    caveat_steps_left: u64,
}

impl Meter {
    pub(super) fn new(budget: Budget) -> Self {
        Self { depth: 0, reads: 0, evaluated: 0, caveat_steps_left: budget.max_caveat_steps, budget }
    }

    /// Counts a tuple that is about to be looked up, or was visited.
    pub(super) fn read(&mut self) -> Result<(), CheckError> {
        if self.reads >= self.budget.max_steps {
            return Err(CheckError::StepsExceeded { max_steps: self.budget.max_steps });
        }
        // The cancel token is also checked at the first read, since one request may consist of many small checks.
        if self.reads.is_multiple_of(READS_PER_CANCEL_CHECK) && !self.budget.cancel_token.waits() {
            return Err(CheckError::Abandoned);
        }
        self.reads += 1;
        Ok(())
    }

    /// Runs `work` on a caveat; `work` subtracts its cost from the steps that it is given. If no steps are left afterwards, the
    /// result may be wrong for lack of steps and is discarded.
    pub(super) fn spend_on_caveat<T>(&mut self, work: impl FnOnce(&mut u64) -> T) -> Result<T, CheckError> {
        let result = work(&mut self.caveat_steps_left);
        if self.caveat_steps_left == 0 {
            return Err(CheckError::CaveatStepsExceeded { max_steps: self.budget.max_caveat_steps });
        }
        Ok(result)
    }

    /// Steps that evaluations of caveats took.
    pub(super) fn caveat_steps(&self) -> u64 {
        self.budget.max_caveat_steps - self.caveat_steps_left
    }

    /// The total cost, in tuples.
    pub(super) fn work(&self) -> u64 {
        self.reads + self.caveat_steps() / CAVEAT_STEPS_PER_READ
    }

    /// Goes one level down. An error ends the whole check, so only success is paired with [`Meter::ascend`].
    pub(super) fn descend(&mut self) -> Result<(), CheckError> {
        if self.depth >= self.budget.max_depth {
            return Err(CheckError::DepthExceeded { max_depth: self.budget.max_depth });
        }
        self.depth += 1;
        Ok(())
    }

    /// Goes one level up.
    pub(super) fn ascend(&mut self) {
        self.depth -= 1;
    }
}
