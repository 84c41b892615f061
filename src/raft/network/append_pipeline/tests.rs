//! Tests the pipelining of appends to a follower whose answers the test supplies. Time is simulated: it passes only
//! while nothing else can happen.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::EntryPayload;
use openraft::impls::leader_id_std::LeaderId;
use openraft::vote::RaftLeaderId as _;
use parking_lot::Mutex;
use quorate_core::model::{Lineage, NodeId, NodeIdentity, TimestampMs};
use quorate_core::mutant::Mutant;
use quorate_state_machine::{Command, CommandBody, NodeAddress};
use quorate_wire::quorate::peer::{Announcement as Announced, Envelope, Reply, SnapshotPart};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};

use super::*;
use crate::formats::decode_append;
use crate::network::append_limits::MAX_APPEND_BYTES;
use crate::network::{Announcement, Transport};

const NODE: NodeId = NodeId(2);
const FAR: Duration = Duration::from_millis(60);
const NEAR: Duration = Duration::from_millis(1);

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(1, NodeId(1)).to_committed(), index }
}

/// An entry of a little more than `bytes`.
fn entry(index: u64, bytes: usize) -> Entry {
    let body = CommandBody::AdmitNode(NodeAddress { client: "x".repeat(bytes), peer: String::new() });
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(Command::new(1, TimestampMs(3), Arc::new(body))) }
}

fn request(indexes: Range<u64>, bytes: usize) -> Request {
    Request {
        vote: Vote::new_committed(1, NodeId(1)),
        prev_log_id: Some(log_id(indexes.start - 1)),
        entries: indexes.map(|index| entry(index, bytes)).collect(),
        leader_commit: None,
    }
}

/// An append on its way.
struct Arrived {
    request: Request,
    /// `None` for a call.
    stream: Option<usize>,
    reply: oneshot::Sender<Result<Reply, CallError>>,
}

impl Arrived {
    fn answer(self, response: &AppendResponse) {
        self.reply.send(Ok(Reply { payload: codec::encode(response), ..Reply::default() })).expect("it is awaited");
    }

    fn accept(self) {
        self.answer(&AppendResponse::Success);
    }

    /// Accepts as a node on which nothing waits for entries.
    fn accept_without_demand(self) {
        let announcement = Some(Announced { commit_may_wait: true, ..Announced::default() });
        let reply = Reply { payload: codec::encode(&AppendResponse::Success), announcement, ..Reply::default() };
        self.reply.send(Ok(reply)).expect("it is awaited");
    }

    fn indexes(&self) -> Range<u64> {
        let first = self.request.prev_log_id.unwrap().index + 1;
        let indexes = first..first + self.request.entries.len() as u64;
        assert!(indexes.clone().eq(self.request.entries.iter().map(|entry| entry.log_id.index)), "they follow `prev`");
        indexes
    }
}

/// A stream, or the calls.
struct Way {
    stream: Option<usize>,
    arrive: mpsc::UnboundedSender<Arrived>,
}

impl OrderedStream for Way {
    fn id(&self) -> usize {
        self.stream.expect("a stream")
    }

    fn address(&self) -> &str {
        "a:1"
    }

    fn enqueue(&self, envelope: Envelope) -> BoxFuture<'static, Result<Reply, CallError>> {
        let (reply, replied) = oneshot::channel();
        let arrived = Arrived { request: decode_append(&envelope.payload).unwrap(), stream: self.stream, reply };
        assert!(self.arrive.send(arrived).is_ok(), "the test listens");
        let lost = |_| Err(CallError::Lost { address: "a:1".into(), reason: "the connection broke".into() });
        replied.map(move |reply| reply.unwrap_or_else(lost)).boxed()
    }
}

struct Link {
    calls: Way,
    stream: Mutex<Option<usize>>,
}

