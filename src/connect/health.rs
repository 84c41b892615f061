//! The health of a connector or an output, which expires unless it is renewed.
//!
//! Each *duty* records its last success. A duty that fails, hangs or never starts is *overdue* after its deadline, without
//! anybody reporting an error. [`assess`] derives from these times what the status, the metrics, `connect wait` and a
//! maximum silence rely on.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::mutant::Mutant;

use crate::events::{ConnectorEvent, EventListener};

/// How often a new connection checks where an address leads.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An output whose target was not up to date for longer is in trouble.
const MAX_TARGET_AGE: Duration = Duration::from_secs(30);

/// Causes come before their effects: the status names the first duty that is overdue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Duty {
    /// A new connection to the configured address reaches the server that is in use.
    Address,
    /// The same for a PostgreSQL source, whose tables and publication must also be in order.
    Catalog,
    /// PostgreSQL's replication stream sends something.
    Stream,
    /// A partition of a topic delivers the messages that it has.
    Fetch(String, usize),
    /// The next page of a table is compared, in a regular pass or because the table `was_altered`.
    Comparison { table: String, was_altered: bool },
    /// The target of an output has all that the cluster has.
    Write,
}

impl Duty {
    fn deadline(&self) -> Duration {
        Duration::from_secs(match self {
            Self::Address | Self::Catalog | Self::Fetch(..) => 20,
            Self::Comparison { .. } => 30,
            Self::Write => MAX_TARGET_AGE.as_secs(),
            // By default, a server that decodes a large transaction sends a keepalive only every 30 seconds.
            Self::Stream => 40,
        })
    }

    fn overdue(&self, cause: &str) -> String {
        format!("{self} has not succeeded for over {:?}: {cause}", self.deadline())
    }

    /// A migration that locks a table must cause no outage. Where deletions were not published, `has_gap` covers the comparison.
    fn can_hide_revocations(&self) -> bool {
        !matches!(self, Self::Comparison { .. })
    }
}

impl fmt::Display for Duty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address => f.write_str("the check of the address"),
            Self::Catalog => f.write_str("the check of the catalog"),
            Self::Stream => f.write_str("the replication stream"),
            Self::Fetch(topic, partition) => write!(f, "the fetch of topic {topic}, partition {partition}"),
            Self::Comparison { table, .. } => write!(f, "the comparison of {table}"),
            Self::Write => f.write_str("the update of the target"),
        }
    }
}

#[derive(Debug)]
struct Record {
    /// The last success, or else when the duty began.
    since: Instant,
    last_error: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Assessment {
    /// The first overdue duty and its last error; empty if there is none.
    pub(crate) trouble: String,
    /// Whether the stored position can be trusted to cover all revocations before it.
    pub(crate) is_reliable: bool,
}

fn assess(records: &BTreeMap<Duty, Record>, now: Instant) -> Assessment {
    let mut overdue = records.iter().filter(|(duty, record)| {
        if **duty == Duty::Catalog && Mutant::HealthIgnoresCatalog.is_on() {
            return false;
        }
        now.saturating_duration_since(record.since) > duty.deadline()
    });
    let trouble = overdue.clone().next().map(|(duty, record)| {
        let cause = record.last_error.as_deref().unwrap_or(match duty {
            Duty::Stream => "the database has sent nothing; check the server and the network",
            Duty::Address | Duty::Catalog | Duty::Fetch(..) => "there is no response",
            Duty::Comparison { .. } => "the replication stream lags, or the cluster is slow",
            Duty::Write => "the output waits for a lock, for the cluster, or for a large write",
        });
        duty.overdue(cause)
    });
    Assessment {
        trouble: trouble.unwrap_or_default(),
        is_reliable: !overdue.any(|(duty, _)| duty.can_hide_revocations()),
    }
}

/// Names the overdue duty of an output whose target was last up to date `age` ago, or never; `None` if the output is healthy.
pub fn target_trouble(age: Option<Duration>) -> Option<String> {
    const CAUSE: &str = "the output is stopped, or its log names the cause";
    match age {
        Some(age) => (age > MAX_TARGET_AGE).then(|| Duty::Write.overdue(CAUSE)),
        None => Some(format!("{} has not succeeded yet: {CAUSE}", Duty::Write)),
    }
}

/// The records of all duties. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Health(Arc<Mutex<BTreeMap<Duty, Record>>>);

impl Health {
    fn records(&self) -> MutexGuard<'_, BTreeMap<Duty, Record>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the deadline of `duty`, unless that runs already. `cause` is why the duty has not succeeded, if that is known.
    pub(crate) fn begin(&self, duty: Duty, cause: Option<String>) {
        let mut records = self.records();
        let record = records.entry(duty).or_insert_with(|| Record { since: Instant::now(), last_error: None });
        record.last_error = cause.or(record.last_error.take());
    }

