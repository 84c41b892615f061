//! `quorate migrate from-openfga` and `to-openfga`: copies stores with their models and tuples, then the changes since,
//! until both sides are equal.
//!
//! Both sides are accessed through `openfga.v1`, and `id_map` maps the ids of the source to those of the copies. Applications
//! may write to the copies in a cluster, so `from-openfga` continues from its saved `progress`, and only reports differences.
//! The other copies have no writer but this command, and are repaired by each run.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use client::OpenfgaEndpoint;
use id_map::IdMap;
use progress::ProgressArgs;
use quorate_cli_common::connection::{Connection, ConnectionArgs, parse_endpoint};
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::max_silence::{MaxSilence, MaxSilenceArgs};
use quorate_cli_common::output::{Output, note, print_line, progress};
use quorate_cli_common::tls::TlsArgs;
use quorate_wire::openfga::v1::Store;
use serde_json::json;
use store_copy::{StoreCopy, StoreCopyResult};
pub(super) use to_openfga as run_back;

use super::copy::{CurrentReports, latest_store, limit_to_set};
use super::restrictions::{RestrictionArgs, tighten_at_stop};
use super::source::SourceArgs;

mod client;
mod difference;
mod full_copy;
mod id_map;
mod model_barrier;
mod progress;
mod store_copy;
pub(super) mod store_move;
mod tuple_hashes;
mod tuple_writer;
mod write_order;

const MOD_EXAMPLES: &str = "\
Examples:
  quorate migrate from-openfga --from openfga.internal:8081
  quorate migrate from-openfga --from openfga.internal:8081 --only 01KD3S5V0QZ1WJ0F1C8G7M2N4P --follow

Pass the keys as QUORATE_FROM_KEY and QUORATE_KEY. The source is only read, at its gRPC address. Stores and models \
keep their ids, so clients need only the new address and a key. Without --follow, the command ends once both sides \
are equal. After any interruption, repeat the command with the same --state: it applies only the source's later changes, and \
fails if somebody else has changed a copy. Without that progress, it refuses a store that is in use, unless the store is read-only. \
docs/start/from-openfga.md describes a whole migration.";

/// The time between two requests to a source without new changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two looks at the stores of a source that is followed. OpenFGA goes on answering about a deleted one.
const STORES_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[command(after_help = MOD_EXAMPLES)]
pub(super) struct FromOpenfgaArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    moved: CopyArgs,
    #[command(flatten)]
    progress: ProgressArgs,
    #[command(flatten)]
    max_silence: MaxSilenceArgs,
}

/// What is moved, and for how long; the same in both directions.
#[derive(Debug, clap::Args)]
pub(super) struct CopyArgs {
    /// Id of a store to copy; can be repeated [default: all stores]
    #[arg(long, value_name = "ID")]
    only: Vec<String>,
    /// Keep following changes of the source until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// How long to retry while a server does not respond, or the copies differ
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "5m")]
    patience: Duration,
    #[command(flatten)]
    restrictions: RestrictionArgs,
    /// Whether the destination is the target of `quorate store move`.
    #[arg(skip)]
    is_move: bool,
    /// For the read-only stores of a cluster.
    #[arg(skip)]
    max_silence: Option<MaxSilence>,
}

pub(super) async fn run(connection: &ConnectionArgs, args: FromOpenfgaArgs) -> Result<Exit, Failure> {
    let source = OpenfgaEndpoint::source(&args.source, args.moved.patience)?;
    let destination = OpenfgaEndpoint::cluster(connection, args.moved.patience)?;
    let moved = CopyArgs { max_silence: args.max_silence.chosen(), ..args.moved };
    move_stores(&source, &destination, IdMap::Same, &moved, Some(&args.progress), connection.json).await
}

async fn move_stores(
    source: &OpenfgaEndpoint,
    destination: &OpenfgaEndpoint,
    mut ids: IdMap,
    args: &CopyArgs,
    saved: Option<&ProgressArgs>,
    as_json: bool,
) -> Result<Exit, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let migrated = interrupt.unless_interrupted(migrate(source, destination, &mut ids, args, saved)).await;
    let stopped = || {
        let left = "repeat the command to continue: what was copied is found again";
        Failure::with_exit(interrupt.exit(), "stopped before both sides were equal").hint(left)
    };
    let (mut moving, mut reports, left_over) = migrated.ok_or_else(stopped)??;
    for Store { id, name, .. } in &left_over {
        note(format_args!(
            "warning: the target has the store {id} ({name}), and the source has not; if it is the copy of a deleted one, it \
             still grants access: delete it"
        ));
    }
    report(&moving, &left_over, &ids, as_json)?;
    if args.follow {
        note("both sides are equal; following the changes of the source");
        match interrupt.unless_interrupted(follow(source, destination, &mut ids, &mut moving, &reports)).await {
            Some(Err(failure)) => {
                let deleted = tokio::time::timeout(STORES_INTERVAL, deleted_store(source, &moving)).await;
                return Err(deleted.ok().flatten().unwrap_or(failure));
            }
            Some(Ok(never)) => match never {},
            None => {
                tighten_at_stop(moving.iter_mut().map(|one| &mut one.restrictions).collect()).await?;
                report(&moving, &left_over, &ids, as_json)?;
            }
        }
    }
    futures::future::join_all(reports.drain(..).flatten().map(CurrentReports::finish)).await;
    Ok(Exit::Done)
}

