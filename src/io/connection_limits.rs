//! Admission of connections to a listener, and the choice of which to close when there is no room for one more.
//!
//! A connection is a *stranger* until its client has authenticated. Invariants:
//!
//! - Authenticated connections never exceed the limit. A few spare places beyond it let strangers authenticate, or ask for health.
//! - A stranger displaces only the oldest stranger. So a client that opens connections without authenticating must keep opening
//!   new ones, and cannot keep out clients that authenticate soon.
//! - A connection that authenticates at a full listener displaces one of the owner that has most, an idle one if possible. A
//!   connection with open calls yields only to an owner that has fewer. Connections between nodes have no owner, and never yield.
//! - A certificate names no owner, so it displaces nobody: at a full listener, its connection stays a stranger until a key arrives.
//!
//! This module does not depend on how clients authenticate.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

/// The target by which filters of the log know this file.
const LOG_TARGET: &str = "quorate::security::connection_limits";

/// The minimum time between two log messages about missing room.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// A full listener has a quarter more places for strangers, but at most this many.
const MAX_SPARE_PLACES: usize = 16;
/// A connection without a call for this long yields even to an owner that has more connections.
const LONG_IDLE: Duration = Duration::from_secs(10);

/// The maximum number of open calls on a connection before its client has authenticated; with one more, the connection
/// ends. Health checks and reflection need a few.
pub const MAX_UNAUTHENTICATED_CALLS: usize = 32;

/// Whom a connection counts for, by its first authenticated call.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ConnectionOwner {
    /// The name of the key's holder.
    pub key: Arc<str>,
    /// Administration counts apart, since an operator may share a key with the application that has filled the listener.
    pub is_administration: bool,
}

/// The maximum number of connections of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// All connections.
    pub max_total: usize,
    /// Connections from one address, or from one IPv6 network with a 64-bit prefix; `None` for no limit.
    pub max_per_address: Option<usize>,
}

/// What has happened to a connection, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionEvent {
    Counted,
    Uncounted,
    /// The listener has ended or refused the connection, for the reason with this name.
    Ended(&'static str),
}

/// Learns the events at the listener with this name.
type Observer = fn(&'static str, ConnectionEvent);

/// Why the listener ended or refused a connection; the label of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// Refused: authenticated connections take all places.
    Full,
    /// Refused: authenticated connections take all places of this address.
    AddressFull,
    /// A stranger, closed to make room for a new connection.
    GaveWay,
    /// Authenticated, and closed to make room for another authenticated connection.
    Displaced,
    /// It sent no request in time.
    Silent,
    /// It did not read the sent data for too long.
    Stalled,
    /// A stranger with too many open calls.
    Greedy,
    /// Its certificate no longer verifies.
    Distrusted,
}

impl CloseReason {
    fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::AddressFull => "address_full",
            Self::GaveWay => "gave_way",
            Self::Displaced => "displaced",
            Self::Silent => "silent",
            Self::Stalled => "stalled",
            Self::Distrusted => "distrusted",
            Self::Greedy => "greedy",
        }
    }
}

/// Admits the connections of one listener, within its limits.
#[derive(Debug)]
pub struct ConnectionLimiter {
    listener: &'static str,
    limits: ConnectionLimits,
    observer: Observer,
    table: Mutex<ConnectionTable>,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    next: u64,
    open: usize,
    /// Ordered by age.
    strangers: BTreeMap<u64, Arc<ConnectionEntry>>,
    authenticated: HashMap<Option<ConnectionOwner>, BTreeMap<u64, Arc<ConnectionEntry>>>,
    by_address: HashMap<IpAddr, AddressEntry>,
    /// The time of the last log message about missing room.
    warned_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct AddressEntry {
    open: usize,
    strangers: BTreeSet<u64>,
}

#[derive(Debug)]
struct ConnectionEntry {
    number: u64,
    from: SocketAddr,
    admission: Arc<ConnectionLimiter>,
    /// Changed only under the lock of the table.
    is_counted: AtomicBool,
    asked: Arc<AtomicBool>,
    proved: AtomicBool,
    ended: AtomicBool,
    /// The waker of the only task that reads from and writes to the connection.
    waker: AtomicWaker,
    calls: AtomicUsize,
    opened_at: Instant,
    /// When the last call ended, in nanoseconds since `opened_at`.
    last_used_ns: AtomicU64,
    /// Set only under the lock of the table.
    owner: OnceLock<ConnectionOwner>,
}

impl ConnectionLimiter {
    pub(crate) fn new(listener: &'static str, limits: ConnectionLimits) -> Arc<Self> {
        Self::observed(listener, limits, |_, _| {})
    }

