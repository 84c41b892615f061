//! Injects network faults, such as partitions of several shapes. Each fault heals its own cuts. `luck` is the random
//! number that decides a fault's choices, such as the order of the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::json;

use super::injection::Injection;
use crate::cluster::{Network, SystemError};
use crate::workload::RunContext;

/// All nodes, in an order that follows from `luck`.
pub(super) fn shuffled(size: usize, luck: u64) -> Vec<usize> {
    let mut nodes: Vec<usize> = (1..=size).collect();
    nodes.shuffle(&mut StdRng::seed_from_u64(luck));
    nodes
}

/// Cuts everything between `some` and `others`.
pub(super) fn both_ways(some: &[usize], others: &[usize]) -> Vec<(usize, usize)> {
    let pairs = |from: &[usize], to: &[usize]| -> Vec<(usize, usize)> {
        from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))).collect()
    };
    [pairs(some, others), pairs(others, some)].concat()
}

/// Cuts two halves off from each other; the first node hears both.
pub(super) fn bridge(nodes: &[usize]) -> Vec<(usize, usize)> {
    let (one, other) = nodes[1..].split_at((nodes.len() - 1) / 2);
    both_ways(one, other)
}

/// Cuts after which each node hears only the one before and the one after it.
pub(super) fn ring(nodes: &[usize]) -> Vec<(usize, usize)> {
    let size = nodes.len();
    let apart = |a: usize, b: usize| a != b && (a + 1) % size != b && (b + 1) % size != a;
    let places = (0..size).flat_map(|a| (0..size).map(move |b| (a, b)));
    places.filter(|(a, b)| apart(*a, *b)).map(|(a, b)| (nodes[a], nodes[b])).collect()
}

/// For each receiver, the senders that it does not hear.
fn by_receiver(cuts: &[(usize, usize)]) -> BTreeMap<usize, Vec<usize>> {
    let mut receivers: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (from, to) in cuts {
        receivers.entry(*to).or_default().push(*from);
    }
    receivers
}

/// Calls `make` for every receiver. Returns the errors as text.
fn each(cuts: &[(usize, usize)], make: impl Fn(&[usize], usize) -> Result<(), SystemError>) -> Vec<String> {
    let results = by_receiver(cuts).into_iter().map(|(to, from)| make(&from, to));
    results.filter_map(Result::err).map(|error| error.to_string()).collect()
}

fn cut(network: &Network, cuts: &[(usize, usize)]) -> Vec<String> {
    each(cuts, |from, to| network.cut(from, to))
}

/// Removes all cuts. Returns how many packets were dropped, and the errors.
fn heal(network: &Network, size: usize) -> (u64, Vec<String>) {
    let mut packets = 0;
    let mut complaints = Vec::new();
    for node in 1..=size {
        // Retried once: a cut that stays would affect all that follows.
        match network.heal(node).or_else(|_| network.heal(node)) {
            Ok(dropped) => packets += dropped,
            Err(error) => complaints.push(error.to_string()),
        }
    }
    (packets, complaints)
}

/// Whether packets were dropped, and every cut worked.
fn had_effect(packets: u64, complaints: &[String]) -> Option<bool> {
    Some(packets > 0 && complaints.is_empty())
}

pub(super) async fn partition(
    stage: &RunContext,
    cuts: &[(usize, usize)],
    lasts: Duration,
    nodes: Vec<usize>,
) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let mut complaints = cut(network, cuts);
    stage.wait(lasts).await;
    let (packets, unhealed) = heal(network, stage.cluster.size());
    complaints.extend(unhealed);
    let effective = had_effect(packets, &complaints);
    let detail = json!({ "cuts": cuts, "packets dropped": packets, "complaints": complaints });
    Injection { nodes, effective, detail }
}

/// Longer than the ceiling, and than a lease after it.
const DEAF: Duration = Duration::from_secs(7);

/// Closes the peer port of a follower, if possible of one that an edge follows. If all edges follow the leader, it hands over.
pub(super) async fn deaf(stage: &RunContext, leader: usize, follower: usize) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let followed = stage.cluster.followed().await;
    let victim = followed.into_values().min_by_key(|node| *node == leader).unwrap_or(follower);
    if victim == leader {
        // A leader that cannot hand over is deaf all the same.
        let _ = stage.cluster.client(leader).transfer(0).await;
    }
    let others: Vec<usize> = (1..=stage.cluster.size()).filter(|other| *other != victim).collect();
    let mut complaints: Vec<String> = Vec::new();
    complaints.extend(network.deafen(&others, victim).err().map(|error| error.to_string()));
    stage.wait(DEAF).await;
    let (packets, unhealed) = heal(network, stage.cluster.size());
    complaints.extend(unhealed);
    let effective = had_effect(packets, &complaints);
    let detail = json!({ "packets dropped": packets, "complaints": complaints });
    Injection { nodes: vec![victim], effective, detail }
}

