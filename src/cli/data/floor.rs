//! `quorate floor`: sets, removes and shows floors. A floor is the minimum consistency level of an object type.
//! Also parses and formats floors, and changes them by reading and writing back.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Subcommand;
use quorate_cli_common::await_enforced::NoWaitArgs;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, table};
use quorate_core::model::TypeName;
use quorate_core::text_encoding::ShellCommand;
use quorate_validation::text_format::relationship_syntax::parse_type;
use quorate_wire::authzed::v1::ReflectSchemaRequest;
use quorate_wire::quorate::v1::floor::Least;
use quorate_wire::quorate::v1::{Floor, GetFloorsRequest, GetFloorsResponse, SetFloorsRequest};
use serde_json::{Map, Value, json};

const SET_EXAMPLES: &str = "\
Examples:
  quorate floor set payment=fully-consistent catalog=5s

A floor is a minimum consistency level. Requests about these types that ask for a weaker level are raised to the floor, on \
every node that has applied the change; requests for an exact snapshot are refused. Other types keep their floor.";
const UNSET_EXAMPLES: &str = "\
Examples:
  quorate floor unset catalog";
const LIST_EXAMPLES: &str = "\
Examples:
  quorate floor list
  quorate floor list --json";

/// The arguments of `quorate floor`.
#[derive(Debug, clap::Args)]
pub struct FloorArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: FloorCommand,
}

#[derive(Debug, Subcommand)]
enum FloorCommand {
    /// Set the minimum consistency of object types
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// TYPE=fully-consistent, or TYPE=TIME for the maximum staleness: 250ms, 5s, 2m
        #[arg(required = true, value_name = "TYPE=FLOOR", value_parser = parse_assignment)]
        floors: Vec<FloorAssignment>,
        #[command(flatten)]
        waits: NoWaitArgs,
    },
    /// Remove the minimum consistency of object types
    #[command(after_help = UNSET_EXAMPLES)]
    Unset {
        /// The types
        #[arg(required = true, value_name = "TYPE", value_parser = parse_type)]
        types: Vec<TypeName>,
    },
    /// Show the minimum consistency of every type that has one
    #[command(after_help = LIST_EXAMPLES)]
    List,
}

pub(super) async fn run(args: FloorArgs) -> Result<Exit, Failure> {
    let connection = &args.connection;
    match args.command {
        FloorCommand::Set { floors, waits } => {
            let names: Vec<String> = floors.iter().map(|floor| floor.object_type.to_string()).collect();
            let apply = |all: &mut FloorsByType| {
                all.extend(floors.iter().map(|floor| (floor.object_type.to_string(), floor.least)));
            };
            let zookie = change(&waits.ask(connection), &apply, &names).await?;
            waits.await_unchanged(connection, zookie).await
        }
        FloorCommand::Unset { types } => {
            let apply = |all: &mut FloorsByType| all.retain(|name, _| !types.iter().any(|gone| gone.as_str() == name));
            change(connection, &apply, &[]).await.map(|_| Exit::Done)
        }
        FloorCommand::List => {
            let answer = read(&connection.open(DEFAULT_TIMEOUT)?).await?;
            let zookie = answer.read_at.clone().unwrap_or_default().token;
            let (version, ceiling) = (answer.version, answer.max_staleness_ms.map(Duration::from_millis));
            let floors = by_type(answer)?;
            print(connection.json, version, &floors, &zookie)?;
            warn_of_loose_floors(floors.iter(), ceiling);
            Ok(Exit::Done)
        }
    }
}

// Floors as text: `payment=fully-consistent`, `catalog=5s`.

const FULLY_CONSISTENT: &str = "fully-consistent";

/// A type and its floor.
#[derive(Debug, Clone)]
pub(super) struct FloorAssignment {
    pub(super) object_type: TypeName,
    pub(super) least: Least,
}

pub(super) fn parse_assignment(text: &str) -> Result<FloorAssignment, String> {
    // A type of an OpenFGA model may have a = in its name.
    let (name, floor) =
        text.rsplit_once('=').ok_or("write it as TYPE=fully-consistent or TYPE=TIME, for example catalog=5s")?;
    let least = match floor {
        FULLY_CONSISTENT => Least::FullyConsistent(true),
        time => parse_timeout(time).map(to_least).map_err(|rule| format!("{rule}, or use {FULLY_CONSISTENT}"))?,
    };
    Ok(FloorAssignment { object_type: parse_type(name).map_err(|error| error.to_string())?, least })
}

fn to_least(bound: Duration) -> Least {
    Least::MaxStaleness(prost_types::Duration {
        seconds: i64::try_from(bound.as_secs()).expect("times on the command line are bounded by a day"),
        nanos: i32::try_from(bound.subsec_nanos()).expect("below a thousand million"),
    })
}

/// Formats a floor as `parse_assignment` reads it.
pub fn to_text(least: &Least) -> String {
    match least {
        Least::FullyConsistent(_) => FULLY_CONSISTENT.to_owned(),
        Least::MaxStaleness(bound) => format!("{:?}", Duration::try_from(*bound).unwrap_or_default()),
    }
}

/// Prints all floors.
fn print(as_json: bool, version: u64, floors: &FloorsByType, zookie: &str) -> Result<(), Failure> {
    let mut output = Output::new();
    if as_json {
        let floors: Map<String, Value> = floors.iter().map(|(name, least)| (name.clone(), to_json(least))).collect();
        output.json(&json!({ "version": version, "floors": floors, "zookie": zookie }))?;
        return output.flush();
    }
    if floors.is_empty() {
        output.line("no type has a floor")?;
    } else {
        let mut rows = table(&["TYPE", "FLOOR"]);
        for (name, least) in floors {
            rows.add_row([name.clone(), to_text(least)]);
        }
        output.table(&rows)?;
    }
    output.text(format_args!("version: {version}\nzookie: {zookie}"))?;
    output.flush()
}

