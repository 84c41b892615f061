//! Evaluates the *qualifiers* of tuples (expiration and caveat) in the context of one request: whether a tuple has
//! expired, and whether its caveat holds.
//!
//! A caveat that cannot be evaluated, because parameters are missing or it fails, is *open*: neither true nor false. So
//! is a tuple that may or may not have expired, since the time is uncertain after a clock jump. The callers decide what
//! that means for an answer.

use std::collections::{BTreeSet, HashMap};

use super::node::TruthBound;
use crate::caveat::{CaveatContext, CaveatOutcome};
use crate::engine::budget::Meter;
use crate::engine::explanation::{CaveatResult, ExplainedCaveat, ExplainedTuple, Verdict};
use crate::engine::plan::Plan;
use crate::engine::{CheckContext, CheckError};
use crate::model::{CaveatUse, Qualifiers, TimeBounds, TimestampMs};
use crate::store::TupleRow;

/// The most bytes of stored contexts whose verdicts are kept; further ones are evaluated each time.
const MAX_CACHED_BYTES: usize = 4 << 20;

/// The cost of reading a stored context.
const CONTEXT_BYTES_PER_STEP: u64 = 4;

/// A caveat's own error only leaves the caveat's value open.
type CaveatRun = Result<CaveatOutcome, CheckError>;

impl Verdict {
    /// Whether the tuple counts in `mode`.
    pub(super) fn counts(self, mode: TruthBound) -> bool {
        match self {
            Self::True => true,
            Self::False => false,
            Self::Open => mode == TruthBound::Possible,
        }
    }
}

/// The earlier of two times, if there is any.
pub(in crate::engine) fn earlier(one: Option<TimestampMs>, other: Option<TimestampMs>) -> Option<TimestampMs> {
    one.into_iter().chain(other).min()
}

/// Evaluates the qualifiers of tuples, and keeps the verdicts.
#[derive(Debug)]
pub(in crate::engine) struct QualifierEvaluator<'a> {
    plan: &'a Plan,
    check_context: &'a CheckContext,
    /// By caveat, then by stored context.
    verdicts: HashMap<String, HashMap<String, Verdict>>,
    remembered_bytes: usize,
    /// Whether any tuple was met whose caveat could not be evaluated, or that may have expired.
    met_open: bool,
    /// The earliest expiration of any tuple that was met.
    next_expiry: Option<TimestampMs>,
}

impl<'a> QualifierEvaluator<'a> {
    pub(in crate::engine) fn new(plan: &'a Plan, check_context: &'a CheckContext) -> Self {
        Self { plan, check_context, verdicts: HashMap::new(), remembered_bytes: 0, met_open: false, next_expiry: None }
    }

    pub(super) fn now(&self) -> TimeBounds {
        self.check_context.now
    }

