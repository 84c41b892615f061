//! The leader's heartbeats, and the answers to them.
//!
//! openraft could send heartbeats by itself, but waits for an answer only until the next heartbeat is due. At a pace
//! that lets nearby members notice quickly that their leader is gone, no node could then lead distant members. So
//! heartbeats are triggered from here, at that pace, and openraft has a separate limit for answers
//! (`timeouts::answer_limit`). openraft sends one heartbeat at a time to each member, and combines those that become
//! due meanwhile into one when the answer arrives.

use std::time::Duration;

use openraft::RaftState;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::vote::RaftVote as _;
use quorate_runtime::mutants::Mutant;

use crate::leader::LeaderWatch;
use crate::leader_confirmation::read_core;
use crate::openraft_types::{LogId, TypeConfig, Vote};
use crate::state_machine::Raft;

/// Sends a heartbeat every `interval` while this node leads others, for as long as the replica lives.
pub(crate) async fn send_heartbeats(raft: Raft, mut leader: LeaderWatch, interval: Duration) {
    loop {
        if leader.leads_others() {
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
            tokio::time::sleep(interval).await;
        } else if !leader.changed().await {
            return;
        }
    }
}

/// Answers an append; a heartbeat without waiting for the disk.
///
/// openraft answers even an empty append only when all earlier ones are synced. With slow disks on a majority, the leader
/// would hear nobody and fall silent. But success promises only that the node holds the leader's vote, and has the log up to
/// the entry that the append names, on disk. If both were synced before, and the core still has them after it took the
/// append, that is the answer.
pub(crate) async fn answer_append(
    raft: &Raft,
    append: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
    let vote = append.vote;
    let named = append.prev_log_id;
    let index = |id: Option<LogId>| id.map(|id| id.index);
    let is_heartbeat = append.entries.is_empty() && !Mutant::ConfirmWaitsForDisk.is_on();
    let synced = if is_heartbeat { raft.watch_log_progress().get() } else { None };
    let Some(synced) = synced.filter(|synced| {
        Vote::from_leader_id(synced.vote.leader_id, synced.vote.committed) == vote
            && index(synced.last_log_id) >= index(named)
    }) else {
        return raft.append_entries(append).await;
    };
    let still_holds = move |state: &RaftState<TypeConfig>| {
        let mut entries = named.into_iter().chain(synced.last_log_id);
        *state.vote_ref() == vote && entries.all(|id| state.log_ids.get(id.index) == Some(id))
    };
    tokio::select! {
        // In this order the core gets both requests. It must take the append, which keeps the node from standing for election.
        biased;
        answer = raft.append_entries(append) => answer,
        Some(true) = read_core(raft, still_holds) => Ok(AppendEntriesResponse::Success),
    }
}
