//! The leader's heartbeats.
//!
//! openraft could send heartbeats by itself, but has one setting for their interval and for the time limit of an answer.
//! At a pace that lets nearby members notice quickly that their leader is gone, no node could then lead distant members. So
//! heartbeats are triggered from here, at that pace, and the setting is only the limit (`timeouts::answer_limit`). openraft
//! sends one heartbeat at a time to each member, and combines those that become due meanwhile into one when the answer arrives.

use std::time::Duration;

use crate::leader::LeaderWatch;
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