    pub(super) fn context(&self) -> &'a CaveatContext {
        &self.check_context.context
    }

    /// Prepares for another subject, and keeps the verdicts.
    pub(super) fn turn_to_another_subject(&mut self) {
        self.met_open = false;
    }

    /// Records that something other than a tuple makes certain and possible answers differ.
    pub(super) fn meet_open(&mut self) {
        self.met_open = true;
    }

    /// Whether a tuple was met that makes certain and possible answers differ.
    pub(super) fn met_open(&self) -> bool {
        self.met_open
    }

    /// The earliest expiration of any tuple that was met, for any subject. Until then, every verdict is valid.
    pub(super) fn next_expiry(&self) -> Option<TimestampMs> {
        self.next_expiry
    }

    /// Whether a tuple counts; `None` if it has expired, and so is ignored.
    pub(in crate::engine) fn evaluate(
        &mut self,
        qualifiers: &Qualifiers,
        meter: &mut Meter,
    ) -> Result<Option<Verdict>, CheckError> {
        let TimeBounds { earliest, latest } = self.check_context.now;
        let by_time = if !qualifiers.expired(latest) {
            self.next_expiry = earlier(self.next_expiry, qualifiers.expires_at);
            Verdict::True
        } else if qualifiers.expired(earliest) {
            return Ok(None);
        } else {
            self.met_open = true;
            Verdict::Open
        };
        let Some(caveat) = &qualifiers.caveat else { return Ok(Some(by_time)) };
        let known =
            self.verdicts.get(&caveat.name).and_then(|by_context| by_context.get(&caveat.context_json)).copied();
        let verdict = match known {
            Some(verdict) => verdict,
            None => self.evaluate_caveat(caveat, meter)?,
        };
        self.met_open |= verdict == Verdict::Open;
        Ok(Some(verdict.and(by_time)))
    }

    fn evaluate_caveat(&mut self, caveat: &CaveatUse, meter: &mut Meter) -> Result<Verdict, CheckError> {
        let verdict = match self.run_caveat(caveat, meter)? {
            Ok(CaveatOutcome::True) => Verdict::True,
            Ok(CaveatOutcome::False) => Verdict::False,
            // Only an excluding tuple gets here: a granting tuple whose caveat the schema version lacks is not accepted.
            Err(CheckError::UnknownCaveat { .. }) if self.plan.is_beside() => Verdict::True,
            Ok(CaveatOutcome::Missing(_)) | Err(_) => Verdict::Open,
        };
        let bytes = caveat.name.len() + caveat.context_json.len();
        if self.remembered_bytes + bytes <= MAX_CACHED_BYTES {
            self.remembered_bytes += bytes;
            self.verdicts.entry(caveat.name.clone()).or_default().insert(caveat.context_json.clone(), verdict);
        }
        Ok(verdict)
    }

    /// Why the verdict on a tuple is open: the missing parameters, or the failure as an error.
    pub(in crate::engine) fn missing(
        &self,
        qualifiers: &Qualifiers,
        meter: &mut Meter,
    ) -> Result<BTreeSet<String>, CheckError> {
        let Some(caveat) = &qualifiers.caveat else { return Ok(BTreeSet::new()) };
        match self.run_caveat(caveat, meter)?? {
            CaveatOutcome::True | CaveatOutcome::False => Ok(BTreeSet::new()),
            CaveatOutcome::Missing(names) => Ok(names),
        }
    }

    /// A tuple as an explanation shows it.
    pub(super) fn explain(&mut self, row: TupleRow, meter: &mut Meter) -> Result<ExplainedTuple, CheckError> {
        let verdict = self.evaluate(&row.tuple.qualifiers, meter)?;
        let caveat = row.tuple.qualifiers.caveat.as_ref();
        let caveat = caveat.map(|caveat| self.explain_caveat(caveat, meter)).transpose()?;
        Ok(ExplainedTuple {
            written_at: row.written_at,
            expires_at: row.tuple.qualifiers.expires_at,
            expired: verdict.is_none(),
            caveat,
            verdict: verdict.unwrap_or(Verdict::False),
            key: row.tuple.key,
        })
    }

    fn explain_caveat(&self, caveat: &CaveatUse, meter: &mut Meter) -> Result<ExplainedCaveat, CheckError> {
        let result = match self.run_caveat(caveat, meter)? {
            Ok(CaveatOutcome::True) => CaveatResult::True,
            Ok(CaveatOutcome::False) => CaveatResult::False,
            Ok(CaveatOutcome::Missing(names)) => CaveatResult::Missing(names.into_iter().collect()),
            Err(error) => CaveatResult::Failed(error.to_string()),
        };
        let compiled = self.plan.caveat(&caveat.name);
        let stored = CaveatContext::from_json_text(&caveat.context_json).unwrap_or_default();
        let known = stored.merge(&self.check_context.context);
        let parameters = compiled.into_iter().flat_map(|caveat| caveat.parameters().keys());
        let values = parameters.filter_map(|name| Some((name.clone(), known.get(name)?.clone())));
        Ok(ExplainedCaveat {
            name: caveat.name.clone(),
            expression: compiled.map(|caveat| caveat.expression().to_owned()).unwrap_or_default(),
            context: CaveatContext::from_map(values.collect()).expect("values of a context make a context"),
            result,
        })
    }

    /// An error ends the check.
    fn run_caveat(&self, caveat: &CaveatUse, meter: &mut Meter) -> Result<CaveatRun, CheckError> {
        meter.spend_on_caveat(|steps| self.evaluate_within(caveat, steps))
    }

    fn evaluate_within(&self, caveat: &CaveatUse, steps: &mut u64) -> Result<CaveatOutcome, CheckError> {
        *steps = steps.saturating_sub(1 + caveat.context_json.len() as u64 / CONTEXT_BYTES_PER_STEP);
        let Some(compiled) = self.plan.caveat(&caveat.name) else {
            return Err(CheckError::UnknownCaveat { name: caveat.name.clone() });
        };
        let stored = match caveat.context_json.as_str() {
            "" => Ok(CaveatContext::new()),
            text => CaveatContext::from_json_text(text),
        };
        let stored = stored.map_err(|source| CheckError::StoredContext { caveat: caveat.name.clone(), source })?;
        Ok(compiled.evaluate_within(&stored, &self.check_context.context, steps)?)
    }
}
