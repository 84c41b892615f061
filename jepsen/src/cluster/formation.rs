//! `Cluster`, the processes under test in a chaos run: starts the nodes, joins them into a cluster, hands out clients,
//! finds the leader, and waits for all nodes to catch up.

use std::net::TcpListener;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::admin_client::NodeStatus;
use super::capabilities::Capabilities;
use super::cleanup::{Names, remove_disks};
use super::client::Client;
use super::clock::Clock;
use super::command::SystemError;
use super::disk::Disk;
use super::network::Network;
use super::node::{Node, Parts};
use super::plan::{Host, Plan};
use crate::history::Store;

/// The longest that starting, forming or catching up may take.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);
const CLIENT_PORT: u16 = 50051;
pub(super) const PEER_PORT: u16 = 50151;
/// Below the ports that the system gives to outgoing connections, of which a running node has many.
const SPARE_PORT: u16 = 20051;
/// The longest that one attempt to join may take under faults.
const JOIN_LIMIT: Duration = Duration::from_secs(30);

/// Why there is no cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A program of the system failed.
    #[error(transparent)]
    System(#[from] SystemError),
    /// A file could not be used.
    #[error("{0}: {1}")]
    File(PathBuf, std::io::Error),
    /// Something was not done in time.
    #[error("{what}: not within {SETTLE_LIMIT:?}; last: {last}")]
    Late {
        /// What was waited for.
        what: String,
        /// What was seen last.
        last: String,
    },
}

/// A cluster with its edges and connectors. Dropping it ends all processes, then removes their disks, then their
/// network.
#[derive(Debug)]
pub struct Cluster {
    /// Its nodes, then edges, then connectors.
    processes: Vec<Mutex<Node>>,
    size: usize,
    voters: usize,
    edges: usize,
    connectors: usize,
    clocks: Vec<Option<Clock>>,
    addresses: Vec<String>,
    lineage: u64,
    /// Number of the store beside the default one.
    pub(super) tenant: u32,
    version: String,
    network: Option<Network>,
    disks: Option<PathBuf>,
    farthest: Duration,
    pub(super) plan: Plan,
    /// The client port of a spare process; the next one is for its peers.
    pub(super) spare_port: u16,
    membership_lock: Mutex<()>,
    clock_lock: Mutex<Vec<usize>>,
    /// The process of the continuous backup, from the first fault that needs it.
    pub(super) shipper: Mutex<Option<tokio::process::Child>>,
}

impl Cluster {
    /// Starts the processes and forms a cluster of them.
    pub async fn form(ground: &Capabilities, plan: &Plan) -> Result<Self, ClusterError> {
        let mut cluster = if ground.namespaces.is_ok() {
            Self::in_namespaces(plan, ground.queues.is_ok())?
        } else {
            Self::on_loopback(plan)?
        };
        for node in &cluster.processes[..plan.size()] {
            node.lock().await.start().map_err(|error| ClusterError::File(plan.binary.clone(), error))?;
        }
        let peers = vec![cluster.peer(1)];
        for number in 1..=plan.size() {
            let client = cluster.client(number);
            eventually(&format!("node {number} answers"), async || client.status().await).await?;
            if number == 1 {
                client.init().await.map_err(|status| late("the first node forms a cluster", &status))?;
            } else {
                let joined = async || client.join(peers.clone(), number > plan.voters).await;
                eventually(&format!("node {number} joins"), joined).await?;
            }
        }
        let status = eventually("a status", async || cluster.client(1).status().await).await?;
        (cluster.lineage, cluster.version) = (status.lineage, status.version);
        cluster.tenant = eventually("there is another store", async || cluster.client(1).create_tenant().await).await?;
        Ok(cluster)
    }

    fn in_namespaces(plan: &Plan, delays: bool) -> Result<Self, ClusterError> {
        let network = Network::create(plan.hosts(), delays, &plan.regions)?;
        let disks = Names::own().folder();
        std::fs::create_dir_all(&disks).map_err(|error| ClusterError::File(disks.clone(), error))?;
        // Complete before anything can fail, so that dropping it removes what exists so far.
        let mut cluster = Self::empty(plan, Some(network), Some(disks.clone()));
        for number in 1..=plan.hosts() {
            let network = cluster.network.as_ref().expect("it was just put there");
            let address = network.address(number);
            let namespace = Some(network.namespace(number));
            if number > plan.size() {
                cluster.add_beside(plan, number, format!("{address}:{CLIENT_PORT}"), namespace)?;
            } else {
                let disk = Disk::create(&disks, number)?;
                cluster.add(plan, number, (&address, CLIENT_PORT, PEER_PORT), namespace, Some(disk))?;
            }
        }
        Ok(cluster)
    }

