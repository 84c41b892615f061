//! The workload that tests linearizability in runs with local reads. A register is one user's access, which is granted
//! once and revoked once while many linearizable reads query it. Each read and each acknowledged write is followed at
//! once by a read at a holder (a node with a read lease).
//!
//! The ways to grant, revoke and read vary, so that a check that would answer early must notice every kind of log
//! entry, and every kind of read must wait. `invariants/linearizable_registers.rs` judges the results without the log.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_consistency::Zookie;
use quorate_core::caveat::CaveatContext;
use quorate_core::model::{
    Decision, Error, ErrorCode, Floor, Language, ObjectRef, Precondition, PreconditionKind, RelationName, Revision,
    SubjectRef, SuspensionTerms, Tuple, TupleKey, TupleUpdate, TypeName, UpdateKind,
};
use quorate_service::{
    Call, CheckItem, Consistency, DeleteTuples, Explain, ReadTuples, Services, StalenessBound, Undo, WriteTuples,
};
use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::client::{Answer, Clients, call};
use crate::history::{Moment, Seen};
use crate::net::Request;
use crate::workload::filter_of;

const SCHEMA: &str = "definition user {}\ndefinition group { relation member: user }\n\
                      definition document {\nrelation viewer: user | group#member\npermission view = viewer\n}\n\
                      definition account {\nrelation viewer: user\npermission view = viewer\n}";
/// So many groups view one document that a check reads the groups of its user, and not the users of each group.
const GROUPS: usize = 20;
const WRITERS: usize = 2;
/// Reads are about the last registers.
const RECENT: usize = WRITERS + 1;

/// How a user is granted access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grant {
    Direct,
    ByGroup,
    /// To an object whose type has a floor (a minimum consistency level): checks ask for no consistency.
    UnderFloor,
}

/// How a user's access is revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revocation {
    Deletion,
    ByFilter,
    Undo,
    Suspension,
}

/// How a client finds out whether the user has access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    Check,
    BulkCheck,
    ContentCheck,
    Listing,
    /// A write that changes nothing, if the user is in.
    Precondition,
}

/// The user of a register.
#[derive(Debug, Clone, Copy)]
pub struct User {
    number: usize,
    grant: Grant,
    revocation: Revocation,
}

/// The grant or the revocation. Without an acknowledgement, it may take effect at any time, and is the last.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub begun: Moment,
    pub acknowledged: Option<Moment>,
}

#[derive(Debug, Clone, Copy)]
pub struct Read {
    pub seen: Seen,
    pub by: Reading,
    pub is_in: bool,
}

pub struct Register {
    pub user: User,
    pub steps: Vec<Step>,
    pub reads: Vec<Read>,
}

/// The registers of a run, and the clients of their store.
#[derive(Clone)]
pub struct Registers {
    clients: Clients,
    pub all: Arc<Mutex<Vec<Register>>>,
}

fn key(resource: (&str, &str), relation: &str, subject: (&str, &str, &str)) -> TupleKey {
    TupleKey {
        resource: ObjectRef::new(resource.0, resource.1).expect("valid"),
        relation: RelationName::new(relation).expect("valid"),
        subject: SubjectRef::new(subject.0, subject.1, subject.2).expect("valid"),
    }
}

fn write_of(kind: UpdateKind, keys: impl IntoIterator<Item = TupleKey>) -> WriteTuples {
    let updates = keys.into_iter().map(|key| TupleUpdate { kind, tuple: Tuple::unqualified(key) }).collect();
    WriteTuples { updates, ..WriteTuples::default() }
}

impl User {
    /// The tuple that lets the user in.
    fn key(self) -> TupleKey {
        let (name, group) = (format!("r{}", self.number), format!("g{}", self.number % GROUPS));
        match self.grant {
            Grant::Direct => key(("document", &name), "viewer", ("user", &name, "")),
            Grant::ByGroup => key(("group", &group), "member", ("user", &name, "")),
            Grant::UnderFloor => key(("account", &name), "viewer", ("user", &name, "")),
        }
    }

    fn item(self) -> CheckItem {
        let TupleKey { resource, subject, .. } = self.key();
        let shared = ObjectRef::new("document", "shared").expect("valid");
        let resource = if self.grant == Grant::ByGroup { shared } else { resource };
        let permission = RelationName::new("view").expect("valid");
        CheckItem { resource, permission, subject, context: CaveatContext::default() }
    }

