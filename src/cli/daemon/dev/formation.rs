//! Forms one cluster with a leader from running nodes, also after an earlier start was interrupted at any point.

use std::future::Future;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_cli_admin::cluster::state_name;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{counted, print_line};
use quorate_cli_common::tls::TlsArgs;
use quorate_cli_common::wait_notes::WaitNotes;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::quorate::v1::join_progress::Stage;
use quorate_wire::quorate::v1::status_response::State;
use quorate_wire::quorate::v1::{
    InitRequest, JoinRequest, RemoveRequest, StatusRequest, StatusResponse, UpgradeRequest,
};

use super::layout::NodeLayout;

/// The time limit for a call to a node on this machine, which may be busy.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for several elections on a busy machine.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const JOIN_TIMEOUT: Duration = Duration::from_secs(600);
/// The time between two checks for an expected change.
const POLL: Duration = Duration::from_millis(100);

/// What remains to be done, according to the status of every node.
#[derive(Debug, PartialEq, Eq)]
enum FormationPlan {
    /// There is no cluster yet: initialise the first node, and let all others join.
    Found,
    /// There is a cluster: the nodes at these positions must still become voters.
    Complete(Vec<usize>),
}

/// Makes all nodes voters of one cluster, and returns the number of its leader.
pub(super) async fn form(node_layouts: &[NodeLayout], key: &str, directory: &Path) -> Result<u16, Failure> {
    let mut node_status = Vec::new();
    for node_layout in node_layouts {
        node_status.push(status(node_layout, key).await?);
    }
    let to_join = match plan(&node_status).map_err(|problem| start_over(&problem, directory))? {
        FormationPlan::Found => {
            init_cluster(&node_layouts[0], key).await?;
            (1..node_layouts.len()).collect()
        }
        FormationPlan::Complete(missing) => missing,
    };
    let settled: Vec<_> =
        (0..node_layouts.len()).filter(|at| !to_join.contains(at)).map(|at| &node_layouts[at]).collect();
    let leader = wait_for_leader(&settled, key, directory).await?;
    if let ([only], [_, ..]) = (settled.as_slice(), to_join.as_slice()) {
        raise_level(only, key).await?;
    }
    let mut peers: Vec<_> = settled.iter().map(|node_layout| node_layout.peer.to_string()).collect();
    for at in to_join {
        if node_status[at].state() == State::Waiting {
            remove_lost_member(settled[0], &node_layouts[at], key).await?;
        }
        join(&node_layouts[at], &peers, key).await?;
        peers.push(node_layouts[at].peer.to_string());
    }
    let voters = counted(node_layouts.len() as u64, "node votes", "nodes vote");
    print_line(format_args!("{voters}; node {leader} leads"))?;
    Ok(leader)
}

fn plan(node_status: &[StatusResponse]) -> Result<FormationPlan, String> {
    let mut lineages: Vec<_> = node_status
        .iter()
        .filter(|s| s.state() != State::Waiting && !s.lineage.is_empty())
        .map(|s| &s.lineage)
        .collect();
    lineages.dedup();
    match lineages.as_slice() {
        [] => return Ok(FormationPlan::Found),
        [_] => {}
        _ => return Err("the nodes belong to different clusters".to_owned()),
    }
    let mut missing = Vec::new();
    for (at, node) in node_status.iter().enumerate() {
        match node.state() {
            State::Waiting | State::Learner => missing.push(at),
            State::Follower | State::Candidate | State::Leader => {}
            state @ (State::Unspecified | State::Faulted | State::Removed | State::Fenced) => {
                return Err(format!("node {} is {}", at + 1, state_name(state)));
            }
        }
    }
    if missing.len() == node_status.len() {
        return Err("no node has a vote".to_owned());
    }
    Ok(FormationPlan::Complete(missing))
}

/// Forms a cluster of this node. On a busy machine, the call may fail before the node has elected itself; the node goes on
/// with that.
async fn init_cluster(node_layout: &NodeLayout, key: &str) -> Result<(), Failure> {
    let node = connect(node_layout, key, CALL_TIMEOUT)?;
    let lineage = match node.write(async |node| node.cluster().init(InitRequest {}).await).await {
        Ok(formed) => formed.lineage,
        Err(error) => {
            let lineage = status(node_layout, key).await?.lineage;
            if lineage.is_empty() {
                return Err(error.into());
            }
            lineage
        }
    };
    print_line(format_args!("Formed cluster {lineage} on node {}", node_layout.number))
}

/// Gives a cluster that is still being formed the newest feature level. After an interrupted `init`, its node raises the level
/// only to the oldest that serves data.
async fn raise_level(node_layout: &NodeLayout, key: &str) -> Result<(), Failure> {
    let found = status(node_layout, key).await?;
    if found.feature_level < found.highest_feature_level {
        let node = connect(node_layout, key, CALL_TIMEOUT)?;
        node.write(async |node| node.cluster().upgrade(UpgradeRequest { to: 0 }).await).await?;
    }
    Ok(())
}

