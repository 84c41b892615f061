//! Injects network latency. The kernel hands the packets between nodes to the harness, which releases each one later:
//! after the travel time between two regions, or after a random time during a fault that reorders packets.
//!
//! Packets pass even if this program fails: the kernel lets them through when nobody listens, and when the queue is
//! full. Clients, which use the bridge's own address, are not delayed.

use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nfq::{Queue, Verdict};
use nix::sched::{CloneFlags, setns};

use super::command::{SystemError, inside, run_with};
use super::packet_queue::{Arrival, PacketQueue};
use super::regions::Link;

/// Pause before the next look at an idle queue: short against the delays.
const LOOK_EVERY: Duration = Duration::from_millis(2);
const QUEUE: u16 = 0;
const QUEUE_LENGTH: u32 = 16_384;
/// Bytes that are read of each packet: its header, which names the sender.
const HEADER_BYTES: u16 = 20;
/// Offset in the header of the last byte of the sender's address, by which nodes differ.
const SENDER: usize = 15;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PacketCounts {
    pub late: u64,
    /// Packets that were overtaken by a later one.
    pub overtaken: u64,
    /// Packets that were dropped because the queue of a narrow link was full.
    pub dropped: u64,
}

#[derive(Debug, Default)]
struct Shared {
    over: AtomicBool,
    /// Whether packets overtake each other.
    scattered: AtomicBool,
    /// The node whose packets take longer, in both directions, and by how many milliseconds.
    distant: AtomicUsize,
    distance_ms: AtomicU64,
    late: AtomicU64,
    overtaken: AtomicU64,
    dropped: AtomicU64,
}

/// Makes the kernel hand over what arrives in a namespace from the nodes of the subnet, while a program takes it.
pub(super) fn prepare(namespace: &str, subnet: &str) -> Result<(), SystemError> {
    let rules = format!(
        "*filter\n-A INPUT -s {subnet}.254 -j ACCEPT\n-A INPUT -s {subnet}.0/24 -j NFQUEUE --queue-num {QUEUE} \
         --queue-bypass\nCOMMIT\n"
    );
    run_with(&format!("{} iptables-restore --noflush", inside(namespace)), &rules).map(drop)
}

/// The queues of all nodes, and the threads that empty them. Dropping it releases all packets.
#[derive(Debug)]
pub(super) struct Queues {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Queues {
    /// Takes the packets that arrive in each of the namespaces, which must be [prepared](prepare), and delays them by
    /// the way from their sender. The ways begin with that from node 1.
    pub(super) fn open(nodes: impl Iterator<Item = (String, Vec<Link>)>) -> Result<Self, SystemError> {
        let mut queues = Self { shared: Arc::default(), threads: Vec::new() };
        for (node, (namespace, ways)) in (1..).zip(nodes) {
            let shared = Arc::clone(&queues.shared);
            let (say, heard) = std::sync::mpsc::channel();
            let inside = namespace.clone();
            // A thread of its own, because the namespace of a socket is that of the thread that opens it.
            let thread = std::thread::spawn(move || match open(&inside) {
                Ok(queue) => {
                    let _ = say.send(Ok(()));
                    hold_back(queue, node, ways, &shared);
                }
                Err(error) => drop(say.send(Err(error))),
            });
            queues.threads.push(thread);
            let opened = heard.recv().unwrap_or_else(|_| Err(std::io::Error::other("its thread has ended")));
            opened.map_err(|error| SystemError {
                command: format!("a queue in {namespace}"),
                complaint: error.to_string(),
            })?;
        }
        Ok(queues)
    }

    pub(super) fn so_far(&self) -> PacketCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let Shared { late, overtaken, dropped, .. } = &*self.shared;
        PacketCounts { late: read(late), overtaken: read(overtaken), dropped: read(dropped) }
    }
}