impl Transport for Link {
    fn call(&self, _: Rpc, _: &str, envelope: Envelope) -> BoxFuture<'_, Result<Reply, CallError>> {
        self.calls.enqueue(envelope)
    }

    fn send_snapshot(&self, _: &str, _: ReceiverStream<SnapshotPart>) -> BoxFuture<'_, Result<Reply, CallError>> {
        unreachable!("a session sends appends")
    }

    fn ordered_stream(&self, _: &str) -> Option<Arc<dyn OrderedStream>> {
        let stream = (*self.stream.lock())?;
        Some(Arc::new(Way { stream: Some(stream), arrive: self.calls.arrive.clone() }))
    }
}

struct Session {
    link: Arc<Link>,
    target: Arc<Target>,
    requests: mpsc::UnboundedSender<Request>,
    /// How many of them were taken.
    taken: Arc<AtomicUsize>,
    arrived: mpsc::UnboundedReceiver<Arrived>,
    outcomes: mpsc::UnboundedReceiver<AppendOutcome>,
}

impl Session {
    fn new(stream: Option<usize>) -> Self {
        let (arrive, arrived) = mpsc::unbounded_channel();
        let link = Arc::new(Link { calls: Way { stream: None, arrive }, stream: Mutex::new(stream) });
        let peers = Peers::new(
            NodeIdentity { lineage: Lineage(7), node_id: NodeId(1) },
            Announcement::none(),
            Arc::clone(&link) as _,
        );
        let target = Arc::new(Target {
            peers: Arc::new(peers),
            node_id: NODE,
            first_address: "a:1".into(),
            rpc: Rpc::Raft,
            limits: Arc::default(),
            near: Arc::default(),
        });
        let (requests, waiting) = mpsc::unbounded_channel();
        let (conclude, outcomes) = mpsc::unbounded_channel();
        let taken = Arc::new(AtomicUsize::new(0));
        let (counted, sending) = (Arc::clone(&taken), Arc::clone(&target));
        tokio::spawn(async move {
            let waiting = UnboundedReceiverStream::new(waiting).inspect(move |_| {
                counted.fetch_add(1, Ordering::SeqCst);
            });
            let mut outcomes = sending.append_all(waiting.boxed());
            while let Some(outcome) = outcomes.next().await {
                let _ = conclude.send(outcome);
            }
        });
        Self { link, target, requests, taken, arrived, outcomes }
    }

    /// A session in which the node has accepted entry 1 after `round_trip`.
    async fn begun(stream: Option<usize>, round_trip: Duration) -> Self {
        let mut session = Self::new(stream);
        session.write(1..2);
        let [first] = session.arrivals(round_trip).await;
        first.accept();
        assert_eq!(session.accepted().await, 1);
        session
    }

    fn send(&self, request: Request) {
        assert!(self.requests.send(request).is_ok(), "the session lasts");
    }

    fn write(&self, indexes: Range<u64>) {
        self.send(request(indexes, 0));
    }

    /// Sends the commit index of the last entry alone.
    fn commit(&self, index: u64) {
        self.send(Request { leader_commit: Some(log_id(index)), ..request(index + 1..index + 1, 0) });
    }

    /// A session in which entry 2 has followed the commit index 1 after `pause`, and the commit index 2 is due.
    async fn committing(round_trip: Duration, pause: Duration, accept: fn(Arrived)) -> Self {
        let mut session = Self::begun(Some(1), round_trip).await;
        session.commit(1);
        let [commit] = session.arrivals(pause).await;
        accept(commit);
        session.write(2..3);
        let [entry] = session.arrivals(round_trip).await;
        accept(entry);
        assert_eq!([session.accepted().await, session.accepted().await], [1, 2]);
        session.commit(2);
        session
    }

    /// What has arrived once `time` has passed.
    async fn all_arrivals(&mut self, time: Duration) -> Vec<Arrived> {
        sleep(time).await;
        std::iter::from_fn(|| self.arrived.try_recv().ok()).collect()
    }

    async fn arrivals<const N: usize>(&mut self, time: Duration) -> [Arrived; N] {
        let arrived = self.all_arrivals(time).await;
        arrived.try_into().unwrap_or_else(|all: Vec<_>| panic!("{} appends have arrived, not {N}", all.len()))
    }

