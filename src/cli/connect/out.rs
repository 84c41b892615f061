//! `quorate connect out`: checks, runs and shows outputs. An output is a sink: it copies relationships and their
//! changes, or computed permissions, to a target such as PostgreSQL or a webhook. Also has an output's calls to the
//! cluster, and the flags that name its configuration file and target.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Subcommand;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{
    Connection, ConnectionArgs, DEFAULT_TIMEOUT, ServingNode, WatchEvent, WatchEvents, WatchOptions, begun,
};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::max_silence::MaxSilenceArgs;
use quorate_cli_common::output::{Output, note, print_line};
use quorate_cli_common::text_file;
use quorate_connect::cluster_api::ClusterResult;
use quorate_connect::events::ConnectorEvent;
use quorate_connect::out::permissions::{TableKind, TablePlan, function_name, plan_tables};
use quorate_connect::out::{
    ChangeStreamError, MessageStream, Metrics, OutputConfig, OutputConnector, OutputContent, OutputTarget,
    RelationshipSelection, Secret, StoreApi, Url, index_of, reached, target_trouble,
};
use quorate_connect::postgres::{Address, closed_message, schema_name, validate_statements};
use quorate_core::schema::{Question, Schema};
use quorate_io::Proxy;
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::authzed::v1::{WatchRequest, WatchResponse};
use quorate_wire::quorate::v1::follow_request::Message as RequestMessage;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{
    FollowRequest, FollowResponse, FollowScope, GetFloorsRequest, ListSourcesRequest, Source,
};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

use crate::run::{ProgressDisplay, listen_for_metrics, stop_when_asked};
use crate::source_args::{failed, file_name, invalid_mapping, rotating_secret};
use crate::{active_schema, explain};

#[derive(Debug, Subcommand)]
pub(super) enum OutCommand {
    /// Show what an output would write, without writing anything
    Check(CheckArgs),
    /// Run an output: copy relationships, then every change
    Run(RunArgs),
    /// Show the progress of an output
    Status(StatusArgs),
}

pub(super) async fn run(connection: &ConnectionArgs, command: OutCommand) -> Result<Exit, Failure> {
    match command {
        OutCommand::Check(args) => check(connection, args).await,
        OutCommand::Run(args) => write_changes(connection, args).await,
        OutCommand::Status(args) => status(connection, args).await,
    }
}

// `quorate connect out check`.

const CHECK_EXAMPLES: &str = "\
Examples:
  quorate connect out check pages.toml
  quorate connect out check shares.toml --to postgresql://quorate@db.internal/app

Compares the file with the schema of the cluster, and shows the table or the statements of each permission or \
relation. With --to, the database checks the statements, too. Writes nothing, and sends nothing to a webhook.";

#[derive(Debug, clap::Args)]
#[command(after_help = CHECK_EXAMPLES)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) async fn check(connection: &ConnectionArgs, args: CheckArgs) -> Result<Exit, Failure> {
    let outline = args.target.outline()?;
    let to = args.target.to()?;
    let (_, schema) = quorate_cli_common::store_schema::read(connection).await?;
    let mut output = Output::new();
    match outline.what() {
        OutputContent::Permissions { questions, .. } => {
            let shapes = plan_tables(&schema, questions).map_err(|error| Failure::usage(error.to_string()))?;
            for shape in &shapes {
                show(&mut output, connection.json, &outline, shape)?;
            }
        }
        OutputContent::Changes(changes) => {
            validate_relations(&schema, changes)?;
            if let Some(OutputTarget::Postgres(address)) = &to {
                let (relations, statements): (Vec<String>, Vec<String>) = changes.sql().into_iter().unzip();
                let refused =
                    validate_statements(address, &statements).await.map_err(|error| Failure::new(error.to_string()))?;
                if let Some((at, why)) = refused {
                    return Err(Failure::usage(format!("{}: {}: {why}", relations[at], statements[at])));
                }
            }
            let relations: Vec<String> = changes.relations().iter().map(ToString::to_string).collect();
            let relations = if relations.is_empty() { "all relations".to_owned() } else { relations.join(", ") };
            if connection.json {
                output.json(&json!({ "name": outline.name(), "relations": relations }))?
            } else {
                output.line(format_args!("{} writes {relations}", outline.name()))?
            }
        }
    }
    output.flush()?;
    Ok(Exit::Done)
}