    /// A limiter that reports its events to `observer`.
    pub fn observed(listener: &'static str, limits: ConnectionLimits, observer: Observer) -> Arc<Self> {
        Arc::new(Self { listener, limits, observer, table: Mutex::default() })
    }

    /// Reserves a place for a connection from this address, if necessary by closing a stranger. `None` if there is
    /// neither a place nor a stranger.
    pub fn admit(self: &Arc<Self>, from: SocketAddr) -> Option<ConnectionSlot> {
        let network = network(from.ip());
        let mut table = self.table.lock();
        if let Some(limit) = self.limits.max_per_address
            && let Some(address) = table.by_address.get(&network)
            && address.open >= limit
        {
            let oldest = address.strangers.first().copied();
            if !self.evict(&mut table, oldest) {
                self.refuse(&mut table, CloseReason::AddressFull, from);
                return None;
            }
        }
        let spare_places = MAX_SPARE_PLACES.min(self.limits.max_total / 4);
        if table.open >= self.limits.max_total && table.strangers.len() >= spare_places {
            let oldest = table.strangers.first_key_value().map(|(number, _)| *number);
            if !self.evict(&mut table, oldest) {
                self.refuse(&mut table, CloseReason::Full, from);
                return None;
            }
        }
        let number = table.next;
        table.next += 1;
        table.open += 1;
        let entry = Arc::new(ConnectionEntry {
            number,
            from,
            admission: Arc::clone(self),
            is_counted: AtomicBool::new(true),
            asked: Arc::default(),
            proved: AtomicBool::default(),
            ended: AtomicBool::default(),
            waker: AtomicWaker::new(),
            calls: AtomicUsize::default(),
            opened_at: Instant::now(),
            last_used_ns: AtomicU64::default(),
            owner: OnceLock::new(),
        });
        let address = table.by_address.entry(network).or_default();
        address.open += 1;
        address.strangers.insert(number);
        table.strangers.insert(number, Arc::clone(&entry));
        (self.observer)(self.listener, ConnectionEvent::Counted);
        Some(ConnectionSlot(ConnectionHandle(entry)))
    }

    /// Closes the oldest stranger, because the system has no room for one more connection.
    pub fn make_room(&self) {
        self.make_room_after(Duration::ZERO);
    }

    /// The same, if that stranger has had this time to authenticate. Returns whether one was closed.
    pub(crate) fn make_room_after(&self, grace: Duration) -> bool {
        let mut table = self.table.lock();
        let oldest = table.strangers.first_key_value().filter(|(_, entry)| entry.opened_at.elapsed() >= grace);
        let oldest = oldest.map(|(number, _)| *number);
        self.evict(&mut table, oldest)
    }

    fn evict(&self, table: &mut ConnectionTable, number: Option<u64>) -> bool {
        let Some(entry) = number.and_then(|number| table.strangers.get(&number)).cloned() else { return false };
        if table.may_warn() {
            tracing::warn!(
            target: LOG_TARGET,
                           listener = self.listener,
                           most = self.limits.max_total,
                           "there is no room for more connections; the oldest ones without a valid key are closed to accept new \
                            ones"
                       );
        }
        entry.uncount(table);
        entry.end(CloseReason::GaveWay);
        true
    }

    /// Counts a connection as authenticated. If that exceeds the limit, closes another connection, or else this one.
    fn authenticate(&self, entry: &Arc<ConnectionEntry>, owner: Option<ConnectionOwner>) {
        let mut table = self.table.lock();
        let is_full = table.open - table.strangers.len() >= self.limits.max_total;
        if !entry.is_counted.load(Ordering::Relaxed) || (owner.is_none() && is_full) {
            return;
        }
        table.unlist(entry);
        entry.proved.store(true, Ordering::Relaxed);
        if let Some(owner) = owner {
            entry.owner.get_or_init(|| owner);
        }
        let of_owner = table.authenticated.entry(entry.owner.get().cloned()).or_default();
        of_owner.insert(entry.number, Arc::clone(entry));
        let owned = of_owner.len();
        if table.open - table.strangers.len() <= self.limits.max_total {
            return;
        }
        let Some((key, displaced)) = table.displaced_by(entry, owned) else {
            self.warn_of_refusal(&mut table, CloseReason::Full, entry.from);
            entry.uncount(&mut table);
            return entry.end(CloseReason::Full);
        };
        if table.may_warn() {
            tracing::warn!(
            target: LOG_TARGET,
                           listener = self.listener,
                           most = self.limits.max_total,
                           %key,
                           "there is no room for more connections; those of this key are closed to accept new ones. Does its \
                            application close its connections?"
                       );
        }
        displaced.uncount(&mut table);
        displaced.end(CloseReason::Displaced);
    }

