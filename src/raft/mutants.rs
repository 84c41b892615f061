//! The state and the bodies of those deliberate bugs that need more than a line. A release never calls this code: see
//! `src/core/mutant/mod.rs`. The state belongs to the process, so only the chaos tests switch these bugs on.

use std::collections::HashMap;
use std::sync::LazyLock;

use parking_lot::Mutex;
use quorate_core::model::IdempotencyKey;
use quorate_state_machine::{Applied, CommandBody, Outcome};

use crate::attempt::Attempt;

/// The results of requests, which other nodes do not know.
static ANSWERED: LazyLock<Mutex<HashMap<IdempotencyKey, Applied>>> = LazyLock::new(Mutex::default);

/// `Mutant::DedupeInMemory`: awaits `proposal`, unless this process remembers a result for the idempotency key of `body`.
pub(crate) async fn dedupe_in_memory(body: &CommandBody, proposal: impl Future<Output = Attempt>) -> Attempt {
    let Some((_, request)) = body.keyed() else { return proposal.await };
    let first = ANSWERED.lock().get(&request.key).cloned();
    if let Some(first) = first {
        return Attempt::Applied(Applied { repeated: true, ..first });
    }
    let attempt = proposal.await;
    if let Attempt::Applied(applied) = &attempt
        && !matches!(applied.outcome, Outcome::Refused(_))
    {
        ANSWERED.lock().insert(request.key.clone(), applied.clone());
    }
    attempt
}
