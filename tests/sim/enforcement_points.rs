//! Simulates enforcement points ("points": processes, such as sidecars, that answer checks from their own replica), and
//! a client whose writes wait for all of them. Each point follows the default store at one node, switches when that
//! node stops answering, and restarts now and then. `src/core/enforcement/model_check/` tests their rules without a
//! cluster.
//!
//! The invariant: after a write was acknowledged as enforced, no point answers from a state without that write.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quorate_consistency::Zookie;
use quorate_core::enforcement::EnforcementPoint;
use quorate_core::model::{PointName, Revision};
use quorate_service::{Follow, NewPoint, PointEvent, PointLimits, PointMessage, PointPosition, StalenessBound};
use rand::RngExt;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::client::{Answer, Clients, call};
use crate::net::{CLIENTS, Event, Packet, Request};

/// A point leaves a node after this time without a message.
const QUIET: Duration = Duration::from_millis(2500);
/// Time between two renewals.
const RENEWAL: Duration = Duration::from_millis(900);

/// The index of the last write that was answered as enforced.
pub type EnforcedIndex = Arc<Mutex<u64>>;

/// One process of an enforcement point.
#[derive(Clone)]
struct Process {
    clients: Clients,
    enforced: EnforcedIndex,
    point: Arc<EnforcementPoint>,
    instance: u64,
    /// The rate of its clock.
    rate: f64,
}

impl Clients {
    /// Waits for the points repeatedly.
    pub async fn await_points(self, enforced: EnforcedIndex) {
        self.run_state.lock().running += 1;
        while !self.run_state.lock().stop {
            let pause = self.net.random(|rng| rng.random_range(20..400));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let Some(written) = self.last_token() else { continue };
            let request: Request = Box::new(move |services| {
                async move {
                    let call = call(written.store, StalenessBound::None);
                    Ok(Answer::Enforced(services.enforcement.enforced(call, written).await?.enforced))
                }
                .boxed()
            });
            if let Some(Ok(Answer::Enforced(true))) = self.ask(self.any_node(), request).await {
                let mut enforced = enforced.lock();
                *enforced = written.revision.index().max(*enforced);
                self.net.count("writes enforced", 1);
            }
        }
        self.run_state.lock().running -= 1;
    }

    /// The last token of this store that any client received.
    fn last_token(&self) -> Option<Zookie> {
        self.run_state.lock().tokens.iter().rfind(|token| token.store == self.store.id).copied()
    }

    /// Runs a point for the whole run. Its clock has the rate of the fastest node, within one percent: a difference of
    /// more than three percent between a point and the leader breaks the rules.
    pub async fn decide(self, enforced: EnforcedIndex, fastest: u64) {
        let mut held = None;
        loop {
            let (instance, rate) = self.net.random(|rng| (rng.random(), rng.random_range(0.99..1.01)));
            let point = Arc::new(EnforcementPoint::new());
            let rate = rate * fastest as f64 / 1000.0;
            let process = Process { clients: self.clone(), enforced: Arc::clone(&enforced), point, instance, rate };
            // A process begins with what the last one left on its disk.
            if let Some(PointPosition { index, .. }) = held {
                process.point.advance(index.index());
            }
            let checks = tokio::spawn(process.clone().check());
            let life = self.net.random(|rng| rng.random_range(1_000..12_000));
            let _ = timeout(Duration::from_millis(life), process.follow(&mut held)).await;
            checks.abort();
            self.net.count("points restarted", 1);
        }
    }
}

impl Process {
    fn now(&self) -> Duration {
        Duration::from_secs_f64(self.clients.net.now() as f64 * self.rate / 1000.0)
    }

    /// Checks, each of which takes some time.
    async fn check(self) {
        loop {
            let (pause, takes) = self.clients.net.random(|rng| (rng.random_range(1..40), rng.random_range(0..30)));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let Some(ticket) = self.point.begin(self.now()) else { continue };
            tokio::time::sleep(Duration::from_millis(takes)).await;
            let enforced = *self.enforced.lock();
            if !self.point.may_answer(&ticket, self.now()) {
                continue;
            }
            self.clients.net.count("answers of points", 1);
            if ticket.index() < enforced {
                let what =
                    format!("point {:x} answers from {}, and {enforced} is enforced", self.instance, ticket.index());
                self.clients.net.observe(|observer| observer.violation("revocation barrier", what));
            }
        }
    }

