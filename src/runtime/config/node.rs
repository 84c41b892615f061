//! The whole configuration of a node: the precedence of its sources (flags over environment over file over defaults),
//! the rules between its values, and its printed form. Also the section `[node]`, and the reading of environment
//! variables.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::error::ContextKind;
use clap::{Args as _, Command, FromArgMatches as _};
use quorate_core::model::{Locality, LocalityName};
use quorate_core::text_encoding;
use serde::{Deserialize, Serialize};

use super::audit::{AuditOverrides, AuditSection};
use super::client::{ClientOverrides, ClientSection};
use super::cluster::{ClusterOverrides, ClusterSection};
use super::gateway::{ConsoleOverrides, ConsoleSection, GatewayOverrides, GatewaySection};
use super::history::{HistoryOverrides, HistorySection};
use super::limits::{LimitsOverrides, LimitsSection};
use super::listener_rules::LISTEN_FORM;
use super::memory::{CacheOverrides, CacheSection, StoreOverrides, StoreSection};
use super::openfga::{OpenfgaOverrides, OpenfgaSection};
use super::peer::{PeerOverrides, PeerSection};
use super::raft::{RaftOverrides, RaftSection};
use super::reads::{ReadsOverrides, ReadsSection};
use super::section::section;
use super::telemetry::{LogOverrides, LogSection, MetricsOverrides, MetricsSection, TracesOverrides, TracesSection};
use super::{ConfigError, invalid};

const DEFAULT_DATA_DIR: &str = "/var/lib/quorate";

/// The configuration of one node, validated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeConfig {
    /// The directory for everything that must survive a restart. Each node needs a directory of its own.
    pub data_dir: PathBuf,
    /// The location of the node.
    pub node: NodeSection,
    /// The public API.
    pub client: ClientSection,
    /// The JSON gateway.
    pub gateway: GatewaySection,
    /// The web console.
    pub console: ConsoleSection,
    /// Connections between nodes.
    pub peer: PeerSection,
    /// The voters that the cluster should have.
    pub cluster: ClusterSection,
    /// Elections and the log.
    pub raft: RaftSection,
    /// The embedded database.
    pub store: StoreSection,
    /// Memory in front of the database.
    pub cache: CacheSection,
    /// Freshness of reads.
    pub reads: ReadsSection,
    /// Retention of old states.
    pub history: HistorySection,
    /// Bounds on work.
    pub limits: LimitsSection,
    /// The limits of OpenFGA's protocol.
    pub openfga: OpenfgaSection,
    /// Logging.
    pub log: LogSection,
    /// Metrics.
    pub metrics: MetricsSection,
    /// The audit log.
    pub audit: AuditSection,
    /// Traces.
    pub traces: TracesSection,
}

/// The keys that one source sets: a file, or the flags with the environment.
#[derive(Clone, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct NodeOverrides {
    /// Data directory, which must survive restarts [default: /var/lib/quorate]
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    node: NodeSectionOverrides,
    #[command(flatten)]
    client: ClientOverrides,
    #[command(flatten)]
    gateway: GatewayOverrides,
    #[command(flatten)]
    console: ConsoleOverrides,
    #[command(flatten)]
    peer: PeerOverrides,
    #[command(flatten)]
    cluster: ClusterOverrides,
    #[command(flatten)]
    raft: RaftOverrides,
    #[command(flatten)]
    store: StoreOverrides,
    #[command(flatten)]
    cache: CacheOverrides,
    #[command(flatten)]
    reads: ReadsOverrides,
    #[command(flatten)]
    history: HistoryOverrides,
    #[command(flatten)]
    limits: LimitsOverrides,
    #[command(flatten)]
    openfga: OpenfgaOverrides,
    #[command(flatten)]
    log: LogOverrides,
    #[command(flatten)]
    metrics: MetricsOverrides,
    #[command(flatten)]
    audit: AuditOverrides,
    #[command(flatten)]
    traces: TracesOverrides,
}