    fn refuse(&self, table: &mut ConnectionTable, why: CloseReason, from: SocketAddr) {
        self.warn_of_refusal(table, why, from);
        self.count(why);
    }

    fn warn_of_refusal(&self, table: &mut ConnectionTable, why: CloseReason, from: SocketAddr) {
        if table.may_warn() {
            let listener = self.listener;
            let limits = self.limits;
            tracing::warn!(target: LOG_TARGET, listener, %from, ?limits, why = why.name(), "connections are refused: there is no room for more");
        }
    }

    fn count(&self, why: CloseReason) {
        (self.observer)(self.listener, ConnectionEvent::Ended(why.name()));
    }
}

impl ConnectionTable {
    /// The connection that yields to `new`, whose owner has `owned` connections with it, and the key of that connection.
    fn displaced_by(&self, new: &ConnectionEntry, owned: usize) -> Option<(Arc<str>, Arc<ConnectionEntry>)> {
        let now = Instant::now();
        let all =
            self.authenticated.values().flat_map(|entries| entries.values().map(move |entry| (entries.len(), entry)));
        let yielding = all.filter(|(_, entry)| entry.number != new.number).filter_map(|(count, entry)| {
            let is_idle = entry.calls.load(Ordering::Relaxed) == 0;
            let last_used = entry.opened_at + Duration::from_nanos(entry.last_used_ns.load(Ordering::Relaxed));
            let unused = now.saturating_duration_since(last_used);
            let yields = count > owned || (is_idle && (count == owned || unused >= LONG_IDLE));
            yields.then_some(((count, is_idle, unused), entry.owner.get()?, entry))
        });
        yielding.max_by_key(|(rank, ..)| *rank).map(|(_, owner, entry)| (owner.key.clone(), Arc::clone(entry)))
    }

    /// Removes a connection from the strangers, or from its owner's connections.
    fn unlist(&mut self, entry: &ConnectionEntry) {
        self.strangers.remove(&entry.number);
        if let Some(address) = self.by_address.get_mut(&network(entry.from.ip())) {
            address.strangers.remove(&entry.number);
        }
        let owner = entry.owner.get().cloned();
        if let Some(entries) = self.authenticated.get_mut(&owner) {
            entries.remove(&entry.number);
            if entries.is_empty() {
                self.authenticated.remove(&owner);
            }
        }
    }

    fn may_warn(&mut self) -> bool {
        let now = Instant::now();
        let may = self.warned_at.is_none_or(|warned_at| now.duration_since(warned_at) >= WARNING_INTERVAL);
        if may {
            self.warned_at = Some(now);
        }
        may
    }
}

impl ConnectionEntry {
    /// Releases the connection's place, only once.
    fn uncount(&self, table: &mut ConnectionTable) {
        if !self.is_counted.swap(false, Ordering::Relaxed) {
            return;
        }
        table.open -= 1;
        table.unlist(self);
        let network = network(self.from.ip());
        if let Some(address) = table.by_address.get_mut(&network) {
            address.open -= 1;
            if address.open == 0 {
                table.by_address.remove(&network);
            }
        }
        (self.admission.observer)(self.admission.listener, ConnectionEvent::Uncounted);
    }

    fn end(&self, why: CloseReason) {
        if !self.ended.swap(true, Ordering::AcqRel) {
            self.admission.count(why);
            self.waker.wake();
        }
    }
}

/// A connection's handle at its listener. Requests carry it in their extensions.
#[derive(Debug, Clone)]
pub struct ConnectionHandle(Arc<ConnectionEntry>);

impl ConnectionHandle {
    /// The address that the connection comes from.
    pub fn from(&self) -> SocketAddr {
        self.0.from
    }

    /// Notes that a request arrived.
    pub fn asked(&self) {
        self.0.asked.store(true, Ordering::Relaxed);
    }

    /// Notes that the client has authenticated without a key: by a certificate, or as a node.
    pub fn prove(&self) {
        if !self.is_proved() {
            self.0.admission.authenticate(&self.0, None);
        }
    }

    /// Notes that the client has authenticated, if `owner` finds a key; a connection keeps its first owner. Returns whether the
    /// connection stays open.
    pub fn prove_as(&self, owner: impl FnOnce() -> Option<ConnectionOwner>) -> bool {
        if self.0.owner.get().is_none()
            && let Some(owner) = owner()
        {
            self.0.admission.authenticate(&self.0, Some(owner));
        }
        self.0.is_counted.load(Ordering::Relaxed)
    }

