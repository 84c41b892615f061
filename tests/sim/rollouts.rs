//! A simulated operator who rolls schema versions out in steps (a canary release), under load and faults, and rolls
//! some of them back.

use std::time::Duration;

use futures::FutureExt;
use quorate_core::model::{RolloutBy, RolloutShare, SchemaVersionId};
use quorate_service::StalenessBound;
use rand::RngExt;

use crate::client::{Answer, Clients, call};
use crate::net::Request;
use crate::workload::{Ask, any_schema};

#[derive(Debug, Clone)]
enum Step {
    Keep(String),
    Start(SchemaVersionId, RolloutBy, RolloutShare),
    Share(RolloutShare),
    Finish,
    Back,
}

impl Clients {
    /// Goes on until the end of the run. Ignores refusals and unknown outcomes: the next rollout finds their results.
    pub async fn roll_out(self) {
        self.run_state.lock().running += 1;
        while !self.run_state.lock().stop {
            let op = self.number();
            let Ask::Schema(schema) = self.net.random(|rng| any_schema(rng, op)) else { unreachable!("it is one") };
            if let Some(version) = self.take(Step::Keep(schema.text)).await {
                let (by, shares) = self.net.random(|rng| {
                    let by = if rng.random_bool(0.5) { RolloutBy::Subject } else { RolloutBy::Resource };
                    (by, [0, 1].map(|_| RolloutShare::new(rng.random_range(0..=10_000)).expect("no more than all")))
                });
                self.take(Step::Start(version, by, shares[0])).await;
                self.rest().await;
                self.take(Step::Share(shares[1])).await;
                self.rest().await;
            }
            let ends = self.net.random(|rng| rng.random_bool(0.5));
            self.take(if ends { Step::Finish } else { Step::Back }).await;
            self.rest().await;
        }
        self.run_state.lock().running -= 1;
    }

    async fn rest(&self) {
        let pause = self.net.random(|rng| rng.random_range(50..600));
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    async fn take(&self, step: Step) -> Option<SchemaVersionId> {
        self.net.tell(|| format!("rollout: {step:?}"));
        let store = self.store.id;
        let request: Request = Box::new(move |services| {
            async move {
                let call = call(store, StalenessBound::None);
                let done = match step {
                    Step::Keep(text) => services.releases.keep_schema(call, text).await,
                    Step::Start(version, by, share) => services.releases.start_rollout(call, version, by, share).await,
                    Step::Share(share) => services.releases.step_rollout(call, share).await,
                    Step::Finish => services.releases.finish_rollout(call).await,
                    Step::Back => services.releases.stop_rollout(call).await,
                };
                Ok(Answer::Released(done?.version))
            }
            .boxed()
        });
        match self.ask(self.any_node(), request).await {
            Some(Ok(Answer::Released(version))) => Some(version),
            Some(_) | None => None,
        }
    }
}
