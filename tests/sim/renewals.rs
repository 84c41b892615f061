//! A simulated workload that renews relationships at about the time when the cluster removes them as expired. A removal
//! then races with a renewal written after the leader's scan, which the other clients hardly ever cause.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;

use crate::client::Clients;
use crate::history::EPOCH;
use crate::node::GRACE;
use crate::workload::renewal;

/// Relationships, each with a client of its own.
const RENEWED: u32 = 5;
/// How long a relationship lasts.
const LASTS_MS: u64 = 50;
/// The leader looks for expired tuples ten times in the grace period, and learns the time a little late.
const LOOKED_FOR_WITHIN_MS: u64 = 150;

impl Clients {
    /// Renews relationships in a separate store, where nobody else changes them. Adds the store to `others`.
    pub async fn renew_elsewhere(self, others: Arc<Mutex<Vec<Self>>>) {
        self.run_state.lock().running += 1;
        if let Some(clients) = self.open("renewed", &others).await {
            for user in 0..RENEWED {
                tokio::spawn(clients.clone().renew(user));
            }
        }
        self.run_state.lock().running -= 1;
    }

    async fn renew(self, user: u32) {
        self.run_state.lock().running += 1;
        while !self.run_state.lock().stop {
            let op = self.number();
            let ends = self.net.now() + LASTS_MS;
            let _ = self.send(op, &renewal(op, user, EPOCH + ends)).await;
            let late = self.net.random(|rng| rng.random_range(0..LOOKED_FOR_WITHIN_MS));
            let next = Duration::from_millis(ends + late) + GRACE;
            tokio::time::sleep(next.saturating_sub(Duration::from_millis(self.net.now()))).await;
        }
        self.run_state.lock().running -= 1;
    }
}