impl NodeOverrides {
    /// The keys that the file at `path` sets.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let text = text_encoding::from_file(path)
            .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        Self::from_toml(&text, path)
    }

    /// The keys that the environment of this process sets.
    pub fn from_environment() -> Result<Self, ConfigError> {
        let command = without_empty_variables(Self::augment_args(clap::Command::new("serve"))).no_binary_name(true);
        let found = command.try_get_matches_from([""; 0]).and_then(|matches| Self::from_arg_matches(&matches));
        // The parser's message quotes values, which may be secrets.
        found.map_err(|error| {
            let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
            let flag = flag.split(' ').next().unwrap_or_default();
            let is_it = |argument: &&clap::Arg| argument.get_long().is_some_and(|long| flag == format!("--{long}"));
            let command = Self::augment_args(clap::Command::new("serve"));
            let variable = command.get_arguments().find(is_it).and_then(clap::Arg::get_env);
            let variable = variable.map_or("a QUORATE_ variable".into(), |name| name.to_string_lossy().into_owned());
            let form = if flag.ends_with("-listen") { format!("; {LISTEN_FORM}") } else { String::new() };
            invalid("the environment", format!("has an invalid value in {variable}{form}"))
        })
    }

    /// The keys that `text` sets; `path` is for messages.
    fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        toml::from_str(text).map_err(|error| ConfigError::Malformed {
            path: path.to_owned(),
            line: error.span().map(|span| text_encoding::line_and_column(text, span.start).0),
            problem: problem(&error, text),
        })
    }

    /// Merges two sources: these keys, and those of `lower` that are not set here.
    pub fn over(self, lower: Self) -> Self {
        Self {
            data_dir: self.data_dir.or(lower.data_dir),
            node: self.node.over(lower.node),
            client: self.client.over(lower.client),
            gateway: self.gateway.over(lower.gateway),
            console: self.console.over(lower.console),
            peer: self.peer.over(lower.peer),
            cluster: self.cluster.over(lower.cluster),
            raft: self.raft.over(lower.raft),
            store: self.store.over(lower.store),
            cache: self.cache.over(lower.cache),
            reads: self.reads.over(lower.reads),
            history: self.history.over(lower.history),
            limits: self.limits.over(lower.limits),
            openfga: self.openfga.over(lower.openfga),
            log: self.log.over(lower.log),
            metrics: self.metrics.over(lower.metrics),
            audit: self.audit.over(lower.audit),
            traces: self.traces.over(lower.traces),
        }
    }

    /// Fills in defaults, then validates the configuration as a whole.
    pub fn resolve(self) -> Result<NodeConfig, ConfigError> {
        let config = self.with_defaults();
        config.validate()?;
        Ok(config)
    }

    /// Fills in defaults without validation: for printing a configuration that is still being written.
    pub fn with_defaults(self) -> NodeConfig {
        NodeConfig {
            data_dir: self.data_dir.unwrap_or_else(|| PathBuf::from(DEFAULT_DATA_DIR)),
            node: self.node.resolve(),
            client: self.client.resolve(),
            gateway: self.gateway.resolve(),
            console: self.console.resolve(),
            peer: self.peer.resolve(),
            cluster: self.cluster.resolve(),
            raft: self.raft.resolve(),
            store: self.store.over(StoreOverrides::for_memory(self.limits.memory_mib.unwrap_or(0))).resolve(),
            cache: self.cache.resolve(),
            reads: self.reads.resolve(),
            history: self.history.resolve(),
            limits: self.limits.resolve(),
            openfga: self.openfga.resolve(),
            log: self.log.resolve(),
            metrics: self.metrics.resolve(),
            audit: self.audit.resolve(),
            traces: self.traces.resolve(),
        }
    }
}