fn show(output: &mut Output, json: bool, outline: &OutputConfig, shape: &TablePlan) -> Result<(), Failure> {
    let function = format!("{}.{}", schema_name(outline.name()), function_name(shape));
    let permission = format!("{}#{}", shape.definition, shape.member);
    let kind = match shape.kind {
        TableKind::Sets => "sets",
        TableKind::Exclusions(_) => "exclusions",
        TableKind::Each { .. } => "each",
    };
    if json {
        return output.json(&json!({ "permission": permission, "function": function, "rows": kind }));
    }
    let rows = match shape.kind {
        TableKind::Sets => "a row for each set that has it",
        TableKind::Exclusions(_) => "a row for each set that has it or is excluded",
        TableKind::Each { .. } => "a row for each subject that has it",
    };
    output.line(format_args!("{permission}: {function}(subject), {rows}"))
}

/// Checks that each relation exists, and that its statements include the caveat and the expiration of its
/// relationships, and tell its subjects apart.
fn validate_relations(schema: &Schema, changes: &RelationshipSelection) -> Result<(), Failure> {
    for relation in changes.relations() {
        let Question { definition, member } = relation;
        let known = schema.definitions.get(definition);
        let known = known.ok_or_else(|| Failure::usage(format!("the schema has no definition {definition}")))?;
        let Some(name) = member else { continue };
        let written = known.members.get(name).and_then(|member| member.written());
        let written = written.ok_or_else(|| Failure::usage(format!("the schema has no relation {relation}")))?;
        let has_caveats = written.allowed.iter().any(|allowed| allowed.caveat.is_some());
        let expires = written.allowed.iter().any(|allowed| allowed.expires);
        if let Some(field) = changes.left_out(&relation.to_string(), has_caveats, expires) {
            let message = format!("{relation} can have limits that its rows would lack");
            return Err(Failure::usage(message).hint(format!("put {field} into the statement `touch`")));
        }
    }
    changes.subject_kinds(schema).map(drop).map_err(Failure::usage)
}

// `quorate connect out run`.

const RUN_EXAMPLES: &str = "\
Examples:
  quorate connect out run search.toml --to https://search.internal/changes
  quorate connect out run pages.toml --max-silence 15m --to postgresql://db/app
  quorate connect out run audit.toml --to changes.jsonl

The first run writes all relationships, then every change. A later run continues where the last one stopped. Several \
can run for the same output: one is active, and another takes over when it stops. Permission tables need \
--max-silence; other outputs ignore it.";

#[derive(Debug, clap::Args)]
#[command(after_help = RUN_EXAMPLES)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Stop when the target has everything that the cluster has now
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    max_silence: MaxSilenceArgs,
    /// Serve metrics for Prometheus at this address, under /metrics
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<SocketAddr>,
}

async fn write_changes(connection: &ConnectionArgs, args: RunArgs) -> Result<Exit, Failure> {
    let show = |relationship| RelationshipText::from_wire(relationship).into_json();
    let (outline, to) = (args.target.outline()?, args.target.required()?);
    let max_silence = match (outline.what(), &to) {
        (OutputContent::Permissions { .. }, OutputTarget::Postgres(_)) => {
            args.max_silence.required(&format!("the output {}", outline.name()))?.limit()
        }
        (OutputContent::Permissions { .. } | OutputContent::Changes(_), _) => None,
    };
    let job = OutputConnector { outline, to, show, once: args.once, max_silence };
    let store = OutputClient::open(connection)?;
    let metrics = Arc::new(Metrics::new(job.outline.name()));
    if let Some(at) = args.metrics {
        tokio::spawn(Arc::clone(&metrics).serve(listen_for_metrics(at).await?));
    }
    let stop = CancellationToken::new();
    let listening = stop_when_asked(stop.clone())?;
    let screen = ProgressDisplay::new(connection);
    let on_event = |news: ConnectorEvent| screen.show(&news);
    let ended = job.run(&store, &on_event, &metrics, &stop).await;
    listening.abort();
    screen.clear();
    ended.map(|()| Exit::Done).map_err(|trouble| failed(&trouble))
}

