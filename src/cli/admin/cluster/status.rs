//! `quorate cluster status`: the cluster as the asked node knows it, with the status that each member reports.

use std::time::Duration;

use futures::future::{join_all, join3};
use quorate_api::{ProblemKind, is_outage, mixed_clusters};
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::duration::parse_timeout;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note};
use quorate_wire::quorate::v1::status_response::State;
use quorate_wire::quorate::v1::{Member, Problem, StatusRequest, StatusResponse};
use tokio::time::Instant;

use super::json::to_json;
use super::lease_holders::LeaseHolders;
use super::overview::{ClusterOverview, problem_text};
use super::problems::problems;
use super::second_opinion::{ask_overview, confirm_quorum, statuses};

const EXAMPLES: &str = "\
Examples:
  quorate cluster status
  quorate cluster status --endpoint node-2:50051 --json
  quorate cluster status --check    for scripts: exit code 1 for any problem
  quorate cluster status --watch    refreshed every two seconds, with rates; q quits
  quorate cluster status --watch --interval 10s --json > status.jsonl

The first endpoint that is a member lists the members; the command then asks each of them, also through that endpoint. \
OLDEST is the oldest log index that exact reads and watches can use. LAG is the number of committed log entries that a member \
has not applied yet, or - if no reachable node knows what is committed. HASH covers the log entries that a member has applied, \
and their outcomes, but not the stored data: members at the same index must have the same hash. The exit code is 1 if \
hashes differ. \
With --check, it is also 1 if there is no leader or no quorum, if losing \
one more voter would lose the quorum, if the endpoints belong to two clusters, if a member is unresponsive, cannot be reached \
from here, has lost its data, has not caught up since its start, or is ten seconds behind, if a node lacks its read lease, \
if a source has stalled or waits for a \
confirmation, and for everything that a node warns of. Problems are reported on standard error, each with its runbook, and \
with --json in `problems`. `quorate cluster local-reads --help` explains the table of read leases.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    /// Refresh continuously: a live view on a terminal, where q quits; otherwise a new table or, with --json, a new line each
    /// time
    #[arg(long)]
    watch: bool,
    /// Time between refreshes, which is also the longest wait for a node: 500ms, 10s
    #[arg(long, value_name = "TIME", value_parser = parse_interval, default_value = "2s", requires = "watch")]
    interval: Duration,
    /// Exit with code 1 for any problem, not only if the data of members differs
    #[arg(long, conflicts_with = "watch")]
    check: bool,
}

impl StatusArgs {
    /// The time between refreshes; `None` to show the state once.
    pub(super) fn refreshed_every(&self) -> Option<Duration> {
        self.watch.then_some(self.interval)
    }
}

/// The shortest interval, to limit the load on the nodes.
const SHORTEST: Duration = Duration::from_millis(200);

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_timeout(text)?;
    if interval >= SHORTEST { Ok(interval) } else { Err(format!("use {SHORTEST:?} or more")) }
}

/// Short, so that a member that does not answer does not delay the result.
pub(super) const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks a member for the members, and then each of them.
pub(super) async fn survey(connection: &ConnectionArgs) -> Result<ClusterOverview, Failure> {
    let (node, asked) = ask_a_member(connection).await?;
    let began = Instant::now();
    let answers = join_all(asked.members.iter().map(|member| ask_member(connection, &asked, member)));
    let (answers, mut overview, endpoints) =
        join3(answers, ask_overview(&node, &asked.lineage), ask_endpoints(connection)).await;
    let mut reported = std::mem::take(&mut overview.problems);
    reported.extend(mixed_clusters(&endpoints?));
    let unreached = asked.members.iter().zip(&answers).filter_map(|(member, answer)| match answer {
        Err(Some(why)) => Some((member.node_id, why.clone())),
        Ok(_) | Err(None) => None,
    });
    let unreached = unreached.collect();
    let mut view = ClusterOverview::new(asked, answers.into_iter().map(Result::ok).collect());
    let copies = overview.notices.iter().filter(|notice| notice.code == ProblemKind::CopyFollows.code());
    view.copies = copies.map(|notice| notice.message.clone()).collect();
    let view = view.with_unreached(unreached).with_relayed(&statuses(overview)).with_reported_problems(reported);
    Ok(if problems(&view).iter().any(is_outage) { confirm_quorum(view, connection, &node, began).await } else { view })
}

