//! `quorate bench --workload new-enemy`: searches a cluster for stale allows (checks that still allow after a
//! revocation, Zanzibar's "new enemy" problem), while the user injects faults.
//!
//! A round grants Bob a new document, revokes that, and then checks Bob in a way that must see the revocation. Nobody else
//! writes the document, and a round ends at its first write that is not acknowledged. So every allow is a violation. Each
//! endpoint has rounds of its own for each guarantee: a frozen node, or a write that waits for it, holds up no others.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::{join_all, select_all};
use parking_lot::Mutex;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{AWAIT_TIMEOUT, Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{Output, note, table};
use quorate_wire::authzed::v1::WriteSchemaRequest;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{CreateStoreRequest, DeleteStoreRequest, Member, StatusRequest};
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::BenchArgs;
use super::new_enemy_calls::{BOB, Freshness, Protocol, StoreClient};

/// The name of the scratch store, unless `--store` gives another. Edges are started with it.
const STORE: &str = "quorate-new-enemy";
const MODEL: &str = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";
/// The time limit of checks, and of writes that are not awaited.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long edges may take to find the store, and the cluster to delete it.
const PATIENCE: Duration = Duration::from_secs(60);
/// The pause after a call that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// Why a check must see the revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Guarantee {
    Zookie,
    ContentChange,
    FullConsistency,
    AwaitedWrite,
}

impl Guarantee {
    const ALL: [Self; 4] = [Self::Zookie, Self::ContentChange, Self::FullConsistency, Self::AwaitedWrite];

    fn name(self) -> &'static str {
        match self {
            Self::Zookie => "zookie",
            Self::ContentChange => "content-change",
            Self::FullConsistency => "full-consistency",
            Self::AwaitedWrite => "awaited-write",
        }
    }
}

/// A node or an edge, and the outcomes of the calls to it.
struct Server {
    name: String,
    is_edge: bool,
    client: StoreClient,
    /// For awaited writes.
    awaiting: StoreClient,
    is_responsive: AtomicBool,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The checks that were rightly denied, by the name of the guarantee.
    denied: BTreeMap<&'static str, u64>,
    /// The checks that were denied although they had the zookie of the grant.
    stale_denials: u64,
    /// Calls without an answer, including writes with an unknown outcome.
    unavailable: u64,
    /// Calls with an error that a retry would get too.
    refused: u64,
    last_error: Option<String>,
}

impl Counts {
    /// Whether the endpoint is untested because of its setup, and not because of a fault.
    fn is_refusing(&self) -> bool {
        self.denied.is_empty() && self.refused > self.unavailable
    }
}

impl Server {
    fn record<T>(&self, result: Result<T, CallError>) -> Option<T> {
        self.is_responsive.store(result.is_ok(), Relaxed);
        let error = match result {
            Ok(answer) => return Some(answer),
            Err(error) => error,
        };
        let mut counts = self.counts.lock();
        if error.is_transient() || error.outcome_unknown() {
            counts.unavailable += 1;
        } else {
            counts.refused += 1;
        }
        counts.last_error = Some(error.to_string());
        None
    }
}

struct StaleAllow {
    guarantee: Guarantee,
    /// What happened, in order.
    steps: Vec<String>,
}

struct Search {
    servers: Vec<Server>,
    documents: AtomicU64,
}

impl Search {
    fn new(args: &BenchArgs, store: &str) -> Result<Self, Failure> {
        let flags = &args.connection;
        let awaiting = flags.with_metadata(metadata::AWAIT, "required");
        let nodes = flags.endpoint_names().iter().map(|name| (name, false));
        let server = |(name, is_edge): (&String, bool)| -> Result<Server, Failure> {
            let open = |flags: &ConnectionArgs, timeout| -> Result<StoreClient, Failure> {
                // An edge knows its store by the name that it was started with.
                let connection = flags.open_at(name, flags.timeout_or(timeout))?;
                let connection = connection.in_store(&if is_edge { store_name(flags) } else { store.to_owned() });
                Ok(StoreClient { connection, store: store.to_owned() })
            };
            Ok(Server {
                name: name.clone(),
                is_edge,
                client: open(flags, CALL_TIMEOUT)?,
                awaiting: open(&awaiting, AWAIT_TIMEOUT)?,
                is_responsive: AtomicBool::new(true),
                counts: Mutex::default(),
            })
        };
        let servers = nodes.chain(args.edge.iter().map(|name| (name, true))).map(server).collect::<Result<_, _>>()?;
        Ok(Self { servers, documents: AtomicU64::new(0) })
    }