// `quorate connect out status`.

const STATUS_EXAMPLES: &str = "\
Examples:
  quorate connect out status pages.toml --to postgresql://quorate@db.internal/app
  quorate connect out status audit.toml --to changes.jsonl --check

BEHIND is the number of log entries since then, whether they matter to the output or not. The exit code is 1 if nothing was \
written yet, or if the functions of permission tables fail.";

#[derive(Debug, clap::Args)]
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Also exit with 1 if the target has not been up to date for 30 seconds
    #[arg(long)]
    check: bool,
}

pub(super) async fn status(connection: &ConnectionArgs, args: StatusArgs) -> Result<Exit, Failure> {
    let outline = args.target.outline()?;
    let target = args.target.required()?;
    let found = reached(outline.name(), &target).await.map_err(|trouble| failed(&trouble))?;
    if let OutputTarget::Postgres(address) = &target
        && let Some(message) = closed_message(address, outline.name()).await.map_err(|error| failed(&error.into()))?
    {
        return Err(Failure::new(message));
    }
    let Some(reached) = found else {
        return Err(Failure::new(format!("{} has not written anything there yet", outline.name())));
    };
    let newest = OutputClient::open(connection)?.newest().await.map_err(|error| Failure::new(error.message))?;
    let index = index_of(&reached.zookie);
    let behind = index_of(&newest).saturating_sub(index);
    let age = reached.age.as_ref().map(Duration::as_secs_f64);
    let overdue = target_trouble(reached.age);
    let is_healthy = overdue.is_none();
    if connection.json {
        print_line(json!({
            "name": outline.name(),
            "index": index,
            "behind": behind,
            "current_seconds_ago": age,
            "healthy": is_healthy,
            "zookie": reached.zookie,
        }))?;
    } else {
        let current = age.map_or("never up to date".to_owned(), |age| format!("up to date {age:.1} s ago"));
        let trouble = if is_healthy { "" } else { "; stopped or in trouble: see the log of the output" };
        print_line(format_args!("{}: at index {index}, {behind} behind; {current}{trouble}", outline.name()))?;
    }
    overdue.filter(|_| args.check).map_or(Ok(Exit::Done), |overdue| Err(Failure::new(overdue)))
}

// The calls of an output, on the connection that all commands share.

/// Enough for some hundred relationships, each with the longest context.
const SCOPE_BYTES: usize = 64 << 20;
/// The server's reasons if a stream cannot continue from the given state.
const RESTART_REASONS: [&str; 4] = ["REVISION_EXPIRED", "FOREIGN_ZOOKIE", "INVALID_ZOOKIE", "ZOOKIE_FROM_FUTURE"];

/// If no node serves a watch for this long, the output reports trouble, and begins again from the target's position.
const WATCH_PATIENCE: Duration = Duration::from_secs(10);

/// A client for one store of the cluster.
pub(super) struct OutputClient {
    single: Connection,
    streams: Connection,
}

/// The relationships that some queries depend on, from one node.
pub(super) struct Scope {
    messages: Streaming<FollowResponse>,
    node: ServingNode,
    /// The sender for requests to the node. Dropping it would end the stream.
    _requests: mpsc::Sender<FollowRequest>,
}

impl OutputClient {
    pub(super) fn open(connection: &ConnectionArgs) -> Result<Self, Failure> {
        Ok(Self { single: connection.open(DEFAULT_TIMEOUT)?, streams: connection.open_streams()? })
    }
}

fn ended(error: CallError) -> ChangeStreamError {
    match error.reason() {
        Some(reason) if RESTART_REASONS.contains(&reason.as_str()) => {
            ChangeStreamError::Lost(error.message().to_owned())
        }
        Some(_) | None => ChangeStreamError::Failed(explain(error)),
    }
}