/// Shows the state once.
pub(super) async fn run(connection: &ConnectionArgs, args: StatusArgs) -> Result<Exit, Failure> {
    let view = survey(connection).await?;
    let mut output = Output::new();
    if connection.json {
        let mut document = to_json(&view);
        if !view.copies.is_empty() {
            document["copies"] = view.copies.clone().into();
        }
        output.json(&document)?;
    } else {
        view.print(&mut output)?;
        LeaseHolders::of(&view).print(&mut output)?;
        view.copies.iter().try_for_each(|copy| output.line(copy))?;
        view.warnings().try_for_each(|warning| output.line(problem_text(&warning)))?;
    }
    output.flush()?;
    let problems = problems(&view);
    if !connection.json {
        // The error says that states differ, and the table is followed by what the nodes warn of.
        let is_shown = |problem: &Problem| {
            let answers =
                view.rows().any(|(member, status)| Some(member.node_id) == problem.node_id && status.is_some());
            problem.code == ProblemKind::StatesDiffer.code()
                || (problem.code == ProblemKind::NodeWarns.code() && answers)
        };
        let mut listed: Vec<&Problem> = problems.iter().filter(|problem| !is_shown(problem)).collect();
        // Mostly it follows from a node that does not answer.
        listed.sort_by_key(|problem| problem.code == ProblemKind::NoReserve.code());
        for problem in listed {
            note(format_args!("problem: {}", problem_text(problem)));
        }
    }
    match view.divergence() {
        Some(problem) => Err(Failure::new(problem).hint(
            "keep every data directory: the node in the minority may be the only one with some acknowledged writes",
        )),
        None if args.check && !problems.is_empty() => Ok(Exit::Failed),
        None => Ok(Exit::Done),
    }
}

/// The status at each endpoint that answers, if there are several.
async fn ask_endpoints(connection: &ConnectionArgs) -> Result<Vec<StatusResponse>, Failure> {
    let nodes = connection.open_each(MEMBER_TIMEOUT)?;
    if nodes.len() < 2 {
        return Ok(Vec::new());
    }
    let answers = join_all(nodes.iter().map(|node| tokio::time::timeout(MEMBER_TIMEOUT, ask(node)))).await;
    Ok(answers.into_iter().flatten().flatten().collect())
}

/// The answer of a member, or of the node that waits at its address. The error is why there is no connection, if that is
/// known.
pub(super) async fn ask_member(
    connection: &ConnectionArgs,
    asked: &StatusResponse,
    member: &Member,
) -> Result<StatusResponse, Option<String>> {
    if member.node_id == asked.node_id {
        return Ok(asked.clone());
    }
    // The member advertises this address: it may be wrong, or unreachable from here.
    let node = connection.open_at(&member.client_address, MEMBER_TIMEOUT).map_err(|_| None)?;
    let answer = node.read(async |node| node.cluster().status(StatusRequest {}).await);
    let answer = tokio::time::timeout(MEMBER_TIMEOUT, answer).await.map_err(|_| None)?;
    let status = answer.map_err(|error| error.no_connection())?;
    // Another node may now use this address, or this node may have lost its data.
    let is_same_node = status.node_id == member.node_id && status.lineage == asked.lineage;
    if is_same_node || status.state() == State::Waiting {
        return Ok(status);
    }
    Err((status.lineage != asked.lineage)
        .then(|| format!("a node of another cluster, {}, answers there", status.lineage)))
}

/// Asks the first endpoint that is a member, or, if none is, the first that answers. A node that lost its data waits,
/// and does not know the cluster of the others; a removed or fenced node knows only an old state.
pub(super) async fn ask_a_member(connection: &ConnectionArgs) -> Result<(Connection, StatusResponse), Failure> {
    let is_member =
        |status: &StatusResponse| !matches!(status.state(), State::Waiting | State::Removed | State::Fenced);
    let any = connection.open(DEFAULT_TIMEOUT)?;
    let first = ask(&any).await?;
    if is_member(&first) {
        return Ok((any, first));
    }
    for node in connection.open_each(MEMBER_TIMEOUT)? {
        match ask(&node).await {
            Ok(status) if is_member(&status) => return Ok((node, status)),
            _ => {}
        }
    }
    Ok((any, first))
}

pub(super) async fn ask(node: &Connection) -> Result<StatusResponse, Failure> {
    Ok(node.read(async |node| node.cluster().status(StatusRequest {}).await).await?)
}
