//! Builds the virtual network of a chaos run: a namespace for each node, a veth pair ("cable") from each to one bridge,
//! and firewall rules that drop packets.
//!
//! The receiver drops packets, by the address of the node that sent them. Rules are set by entering the namespace, not
//! over the network. Clients, which use the bridge's own address, are never cut off.
//!
//! The bridge is in a namespace that the harness has [entered](enter_own_network), where the machine's firewall does not apply.

use std::sync::Arc;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};

use super::capabilities::namespaces;
use super::cleanup::Names;
use super::command::{SystemError, inside, run, run_with};
use super::formation::PEER_PORT;
use super::packet_delay::{self, Delay, Distance, PacketCounts, Queues};
use super::regions::Regions;

/// Moves this thread, and the threads and processes that it starts later, into a new network namespace, if nodes can have
/// namespaces here. The machine's own firewall may drop bridged packets, as Docker's rules do.
pub fn enter_own_network() -> Result<(), SystemError> {
    if namespaces().is_err() {
        return Ok(());
    }
    let failed = |error: nix::Error| SystemError { command: "unshare".to_owned(), complaint: error.to_string() };
    unshare(CloneFlags::CLONE_NEWNET).map_err(failed)?;
    run("ip link set lo up").map(drop)
}

/// The network of one run. Dropping it removes it.
#[derive(Debug)]
pub struct Network {
    names: Names,
    nodes: usize,
    regions: Regions,
    /// Delays packets all the time, where nodes are far apart.
    far: Option<Arc<Queues>>,
}

const RULES: &str = "table inet chaos {
    set cut { type ipv4_addr; }
    set lossy { type ipv4_addr; }
    set unheard { type ipv4_addr; }
    set deaf { type ipv4_addr . inet_service; }
    counter dropped { }
    chain arriving {
        type filter hook input priority 0; policy accept;
        ip saddr @cut counter name dropped drop
        ip saddr . tcp dport @deaf counter name dropped drop
        ip saddr @lossy numgen random mod 100 < 25 counter name dropped drop
    }
    chain leaving {
        type filter hook output priority 0; policy accept;
        ip daddr @unheard counter name dropped drop
    }
}
";

impl Network {
    /// Creates a network for hosts 1 to `nodes`. With `delays`, which the machine must support, packets can be delayed.
    /// Regions that are far apart need it.
    pub(super) fn create(nodes: usize, delays: bool, regions: &Regions) -> Result<Self, SystemError> {
        let mut network = Self { names: Names::own(), nodes, regions: regions.clone(), far: None };
        let bridge = network.names.bridge();
        let subnet = network.names.subnet();
        run(&format!("ip link add {bridge} type bridge"))?;
        run(&format!("ip addr add {subnet}.254/24 dev {bridge}"))?;
        run(&format!("ip link set {bridge} up"))?;
        for node in 1..=nodes {
            let space = network.names.namespace(node);
            let cable = network.names.cable(node);
            run(&format!("ip netns add {space}"))?;
            run(&format!("ip link add {cable} type veth peer name eth0 netns {space}"))?;
            run(&format!("ip link set {cable} master {bridge} up"))?;
            run(&format!("ip -n {space} addr add {}/24 dev eth0", network.address(node)))?;
            run(&format!("ip -n {space} link set eth0 up"))?;
            run(&format!("ip -n {space} link set lo up"))?;
            run_with(&format!("{} nft -f -", inside(&space)), RULES)?;
            if delays {
                packet_delay::prepare(&space, &subnet)?;
            }
        }
        if regions.are_apart() {
            network.far = Some(Arc::new(network.queues()?));
        }
        Ok(network)
    }

    fn queues(&self) -> Result<Queues, SystemError> {
        let ways = |to| (1..=self.nodes).map(|from| self.regions.way(from, to)).collect();
        Queues::open((1..=self.nodes).map(|node| (self.namespace(node), ways(node))))
    }

    /// Counts of the packets between regions so far.
    pub fn between_regions(&self) -> PacketCounts {
        self.far.as_ref().map(|queues| queues.so_far()).unwrap_or_default()
    }

    pub fn address(&self, node: usize) -> String {
        format!("{}.{node}", self.names.subnet())
    }

    pub fn namespace(&self, node: usize) -> String {
        self.names.namespace(node)
    }

    /// From now on drops what any of `from` sends to `to`.
    pub fn cut(&self, from: &[usize], to: usize) -> Result<(), SystemError> {
        self.change(to, &format!("add element inet chaos cut {{ {} }}", self.addresses(from))).map(drop)
    }

    /// From now on drops what `host` sends to any of `others`. The rules are at `host` alone, so that healing the
    /// others does not remove them.
    pub fn mute(&self, host: usize, others: &[usize]) -> Result<(), SystemError> {
        self.change(host, &format!("add element inet chaos unheard {{ {} }}", self.addresses(others))).map(drop)
    }