    async fn outcome(&mut self) -> AppendOutcome {
        self.outcomes.recv().await.expect("the session lasts")
    }

    async fn accepted(&mut self) -> u64 {
        self.outcome().await.unwrap().unwrap().unwrap().index
    }

    fn loss_is_noticed(&self) -> bool {
        self.target.peers.acknowledgements().loss_noticed().now_or_never().is_some()
    }
}

#[tokio::test(start_paused = true)]
async fn entries_and_commit_indexes_wait_for_no_answer_of_a_distant_node() {
    let mut session = Session::begun(Some(1), FAR).await;
    session.write(2..4);
    session.send(Request { leader_commit: Some(log_id(3)), ..request(4..4, 0) });
    session.write(4..5);
    let [entries, commit, more] = session.arrivals(NEAR).await;
    assert_eq!([entries.indexes(), commit.indexes(), more.indexes()], [2..4, 4..4, 4..5]);
    assert_eq!([entries.stream, commit.stream, more.stream], [Some(1); 3]);
    assert_eq!(commit.request.leader_commit, Some(log_id(3)));
    more.accept();
    commit.accept();
    sleep(FAR).await;
    assert!(session.outcomes.is_empty(), "outcomes keep the order");
    entries.accept();
    assert_eq!([session.accepted().await, session.accepted().await, session.accepted().await], [3, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn entries_replace_a_commit_index_that_is_held_back() {
    let mut session = Session::committing(NEAR, NEAR, Arrived::accept_without_demand).await;
    let [] = session.arrivals(NEAR).await;
    session.send(Request { leader_commit: Some(log_id(2)), ..request(3..4, 0) });
    let [both] = session.arrivals(NEAR).await;
    assert_eq!((both.indexes(), both.request.leader_commit), (3..4, Some(log_id(2))));
    both.accept_without_demand();
    assert_eq!(session.accepted().await, 3);
    let [] = session.arrivals(FAR).await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_index_is_held_back_until_its_time_a_demand_or_the_end_of_the_session() {
    type Release = fn(&mut Session);
    let releases: [(Release, Duration); 3] = [
        (|_| (), COMMIT_HOLD),
        (|session| session.target.peers.commit_demand().record(NODE, false), NEAR),
        (|session| session.requests = mpsc::unbounded_channel().0, NEAR),
    ];
    for (release, within) in releases {
        let mut session = Session::committing(NEAR, NEAR, Arrived::accept_without_demand).await;
        let [] = session.arrivals(NEAR).await;
        release(&mut session);
        let [commit] = session.arrivals(within).await;
        assert_eq!((commit.indexes(), commit.request.leader_commit), (3..3, Some(log_id(2))));
    }
}

#[tokio::test(start_paused = true)]
async fn no_commit_index_is_held_back_between_rare_writes_or_from_a_node_that_is_distant_or_has_not_agreed() {
    for (round_trip, pause, accept) in
        [(NEAR, FAR, Arrived::accept_without_demand as fn(Arrived)), (NEAR, NEAR, Arrived::accept as fn(Arrived))]
    {
        let [_commit] = Session::committing(round_trip, pause, accept).await.arrivals(NEAR).await;
    }
    let mut session = Session::begun(Some(1), FAR).await;
    session.target.peers.commit_demand().record(NODE, true);
    session.commit(1);
    session.write(2..3);
    session.commit(2);
    let [_, _, _] = session.arrivals(NEAR).await;
}

/// The requests stay with openraft meanwhile, where they become one batch.
#[tokio::test(start_paused = true)]
async fn a_near_node_and_one_that_may_not_keep_the_order_get_one_append_at_a_time() {
    for (stream, round_trip) in [(Some(1), NEAR), (None, FAR)] {
        let mut session = Session::begun(stream, round_trip).await;
        (2..6).for_each(|index| session.write(index..index + 1));
        for index in 2..6 {
            // Late, as under load.
            let [only] = session.arrivals(FAR).await;
            assert_eq!((only.indexes(), session.taken.load(Ordering::SeqCst) as u64), (index..index + 1, index));
            only.accept();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn appends_overlap_on_one_stream_only_and_not_with_the_first() {
    let mut session = Session::new(Some(1));
    session.write(1..2);
    session.write(2..3);
    let [first] = session.arrivals(FAR).await;
    first.accept();
    let [second] = session.arrivals(FAR).await;
    *session.link.stream.lock() = Some(2);
    session.write(3..4);
    let [] = session.arrivals(FAR).await;
    second.accept();
    let [third] = session.arrivals(FAR).await;
    assert_eq!((third.indexes(), third.stream), (3..4, Some(2)));
    *session.link.stream.lock() = None;
    session.write(4..5);
    let [] = session.arrivals(FAR).await;
    third.accept();
    let [call] = session.arrivals(FAR).await;
    assert_eq!((call.indexes(), call.stream), (4..5, None));
    *session.link.stream.lock() = Some(3);
    session.write(5..6);
    let [] = session.arrivals(FAR).await;
}

fn grow_window(session: &Session, bytes: usize) {
    while session.target.limits.window(NODE) < bytes {
        session.target.limits.answered(NODE, bytes, FAR, FAR);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_request_is_sent_in_parts_within_the_window() {
    const WINDOW: usize = MAX_APPEND_BYTES / 2;
    for stream in [Some(1), None] {
        let mut session = Session::begun(stream, FAR).await;
        grow_window(&session, WINDOW);
        session.send(request(2..10, WINDOW * 3 / 10));
        session.send(request(10..11, 2 * WINDOW));
        session.write(11..12);
        for expected in [2..5, 5..8, 8..10, 10..11, 11..12] {
            // Neither quick nor slow, so the window stays.
            let [part] = session.arrivals(Duration::from_millis(500)).await;
            assert_eq!(part.indexes(), expected);
            part.accept();
            assert_eq!(session.accepted().await, expected.end - 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_narrow_link_halves_the_window_once_and_each_append_gets_its_time() {
    let mut session = Session::begun(Some(1), FAR).await;
    grow_window(&session, MAX_APPEND_BYTES);
    (2..22).for_each(|index| session.send(request(index..index + 1, MAX_APPEND_BYTES * 2 / 21)));
    let window: [Arrived; 10] = session.arrivals(FAR).await;
    for (index, append) in (2..).zip(window) {
        sleep(answer_timeout(0)).await;
        append.accept();
        assert_eq!(session.accepted().await, index, "long after a time limit from its sending");
    }
    assert_eq!(session.target.limits.window(NODE), MAX_APPEND_BYTES / 2);
    let _unanswered = session.all_arrivals(FAR).await;
    assert!(matches!(session.outcome().await, Err(RPCError::Network(_))), "silence still ends the session");
}

#[tokio::test(start_paused = true)]
async fn under_load_appends_keep_their_spacing_and_their_number_is_limited() {
    let mut session = Session::begun(Some(1), FAR).await;
    (2..1_000).for_each(|index| session.write(index..index + 1));
    let early = session.all_arrivals(20 * SPACING + NEAR).await;
    assert_eq!(early.len(), 20 + 1 + BURST as usize);
    assert_eq!(session.taken.load(Ordering::SeqCst), 1 + early.len(), "the others gather at openraft");
    let late = session.all_arrivals(1_000 * SPACING).await;
    assert_eq!(early.len() + late.len(), APPENDS_IN_FLIGHT);
}

#[tokio::test(start_paused = true)]
async fn the_first_append_that_is_not_accepted_ends_the_session() {
    let higher = AppendResponse::HigherVote(Vote::new(2, NodeId(3)));
    for response in [Some(higher), Some(AppendResponse::PartialSuccess(None)), None] {
        let mut session = Session::begun(Some(1), FAR).await;
        (2..5).for_each(|index| session.write(index..index + 1));
        let [first, second, third] = session.arrivals(FAR).await;
        second.accept();
        match &response {
            Some(response) => first.answer(response),
            None => drop(first),
        }
        match (session.outcome().await, response) {
            (Ok(Err(AppendError::HigherVote(_))), Some(AppendResponse::HigherVote(_))) => {}
            (Err(RPCError::Network(_)), Some(AppendResponse::PartialSuccess(_)) | None) => {}
            other => panic!("{other:?}"),
        }
        assert!(session.outcomes.recv().await.is_none() && third.reply.is_closed());
        assert_eq!(session.target.peers.acknowledgements().index_of(NODE, Vote::new_committed(1, NodeId(1))), Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_conflict_is_a_loss_only_of_what_was_acknowledged() {
    let mut session = Session::begun(Some(1), FAR).await;
    session.write(2..3);
    let [append] = session.arrivals(FAR).await;
    append.answer(&AppendResponse::Conflict);
    assert!(matches!(session.outcome().await, Err(RPCError::Unreachable(_))) && session.loss_is_noticed());

    let mut session = Session::begun(Some(1), FAR).await;
    session.write(3..4);
    let [append] = session.arrivals(FAR).await;
    append.answer(&AppendResponse::Conflict);
    assert_eq!(session.outcome().await.unwrap(), Err(AppendError::Conflict { log_id: log_id(2), hint: None }));
    assert!(!session.loss_is_noticed());

    let mut session = Session::new(None);
    session.send(Request { prev_log_id: None, ..request(1..1, 0) });
    let [append] = session.arrivals(FAR).await;
    append.answer(&AppendResponse::Conflict);
    assert!(matches!(session.outcome().await, Err(RPCError::Network(_))), "nothing was asked of it");
}

#[test]
fn an_append_that_overtakes_another_proves_no_loss() {
    let is_taken_for_a_loss = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let mut session = Session::begun(Some(1), FAR).await;
            session.write(2..3);
            session.write(3..4);
            let [overtaken, overtaking] = session.arrivals(FAR).await;
            overtaking.answer(&AppendResponse::Conflict);
            overtaken.accept();
            assert_eq!(session.accepted().await, 2);
            let error = session.outcome().await.expect_err("openraft would take a conflict at entry 2 for its own bug");
            assert_eq!(
                matches!(error, RPCError::Unreachable(_)),
                error.to_string().contains("reset to an earlier state")
            );
            session.loss_is_noticed()
        })
    };
    assert!(!is_taken_for_a_loss());
    assert!(Mutant::OvertakingFences.during(is_taken_for_a_loss));
}

/// The records of entries are copied into it, and every version decodes it as a whole.
#[test]
fn an_append_has_the_bytes_of_its_parts() {
    let entries = [Entry { log_id: log_id(5), payload: EntryPayload::Blank }, entry(6, 0), entry(7, 1)];
    for (count, prev_log_id, leader_commit) in [(0, None, Some(log_id(4))), (3, Some(log_id(4)), None)] {
        let vote = Vote::new_committed(1, NodeId(1));
        let request = Request { vote, prev_log_id, entries: entries[..count].to_vec(), leader_commit };
        let decoded = decode_append(&encode_append(&request, &records_within(&request.entries, usize::MAX))).unwrap();
        assert_eq!((decoded.vote, decoded.prev_log_id, decoded.leader_commit), (vote, prev_log_id, leader_commit));
        assert_eq!(decoded.entries, request.entries);
    }
}

#[test]
fn entries_are_taken_up_to_the_limit_and_one_in_any_case() {
    let entries = request(1..11, 0).entries;
    let each = record_of(&entries[0]).len();
    for (limit, expected) in [(0, 1), (each, 1), (2 * each - 1, 1), (3 * each, 3), (100 * each, 10)] {
        assert_eq!(records_within(&entries, limit).len(), expected, "{limit}");
    }
}
