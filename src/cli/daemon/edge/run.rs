//! `quorate edge run`: runs one edge (a sidecar that answers checks from a partial replica), until a signal stops it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_audit::AuditLog;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_line};
use quorate_cli_common::shutdown::{stop_on_signals, stop_without_parent};
use quorate_core::text_encoding;
use quorate_edge::{
    Certificate, ClusterEndpoints, ConnectOptions, Edge, EdgeListener, EdgeServices, Keyring, Question, Settings,
    TlsFiles,
};
use quorate_gate::authzen::PublicAddress;
use quorate_gate::forward_auth::Origin;
use quorate_gate::{ReloadableRules, Trust};
use quorate_runtime::config::{AuditFile, AuditOverrides, AuditSection, ConfigError};
use quorate_runtime::telemetry;
use quorate_runtime::telemetry::finish_log;
use serde::Deserialize;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::file_reload::ReloadedFiles;

const EXAMPLES: &str = "\
Examples:
  quorate edge run --permission document#view
  quorate edge run --permission order --rules gateway.toml --data-dir /var/lib/quorate-edge
  quorate edge run --config /etc/quorate-edge.toml --endpoint https://node-1:50051,https://node-2:50051
  quorate edge run --permission document --key-file keys.toml
  quorate edge run --permission payment --audit-file ./audit.log --audit-types payment

The edge needs a key with the scope `edge`, and `read` to forward queries to a node.
It prints `listening ADDR`, and `ready INDEX` once it can answer.
Changed rules, keys and certificates are used within 30 seconds, or at once on
SIGHUP.
Flags take precedence over variables, and variables over the file, whose keys
are the flags' names with _ in place of -.";

/// The default address of an edge.
const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 50201);
const LOG: &str = "info";
/// The heading of the flags for the audit log.
const AUDIT: &str = "Audit log";
/// The syntax of an address to listen on, for messages.
const LISTEN_FORM: &str = "write it as HOST:PORT with the host as an IP address, for example 127.0.0.1:50201, or \
                           0.0.0.0:50201 for all addresses of this machine";
/// Flags that the file cannot have.
const CONNECTION_FLAGS: [&str; 7] = ["endpoint", "key", "store", "ca", "certificate", "certificate_key", "timeout"];

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RunArgs {
    /// Configuration file (TOML)
    #[arg(long, env = "QUORATE_EDGE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Stop when standard input ends, which means that the parent process has gone
    #[arg(long, hide = true)]
    exit_with_parent: bool,
    #[command(flatten)]
    own: EdgeSettings,
}

