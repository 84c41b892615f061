//! `quorate migrate from-spicedb`: copies the schema and the relationships of one state, then follows the changes
//! since. The source stays in use.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use quorate_cli_common::complete_store::require_complete;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::{GATE_POLL_INTERVAL, Gates};
use quorate_cli_common::max_silence::{MaxSilence, MaxSilenceArgs};
use quorate_cli_common::output::{note, print_line};
use quorate_convert::Zookie;
use quorate_core::model::Language;
use serde_json::json;

use super::copy::{self, CopyOptions, CurrentReports, Route};
use super::destination::{Destination, types_of};
use super::initial_copy::CopyResult;
use super::replication::{ReplicationResult, SchemaChanges, SourceReplication, StopCondition, schema_changed};
use super::restrictions::{RestrictionArgs, RestrictionCopy};
use super::retry_budget::RetryBudget;
use super::single_attributes::SingleAttributes;
use super::source::{Head, Source, SourceArgs, SourceStoreArgs, problem};
use super::state_file::{MigrationProgress, StateFile};
use super::{initial_copy, order, store_parts};

const EXAMPLES: &str = "\
Examples:
  quorate migrate from-spicedb --from https://spicedb.internal:50051 --follow
  quorate migrate from-spicedb --from 127.0.0.1:50051 --from-key secret --endpoint 127.0.0.1:7000 --key quorate-dev

Pass the keys as QUORATE_FROM_KEY and QUORATE_KEY. The source is only read, unless you add --repeat-revocations. Without --follow, the command ends once everything \
is copied. The file of --state records the progress: after any interruption, repeat the command to continue. From another \
Quorate, suspensions and floors are copied too. A read-only store then follows every change of the schema, and stores its own \
position; for any other store, a schema rollout must end first. With --follow, a read-only store needs a maximum silence, and \
the command outlasts any outage. docs/start/from-spicedb.md describes a whole migration.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct FromSpicedbArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    store: SourceStoreArgs,
    #[command(flatten)]
    copy: ReplicationArgs,
    #[command(flatten)]
    max_silence: MaxSilenceArgs,
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct ReplicationArgs {
    /// The address of the source, for messages.
    #[arg(skip)]
    from: String,
    /// For a move: the token to stop at. A move copies the restrictions itself.
    #[arg(skip)]
    goal: Option<String>,
    #[arg(skip)]
    max_silence: Option<MaxSilence>,
    /// Keep following changes of the source until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// File that records the progress of the migration
    #[arg(long, value_name = "FILE", default_value = "quorate-migration.json")]
    state: PathBuf,
    /// What to do if the schema of the source changes during the migration
    #[arg(long, value_enum, value_name = "WHAT", default_value = "stop")]
    schema_changes: SchemaChanges,
    /// Delete existing relationships first
    #[arg(long)]
    replace: bool,
    /// Keep existing relationships, and add to them
    #[arg(long, conflicts_with = "replace")]
    keep: bool,
    #[command(flatten)]
    failback: copy::FailbackArgs,
    /// How long to retry while a server does not respond
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "5m")]
    patience: Duration,
    #[command(flatten)]
    restrictions: RestrictionArgs,
}

impl ReplicationArgs {
    /// For a move, which owns its target: without a state file, the copy begins again.
    pub(super) fn of_move(from: String, goal: String, state: PathBuf, patience: Duration) -> Self {
        let (replace, schema_changes, restrictions) = (!state.exists(), SchemaChanges::Apply, Default::default());
        Self {
            from,
            goal: Some(goal),
            max_silence: None,
            follow: false,
            state,
            schema_changes,
            replace,
            keep: false,
            failback: copy::FailbackArgs::default(),
            patience,
            restrictions,
        }
    }
}

pub(super) async fn run(connection: &ConnectionArgs, args: FromSpicedbArgs) -> Result<Exit, Failure> {
    let source = args.source.open(&args.store)?;
    let args = ReplicationArgs { from: args.source.from, max_silence: args.max_silence.chosen(), ..args.copy };
    let destination = Destination::open(connection, args.patience)?;
    let mut interrupt = Interrupt::listen()?;
    let (saved, copied, followed) = replicate(&source, &destination, &args, &mut interrupt).await?;
    print(&saved, copied.as_ref(), &followed, connection.json)?;
    if Zookie::decode(&saved.start).is_ok() {
        store_parts::report_migration(&source.connection(), &destination.reader().connection()).await;
    }
    if followed.caught_up || args.follow {
        return Ok(Exit::Done);
    }
    Err(Failure::with_exit(interrupt.exit(), "stopped before it had caught up").hint("repeat the command to continue"))
}

