//! `quorate backup run` and `forget`: of the processes for one place, one is active and the others wait.
//!
//! The active one reports to the cluster every few seconds, and another takes over when no report has come for a while by its own
//! monotonic clock. Nothing depends on there being only one: two would only write the same entries twice.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::{Address, Archive, PublicKeys};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::duration::parse_duration;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{note, print_answer};
use quorate_wire::quorate::v1::{BackupProgress, ForgetBackupRequest, ListBackupsResponse, ReportBackupRequest};
use serde_json::json;
use tokio::time::Instant;

use super::bases::{Keeper, overview};
use super::file_stream::TIMEOUT;
use super::log_shipping::{Complaints, Route};
use super::retention::Schedule;
use crate::backup_folder::{Place, failure};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The active process counts as gone after this long without a report.
const MAX_SILENCE: Duration = Duration::from_secs(6);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of a call to one node, after which the next is asked.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a process that was asked to stop takes at most for the last entries.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

const EXAMPLES: &str = "\
Examples:
  quorate backup run --to s3://bucket/quorate --encrypt-to age1...
  quorate backup run --to /backup/quorate --keep 30d --base-every 7d

Runs until it is stopped. It writes a base backup by the schedule, and the log behind it every three seconds, so that \
`quorate restore` can bring back any moment. Start it on two machines: one is active, and the other waits. Name several \
nodes with --endpoint. The key needs the scope `admin`, and TMPDIR room for the largest file of a node.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RunArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Folder for backups, created if it is missing; or s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH
    #[arg(long, value_name = "PLACE")]
    to: PathBuf,
    /// Public key of age to encrypt for; repeat the flag, or separate several with commas
    #[arg(long, env = "QUORATE_ENCRYPT_TO", hide_env_values = true, value_name = "KEY", value_delimiter = ',')]
    encrypt_to: Vec<String>,
    /// How far back a restore must be possible
    #[arg(long, value_name = "TIME", value_parser = parse_period, default_value = "7d")]
    keep: Duration,
    /// Time between two bases; a restore applies at most this much of the log
    #[arg(long, value_name = "TIME", value_parser = parse_period, default_value = "1d")]
    base_every: Duration,
}

fn parse_period(text: &str) -> Result<Duration, &'static str> {
    let range = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);
    parse_duration(text).filter(|period| range.contains(period)).ok_or("write at least a second, with a unit: 6h, 7d")
}

/// The address of a place, the same from whichever folder it is named.
fn parse_place(given: &Path) -> Result<Address, Failure> {
    Ok(match Address::parse(given).map_err(|error| failure(error).exiting(Exit::Usage))? {
        Address::Folder(path) => Address::Folder(std::path::absolute(&path).unwrap_or(path).components().collect()),
        bucket @ Address::Bucket(_) => bucket,
    })
}

pub(super) async fn run(args: RunArgs) -> Result<Exit, Failure> {
    let address = parse_place(&args.to)?;
    let keys = PublicKeys::parse(&args.encrypt_to).map_err(|error| failure(error).exiting(Exit::Usage))?;
    args.connection.note_all_stores("a backup");
    let connection = args.connection.without_store();
    let (cluster, files) = (connection.open(CALL_TIMEOUT)?, connection.open_for(TIMEOUT)?);
    let mut interrupt = Interrupt::listen()?;
    let Some(archive) = interrupt.unless_interrupted(Archive::open_or_create(&address)).await else {
        return Ok(Exit::Done);
    };
    let archive = archive.map_err(failure)?;
    let process = Process { cluster: &cluster, place: address.to_string(), number: rand::random() };
    loop {
        let Some(lineage) = interrupt.unless_interrupted(process.take_turn(&archive, &keys)).await.transpose()? else {
            return Ok(Exit::Done);
        };
        note(format_args!("backing up cluster {lineage} to {address}"));
        let route = Route { cluster: &cluster, lineage: &lineage, archive: &archive, keys: &keys };
        let (progress, mut cursor) = (Cell::new(None), None);
        let schedule = Schedule { keep: args.keep, base_every: args.base_every };
        let keeper = Keeper { route, files: &files, schedule, progress: &progress };
        tokio::select! {
            never = keeper.run(&mut cursor) => match never {},
            () = process.keep_turn(&lineage, &progress) => {
                note("another process has taken over, or another cluster answers");
                continue;
            }
            () = interrupt.asked() => {}
        }
        let last_words = async {
            let drained = match &mut cursor {
                Some(cursor) => cursor.drain(route).await.map(Some),
                None => Ok(None),
            };
            let progress = drained.as_ref().ok().copied().flatten().or(progress.get());
            // Without it, the next process only waits a little longer.
            let _ = process.report(ReportBackupRequest { progress, is_last: true, ..process.request(&lineage) }).await;
            drained
        };
        match tokio::time::timeout(STOP_TIMEOUT, last_words).await {
            Ok(Ok(Some(progress))) => note(format_args!("stopped; the backup has all up to entry {}", progress.index)),
            Ok(Ok(None)) => note("stopped before a base was complete"),
            Ok(Err(failure)) => note(format_args!("stopped, maybe without the last entries: {}", failure.message())),
            Err(_) => note("stopped, maybe without the last entries"),
        }
        return Ok(Exit::Done);
    }
}