/// Removes the old id of a node that lost its data, for example because its directory was deleted. The node can join only
/// as a new member, and only after the old id is removed.
async fn remove_lost_member(settled: &NodeLayout, node_layout: &NodeLayout, key: &str) -> Result<(), Failure> {
    let peer = node_layout.peer.to_string();
    for lost in status(settled, key).await?.members.iter().filter(|member| member.peer_address == peer) {
        let number = node_layout.number;
        let node_id = lost.node_id;
        print_line(format_args!(
            "Node {number} has lost its data: node id {node_id} is removed, and node {number} joins with a new id"
        ))?;
        let member = connect(settled, key, JOIN_TIMEOUT)?;
        let gone = member.write(async |node| node.cluster().remove(RemoveRequest { node_id }).await).await;
        gone.map_err(|error| Failure::from(error).at(format_args!("node id {node_id} cannot be removed")))?;
    }
    Ok(())
}

async fn join(node_layout: &NodeLayout, peers: &[String], key: &str) -> Result<(), Failure> {
    let number = node_layout.number;
    let node = connect(node_layout, key, JOIN_TIMEOUT)?;
    let request = JoinRequest { peers: peers.to_vec(), learner: false };
    let mut stream = node
        .read(async |node| node.cluster().join(request.clone()).await)
        .await
        .map_err(|error| Failure::from(error).at(format_args!("node {number} cannot join")))?;
    let mut notes = WaitNotes::default();
    while let Some(step) = stream.message().await.map_err(CallError::in_stream)? {
        if step.stage() == Stage::Voter {
            return print_line(format_args!("Node {number} joined as node id {}", step.node_id));
        }
        notes.note(format!("node {number} has no vote yet; its log is {}", node_layout.log.display()));
    }
    Err(Failure::new(format!(
        "node {number} stopped joining before it had a vote; its log is {}",
        node_layout.log.display()
    ))
    .hint("start again to continue the join"))
}

async fn wait_for_leader(node_layouts: &[&NodeLayout], key: &str, directory: &Path) -> Result<u16, Failure> {
    let leader = poll(LEADER_TIMEOUT, "the nodes have no leader yet", || async {
        for node_layout in node_layouts {
            if status(node_layout, key).await?.state() == State::Leader {
                return Ok(Some(node_layout.number));
            }
        }
        Ok(None)
    });
    match leader.await? {
        Some(leader) => Ok(leader),
        None => Err(start_over("the nodes could not agree on a leader", directory)),
    }
}

fn start_over(problem: &str, directory: &Path) -> Failure {
    let fresh = ShellCommand::new("dev --fresh --dir").path(directory);
    Failure::new(format!("{problem}; their logs are in {}", directory.display()))
        .hint(format!("if the data is not needed: {fresh}"))
}

/// Asks repeatedly until there is an answer; `None` if the time limit passes first.
async fn poll<T, F, Answer>(timeout: Duration, why: &str, ask: F) -> Result<Option<T>, Failure>
where
    F: Fn() -> Answer,
    Answer: Future<Output = Result<Option<T>, Failure>>,
{
    let end = Instant::now() + timeout;
    let mut notes = WaitNotes::default();
    loop {
        if let Some(answer) = ask().await? {
            return Ok(Some(answer));
        }
        if Instant::now() >= end {
            return Ok(None);
        }
        notes.note(why.to_owned());
        tokio::time::sleep(POLL).await;
    }
}

async fn status(node_layout: &NodeLayout, key: &str) -> Result<StatusResponse, Failure> {
    let node = connect(node_layout, key, CALL_TIMEOUT)?;
    Ok(node.read(async |node| node.cluster().status(StatusRequest {}).await).await?)
}

fn connect(node_layout: &NodeLayout, key: &str, timeout: Duration) -> Result<Connection, Failure> {
    Connection::new(&[node_layout.client.to_string()], &TlsArgs::default(), Some(key), timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_status(state: State, lineage: &str) -> StatusResponse {
        StatusResponse { state: state.into(), lineage: lineage.to_owned(), ..StatusResponse::default() }
    }

    #[test]
    fn formation_resumes_an_interrupted_start_where_possible() {
        use State::{Candidate, Faulted, Follower, Leader, Learner, Waiting};
        let complete = |missing: &[usize]| Some(FormationPlan::Complete(missing.to_vec()));
        for (states, expected) in [
            (vec![(Waiting, ""), (Waiting, ""), (Waiting, "")], Some(FormationPlan::Found)),
            (vec![(Follower, "a"), (Leader, "a"), (Follower, "a")], complete(&[])),
            (vec![(Candidate, "a"), (Waiting, ""), (Waiting, "")], complete(&[1, 2])),
            (vec![(Leader, "a"), (Learner, "a"), (Waiting, "")], complete(&[1, 2])),
            (vec![(Waiting, ""), (Follower, "a"), (Leader, "a")], complete(&[0])),
            (vec![(Leader, "a"), (Leader, "b"), (Waiting, "")], None),
            (vec![(Learner, "a"), (Waiting, "")], None),
            (vec![(Leader, "a"), (Faulted, "a")], None),
        ] {
            let nodes: Vec<_> = states.iter().map(|(state, lineage)| node_status(*state, lineage)).collect();
            assert_eq!(plan(&nodes).ok(), expected, "{states:?}");
        }
    }
}
