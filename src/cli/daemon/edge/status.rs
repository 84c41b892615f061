//! `quorate edge status` and `quorate edge remove`: list and remove the enforcement points of a store. A point is a
//! process, such as an edge, that answers checks next to an application, and that writes can wait for.

use std::time::Duration;

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT, NodeClient};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, print_answer, table};
use quorate_wire::quorate::v1::{ListPointsRequest, PointQuestion, PointStatus, RemovePointRequest};
use serde_json::{Value, json};

use super::mode;

pub(super) const EXAMPLES: &str = "\
Examples:
  quorate edge status
  quorate edge status --json                one document per line

LAG is the number of log entries that an enforcement point has not confirmed. A fenced point allows nothing, and no write \
waits for it. Nor does a write wait for an unawaited point, which keeps answering without the cluster, from data up to the age \
shown. The gateways of a point in the state shadow let requests pass, whatever the point decides. While a point distrusts a \
step of its clock, relationships that expire between the old and the new time grant nothing at that point.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate edge remove 9f2c0a1b00c0ffee

This waits until the point's lease has ended, up to three seconds. A point that still runs registers again, so stop it \
first. If you cannot, remove its key, and restart the node that `quorate edge status` shows for it.";

pub(super) async fn run(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let list = cluster.read(async |node| node.edges().list_points(ListPointsRequest {}).await).await?;
    let mut output = Output::new();
    if connection.json {
        list.points.iter().try_for_each(|point| output.json(&to_json(point, list.index)))?;
        list.modes.iter().try_for_each(|mode| output.json(&mode::to_json(mode)))?;
    } else if list.points.is_empty() {
        output.line("the store has no enforcement points")?;
    } else {
        let mut rows = table(&["NAME", "INSTANCE", "STATE", "INDEX", "LAG", "LEASE", "NODE", "VERSION", "SCOPE"]);
        for point in &list.points {
            let number = |number: u64| if number == 0 { "-".to_owned() } else { number.to_string() };
            rows.add_row([
                point.name.clone(),
                format!("{:016x}", point.instance),
                status(point),
                number(point.confirmed),
                lag(point, list.index).map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
                format!("{:.1}s", f64::from(point.lease_left_ms) / 1000.0),
                number(point.node),
                point.version.clone(),
                point.questions.iter().map(question).collect::<Vec<_>>().join(","),
            ]);
        }
        output.table(&rows)?;
    }
    if !connection.json {
        list.modes.iter().try_for_each(|mode| output.line(format_args!("mode of {}", mode::to_text(mode))))?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

/// The state of a point in one word.
fn state(point: &PointStatus) -> &'static str {
    match (point.fenced, point.max_staleness_ms, point.lease_left_ms) {
        (true, _, _) => "fenced",
        (false, 1.., _) => "unawaited",
        (false, 0, 0) => "silent",
        (false, 0, _) if point.shadow => "shadow",
        (false, 0, _) => "enforcing",
    }
}

/// The state for people, with the age up to which an unawaited point may decide by an old state.
fn status(point: &PointStatus) -> String {
    let state = state(point);
    let shadow = if point.shadow && state != "shadow" { ", shadow" } else { "" };
    let distrust = match point.clock_jump_ms {
        0 => String::new(),
        jump => format!(", distrusts a clock jump of {:+}s", jump / 1000),
    };
    match state {
        "unawaited" => format!("unawaited {:?}{shadow}{distrust}", Duration::from_millis(point.max_staleness_ms)),
        other => format!("{other}{shadow}{distrust}"),
    }
}

/// The number of entries that the point has not confirmed; `None` if it has confirmed nothing to the leader.
fn lag(point: &PointStatus, index: u64) -> Option<u64> {
    (point.confirmed > 0 && !point.fenced).then(|| index.saturating_sub(point.confirmed))
}

fn question(question: &PointQuestion) -> String {
    let PointQuestion { resource_type, permission } = question;
    if permission.is_empty() { resource_type.clone() } else { format!("{resource_type}#{permission}") }
}

fn to_json(point: &PointStatus, index: u64) -> Value {
    json!({
        "name": point.name,
        "instance": format!("{:016x}", point.instance),
        "state": state(point),
        "shadow": point.shadow,
        "index": point.confirmed,
        "lag": lag(point, index),
        "lease_left_ms": point.lease_left_ms,
        "max_staleness_ms": Some(point.max_staleness_ms).filter(|age| *age > 0),
        "clock_jump_ms": Some(point.clock_jump_ms).filter(|jump| *jump != 0),
        "registered_at": point.registered_at,
        "node": point.node,
        "version": point.version,
        "scope": point.questions.iter().map(question).collect::<Vec<_>>(),
    })
}

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(super) struct RemoveArgs {
    /// Instance of the point, as `quorate edge status` shows it
    #[arg(value_name = "INSTANCE", value_parser = parse_instance)]
    instance: u64,
}

fn parse_instance(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "it is in the column INSTANCE of `quorate edge status`".to_owned())
}

pub(super) async fn remove(connection: &ConnectionArgs, args: RemoveArgs) -> Result<Exit, Failure> {
    const TIMEOUT: Duration = Duration::from_secs(15);
    let cluster = connection.open(TIMEOUT)?;
    let instance = args.instance;
    let remove = |node: NodeClient| async move { node.edges().remove_point(RemovePointRequest { instance }).await };
    cluster.write(remove).await?;
    let name = format!("{instance:016x}");
    print_answer(connection.json, json!({ "removed": name }), format_args!("point {name} was removed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_the_state_and_lag_of_an_enforcement_point() {
        let point = PointStatus { confirmed: 40, lease_left_ms: 2100, ..PointStatus::default() };
        let silent = PointStatus { lease_left_ms: 0, ..point.clone() };
        let fenced = PointStatus { fenced: true, ..silent.clone() };
        let unawaited = PointStatus { max_staleness_ms: 60_000, ..silent.clone() };
        let shown = [&point, &silent, &fenced, &unawaited].map(|point| (state(point), lag(point, 42)));
        let expected = [("enforcing", Some(2)), ("silent", Some(2)), ("fenced", None), ("unawaited", Some(2))];
        assert_eq!(shown, expected);
        assert_eq!([&point, &unawaited].map(status), ["enforcing", "unawaited 60s"]);
        let distrusting = PointStatus { clock_jump_ms: -7_200_000, ..point.clone() };
        assert_eq!(status(&distrusting), "enforcing, distrusts a clock jump of -7200s");
        let in_shadow = [point, unawaited].map(|point| status(&PointStatus { shadow: true, ..point }));
        assert_eq!(in_shadow, ["shadow", "unawaited 60s, shadow"]);
        assert_eq!(parse_instance("9f2c0a1b00c0ffee"), Ok(0x9f2c_0a1b_00c0_ffee));
        assert!(parse_instance("gateway").is_err());
    }
}