/// What can stand in the file, too.
#[derive(Default, clap::Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct EdgeSettings {
    /// Permission that the edge answers: TYPE#PERMISSION, or TYPE for all of a type; repeat the flag for several
    #[arg(long, env = "QUORATE_EDGE_QUESTIONS", value_name = "PERMISSION", value_delimiter = ',')]
    permission: Vec<String>,
    /// Name of the edge, for `quorate edge status` [default: the name of the machine]
    #[arg(long, env = "QUORATE_EDGE_NAME", value_name = "NAME")]
    name: Option<String>,
    /// Address to listen on, for HTTP and gRPC [default: 127.0.0.1:50201]
    #[arg(long, env = "QUORATE_EDGE_LISTEN", value_name = "HOST:PORT", value_parser = parse_listen)]
    listen: Option<SocketAddr>,
    /// Address where clients reach the edge, such as https://edge.example.com; published in the AuthZEN metadata [default: the
    /// address that it listens on]
    #[arg(long, env = "QUORATE_EDGE_ADVERTISE", value_name = "URL")]
    advertise: Option<String>,
    /// Directory for a copy of the edge's data, for a faster restart; each edge needs its own
    #[arg(long, env = "QUORATE_EDGE_FOLDER", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// When stopped, delete the copy in --data-dir and leave the cluster for good, unless other edges follow this one; for pods
    /// that do not come back
    #[arg(long, env = "QUORATE_EDGE_LEAVE_ON_STOP")]
    leave_on_stop: bool,
    /// Rules for gateways: which permission each request to the application needs
    #[arg(long, env = "QUORATE_EDGE_RULES", value_name = "FILE")]
    rules: Option<PathBuf>,
    /// Where the gateway puts the original request: x-original-uri (nginx, HAProxy, Apache httpd), x-forwarded-uri (Caddy,
    /// Traefik) or request-line, with which this port answers nothing else [default: x-original-uri]
    #[arg(long, env = "QUORATE_EDGE_ORIGIN", value_name = "ORIGIN")]
    origin: Option<String>,
    /// Trust tokens without verifying them, because the gateway has verified them
    #[arg(long, env = "QUORATE_EDGE_GATEWAY_VERIFIES")]
    gateway_verifies: bool,
    /// Let gateways pass requests that other edges refuse, and only report the decision, as in the mode `shadow`
    #[arg(long, env = "QUORATE_EDGE_SHADOW")]
    shadow: bool,
    /// API key that clients of the edge must present; repeat the flag for several [default: none is needed on loopback]
    #[arg(long, env = "QUORATE_EDGE_CLIENT_KEYS", hide_env_values = true, value_name = "KEY", value_delimiter = ',')]
    client_key: Vec<String>,
    /// File with the hashes of more keys: those with the scope `read` are for clients, those with `edge` for edges that follow
    /// this one with --endpoint [default: no edge may]
    #[arg(long, env = "QUORATE_EDGE_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Certificate of the edge, in PEM
    #[arg(long, env = "QUORATE_EDGE_TLS_CERTIFICATE", value_name = "FILE")]
    tls_certificate: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long, env = "QUORATE_EDGE_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// CA certificates for mTLS, in PEM; if set, every client needs a certificate from one of these CAs
    #[arg(long, env = "QUORATE_EDGE_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Allow unencrypted connections from other machines; others on the network can then read keys and answers
    #[arg(long, env = "QUORATE_EDGE_PLAINTEXT")]
    plaintext: bool,
    /// Answer callers from other machines without a key or a client certificate; for a service mesh that authenticates them
    #[arg(long, env = "QUORATE_EDGE_ALLOW_ANONYMOUS")]
    allow_anonymous: bool,
    /// Answer only from the edge's own data, and never ask a node
    #[arg(long, env = "QUORATE_EDGE_LOCAL_ONLY")]
    local_only: bool,
    /// Keep answering without the cluster, from data up to this old: 10m, 2h. No write waits for such an edge [default: off]
    #[arg(long, env = "QUORATE_EDGE_MAX_STALENESS", value_name = "TIME")]
    max_staleness: Option<String>,
    /// Compare one in this many answers with the cluster's, at the same index; 0 for none [default: 1000]
    #[arg(long, env = "QUORATE_EDGE_COMPARE_ONE_IN", value_name = "COUNT")]
    compare_one_in: Option<u64>,
    /// How often to compare all data of the edge with the cluster: 30s, 10m [default: 10m]
    #[arg(long, env = "QUORATE_EDGE_COMPARE_ALL_EVERY", value_name = "TIME")]
    compare_all_every: Option<String>,
    /// Log level, or `target=level` pairs separated by commas [default: info]
    #[arg(long, env = "QUORATE_LOG", value_name = "FILTER")]
    log: Option<String>,
    /// Where decisions are recorded: a path that begins with / or ./, stdout, or off [default: off]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_FILE", value_name = "PATH", help_heading = AUDIT)]
    audit_file: Option<AuditFile>,
    /// Collector that receives the decisions by OTLP over gRPC, as http://HOST:PORT or https://HOST:PORT [default: off]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_ENDPOINT", value_name = "URL", help_heading = AUDIT)]
    audit_endpoint: Option<String>,
    /// CA certificates to trust for the collector, in PEM [default: the system's]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_CA", value_name = "FILE", help_heading = AUDIT)]
    audit_ca: Option<PathBuf>,
    /// Record one of this many queries; 1 records all, 0 none [default: 1000]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_READS_SAMPLED", value_name = "COUNT", help_heading = AUDIT)]
    audit_reads_sampled: Option<u64>,
    /// Maximum lines per second about denials; further denials are only counted [default: 100]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_DENIED_PER_SECOND", value_name = "COUNT", help_heading = AUDIT)]
    audit_denied_per_second: Option<u32>,
    /// Resource types whose checks are all recorded, with the path that allowed them; * for all [default: none]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_TYPES", value_name = "TYPE", help_heading = AUDIT)]
    #[arg(value_delimiter = ',')]
    audit_types: Option<Vec<String>>,
    /// Parameters of caveats whose values are recorded; * for all [default: none]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_CAVEAT_VALUES", value_name = "NAME", help_heading = AUDIT)]
    #[arg(value_delimiter = ',')]
    audit_caveat_values: Option<Vec<String>>,
    /// Refuse checks of the recorded types while the audit log cannot be written [default: false]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_CHECKS_REQUIRED", value_name = "BOOL", help_heading = AUDIT)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    audit_checks_required: Option<bool>,
    /// Size in MiB at which the file is rotated; 0: the file grows until you move it away [default: 100]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_MAX_MIB", value_name = "MIB", help_heading = AUDIT)]
    audit_max_mib: Option<u64>,
    /// Number of older files to keep, as PATH.1 and so on [default: 10]
    #[arg(long, env = "QUORATE_EDGE_AUDIT_KEEP_FILES", value_name = "COUNT", help_heading = AUDIT)]
    audit_keep_files: Option<u32>,
}

