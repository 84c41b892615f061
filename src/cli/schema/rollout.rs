//! `quorate schema rollout`: introduces a version by using it for a growing share of all checks.

use clap::{Subcommand, ValueEnum};
use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_line;
use quorate_core::model::{RolloutShare, SchemaVersionId};
use quorate_wire::quorate::v1::{
    FinishRolloutRequest, GetRolloutRequest, Rollout, RolloutBy, StartRolloutRequest, StepRolloutRequest,
    StopRolloutRequest,
};
use serde_json::{Value, json};

use super::version_state::print_version_state;
use super::write::lifted_bans::BanArgs;

#[derive(Debug, clap::Args)]
pub(super) struct RolloutArgs {
    #[command(subcommand)]
    command: RolloutCommand,
}

#[derive(Debug, Subcommand)]
enum RolloutCommand {
    /// Start to use a version for a share of all checks
    Start(StartArgs),
    /// Change the share of checks that use the new version
    Step(StepArgs),
    /// Show which version is being rolled out, and its share of checks
    #[command(after_help = STATUS_EXAMPLES)]
    Status,
    /// Use the new version for all checks: it becomes the active schema
    #[command(after_help = FINISH_EXAMPLES)]
    Finish(AwaitArgs),
    /// Roll back: all checks use the active schema again
    #[command(after_help = BACK_EXAMPLES)]
    Back(AwaitArgs),
}

const START_EXAMPLES: &str = "\
Examples:
  quorate schema rollout start 58-03be77d0 --by subject --share 10%
  quorate schema rollout start 58-03be77d0 --by resource --share 0.5%

The version must be a candidate or released. As for `schema write`, no stored relationship may conflict with it, and an \
OpenFGA model must not lift a stored ban. Until the end of the rollout, new relationships must be valid in both versions.";

/// How checks are divided.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum RolloutKey {
    /// The same user gets the same version everywhere
    Subject,
    /// All users get the same version for the same resource
    Resource,
}

#[derive(Debug, clap::Args)]
#[command(after_help = START_EXAMPLES)]
struct StartArgs {
    /// Version to roll out, as `schema versions` lists it
    #[arg(value_name = "VERSION")]
    id: SchemaVersionId,
    /// What decides which version is used
    #[arg(long, value_name = "WHAT")]
    by: RolloutKey,
    /// Share of checks that use the new version, for example 10% or 0.5%
    #[arg(long, value_name = "PERCENT")]
    share: RolloutShare,
    #[command(flatten)]
    bans: BanArgs,
    #[command(flatten)]
    awaits: AwaitArgs,
}

const STEP_EXAMPLES: &str = "\
Examples:
  quorate schema rollout step --share 50%

When the share grows, those who already had the new version keep it.";

#[derive(Debug, clap::Args)]
#[command(after_help = STEP_EXAMPLES)]
struct StepArgs {
    /// New share of checks that use the new version
    #[arg(long, value_name = "PERCENT")]
    share: RolloutShare,
    #[command(flatten)]
    awaits: AwaitArgs,
}

const STATUS_EXAMPLES: &str = "\
Examples:
  quorate schema rollout status
  quorate schema rollout status --json";

const FINISH_EXAMPLES: &str = "\
Examples:
  quorate schema rollout finish
  quorate schema rollout finish --await-enforced";

const BACK_EXAMPLES: &str = "\
Examples:
  quorate schema rollout back

This is always possible, whatever was written during the rollout. The version stays a candidate.";

pub(super) async fn run(connection: &ConnectionArgs, args: RolloutArgs) -> Result<Exit, Failure> {
    let awaits = match &args.command {
        RolloutCommand::Start(start) => start.awaits,
        RolloutCommand::Step(step) => step.awaits,
        RolloutCommand::Finish(awaits) | RolloutCommand::Back(awaits) => *awaits,
        RolloutCommand::Status => AwaitArgs::NO_WAIT,
    };
    if let RolloutCommand::Start(start) = &args.command {
        start.bans.check_rollout(connection, start.id).await?;
    }
    let connection = &awaits.ask(connection);
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    match args.command {
        RolloutCommand::Start(StartArgs { id, by, share, .. }) => {
            let by = match by {
                RolloutKey::Subject => RolloutBy::Subject,
                RolloutKey::Resource => RolloutBy::Resource,
            };
            let request =
                StartRolloutRequest { version: id.to_string(), by: by.into(), share: share.hundredths().into() };
            let started = cluster.write(async |node| node.schema_versions().start_rollout(request.clone()).await);
            print_version_state(connection, awaits, id, &format!("rolled out to {share}"), &started.await?.zookie).await
        }
        RolloutCommand::Step(StepArgs { share, .. }) => {
            let hundredths = share.hundredths().into();
            let stepped = cluster
                .write(async |node| node.schema_versions().step_rollout(StepRolloutRequest { share: hundredths }).await)
                .await?;
            print_version_state(connection, awaits, stepped.version, &format!("rolled out to {share}"), &stepped.zookie)
                .await
        }
        RolloutCommand::Status => {
            let rollout = cluster
                .read(async |node| node.schema_versions().get_rollout(GetRolloutRequest {}).await)
                .await?
                .rollout;
            match (connection.json, rollout) {
                (true, rollout) => print_line(json!({ "rollout": rollout.as_ref().map(to_json) }))?,
                (false, None) => print_line("no version is being rolled out")?,
                (false, Some(rollout)) => {
                    print_line(format_args!("version {}: {}", rollout.version, to_text(&rollout)))?
                }
            }
            Ok(Exit::Done)
        }
        RolloutCommand::Finish(_) => {
            let finished = cluster
                .write(async |node| node.schema_versions().finish_rollout(FinishRolloutRequest {}).await)
                .await?;
            print_version_state(connection, awaits, finished.version, "in force", &finished.zookie).await
        }
        RolloutCommand::Back(_) => {
            let stopped =
                cluster.write(async |node| node.schema_versions().stop_rollout(StopRolloutRequest {}).await).await?;
            print_version_state(connection, awaits, stopped.version, "taken back", &stopped.zookie).await
        }
    }
}

fn by(rollout: &Rollout) -> &'static str {
    match rollout.by() {
        RolloutBy::Subject => "subject",
        RolloutBy::Resource => "resource",
        RolloutBy::Unspecified => "unknown",
    }
}

fn share(rollout: &Rollout) -> String {
    RolloutShare::new(rollout.share).map_or_else(|| format!("{}/10000", rollout.share), |share| share.to_string())
}

/// Formats a rollout for people, without its version.
pub(super) fn to_text(rollout: &Rollout) -> String {
    format!("{} by {}", share(rollout), by(rollout))
}

pub(super) fn to_json(rollout: &Rollout) -> Value {
    json!({
        "version": rollout.version,
        "by": by(rollout),
        "share": share(rollout),
        "started_at": rollout.started_at,
    })
}
