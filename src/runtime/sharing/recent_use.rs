//! Tracks each client's use of the node in the last minute, to report the heaviest clients: the CPU time of
//! evaluations, and refused requests. Each process has one table, like its metrics.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Client;

const WINDOW: Duration = Duration::from_secs(60);
/// With so many clients in a window, all but the heaviest are forgotten.
const MAX_CLIENTS: usize = 1_024;
/// So many clients are reported for their CPU time, and as many for their refusals.
const REPORTED: usize = 5;

static RECENT: LazyLock<Mutex<RecentUse>> = LazyLock::new(|| Mutex::new(RecentUse::new(Instant::now())));

/// What one client has used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClientUse {
    pub cpu: Duration,
    pub refusals: u64,
}

type Table = HashMap<Client, ClientUse>;

struct RecentUse {
    began: Instant,
    current: Table,
    previous: Table,
}

impl RecentUse {
    fn new(now: Instant) -> Self {
        Self { began: now, current: Table::new(), previous: Table::new() }
    }

    fn advance(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.began);
        if age >= 2 * WINDOW {
            *self = Self::new(now);
        } else if age >= WINDOW {
            self.previous = std::mem::take(&mut self.current);
            self.began += WINDOW;
        }
    }

    fn of(&mut self, client: &Client, now: Instant) -> &mut ClientUse {
        self.advance(now);
        if self.current.len() >= MAX_CLIENTS {
            self.current = heaviest(std::mem::take(&mut self.current), MAX_CLIENTS / 4).into_iter().collect();
        }
        self.current.entry(Client { is_change: false, ..client.clone() }).or_default()
    }

    /// The current window, and the part of the previous one that completes a minute.
    fn report(&mut self, now: Instant) -> Vec<(Client, ClientUse)> {
        self.advance(now);
        let part = WINDOW.saturating_sub(now.saturating_duration_since(self.began)).div_duration_f64(WINDOW);
        let mut sum = self.current.clone();
        for (client, earlier) in &self.previous {
            let used = sum.entry(client.clone()).or_default();
            used.cpu += earlier.cpu.mul_f64(part);
            used.refusals += (earlier.refusals as f64 * part).round() as u64;
        }
        sum.retain(|client, _| !client.key.is_empty());
        heaviest(sum, REPORTED)
    }
}

/// The `count` clients with the most CPU time, and up to `count` others with the most refusals.
fn heaviest(table: Table, count: usize) -> Vec<(Client, ClientUse)> {
    let mut clients: Vec<_> = table.into_iter().collect();
    clients.sort_by_key(|(_, used)| std::cmp::Reverse((used.cpu, used.refusals)));
    let mut others = clients.split_off(count.min(clients.len()));
    others.sort_by_key(|(_, used)| std::cmp::Reverse(used.refusals));
    clients.extend(others.into_iter().take(count).filter(|(_, used)| used.refusals > 0));
    clients
}

pub fn count_cpu(client: &Client, cpu: Duration) {
    RECENT.lock().of(client, Instant::now()).cpu += cpu;
}

pub fn count_refusal(client: &Client) {
    RECENT.lock().of(client, Instant::now()).refusals += 1;
}

/// The few clients that used the most CPU time in the last minute, heaviest first, and those that were refused most.
pub fn heaviest_clients() -> Vec<(Client, ClientUse)> {
    RECENT.lock().report(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heaviest_clients_are_reported_among_many_stores_and_their_use_decays() {
        let start = Instant::now();
        let mut recent = RecentUse::new(start);
        let (busy, refused) = (Client::new("busy", "app"), Client::new("refused", "app"));
        recent.of(&busy, start).cpu += Duration::from_secs(6);
        recent.of(&Client { is_change: true, ..busy.clone() }, start).cpu += Duration::from_secs(2);
        recent.of(&refused, start).refusals += 40;
        for store in 0..100_000 {
            recent.of(&Client::new(&store.to_string(), "app"), start).cpu += Duration::from_millis(1);
            assert!(recent.current.len() <= MAX_CLIENTS);
        }
        for (after, seconds, refusals) in [(30, 8, 40), (90, 4, 20)] {
            let report = recent.report(start + Duration::from_secs(after));
            assert_eq!(report.len(), REPORTED + 1);
            assert_eq!(report[0], (busy.clone(), ClientUse { cpu: Duration::from_secs(seconds), refusals: 0 }));
            assert_eq!(report[REPORTED], (refused.clone(), ClientUse { cpu: Duration::ZERO, refusals }));
        }
        assert!(recent.report(start + 2 * WINDOW).is_empty());
    }
}