/// Omits the keys, so that they never reach a log.
impl std::fmt::Debug for RunArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunArgs").field("config", &self.config).finish_non_exhaustive()
    }
}

fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| LISTEN_FORM.to_owned())
}

/// What is wrong with the text of a file, and in which line. Shows no values: some of them are keys.
fn problem(error: &toml::de::Error, text: &str) -> String {
    let message = error.message().replace('\n', " ");
    let is_unknown = |name: &&str| message.starts_with(&format!("unknown field `{name}`"));
    let problem = if let Some(name) = CONNECTION_FLAGS.into_iter().find(is_unknown) {
        format!("{name} cannot be set in the file; use the flag --{}", name.replace('_', "-"))
    } else if message.contains("socket address") {
        format!("the value of listen is invalid; {LISTEN_FORM}")
    } else {
        // Messages about a value begin with it, and end with what was expected.
        let about_value = message.rsplit_once(", expected ").filter(|(found, _)| found.starts_with("invalid "));
        about_value.map_or_else(|| message.clone(), |(_, expected)| format!("this value must be {expected}"))
    };
    let Some(span) = error.span() else { return problem };
    format!("line {}: {problem}", text_encoding::line_and_column(text, span.start).0)
}

impl EdgeSettings {
    fn read(file: &Path) -> Result<Self, Failure> {
        let unusable = |problem: String| Failure::usage(format!("cannot use {}: {problem}", file.display()));
        let text = text_encoding::from_file(file).map_err(|error| unusable(error.to_string()))?;
        toml::from_str(&text).map_err(|error| unusable(problem(&error, &text)))
    }

    /// Combines the settings: those in `self` take precedence over those in `file`.
    fn over(self, file: Self) -> Self {
        fn list(own: Vec<String>, file: Vec<String>) -> Vec<String> {
            if own.is_empty() { file } else { own }
        }
        Self {
            permission: list(self.permission, file.permission),
            name: self.name.or(file.name),
            listen: self.listen.or(file.listen),
            advertise: self.advertise.or(file.advertise),
            data_dir: self.data_dir.or(file.data_dir),
            leave_on_stop: self.leave_on_stop || file.leave_on_stop,
            rules: self.rules.or(file.rules),
            origin: self.origin.or(file.origin),
            gateway_verifies: self.gateway_verifies || file.gateway_verifies,
            shadow: self.shadow || file.shadow,
            client_key: list(self.client_key, file.client_key),
            key_file: self.key_file.or(file.key_file),
            tls_certificate: self.tls_certificate.or(file.tls_certificate),
            tls_key: self.tls_key.or(file.tls_key),
            tls_ca: self.tls_ca.or(file.tls_ca),
            plaintext: self.plaintext || file.plaintext,
            allow_anonymous: self.allow_anonymous || file.allow_anonymous,
            local_only: self.local_only || file.local_only,
            max_staleness: self.max_staleness.or(file.max_staleness),
            compare_one_in: self.compare_one_in.or(file.compare_one_in),
            compare_all_every: self.compare_all_every.or(file.compare_all_every),
            log: self.log.or(file.log),
            audit_file: self.audit_file.or(file.audit_file),
            audit_endpoint: self.audit_endpoint.or(file.audit_endpoint),
            audit_ca: self.audit_ca.or(file.audit_ca),
            audit_reads_sampled: self.audit_reads_sampled.or(file.audit_reads_sampled),
            audit_denied_per_second: self.audit_denied_per_second.or(file.audit_denied_per_second),
            audit_types: self.audit_types.or(file.audit_types),
            audit_caveat_values: self.audit_caveat_values.or(file.audit_caveat_values),
            audit_checks_required: self.audit_checks_required.or(file.audit_checks_required),
            audit_max_mib: self.audit_max_mib.or(file.audit_max_mib),
            audit_keep_files: self.audit_keep_files.or(file.audit_keep_files),
        }
    }

