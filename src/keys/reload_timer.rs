//! The timer that tells a node or an edge to reload its API keys and certificates: periodically, and at once on SIGHUP.

use std::time::Duration;

use quorate_audit::AuditLog;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Interval, MissedTickBehavior};

const RELOAD_INTERVAL: Duration = Duration::from_secs(30);
/// The target by which filters of the log know this file.
const LOG_TARGET: &str = "quorate::node::secrets";

#[derive(Debug)]
pub struct ReloadTimer {
    hangup: Option<Signal>,
    ticks: Interval,
}

impl ReloadTimer {
    /// Receives SIGHUP from now on. Until then, the signal ends the process, as is the system's default.
    pub fn start() -> Self {
        let hangup = signal(SignalKind::hangup()).inspect_err(|error| {
            tracing::warn!(target: LOG_TARGET, %error, "cannot listen for SIGHUP; files are only reloaded every {RELOAD_INTERVAL:?}");
        });
        let mut ticks = tokio::time::interval(RELOAD_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { hangup: hangup.ok(), ticks }
    }

    /// Waits until a reload is due; the first one is due at once. SIGHUP also reopens `audit`.
    pub async fn due(&mut self, audit: Option<&AuditLog>) {
        let Self { hangup, ticks } = self;
        let hangup = async { hangup.as_mut()?.recv().await };
        tokio::select! {
            _ = ticks.tick() => {}
            Some(()) = hangup => audit.into_iter().for_each(AuditLog::reopen),
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::{Signal as Number, raise};

    use super::*;

    #[tokio::test]
    async fn a_sighup_that_arrives_before_the_wait_is_not_lost() {
        let mut timer = ReloadTimer::start();
        timer.due(None).await;
        raise(Number::SIGHUP).expect("it is ours");
        tokio::time::timeout(RELOAD_INTERVAL / 2, timer.due(None)).await.expect("it was kept");
    }
}
