//! `quorate cluster join`: follows the node until it has a vote, or has caught up as a learner.

use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use quorate_api::warnings_of;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT, NO_TIME_LIMIT, arriving, parse_endpoint};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_answer, progress};
use quorate_cli_common::tls::{HTTP, HTTPS};
use quorate_runtime::telemetry::WarningKind;
use quorate_wire::quorate::v1::join_progress::Stage;
use quorate_wire::quorate::v1::{JoinProgress, JoinRequest, ReportRequest};
use serde_json::json;
use tonic::Code;

use super::status::ask;

const EXAMPLES: &str = "\
Examples:
  quorate cluster join --endpoint node-4:50051 --peer node-1:50151 --peer node-2:50151
  quorate cluster join --endpoint node-5:50051 --peer node-1:50151 --learner    reads only, no vote

--endpoint is the new node, which must have an empty data directory; --peer is the peer address of a member. To continue an \
interrupted join, repeat the command.

To replace a node, move its data directory away, remove its old id with `quorate cluster remove`, then join it. `quorate \
cluster promote` gives a learner a vote.

On a member with a new address, the command confirms that the process at its old address has stopped permanently. So keep the \
command out of boot scripts: a clone of that machine could form a second quorum (split brain).";

/// The time between two progress messages if there is no progress bar.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The time within which a leader normally contacts a new node.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct JoinArgs {
    /// Peer address of a member; repeat the flag for several
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_peer)]
    peer: Vec<String>,
    /// Keep the node a learner: it has all data and serves every read, but has no vote
    #[arg(long)]
    learner: bool,
}

/// `HOST:PORT`, also with a scheme, as endpoints have one. Whether nodes use TLS with each other depends on their
/// certificates.
fn parse_peer(text: &str) -> Result<String, String> {
    let address = parse_endpoint(text)?;
    let bare = [HTTPS, HTTP].into_iter().find_map(|scheme| address.strip_prefix(scheme)).map(str::to_owned);
    Ok(bare.unwrap_or(address))
}

/// Explains why the node was not admitted. The usual hint is about calls to members, but this one went to a new node.
fn refused(error: CallError) -> Failure {
    let is_refused = error.code() == Code::Unavailable && !error.reached_no_server();
    let failure = Failure::from(error);
    if !is_refused {
        return failure;
    }
    failure.hint(
        "is --peer the address for other nodes, not for clients, of a running member? `quorate cluster status` lists \
         them under PEERS",
    )
}

pub(super) async fn run(connection: &ConnectionArgs, args: JoinArgs) -> Result<Exit, Failure> {
    connection.require_one_endpoint()?;
    let cluster = connection.open(NO_TIME_LIMIT)?;
    let request = JoinRequest { peers: args.peer, learner: args.learner };
    let mut stream = cluster.read(async |node| node.cluster().join(request.clone()).await).await.map_err(refused)?;
    let bar = progress(None);
    // The call's own time limit ends with the first answer, but the stream continues. A node may have to fetch a large
    // snapshot first.
    let until = Instant::now() + connection.timeout_or(NO_TIME_LIMIT);
    let mut waits = "no progress was reported".to_owned();
    let mut reported_at = Instant::now();
    let started = Instant::now();
    let mut unreached = None;
    let (mut disk_warning, mut disk_checked_at) = (None, started);
    loop {
        let message = arriving(async { stream.message().await.map_err(CallError::in_stream) });
        let next = tokio::time::timeout_at(until.into(), message).await;
        let next = next.map_err(|_| {
            Failure::new(format!("the node did not join within the time limit; the join continues: {waits}"))
                .hint("repeat the command to follow its progress")
        })?;
        let Some(step) = next.map_err(refused)? else { break };
        match step.stage() {
            Stage::Unspecified => {}
            Stage::Admitted => bar.set_message(format!("admitted as node {}", step.node_id)),
            Stage::CatchingUp => {
                waits = waits_for(&step);
                if step.leader_id == 0 && started.elapsed() >= CONTACT_TIMEOUT {
                    if unreached.is_none() {
                        unreached = why_unreached(connection).await;
                    }
                    waits.extend(unreached.as_deref());
                }
                if disk_checked_at.elapsed() >= CONTACT_TIMEOUT {
                    disk_warning = ask_disk_warning(connection).await;
                    disk_checked_at = Instant::now();
                }
                waits.extend(disk_warning.as_deref());
                bar.set_message(waits.clone());
                if bar.is_hidden() && reported_at.elapsed() >= PROGRESS_INTERVAL {
                    note(&waits);
                    reported_at = Instant::now();
                }
            }
            Stage::Voter | Stage::Learner => {
                bar.finish_and_clear();
                let done = done(connection, &step);
                note_former_id(connection, step.node_id).await;
                return done;
            }
        }
    }
    bar.finish_and_clear();
    Err(Failure::new("the node stopped reporting before it had joined").hint("repeat the command to continue"))
}