pub(super) async fn flapping(stage: &RunContext, cuts: &[(usize, usize)], lasts: Duration, victim: usize) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let mut packets = 0;
    let mut complaints = Vec::new();
    for _ in 0..4 {
        complaints.extend(cut(network, cuts));
        stage.wait(lasts / 8).await;
        let (dropped, unhealed) = heal(network, stage.cluster.size());
        packets += dropped;
        complaints.extend(unhealed);
        stage.wait(lasts / 8).await;
    }
    let effective = had_effect(packets, &complaints);
    let detail = json!({ "packets dropped": packets, "complaints": complaints });
    Injection { nodes: vec![victim], effective, detail }
}

/// Cuts nodes off from all others, one by one, and lets them back in another order.
pub(super) async fn swizzle(stage: &RunContext, shuffled: &[usize], lasts: Duration, luck: u64) -> Injection {
    let size = stage.cluster.size();
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let mut clogged = shuffled[..size.div_ceil(2)].to_vec();
    let between = lasts / u32::try_from(2 * clogged.len()).unwrap_or(1);
    let mut complaints = Vec::new();
    for node in &clogged {
        complaints.extend(cut(network, &around(*node, size)));
        stage.wait(between).await;
    }
    clogged.shuffle(&mut StdRng::seed_from_u64(luck.wrapping_add(1)));
    for position in 0..clogged.len() {
        let still = &clogged[position + 1..];
        let mut free = around(clogged[position], size);
        free.retain(|(from, to)| !still.contains(from) && !still.contains(to));
        complaints.extend(each(&free, |from, to| network.mend(from, to)));
        stage.wait(between).await;
    }
    let (packets, unhealed) = heal(network, size);
    complaints.extend(unhealed);
    let effective = had_effect(packets, &complaints);
    let detail = json!({ "packets dropped": packets, "complaints": complaints });
    Injection { nodes: clogged, effective, detail }
}

/// Everything between a node and the others.
fn around(node: usize, size: usize) -> Vec<(usize, usize)> {
    let others: Vec<usize> = (1..=size).filter(|other| *other != node).collect();
    both_ways(&[node], &others)
}

pub(super) async fn loss(stage: &RunContext, all: &[usize], lasts: Duration) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let pairs = all.iter().flat_map(|to| all.iter().map(move |from| (*from, *to)));
    let pairs: Vec<(usize, usize)> = pairs.filter(|(from, to)| from != to).collect();
    let mut complaints = each(&pairs, |from, to| network.lose(from, to));
    stage.wait(lasts).await;
    let (packets, unhealed) = heal(network, all.len());
    complaints.extend(unhealed);
    let effective = had_effect(packets, &complaints);
    let detail = json!({ "packets dropped": packets, "complaints": complaints });
    Injection { nodes: all.to_vec(), effective, detail }
}

pub(super) async fn delay(stage: &RunContext, nodes: Vec<usize>, lasts: Duration) -> Injection {
    let Some(network) = stage.cluster.network() else { return Injection::none("no network of its own") };
    let delay = match network.delay() {
        Ok(delay) => delay,
        Err(error) => return Injection::none(&error.to_string()),
    };
    stage.wait(lasts).await;
    let seen = delay.so_far();
    drop(delay);
    let detail = json!({ "packets delayed": seen.late, "packets overtaken": seen.overtaken });
    Injection { nodes, effective: Some(seen.late > 0 && seen.overtaken > 0), detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hears(cuts: &[(usize, usize)], size: usize, node: usize) -> Vec<usize> {
        (1..=size).filter(|other| *other != node && !cuts.contains(&(*other, node))).collect()
    }

    #[test]
    fn a_bridge_partition_connects_two_halves_only_through_one_node() {
        let cuts = bridge(&[3, 1, 2, 4, 5]);
        assert_eq!(hears(&cuts, 5, 3), [1, 2, 4, 5]);
        assert_eq!(hears(&cuts, 5, 1), [2, 3]);
        assert_eq!(hears(&cuts, 5, 5), [3, 4]);
    }

    #[test]
    fn a_ring_partition_leaves_each_node_two_neighbours() {
        let cuts = ring(&[1, 2, 3, 4, 5]);
        for (node, neighbours) in [(1, [2, 5]), (2, [1, 3]), (5, [1, 4])] {
            assert_eq!(hears(&cuts, 5, node), neighbours);
        }
        assert!(ring(&[1, 2, 3]).is_empty(), "a ring of three is whole");
    }

    #[test]
    fn a_partition_is_effective_only_if_it_dropped_packets_and_every_cut_worked() {
        assert_eq!(had_effect(5, &[]), Some(true));
        assert_eq!(had_effect(0, &[]), Some(false));
        assert_eq!(had_effect(5, &["nft: no".to_owned()]), Some(false));
    }

    #[test]
    fn the_random_number_determines_the_order_of_nodes() {
        assert_eq!(shuffled(5, 7), shuffled(5, 7));
        assert!((0..20).any(|luck| shuffled(5, luck) != shuffled(5, 20)));
    }
}
