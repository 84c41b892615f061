//! `quorate edge mode`: chooses for an object type whether the decisions of enforcement points (such as edges) are
//! enforced, only compared with those of another system (shadow), or off. Used while that other system is being
//! replaced.

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_core::model::{RolloutShare, TypeName};
use quorate_validation::text_format::relationship_syntax::parse_type;
use quorate_wire::quorate::v1::{PointMode, SetPointModeRequest, TypeMode};
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  quorate edge mode document shadow
  quorate edge mode document enforce --share 10% --await-enforced
  quorate edge mode document default

All enforcement points of the store change at the same index. With --share, the other subjects have the previous mode: \
`shadow` if the new mode is `enforce`, `off` if the new mode is `shadow`. When the share grows, subjects that had the new mode \
keep it. Types without a mode of their own are enforced.";

/// Whether decisions about a type are enforced.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ModeChoice {
    /// Another system decides
    Off,
    /// Another system decides; decisions of the enforcement points are only compared with it
    Shadow,
    /// The enforcement points decide
    Enforce,
    /// Remove the mode: the enforcement points decide
    Default,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ModeArgs {
    /// Type of the resources
    #[arg(value_name = "TYPE", value_parser = parse_type)]
    resource_type: TypeName,
    /// Mode
    #[arg(value_enum, value_name = "MODE")]
    mode: ModeChoice,
    /// Share of subjects that have the mode, for example 10% or 0.5%
    #[arg(long, value_name = "PERCENT", default_value = "100%")]
    share: RolloutShare,
    #[command(flatten)]
    awaits: AwaitArgs,
}

pub(super) async fn run(connection: &ConnectionArgs, args: ModeArgs) -> Result<Exit, Failure> {
    let connection = &args.awaits.ask(connection);
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mode = match args.mode {
        ModeChoice::Off => PointMode::Off,
        ModeChoice::Shadow => PointMode::Shadow,
        ModeChoice::Enforce => PointMode::Enforce,
        ModeChoice::Default => PointMode::Unspecified,
    };
    let resource_type = args.resource_type.to_string();
    let request = SetPointModeRequest { resource_type, mode: mode.into(), share: args.share.hundredths().into() };
    let zookie = cluster.write(async |node| node.edges().set_point_mode(request.clone()).await).await?.zookie;
    let SetPointModeRequest { resource_type, mode, share } = request;
    let mode = TypeMode { resource_type, mode, share };
    let mut document = to_json(&mode);
    document["zookie"] = json!(zookie);
    args.awaits.done(connection, &zookie, document, format!("{}\nzookie: {zookie}", to_text(&mode))).await
}

/// Formats a mode for people: `document: enforce for 10%, shadow for the others`.
pub(super) fn to_text(mode: &TypeMode) -> String {
    let (name, others) = names(mode);
    let share = RolloutShare::new(mode.share).unwrap_or(RolloutShare::WHOLE);
    if share == RolloutShare::WHOLE || name == others {
        return format!("{}: {name}", mode.resource_type);
    }
    format!("{}: {name} for {share}, {others} for the others", mode.resource_type)
}

pub(super) fn to_json(mode: &TypeMode) -> Value {
    let share = RolloutShare::new(mode.share).unwrap_or(RolloutShare::WHOLE);
    json!({ "type": mode.resource_type, "mode": names(mode).0, "share": share.to_string() })
}

/// The names of the mode, and of the mode for subjects outside its share.
fn names(mode: &TypeMode) -> (&'static str, &'static str) {
    match mode.mode() {
        PointMode::Off => ("off", "off"),
        PointMode::Shadow => ("shadow", "off"),
        PointMode::Enforce => ("enforce", "shadow"),
        PointMode::Unspecified => ("enforce", "enforce"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_partial_mode_names_the_mode_of_the_other_subjects() {
        let text = |mode: PointMode, share| {
            to_text(&TypeMode { resource_type: "document".to_owned(), mode: mode.into(), share })
        };
        assert_eq!(text(PointMode::Enforce, 1000), "document: enforce for 10%, shadow for the others");
        assert_eq!(text(PointMode::Shadow, 10_000), "document: shadow");
        assert_eq!(text(PointMode::Off, 1000), "document: off");
        assert_eq!(text(PointMode::Unspecified, 10_000), "document: enforce");
    }
}
