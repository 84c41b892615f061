//! A simulated workload on stores other than the default one. They are created as soon as the cluster supports stores,
//! are used like the default store, and some are deleted during the run.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_core::model::{ErrorCode, Language, StoreId, StoreName, StoreRecord, StoreRef};
use quorate_service::StalenessBound;
use rand::RngExt;

use crate::client::{Answer, Clients, call};
use crate::net::Request;

/// How many clients work on each store.
const WORKERS: usize = 2;
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// After the faults: waits until every node has answered in every store. Returns the highest index in these answers.
pub async fn ask_all(stores: Vec<Clients>) -> u64 {
    let mut highest = 0;
    for clients in stores {
        highest = highest.max(clients.ask_all().await);
    }
    highest
}

impl Clients {
    /// Creates a store with clients that work on it, and adds it to `others`. If it `ends`, deletes it some time later.
    pub async fn work_on_new_store(self, name: &'static str, ends: bool, changes: f64, others: Arc<Mutex<Vec<Self>>>) {
        self.run_state.lock().running += 1;
        if let Some(clients) = self.open(name, &others).await {
            for _ in 0..WORKERS {
                tokio::spawn(clients.clone().work(changes));
            }
            if ends {
                let after = self.net.random(|rng| rng.random_range(200..4000));
                tokio::time::sleep(Duration::from_millis(after)).await;
                clients.delete().await;
                clients.activity.lock().deleted = true;
            }
        }
        self.run_state.lock().running -= 1;
    }

    /// The clients of a new store, which has watchers and a schema, and is added to `others`. `None` if the run ends
    /// before the cluster supports stores.
    pub async fn open(&self, name: &str, others: &Mutex<Vec<Self>>) -> Option<Self> {
        let store = self.create(name, Language::Spicedb).await?;
        let clients = Self { store, activity: Arc::default(), ..self.clone() };
        others.lock().push(clients.clone());
        let first = clients.begin().await;
        for start in [Some(first), None] {
            tokio::spawn(clients.clone().watch(start, None));
        }
        Some(clients)
    }

    /// Creates a store. `None` if the run ends before the cluster supports stores.
    pub async fn create(&self, name: &str, language: Language) -> Option<StoreRecord> {
        let name = StoreName::new(name).expect("valid");
        while !self.run_state.lock().stop {
            let name = name.clone();
            let called = StoreRef::Name(name.clone());
            let request: Request = Box::new(move |services| {
                async move {
                    let call = call(StoreId::DEFAULT, StalenessBound::None);
                    let store = match services.stores.create_store(call, name, language).await {
                        Ok(created) => created.store,
                        // An attempt without an answer has created it.
                        Err(error) if error.code == ErrorCode::StoreExists => {
                            services.stores.find_store(&called, call.deadline).await?
                        }
                        Err(error) => return Err(error),
                    };
                    Ok(Answer::Store(store))
                }
                .boxed()
            });
            if let Some(Ok(Answer::Store(store))) = self.ask(self.any_node(), request).await {
                return Some(store);
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }

    async fn delete(&self) {
        loop {
            let called = StoreRef::Ulid(self.store.ulid);
            let request: Request = Box::new(move |services| {
                async move {
                    let call = call(StoreId::DEFAULT, StalenessBound::None);
                    Ok(Answer::Store(services.stores.delete_store(call, &called).await?.0))
                }
                .boxed()
            });
            match self.ask(self.any_node(), request).await {
                Some(Ok(_)) => return,
                // An attempt without an answer has deleted it.
                Some(Err(error)) if error.code == ErrorCode::UnknownStore => return,
                Some(Err(_)) | None => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}
