//! `quorate cluster report`: writes a support bundle, an archive with the status, settings and metrics of the nodes.
//! The bundle is needed most when nodes are down, so the command includes whatever it can fetch, and lists the missing
//! parts.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::join_all;
use jiff::Timestamp;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_answer};
use quorate_io::atomic_file::{Access, AtomicFile, Durability};
use quorate_wire::quorate::v1::{Latency, OverviewRequest, ReportRequest, Sample};
use serde_json::{Value, json};

use super::json::to_json;
use super::status::survey;

const EXAMPLES: &str = "\
Examples:
  quorate cluster report
  quorate cluster report incident.tar.gz --endpoint node-2:50051

The archive has the status with its problems, the versions, and of each member the settings, the metrics and the last hour. It \
has no relationships, no schema, no keys and no logs; it does have addresses, paths, and the names of stores and keys. \
Whatever could not be collected is listed in missing.txt. Settings and metrics need a key with the scope admin.";

/// Time limit for each call to a node.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// The directory that the archive unpacks to.
const DIRECTORY: &str = "quorate-report";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReportArgs {
    /// The new archive, a .tar.gz [default: quorate-report-TIME.tar.gz]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

/// The files of the archive, and why others are not in it.
#[derive(Default)]
struct Report {
    files: Vec<(String, String)>,
    missing: Vec<String>,
}

pub(super) async fn run(connection: &ConnectionArgs, args: ReportArgs) -> Result<Exit, Failure> {
    let now = Timestamp::now();
    let path = args.file.unwrap_or_else(|| format!("{DIRECTORY}-{}.tar.gz", now.strftime("%Y%m%dT%H%M%SZ")).into());
    if path.symlink_metadata().is_ok() {
        return Err(Failure::new(format!("{} exists already", path.display())).hint("name a new file"));
    }
    let view = survey(connection).await?;
    let mut versions = format!("this command: {}\n", env!("CARGO_PKG_VERSION"));
    let mut nodes = Vec::new();
    for (member, status) in view.rows() {
        let name = format!("node-{}", member.node_id);
        versions += &format!("{name}: {}\n", status.map_or("unknown", |status| &status.version));
        // The address that a node advertises may not be reachable from here.
        let is_only_endpoint = member.node_id == view.asked().node_id && connection.require_one_endpoint().is_ok();
        let node = if is_only_endpoint {
            connection.open(NODE_TIMEOUT)
        } else {
            connection.open_at(&member.client_address, NODE_TIMEOUT)
        };
        nodes.push(ask_node(name, node));
    }
    if nodes.is_empty() {
        versions += &format!("waiting-node: {}\n", view.asked().version);
        nodes.push(ask_node("waiting-node".to_owned(), connection.open(NODE_TIMEOUT)));
    }
    let mut files =
        vec![("status.json".to_owned(), format!("{:#}\n", to_json(&view))), ("versions.txt".to_owned(), versions)];
    let mut missing = Vec::new();
    for of_node in join_all(nodes).await {
        files.extend(of_node.files);
        missing.extend(of_node.missing);
    }
    if !missing.is_empty() {
        files.push(("missing.txt".to_owned(), missing.join("\n") + "\n"));
    }
    write_archive(&path, &files, now)
        .map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))?;
    missing.iter().for_each(|what| note(format_args!("missing: {what}")));
    let names: Vec<&String> = files.iter().map(|(name, _)| name).collect();
    let document = json!({ "file": path.to_string_lossy(), "files": names, "missing": missing });
    print_answer(connection.json, document, format_args!("wrote {}", path.display()))
}

/// The files of one node, in the directory `name`.
async fn ask_node(name: String, node: Result<Connection, Failure>) -> Report {
    let node = match node {
        Ok(node) => node,
        Err(failure) => return Report { files: Vec::new(), missing: vec![format!("{name}: {}", failure.message())] },
    };
    let (own, overview) = futures::join!(
        node.read(async |node| node.cluster().report(ReportRequest {}).await),
        node.read(async |node| node.cluster().overview(OverviewRequest { with_last_hour: true }).await),
    );
    let mut report = Report::default();
    match own {
        Ok(own) => report
            .files
            .extend([(format!("{name}/settings.toml"), own.settings), (format!("{name}/metrics.txt"), own.metrics)]),
        Err(error) => report.missing.push(format!("{name}, settings and metrics: {}", Failure::from(error).message())),
    }
    match overview {
        Ok(overview) => {
            let samples: Value = overview.asked.iter().flat_map(|status| &status.last_hour).map(sample_json).collect();
            report.files.push((format!("{name}/last-hour.json"), format!("{samples:#}\n")));
        }
        Err(error) => report.missing.push(format!("{name}, the last hour: {}", Failure::from(error).message())),
    }
    report
}

fn sample_json(sample: &Sample) -> Value {
    let latency = |of: &Latency| json!({ "calls": of.calls, "median_us": of.median_us, "p99_us": of.p99_us });
    json!({
        "minute_ms": sample.minute_ms,
        "checks": sample.checks.as_ref().map(latency),
        "writes": sample.writes.as_ref().map(latency),
        "lists": sample.lists.as_ref().map(latency),
        "errors": sample.errors,
        "refusals": sample.refusals,
        "cores": sample.cores,
        "memory_bytes": sample.memory_bytes,
        "disk_free_bytes": sample.disk_free_bytes,
        "disk_total_bytes": sample.disk_total_bytes,
    })
}

fn write_archive(path: &Path, files: &[(String, String)], now: Timestamp) -> io::Result<()> {
    let file = AtomicFile::create(&path.with_added_extension("part"), Access::OwnerOnly)?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.as_second().try_into().unwrap_or_default());
        archive.append_data(&mut header, format!("{DIRECTORY}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()?.commit(path, Durability::Content)
}