    /// Notes a success, with evidence from the time `at`.
    pub(crate) fn renew(&self, duty: Duty, at: Instant) {
        self.records().insert(duty, Record { since: at, last_error: None });
    }

    /// Notes and logs a failure.
    pub(crate) fn fail(&self, duty: Duty, error: &dyn fmt::Display, listener: EventListener<'_>) {
        listener(ConnectorEvent::Note(format!("{duty} failed: {error}")));
        self.begin(duty, Some(error.to_string()));
    }

    /// Notes that `duty` has no work until it begins again.
    pub(crate) fn finish(&self, duty: &Duty) {
        self.records().remove(duty);
    }

    pub(crate) fn retain(&self, is_kept: impl Fn(&Duty) -> bool) {
        self.records().retain(|duty, _| is_kept(duty));
    }

    pub(crate) fn assess(&self) -> Assessment {
        assess(&self.records(), Instant::now())
    }

    /// Logs overdue duties until it is dropped: a duty that hangs cannot do that itself.
    pub(crate) async fn log_trouble(&self, listener: EventListener<'_>) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Assessment { trouble, .. } = self.assess();
            if !trouble.is_empty() {
                listener(ConnectorEvent::Note(trouble));
            }
        }
    }

    /// Performs [`Duty::Address`] with `is_same`. Returns when the address leads elsewhere.
    pub(crate) async fn watch_address<E: fmt::Display, F: Future<Output = Result<bool, E>>>(
        &self,
        is_same: impl Fn() -> F,
        listener: EventListener<'_>,
    ) {
        self.renew(Duty::Address, Instant::now());
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            match is_same().await {
                Ok(true) => self.renew(Duty::Address, Instant::now()),
                Ok(false) => return,
                Err(error) => self.fail(Duty::Address, &error, listener),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether `duty` alone makes a source unhealthy, exactly from its deadline until its next success.
    fn expires(duty: &Duty, is_reliable: bool) -> bool {
        let (health, start) = (Health::default(), Instant::now());
        let late = start + duty.deadline() + Duration::from_millis(1);
        let at = |now| assess(&health.records(), now);
        let healthy = Assessment { trouble: String::new(), is_reliable: true };
        health.renew(duty.clone(), start);
        let hangs = at(late);
        health.fail(duty.clone(), &"refused", &|_| {});
        health.begin(duty.clone(), None);
        assert_eq!(at(start + duty.deadline()), healthy, "one failure is no trouble");
        let fails = at(late);
        health.renew(duty.clone(), late);
        assert_eq!(at(late), healthy);
        hangs.trouble.starts_with(&duty.to_string())
            && fails.trouble.ends_with("refused")
            && fails.is_reliable == is_reliable
    }

    #[test]
    fn each_duty_expires_and_only_a_comparison_hides_nothing() {
        let comparison = |was_altered| Duty::Comparison { table: "a".to_owned(), was_altered };
        for duty in [Duty::Address, Duty::Catalog, Duty::Stream, Duty::Fetch("a".to_owned(), 1), Duty::Write] {
            assert!(expires(&duty, false), "{duty}");
        }
        assert!(expires(&comparison(false), true) && expires(&comparison(true), true));
    }

    #[test]
    fn a_duty_that_never_succeeds_expires() {
        let health = Health::default();
        health.begin(Duty::Stream, None);
        assert!(!assess(&health.records(), Instant::now() + Duration::from_secs(60)).is_reliable);
    }
}