fn to_json(least: &Least) -> Value {
    match least {
        Least::FullyConsistent(_) => json!({ "fully_consistent": true }),
        Least::MaxStaleness(bound) => {
            let millis = Duration::try_from(*bound).unwrap_or_default().as_millis();
            json!({ "max_staleness_ms": u64::try_from(millis).unwrap_or(u64::MAX) })
        }
    }
}

// Changes floors: reads them, and writes them back unless another change came first; then starts again.

/// The number of attempts if other changes come first.
const ATTEMPTS: usize = 5;

/// Applies `change` to the floors and prints them. Warns of types in `named` that the schema does not define. If the floors were
/// already as wanted, returns the zookie of that state.
async fn change(
    connection: &ConnectionArgs,
    change: &dyn Fn(&mut FloorsByType),
    named: &[String],
) -> Result<Option<String>, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    for _ in 0..ATTEMPTS {
        let current = read(&cluster).await?;
        let version = current.version;
        let read_at = current.read_at.clone();
        let ceiling = current.max_staleness_ms.map(Duration::from_millis);
        let before = by_type(current)?;
        let mut floors = before.clone();
        change(&mut floors);
        let (version, zookie) = if floors == before {
            (version, read_at)
        } else {
            let floor = |(name, least): (&String, &_)| Floor { object_type: name.clone(), least: Some(*least) };
            let request = SetFloorsRequest { expected_version: version, floors: floors.iter().map(floor).collect() };
            let set = cluster.write(async |node| node.consistency().set_floors(request.clone()).await);
            match set.await {
                Ok(answer) => (answer.version, answer.set_at),
                Err(error) if is_conflict(&error) => continue,
                Err(error) => return Err(error.into()),
            }
        };
        let zookie = zookie.unwrap_or_default().token;
        print(connection.json, version, &floors, &zookie)?;
        warn_of_loose_floors(floors.iter().filter(|(name, _)| named.contains(name)), ceiling);
        for name in unknown(&cluster, named).await {
            note(format_args!("note: the schema has no type {name}; the floor takes effect once it has"));
        }
        return Ok((floors == before).then_some(zookie));
    }
    Err(Failure::new("the floors were not changed: others changed them at the same time")
        .suggest(ShellCommand::new("floor list"), |list| format!("`{list}` shows them; try again")))
}

/// Warns of floors that allow older data than the cluster's maximum staleness, if the node has named that.
fn warn_of_loose_floors<'a>(floors: impl Iterator<Item = (&'a String, &'a Least)>, ceiling: Option<Duration>) {
    let Some(ceiling) = ceiling else { return };
    for (name, least) in floors {
        if matches!(least, Least::MaxStaleness(bound) if Duration::try_from(*bound).is_ok_and(|bound| bound > ceiling))
        {
            note(format_args!(
                "warning: the floor of {name}, {}, is looser than the cluster's maximum staleness of {ceiling:?} \
                 (reads.max_staleness_ms), which still applies",
                to_text(least)
            ));
        }
    }
}

fn is_conflict(error: &CallError) -> bool {
    error.reason().as_deref() == Some("SERIALIZATION_FAILURE")
}

/// The `names` that the schema does not define. A floor may be set before its type exists, so errors are ignored.
async fn unknown(cluster: &Connection, names: &[String]) -> Vec<String> {
    let request = ReflectSchemaRequest { consistency: Some(fully_consistent()), optional_filters: Vec::new() };
    let reflected = cluster.read(async |node| node.schema().reflect_schema(request.clone()).await);
    let Ok(schema) = reflected.await else { return Vec::new() };
    let is_known = |name: &&String| schema.definitions.iter().any(|definition| definition.name == **name);
    names.iter().filter(|name| !is_known(name)).cloned().collect()
}

// The floors that the cluster has.

/// Floors by the name of their type.
pub type FloorsByType = BTreeMap<String, Least>;

/// Reads all floors, with their version.
pub(super) async fn read(cluster: &Connection) -> Result<GetFloorsResponse, Failure> {
    Ok(cluster.read(async |node| node.consistency().get_floors(GetFloorsRequest {}).await).await?)
}

/// Fails for a floor that this version does not understand, since it would be lost when the others are written back.
pub fn by_type(answer: GetFloorsResponse) -> Result<FloorsByType, Failure> {
    let known = |floor: Floor| match floor.least {
        Some(least) => Ok((floor.object_type, least)),
        None => {
            Err(Failure::new(format!("the floor of {} has a kind that this version does not know", floor.object_type))
                .hint("use the same version of `quorate` as the nodes"))
        }
    };
    answer.floors.into_iter().map(known).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_is_read_as_it_is_shown() {
        for (text, shown) in [
            ("payment=fully-consistent", "fully-consistent"),
            ("tenant/catalog=5s", "5s"),
            ("catalog=250ms", "250ms"),
            ("catalog=2m", "120s"),
            ("Document=5s", "5s"),
            ("a=b=5s", "5s"),
        ] {
            let parsed = parse_assignment(text).unwrap();
            assert_eq!(to_text(&parsed.least), shown);
            assert!(text.starts_with(parsed.object_type.as_str()));
        }
        for bad in
            ["", "payment", "payment=", "=5s", "payment=full", "payment=5", "A b=5s", "payment=0s", "payment=2000m"]
        {
            parse_assignment(bad).unwrap_err();
        }
    }
}