/// The changes of a store, from whichever node serves them.
pub(super) struct Changes(WatchEvents);

impl Changes {
    async fn event(&mut self) -> WatchEvent {
        self.0.next().await.expect("the events of a watch have no end")
    }
}

impl MessageStream<WatchResponse> for Changes {
    async fn next(&mut self) -> Result<WatchResponse, ChangeStreamError> {
        loop {
            match self.event().await {
                WatchEvent::Message(message) => return Ok(message),
                WatchEvent::Opened => {}
                WatchEvent::Interrupted(error) => {
                    note(format_args!("the watch was interrupted and continues: {error}"))
                }
                WatchEvent::Failed(error) => return Err(ended(error.into())),
            }
        }
    }
}

impl MessageStream<Message> for Scope {
    async fn next(&mut self) -> Result<Message, ChangeStreamError> {
        let status = loop {
            match self.messages.message().await {
                Ok(Some(FollowResponse { message: Some(message), .. })) => return Ok(message),
                // Only a newer version knows this message.
                Ok(Some(_)) => {}
                Ok(None) => break Status::unavailable("the node ended the stream"),
                Err(status) => break status,
            }
        };
        let error = CallError::in_stream(status);
        // A stale node would accept the next stream too.
        if error.is_of_unavailable_node() {
            self.node.pass_over(error.message());
        }
        Err(ended(error))
    }
}

impl StoreApi for OutputClient {
    type Changes = Changes;
    type Scope = Scope;

    async fn schema(&self) -> ClusterResult<Schema> {
        active_schema(&self.single).await
    }

    async fn newest(&self) -> ClusterResult<String> {
        let floors = self.single.read(async |node| node.consistency().get_floors(GetFloorsRequest {}).await);
        Ok(floors.await.map_err(explain)?.read_at.unwrap_or_default().token)
    }

    async fn sources(&self) -> ClusterResult<Vec<Source>> {
        let listed = self.single.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await);
        Ok(listed.await.map_err(explain)?.sources)
    }

    async fn watch(&self, request: WatchRequest, history_hash: &str) -> Result<Self::Changes, ChangeStreamError> {
        let damaged = |_| ChangeStreamError::Lost("the position is damaged".to_owned());
        let history_hash = MetadataValue::try_from(history_hash).map_err(damaged)?;
        let mut changes = Changes(self.streams.watch(WatchOptions { request, history_hash, patience: WATCH_PATIENCE }));
        match changes.event().await {
            WatchEvent::Opened | WatchEvent::Message(_) => Ok(changes),
            WatchEvent::Interrupted(error) => Err(ended(error)),
            WatchEvent::Failed(error) => Err(ended(error.into())),
        }
    }

    async fn follow(&self, scope: FollowScope) -> Result<Self::Scope, ChangeStreamError> {
        let stream = self.streams.read(|node| {
            let (requests, receiver) = mpsc::channel(1);
            let scope = FollowRequest { message: Some(RequestMessage::Scope(scope.clone())) };
            requests.try_send(scope).expect("a new channel has room");
            let mut node = node.edges().max_decoding_message_size(SCOPE_BYTES);
            async move {
                let stream = begun(node.follow(ReceiverStream::new(receiver))).await?;
                Ok(stream.map(|messages| (messages, requests)))
            }
        });
        let (messages, requests) = stream.await.map_err(ended)?;
        Ok(Scope { messages, node: self.streams.serving(), _requests: requests })
    }
}

// The flags for an output's file and target, which all its commands share.

/// The maximum size of the file.
const OUTLINE_BYTES: usize = 1 << 20;

