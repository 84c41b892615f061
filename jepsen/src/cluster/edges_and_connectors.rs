//! Starts and observes the edges and connectors of a chaos run, each on a host of its own. An edge (or enforcement
//! "point") is a sidecar that answers checks from a partial replica. A connector turns the rows of a source (a file,
//! database or identity provider) into relationships.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tonic::Status;

use super::client::{Client, ClientError, KEY};
use super::command::child_command;
use super::formation::{Cluster, ClusterError, eventually};
use super::plan::{Host, Plan, SourceLocation};
use super::scim_client::TOKEN;
use super::wire::quorate::v1::connector_service_client::ConnectorServiceClient;
use super::wire::quorate::v1::edge_service_client::EdgeServiceClient;
use super::wire::quorate::v1::{ListPointsRequest, ListSourcesRequest};
use crate::history::{Mode, Relationship, Row};

/// Queries that edges answer from their copy: about documents, the type whose schema changes, that of the source, and
/// the one with attributes.
const QUERIES: [&str; 4] = ["document#view", "memo", "badge#open", "record#read"];
/// How often an edge compares an answer, and all of its copy, with the cluster's.
const COMPARED: [&str; 4] = ["--compare-one-in", "50", "--compare-all-every", "15s"];
/// Time after which another connector takes over.
const TAKEOVER: &str = "2s";
/// How long a node may take to list the edges, for which it asks the leader.
const POINTS: Duration = Duration::from_secs(3);
/// Delay before a connector that ended is restarted, as by a service manager. It ends if another one is at work.
const AGAIN: Duration = Duration::from_secs(1);

/// The file with the mapping, in the folder of a run.
const MAPPING: &str = "source.toml";

/// Progress of the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The last line that is stored.
    pub lines: u64,
    /// Number of the connector that holds the source, or held it last.
    pub holder: Option<usize>,
}

impl Cluster {
    /// Adds the edge or the connector with this number.
    pub(super) fn add_beside(
        &mut self,
        plan: &Plan,
        number: usize,
        address: String,
        namespace: Option<String>,
    ) -> Result<(), ClusterError> {
        let is_edge = self.edges().contains(&number);
        let name = format!("{}-{number}", if is_edge { "edge" } else { "connector" });
        let logs = plan.folder.join(&name);
        let data = logs.join("copy");
        let mut words =
            if is_edge { self.of_edge(plan, number, &address, &data)? } else { of_connector(plan, &address)? };
        let upstreams = self.upstreams(number).into_iter();
        let endpoints: Vec<String> = upstreams.map(|at| format!("http://{}", self.addresses()[at - 1])).collect();
        let endpoints = endpoints.join(",");
        words.extend(owned(["--exit-with-parent", "--name", &name, "--key", KEY, "--endpoint", &endpoints]));
        self.put(plan, Host { address, namespace, arguments: words, data, logs, disk: None })
    }

    /// Arguments of an edge that listens on this address and keeps its copy in this folder.
    fn of_edge(&self, plan: &Plan, number: usize, address: &str, copy: &Path) -> Result<Vec<String>, ClusterError> {
        let copy = copy.display().to_string();
        let mut words = owned(["edge", "run", "--plaintext", "--listen", address, "--data-dir", &copy]);
        words.extend(QUERIES.into_iter().flat_map(|query| owned(["--permission", query])));
        words.extend(owned(COMPARED));
        if self.edges().any(|edge| self.upstreams(edge).contains(&number)) {
            let hash = blake3::hash(KEY.as_bytes());
            let key = format!("[[key]]\nname = \"edges\"\nhash = \"{hash}\"\nscopes = [\"read\", \"edge\"]\n");
            words.extend(["--key-file".to_owned(), written(&plan.folder.join("edge-keys.toml"), &key)?]);
        } else {
            words.extend(owned(["--client-key", KEY]));
        }
        Ok(words)
    }

    /// The upstreams of an edge or a connector. Every third edge follows the edge before it, all others follow the
    /// nodes. With moving relays, the second and the third of these three may also follow the first.
    fn upstreams(&self, number: usize) -> Vec<usize> {
        let edges = self.edges();
        let place = if edges.contains(&number) { (number - edges.start) % 3 } else { 0 };
        let mut upstreams: Vec<usize> = if place == 2 { vec![number - 1] } else { (1..=self.size()).collect() };
        if self.plan.has_moving_relays && place > 0 {
            upstreams.push(number - place);
        }
        upstreams
    }

    /// Starts the edges and the connectors. Returns when every edge answers.
    pub async fn start_beside(&self) -> Result<(), ClusterError> {
        for number in self.edges().chain(self.connectors()) {
            let started = self.node(number).lock().await.start();
            started.map_err(|error| ClusterError::File(PathBuf::from(format!("host {number}")), error))?;
        }
        let query = [Relationship::of("document:nothing#view@user:nobody")];
        for edge in self.edges() {
            let client = self.client(edge);
            eventually(&format!("edge {edge} answers"), async || {
                client.check(Mode::Minimal, &query, None).await.map_err(status_of)
            })
            .await?;
        }
        Ok(())
    }

    /// Restarts connectors that have ended, until the caller drops the future. Skips a connector while a fault is
    /// injected into it.
    pub async fn keep_connectors(&self) {
        loop {
            tokio::time::sleep(AGAIN).await;
            for number in self.connectors() {
                if let Ok(mut connector) = self.node(number).try_lock()
                    && !connector.runs()
                {
                    connector.kill();
                    // A start that failed is tried again.
                    let _ = connector.start();
                }
            }
        }
    }