/// Copies what the state file does not include yet, and follows the source.
pub(super) async fn replicate(
    source: &Source,
    destination: &Destination,
    args: &ReplicationArgs,
    interrupt: &mut Interrupt,
) -> Result<Replicated, Failure> {
    let (mut file, mut found) = StateFile::open(&args.state)?;
    let chosen = interrupt.unless_interrupted(Box::pin(route(source, destination, args, found.as_ref()))).await;
    let (route, store) = chosen.ok_or_else(|| interrupt.stopped_in_preparation())??;
    let polling = Polling { source, destination, store: &store };
    let mut migration = match route {
        Route::Stream(migration) => migration,
        Route::Polling(reports) => return Box::pin(polling.run(args, &mut file, found, reports, interrupt)).await,
    };
    // A migration that was stopped may have written more than its state file says. Catching up makes the two agree.
    let mut may_catch_up = !migration.was_promoted();
    while let Some(saved) = found.as_ref().filter(|saved| migration.can_adopt(saved)) {
        let adopted = interrupt.unless_interrupted(Box::pin(migration.adopt(saved))).await;
        if adopted.ok_or_else(|| interrupt.stopped_in_preparation())?? {
            break;
        }
        if std::mem::take(&mut may_catch_up) {
            let once = ReplicationArgs { follow: false, schema_changes: SchemaChanges::Apply, ..args.clone() };
            found = Some(Box::pin(polling.run(&once, &mut file, found, None, interrupt)).await?.0);
        } else if migration.has_floors() && !migration.was_promoted() {
            note(
                "warning: under the source's floors, the copy can get a position only while nobody writes; it continues without",
            );
            return Box::pin(polling.run(args, &mut file, found, Some(migration.into_reports()), interrupt)).await;
        } else {
            return Err(copy::CopyMigration::differs());
        }
    }
    Box::pin(migration.run(&mut file, found, interrupt)).await
}

type Replicated = (MigrationProgress, Option<CopyResult>, ReplicationResult);

/// How the destination gets the changes, and the id of its store, if the state file fits that store.
async fn route<'a>(
    source: &'a Source,
    destination: &'a Destination,
    args: &ReplicationArgs,
    found: Option<&MigrationProgress>,
) -> Result<(Route<'a>, String), Failure> {
    let state = args.state.display();
    if found.is_some() && (args.replace || args.keep) {
        return Err(Failure::usage(format!("{state} belongs to a migration that has already started"))
            .hint("omit --replace and --keep to continue it, or choose another file with --state to start again"));
    }
    // Before the migration starts, an unreachable server is more likely a wrong address than a restart.
    let patience = if found.is_some() || args.goal.is_some() { args.patience } else { Duration::ZERO };
    let store = match copy::latest_store(&destination.reader().connection(), patience).await {
        Ok(store) => store,
        Err(error) => return newest(source, args, false).await.and_then(|_| Err(error.into())),
    };
    let id = store.as_ref().map(|store| store.id.clone()).unwrap_or_default();
    if let Some(saved) = found.filter(|saved| !saved.store.is_empty() && !id.is_empty() && saved.store != id) {
        return Err(Failure::usage(format!(
            "{state} is of a migration into another store ({}, and this is {id})",
            saved.store
        ))
        .hint("choose that store with --store, or another file with --state"));
    }
    let options = CopyOptions {
        from: args.from.clone(),
        goal: args.goal.clone(),
        follows: args.follow,
        replaces: args.replace,
        keeps: args.keep || found.is_some_and(|saved| saved.keeps),
        failback: args.failback,
        patience: args.patience,
        restrictions: args.restrictions,
        max_silence: args.max_silence,
    };
    Ok((copy::choose_route(source, destination, store, options, found).await?, id))
}

/// A migration without positions.
struct Polling<'a> {
    source: &'a Source,
    destination: &'a Destination,
    /// The id of the destination's store.
    store: &'a str,
}

impl Polling<'_> {
    /// With `reports`, the destination is read-only: it must not be left without a migration when its source is back.
    async fn run(
        &self,
        args: &ReplicationArgs,
        file: &mut StateFile,
        found: Option<MigrationProgress>,
        reports: Option<CurrentReports>,
        interrupt: &mut Interrupt,
    ) -> Result<Replicated, Failure> {
        let patience = if args.follow && reports.is_some() { Duration::MAX } else { args.patience };
        let args = ReplicationArgs { patience, ..args.clone() };
        let replicated = poll(self, &args, file, found, reports.as_ref(), interrupt).await;
        if let Some(reports) = reports {
            reports.finish().await;
        }
        replicated
    }
}