    /// Follows one node after the other.
    async fn follow(&self, held: &mut Option<PointPosition>) {
        loop {
            let node = self.clients.any_node();
            let (stream, mut events) = self.clients.net.open_stream(node);
            let (words, heard) = mpsc::unbounded_channel();
            if let Some(Ok(Answer::Watching)) = self.clients.ask(node, self.request(node, stream, *held, heard)).await {
                let mut registered = false;
                let mut renewals = tokio::time::interval(RENEWAL);
                loop {
                    tokio::select! {
                        event = timeout(QUIET, events.recv()) => match event {
                            Ok(Some(Ok(Event::Point(event)))) => self.hear(event, held, &mut registered, (node, &words)),
                            Ok(Some(Ok(Event::Watch(_)) | Err(_)) | None) | Err(_) => break,
                        },
                        _ = renewals.tick(), if registered => self.renew((node, &words)),
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    fn request(
        &self,
        node: usize,
        stream: u64,
        held: Option<PointPosition>,
        heard: mpsc::UnboundedReceiver<PointMessage>,
    ) -> Request {
        let net = self.clients.net.clone();
        let store = self.clients.store.id;
        let queries = vec!["document".parse().expect("valid")];
        let follow = Follow {
            questions: queries,
            held,
            bounds: PointLimits::default(),
            keeps_to_scope: false,
            knows_additions: false,
        };
        Box::new(move |services| {
            async move {
                let words = UnboundedReceiverStream::new(heard).map(Ok).boxed();
                let mut told = services.enforcement.follow(call(store, StalenessBound::None), follow, words).await?;
                tokio::spawn(async move {
                    while let Some(event) = told.recv().await {
                        if !net.stream(node, stream, Some(event.map(Event::Point))) {
                            return;
                        }
                    }
                    net.stream(node, stream, None);
                });
                Ok(Answer::Watching)
            }
            .boxed()
        })
    }

    /// Sends a message to the node, without waiting for its arrival.
    fn say(&self, (node, words): (usize, &mpsc::UnboundedSender<PointMessage>), word: PointMessage) {
        let words = words.clone();
        let request: Request = Box::new(move |_| {
            async move {
                // The stream may have ended.
                let _ = words.send(word);
                Ok(Answer::Watching)
            }
            .boxed()
        });
        drop(self.clients.net.call(CLIENTS, node, |call| Packet::Client { call, request }));
    }

    fn renew(&self, to: (usize, &mpsc::UnboundedSender<PointMessage>)) {
        let number = self.point.renew(self.now());
        self.say(to, PointMessage::Renew { number, confirmed: self.point.confirmed(), clock_jump_ms: 0 });
    }

    fn register(&self, to: (usize, &mpsc::UnboundedSender<PointMessage>)) {
        let name = PointName::new("gate").expect("valid");
        let instance = self.instance;
        let point = NewPoint {
            instance,
            name,
            version: String::new(),
            successor_of: None,
            max_staleness: None,
            is_in_shadow_mode: false,
        };
        self.say(to, PointMessage::Register(point));
    }

    fn hear(
        &self,
        event: PointEvent,
        held: &mut Option<PointPosition>,
        registered: &mut bool,
        to: (usize, &mpsc::UnboundedSender<PointMessage>),
    ) {
        let mut reached = |index: Revision| {
            self.point.advance(index.index());
            if let Some(held) = held {
                held.index = index;
            }
        };
        match event {
            PointEvent::Following { lineage, continues, .. } => {
                if !continues {
                    *held = Some(PointPosition { lineage, index: Revision::ZERO, history_hash: None });
                }
            }
            PointEvent::Schema(_)
            | PointEvent::Relationships(_)
            | PointEvent::Modes(_)
            | PointEvent::Floors(..)
            | PointEvent::Suspensions(_) => {}
            PointEvent::Loaded { index, .. } => {
                reached(index);
                self.register(to);
            }
            PointEvent::Changes { index, .. } => reached(index),
            PointEvent::Progress { index, .. } => {
                reached(index);
                self.say(to, PointMessage::Confirm(self.point.confirmed()));
            }
            PointEvent::Registered { at, lease, .. } => {
                self.point.registered(at.index(), lease);
                *registered = true;
                self.renew(to);
            }
            PointEvent::Granted { number, .. } => _ = self.point.granted(number, self.now()),
            PointEvent::Evicted { .. } => {
                self.point.evicted();
                *registered = false;
                self.register(to);
                self.clients.net.count("points given up", 1);
            }
        }
    }
}