/// An output and where it goes.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct TargetArgs {
    /// Configuration file of the output
    #[arg(value_name = "FILE")]
    pub(super) outline: PathBuf,
    /// Target: postgresql://USER@HOST:PORT/DATABASE, https://HOST/PATH, or a file for JSON lines
    #[arg(long, env = "QUORATE_TARGET", hide_env_values = true, value_name = "TARGET", help_heading = "Target")]
    to: Option<String>,
    /// File with the password of the database [default: the variable PGPASSWORD]
    #[arg(long, env = "QUORATE_TARGET_PASSWORD_FILE", value_name = "FILE", help_heading = "Target")]
    target_password_file: Option<PathBuf>,
    /// File with the secret that signs deliveries [default: the variable QUORATE_WEBHOOK_SECRET]
    #[arg(long, env = "QUORATE_WEBHOOK_SECRET_FILE", value_name = "FILE", help_heading = "Target")]
    secret_file: Option<PathBuf>,
    /// File that stores the position of a webhook [default: FILE.position]
    #[arg(long, value_name = "FILE", help_heading = "Target")]
    position: Option<PathBuf>,
    /// Proxy for a webhook: http://HOST:PORT, or `environment` for HTTPS_PROXY, HTTP_PROXY and NO_PROXY [default: none]
    #[arg(long, value_name = "PROXY", help_heading = "Target")]
    proxy: Option<String>,
}

impl TargetArgs {
    /// Reads the file that says what is written. The error lists all problems.
    pub(super) fn outline(&self) -> Result<OutputConfig, Failure> {
        let file = &self.outline;
        let text = text_file::read(file, OUTLINE_BYTES)
            .map_err(|problem| Failure::usage(format!("cannot use {}: {problem}", file.display())))?;
        OutputConfig::parse(&text).map_err(|problems| invalid_mapping(file, &problems))
    }

    /// The target; `None` if the user named none.
    pub(super) fn to(&self) -> Result<Option<OutputTarget>, Failure> {
        let Some(to) = &self.to else { return Ok(None) };
        if Address::is_meant(to) {
            let address = Address::parse(to).map_err(|error| Failure::usage(error.to_string()))?;
            let password = rotating_secret(self.target_password_file.as_deref(), "PGPASSWORD", Ok)?;
            return Ok(Some(OutputTarget::Postgres(address.with_rotating_password(password))));
        }
        if Url::is_meant(to) {
            let url = Url::parse(to).map_err(|error| Failure::usage(error.to_string()))?;
            const WEAK: &str = "the secret of the webhook is shorter than 16 bytes, or not in base64 behind whsec_";
            let parse = |text: String| Secret::new(&text).ok_or(WEAK);
            let secret =
                rotating_secret(self.secret_file.as_deref(), "QUORATE_WEBHOOK_SECRET", parse)?.ok_or_else(|| {
                    Failure::usage("a webhook needs a secret, which signs the deliveries").hint(
                    "put at least 16 random characters into a file for --secret-file, or into QUORATE_WEBHOOK_SECRET",
                )
                })?;
            let position = self.position.clone().unwrap_or_else(|| with_ending(&self.outline, ".position"));
            // Not parsed by clap, whose message would repeat a password.
            let proxy = self.proxy.as_deref().map(str::parse::<Proxy>).transpose();
            let proxy = proxy.map_err(|error| Failure::usage(format!("--proxy: {error}")))?;
            return Ok(Some(OutputTarget::Hook { url, proxy, secret, position }));
        }
        if to == "-" {
            return Err(Failure::usage(
                "an output needs a target that stores its position, which standard output cannot do",
            )
            .hint("name a file; or use `quorate watch`, which prints changes"));
        }
        if to.contains("://") {
            return Err(Failure::usage("this is not a valid target")
                .hint("use postgresql://USER@HOST/DATABASE, https://HOST/PATH, or a file"));
        }
        Ok(Some(OutputTarget::Lines(file_name(to)?)))
    }

    /// The target. Fails if the user named none.
    pub(super) fn required(&self) -> Result<OutputTarget, Failure> {
        self.to()?.ok_or_else(|| {
            Failure::usage("the target is missing").hint(
                "add --to postgresql://USER@HOST/DATABASE, --to https://HOST/PATH or --to FILE, or set QUORATE_TARGET",
            )
        })
    }
}

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}
