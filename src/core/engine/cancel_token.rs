//! A cancellation token with a deadline, which stops an evaluation once its caller has left or the deadline has passed.
//!
//! The clock never affects the content of an answer, only whether there is one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Tells whether the caller still waits for an answer. Clones stand for the same caller. The default waits for ever.
#[derive(Debug, Clone, Default)]
pub struct CancelToken(Option<CancelState>);

#[derive(Debug, Clone)]
struct CancelState {
    until: Instant,
    gone: Arc<AtomicBool>,
}

impl CancelToken {
    /// Waits until `deadline`, or until [`CancelToken::leave`] is called.
    pub fn until(deadline: Instant) -> Self {
        Self(Some(CancelState { until: deadline, gone: Arc::default() }))
    }

    /// The same caller, for half of the time that it has left: for work that must leave time for other work.
    pub fn half(&self) -> Self {
        let now = Instant::now();
        Self(self.0.as_ref().map(|wait| CancelState {
            until: now + wait.until.saturating_duration_since(now) / 2,
            gone: Arc::clone(&wait.gone),
        }))
    }

    pub fn leave(&self) {
        if let Some(wait) = &self.0 {
            wait.gone.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the caller still waits: it has not left, and its deadline has not passed.
    pub fn waits(&self) -> bool {
        self.0.as_ref().is_none_or(|wait| !wait.gone.load(Ordering::Relaxed) && Instant::now() < wait.until)
    }
}