async fn poll(
    &Polling { source, destination, store }: &Polling<'_>,
    args: &ReplicationArgs,
    file: &mut StateFile,
    found: Option<MigrationProgress>,
    reports: Option<&CurrentReports>,
    interrupt: &mut Interrupt,
) -> Result<Replicated, Failure> {
    let prepared = async {
        let head = newest(source, args, found.is_some() && args.follow && reports.is_some()).await?;
        match found {
            Some(saved) => resume(saved, destination, &head, args).await,
            None => begin(source, destination, &head, args).await,
        }
    };
    let mut saved = tokio::select! {
        biased;
        () = interrupt.asked() => return Err(interrupt.stopped_in_preparation()),
        saved = prepared => saved?.in_store(store),
    };
    saved.keeps |= args.keep;
    file.save(&saved)?;
    if args.follow && reports.is_none() && Zookie::decode(&saved.start).is_ok() {
        note(
            "warning: only a read-only store gets schemas and suspensions in the source's order; see `quorate store read-only`",
        );
    }
    // They come first, so that no relationship ever counts here without them.
    let mut restrictions = restriction_copy(source, destination, &saved.start, args).filter(|_| args.goal.is_none());
    if let Some(restrictions) = &mut restrictions {
        tokio::select! {
            biased;
            () = interrupt.asked() => return Err(interrupt.stopped_in_preparation()),
            tightened = restrictions.tighten() => drop(tightened?),
        }
    }
    let mut copied = None;
    if saved.through.is_none() {
        let types = types_of(&saved.schema)?;
        copied =
            Some(initial_copy::copy(source, destination, &types, args.patience, &mut saved, file, interrupt).await?);
        note(format_args!("copied {} relationships; following the changes since", saved.copied));
    }
    let schema = saved.schema.clone();
    let follow = SourceReplication {
        source,
        destination,
        saved: &mut saved,
        file,
        reports,
        interrupt,
        restrictions,
        attributes: SingleAttributes::new(&schema, source, args.patience)?,
        schema_changes: args.schema_changes,
        retry_timeout: args.patience,
        goal: args.goal.clone(),
        until: if args.follow { StopCondition::Interrupted } else { StopCondition::CaughtUp },
    };
    let followed = follow.run(&schema).await?;
    Ok((saved, copied, followed))
}

/// `None` unless `token` shows that the source is a Quorate, since no other has restrictions.
fn restriction_copy(
    source: &Source,
    destination: &Destination,
    token: &str,
    args: &ReplicationArgs,
) -> Option<RestrictionCopy> {
    Zookie::decode(token).ok()?;
    let target = Some(destination.reader().connection());
    Some(RestrictionCopy::new(source.connection(), target, Language::Spicedb, args.patience, args.restrictions))
}

async fn newest(source: &Source, args: &ReplicationArgs, waits: bool) -> Result<Head, Failure> {
    let mut budget = RetryBudget::new(args.patience);
    loop {
        match source.head().await {
            Ok(Some(head)) => match Gates::contain(&source.connection(), args.patience, &head.token).await {
                Ok(true) => tokio::time::sleep(GATE_POLL_INTERVAL).await,
                Ok(false) => return Ok(head),
                Err(error) => return Err(problem(&args.from, error)),
            },
            Ok(None) => return Err(Failure::new(format!("the source at {} has no schema", args.from))),
            // Before the migration starts, an unreachable source is more likely a wrong address than a restart.
            Err(error) if error.reached_no_server() && !waits => return Err(problem(&args.from, error)),
            Err(error) => budget.wait(error).await.map_err(|error| problem(&args.from, error))?,
        }
    }
}

/// Prepares the destination after checking everything that could prevent the migration.
async fn begin(
    source: &Source,
    destination: &Destination,
    head: &Head,
    args: &ReplicationArgs,
) -> Result<MigrationProgress, Failure> {
    let of_source = types_of(&head.schema)?;
    require_complete(&source.connection()).await?;
    // With --replace, the only copy of the relationships would be deleted first.
    if let Some(own) = destination.reader().head().await?
        && order::are_of_one_store(&own.token, &head.token)
    {
        return Err(Failure::usage(format!("{} is the cluster that this would write to", args.from))
            .hint("nothing was changed; --from names the source, and --endpoint the cluster for the copy"));
    }
    if let Some(mut restrictions) = restriction_copy(source, destination, &head.token, args) {
        restrictions.refuse_rollouts().await?;
    }
    let (types, held) = destination.content().await?;
    if let (Some(example), false, false) = (&held, args.replace, args.keep) {
        return Err(not_empty(example));
    }
    if held.is_some() && args.replace {
        if args.goal.is_none() && Zookie::decode(&head.token).is_ok() {
            let refill = copy::Refill { source, target: destination.reader(), patience: args.patience };
            refill.refuse_former_primary().await?;
        }
        // What takes the place of the deleted relationships must be readable: a key may only show the schema.
        for object_type in &of_source {
            source.probe(&head.token, object_type).await.map_err(|error| problem(&args.from, error))?;
        }
        let deleted = destination.clear(&types).await?;
        note(format_args!("deleted {deleted} relationships from the cluster"));
    }
    let plan = destination.plan(&head.schema).await?;
    let lineage = Destination::lineage(&plan)?;
    if !plan.changes.is_empty() {
        destination.write_schema(&head.schema).await?;
    }
    Ok(MigrationProgress::new(&args.from, &lineage, &head.schema, &head.token))
}