    fn questions(&self) -> Result<Vec<Question>, Failure> {
        if self.permission.is_empty() {
            return Err(Failure::usage(
                "name at least one permission that the edge answers, such as --permission document#view",
            ));
        }
        self.permission
            .iter()
            .map(|text| text.trim().parse::<Question>().map_err(|error| Failure::usage(format!("{text}: {error}"))))
            .collect()
    }

    /// The keys of clients. If all of them were empty, everybody could ask, though somebody wanted keys.
    fn client_keys(&self) -> Result<Vec<String>, Failure> {
        // A header loses the spaces at the ends of a key.
        let keys = self.client_key.iter().map(|key| key.trim()).filter(|key| !key.is_empty());
        let keys: Vec<String> = keys.map(str::to_owned).collect();
        if keys.is_empty() && !self.client_key.is_empty() {
            return Err(Failure::usage("--client-key: the key is empty; omit the flag if clients need no key"));
        }
        Ok(keys)
    }

    fn name(&self) -> String {
        self.name.clone().unwrap_or_else(name_of_machine)
    }

    /// Opens the audit log, if there is one. Its settings mean what they do on a node.
    fn audit_log(&self) -> Result<Option<Arc<AuditLog>>, Failure> {
        let section = AuditSection::from_overrides(AuditOverrides {
            file: self.audit_file.clone(),
            endpoint: self.audit_endpoint.clone(),
            ca: self.audit_ca.clone(),
            reads_sampled: self.audit_reads_sampled,
            denied_per_second: self.audit_denied_per_second,
            types: self.audit_types.clone(),
            caveat_values: self.audit_caveat_values.clone(),
            checks_required: self.audit_checks_required,
            max_mib: self.audit_max_mib,
            keep_files: self.audit_keep_files,
            required: None,
            changes: None,
            changes_keep_days: None,
        });
        let options = section.audit_log(&self.name()).map_err(|error| match error {
            ConfigError::Invalid { key, problem } => {
                Failure::usage(format!("{} {problem}", key.replace('_', "-")).replace("audit.", "--audit-"))
            }
            other => Failure::usage(other.to_string()),
        })?;
        let opened = options.map(|options| AuditLog::open(options).map(Arc::new)).transpose();
        opened.map_err(|error| {
            Failure::new(format!("the audit log cannot be opened ({error}): see --audit-file and --audit-endpoint"))
        })
    }

    /// Creates the settings of an edge that reaches the cluster by `endpoints`.
    fn settings(self, questions: Vec<Question>, endpoints: ClusterEndpoints) -> Result<Settings, Failure> {
        let defaults = Settings::new(self.name(), questions, endpoints);
        let time = |flag: &str, text: Option<&str>| {
            let time = text.map(parse_timeout).transpose();
            time.map_err(|problem| Failure::usage(format!("--{flag}: {problem}")))
        };
        let every = time("compare-all-every", self.compare_all_every.as_deref())?;
        Ok(Settings {
            folder: self.data_dir,
            forwards: !self.local_only,
            compare_one_in: self.compare_one_in.unwrap_or(defaults.compare_one_in),
            compare_all_every: every.unwrap_or(defaults.compare_all_every),
            max_staleness: time("max-staleness", self.max_staleness.as_deref())?,
            serves_edges: self.key_file.is_some(),
            ..defaults
        })
    }

    fn tls(&self) -> Result<Option<TlsFiles>, Failure> {
        match (&self.tls_certificate, &self.tls_key) {
            (Some(certificate), Some(key)) => {
                Ok(Some(TlsFiles { certificate: certificate.clone(), key: key.clone(), ca: self.tls_ca.clone() }))
            }
            (None, None) if self.tls_ca.is_none() => Ok(None),
            _ => Err(Failure::usage("TLS needs both --tls-certificate and --tls-key")),
        }
    }