/// Describes a parser error without any value: the parser's messages quote values, which may be secrets.
fn problem(error: &toml::de::Error, text: &str) -> String {
    let message = error.message().replace('\n', " ");
    if let Some(about) = message.strip_prefix("unknown field") {
        return format!("unknown key{about}");
    }
    if message == "duplicate key" {
        return "this key or section is given twice; keep one of them".to_owned();
    }
    // The end of serde's messages, after the value, names what it expected. That part consists only of the types of
    // keys. The types of this module say how a value is written, and do not quote it.
    let types = message.rsplit_once(", expected ").map(|(_, types)| types).filter(|types| *types != "nothing");
    let expected = match types {
        Some(types) => format!("; expected {}", in_words(types)),
        None if message.starts_with(FORM) => format!("; {message}"),
        None => String::new(),
    };
    if text.parse::<toml::Table>().is_err() {
        let line = error.span().map(|span| line_at(text, span.start)).unwrap_or_default();
        if let Some(odd) = line.chars().find_map(text_encoding::look_alike) {
            return format!("this is not TOML: {odd}");
        }
        let is_bare = has_bare_value(line);
        return format!("this is not TOML{expected}{}", if is_bare { "; strings need quotes" } else { "" });
    }
    match error.span().and_then(|span| key_before(&text[..span.start])) {
        Some(key) if key.ends_with("listen") => format!("the value of {key} is invalid; {LISTEN_FORM}"),
        Some(key) => format!("the value of {key} is invalid{expected}"),
        None => format!("this value is invalid{expected}"),
    }
}

/// The first word of messages that say how a value is written.
const FORM: &str = "write ";

/// Says how a value of one of serde's types is written.
fn in_words(types: &str) -> &str {
    match types {
        "u16" | "u32" | "u64" | "usize" => "a whole number, without quotes",
        "f64" => "a number, without quotes",
        "a boolean" => "true or false, without quotes",
        "a string" => "text in quotes",
        "path string" => "a path in quotes",
        "a sequence" => "a list in brackets, such as [\"one\", \"two\"]",
        other => other,
    }
}

/// The line of `text` with the byte at `offset`.
fn line_at(text: &str, offset: usize) -> &str {
    let start = text[..offset].rfind('\n').map_or(0, |newline| newline + 1);
    text[start..].lines().next().unwrap_or_default()
}

/// Whether `line` has a value without quotes or brackets.
fn has_bare_value(line: &str) -> bool {
    let value = line.split_once('=').map(|(_, value)| value.trim());
    value.is_some_and(|value| !value.is_empty() && !value.starts_with(['"', '\'', '[', '{']))
}

/// The key whose value begins at the end of `text`. `None` in an array, where other values come before a value.
fn key_before(text: &str) -> Option<&str> {
    let (before, between) = text.rsplit('\n').next()?.rsplit_once('=')?;
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let key = before.trim_end().rsplit(|c| !is_bare(c)).next()?;
    (between.trim().is_empty() && !key.is_empty()).then_some(key)
}

impl NodeConfig {
    fn validate(&self) -> Result<(), ConfigError> {
        if self.data_dir.as_os_str().is_empty() {
            return Err(invalid("data_dir", "is empty; set it to a directory for this node alone"));
        }
        self.node.validate()?;
        self.client.validate()?;
        self.gateway.validate()?;
        self.peer.validate()?;
        self.client.check_exposure("client.listen", self.client.listen)?;
        if let Some(listen) = self.gateway.listen.address() {
            self.client.check_exposure("gateway.listen", listen)?;
        }
        if let Some(listen) = self.console.listen.address() {
            self.client.check_exposure("console.listen", listen)?;
        }
        let listeners = [
            ("client.listen", Some(self.client.listen)),
            ("peer.listen", Some(self.peer.listen)),
            ("gateway.listen", self.gateway.listen.address()),
            ("console.listen", self.console.listen.address()),
            ("metrics.listen", self.metrics.listen.address()),
        ];
        for (index, (key, address)) in listeners.into_iter().enumerate() {
            let Some(address) = address.filter(|address| address.port() != 0) else { continue };
            if let Some((other, _)) = listeners[..index].iter().find(|(_, taken)| *taken == Some(address)) {
                return Err(invalid(key, format!("is {address}, the same as {other}; use another port")));
            }
        }
        self.cluster.validate()?;
        self.raft.validate()?;
        self.store.validate()?;
        self.reads.validate()?;
        self.history.validate()?;
        self.limits.validate()?;
        self.openfga.validate()?;
        self.audit.validate()?;
        self.traces.validate()?;
        self.log.validate()
    }

