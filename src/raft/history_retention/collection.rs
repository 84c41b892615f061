//! The task that removes history that is no longer readable. The task works in steps, so that requests are not slowed down.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_io::gauge_value;
use quorate_runtime::log_error;
use quorate_runtime::telemetry::METRICS;
use quorate_storage::store::Collector;
use tokio::time::MissedTickBehavior;

use super::Retention;

/// The pause after a step, as a multiple of the step's duration: collection uses about a fifth of one core.
const PAUSE_FACTOR: u32 = 4;
/// The longest pause. A step takes long on a busy machine, and history would pile up during a pause in proportion.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The longest interval between checks, even if history is released rarely: each snapshot leaves small files, and each
/// check merges them.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Checks regularly whether there is something to remove. Runs as long as it is polled.
pub(crate) async fn collect(collector: Arc<Mutex<Collector>>, retention: Arc<Mutex<Retention>>, look_every: Duration) {
    let mut ticks = tokio::time::interval(look_every.min(MAX_CHECK_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        loop {
            let began = Instant::now();
            let collector = Arc::clone(&collector);
            let releasable = retention.lock().releasable;
            let step = move || {
                let mut collector = collector.lock();
                let more = collector.step();
                METRICS.history_backlog.set(gauge_value(collector.backlog(releasable)));
                more
            };
            let more = match tokio::task::spawn_blocking(step).await {
                Ok(more) => more,
                Err(error) => {
                    log_error!(%error, "this node does not remove old history any more until it is restarted");
                    return;
                }
            };
            match more {
                Ok(true) => tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE)).await,
                Ok(false) => break,
                Err(error) => {
                    log_error!(%error, "old history could not be removed; it is tried again later");
                    break;
                }
            }
        }
    }
}