    fn files(&self, questions: &[Question]) -> Result<ReloadedFiles, Failure> {
        let trust = if self.gateway_verifies { Trust::Gateway } else { Trust::Verify };
        let rules = self.rules.as_ref().map(|file| ReloadableRules::load(file, trust).map(Arc::new));
        let keys = self.key_file.as_ref().map(|file| Keyring::new::<&str>(&[], Some(file.clone())).map(Arc::new));
        let certificate = self.tls()?.map(|files| Certificate::load(files).map(Arc::new));
        Ok(ReloadedFiles {
            questions: questions.to_vec(),
            rules: rules.transpose().map_err(|error| Failure::usage(error.to_string()))?,
            rules_status: Default::default(),
            keys: keys.transpose().map_err(|error| Failure::usage(format!("--key-file: {error}")))?,
            keys_status: Default::default(),
            certificate: certificate.transpose().map_err(|error| Failure::new(error.to_string()))?,
        })
    }

    fn front(&self, files: &ReloadedFiles) -> Result<EdgeServices, Failure> {
        let origin = self.origin.as_deref().map_or(Ok(Origin::default()), str::parse::<Origin>);
        if self.allow_anonymous && (!self.client_key.is_empty() || self.key_file.is_some() || self.tls_ca.is_some()) {
            return Err(Failure::usage(
                "--allow-anonymous contradicts --client-key, --key-file and --tls-ca, which require that callers authenticate",
            ));
        }
        Ok(EdgeServices {
            allows_anonymous: self.allow_anonymous,
            keys: self.client_keys()?,
            keyring: files.keys.clone(),
            rules: files.rules.clone(),
            origin: origin.map_err(|problem| Failure::usage(format!("--origin: {problem}")))?,
        })
    }
}

fn name_of_machine() -> String {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| "edge".to_owned())
}

pub(super) async fn run(connection: &ConnectionArgs, args: RunArgs) -> Result<Exit, Failure> {
    let file = args.config.as_deref().map(EdgeSettings::read).transpose()?.unwrap_or_default();
    let own = args.own.over(file);
    let questions = own.questions()?;
    let files = own.files(&questions)?;
    own.data_dir.iter().for_each(|directory| files.keep_in(directory));
    let front = own.front(&files)?;
    if own.rules.is_none() && (own.origin.is_some() || own.gateway_verifies) {
        note("gateways are not served: --origin and --gateway-verifies have no effect without --rules");
    }
    if own.rules.is_none() && own.shadow {
        note("gateways are not served: without --rules, --shadow changes no answer");
    }
    let advertised = own.advertise.as_deref().map(str::parse::<PublicAddress>).transpose();
    let advertised = advertised.map_err(|form| Failure::usage(format!("--advertise: {form}")))?;
    let started = telemetry::start_logging(own.log.as_deref().unwrap_or(LOG), telemetry::LineFormat::Text, None);
    started.map_err(|error| Failure::new(error.to_string()))?;
    files.log_unanswered_questions();
    let listen = own.listen.unwrap_or(LISTEN);
    front
        .require_authentication(listen, files.certificate.as_deref())
        .map_err(|error| Failure::usage(error.message))?;
    let listening = EdgeListener::open(listen, files.certificate.clone(), own.plaintext).await;
    let listening = listening.map_err(|error| Failure::new(format!("cannot listen on {listen}: {error}")))?;
    let listening = advertised.into_iter().fold(listening, EdgeListener::advertise);
    let address = listening.address().map_err(|error| Failure::new(error.to_string()))?;

    let (nodes, authorization) = connection.endpoints()?;
    let mut options = ConnectOptions::default();
    (options.tls, options.is_in_shadow_mode) = (nodes.iter().find_map(|node| node.tls.clone()), own.shadow);
    options.leaves_on_stop = own.leave_on_stop;
    let nodes = nodes.into_iter().map(|node| node.endpoint).collect();
    let endpoints = ClusterEndpoints { nodes, authorization, store: connection.store_metadata() };
    let audit = own.audit_log()?;
    let directory = own.data_dir.clone();
    let settings = Settings { audit: audit.clone(), ..own.settings(questions, endpoints)? };
    let edge = Edge::connect_with(settings, options).map_err(|error| Failure::new(error.message))?;
    let stop = CancellationToken::new();
    stop_on_signals(&stop, finish_log)?;
    if args.exit_with_parent {
        stop_without_parent(stop.clone(), finish_log);
    }
    let is_json = connection.json;
    if is_json {
        print_line(json!({ "listening": address.to_string() }))?
    } else {
        print_line(format_args!("listening {address}"))?
    }
    if let Some(audit) = &audit {
        audit.start(directory.as_deref());
        audit.write_credentials(files.credentials());
    }
    let ready = edge.clone();
    let on_signal = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            () = ready.ready() => {
                let index = ready.zookie().map_or(0, |zookie| zookie.revision.index());
                // Ignore errors: nobody may be reading the output.
                let _ = if is_json { print_line(json!({ "ready": index })) } else { print_line(format_args!("ready {index}")) };
            }
            () = on_signal.cancelled() => {}
        }
    });
    tokio::spawn(report_refusals(edge.clone(), stop.clone()));
    let mut serving = quorate_edge::serve(&edge, listening, &front);
    tokio::select! {
        () = &mut serving => {}
        never = files.keep_current(audit.as_deref()) => match never {},
        () = stop.cancelled() => {
            edge.clone().stop().await;
            serving.await;
        }
    }
    files.save_key_uses();
    if let Some(audit) = audit {
        audit.stop(None).await;
    }
    Ok(Exit::Done)
}