/// Describes what the node still waits for, and from which node.
fn waits_for(step: &JoinProgress) -> String {
    let from = match step.leader_id {
        0 => "the leader, which it has not found yet".to_owned(),
        leader => format!("the leader, node {leader}"),
    };
    let waits = format!("node {} waits for {from}", step.node_id);
    match (step.snapshot_bytes, step.snapshot_total_bytes) {
        (Some(bytes), Some(total)) if bytes < total => {
            let bytes = HumanBytes(bytes);
            let total = HumanBytes(total);
            let node = step.node_id;
            let from = step.snapshot_from;
            format!("node {node} waits for a snapshot from node {from}: {bytes} of {total} received")
        }
        (Some(_), Some(total)) => {
            format!("node {} has received a snapshot of {} and is checking it", step.node_id, HumanBytes(total))
        }
        (_, _) => match step.target_index.saturating_sub(step.applied_index) {
            0 => format!("{waits}: it has the known log entries, up to {}", step.applied_index),
            behind => format!("{waits}: {behind} log entries are missing, up to {}", step.target_index),
        },
    }
}

/// What to add about a node that the leader has admitted, but not contacted: its advertised address, and whether that works.
async fn why_unreached(connection: &ConnectionArgs) -> Option<String> {
    let node = connection.open(CONTACT_TIMEOUT).ok()?;
    let report = node.read(async |node| node.cluster().report(ReportRequest {}).await).await.ok()?;
    let settings: toml::Table = toml::from_str(&report.settings).ok()?;
    let address = settings.get("peer")?.get("advertise")?.as_str()?;
    let probe = match tokio::time::timeout(CONTACT_TIMEOUT, tokio::net::TcpStream::connect(address)).await {
        Ok(Ok(_)) => "the port is open".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".to_owned(),
    };
    Some(format!(
        ". The leader has not reached the node's peer.advertise, {address} (from this machine: {probe}). Check that setting, \
         firewalls and certificates; `quorate cluster status` at a member shows the leader's error"
    ))
}

/// What to add about a node whose disk is filling up. Unlike a snapshot, the log does not announce its size.
async fn ask_disk_warning(connection: &ConnectionArgs) -> Option<String> {
    let status = ask(&connection.open(CONTACT_TIMEOUT).ok()?).await.ok()?;
    let warning = warnings_of(&status).find(|problem| problem.warning == WarningKind::DiskFull.code())?;
    Some(format!("; {}. A node below its reserve gets no vote that the quorum would need", warning.message))
}

/// Tells the user about an old id of the node. A node that lost its data gets a new id; the old one stays a member, and
/// counts in every majority, until it is removed. Members refuse the join until then, except those of an earlier
/// version.
async fn note_former_id(connection: &ConnectionArgs, node_id: u64) {
    // Ignore errors: the node has joined anyway.
    let Ok(node) = connection.open(DEFAULT_TIMEOUT) else { return };
    let Ok(status) = ask(&node).await else { return };
    let Some(own) = status.members.iter().find(|member| member.node_id == node_id) else { return };
    for former in status.members.iter().filter(|member| member.node_id != node_id) {
        if former.peer_address == own.peer_address {
            note(format_args!(
                "note: node {0} is a member with the same address. If this node was node {0} before it lost its data, \
                 remove the old id, which still counts as a member that is down: quorate cluster remove {0}",
                former.node_id
            ));
        }
    }
}

fn done(connection: &ConnectionArgs, step: &JoinProgress) -> Result<Exit, Failure> {
    let node_id = step.node_id;
    let what = if step.stage() == Stage::Learner { "is a learner, a member without a vote" } else { "is a voter" };
    print_answer(
        connection.json,
        json!({
            "node_id": node_id,
            "applied_index": step.applied_index,
            "voter": step.stage() == Stage::Voter,
        }),
        format_args!("node {node_id} {what}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_member_may_be_written_as_an_endpoint() {
        for same in ["node-1:50151", "https://node-1:50151", " http://node-1:50151/"] {
            assert_eq!(parse_peer(same).as_deref(), Ok("node-1:50151"));
        }
        parse_peer("node-1").expect_err("without a port");
    }

    #[test]
    fn a_join_that_reaches_no_member_hints_at_the_peer_address() {
        let refusal = |code| CallError::in_stream(tonic::Status::new(code, "no member admitted this node"));
        assert!(refused(refusal(Code::Unavailable)).whole().contains("PEERS"));
        assert!(!refused(refusal(Code::PermissionDenied)).whole().contains("PEERS"));
    }

    #[test]
    fn join_progress_names_the_awaited_leader_entries_or_snapshot() {
        let log = JoinProgress { node_id: 4, applied_index: 20, target_index: 50, ..JoinProgress::default() };
        let led = JoinProgress { leader_id: 2, ..log };
        let coming = JoinProgress {
            snapshot_bytes: Some(3 << 20),
            snapshot_total_bytes: Some(8 << 20),
            snapshot_from: 3,
            ..led
        };
        for (step, expected) in [
            (log, "node 4 waits for the leader, which it has not found yet: 30 log entries are missing, up to 50"),
            (led, "node 4 waits for the leader, node 2: 30 log entries are missing, up to 50"),
            (
                JoinProgress { target_index: 20, ..led },
                "node 4 waits for the leader, node 2: it has the known log entries, up to 20",
            ),
            (coming, "node 4 waits for a snapshot from node 3: 3.00 MiB of 8.00 MiB received"),
            (
                JoinProgress { snapshot_bytes: Some(8 << 20), ..coming },
                "node 4 has received a snapshot of 8.00 MiB and is checking it",
            ),
        ] {
            assert_eq!(waits_for(&step), expected);
        }
    }
}
