//! The inputs that the validation of a schema or test file gets from its caller: access to files, the time, and a
//! deadline.

use std::time::{Duration, Instant};

use quorate_core::engine::CancelToken;
use quorate_core::model::TimestampMs;

use crate::{Files, ValidationProblem};

/// The time limit for one query, if there is none for all of them.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Environment<'a> {
    /// The files that a text may name.
    pub files: &'a dyn Files,
    /// Decides which relationships have expired.
    pub now: TimestampMs,
    /// Who waits for the result. Once it has left, the validation ends with a problem that says nothing about the file.
    /// With `None`, each query has a time limit of its own.
    pub cancel_token: Option<CancelToken>,
}

impl Environment<'_> {
    /// The cancellation token for a query that begins now.
    pub(crate) fn query(&self) -> CancelToken {
        self.cancel_token.clone().unwrap_or_else(|| CancelToken::until(Instant::now() + QUERY_TIMEOUT))
    }

    /// The cancellation token for proofs that begin now. They get half of the time left, so the validation can finish.
    pub(crate) fn proofs(&self) -> CancelToken {
        self.cancel_token.as_ref().map(CancelToken::half).unwrap_or_default()
    }

    /// Fails if the validation is cancelled. Call it before each step of which a short text can ask for many.
    pub(crate) fn in_time(&self) -> Result<(), ValidationProblem> {
        if self.cancel_token.as_ref().is_none_or(CancelToken::waits) {
            Ok(())
        } else {
            Err(ValidationProblem::whole("the time for the validation is over"))
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl<'a> Environment<'a> {
    /// With these files, at the beginning of 2026.
    pub fn from_files(files: &'a dyn Files) -> Self {
        Self { files, now: TimestampMs(1_767_225_600_000), cancel_token: None }
    }
}