/// Tells the user why the cluster refuses the edge. The log of a node has the reason too, but users rarely look there.
async fn report_refusals(edge: Edge, stop: CancellationToken) {
    let mut known = None;
    loop {
        let refused = tokio::select! {
            refused = edge.refused(known.as_ref()) => refused,
            () = stop.cancelled() => return,
        };
        note(format_args!("not ready: {refused}; the edge keeps trying"));
        known = Some(refused);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn flags_come_before_the_file_and_a_wrong_key_is_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("edge.toml");
        let text = "permission = [\"document#view\"]\nname = \"file\"\nlisten = \"127.0.0.1:7\"\nlocal_only = true\n";
        fs::write(&file, text).expect("writable");
        let flags = EdgeSettings { name: Some("flag".to_owned()), ..EdgeSettings::default() };
        let own = flags.over(EdgeSettings::read(&file).expect("valid"));
        let port = own.listen.map(|at| at.port());
        assert_eq!((own.name.as_deref(), port, own.local_only), (Some("flag"), Some(7), true));
        assert_eq!(own.questions().expect("valid").len(), 1);
        let of_model = EdgeSettings { permission: vec!["Document#can-view".to_owned()], ..EdgeSettings::default() };
        assert_eq!(of_model.questions().expect("its store may have such names").len(), 1);
        assert!(EdgeSettings::default().questions().is_err());
        fs::write(&file, "questions = []\n").expect("writable");
        assert!(EdgeSettings::read(&file).err().expect("no such key").message().contains("questions"));
        let half = EdgeSettings { tls_key: Some(file), ..EdgeSettings::default() };
        assert!(half.tls().is_err());
    }

    #[test]
    fn errors_in_the_settings_file_name_the_line_but_not_its_value() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("edge.toml");
        for (text, expected) in [
            ("client_key = \"s3cret\"", "line 2: this value must be"),
            ("client_key = [\"s3cret]", "line 2: "),
            ("key = \"s3cret\"", "use the flag --key"),
            ("certificate_key = \"s3cret\"", "use the flag --certificate-key"),
            ("listen = \"localhost:50201\"", "127.0.0.1:50201"),
            ("listen = 50201", "127.0.0.1:50201"),
            ("local_only = \"yes\"", "line 2: this value must be a boolean"),
        ] {
            fs::write(&file, format!("name = \"a\"\n{text}\n")).expect("writable");
            let failure = EdgeSettings::read(&file).err().expect(text);
            let message = failure.message();
            assert!(message.contains(expected) && !message.contains("s3cret"), "{text}: {message}");
        }
        let wide = "\u{feff}name = \"wide\"\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        fs::write(&file, wide).expect("writable");
        assert_eq!(EdgeSettings::read(&file).expect("it is text").name.as_deref(), Some("wide"));
    }

    #[test]
    fn an_empty_key_is_none_and_does_not_open_the_edge() {
        let keys = |keys: &[&str]| {
            let client_key = keys.iter().map(|key| (*key).to_owned()).collect();
            EdgeSettings { client_key, ..EdgeSettings::default() }.client_keys()
        };
        assert_eq!(keys(&[]).expect("clients need no key"), [""; 0]);
        assert_eq!(keys(&["one", "", " two "]).expect("two keys"), ["one", "two"]);
        assert!(keys(&["", " "]).is_err());
    }
}