/// Copies each store, and follows its changes until both sides are equal. Also returns the reports of each copy that is
/// read-only, and the stores of the destination that may be copies of deleted ones.
async fn migrate(
    source: &OpenfgaEndpoint,
    destination: &OpenfgaEndpoint,
    ids: &mut IdMap,
    args: &CopyArgs,
    saved: Option<&ProgressArgs>,
) -> Result<(Vec<StoreCopy>, Vec<Option<CurrentReports>>, Vec<Store>), Failure> {
    source.probe().await?;
    destination.probe().await?;
    let mut stores = source.stores().await?;
    let mut left_over = destination.stores().await?;
    left_over.retain(|copy| {
        ids.original_of(&copy.id).is_some_and(|original| {
            stores.iter().all(|store| store.id != original)
                && (args.only.is_empty() || args.only.iter().any(|id| id == original))
        })
    });
    if let Some(missing) = args.only.iter().find(|id| stores.iter().all(|store| store.id != **id)) {
        let failure = Failure::usage(format!("the source has no store {missing}"));
        let copy = left_over.iter().find(|copy| ids.original_of(&copy.id) == Some(missing));
        return Err(if let Some(copy) = copy { failure.hint(copy_hint(&copy.id)) } else { failure });
    }
    stores.retain(|store| args.only.is_empty() || args.only.contains(&store.id));
    let (mut moving, mut reports) = (Vec::new(), Vec::new());
    for store in &stores {
        let copy = destination.in_store(&store.id);
        let found = if saved.is_some() { latest_store(&copy, args.patience).await? } else { None };
        let limit =
            found.filter(|it| it.only_writer.is_some()).map(|it| limit_to_set(&it, args.max_silence, args.follow));
        reports.push(limit.transpose()?.map(|limit| CurrentReports::start(copy, limit)));
    }
    for (store, reports) in stores.into_iter().zip(&reports) {
        let began = Instant::now();
        let mut one = StoreCopy::begin(source, destination, ids, store, args, saved).await?;
        let wanted = one.restrictions.tighten().await?;
        one.settle(source, destination, ids, args.follow, args.patience).await?;
        if let Some(wanted) = wanted {
            one.restrictions.relax(&wanted).await?;
        }
        crate::store_parts::report_migration(&source.in_store(&one.moved.id), &destination.in_store(&one.copied.id))
            .await;
        reports.iter().for_each(|reports| reports.note(began));
        moving.push(one);
    }
    Ok((moving, reports, left_over))
}

fn copy_hint(copy: &str) -> String {
    format!("its copy {copy} still grants access: delete that at the target")
}

/// The failure if the source has deleted a store that is followed; `None` also if it cannot be asked.
async fn deleted_store(source: &OpenfgaEndpoint, moving: &[StoreCopy]) -> Option<Failure> {
    let stores = source.stores().await.ok()?;
    let one = moving.iter().find(|one| stores.iter().all(|store| store.id != one.moved.id))?;
    let message = format!("the source no longer has the store {} ({})", one.moved.id, one.moved.name);
    Some(Failure::new(message).hint(copy_hint(&one.copied.id) + ", and repeat the command"))
}