    /// The configuration as a file that a node can start with, except for the keys: they are secrets, so the file has
    /// only their number.
    pub fn to_toml(&self) -> String {
        let text = toml::to_string(self).expect("plain values under string keys are always TOML");
        let keys = match self.client.keys.len() {
            0 if self.client.key_file().is_some() => "# keys = [\"…\"]  # not set; key_file has some".to_owned(),
            0 => "# keys = [\"…\"]  # not set; at least one is needed, here or in QUORATE_KEYS".to_owned(),
            count => format!("# keys = [\"…\"]  # {count} set, not shown; write them here or in QUORATE_KEYS"),
        };
        text.replacen("[client]\n", &format!("[client]\n{keys}\n"), 1)
    }

    /// The same for somebody else: of a collector's address, which may hold a password or a token, only the scheme is left.
    pub fn to_toml_for_report(&self) -> String {
        let mut shown = self.clone();
        for endpoint in [&mut shown.audit.endpoint, &mut shown.traces.endpoint] {
            if let Some((scheme, _)) = endpoint.split_once("://") {
                *endpoint = format!("{scheme}://…");
            }
        }
        shown.to_toml()
    }
}

// `[node]`: the region and zone of a node.

section! {
    /// The location of a node, as named by its operator. The node reports it to the cluster.
    #[derive(Debug)]
    NodeSection, NodeSectionOverrides, "node" {
        /// Region of this node [default: none]
        #[arg(value_name = "NAME")]
        region: String = String::new(), "node-region", "QUORATE_NODE_REGION";
        /// Zone of this node within the region; a zone is a failure domain [default: none]
        #[arg(value_name = "NAME")]
        zone: String = String::new(), "node-zone", "QUORATE_NODE_ZONE";
    }
}

impl NodeSection {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (key, text) in [("node.region", &self.region), ("node.zone", &self.zone)] {
            locality_name(text).map_err(|problem| invalid(key, format!("cannot be used: {problem}")))?;
        }
        Ok(())
    }

    /// The location of the node.
    pub fn locality(&self) -> Locality {
        let named = |text: &str| locality_name(text).expect("the section was validated");
        Locality { region: named(&self.region), zone: named(&self.zone) }
    }
}

fn locality_name(text: &str) -> Result<Option<LocalityName>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    LocalityName::new(text).map(Some).map_err(|error| error.to_string())
}

/// Changes a command line so that empty variables count as not set.
pub fn without_empty_variables(command: Command) -> Command {
    passing_over(command, &|name| std::env::var_os(name).is_some_and(|value| value.is_empty()))
}

/// Makes `command` and its subcommands ignore the environment variables for which `is_empty` holds.
fn passing_over(command: Command, is_empty: &dyn Fn(&OsStr) -> bool) -> Command {
    let command = command.mut_args(|argument| {
        if argument.get_env().is_some_and(is_empty) { argument.env(None::<&'static str>) } else { argument }
    });
    command.mut_subcommands(|command| passing_over(command, is_empty))
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    /// Uses a variable that each process has, since a test must not change the environment of other tests.
    #[test]
    fn empty_environment_variables_are_ignored() {
        for is_empty in [false, true] {
            let path = Arg::new("path").long("path").env("PATH");
            let command = passing_over(Command::new("a").subcommand(Command::new("b").arg(path)), &|_| is_empty);
            let found = command.clone().try_get_matches_from(["a", "b"]).expect("nothing is required");
            let (_, found) = found.subcommand().expect("it is there");
            assert_eq!(found.get_one::<String>("path").is_none(), is_empty);
            let found = command.try_get_matches_from(["a", "b", "--path", "p"]).expect("the flag exists");
            let (_, found) = found.subcommand().expect("it is there");
            assert_eq!(found.get_one::<String>("path").map(String::as_str), Some("p"));
        }
    }
}
