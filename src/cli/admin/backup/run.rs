//! `quorate backup run` backs up a cluster continuously, using the crate `quorate-backup`. `quorate backup forget`
//! removes a backup location from the cluster's status.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::{Address, Archive, Cluster as _, PublicKeys, Schedule, run_continuously};
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::duration::parse_duration;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::print_answer;
use quorate_wire::quorate::v1::ForgetBackupRequest;
use serde_json::json;

use super::cluster::Nodes;
use super::{ReplaceArgs, failure};

const EXAMPLES: &str = "\
Examples:
  quorate backup run --to s3://bucket/quorate --encrypt-to age1...
  quorate backup run --to /backup/quorate --keep 30d --full-every 7d
  quorate backup run --to /backup/quorate --replace-cluster 8c814030c2050771

Runs until it is stopped. It writes a full backup every --full-every, and the log every three seconds, so that `quorate \
restore` can do point-in-time recovery. While the backup location is reachable, the RPO is ten seconds. Start it on two \
machines: one process is active, and the other is a standby. Name several nodes with --endpoint. The key needs the scope \
`admin`, and TMPDIR needs room for the largest file of a node.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RunArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Backup location: a directory, created if it is missing; or s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH
    #[arg(long, value_name = "LOCATION")]
    to: PathBuf,
    /// Public key of age to encrypt for; repeat the flag, or separate several with commas
    #[arg(long, env = "QUORATE_ENCRYPT_TO", hide_env_values = true, value_name = "KEY", value_delimiter = ',')]
    encrypt_to: Vec<String>,
    /// Retention period: how far back a restore must be possible
    #[arg(long, value_name = "TIME", value_parser = parse_period, default_value = "7d")]
    keep: Duration,
    /// Time between two full backups; a restore applies at most this much of the log
    #[arg(long, value_name = "TIME", value_parser = parse_period, default_value = "1d")]
    full_every: Duration,
    #[command(flatten)]
    replace: ReplaceArgs,
}

fn parse_period(text: &str) -> Result<Duration, &'static str> {
    let range = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);
    parse_duration(text).filter(|period| range.contains(period)).ok_or("write at least a second, with a unit: 6h, 7d")
}

/// The address of a backup location, the same from whichever directory it is named.
fn parse_location(given: &Path) -> Result<Address, Failure> {
    Ok(match Address::parse(given).map_err(failure)? {
        Address::Directory(path) => {
            Address::Directory(std::path::absolute(&path).unwrap_or(path).components().collect())
        }
        bucket @ Address::Bucket(_) => bucket,
    })
}

pub(super) async fn run(args: RunArgs) -> Result<Exit, Failure> {
    let address = parse_location(&args.to)?;
    let keys = PublicKeys::parse(&args.encrypt_to).map_err(|error| failure(error).exiting(Exit::Usage))?;
    args.connection.note_all_stores("a backup");
    let nodes = Nodes::open(&args.connection)?;
    let mut interrupt = Interrupt::listen()?;
    let Some(archive) = interrupt.unless_interrupted(Archive::open_or_create(&address)).await else {
        return Ok(Exit::Done);
    };
    let schedule = Schedule { keep: args.keep, full_every: args.full_every };
    run_continuously(&nodes, &archive.map_err(failure)?, &keys, schedule, args.replace.clusters(), interrupt.asked())
        .await
        .map_err(failure)?;
    Ok(Exit::Done)
}

const FORGET_EXAMPLES: &str = "\
Examples:
  quorate backup forget s3://bucket/quorate

Stop `quorate backup run` for that backup location first. The cluster then no longer shows the location, nor warns that it \
is behind. Its backups stay.";

#[derive(Debug, clap::Args)]
#[command(after_help = FORGET_EXAMPLES)]
pub(super) struct ForgetArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Backup location, as `quorate cluster status` shows it
    #[arg(value_name = "LOCATION")]
    place: PathBuf,
}

pub(super) async fn forget(args: &ForgetArgs) -> Result<Exit, Failure> {
    let overview = Nodes::open(&args.connection)?.overview().await.map_err(failure)?;
    let known = Vec::from_iter(overview.locations.into_iter().map(|status| status.location));
    let mut place = args.place.display().to_string();
    if !known.contains(&place) {
        place = parse_location(&args.place)?.status_name();
    }
    if !known.contains(&place) {
        let others =
            if known.is_empty() { "it knows none".to_owned() } else { format!("it knows {}", known.join(", ")) };
        return Err(Failure::new(format!("the cluster knows no continuous backup to {place}")).hint(others));
    }
    let cluster = args.connection.open(DEFAULT_TIMEOUT)?;
    let request = ForgetBackupRequest { place: place.clone() };
    cluster.write(async |node| node.backups().forget_backup(request.clone()).await).await?;
    print_answer(args.connection.json, json!({ "forgotten": place }), format_args!("the cluster has forgotten {place}"))
}
