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
use quorate_cli_common::output::{note, print_line};
use quorate_convert::Zookie;
use quorate_core::model::Language;
use serde_json::json;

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

Pass the keys as QUORATE_FROM_KEY and QUORATE_KEY. The source is only read. Without --follow, the command ends once everything \
is copied. The file of --state records the progress: after any interruption, repeat the command to continue. From another \
Quorate, suspensions and floors are copied too, and a schema rollout must end first. docs/start/from-spicedb.md describes a \
whole migration.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct FromSpicedbArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    store: SourceStoreArgs,
    #[command(flatten)]
    copy: ReplicationArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct ReplicationArgs {
    /// The address of the source, for messages.
    #[arg(skip)]
    from: String,
    /// For a move: the token to stop at. A move copies the restrictions itself.
    #[arg(skip)]
    goal: Option<String>,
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
            follow: false,
            state,
            schema_changes,
            replace,
            keep: false,
            patience,
            restrictions,
        }
    }
}

pub(super) async fn run(connection: &ConnectionArgs, args: FromSpicedbArgs) -> Result<Exit, Failure> {
    let source = args.source.open(&args.store)?;
    let args = ReplicationArgs { from: args.source.from, ..args.copy };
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
) -> Result<(MigrationProgress, Option<CopyResult>, ReplicationResult), Failure> {
    let (mut file, found) = StateFile::open(&args.state)?;
    let prepared = async {
        let head = newest(source, args).await?;
        match found {
            Some(saved) => resume(saved, destination, &head, args).await,
            None => begin(source, destination, &head, args).await,
        }
    };
    let mut saved = tokio::select! {
        biased;
        () = interrupt.asked() => return Err(interrupt.stopped_in_preparation()),
        saved = prepared => saved?,
    };
    file.save(&saved)?;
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
        copied = Some(
            initial_copy::copy(source, destination, &types, args.patience, &mut saved, &mut file, interrupt).await?,
        );
        note(format_args!("copied {} relationships; following the changes since", saved.copied));
    }
    let schema = saved.schema.clone();
    let follow = SourceReplication {
        source,
        destination,
        saved: &mut saved,
        file: &mut file,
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

async fn newest(source: &Source, args: &ReplicationArgs) -> Result<Head, Failure> {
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
            Err(error) if error.reached_no_server() => return Err(problem(&args.from, error)),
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
        return Err(Failure::new(format!("the cluster already has relationships, for example {example}")).hint(
            "to continue a migration, use its --state file; to start one, use an empty cluster, --replace to delete these \
             relationships, or --keep to add to them",
        ));
    }
    if held.is_some() && args.replace {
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

/// Resumes a migration if its state file belongs to this source and destination.
async fn resume(
    mut saved: MigrationProgress,
    destination: &Destination,
    head: &Head,
    args: &ReplicationArgs,
) -> Result<MigrationProgress, Failure> {
    let state = args.state.display();
    if args.replace || args.keep {
        return Err(Failure::usage(format!("{state} belongs to a migration that has already started"))
            .hint("omit --replace and --keep to continue it, or choose another file with --state to start again"));
    }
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