async fn follow(
    source: &OpenfgaEndpoint,
    destination: &OpenfgaEndpoint,
    ids: &mut IdMap,
    moving: &mut [StoreCopy],
    reports: &[Option<CurrentReports>],
) -> Result<std::convert::Infallible, Failure> {
    // A read-only store must not be left without a migration when its source is back.
    let keeps_trying = reports.iter().any(Option::is_some);
    let source = &if keeps_trying { source.never_giving_up() } else { source.clone() };
    moving.iter_mut().filter(|_| keeps_trying).for_each(|one| one.restrictions.never_give_up());
    let bar = progress(None);
    let mut total = 0;
    let mut listed = Instant::now();
    loop {
        if listed.elapsed() >= STORES_INTERVAL {
            deleted_store(source, moving).await.map_or(Ok(()), Err)?;
            listed = Instant::now();
        }
        let mut changes = 0;
        for (one, reports) in moving.iter_mut().zip(reports) {
            let began = Instant::now();
            let wanted = if one.restrictions.is_due() { one.restrictions.tighten().await? } else { None };
            let count = one.catch_up(source, destination, ids).await?;
            if let Some(reports) = reports.as_ref().filter(|_| count < store_copy::MAX_CHANGES) {
                reports.note(began);
            }
            changes += count;
            if let Some(wanted) = wanted {
                one.restrictions.relax(&wanted).await?;
            }
        }
        total += changes;
        let standing = if changes == 0 { "up to date" } else { "more may come" };
        bar.set_message(format!("{total} changes followed; {standing}"));
        if changes == 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn report(moving: &[StoreCopy], left_over: &[Store], ids: &IdMap, as_json: bool) -> Result<(), Failure> {
    let has_new_ids = matches!(ids, IdMap::Own { .. });
    let row = |one: &StoreCopy| {
        let StoreCopyResult { id, name, models, tuples, deleted, changes } = &one.moved;
        let mut row = json!({
            "id": id,
            "name": name,
            "models": models,
            "tuples": tuples,
            "deleted": deleted,
            "changes": changes,
        });
        if has_new_ids {
            (row["new_id"], row["new_model_ids"]) = (json!(one.copied.id), json!(one.copied.models));
        }
        row
    };
    if as_json {
        let stores: Vec<_> = moving.iter().map(row).collect();
        let left_over: Vec<_> = left_over.iter().map(|store| json!({ "id": store.id, "name": store.name })).collect();
        return print_line(json!({ "stores": stores, "only_at_target": left_over }));
    }
    if moving.is_empty() {
        return print_line("the source has no stores");
    }
    let mut output = Output::new();
    for one in moving {
        let StoreCopyResult { id, name, models, tuples, deleted: _, changes } = &one.moved;
        output.line(format_args!("{id}  {name}: {models} models, {tuples} tuples, {changes} changes followed"))?;
        if has_new_ids {
            output.line(format_args!("  new id {}", one.copied.id))?;
            one.copied
                .models
                .iter()
                .try_for_each(|(id, new)| output.line(format_args!("  model {id}: new id {new}")))?;
        }
    }
    output.flush()
}

// The flags for the server to which stores are copied.

/// The flags of the other side.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct TargetArgs {
    /// OpenFGA server to copy to: https://HOST:PORT with TLS, http://HOST:PORT for another machine without TLS
    #[arg(long, env = "QUORATE_TO", value_name = "HOST:PORT", value_parser = parse_endpoint, help_heading = "Target")]
    pub(super) to: String,
    /// Preshared key of the target, if it needs one
    #[arg(long, env = "QUORATE_TO_KEY", hide_env_values = true, value_name = "KEY", help_heading = "Target")]
    to_key: Option<String>,
    /// CA certificates to trust for the target, in PEM; uses TLS unless the address begins with http:// [default: the
    /// system's, for https://]
    #[arg(long, env = "QUORATE_TO_CA", value_name = "FILE", help_heading = "Target")]
    to_ca: Option<PathBuf>,
}

impl TargetArgs {
    /// Creates a connection to the target, without connecting yet.
    pub(super) fn connect(&self, timeout: Duration) -> Result<Connection, Failure> {
        let trust = TlsArgs::new(self.to_ca.clone(), None, None);
        Connection::new(std::slice::from_ref(&self.to), &trust, self.to_key.as_deref(), timeout)
    }
}

// `quorate migrate to-openfga`: copies stores back to OpenFGA, or to another server with the same protocol.

const TO_EXAMPLES: &str = "\
Examples:
  quorate migrate to-openfga --to openfga.internal:8081
  quorate migrate to-openfga --to openfga.internal:8081 --only 01KD3S5V0QZ1WJ0F1C8G7M2N4P --follow

Pass the keys as QUORATE_KEY and QUORATE_TO_KEY. Quorate is only read. The server, at its gRPC address, gives stores and models new \
ids: the command prints them and saves them in the file of --ids. After any interruption, repeat the command with the same file. \
docs/start/from-openfga.md describes a whole migration.";

#[derive(Debug, clap::Args)]
#[command(after_help = TO_EXAMPLES)]
pub(crate) struct ToOpenfgaArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// File with the ids of the copies, which the command writes and reads again
    #[arg(long, value_name = "FILE", default_value = "quorate-openfga-ids.json")]
    ids: PathBuf,
    #[command(flatten)]
    moved: CopyArgs,
}

pub(crate) async fn to_openfga(connection: &ConnectionArgs, args: ToOpenfgaArgs) -> Result<Exit, Failure> {
    let source = OpenfgaEndpoint::cluster(connection, args.moved.patience)?;
    let destination = OpenfgaEndpoint::target(&args.target, args.moved.patience)?;
    let ids = IdMap::open(&args.ids, &args.target.to)?;
    move_stores(&source, &destination, ids, &args.moved, None, connection.json).await
}