    /// The edges that follow a node and hold a lease, each with the node.
    pub async fn followed(&self) -> BTreeMap<usize, usize> {
        let statuses = self.statuses().await;
        for (number, _) in &statuses {
            let client = self.client(*number);
            let asked = tokio::time::timeout(POINTS, client.points()).await;
            let Ok(Ok(points)) = asked else { continue };
            let number_of = |id: u64| statuses.iter().find(|(_, status)| status.id == id).map(|(number, _)| *number);
            return points.into_iter().filter_map(|(edge, id)| Some((edge, number_of(id)?))).collect();
        }
        BTreeMap::new()
    }

    /// Progress of the source, by the node that reports the most.
    pub async fn stored(&self) -> Option<Stored> {
        let asked = (1..=self.size()).map(async |number| {
            let answer = tokio::time::timeout(Duration::from_secs(1), self.client(number).stored()).await;
            answer.ok()?.ok()?
        });
        futures::future::join_all(asked).await.into_iter().flatten().max_by_key(|stored| stored.lines)
    }

    /// Whether the product itself finds no difference to the database at `url`, after it was allowed to remove what is
    /// gone. This only tells when to stop waiting: the checkers have their own record of the rows.
    pub async fn has_caught_up(&self, plan: &Plan, url: &str) -> bool {
        let endpoints: Vec<String> = self.addresses()[..self.size()].iter().map(|at| format!("http://{at}")).collect();
        let succeeds = async |words: &[&str]| {
            let mut command = tokio::process::Command::from(child_command(&plan.binary));
            command.arg("connect").args(words).args(["--key", KEY, "--endpoint", &endpoints.join(",")]);
            command.kill_on_drop(true).output().await.is_ok_and(|output| output.status.success())
        };
        // It fails if nothing waits.
        succeeds(&["sources", "confirm", Row::SOURCE]).await;
        succeeds(&["verify", &plan.folder.join(MAPPING).display().to_string(), "--source", url]).await
    }
}

impl Client {
    /// The edges that hold a lease, each with the id of the node that it follows.
    async fn points(&self) -> Result<Vec<(usize, u64)>, Status> {
        let rpc = self.timed(ListPointsRequest {});
        let listed = EdgeServiceClient::new(self.channel.clone()).list_points(rpc).await?.into_inner();
        let points = listed.points.into_iter().filter(|point| point.lease_left_ms > 0);
        // Named `edge-7`.
        let number = |name: &str| name.rsplit('-').next()?.parse::<usize>().ok();
        Ok(points.filter_map(|point| Some((number(&point.name)?, point.node))).collect())
    }

    /// Progress of the source; `None` before a connector has opened it.
    async fn stored(&self) -> Result<Option<Stored>, Status> {
        let rpc = self.timed(ListSourcesRequest::default());
        let listed = ConnectorServiceClient::new(self.channel.clone()).list_sources(rpc).await?.into_inner();
        let Some(source) = listed.sources.into_iter().find(|source| source.name == Row::SOURCE) else {
            return Ok(None);
        };
        // Both end with a number: `line 7`, `connector-9`.
        let number = |text: &str| text.rsplit(|sign: char| !sign.is_ascii_digit()).next()?.parse::<u64>().ok();
        let lines = source.progress.and_then(|progress| number(&progress.position)).unwrap_or_default();
        let holder = number(&source.holder).and_then(|number| usize::try_from(number).ok());
        Ok(Some(Stored { lines, holder }))
    }
}

/// Arguments of a connector on the host with this address.
fn of_connector(plan: &Plan, address: &str) -> Result<Vec<String>, ClusterError> {
    let name = Row::SOURCE;
    let kind = Row::KIND;
    let (mapping, option, value) = match &plan.source {
        SourceLocation::File => {
            (format!("relations = [\"{kind}#holder\"]"), "--source", plan.folder.join(Row::FILE).display().to_string())
        }
        SourceLocation::Database(url) => {
            let gives = [format!("{kind}:{{id}}#holder@user:{{own}}"), format!("{kind}:all#holder@user:{{shared}}")];
            (format!("[tables.{}]\nrelationships = {gives:?}", Row::TABLE), "--source", url.clone())
        }
        SourceLocation::Provider => {
            let token = written(&plan.folder.join("scim.token"), TOKEN)?;
            let gives = [format!("{kind}:{{externalId}}#holder@user:{{externalId}}")];
            let suspend = "suspend = \"user:left-{externalId}\"";
            let scim = format!("[scim]\nlisten = \"127.0.0.1:0\"\nplaintext = true\ntoken_file = {token:?}\n{suspend}");
            (format!("{scim}\n[tables.users]\nrelationships = {gives:?}"), "--listen", address.to_owned())
        }
    };
    let mapping = written(&plan.folder.join(MAPPING), &format!("source = {name:?}\n{mapping}\n"))?;
    Ok(owned(["connect", "run", &mapping, option, &value, "--takeover", TAKEOVER]))
}

fn owned<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(str::to_owned).to_vec()
}

/// Writes a file and returns its path.
fn written(file: &Path, text: &str) -> Result<String, ClusterError> {
    std::fs::write(file, text).map_err(|error| ClusterError::File(file.to_owned(), error))?;
    Ok(file.display().to_string())
}

fn status_of(trouble: ClientError) -> Status {
    match trouble {
        ClientError::Status(status) => status,
        ClientError::Nonsense(what) => Status::data_loss(what),
    }
}
