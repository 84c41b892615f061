//! Simulates an operator's actions on members' volumes while clients work: restoring an old disk image, starting a copy
//! elsewhere, replacing a member by an empty node, or losing volumes. A run has at most one of these, after its other
//! faults. The reason: an old image is detected only by the leader that got the node's acknowledgements, and a copy
//! only while its original answers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_raft::{Fence, MemberChange, ReplicaStatus, Role};
use quorate_runtime::clock::monotonic;
use rand::RngExt;

use crate::invariants::{fences, one_process};
use crate::net::{Conditions, address_of};
use crate::run::World;

/// How long each step may take, in milliseconds.
const STEP_LIMIT_MS: u64 = 60_000;
/// How long a node may take to find that it must be fenced.
const FENCE_LIMIT_MS: u64 = 10_000;

impl World {
    /// Does one of these things, or none.
    pub fn handle_volumes(&mut self) {
        let choice = if self.nodes[0].lists_voters() { 3 } else { self.net.random(|rng| rng.random_range(0..8)) };
        if choice > 3 {
            return;
        }
        if !self.until(STEP_LIMIT_MS, &mut None, Self::is_calm) {
            return self.stuck("the nodes do not agree on a leader after all faults");
        }
        // The first node founded the cluster, and others join through it.
        let host = self.net.random(|rng| rng.random_range(2..=self.nodes.len()));
        match choice {
            0 => self.put_back_old_image(host),
            1 => self.start_copy(host),
            2 => self.replace(host),
            _ => self.lose_volumes(),
        }
    }

    fn status_of(&self, host: usize) -> Option<ReplicaStatus> {
        self.nodes[host - 1].status()
    }

    fn fence_of(&self, host: usize) -> Option<Fence> {
        let fence = self.nodes[host - 1].replica()?.fencing().fence();
        fence.borrow().clone()
    }

    /// The status of the leader of the latest term.
    pub fn leader(&self) -> Option<ReplicaStatus> {
        let all = (1..=self.nodes.len()).filter_map(|host| self.status_of(host));
        all.filter(|status| status.role == Role::Leader).max_by_key(|status| status.term)
    }

    pub fn is_calm(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let follows = |status: ReplicaStatus| status.term == leader.term && status.leader == Some(leader.node_id);
        (1..=self.nodes.len()).all(|host| self.status_of(host).is_some_and(follows))
    }

    pub fn wait(&mut self, ms: u64) {
        self.until(ms, &mut None, |_| false);
    }

    fn put_back_old_image(&mut self, host: usize) {
        let (Some(before), Some(leader)) = (self.status_of(host), self.leader()) else { return };
        if before.node_id == leader.node_id {
            return;
        }
        let image = self.nodes[host - 1].image();
        let end = leader.last_log.max(before.last_log);
        let has_acknowledged_more = |world: &Self| {
            let members = world.leader().filter(|now| now.term == leader.term).map(|now| now.members);
            members.into_iter().flatten().any(|member| member.node_id == before.node_id && member.matched > Some(end))
        };
        if !self.until(FENCE_LIMIT_MS, &mut None, has_acknowledged_more) {
            return;
        }
        // A snapshot counts as synced with the next heartbeat.
        self.wait(500);
        self.net.tell(|| format!("fault: node {host} is put back to index {}", before.last_log));
        self.net.count("old images", 1);
        self.nodes[host - 1].crash(true);
        self.nodes[host - 1].put_back(image);
        self.nodes[host - 1].boot();
        if self.until(FENCE_LIMIT_MS, &mut None, |world| world.fence_of(host).is_some()) {
            self.wait(100);
            self.nodes[host - 1].crash(true);
            self.nodes[host - 1].boot();
            self.until(STEP_LIMIT_MS, &mut None, |world| world.status_of(host).is_some());
            // By the record on its disk: no answer of the leader has arrived yet.
            fences::expect_lost_entries(&self.net, host, self.fence_of(host).as_ref());
        } else if self.leader().is_some_and(|now| now.term == leader.term) {
            fences::expect_lost_entries(&self.net, host, None);
        }
        self.replace(host);
    }

    fn start_copy(&mut self, original: usize) {
        let host = self.nodes.len() + 1;
        let leader = self.leader().map(|leader| leader.node_id);
        let leads = self.status_of(original).map(|status| status.node_id) == leader;
        // Then only the leader can find the original.
        let is_cut_off = !leads && self.net.random(|rng| rng.random_bool(0.5));
        if is_cut_off {
            self.net.conditions(|conditions| conditions.cut.extend([(host, original), (original, host)]));
        }
        self.net.tell(|| format!("fault: node {host} is a copy of node {original}; cut off from it: {is_cut_off}"));
        self.net.count("copies", 1);
        let mut copy = self.nodes[original - 1].copy_to(host);
        copy.boot();
        self.nodes.push(copy);
        self.until(2 * FENCE_LIMIT_MS, &mut None, |world| world.fence_of(host).is_some());
        let members = self.leader().map(|leader| leader.members).unwrap_or_default();
        let is_member = members.iter().any(|member| member.address.peer == address_of(host));
        one_process::expect_copy(&self.net, host, self.fence_of(host).as_ref(), is_member);
        self.nodes[host - 1].crash(false);
        self.net.conditions(|conditions| *conditions = Conditions::default());
        // Until the answers to it have arrived.
        self.wait(500);
        self.nodes.pop();
    }

    /// Removes the member while it runs, and joins an empty node at its address.
    fn replace(&mut self, host: usize) {
        if self.remove(host).is_some() {
            self.join_empty(host);
        }
    }

    /// Removes a member, which goes on running; `None` if it was not removed.
    pub fn remove(&mut self, host: usize) -> Option<()> {
        let (status, first) = (self.status_of(host)?, self.nodes[0].replica()?);
        self.net.tell(|| format!("fault: node {host} is replaced"));
        self.net.count("members replaced", 1);
        let change = MemberChange::Remove { node_id: status.node_id };
        let removal = self.nodes[0].spawn(async move {
            while first.members().change_members(change, monotonic() + Duration::from_secs(5)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        if !self.until(STEP_LIMIT_MS, &mut None, |_| removal.is_finished()) {
            self.stuck("a member cannot be removed");
            return None;
        }
        Some(())
    }

    /// Joins an empty node at the address of one that was removed.
    pub fn join_empty(&mut self, host: usize) {
        self.nodes[host - 1].crash(false);
        self.nodes[host - 1].wipe();
        self.nodes[host - 1].boot();
        if !self.until(STEP_LIMIT_MS, &mut None, |world| world.nodes[host - 1].has_joined()) {
            self.stuck("an empty node cannot take the place of a removed one");
        }
    }
}

/// Makes `to` a copy of the directory `from`, whatever it held before.
pub fn copy_directory(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).expect("the run's folder is writable");
    }
    fs::create_dir_all(to).expect("the run's folder is writable");
    for entry in fs::read_dir(from).expect("the node has a directory") {
        let entry = entry.expect("readable");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("the run's folder is writable");
        }
    }
}