    async fn let_in(self, services: &Services, call: Call) -> Result<Zookie, Error> {
        Ok(services.tuples.write_tuples(call, write_of(UpdateKind::Touch, [self.key()])).await?.zookie)
    }

    async fn shut_out(self, services: &Services, call: Call, granted: Zookie) -> Result<Zookie, Error> {
        Ok(match self.revocation {
            Revocation::Deletion => {
                services.tuples.write_tuples(call, write_of(UpdateKind::Delete, [self.key()])).await?.zookie
            }
            Revocation::ByFilter => {
                let delete = DeleteTuples {
                    filter: filter_of(&self.key()),
                    preconditions: Vec::new(),
                    limit: 0,
                    allow_partial: false,
                    cursor: None,
                    metadata_json: String::new(),
                    key: None,
                };
                services.tuples.delete_tuples(call, delete).await?.zookie
            }
            Revocation::Undo => {
                let undo = Undo { zookie: granted.encode(), ..Undo::default() };
                services.history.undo(call, undo).await?.zookie
            }
            Revocation::Suspension => {
                let terms =
                    SuspensionTerms { origin: None, key: String::new(), reason: "a test".to_owned(), until: None };
                services.suspensions.suspend(call, false, [self.key().subject.object].into(), terms, None).await?.zookie
            }
        })
    }

    async fn is_in(self, services: &Services, call: Call, by: Reading) -> Result<bool, Error> {
        let has_floor = self.grant == Grant::UnderFloor;
        let asked = if has_floor { Consistency::MinimizeLatency } else { Consistency::FullyConsistent };
        let checks = &services.checks;
        let answer = match by {
            Reading::Check => checks.check(call, (&asked).into(), self.item(), Explain::No).await?.answer,
            Reading::BulkCheck => {
                checks.check_bulk(call, (&asked).into(), vec![self.item()], Explain::No).await?.answers.remove(0)?
            }
            Reading::ContentCheck => checks.check_content_change(call, self.item()).await?.answer,
            Reading::Listing => {
                let filter = filter_of(&self.key());
                let read = ReadTuples { consistency: Consistency::FullyConsistent, filter, limit: 0, cursor: None };
                let page = services.tuples.read_tuples(call, read).await?.pages.recv().await.transpose()?;
                return Ok(page.is_some_and(|rows| !rows.is_empty()));
            }
            Reading::Precondition => {
                let preconditions =
                    vec![Precondition { kind: PreconditionKind::MustMatch, filter: filter_of(&self.key()) }];
                let absent = key(("document", "absent"), "viewer", ("user", "absent", ""));
                let write = WriteTuples { preconditions, ..write_of(UpdateKind::Delete, [absent]) };
                return match services.tuples.write_tuples(call, write).await {
                    Ok(_) => Ok(true),
                    Err(error) if error.code == ErrorCode::PreconditionFailed => Ok(false),
                    Err(error) => Err(error),
                };
            }
        };
        Ok(answer.decision == Decision::Allowed)
    }
}

/// The floor comes first: a node that has the schema knows it.
async fn set_up(services: &Services, call: Call) -> Result<Answer, Error> {
    if services.floors.read_floors(call).await?.floors.version == Revision::ZERO {
        let floors = [(TypeName::new("account").expect("valid"), Floor::FullyConsistent)].into();
        services.floors.set_floors(call, Revision::ZERO, floors).await?;
    }
    services.schemas.write_schema(call, SCHEMA.to_owned()).await?;
    let viewers =
        (0..GROUPS).map(|group| key(("document", "shared"), "viewer", ("group", &format!("g{group}"), "member")));
    services.tuples.write_tuples(call, write_of(UpdateKind::Touch, viewers)).await?;
    Ok(Answer::Watching)
}

impl Registers {
    /// Makes their store, and starts their clients, which work until the end of the run.
    pub async fn open(clients: Clients) -> Self {
        let store = clients.create("registers", Language::Spicedb).await.expect("the run has only begun");
        let id = store.id;
        let request = || -> Request {
            Box::new(move |services| async move { set_up(&services, call(id, StalenessBound::None)).await }.boxed())
        };
        while !matches!(clients.ask(1, request()).await, Some(Ok(_))) {}
        let registers = Self { clients: Clients { store, activity: Arc::default(), ..clients }, all: Arc::default() };
        for _ in 0..WRITERS {
            tokio::spawn(registers.clone().write());
        }
        tokio::spawn(registers.clone().read_recent());
        registers
    }

