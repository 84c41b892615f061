//! Simulates suspensions (blocks that deny one subject everything). A client briefly suspends the users that the checks
//! ask about, and the oracle (the reference model) computes which users are suspended at each index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use quorate_core::model::{ObjectRef, SourceName, SuspensionScope, SuspensionTerms, TimestampMs};
use quorate_runtime::clock::monotonic;
use quorate_service::{Call, StalenessBound};
use quorate_state_machine::{ChangeSuspensions, SuspensionChange};
use rand::RngExt;

use crate::client::{Answer, Clients, call};
use crate::history::{EPOCH, Moment};
use crate::model::latest;
use crate::net::Request;
use crate::workload::Query;

/// Long enough to wait out a node that does not answer.
const DEADLINE: Duration = Duration::from_millis(1900);

/// A suspension that was answered as enforced.
#[derive(Debug, Clone)]
pub struct EnforcedSuspension {
    pub subject: ObjectRef,
    pub index: u64,
    pub answered: Moment,
    /// The node that waited for the others.
    pub node: usize,
}

/// Who is suspended in one store, by the log.
#[derive(Default)]
pub struct Suspended {
    /// The suspensions in force, each with its end.
    in_force: BTreeMap<(ObjectRef, SuspensionScope, Option<SourceName>), Option<TimestampMs>>,
    by_index: Vec<(u64, BTreeSet<ObjectRef>)>,
    /// How many ended by their time.
    pub expired: u64,
}

impl Suspended {
    /// Replays the entry at `index`.
    pub fn change(&mut self, index: u64, ChangeSuspensions { scope, subjects, change }: &ChangeSuspensions) {
        for subject in subjects {
            let of = |origin: &Option<SourceName>| (subject.clone(), *scope, origin.clone());
            match change {
                SuspensionChange::Suspend(terms) => _ = self.in_force.insert(of(&terms.origin), terms.until),
                SuspensionChange::Extend(terms) => {
                    let end = self.in_force.entry(of(&terms.origin)).or_insert(terms.until);
                    *end = end.zip(terms.until).map(|(old, new)| old.max(new));
                }
                SuspensionChange::Resume { origin } => _ = self.in_force.remove(&of(origin)),
                SuspensionChange::Expire { until } => {
                    let before = self.in_force.len();
                    self.in_force.retain(|key, end| *key != of(&key.2) || end.is_none_or(|end| end > *until));
                    self.expired += (before - self.in_force.len()) as u64;
                }
            }
        }
        self.by_index.push((index, self.in_force.keys().map(|(subject, ..)| subject.clone()).collect()));
    }

    /// Whether `subject` is suspended in the state at `index`.
    pub fn has(&self, subject: &ObjectRef, index: u64) -> bool {
        latest(&self.by_index, index).is_some_and(|subjects| subjects.contains(subject))
    }
}

impl Clients {
    /// Suspends one user after the other, waits until that is enforced, and ends it again or lets it run out.
    pub async fn suspend_some(self) {
        self.run_state.lock().running += 1;
        while !self.run_state.lock().stop {
            let (pause, lasts) = self.net.random(|rng| (rng.random_range(100..1200), rng.random_range(50..500)));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let subject = self.net.random(Query::any).item().subject.object;
            let (all_stores, is_timed, of_source) =
                self.net.random(|rng| (rng.random_bool(0.3), rng.random_bool(0.4), rng.random_bool(0.3)));
            let origin = of_source.then(|| SourceName::new("directory").expect("valid"));
            let now = self.net.observe(|observer| observer.cluster_time()).max(EPOCH + self.net.now());
            let until = is_timed.then_some(TimestampMs(now + lasts + 100));
            let terms =
                SuspensionTerms { origin: origin.clone(), key: String::new(), reason: "a test".to_owned(), until };
            self.suspend(subject.clone(), all_stores, terms).await;
            if is_timed {
                continue;
            }
            tokio::time::sleep(Duration::from_millis(lasts)).await;
            let store = self.store.id;
            let request: Request = Box::new(move |services| {
                async move {
                    services
                        .suspensions
                        .resume(call(store, StalenessBound::None), all_stores, [subject].into(), origin, None)
                        .await?;
                    Ok(Answer::Enforced(false))
                }
                .boxed()
            });
            self.ask(self.any_node(), request).await;
        }
        self.run_state.lock().running -= 1;
    }

    async fn suspend(&self, subject: ObjectRef, all_stores: bool, terms: SuspensionTerms) {
        let store = self.store.id;
        let subjects = BTreeSet::from([subject.clone()]);
        let request: Request = Box::new(move |services| {
            async move {
                let call = Call { deadline: monotonic() + DEADLINE, ..call(store, StalenessBound::None) };
                let zookie = services.suspensions.suspend(call, all_stores, subjects, terms, None).await?.zookie;
                Ok(if services.enforcement.enforced(call, zookie).await?.enforced {
                    Answer::Changed { zookie, replayed: false, count: None, cursor: None }
                } else {
                    Answer::Enforced(false)
                })
            }
            .boxed()
        });
        let node = self.any_node();
        if let Some(Ok(Answer::Changed { zookie, .. })) = self.ask(node, request).await {
            let index = zookie.revision.index();
            let answered = self.net.moment();
            let enforced = EnforcedSuspension { subject, index, answered, node };
            self.net.tell(|| format!("{enforced:?}"));
            self.activity.lock().suspensions.push(enforced);
            self.net.count("suspensions enforced", 1);
        }
    }
}