    /// From now on drops what any of `from` sends to the peer port of `to`. Connections that `to` opens still work.
    pub fn deafen(&self, from: &[usize], to: usize) -> Result<(), SystemError> {
        let elements: Vec<String> = from.iter().map(|node| format!("{} . {PEER_PORT}", self.address(*node))).collect();
        self.change(to, &format!("add element inet chaos deaf {{ {} }}", elements.join(", "))).map(drop)
    }

    /// From now on resets the connections of `host` to any of `others`, and no other ones. Healing does not end that.
    pub fn reset(&self, host: usize, others: &[usize]) -> Result<(), SystemError> {
        let mut rules = "add table inet resets\ndelete table inet resets".to_owned();
        if !others.is_empty() {
            rules.push_str(&format!(
                "\nadd table inet resets\nadd chain inet resets leaving {{ type filter hook output priority 0; }}\n\
                 add rule inet resets leaving ip daddr {{ {} }} meta l4proto tcp reject with tcp reset",
                self.addresses(others)
            ));
        }
        self.change(host, &rules).map(drop)
    }

    /// Lets packets from any of `from` arrive at `to` again, unless another rule drops them.
    pub fn mend(&self, from: &[usize], to: usize) -> Result<(), SystemError> {
        self.change(to, &format!("delete element inet chaos cut {{ {} }}", self.addresses(from))).map(drop)
    }

    /// Makes all packets between nodes late, and lets them overtake each other, until the returned value is dropped.
    pub fn delay(&self) -> Result<Delay, SystemError> {
        Ok(Delay::begin(self.shared_queues()?))
    }

    /// Makes all packets between `node` and the others take `one_way` longer, until the returned value is dropped.
    pub fn distance(&self, node: usize, one_way: Duration) -> Result<Distance, SystemError> {
        Ok(Distance::begin(self.shared_queues()?, node, one_way))
    }

    /// A queue has one reader.
    fn shared_queues(&self) -> Result<Arc<Queues>, SystemError> {
        self.far.clone().map_or_else(|| self.queues().map(Arc::new), Ok)
    }

    /// From now on drops a quarter of what any of `from` sends to `to`.
    pub fn lose(&self, from: &[usize], to: usize) -> Result<(), SystemError> {
        self.change(to, &format!("add element inet chaos lossy {{ {} }}", self.addresses(from))).map(drop)
    }

    /// Removes all rules at `to`, for both directions. Returns how many packets they dropped since the last healing.
    pub fn heal(&self, to: usize) -> Result<u64, SystemError> {
        const ALL: &str = "flush set inet chaos cut; flush set inet chaos lossy; flush set inet chaos unheard; \
                           flush set inet chaos deaf; reset counter inet chaos dropped";
        let told = self.change(to, ALL)?;
        let mut words = told.split_whitespace().skip_while(|word| *word != "packets").skip(1);
        Ok(words.next().and_then(|count| count.parse().ok()).unwrap_or_default())
    }

    fn addresses(&self, nodes: &[usize]) -> String {
        nodes.iter().map(|node| self.address(*node)).collect::<Vec<_>>().join(", ")
    }

    fn change(&self, node: usize, rules: &str) -> Result<String, SystemError> {
        run_with(&format!("{} nft -f -", inside(&self.namespace(node))), &format!("{rules}\n"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // The threads of these queues are in the namespaces.
        self.far = None;
        for node in 1..=self.nodes {
            let space = self.names.namespace(node);
            // This deletes its end of the cable, too. Parts that were never created cannot be deleted.
            let _ = run(&format!("ip netns delete {space}"));
            let _ = run(&format!("ip link delete {}", self.names.cable(node)));
        }
        let _ = run(&format!("ip link delete {}", self.names.bridge()));
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::net::{TcpListener, TcpStream};

    use nix::sched::setns;

    use super::*;
    use crate::cluster::Capabilities;

    /// A thread has a namespace of its own, so that the test's thread stays where it is.
    fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| scope.spawn(work).join().unwrap())
    }

    fn second_node_is_reached_from_the_first() {
        enter_own_network().unwrap();
        let network = Network::create(2, false, &Regions::default()).unwrap();
        let enter = |node| {
            let namespace = File::open(format!("/run/netns/{}", network.namespace(node))).unwrap();
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
        };
        let listener = in_thread(|| {
            enter(2);
            TcpListener::bind((network.address(2), 0)).unwrap()
        });
        in_thread(|| {
            enter(1);
            TcpStream::connect_timeout(&listener.local_addr().unwrap(), Duration::from_secs(30)).unwrap();
        });
    }

    #[test]
    fn nodes_reach_each_other_on_a_machine_that_forwards_nothing_and_its_firewall_stays() {
        // Without root, nodes have no network of their own.
        let capabilities = Capabilities::find();
        if let Err(why) = &capabilities.queues {
            assert!(capabilities.may_skip_missing(), "{why}");
            return;
        }
        in_thread(|| {
            // This new namespace stands for the machine.
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            run("iptables -w -P FORWARD DROP").unwrap();
            let rules = run("iptables -w -S").unwrap();
            in_thread(second_node_is_reached_from_the_first);
            assert_eq!(run("iptables -w -S").unwrap(), rules);
        });
    }
}