    fn on_loopback(plan: &Plan) -> Result<Self, ClusterError> {
        let first = free_ports(plan.hosts());
        let mut cluster = Self::empty(plan, None, None);
        cluster.spare_port = first;
        for number in 1..=plan.hosts() {
            let port = first + u16::try_from(number * 2).unwrap_or_default();
            if number > plan.size() {
                cluster.add_beside(plan, number, format!("127.0.0.1:{port}"), None)?;
            } else {
                cluster.add(plan, number, ("127.0.0.1", port, port + 1), None, None)?;
            }
        }
        Ok(cluster)
    }

    fn empty(plan: &Plan, network: Option<Network>, disks: Option<PathBuf>) -> Self {
        Self {
            processes: Vec::new(),
            size: plan.size(),
            voters: plan.voters,
            edges: plan.edges,
            connectors: plan.connectors,
            clocks: Vec::new(),
            addresses: Vec::new(),
            lineage: 0,
            tenant: 0,
            version: String::new(),
            network,
            disks,
            farthest: plan.regions.farthest(),
            plan: plan.clone(),
            spare_port: SPARE_PORT,
            membership_lock: Mutex::new(()),
            clock_lock: Mutex::default(),
            shipper: Mutex::default(),
        }
    }

    fn add(
        &mut self,
        plan: &Plan,
        number: usize,
        (host, client, peer): (&str, u16, u16),
        namespace: Option<String>,
        disk: Option<Disk>,
    ) -> Result<(), ClusterError> {
        let logs = plan.folder.join(format!("node-{number}"));
        let data = disk.as_ref().map_or(logs.as_path(), Disk::path).join("data");
        let mut config = plan.configuration(number, host, client, peer, &data);
        config.push_str(&super::trail_files::configuration(&data));
        let file = logs.join("quorate.toml");
        let written = std::fs::create_dir_all(&logs).and_then(|()| std::fs::write(&file, config));
        written.map_err(|error| ClusterError::File(file.clone(), error))?;
        let file = file.display().to_string();
        let arguments = ["serve", "--exit-with-parent", "--config", &file].map(str::to_owned);
        let address = format!("{host}:{client}");
        self.put(plan, Host { address, namespace, arguments: arguments.to_vec(), data, logs, disk })
    }

    /// Adds a process that does not run yet, on the next host.
    pub(super) fn put(&mut self, plan: &Plan, host: Host) -> Result<(), ClusterError> {
        let Host { address, namespace, arguments, data, logs, disk } = host;
        let failed = |error| ClusterError::File(logs.clone(), error);
        std::fs::create_dir_all(&logs).map_err(failed)?;
        let clock = plan.faketime.clone().map(|library| Clock::create(library, &logs));
        let clock = clock.transpose().map_err(failed)?;
        let parts = Parts {
            binary: &plan.binary,
            namespace,
            mutant: plan.mutant.clone(),
            clock: clock.clone(),
            arguments,
            data,
            logs: logs.clone(),
            disk,
        };
        let mut process = Node::prepare(parts).map_err(failed)?;
        let number = self.processes.len() + 1;
        if let Some(earlier) = plan.earlier.as_ref().filter(|_| number <= self.size) {
            process.offer_binary(earlier.clone());
            // The first node is among them, so that the cluster has a feature level that all support.
            if number % 2 == 1 {
                process.change_binary();
            }
        }
        self.processes.push(Mutex::new(process));
        self.clocks.push(clock);
        self.addresses.push(address);
        Ok(())
    }

    /// The peer address of a node.
    fn peer(&self, number: usize) -> String {
        let (host, port) = self.addresses[number - 1].rsplit_once(':').expect("addresses have ports");
        let peer = if self.network.is_some() { PEER_PORT } else { port.parse::<u16>().unwrap_or_default() + 1 };
        format!("{host}:{peer}")
    }