    async fn write(self) {
        while !self.clients.run_state.lock().stop {
            let (grant, revocation) = self.clients.net.random(|rng| {
                let grants = [Grant::Direct, Grant::ByGroup, Grant::UnderFloor];
                let revocations =
                    [Revocation::Deletion, Revocation::ByFilter, Revocation::Undo, Revocation::Suspension];
                (*grants.choose(rng).expect("there are some"), *revocations.choose(rng).expect("there are some"))
            });
            let user = {
                let mut all = self.all.lock();
                let user = User { number: all.len(), grant, revocation };
                all.push(Register { user, steps: Vec::new(), reads: Vec::new() });
                user
            };
            if let Some(granted) = self.step(user, None).await {
                self.step(user, Some(granted)).await;
            }
        }
    }

    /// Lets the user in, or takes back what was `granted`. Returns the zookie, if that was acknowledged.
    async fn step(&self, user: User, granted: Option<Zookie>) -> Option<Zookie> {
        let (net, store) = (&self.clients.net, self.clients.store.id);
        let request: Request = Box::new(move |services| {
            async move {
                let call = call(store, StalenessBound::None);
                let zookie = match granted {
                    None => user.let_in(&services, call).await?,
                    Some(granted) => user.shut_out(&services, call, granted).await?,
                };
                Ok(Answer::Changed { zookie, replayed: false, count: None, cursor: None })
            }
            .boxed()
        });
        let begun = net.moment();
        self.all.lock()[user.number].steps.push(Step { begun, acknowledged: None });
        let answer = self.clients.ask(self.clients.any_node(), request).await;
        net.tell(|| format!("register of {user:?}, step since {begun:?}: {answer:?}"));
        let zookie = if let Some(Ok(Answer::Changed { zookie, .. })) = answer { Some(zookie) } else { None };
        if zookie.is_some() {
            self.all.lock()[user.number].steps.last_mut().expect("it has begun").acknowledged = Some(net.moment());
            tokio::spawn(self.clone().read_at_holders(user));
        }
        let pause = net.random(|rng| rng.random_range(20..150));
        tokio::time::sleep(Duration::from_millis(pause)).await;
        zookie
    }

    /// Begins reads at a steady rate, however long earlier ones wait.
    async fn read_recent(self) {
        while !self.clients.run_state.lock().stop {
            let (pause, back) = self.clients.net.random(|rng| (rng.random_range(5..60), rng.random_range(0..RECENT)));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let Some(user) = self.all.lock().iter().rev().nth(back).map(|register| register.user) else { continue };
            let registers = self.clone();
            tokio::spawn(async move {
                if registers.read(user, registers.any_reading(user), registers.clients.any_node()).await {
                    registers.read_at_holders(user).await;
                }
            });
        }
    }

    fn any_reading(&self, user: User) -> Reading {
        // A suspension leaves the tuple where it is.
        let kinds = if user.revocation == Revocation::Suspension { 7 } else { 10 };
        match self.clients.net.random(|rng| rng.random_range(0..kinds)) {
            0..4 => Reading::Check,
            4..6 => Reading::BulkCheck,
            6 => Reading::ContentCheck,
            7..9 => Reading::Listing,
            _ => Reading::Precondition,
        }
    }

    /// Checks at each node that holds a lease, or has held one a moment ago.
    async fn read_at_holders(self, user: User) {
        let now = self.clients.net.now();
        let holders = self.clients.net.observe(|observer| observer.leases.recent_holders(now));
        futures::future::join_all(holders.into_iter().map(|node| self.read(user, Reading::Check, node))).await;
    }

    /// Returns whether there was an answer.
    async fn read(&self, user: User, by: Reading, node: usize) -> bool {
        let store = self.clients.store.id;
        let request: Request = Box::new(move |services| {
            async move { user.is_in(&services, call(store, StalenessBound::None), by).await.map(Answer::Register) }
                .boxed()
        });
        let begun = self.clients.net.moment();
        let Some(Ok(Answer::Register(is_in))) = self.clients.ask(node, request).await else { return false };
        let read = Read { seen: self.clients.seen(node, begun), by, is_in };
        self.clients.net.tell(|| format!("register of {user:?}: {read:?}"));
        self.all.lock()[user.number].reads.push(read);
        true
    }
}
