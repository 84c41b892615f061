//! The limits of a lookup of resources or subjects, in total and for one batch of results. A lookup that exceeds a
//! limit or is cancelled fails, and never returns a shorter list.

use std::time::Instant;

use super::LookupError;
use crate::engine::{Budget, CancelToken, CheckError};
use crate::model::TimeBounds;
use crate::mutant::Mutant;

/// Tuples looked up or visited in a brief batch, and in each of its checks.
pub(super) const BRIEF_READS: u64 = 128;
/// Limits of each check in a brief batch: it may run on a small stack.
const BRIEF_DEPTH: u32 = 64;
const BRIEF_CAVEAT_STEPS: u64 = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LookupBudget {
    /// Tuples looked up or visited.
    pub max_reads: u64,
    /// Objects, each with a relation or permission, that are remembered as seen.
    pub max_seen: usize,
    /// Subjects that can be named as excluded from a wildcard.
    pub max_excluded: usize,
    /// Tuples looked up or visited in one batch; past it, a batch ends even if it is empty.
    pub batch_reads: u64,
    pub batch_results: usize,
    /// If given, the first batch is brief: it ends by then, or after a few reads, and its checks may spend little. After
    /// an error of a brief batch, the lookup must begin again without this.
    pub brief_until: Option<Instant>,
    /// The work that the lookup may do on a circuit before expensive checks have paid for any. Below zero, checks must first pay
    /// that much.
    pub circuit_credit: i64,
}

impl Default for LookupBudget {
    fn default() -> Self {
        Self {
            max_reads: 50_000_000,
            max_seen: 2_000_000,
            max_excluded: 50_000,
            batch_reads: 50_000,
            batch_results: 500,
            brief_until: None,
            circuit_credit: -500,
        }
    }
}

/// The time and the limits of a batch.
#[derive(Debug, Clone, Default)]
pub struct BatchContext {
    /// The batch ignores what has expired by this time. If an earlier batch had a later time, that one counts.
    pub now: TimeBounds,
    /// Stops the batch once its caller has left or its deadline has passed.
    pub cancel_token: CancelToken,
    /// Ends the batch once the lookup remembers this many objects. Must exceed the number that it remembers already.
    pub until_seen: Option<usize>,
}

#[derive(Debug)]
pub(super) struct LookupMeter {
    bounds: LookupBudget,
    reads: u64,
    batch_reads: u64,
    /// What the most expensive check of the batch took.
    dearest: u64,
    /// When the batch must end, if it is brief.
    brief_until: Option<Instant>,
    until_seen: Option<usize>,
    /// The limits of each check in the batch.
    budget: Budget,
}

impl LookupMeter {
    pub(super) fn new(bounds: LookupBudget) -> Self {
        Self {
            bounds,
            reads: 0,
            batch_reads: 0,
            dearest: 0,
            brief_until: None,
            until_seen: None,
            budget: Budget::default(),
        }
    }

    pub(super) fn bounds(&self) -> &LookupBudget {
        &self.bounds
    }

    /// Fails if the lookup was cancelled, so that a batch which reads nothing stops too.
    pub(super) fn begin_batch(&mut self, batch: &BatchContext) -> Result<(), LookupError> {
        (self.batch_reads, self.dearest, self.until_seen) = (0, 0, batch.until_seen);
        self.budget = Budget::on_behalf_of(batch.cancel_token.clone());
        self.brief_until = self.bounds.brief_until.take();
        if self.is_brief() {
            self.budget.max_depth = BRIEF_DEPTH;
            self.budget.max_steps = BRIEF_READS;
            self.budget.max_caveat_steps = BRIEF_CAVEAT_STEPS;
        }
        if Mutant::BatchIgnoresCancellation.is_on() {
            return Ok(());
        }
        self.read(0)
    }

    pub(super) fn is_brief(&self) -> bool {
        self.brief_until.is_some()
    }

    /// What one check of the batch may spend.
    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Whether the batch has done its share of work. The share is at least twice the work of the most expensive check, so that
    /// later checks can use that check's results: in a new batch, the first of them would have to repeat all of its work.
    pub(super) fn batch_is_spent(&self, seen_objects: usize) -> bool {
        match self.brief_until {
            _ if self.until_seen.is_some_and(|most| seen_objects >= most) => true,
            Some(until) => self.batch_reads >= BRIEF_READS || Instant::now() >= until,
            None => self.batch_reads >= self.bounds.batch_reads.max(2 * self.dearest),
        }
    }

    /// Counts the work of a check whose results later ones of the batch share.
    pub(super) fn checked(&mut self, work: u64) -> Result<(), LookupError> {
        self.dearest = self.dearest.max(work);
        self.read(work)
    }

    /// Counts tuples that were looked up or visited.
    pub(super) fn read(&mut self, count: u64) -> Result<(), LookupError> {
        self.reads = self.reads.saturating_add(count);
        self.batch_reads = self.batch_reads.saturating_add(count);
        if self.reads > self.bounds.max_reads {
            return Err(LookupError::ReadsExceeded { max_reads: self.bounds.max_reads });
        }
        if !self.budget.cancel_token.waits() {
            return Err(CheckError::Abandoned.into());
        }
        Ok(())
    }

    /// Counts work towards the batch's share, but not towards the limit of the lookup.
    pub(super) fn prolong_batch(&mut self, work: u64) {
        self.batch_reads = self.batch_reads.saturating_add(work);
    }

    #[cfg(test)]
    pub(super) fn reads(&self) -> u64 {
        self.reads
    }

    /// Fails if `count` is more than may be remembered.
    pub(super) fn seen(&self, count: usize) -> Result<(), LookupError> {
        if count > self.bounds.max_seen {
            return Err(LookupError::SeenExceeded { max_seen: self.bounds.max_seen });
        }
        Ok(())
    }
}