    /// Whether the client has authenticated.
    pub fn is_proved(&self) -> bool {
        self.0.proved.load(Ordering::Relaxed)
    }

    /// Counts one more call, until the returned value is dropped. Ends the connection of a stranger with more than
    /// `max_calls`.
    pub fn open_call(&self, max_calls: usize) -> OpenCall {
        if self.0.calls.fetch_add(1, Ordering::Relaxed) >= max_calls && !self.is_proved() {
            self.end(CloseReason::Greedy);
        }
        OpenCall(Arc::clone(&self.0))
    }

    /// Ends the connection, because its client does not read.
    pub fn end_as_stalled(&self) {
        self.end(CloseReason::Stalled);
    }

    /// The flag that [`Self::asked`] sets.
    pub(crate) fn has_asked(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0.asked)
    }

    /// Ends the connection: its reads and writes then fail.
    pub(crate) fn end(&self, why: CloseReason) {
        self.0.end(why);
    }

    /// Ready when the connection must end.
    pub(crate) fn poll_ended(&self, context: &mut Context<'_>) -> Poll<()> {
        self.0.waker.register(context.waker());
        if self.0.ended.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// While a call is open, its connection is not idle.
#[derive(Debug)]
pub struct OpenCall(Arc<ConnectionEntry>);

impl Drop for OpenCall {
    fn drop(&mut self) {
        let since_opened_ns = u64::try_from(self.0.opened_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.0.last_used_ns.store(since_opened_ns, Ordering::Relaxed);
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The place of a connection, released on drop.
#[derive(Debug)]
pub struct ConnectionSlot(ConnectionHandle);

impl ConnectionSlot {
    pub(crate) fn handle(&self) -> &ConnectionHandle {
        &self.0
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let entry = &self.0.0;
        entry.uncount(&mut entry.admission.table.lock());
    }
}

/// The network that counts as one address: a client with an IPv6 address has at least 64 bits of them.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> SocketAddr {
        SocketAddr::new(address.parse().expect("an address"), 1)
    }

    fn has_ended(slot: &ConnectionSlot) -> bool {
        slot.handle().poll_ended(&mut Context::from_waker(futures::task::noop_waker_ref())).is_ready()
    }

    #[test]
    fn the_oldest_unauthenticated_connection_is_evicted_and_authenticated_ones_stay() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 3, max_per_address: None });
        let slots: Vec<ConnectionSlot> = (0..3).map(|_| admission.admit(from("10.0.0.1")).expect("room")).collect();
        slots[0].handle().prove();
        let new = admission.admit(from("10.0.0.1")).expect("a stranger gives way");
        assert_eq!(slots.iter().map(has_ended).collect::<Vec<_>>(), [false, true, false]);
        slots[2].handle().prove();
        new.handle().prove();
        assert!(admission.admit(from("10.0.0.1")).is_none(), "nobody gives way");
        // A closed connection is not subtracted twice, and a dropped one makes room.
        drop(slots);
        assert_eq!(admission.table.lock().open, 1);
        let again: Vec<ConnectionSlot> = (0..2).map(|_| admission.admit(from("10.0.0.2")).expect("room")).collect();
        assert!(again.iter().all(|slot| !has_ended(slot)));
        drop((again, new));
        let table = admission.table.lock();
        assert!(table.open == 0 && table.strangers.is_empty() && table.by_address.is_empty(), "{table:?}");
    }

