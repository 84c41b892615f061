//! A simulation scenario: nodes with `cluster.peers` (a minority of the voters, and perhaps learners) lose their
//! volumes while clients work, and must replace their old members without an operator. They still have `cluster.form`,
//! as if an operator had forgotten to remove it.

use quorate_raft::ReplicaStatus;
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::net::Conditions;
use crate::node::Node;
use crate::run::World;

/// How long the nodes may take to replace the members, once nothing disturbs them.
const HEALING_MS: u64 = 90_000;

impl World {
    /// Empties as many voters at once as the cluster survives, and perhaps a learner.
    pub fn lose_volumes(&mut self) {
        let (voters, count) = (self.voters, self.nodes.len());
        let (lost, isolation, crashes) = self.net.random(|rng| {
            let mut lost: Vec<usize> = (1..=voters).collect();
            // The first is the one that may form a cluster.
            let kept_in_place = usize::from(rng.random_bool(0.4));
            lost[kept_in_place..].shuffle(rng);
            lost.truncate(voters / 2);
            lost.extend((voters + 1..=count).filter(|_| rng.random_bool(0.3)));
            (lost, if rng.random_bool(0.5) { rng.random_range(1_500..5_000) } else { 0 }, rng.random_range(0..4))
        });
        self.net.tell(|| format!("fault: nodes {lost:?} lose their volumes, and are cut off for {isolation} ms"));
        self.net.count("volumes lost", lost.len() as u64);
        for host in &lost {
            let node = &mut self.nodes[host - 1];
            node.crash(true);
            node.wipe();
            node.list_voters(1..=voters);
            node.boot();
            let others = (1..=count).filter(|other| !lost.contains(other));
            self.net.conditions(|conditions| {
                conditions.cut.extend(others.flat_map(|other| [(*host, other), (other, *host)]))
            });
        }
        self.watch_voters(isolation, |_| false);
        self.net.conditions(|conditions| *conditions = Conditions::default());
        // At any step of a replacement: an empty node, or any other.
        for _ in 0..crashes {
            let (pause, host, down) = self.net.random(|rng| {
                let host = if rng.random_bool(0.5) { lost[0] } else { rng.random_range(1..=count) };
                (rng.random_range(0..1_500), host, rng.random_range(5..500))
            });
            self.watch_voters(pause, |_| false);
            self.net.tell(|| format!("fault: node {host} is down for {down} ms"));
            self.nodes[host - 1].crash(true);
            self.watch_voters(down, |_| false);
            self.nodes[host - 1].boot();
        }
        let is_whole = |leader: ReplicaStatus| leader.members.len() == count && votes(&leader) == voters;
        if !self.watch_voters(HEALING_MS, |world| {
            world.nodes.iter().all(Node::has_joined) && world.leader().is_some_and(is_whole)
        }) {
            self.stuck("empty nodes do not replace their members");
        }
    }

    /// Runs until `done`, while the cluster must keep all its voters but one.
    fn watch_voters(&mut self, ms: u64, done: impl Fn(&Self) -> bool) -> bool {
        self.until(ms, &mut None, |world| {
            if let Some(left) = world.leader().map(|leader| votes(&leader)).filter(|left| left + 1 < world.voters) {
                let what = format!("{left} of {} voters are left", world.voters);
                world.net.observe(|observer| observer.violation("one voter at a time", what));
            }
            done(world)
        })
    }
}

fn votes(status: &ReplicaStatus) -> usize {
    status.members.iter().filter(|member| member.voter).count()
}