    /// A random node; one that has answered its last call, if there is any.
    fn any_node(&self) -> &Server {
        let nodes = self.servers.iter().filter(|server| !server.is_edge);
        let mut candidates: Vec<&Server> = nodes.clone().filter(|node| node.is_responsive.load(Relaxed)).collect();
        if candidates.is_empty() {
            candidates.extend(nodes);
        }
        candidates.choose(&mut rand::rng()).copied().expect("there is an endpoint")
    }

    async fn wait_for_edges(&self, store: &str) -> Result<(), Failure> {
        let deadline = Instant::now() + PATIENCE;
        for edge in self.servers.iter().filter(|server| server.is_edge) {
            while let Err(error) = edge.client.check(Protocol::Authzed, "none", &Freshness::Any).await {
                if Instant::now() >= deadline {
                    let hint = format!("start it with `quorate edge run --store {store} --permission doc#viewer`");
                    return Err(Failure::from(error).at(format_args!("the edge {}", edge.name)).hint(hint));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn until_stale_allow(&self, server: &Server, guarantee: Guarantee) -> StaleAllow {
        loop {
            match self.round(server, guarantee).await {
                Some(Err(violation)) => return violation,
                Some(Ok(())) => *server.counts.lock().denied.entry(guarantee.name()).or_default() += 1,
                None => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// `None` if the round proves nothing, because a call failed or the guarantee did not apply.
    async fn round(&self, server: &Server, guarantee: Guarantee) -> Option<Result<(), StaleAllow>> {
        let document = self.documents.fetch_add(1, Relaxed).to_string();
        let protocol = if server.is_edge { Protocol::Authzed } else { Protocol::random() };
        let node = self.any_node();
        let granted = node.record(node.client.grant(&document).await)?;
        // Only a replica or a cache that has the grant can give a stale allow.
        let before = server.record(server.client.check(protocol, &document, &Freshness::AtLeast(granted)).await);
        if before.is_some_and(|answer| !answer.is_allowed) {
            server.counts.lock().stale_denials += 1;
        }

        let (node, written_over) = (self.any_node(), Protocol::random());
        let client = if guarantee == Guarantee::AwaitedWrite { &node.awaiting } else { &node.client };
        let revoked = node.record(client.revoke(written_over, &document).await)?;
        let acknowledged = Instant::now();
        let mut steps = vec![format!(
            "{} acknowledged the deletion of doc:{document}#viewer@user:{BOB} over {written_over}, with the zookie {}",
            node.name, revoked.zookie
        )];
        let freshness = match guarantee {
            Guarantee::Zookie => Freshness::AtLeast(revoked.zookie),
            Guarantee::ContentChange => {
                let node = self.any_node();
                let zookie = node.record(node.client.change_content(&document).await)?;
                steps.push(format!("{} then gave the zookie {zookie} to store with new content", node.name));
                Freshness::AtLeast(zookie)
            }
            Guarantee::FullConsistency => Freshness::Full,
            Guarantee::AwaitedWrite if !revoked.is_enforced || (server.is_edge && revoked.has_unawaited_edges) => {
                return None;
            }
            Guarantee::AwaitedWrite => {
                steps.push(format!("{} reported that the deletion was enforced on all nodes and edges", node.name));
                Freshness::Any
            }
        };
        let delay = acknowledged.elapsed();
        let answer = server.record(server.client.check(protocol, &document, &freshness).await)?;
        if !answer.is_allowed {
            return Some(Ok(()));
        }
        steps.push(format!(
            "{} ALLOWED a check over {protocol} with {freshness}, sent {delay:.1?} after the acknowledgement; its answer has \
             the \
             zookie {}",
            server.name, answer.zookie
        ));
        Some(Err(StaleAllow { guarantee, steps }))
    }

    /// The members that none of the endpoints is known to be. An endpoint may be a proxy, so each is asked for its id.
    async fn other_members(&self) -> Vec<Member> {
        let nodes = || self.servers.iter().filter(|server| !server.is_edge);
        let asked = nodes()
            .map(|server| server.client.connection.read(async |node| node.cluster().status(StatusRequest {}).await));
        let statuses: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let Some(newest) = statuses.iter().max_by_key(|status| status.applied_index) else {
            note("warning: no endpoint has listed the members, so there may be some that are not tested");
            return Vec::new();
        };
        let is_given = |member: &Member| {
            statuses.iter().any(|status| status.node_id == member.node_id)
                || nodes().any(|server| server.name.rsplit("://").next() == Some(member.client_address.as_str()))
        };
        newest.members.iter().filter(|member| !is_given(member)).cloned().collect()
    }

    /// Prints the counts and the evidence, and warns of what was not tested.
    fn report(&self, violation: Option<&StaleAllow>, others: &[Member], as_json: bool) -> Result<(), Failure> {
        let names = Guarantee::ALL.map(Guarantee::name);
        let headings = names.map(str::to_uppercase);
        let headings: Vec<&str> = headings.iter().map(String::as_str).collect();
        let mut rows = table(&[&["ENDPOINT"][..], &headings, &["UNAVAILABLE", "REFUSED"]].concat());
        let mut endpoints: Vec<Value> = Vec::new();
        for Server { name, is_edge, counts, .. } in &self.servers {
            let Counts { denied, stale_denials, unavailable, refused, last_error } = &*counts.lock();
            let numbers =
                names.iter().map(|name| denied.get(name).copied().unwrap_or(0)).chain([*unavailable, *refused]);
            rows.add_row([name.clone()].into_iter().chain(numbers.map(|number| number.to_string())));
            endpoints.push(json!({
                "endpoint": name, "edge": is_edge, "denied": denied, "stale_denials": stale_denials,
                "unavailable": unavailable, "refused": refused, "last_error": last_error,
            }));
            let untested: Vec<&str> = names.into_iter().filter(|name| !denied.contains_key(name)).collect();
            if violation.is_none() && !untested.is_empty() {
                note(format_args!("warning: {name} answered no check for {}", untested.join(", ")));
            }
            last_error.iter().for_each(|error| note(format_args!("the last error of {name}: {error}")));
        }
        for Member { node_id, client_address, region, .. } in others {
            let region = if region.is_empty() { String::new() } else { format!(" in the region {region}") };
            note(format_args!(
                "warning: node {node_id} at {client_address}{region} is not in --endpoint, so it was not tested"
            ));
        }
        let mut output = Output::new();
        if as_json {
            let stale_allow = violation.map(|it| json!({ "guarantee": it.guarantee.name(), "evidence": it.steps }));
            let others: Vec<Value> =
                others.iter().map(|it| json!({ "node_id": it.node_id, "client_address": it.client_address })).collect();
            output.json(&json!({
                "workload": "new-enemy", "endpoints": endpoints, "untested_members": others, "stale_allow": stale_allow,
            }))?;
        } else {
            output.line("checks after a revocation that were rightly denied, and calls that failed:")?;
            output.table(&rows)?;
            for (number, step) in violation.iter().flat_map(|it| (1..).zip(&it.steps)) {
                output.line(format_args!("{number}. {step}"))?;
            }
        }
        output.flush()
    }

    fn refuse_stale_denials(&self) -> Result<(), Failure> {
        let Some(server) = self.servers.iter().find(|server| server.counts.lock().stale_denials > 0) else {
            return Ok(());
        };
        let message = format!("{} denied a check that had the zookie of the grant", server.name);
        Err(Failure::new(message).because("STALE_DENIAL"))
    }

    fn verdict(&self, violation: Option<StaleAllow>) -> Result<Exit, Failure> {
        if let Some(StaleAllow { guarantee, .. }) = violation {
            return Err(
                Failure::new(format!("a stale allow broke the guarantee {}", guarantee.name())).because("STALE_ALLOW")
            );
        }
        self.refuse_stale_denials()?;
        if let Some(server) = self.servers.iter().find(|server| server.counts.lock().is_refusing()) {
            let failure = Failure::new(format!("{} refused the calls, so it was not tested", server.name));
            return Err(
                failure.hint("see its last error; all endpoints must belong to one cluster, and accept the key")
            );
        }
        let untested = self.servers.iter().filter(|server| server.counts.lock().denied.is_empty());
        let untested: Vec<&str> = untested.map(|server| server.name.as_str()).collect();
        if !untested.is_empty() {
            let failure = Failure::new(format!("not tested, since no check was answered: {}", untested.join(", ")));
            return Err(failure.because("UNTESTED").hint("end each fault before the test ends, or raise --seconds"));
        }
        Ok(Exit::Done)
    }
}

fn store_name(flags: &ConnectionArgs) -> String {
    flags.store().map_or_else(|| STORE.to_owned(), ToString::to_string)
}

pub(super) async fn run(args: &BenchArgs) -> Result<Exit, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let cluster = args.connection.without_store().open(DEFAULT_TIMEOUT)?;
    let name = store_name(&args.connection);
    // The keys of the last run's edges are meant to reach this store too.
    let request = CreateStoreRequest {
        name: name.clone(),
        language: "openfga".to_owned(),
        reuse_name: true,
        ..CreateStoreRequest::default()
    };
    // Not interrupted: only the answer tells that the store is this run's, and may be deleted.
    let store = match cluster.write(async |node| node.stores().create_store(request.clone()).await).await {
        Ok(answer) => answer.store.unwrap_or_default().id,
        // The name may be that of the user's real store, from QUORATE_STORE.
        Err(error) if error.code() == tonic::Code::AlreadyExists && name != STORE => {
            return Err(Failure::from(error).hint("the test needs a new store: name another with --store"));
        }
        Err(error) if error.outcome_unknown() || error.code() == tonic::Code::AlreadyExists => {
            return Err(Failure::from(error).hint(format!(
                "the test needs a new store: name another with --store; or, if a test left it behind, run `quorate store \
                 delete \
                 {name}`"
            )));
        }
        Err(error) => return Err(error.into()),
    };
    let result = search(args, &cluster, &store, &mut interrupt).await;
    let deleted = tokio::select! {
        deleted = delete_store(&cluster, &store) => deleted.map_err(|error| error.to_string()),
        () = interrupt.asked_again() => Err("interrupted".to_owned()),
    };
    if let Err(why) = deleted {
        note(format_args!("warning: the scratch store may remain ({why}); run `quorate store delete {store}`"));
    }
    result
}

async fn search(
    args: &BenchArgs,
    cluster: &Connection,
    store: &str,
    interrupt: &mut Interrupt,
) -> Result<Exit, Failure> {
    let search = Search::new(args, store)?;
    let mut others = Vec::new();
    let running = async {
        others = search.other_members().await;
        let request = WriteSchemaRequest { schema: MODEL.to_owned() };
        cluster.in_store(store).write(async |node| node.schema().write_schema(request.clone()).await).await?;
        search.wait_for_edges(&store_name(&args.connection)).await?;
        note(format_args!("searching for stale allows for {} s; bring your faults now", args.seconds));
        let mut rounds = Vec::new();
        for server in &search.servers {
            for _ in 0..args.clients.first().copied().unwrap_or(1) {
                rounds.extend(Guarantee::ALL.map(|guarantee| Box::pin(search.until_stale_allow(server, guarantee))));
            }
        }
        let found = tokio::time::timeout(Duration::from_secs(args.seconds), select_all(rounds)).await;
        Ok::<_, Failure>(found.ok().map(|(violation, ..)| violation))
    };
    let ended = interrupt.unless_interrupted(running).await.transpose()?;
    search.report(ended.as_ref().and_then(Option::as_ref), &others, args.connection.json)?;
    match ended {
        Some(violation) => search.verdict(violation),
        None => {
            search.refuse_stale_denials()?;
            Err(Failure::with_exit(interrupt.exit(), "stopped before it was done, without a stale allow"))
        }
    }
}

/// Deletes the store, as soon as the faults allow.
async fn delete_store(cluster: &Connection, store: &str) -> Result<(), CallError> {
    let deadline = Instant::now() + PATIENCE;
    let request = DeleteStoreRequest { store: store.to_owned() };
    loop {
        match cluster.write(async |node| node.stores().delete_store(request.clone()).await).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
            // An earlier attempt has taken effect.
            Err(error) if error.is_not_found() => return Ok(()),
            result => return result.map(drop),
        }
    }
}