    #[test]
    fn one_address_has_its_share_only() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 10, max_per_address: Some(2) });
        let theirs: Vec<ConnectionSlot> =
            ["2001:db8::1", "2001:db8::2:1"].map(|a| admission.admit(from(a)).expect("room")).into();
        let other = admission.admit(from("::ffff:10.0.0.1")).expect("another address");
        let third = admission.admit(from("2001:db8::3")).expect("in place of the first");
        assert!(has_ended(&theirs[0]) && !has_ended(&theirs[1]) && !has_ended(&other));
        theirs[1].handle().prove();
        third.handle().prove();
        assert!(admission.admit(from("2001:db8::4")).is_none());
        assert!(admission.admit(from("10.0.0.1")).is_some());
    }

    #[test]
    fn an_unauthenticated_connection_with_too_many_calls_is_closed() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 1, max_per_address: None });
        let slot = admission.admit(from("10.0.0.1")).expect("room");
        let calls: Vec<OpenCall> = (0..2).map(|_| slot.handle().open_call(2)).collect();
        drop(calls);
        let _two = [slot.handle().open_call(2), slot.handle().open_call(2)];
        assert!(!has_ended(&slot));
        let _third = slot.handle().open_call(2);
        assert!(has_ended(&slot));
    }

    #[test]
    fn the_per_address_limit_evicts_the_oldest_unauthenticated_connection() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 10, max_per_address: Some(3) });
        let slots: Vec<ConnectionSlot> = (0..3).map(|_| admission.admit(from("10.0.0.1")).expect("room")).collect();
        slots[0].handle().prove();
        let _fourth = admission.admit(from("10.0.0.1")).expect("in place of the oldest stranger");
        assert_eq!(slots.iter().map(has_ended).collect::<Vec<_>>(), [false, true, false]);
        assert_eq!(admission.table.lock().open, 3);
    }

    #[test]
    fn an_address_of_ipv4_is_itself_however_it_is_written() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 10, max_per_address: Some(1) });
        let first = admission.admit(from("::ffff:10.0.0.1")).expect("room");
        let other = admission.admit(from("::ffff:10.0.0.2")).expect("another address");
        assert!(!has_ended(&first));
        let again = admission.admit(from("10.0.0.1")).expect("in place of the first");
        assert_eq!([&first, &other, &again].map(has_ended), [true, false, false]);
    }

    #[test]
    fn make_room_evicts_the_oldest_unauthenticated_connection() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 10, max_per_address: None });
        admission.make_room();
        let slots: Vec<ConnectionSlot> = (0..3).map(|_| admission.admit(from("10.0.0.1")).expect("room")).collect();
        slots[0].handle().prove();
        assert!(!admission.make_room_after(Duration::from_secs(3600)), "they may still authenticate");
        admission.make_room();
        assert_eq!(slots.iter().map(has_ended).collect::<Vec<_>>(), [false, true, false]);
    }

    fn connect(admission: &Arc<ConnectionLimiter>, key: &str) -> ConnectionSlot {
        let slot = admission.admit(from("10.0.0.1")).expect("a spare place");
        slot.handle().prove_as(|| Some(ConnectionOwner { key: key.into(), is_administration: false }));
        slot
    }

    #[test]
    fn a_full_listener_closes_the_longest_idle_connection_of_the_key_that_has_most() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 5, max_per_address: None });
        let slots = ["quiet", "leaky", "leaky", "leaky", "leaky"].map(|key| connect(&admission, key));
        let ended = || slots.each_ref().map(has_ended);
        let _watch = slots[1].handle().open_call(0);
        drop(slots[2].handle().open_call(0));
        let _strangers: Vec<_> = (0..9).map(|_| admission.admit(from("10.0.0.2")).expect("a spare place")).collect();
        assert_eq!((ended(), admission.table.lock().open), ([false; 5], 6), "strangers displace only strangers");
        let operator = connect(&admission, "operator");
        assert_eq!(ended(), [false, false, false, true, false]);
        let _leaked: Vec<_> = (0..9).map(|_| connect(&admission, "leaky")).collect();
        assert_eq!((ended(), has_ended(&operator)), ([false, false, true, true, true], false));
    }

    #[test]
    fn a_certificate_alone_displaces_no_connection() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 4, max_per_address: None });
        let slots = ["busy"; 4].map(|key| connect(&admission, key));
        let _watches = slots.each_ref().map(|slot| slot.handle().open_call(0));
        for (key, gets_in) in [("busy", false), ("quiet", true)] {
            let new = admission.admit(from("10.0.0.1")).expect("a spare place");
            new.handle().prove();
            assert!(!slots.iter().any(has_ended) && !has_ended(&new));
            let owner = ConnectionOwner { key: key.into(), is_administration: false };
            assert_eq!((new.handle().prove_as(|| Some(owner)), slots.iter().any(has_ended)), (gets_in, gets_in));
        }
    }

    #[test]
    fn a_busy_connection_yields_only_to_a_key_with_fewer_and_that_of_a_node_never() {
        let admission = ConnectionLimiter::new("test", ConnectionLimits { max_total: 5, max_per_address: None });
        let nodes = [(); 3].map(|()| admission.admit(from("10.0.0.2")).expect("room"));
        nodes.iter().for_each(|node| node.handle().prove());
        let slots = ["busy"; 2].map(|key| connect(&admission, key));
        let _watches = slots.each_ref().map(|slot| slot.handle().open_call(0));
        assert!(has_ended(&connect(&admission, "busy")) && !slots.iter().any(has_ended));
        assert!(!has_ended(&connect(&admission, "quiet")));
        assert_eq!((slots.each_ref().map(has_ended), nodes.each_ref().map(has_ended)), ([true, false], [false; 3]));
        drop((nodes, slots));
        assert!(admission.table.lock().authenticated.is_empty());
    }
}
