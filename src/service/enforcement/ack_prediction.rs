//! Predicts that a write will wait for the acknowledgement of an enforcement point (a process, such as a sidecar, that
//! answers checks from its own replica).
//!
//! The node learns that a write waits only after it has sent the change, and a second message to each point costs as
//! much as the first. So after writes that waited, the node asks for an acknowledgement in the same message as each of
//! the next few changes.

use quorate_core::model::Revision;

/// The changes after an awaited write that the point is asked to confirm at once. If no write waits for them, the
/// requests end, so that they never cost much.
const PREDICTED_CHANGES: u32 = 4;

/// What one point is likely to be asked.
#[derive(Debug, Default)]
pub(super) struct AckPrediction {
    /// The last revision that a write waited for.
    awaited: Revision,
    left: u32,
}

impl AckPrediction {
    /// Notes the last revision that a write waits for.
    pub(super) fn learn(&mut self, awaited: Revision) {
        if awaited > self.awaited {
            *self = Self { awaited, left: PREDICTED_CHANGES };
        }
    }

    /// Whether a write will probably wait for the change that is being sent.
    pub(super) fn expects(&mut self) -> bool {
        let is_likely = self.left > 0;
        self.left = self.left.saturating_sub(1);
        is_likely
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_changes_after_an_awaited_write_are_expected_to_be_awaited() {
        let mut prediction = AckPrediction::default();
        prediction.learn(Revision::ZERO);
        assert!(!prediction.expects(), "no write has waited yet");
        for at in [5, 7] {
            prediction.learn(Revision::new(at));
            assert!((0..PREDICTED_CHANGES).all(|_| prediction.expects()));
            prediction.learn(Revision::new(at));
            assert!(!prediction.expects(), "no write has waited since");
        }
    }
}