impl Drop for Queues {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Makes packets overtake each other until it is dropped.
#[derive(Debug)]
pub struct Delay {
    queues: Arc<Queues>,
    before: PacketCounts,
}

impl Delay {
    pub(super) fn begin(queues: Arc<Queues>) -> Self {
        queues.shared.scattered.store(true, Ordering::Relaxed);
        Self { before: queues.so_far(), queues }
    }

    /// The counts since it began.
    pub fn so_far(&self) -> PacketCounts {
        let now = self.queues.so_far();
        PacketCounts {
            late: now.late - self.before.late,
            overtaken: now.overtaken - self.before.overtaken,
            dropped: now.dropped - self.before.dropped,
        }
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.queues.shared.scattered.store(false, Ordering::Relaxed);
    }
}

/// Delays all packets from and to one node until it is dropped.
#[derive(Debug)]
pub struct Distance(Arc<Queues>);

impl Distance {
    pub(super) fn begin(queues: Arc<Queues>, node: usize, one_way: Duration) -> Self {
        queues.shared.distant.store(node, Ordering::Relaxed);
        queues.shared.distance_ms.store(u64::try_from(one_way.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
        Self(queues)
    }
}

impl Drop for Distance {
    fn drop(&mut self) {
        self.0.shared.distance_ms.store(0, Ordering::Relaxed);
    }
}

/// Moves this thread into the namespace, and opens the queue there.
fn open(namespace: &str) -> std::io::Result<Queue> {
    setns(File::open(format!("/run/netns/{namespace}"))?, CloneFlags::CLONE_NEWNET)?;
    let mut queue = Queue::open()?;
    queue.bind(QUEUE)?;
    queue.set_copy_range(QUEUE, HEADER_BYTES)?;
    queue.set_recv_gso(QUEUE, true)?;
    queue.set_fail_open(QUEUE, true)?;
    queue.set_queue_max_len(QUEUE, QUEUE_LENGTH)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

/// Delays packets until the end, then makes the kernel remove the queue. Closing it is not enough: a node that was
/// started meanwhile has inherited the socket, and packets would wait for somebody to read it.
fn hold_back(mut queue: Queue, node: usize, ways: Vec<Link>, shared: &Shared) {
    release(&mut queue, node, ways, shared);
    // The answer may be lost among packets; the request takes effect all the same.
    let _ = queue.unbind(QUEUE);
}

/// Releases each packet when it is due; at the end, all of them at once.
fn release(queue: &mut Queue, node: usize, ways: Vec<Link>, shared: &Shared) {
    let mut wires = PacketQueue::new(ways);
    let count = |counter: &AtomicU64, more: u64| counter.fetch_add(more, Ordering::Relaxed);
    loop {
        let over = shared.over.load(Ordering::Relaxed);
        let mut idle = true;
        match queue.recv() {
            Ok(packet) => {
                idle = false;
                let sender = packet.get_payload().get(SENDER).copied().map(usize::from);
                let bytes = packet.get_original_len() as u64;
                let scattered = shared.scattered.load(Ordering::Relaxed);
                let distant = shared.distant.load(Ordering::Relaxed);
                let is_distant = node == distant || sender == Some(distant);
                let distance = if is_distant { shared.distance_ms.load(Ordering::Relaxed) } else { 0 };
                let arrival =
                    Arrival { now: Instant::now() + Duration::from_millis(distance), sender, bytes, scattered };
                if let Err(mut packet) = wires.take(arrival, packet) {
                    packet.set_verdict(Verdict::Drop);
                    count(&shared.dropped, u64::from(queue.verdict(packet).is_ok()));
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            // More packets came than the socket takes. Their senders repeat those that were lost.
            Err(error) if error.raw_os_error() == Some(nix::errno::Errno::ENOBUFS as i32) => {}
            Err(_) => return,
        }
        while let Some(mut due) = wires.next(Instant::now(), over) {
            idle = false;
            due.packet.set_verdict(Verdict::Accept);
            if queue.verdict(due.packet).is_ok() {
                count(&shared.late, u64::from(due.was_late));
                count(&shared.overtaken, u64::from(due.was_overtaken));
            }
        }
        if idle {
            if over {
                return;
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
}
