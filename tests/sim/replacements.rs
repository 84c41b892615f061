//! A simulated workload of schema and model writes that name the version they replace. Two writers name the same
//! version at once, through any nodes, so that both pass validation and only the state machine can tell which comes
//! second.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use parking_lot::Mutex;
use quorate_core::model::{Language, SchemaVersionId};
use quorate_service::{Call, StalenessBound};
use rand::RngExt;

use crate::client::{Answer, Clients, call};
use crate::invariants::{exactly_once, monotonic_zookies, predecessors};
use crate::model::Model;
use crate::net::Request;
use crate::workload::{Ask, numbered_schema};

impl Clients {
    /// Replaces the schema of a separate store until the end of the run. Adds the store to `replaced`.
    pub async fn replace_elsewhere(self, name: &'static str, language: Language, replaced: Arc<Mutex<Vec<Self>>>) {
        self.run_state.lock().running += 1;
        if let Some(store) = self.create(name, language).await {
            let clients = Self { store, activity: Arc::default(), ..self.clone() };
            replaced.lock().push(clients.clone());
            let mut known = None;
            while !self.run_state.lock().stop {
                join(clients.replace(known), clients.replace(known)).await;
                let pause = self.net.random(|rng| rng.random_range(200..1200));
                tokio::time::sleep(Duration::from_millis(pause)).await;
                // Without an answer, the next writers name a version that is long gone.
                known = clients.active_version().await.or(known);
            }
        }
        self.run_state.lock().running -= 1;
    }

    /// Writes a schema in place of `known`; now and then, in place of whichever is in force.
    async fn replace(&self, known: Option<SchemaVersionId>) {
        let op = self.number();
        let (schema, names_it) =
            self.net.random(|rng| (numbered_schema(rng, op, self.store.language), rng.random_bool(0.8)));
        let ask = if names_it {
            self.activity.lock().predecessors.insert(op, known.map(|version| version.written_at().index()));
            Ask::Replacement(schema, known)
        } else {
            Ask::Schema(schema)
        };
        self.send_and_repeat(op, &ask).await;
    }

    async fn active_version(&self) -> Option<SchemaVersionId> {
        let (store, language) = (self.store.id, self.store.language);
        let request: Request = Box::new(move |services| {
            async move {
                let call = Call { language, ..call(store, StalenessBound::None) };
                let versions = services.versions.schema_versions(call, None, 1).await?.versions;
                Ok(versions.first().map_or(Answer::Watching, |version| Answer::Released(version.id)))
            }
            .boxed()
        });
        match self.ask(self.any_node(), request).await {
            Some(Ok(Answer::Released(version))) => Some(version),
            Some(_) | None => None,
        }
    }

    /// Checks the invariants of a store in which only schemas were written.
    pub fn verify_replacements(&self) {
        let (log, clocks) = self.net.observe(|observer| (observer.committed(), observer.clocks.clone()));
        let model = Model::replay(&log, clocks, &self.store);
        let activity = self.activity.lock();
        for (invariant, broken) in [
            ("only the named is replaced", predecessors::broken(&activity.history, &activity.predecessors, &model)),
            ("monotonic zookies", monotonic_zookies::broken(&activity.history)),
            ("exactly once", exactly_once::broken(&activity.history, &model)),
        ] {
            for what in broken {
                self.net.observe(|observer| observer.violation(invariant, what));
            }
        }
        let named =
            model.effects.iter().filter(|effect| effect.op.is_some_and(|op| activity.predecessors.contains_key(&op)));
        let (done, refused): (Vec<_>, Vec<_>) = named.partition(|effect| effect.done);
        let replaced = match self.store.language {
            Language::Spicedb => "schemas replaced",
            Language::Openfga => "models replaced",
        };
        self.net.count(replaced, done.len() as u64);
        self.net.count("replacements that came second", refused.len() as u64);
    }
}