/// The failure of a new migration into a store that has the relationship `example`.
pub(super) fn not_empty(example: &str) -> Failure {
    Failure::new(format!("the cluster already has relationships, for example {example}")).hint(
        "to continue a migration, use its --state file; to start one, use an empty cluster, --replace to delete these \
         relationships, or --keep to add to them",
    )
}

/// Resumes a migration if its state file belongs to this source and destination.
async fn resume(
    mut saved: MigrationProgress,
    destination: &Destination,
    head: &Head,
    args: &ReplicationArgs,
) -> Result<MigrationProgress, Failure> {
    let state = args.state.display();
    let has_changed = *head.schema != *saved.schema;
    if has_changed && args.schema_changes == SchemaChanges::Stop {
        return Err(schema_changed());
    }
    let plan = destination.plan(&head.schema).await?;
    let lineage = Destination::lineage(&plan)?;
    if lineage != saved.destination {
        return Err(Failure::usage(format!(
            "{state} is of a migration into another cluster ({}, and this is {lineage})",
            saved.destination
        ))
        .hint("choose that cluster with --endpoint, or another file with --state"));
    }
    if saved.source != args.from {
        note(format_args!("the source was {} before; {} is assumed to be the same SpiceDB", saved.source, args.from));
        saved.source.clone_from(&args.from);
    }
    // During the copy, the schema must be that of the copied state; a later one is written afterwards.
    if has_changed && saved.through.is_some() {
        if !plan.changes.is_empty() {
            destination.write_schema(&head.schema).await?;
        }
        saved.schema = head.schema.to_string();
    }
    match saved.through {
        Some(_) if args.goal.is_some() => {}
        Some(_) => note(format_args!("continuing after {} transactions", saved.transactions)),
        None => note(format_args!("continuing after {} relationships", saved.copied)),
    }
    Ok(saved)
}

// Reports the result of a migration to people and programs.

/// Prints the result.
pub(super) fn print(
    saved: &MigrationProgress,
    copied: Option<&CopyResult>,
    followed: &ReplicationResult,
    as_json: bool,
) -> Result<(), Failure> {
    let retries = copied.map_or(0, |copied| copied.retries) + followed.retries;
    if as_json {
        return print_line(json!({
            "copied": saved.copied,
            "transactions": saved.transactions,
            "changes": saved.changes,
            "retries": retries,
            "caught_up": followed.caught_up,
            "lag_seconds": followed.lag.map(|lag| lag.as_secs_f64()),
            "through": saved.through,
            "zookie": followed.zookie,
        }));
    }
    let mut text = String::new();
    let mut line = |parts: std::fmt::Arguments<'_>| {
        text.write_fmt(parts).expect("writing to a string");
        text.push('\n');
    };
    if let Some(copied) = copied {
        let rate = copied.relationships as f64 / copied.took.as_secs_f64().max(0.001);
        let took = copied.took.as_secs_f64();
        line(format_args!("copied    {} relationships in {took:.1} s ({rate:.0}/s)", copied.relationships));
    } else {
        line(format_args!("copied    {} relationships before", saved.copied));
    }
    line(format_args!("followed  {} transactions, {} changes", saved.transactions, saved.changes));
    if retries > 0 {
        line(format_args!("retries   {retries}"));
    }
    let lag = followed.lag.map(|lag| format!(", {:.1} s behind", lag.as_secs_f64())).unwrap_or_default();
    let standing = if followed.caught_up { "caught up" } else { "not caught up yet" };
    line(format_args!("progress  {standing}{lag}"));
    line(format_args!("source    everything up to {}", saved.through.as_deref().unwrap_or("the start of the copy")));
    if !followed.zookie.is_empty() {
        line(format_args!("zookie    {}", followed.zookie));
    }
    print_line(text.trim_end())
}
