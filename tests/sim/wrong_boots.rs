//! A simulation scenario: all machines lose power, some boot with a wrong clock, and NTP corrects it before they reach
//! each other. Some runs end with this. A suspension (a block on a subject) must last until its end, a new one must be
//! accepted, and a node whose clock was always right must not distrust it (suspect a clock jump).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_core::model::{ErrorCode, ObjectRef, SuspensionTerms, TimestampMs};
use quorate_runtime::telemetry::WarningKind;
use quorate_service::StalenessBound;
use rand::RngExt;

use crate::client::{Answer, Clients, call};
use crate::history::EPOCH;
use crate::model::Model;
use crate::net::Request;
use crate::run::World;

const INVARIANT: &str = "a doubt ends no suspension";
const MINUTE_MS: i64 = 60_000;
/// How long the power is off: so long that the log's time does not show a step ahead to be a correction.
const DOWNTIME_MS: i64 = 10 * MINUTE_MS;
/// How far a clock is ahead at the boot.
const ERRORS_MS: [i64; 4] = [120 * MINUTE_MS, 120 * MINUTE_MS, -5 * MINUTE_MS, 0];
/// How long a suspension lasts from the power cut on: it is over only by the clocks that are ahead.
const LASTS_MS: u64 = 40 * MINUTE_MS.unsigned_abs();
/// Long enough for the leader to hear all clocks, and to end what is over by them.
const EXPIRY_MS: u64 = 1_000;
const ATTEMPTS: usize = 200;
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT_MS: u64 = 60_000;

impl World {
    /// `members` are all nodes of the cluster.
    pub fn boot_with_wrong_clocks(&mut self, clients: &Clients, members: Vec<usize>) {
        if self.net.observe(|observer| observer.clocks.were_far_off()) {
            return;
        }
        self.net.count("boots with wrong clocks", 1);
        let until = TimestampMs(EPOCH + self.net.now() + LASTS_MS);
        let subject = |id: usize| ObjectRef::new("user", &format!("boot-{id}")).expect("valid");
        self.run_client(clients.clone().suspend_until(members[0], subject(0), until));

        let ways = members.iter().flat_map(|from| members.iter().map(move |to| (*from, *to)));
        self.net.conditions(|conditions| conditions.cut.extend(ways));
        self.nodes.iter_mut().for_each(|node| node.crash(true));
        let mut right = Vec::new();
        for &node in &members {
            let error = ERRORS_MS[self.net.random(|rng| rng.random_range(0..ERRORS_MS.len()))];
            self.net.tell(|| format!("fault: node {node} boots with a clock that is {error} ms ahead"));
            right.extend((error == 0).then_some(node));
            self.nodes[node - 1].move_clock(DOWNTIME_MS + error);
            self.nodes[node - 1].boot();
            if !self.until(TIMEOUT_MS, &mut None, |world| world.nodes[node - 1].replica().is_some()) {
                return self.stuck("a node does not start");
            }
            self.nodes[node - 1].move_clock(DOWNTIME_MS);
        }
        // What was sent with a wrong time, and is still on its way, is lost.
        self.wait(EXPIRY_MS);
        self.net.conditions(|conditions| conditions.cut.clear());
        for &node in &members {
            self.run_client(clients.clone().suspend_until(node, subject(node), until));
        }
        self.wait(EXPIRY_MS);

        let (log, clocks) = self.net.observe(|observer| (observer.committed(), observer.clocks.clone()));
        let suspended = Model::replay(&log, clocks, &clients.store).suspended;
        for subject in members.iter().copied().chain([0]).map(subject).filter(|it| !suspended.has(it, u64::MAX)) {
            self.net.observe(|observer| observer.violation(INVARIANT, format!("{subject} is not suspended")));
        }
        for status in right.into_iter().filter_map(|node| self.nodes[node - 1].status()) {
            if status.warnings.iter().any(|warning| warning.kind == WarningKind::ClockJumped) {
                self.net.observe(|observer| observer.violation("a startup step is not adopted", format!("{status:?}")));
            }
        }
    }
}

impl Clients {
    /// Asks `node` to suspend `subject`, until it does or refuses.
    async fn suspend_until(self, node: usize, subject: ObjectRef, until: TimestampMs) {
        for _ in 0..ATTEMPTS {
            let (store, subjects) = (self.store.id, BTreeSet::from([subject.clone()]));
            let reason = "a test".to_owned();
            let terms = SuspensionTerms { origin: None, key: String::new(), reason, until: Some(until) };
            let request: Request = Box::new(move |services| {
                async move {
                    services
                        .suspensions
                        .suspend(call(store, StalenessBound::None), false, subjects, terms, None)
                        .await?;
                    Ok(Answer::Enforced(false))
                }
                .boxed()
            });
            match self.ask(node, request).await {
                Some(Ok(_)) => return,
                Some(Err(error)) if error.code == ErrorCode::InvalidArgument => return,
                Some(Err(_)) | None => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}