    /// Makes a node that started with an empty folder join, in the role that its number has. Another call continues.
    pub async fn join(&self, number: usize) -> Result<(), tonic::Status> {
        let peers: Vec<String> =
            (1..=self.size).filter(|other| *other != number).map(|other| self.peer(other)).collect();
        let client = self.client(number);
        let joined = tokio::time::timeout(JOIN_LIMIT, client.join(peers, number > self.voters)).await;
        joined.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("no answer in time")))
    }

    /// The lock of faults that change the members. It is taken before that of any process.
    pub fn membership_lock(&self) -> &Mutex<()> {
        &self.membership_lock
    }

    /// The lock of faults that set the clocks of nodes, with the nodes whose clocks have drifted last. It is taken before that of
    /// any process.
    pub fn clock_lock(&self) -> &Mutex<Vec<usize>> {
        &self.clock_lock
    }

    /// How many nodes there are.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The numbers of the edges.
    pub fn edges(&self) -> Range<usize> {
        self.size + 1..self.size + 1 + self.edges
    }

    /// The numbers of the connectors.
    pub fn connectors(&self) -> Range<usize> {
        self.edges().end..self.edges().end + self.connectors
    }

    /// The client addresses of the processes that exist so far.
    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// How many nodes vote. The others are learners, and have higher numbers.
    pub fn voters(&self) -> usize {
        self.voters
    }

    /// Whether some nodes run an earlier program.
    pub fn is_mixed(&self) -> bool {
        self.plan.earlier.is_some()
    }

    pub fn lineage(&self) -> u64 {
        self.lineage
    }

    /// The version that the binary reports.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Its own network, if it has one.
    pub fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    /// A node (counted from 1), an edge or a connector. Whoever injects a fault holds the lock until the fault is over.
    pub fn node(&self, number: usize) -> &Mutex<Node> {
        &self.processes[number - 1]
    }

    /// The wall clock of the same process, if it can be set.
    pub fn clock(&self, number: usize) -> Option<&Clock> {
        self.clocks[number - 1].as_ref()
    }

    /// A new client of one node, counted from 1, or of an edge.
    pub fn client(&self, number: usize) -> Client {
        Client::new(&self.addresses[number - 1], self.lineage).across(self.farthest)
    }

    /// The same, for this store.
    pub fn client_in(&self, store: Store, number: usize) -> Client {
        match store {
            Store::Default => self.client(number),
            Store::Tenant => self.client(number).of_tenant(self.tenant),
        }
    }

    /// The statuses of the nodes that answer in time.
    pub async fn statuses(&self) -> Vec<(usize, NodeStatus)> {
        let asked = (1..=self.size()).map(async |number| {
            let answer = tokio::time::timeout(Duration::from_secs(1), self.client(number).status()).await;
            Some((number, answer.ok()?.ok()?))
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// The leader of the newest term, by the nodes that answer.
    pub async fn leader(&self) -> Option<usize> {
        newest_leader(&self.statuses().await).map(|(number, _)| *number)
    }

    /// Whether any nodes are far apart.
    pub fn has_regions(&self) -> bool {
        self.plan.regions.are_apart()
    }

    /// The regions of the plan that have local reads.
    pub fn local_read_regions(&self) -> &[usize] {
        &self.plan.regions.local_reads
    }

    /// Gives these regions their local reads, if there are any, and waits until a node holds a lease.
    pub async fn begin_local_reads(&self) -> Result<(), ClusterError> {
        let regions = self.local_read_regions();
        if regions.is_empty() {
            return Ok(());
        }
        eventually("regions get local reads", async || self.client(1).set_local_reads(regions).await).await?;
        eventually("a node holds a read lease", async || {
            if self.holders().await.is_empty() { Err(tonic::Status::unavailable("none does")) } else { Ok(()) }
        })
        .await
    }

    /// The nodes that say that they hold a read lease.
    pub async fn holders(&self) -> Vec<usize> {
        let holds = |status: &NodeStatus| status.local_reads.is_some_and(|lease| lease.is_held);
        self.statuses().await.into_iter().filter(|(_, status)| holds(status)).map(|(node, _)| node).collect()
    }

    /// Waits until all nodes have applied the same index. Nobody may write meanwhile.
    pub async fn settled(&self) -> Result<Vec<(usize, NodeStatus)>, ClusterError> {
        eventually("every node has applied the same", async || {
            let statuses = self.statuses().await;
            let same = statuses.windows(2).all(|pair| pair[0].1.applied == pair[1].1.applied);
            let done = statuses.iter().all(|(_, status)| status.applied >= status.committed);
            if statuses.len() == self.size() && same && done {
                return Ok(statuses);
            }
            let applied: Vec<(usize, u64)> = statuses.iter().map(|(n, status)| (*n, status.applied)).collect();
            Err(tonic::Status::unavailable(format!("applied: {applied:?}")))
        })
        .await
    }

    /// Waits until a quorum has applied the whole log. Returns the nodes that have. No client may write meanwhile.
    pub async fn settled_quorum(&self) -> Result<Vec<(usize, NodeStatus)>, ClusterError> {
        eventually("a quorum has applied the whole log", async || {
            let statuses = self.statuses().await;
            let applied: Vec<(usize, u64)> = statuses.iter().map(|(n, status)| (*n, status.applied)).collect();
            quorum_at_the_end(statuses, self.voters)
                .ok_or_else(|| tonic::Status::unavailable(format!("applied: {applied:?}")))
        })
        .await
    }

    /// The id that a node has as a member, by what the leader knows: the node itself need not answer.
    pub async fn member_id(&self, number: usize) -> Option<u64> {
        let deadline = Instant::now() + SETTLE_LIMIT;
        loop {
            let statuses = self.statuses().await;
            let id = newest_leader(&statuses).and_then(|(_, status)| status.members.get(&self.addresses[number - 1]));
            if id.is_some() || Instant::now() >= deadline {
                return id.copied();
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

fn newest_leader(statuses: &[(usize, NodeStatus)]) -> Option<&(usize, NodeStatus)> {
    statuses.iter().filter(|(_, status)| status.leads).max_by_key(|(_, status)| status.term)
}

/// The nodes that have applied the whole log of the leader, in its term, if a majority of the `voters` is among them. No other
/// leader can then have committed more.
fn quorum_at_the_end(mut statuses: Vec<(usize, NodeStatus)>, voters: usize) -> Option<Vec<(usize, NodeStatus)>> {
    let (term, end) = newest_leader(&statuses).map(|(_, status)| (status.term, status.last_logged))?;
    statuses.retain(|(_, status)| status.term == term && status.applied == end && !status.is_fenced);
    (2 * statuses.iter().filter(|(node, _)| *node <= voters).count() > voters).then_some(statuses)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes.clear();
        self.shipper.get_mut().take();
        self.remove_backups();
        // There may be none.
        let _ = std::fs::remove_dir_all(self.continuous_backup());
        self.empty_spare_data();
        if let Some(folder) = &self.disks {
            remove_disks(folder);
        }
    }
}

fn late(what: &str, status: &tonic::Status) -> ClusterError {
    ClusterError::Late { what: what.to_owned(), last: format!("{:?}: {}", status.code(), status.message()) }
}

pub(super) async fn eventually<T>(
    what: &str,
    mut probe: impl AsyncFnMut() -> Result<T, tonic::Status>,
) -> Result<T, ClusterError> {
    let deadline = Instant::now() + SETTLE_LIMIT;
    loop {
        match probe().await {
            Ok(value) => return Ok(value),
            Err(status) if Instant::now() >= deadline => return Err(late(what, &status)),
            Err(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

/// The first of a row of free ports, below those that the system assigns by itself.
fn free_ports(hosts: usize) -> u16 {
    let is_free = |first: &u16| {
        let last = first + u16::try_from(hosts * 2 + 1).unwrap_or(u16::MAX - first);
        (*first..=last).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
    };
    let start = 10_000 + (std::process::id() % 100) as u16 * 64;
    (0..100).map(|step| start + step * 32).find(is_free).unwrap_or(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_final_only_if_a_quorum_has_applied_all_that_its_leader_has() {
        // Each node with its term and its applied index. Node 1 leads, with a log up to 9; node 4 is a learner.
        let settled = |nodes: &[(usize, u64, u64)]| {
            let status = |&(node, term, applied): &(usize, u64, u64)| {
                (node, NodeStatus { term, applied, last_logged: 9, leads: node == 1, ..NodeStatus::default() })
            };
            let quorum = quorum_at_the_end(nodes.iter().map(status).collect(), 3)?;
            Some(quorum.into_iter().map(|(node, _)| node).collect::<Vec<_>>())
        };
        assert_eq!(settled(&[(1, 5, 9), (3, 5, 9), (4, 5, 9)]), Some(vec![1, 3, 4]), "node 2 does not answer");
        assert_eq!(settled(&[(1, 5, 9), (2, 0, 0), (3, 5, 9)]), Some(vec![1, 3]), "node 2 has never joined");
        assert_eq!(settled(&[(1, 5, 9), (4, 5, 9)]), None, "a learner makes no quorum");
        assert_eq!(settled(&[(1, 5, 9), (2, 6, 9), (3, 6, 9)]), None, "the leader is deposed");
        assert_eq!(settled(&[(1, 5, 8), (2, 5, 8), (3, 5, 8)]), None, "the last entry may be committed");
        assert_eq!(settled(&[(2, 5, 9), (3, 5, 9)]), None, "no node leads");
    }
}
