//! The mode of the simulation for *cluster keys* (API keys in the replicated state). Clients create keys, present them to all
//! nodes, and remove them, under the usual faults.
//!
//! Invariants: no node rejects a key between its creation and its removal; and once the removal has returned, no node accepts
//! the key, and no write commits whose call was admitted before.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_core::model::{Author, Error, ErrorCode, Revision, StoreId};
use quorate_runtime::clock::monotonic;
use quorate_runtime::security::{KeyEntry, Keyring, Scope, generate_cluster_secret};
use quorate_service::{Call, Services, StalenessBound, with_author};

use crate::client::{Answer, Clients, call};
use crate::faults::Faults;
use crate::net::Request;
use crate::node::CEILING;
use crate::run::World;

/// The seeds from this one on are runs of this mode.
pub const FIRST_SEED: u64 = 4_000_000_000_000;
pub const STAYS_OUT: &str = "a removed key stays out";
pub const WORKS: &str = "a new key works";
const FAULTS_MS: u64 = 15_000;
const CLIENTS: usize = 6;
/// Long enough to wait out a node that does not answer.
const DEADLINE: Duration = CEILING.saturating_mul(2);
const PAUSE: Duration = Duration::from_millis(50);

/// The keyring of each process.
#[derive(Clone, Default)]
struct Keyrings(Arc<Mutex<Vec<NodeKeyring>>>);

type NodeKeyring = (Weak<Services>, Weak<Keyring>);

impl Keyrings {
    fn of(&self, services: &Arc<Services>) -> Arc<Keyring> {
        let mut all = self.0.lock();
        let own = all.iter().find(|(known, _)| known.as_ptr() == Arc::as_ptr(services));
        if let Some(keyring) = own.and_then(|(_, keyring)| keyring.upgrade()) {
            return keyring;
        }
        let keyring = Arc::new(Keyring::new(&["operator"], None).expect("one key"));
        services.keys.attach(&keyring);
        all.push((Arc::downgrade(services), Arc::downgrade(&keyring)));
        keyring
    }
}

/// One key, from its creation to its removal.
#[derive(Clone)]
struct KeyClient {
    clients: Clients,
    keyrings: Keyrings,
    name: String,
    secret: String,
    /// The id with which a node has admitted the key.
    id: Arc<Mutex<Option<Revision>>>,
}

fn key_call() -> Call {
    let deadline = monotonic() + DEADLINE;
    Call { deadline, ..call(StoreId::DEFAULT, StalenessBound::None) }
}

impl KeyClient {
    /// Runs `work` at a node; `None` if no answer came.
    async fn ask<F>(&self, node: usize, work: fn(Self, Arc<Services>, Arc<Keyring>) -> F) -> Option<Result<(), Error>>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let own = self.clone();
        let request: Request = Box::new(move |services| {
            let keyring = own.keyrings.of(&services);
            work(own, services, keyring).map(|done| done.map(|()| Answer::Enforced(true))).boxed()
        });
        Some(self.clients.ask(node, request).await?.map(drop))
    }

    async fn create(self, services: Arc<Services>, _: Arc<Keyring>) -> Result<(), Error> {
        let entry = KeyEntry::of_key(&self.name, &self.secret, &[Scope::Write]);
        services.keys.create(key_call(), entry, None).await.map(drop)
    }

    /// Admits the key as the API does.
    async fn present(self, _: Arc<Services>, keyring: Arc<Keyring>) -> Result<(), Error> {
        if let Some(catch_up) = keyring.pending_in_cluster(&self.secret) {
            catch_up.await?;
        }
        *self.id.lock() = keyring.admit(Some(&self.secret), Scope::Write)?.cluster_key;
        Ok(())
    }

    async fn remove(self, services: Arc<Services>, _: Arc<Keyring>) -> Result<(), Error> {
        match services.keys.remove(key_call(), self.name, None).await {
            Err(error) if error.code != ErrorCode::UnknownKey => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The write of a call that was admitted earlier: the worst one, which creates another key.
    async fn write(self, services: Arc<Services>, _: Arc<Keyring>) -> Result<(), Error> {
        let cluster_key = *self.id.lock();
        let heir = KeyEntry::of_key(&format!("heir-of-{}", self.name), &generate_cluster_secret(), &[Scope::Write]);
        let author = Author { key: self.name, cluster_key, ..Author::default() };
        with_author(author, services.keys.create(key_call(), heir, None)).await.map(drop)
    }

    /// Repeats `work` at any node until it succeeds; `false` if the run ends before.
    async fn insist<F>(&self, work: fn(Self, Arc<Services>, Arc<Keyring>) -> F) -> bool
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        while !self.clients.run_state.lock().stop {
            if self.ask(self.clients.any_node(), work).await == Some(Ok(())) {
                return true;
            }
            tokio::time::sleep(PAUSE).await;
        }
        false
    }

    async fn live(&self) {
        let (net, name) = (&self.clients.net, &self.name);
        let violation = |invariant, what: String| net.observe(|observer| observer.violation(invariant, what));
        let at_all_nodes = async || {
            let answers = join_all((1..=self.clients.nodes).map(|node| self.ask(node, Self::present))).await;
            (1_usize..).zip(answers).filter_map(|(node, answer)| Some((node, answer?)))
        };
        if !self.insist(Self::create).await {
            return;
        }
        for (node, answer) in at_all_nodes().await {
            match answer {
                Ok(()) => net.count("keys accepted", 1),
                Err(error) if error.code == ErrorCode::Unavailable => net.count("keys that a node could not verify", 1),
                Err(error) => violation(WORKS, format!("node {node} rejects {name}: {error}")),
            }
        }
        if !self.insist(Self::remove).await {
            return;
        }
        for (node, answer) in at_all_nodes().await {
            match answer {
                Ok(()) => violation(STAYS_OUT, format!("node {node} accepts {name} after its removal")),
                Err(_) => net.count("removed keys refused", 1),
            }
        }
        if self.id.lock().is_some() && self.ask(self.clients.any_node(), Self::write).await == Some(Ok(())) {
            violation(STAYS_OUT, format!("a write of {name} has committed after its removal"));
        }
    }
}

impl World {
    /// `None` if the run has ended early, with a violation.
    pub fn try_cluster_keys(&mut self, clients: &Clients) -> Option<()> {
        let clients = Clients { deadline: DEADLINE + 2 * CEILING, ..clients.clone() };
        let keyrings = Keyrings::default();
        let work = |number: usize| {
            let (clients, keyrings) = (clients.clone(), keyrings.clone());
            self.spawn_client(async move {
                for turn in (0_u64..).take_while(|_| !clients.run_state.lock().stop) {
                    let (name, secret) = (format!("key-{number}-{turn}"), generate_cluster_secret());
                    let (clients, keyrings) = (clients.clone(), keyrings.clone());
                    KeyClient { clients, keyrings, name, secret, id: Arc::default() }.live().await;
                }
            })
        };
        let running: Vec<_> = (0..CLIENTS).map(work).collect();
        let mut faults = Some(Faults::new(self.net.clone(), false));
        self.until(FAULTS_MS, &mut faults, |_| false);
        faults?.heal(&mut self.nodes);
        clients.run_state.lock().stop = true;
        self.run_client(join_all(running)).map(drop)
    }
}
