//! `quorate serve-testing`: one process for the test suite of an application. Each key has its own store in memory,
//! which begins empty or with the data of files.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use quorate::node::TestServer;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::note;
use quorate_cli_common::text_file::{self, Disk};
use quorate_core::model::{IdEscaping, StoreName};
use quorate_io::wall_clock;
use quorate_runtime::config::{OpenfgaOverrides, parse_origin, variable};
use quorate_runtime::telemetry::{LineFormat, start_logging};
use quorate_validation::{Environment, FILE_BYTES, StoreData, StoreFile, ValidationProblem, store_data};
use tokio_util::sync::CancellationToken;

use crate::dev::StopSignals;

const EXAMPLES: &str = "\
Examples:
  quorate serve-testing
  quorate serve-testing --client-listen 127.0.0.1:0     a free port, which the line `ready client=ADDR` names
  quorate serve-testing --client-listen 0.0.0.0:50051   for tests that run in other containers
  quorate serve-testing --load-configs data.yaml        each key begins with this schema and data
  quorate serve-testing --load-configs acme=data.yaml   the same in the store `acme`

Clients connect without TLS and send any bearer key; no key counts as one more key. \
Each key has its own store, which is empty at first. If each test \
uses a new random key, tests can run at the same time and need no cleanup. Nothing is stored on disk, so use this only \
for tests. The server accepts requests once it prints `ready client=ADDR [gateway=ADDR]`. Ctrl-C stops it at once.

--load-configs takes validation files, schemas, and lists or tables of relationships, which are joined. Assertions are not \
run. A file of OpenFGA (*.fga.yaml, *.fga, fga.mod) becomes a store beside the default one, with the same id for all \
keys: the line `ready` ends with `store=ID` for each.";

const DEFAULT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 50051);
/// The log filter if `QUORATE_LOG` is not set: messages about normal events would only distract in tests.
const QUIET: &str = "warn";
/// The default of `--stores`.
const STORES: usize = 1000;
/// Each key has a copy of the loaded relationships. By default, all copies together have at most this many, about 1 GiB, as
/// long as that leaves [`FEWEST_STORES`].
const COPIED_RELATIONSHIPS: usize = 400_000;
const FEWEST_STORES: usize = 16;

/// The arguments of `quorate serve-testing`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ServeTestingArgs {
    /// Address to listen on for gRPC (port 0: any free port)
    #[arg(long, env = "QUORATE_CLIENT_LISTEN", value_name = "HOST:PORT", default_value_t = DEFAULT)]
    client_listen: SocketAddr,
    /// Address to listen on for JSON over HTTP (port 0: any free port) [default: none]
    #[arg(long, value_name = "HOST:PORT")]
    gateway_listen: Option<SocketAddr>,
    /// Origins of web pages that may call the server from a browser, such as http://localhost:3000, separated by commas; * for
    /// all [default: none]
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',', value_parser = parse_origin)]
    gateway_allowed_origins: Vec<String>,
    /// How AuthZEN escapes = in ids: full (always, as connectors and --escape do) or minimal; while unset, ids on which the
    /// two differ are refused
    #[arg(long, value_name = "VARIANT", default_value_t = IdEscaping::Unset)]
    gateway_id_escaping: IdEscaping,
    /// Files with the schema and the relationships that each key begins with, separated by commas; STORE=FILE for a named
    /// store [default: none]
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    load_configs: Vec<PathBuf>,
    /// Maximum number of stores; beyond it, the least recently used one is dropped [default: 1000; fewer if more than 400
    /// relationships are loaded]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    stores: Option<u32>,
    #[command(flatten)]
    openfga: OpenfgaOverrides,
}

pub(super) async fn run(args: ServeTestingArgs) -> Result<Exit, Failure> {
    let mut stop = StopSignals::watch()?;
    let filter = variable("QUORATE_LOG").map_or_else(|| QUIET.into(), |filter| filter.to_string_lossy().into_owned());
    start_logging(&filter, LineFormat::Text, None).map_err(|error| Failure::usage(error.to_string()))?;
    let openfga = args.openfga.validated().map_err(|error| Failure::usage(error.to_string()))?;
    let data = load(&args.load_configs)?;
    let relationships: usize = data.iter().map(|store| store.tuples.len()).sum();
    let fitting = (COPIED_RELATIONSHIPS / relationships.max(1)).clamp(FEWEST_STORES, STORES);
    let store = if data.is_empty() { "empty store" } else { "copy of the loaded data" };
    note(format_args!("For tests only: each key has its own {store} in memory, and nothing is stored on disk"));
    let server = TestServer {
        client: args.client_listen,
        json_gateway: args.gateway_listen,
        allowed_origins: args.gateway_allowed_origins,
        id_escaping: args.gateway_id_escaping,
        stores: args.stores.map_or(fitting, |stores| usize::try_from(stores).unwrap_or(usize::MAX)),
        data,
    };
    tokio::select! {
        served = server.serve(openfga, CancellationToken::new()) => {
            served.map(|()| Exit::Done).map_err(|error| Failure::new(error.to_string()))
        }
        // Nothing needs a clean end: open requests are from abandoned tests.
        () = stop.recv() => Ok(Exit::Done),
    }
}

/// Splits `STORE=FILE`. A file whose name has a `=` stays that file.
fn store_and_path(argument: &Path) -> Result<(Option<StoreName>, &Path), Failure> {
    match argument.to_str().and_then(|text| text.split_once('=')) {
        Some((store, path)) if !store.contains('/') && !argument.exists() => {
            let store = StoreName::new(store).map_err(|error| Failure::usage(format!("--load-configs: {error}")))?;
            Ok((Some(store), Path::new(path)))
        }
        Some(_) | None => Ok((None, argument)),
    }
}

/// Reads the files of `--load-configs`.
fn load(paths: &[PathBuf]) -> Result<Vec<StoreData>, Failure> {
    const TOO_LONG: &str = "split it, and give all parts to --load-configs";
    // Each problem names its own file.
    let line = |problem: &ValidationProblem| problem.at(problem.file.as_deref().unwrap_or(Path::new("")));
    let refuse = |problem: ValidationProblem| Failure::usage(format!("--load-configs: {}", line(&problem)));
    let mut files = Vec::new();
    for argument in paths {
        let (store, path) = store_and_path(argument)?;
        let text = text_file::read(path, FILE_BYTES).map_err(|error| {
            let error = error.advise_if_too_long(TOO_LONG);
            refuse(ValidationProblem::unreadable(error, path, ValidationProblem::whole).with_file(path.to_owned()))
        })?;
        files.push(StoreFile { store, path: path.to_owned(), text });
    }
    let environment = Environment { files: &Disk, now: wall_clock(), cancel_token: None };
    let mut warnings = Vec::new();
    let data = store_data(&environment, &files, &mut warnings).map_err(refuse)?;
    for warning in &warnings {
        note(format_args!("warning: {}", line(warning)));
    }
    Ok(data)
}