/// This process, as the cluster knows it.
struct Process<'a> {
    cluster: &'a Connection,
    place: String,
    number: u64,
}

impl Process<'_> {
    fn request(&self, lineage: &str) -> ReportBackupRequest {
        let (place, lineage) = (self.place.clone(), lineage.to_owned());
        ReportBackupRequest { place, lineage, process: self.number, ..ReportBackupRequest::default() }
    }

    /// Returns whether this process is the active one. A report can be repeated like a read.
    async fn report(&self, request: ReportBackupRequest) -> Result<bool, CallError> {
        Ok(self.cluster.read(async |node| node.backups().report_backup(request.clone()).await).await?.active)
    }

    /// Waits until this process is the active one, and returns the lineage of the cluster.
    async fn take_turn(&self, archive: &Archive, keys: &PublicKeys) -> Result<String, Failure> {
        let mut complaints = Complaints::default();
        let mut heard: Option<(u64, Instant)> = None;
        let mut admitted = String::new();
        loop {
            let attempt = async {
                let cluster = match overview(self.cluster).await {
                    Ok(cluster) => cluster,
                    Err(error) => return Ok(Err(error)),
                };
                if cluster.lineage != admitted {
                    admit(archive, keys, &cluster).await?;
                    admitted.clone_from(&cluster.lineage);
                }
                let mut request = self.request(&cluster.lineage);
                if let Some(active) = cluster.backups.iter().find(|it| it.place == self.place && !it.stopped) {
                    if heard.is_none() {
                        note(format_args!(
                            "another process backs up to {}, or did so last; this one waits",
                            self.place
                        ));
                    }
                    let (_, since) = *heard.insert(
                        heard
                            .filter(|(index, _)| *index == active.reported_index)
                            .unwrap_or((active.reported_index, Instant::now())),
                    );
                    if since.elapsed() < MAX_SILENCE {
                        return Ok(Ok(None));
                    }
                    request.replaces = active.reported_index;
                }
                Ok::<_, Failure>(self.report(request).await.map(|is_active| is_active.then_some(cluster.lineage)))
            };
            match attempt.await? {
                Ok(Some(lineage)) => return Ok(lineage),
                Ok(None) => {}
                Err(error) if error.is_transient() || error.reached_no_server() => {
                    complaints.failed("ask the cluster", &error.into())
                }
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// Reports until this process is no longer the active one.
    async fn keep_turn(&self, lineage: &str, progress: &Cell<Option<BackupProgress>>) {
        let mut complaints = Complaints::default();
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            match self.report(ReportBackupRequest { progress: progress.get(), ..self.request(lineage) }).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => complaints.failed("report to the cluster", &error.into()),
            }
        }
    }
}

/// Refuses a place with the backups of another cluster: a restore takes the newest, and would find those of an empty one.
pub(super) async fn admit(archive: &Archive, keys: &PublicKeys, cluster: &ListBackupsResponse) -> Result<(), Failure> {
    let catalog = Place::Archive(archive.clone()).catalog().await?;
    let is_own = |lineage: &&str| *lineage == cluster.lineage || cluster.ancestors.iter().any(|it| it == lineage);
    if let Some(other) = catalog.lineages().find(|lineage| !is_own(lineage)) {
        let (place, own) = (archive.address(), &cluster.lineage);
        return Err(Failure::new(format!("{place} has backups of cluster {other}, and cluster {own} was not restored from it"))
            .hint("nothing was written; if that cluster is lost, bring it back with `quorate restore`; if it was given up, remove its bases with `quorate backup remove`; else name another place"));
    }
    archive.admit(keys).await.map_err(failure)
}

const FORGET_EXAMPLES: &str = "\
Examples:
  quorate backup forget s3://bucket/quorate

Stop `quorate backup run` for that place first. The cluster then no longer shows the place, nor warns that it is behind. \
Its backups stay.";

#[derive(Debug, clap::Args)]
#[command(after_help = FORGET_EXAMPLES)]
pub(super) struct ForgetArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The place, as `quorate cluster status` shows it
    #[arg(value_name = "PLACE")]
    place: PathBuf,
}

pub(super) async fn forget(args: &ForgetArgs) -> Result<Exit, Failure> {
    let place = parse_place(&args.place)?.to_string();
    let cluster = args.connection.open(DEFAULT_TIMEOUT)?;
    let known: Vec<String> = overview(&cluster).await?.backups.into_iter().map(|backup| backup.place).collect();
    if !known.contains(&place) {
        let others =
            if known.is_empty() { "it knows none".to_owned() } else { format!("it knows {}", known.join(", ")) };
        return Err(Failure::new(format!("the cluster knows no continuous backup to {place}")).hint(others));
    }
    let request = ForgetBackupRequest { place: place.clone() };
    cluster.write(async |node| node.backups().forget_backup(request.clone()).await).await?;
    print_answer(args.connection.json, json!({ "forgotten": place }), format_args!("the cluster has forgotten {place}"))
}
