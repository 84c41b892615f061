//! A simulation scenario with stale DNS while clients work: the names of two nodes swap, and a third name resolves to a
//! node of a second cluster. An empty node has that stale name in its `cluster.peers`. Open connections keep their
//! hosts when DNS is correct again.

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::node::Node;
use crate::run::World;

/// The hosts of the second cluster and of the empty node, and a name without a host.
const STRANGER: usize = 20;
const EMPTY: usize = 21;
const STALE_NAME: usize = 22;

const HEALING_MS: u64 = 60_000;

impl World {
    pub fn confuse_names(&mut self) {
        self.start_outsider(STRANGER, &[STRANGER]);
        if !self.until(HEALING_MS, &mut None, |world| world.outsiders[0].has_joined()) {
            return self.stuck("the second cluster was not formed");
        }
        let (hosts, lasts) = self.net.random(|rng| {
            let mut hosts: Vec<usize> = (1..=self.nodes.len()).collect();
            hosts.shuffle(rng);
            (hosts, rng.random_range(500..4_000))
        });
        let names = [(hosts[0], hosts[1]), (hosts[1], hosts[0]), (hosts[2], STRANGER), (STALE_NAME, STRANGER)];
        self.net.tell(|| format!("fault: for {lasts} ms, names lead to other hosts: {names:?}"));
        self.net.count("stale names", 1);
        self.net.conditions(|conditions| conditions.stale_names = names.into());
        self.net.break_connections();
        self.start_outsider(EMPTY, &[EMPTY, STALE_NAME]);
        self.until(lasts, &mut None, |_| false);
        if self.outsiders[1].replica().is_some() {
            let what = "an empty node has joined the cluster behind a stale name".to_owned();
            self.net.observe(|observer| observer.violation("only the listed cluster", what));
        }
        self.outsiders[1].crash(true);

        self.net.conditions(|conditions| conditions.stale_names.clear());
        let statuses = |world: &Self| world.nodes.iter().map(Node::status).collect::<Vec<_>>();
        let before = statuses(self).into_iter().flatten().map(|status| status.last_log).max().unwrap_or(0);
        let has_healed =
            |world: &Self| statuses(world).iter().all(|it| it.as_ref().is_some_and(|it| it.committed > before));
        if !self.until(HEALING_MS, &mut None, has_healed) {
            self.net
                .observe(|observer| observer.violation("right names heal", "a node gets no new entries".to_owned()));
        }
        self.outsiders[0].crash(true);
    }

    /// Starts an empty node that is no part of this cluster, with `listed` as its `cluster.peers`.
    fn start_outsider(&mut self, host: usize, listed: &[usize]) {
        let mut node = self.nodes[0].outsider(host, listed);
        node.boot();
        self.outsiders.push(node);
    }
}
