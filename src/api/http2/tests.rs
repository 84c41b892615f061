//! Tests the HTTP/2 server on one in-memory connection, with a handler whose behaviour the request path selects.

pub(super) mod frames;

use h2::client::SendRequest;
use h2::{Reason, SendStream};
use http::HeaderValue;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use parking_lot::Mutex;
use quorate_runtime::sharing::{UnreadBytes, UnreadMemory};
use quorate_service::TURN_CALLS;
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{Barrier, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::InspectWriter;

use super::call::SHORT_TIME;
use super::connection::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MAX_SHORT_CALLS};
use super::*;

const TOGETHER: usize = 8;
const HOUR: Duration = Duration::from_secs(3600);
const LARGE: usize = 200 << 10;
const UNIQUE_TRAILER: &str = "a-trailer-whose-value-hardly-ever-repeats";

struct Charged {
    bytes: Vec<u8>,
    _memory: UnreadBytes,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Answers with the request's body.
struct Echo {
    together: Barrier,
    /// Whether a call had the header `authorization`.
    has_key: AtomicBool,
    /// Each open call has a receiver.
    open: watch::Sender<()>,
    unread: UnreadMemory,
    /// The paths of the calls, in the order in which they began.
    begun: Arc<Mutex<Vec<String>>>,
}

impl Handler for Echo {
    type Ending = watch::Receiver<()>;

    fn is_authenticated(&self) -> bool {
        self.has_key.load(Ordering::Relaxed)
    }

    fn classify<B>(&self, request: &Request<B>, _: Option<Duration>) -> CallClass {
        match request.uri().path() {
            path if path.starts_with("/short") => CallClass::Short,
            path if path.contains("/wait/") => CallClass::Queueable,
            _ => CallClass::Other,
        }
    }

    /// `/WAY/wait/STORE/SECONDS` is a read that waits for the turn of that store, with that timeout. `/WAY/wait/STORE/change`
    /// is a change.
    fn queues(&self, request: &Request<Body>, _: bool) -> Option<Queued> {
        let (store, seconds) = request.uri().path().split_once("/wait/")?.1.split_once('/')?;
        let timeout = seconds.parse().ok().map(Duration::from_secs);
        let client = Client { is_change: timeout.is_none(), ..Client::new(store, "app") };
        let wait =
            Wait::for_turn(crate::deadline::arrival(request.extensions()), timeout, Duration::ZERO, client.is_change);
        Some(Queued { client, wait })
    }

    fn sheds(&self, _: &Request<Body>) -> Option<Client> {
        None
    }

    fn refusal(&self, _: &mut Request<Body>, _: &Client, _: Shed) -> Option<Response<Body>> {
        Some(Response::builder().header("shed", "true").body(Body::empty()).expect("valid"))
    }

    async fn answer(&self, request: Request<Body>, whole: Option<Bytes>) -> (Response<Body>, Self::Ending) {
        let open = self.open.subscribe();
        let (head, body) = request.into_parts();
        self.begun.lock().push(head.uri.path().to_owned());
        self.has_key.fetch_or(head.headers.contains_key("authorization"), Ordering::Relaxed);
        match head.uri.path() {
            "/refused" => return (Response::new(Body::empty()), open),
            "/large" => {
                let unread = self.unread.open(Client::default());
                let piece = Bytes::from_owner(Charged { _memory: unread.charge(LARGE), bytes: vec![0; LARGE] });
                let body =
                    Full::new(piece).with_trailers(std::future::ready(Some(Ok::<_, Infallible>(HeaderMap::new()))));
                return (Response::builder().extension(unread).body(Body::new(body)).expect("valid"), open);
            }
            "/paused" => std::future::pending::<()>().await,
            _ => {}
        }
        let is_whole = whole.is_some();
        let Ok(body) = body.collect().await else { return (Response::new(Body::empty()), open) };
        let body = whole.unwrap_or(body.to_bytes());
        match head.uri.path().rsplit('/').next() {
            Some("panic") => panic!("as it should"),
            Some("never") => std::future::pending::<()>().await,
            Some("together") => _ = self.together.wait().await,
            _ => {}
        }
        let body = Full::new(body).with_trailers(std::future::ready(Some(Ok(HeaderMap::new()))));
        let response =
            Response::builder().header("whole", is_whole.to_string()).header("task", tokio::task::id().to_string());
        (response.body(Body::new(body)).expect("valid"), open)
    }

    fn end(_: Self::Ending, trailers: &mut HeaderMap) {
        trailers.insert("ended", HeaderValue::from_static("true"));
        trailers.insert(UNIQUE_TRAILER, crate::request_id::never_indexed(rand::random::<u16>().into()));
    }
}

pub(super) struct Served {
    /// What each write to the socket had.
    writes: Arc<Mutex<Vec<Vec<u8>>>>,
    pub(super) open: watch::Sender<()>,
    unread: UnreadMemory,
    begun: Arc<Mutex<Vec<String>>>,
    retire: CancellationToken,
    task: tokio::task::Id,
    pub(super) connection: tokio::task::JoinHandle<()>,
}

pub(super) fn start() -> (DuplexStream, Served) {
    let (near, far) = tokio::io::duplex(1 << 20);
    let writes = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&writes);
    let socket = InspectWriter::new(far, move |bytes: &[u8]| noted.lock().push(bytes.to_vec()));
    let open = watch::Sender::new(());
    let (unread, begun, retire) = (UnreadMemory::new(LARGE), Arc::default(), CancellationToken::new());
    let echo = Echo {
        together: Barrier::new(TOGETHER),
        has_key: AtomicBool::new(false),
        open: open.clone(),
        unread: unread.clone(),
        begun: Arc::clone(&begun),
    };
    let age = AgeLimit::none().begin();
    let connection =
        tokio::spawn(connection::serve(socket, echo, Backlog::new(), age, retire.clone(), CancellationToken::new()));
    (near, Served { writes, open, unread, begun, retire, task: connection.id(), connection })
}

/// A client that gives each answer a window of so many bytes.
async fn connect(window: u32) -> (SendRequest<Bytes>, Served) {
    let (socket, served) = start();
    let handshake = h2::client::Builder::new().initial_window_size(window).handshake::<_, Bytes>(socket);
    let (client, connection) = handshake.await.expect("the server speaks HTTP/2");
    tokio::spawn(connection);
    (client, served)
}

type Answer = h2::client::ResponseFuture;

async fn begin(client: &SendRequest<Bytes>, path: &str, limit: Option<&str>) -> (Answer, SendStream<Bytes>) {
    let mut request = Request::post(format!("http://node{path}")).body(()).expect("valid");
    if let Some(limit) = limit {
        request.headers_mut().insert("grpc-timeout", limit.parse().expect("plain text"));
    }
    client.clone().ready().await.expect("it is open").send_request(request, false).expect("it is open")
}

async fn ask(client: &SendRequest<Bytes>, path: &str, limit: Option<&str>) -> (Answer, SendStream<Bytes>) {
    let (answer, mut request) = begin(client, path, limit).await;
    request.send_data(Bytes::from_static(b"message"), true).expect("it is open");
    (answer, request)
}

/// The body of an answer that has ended well.
async fn body(answer: Answer) -> Vec<u8> {
    let mut stream = answer.await.expect("an answer").into_body();
    let mut body = Vec::new();
    while let Some(data) = stream.data().await {
        let data = data.expect("it is not reset");
        stream.flow_control().release_capacity(data.len()).expect("they were received");
        body.extend_from_slice(&data);
    }
    assert_eq!(stream.trailers().await.expect("it is not reset").expect("trailers")["ended"], "true");
    body
}

/// The beginnings of the paths with which each test runs.
const WAYS: [&str; 2] = ["/task", "/short"];

#[tokio::test(start_paused = true)]
async fn a_short_call_runs_on_its_connections_task_unless_it_is_large_or_late() {
    let (client, served) = connect(1 << 16).await;
    let pause = Duration::from_millis(1);
    for (path, bytes, pause, limit, is_short) in [
        ("/short", 10, pause, None, true),
        ("/short", 10, pause, Some("1H"), true),
        ("/short", 10_000, pause, None, false),
        ("/short", 10, 2 * SHORT_TIME, None, false),
        ("/task", 10, pause, None, false),
    ] {
        let (answer, mut request) = begin(&client, path, limit).await;
        sleep(pause).await;
        request.send_data(vec![0; bytes].into(), true).expect("it is open");
        let answer = answer.await.expect("an answer");
        let found = (answer.headers()["whole"] == "true", answer.headers()["task"] == served.task.to_string());
        assert_eq!(found, (is_short, is_short), "{path} {bytes} {pause:?} {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_short_calls_is_spread_over_tasks() {
    let (client, served) = connect(1 << 16).await;
    let mut calls = Vec::new();
    for _ in 0..2 * MAX_SHORT_CALLS {
        calls.push(begin(&client, "/short", None).await);
    }
    // Once a later call is answered, the server has accepted all of them.
    body(ask(&client, "/task", None).await.0).await;
    let mut inline = 0;
    for (answer, mut request) in calls {
        request.send_data(Bytes::new(), true).expect("it is open");
        inline += usize::from(answer.await.expect("an answer").headers()["task"] == served.task.to_string());
    }
    assert_eq!(inline, MAX_SHORT_CALLS);
}

#[tokio::test]
async fn only_the_first_answer_spells_out_the_name_of_a_trailer_that_is_never_indexed() {
    let (client, served) = connect(1 << 16).await;
    ask(&client, "/refused", None).await.0.await.expect("an answer without trailers");
    for _ in 0..3 {
        assert_eq!(body(ask(&client, "/short", None).await.0).await, b"message");
    }
    let written = served.writes.lock().concat();
    let (mut rest, mut is_spelled_out) = (written.as_slice(), Vec::new());
    while let Some((&[high, middle, low, kind, flags, ..], after)) = rest.split_first_chunk::<9>() {
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == frames::HEADERS && flags & frames::END_STREAM != 0 {
            is_spelled_out.push(length > UNIQUE_TRAILER.len() / 2);
        }
        rest = &after[length..];
    }
    assert_eq!(is_spelled_out[1..], [true, false, false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn answers_that_are_ready_together_share_a_write() {
    for way in WAYS {
        let (client, served) = connect(1 << 16).await;
        let mut answers = Vec::new();
        for _ in 0..TOGETHER {
            answers.push(ask(&client, &format!("{way}/together"), None).await.0);
        }
        for answer in answers {
            assert_eq!(body(answer).await, b"message");
        }
        let count = |write: &Vec<u8>| write.windows(7).filter(|bytes| *bytes == b"message").count();
        let counts: Vec<usize> = served.writes.lock().iter().map(count).collect();
        // The runtime may end the wait once, when it looks for events.
        assert!(counts.iter().any(|count| *count >= TOGETHER / 2), "{way}: {counts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_arrives_whole_however_late_or_large_its_pieces_are() {
    for way in WAYS {
        let (client, _served) = connect(1 << 10).await;
        for (bytes, pause) in [(3, Duration::from_millis(1)), (3, HOUR), (100_000, Duration::ZERO)] {
            let (answer, mut request) = begin(&client, way, None).await;
            for piece in 0..3 {
                request.send_data(vec![piece; bytes].into(), piece == 2).expect("it is open");
                sleep(pause).await;
            }
            assert!(body(answer).await == [0, 1, 2].map(|piece: u8| vec![piece; bytes]).concat(), "{way} {bytes}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_at_its_deadline_and_when_its_client_resets_it() {
    for way in WAYS {
        let (client, served) = connect(1 << 16).await;
        let path = format!("{way}/never");
        for (limit, milliseconds) in [("20m", 20), ("7S", 7_000)] {
            let begun = Instant::now();
            let answer = ask(&client, &path, Some(limit)).await.0.await.expect("an answer");
            assert_eq!(answer.headers()["grpc-status"], "1");
            assert!(answer.headers()["date"].as_bytes().ends_with(b" GMT"));
            assert!((milliseconds..milliseconds + 5).contains(&begun.elapsed().as_millis()), "{way} {limit}");
        }
        let (_answer, mut request) = ask(&client, &path, None).await;
        sleep(Duration::from_millis(1)).await;
        assert_eq!(served.open.receiver_count(), 1);
        request.send_reset(Reason::CANCEL);
        timeout(HOUR, served.open.closed()).await.expect("the call is dropped");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_stays_open_while_its_client_reads_nothing() {
    for way in WAYS {
        let (client, served) = connect(0).await;
        let (_answer, mut request) = ask(&client, way, None).await;
        sleep(HOUR).await;
        assert_eq!(served.open.receiver_count(), 1, "{way}");
        request.send_reset(Reason::CANCEL);
        timeout(HOUR, served.open.closed()).await.expect("the call is dropped");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unread_answer_is_evicted_only_while_memory_is_short() {
    // With the second window, only the last piece and the trailers wait.
    for window in [1 << 10, LARGE as u32 - 10] {
        let (socket, served) = start();
        let mut builder = h2::client::Builder::new();
        let handshake = builder.initial_window_size(window).initial_connection_window_size(1 << 20).handshake(socket);
        let (client, connection) = handshake.await.expect("the server speaks HTTP/2");
        tokio::spawn(connection);
        sleep(Duration::from_millis(1)).await;
        let mut unread = ask(&client, "/large", None).await.0.await.expect("an answer").into_body();
        sleep(Duration::from_secs(20)).await;
        assert_eq!(served.unread.held(), LARGE);
        let _pressure = served.unread.open(Client::default()).charge(1);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(served.unread.held(), 1, "{window}");
        let error = loop {
            if let Err(error) = unread.data().await.expect("the answer is incomplete") {
                break error;
            }
        };
        assert_eq!(error.reason(), Some(Reason::ENHANCE_YOUR_CALM));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_store_and_a_change_overtake_a_flood_whose_calls_are_shed_only_when_they_are_stale() {
    const FLOOD: usize = 30 * TURN_CALLS;
    for (way, patience) in WAYS.into_iter().flat_map(|way| [(way, 60), (way, 0)]) {
        let (client, served) = connect(1 << 16).await;
        let mut calls = Vec::new();
        let flood = std::iter::repeat_n(format!("noisy/{patience}"), FLOOD);
        for call in flood.chain(["quiet/60".to_owned(), "noisy/change".to_owned()]) {
            calls.push(begin(&client, &format!("{way}/wait/{call}"), None).await);
        }
        // The server has accepted all calls, and then gets their messages at once.
        sleep(Duration::from_millis(1)).await;
        calls.iter_mut().for_each(|(_, request)| request.send_data(Bytes::new(), true).expect("it is open"));
        let mut shed = Vec::new();
        for (answer, _) in calls {
            shed.push(answer.await.expect("an answer").headers().contains_key("shed"));
        }
        assert!(shed[FLOOD..] == [false; 2] && shed[..FLOOD] == [patience == 0; FLOOD], "{shed:?}");
        let last = served.begun.lock().pop().expect("calls have begun");
        assert!(patience == 0 || last.ends_with("noisy/60"), "{last}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retired_connection_stays_open_until_its_client_closes() {
    const PING: u8 = 6;
    let (mut socket, served) = start();
    socket.write_all(&[frames::PREFACE, &frames::frame(frames::SETTINGS, 0, 0, &[])].concat()).await.expect("room");
    sleep(Duration::from_millis(1)).await;
    served.retire.cancel();
    let mut head = [0; 9];
    while socket.read_exact(&mut head).await.is_ok() {
        let mut payload = vec![0; usize::from(head[2])];
        socket.read_exact(&mut payload).await.expect("a whole frame");
        if head[3] == PING {
            socket.write_all(&frames::frame(PING, 1, 0, &payload)).await.expect("room");
        }
    }
    sleep(Duration::from_secs(60)).await;
    socket.write_all(&frames::frame(PING, 0, 0, &[0; 8])).await.expect("a late frame causes no reset");
    drop(socket);
    timeout(Duration::from_secs(1), served.connection).await.expect("it ends").expect("without a panic");
}

#[tokio::test]
async fn a_panic_ends_only_its_own_call() {
    for way in WAYS {
        let (client, _served) = connect(1 << 16).await;
        let error = ask(&client, &format!("{way}/panic"), None).await.0.await.expect_err("it is reset");
        assert_eq!(error.reason(), Some(Reason::CANCEL), "{way}");
        assert_eq!(body(ask(&client, way, None).await.0).await, b"message");
    }
}

#[tokio::test(start_paused = true)]
async fn short_calls_that_have_waited_get_a_task_only_if_they_wait_again() {
    let (client, _served) = connect(1 << 16).await;
    let tasks_of = async |path: &str| {
        let mut answers = Vec::new();
        for _ in 0..TOGETHER {
            answers.push(ask(&client, path, None).await.0);
        }
        let answers = futures::future::try_join_all(answers).await.expect("all are answered");
        answers.iter().map(|answer| answer.headers()["task"].clone()).collect::<HashSet<_>>().len()
    };
    // If a panic ended its runner, these would leave none.
    for _ in 0..quorate_runtime::config::usable_cpus() {
        ask(&client, "/short/wait/store/panic", None).await.0.await.expect_err("it is reset");
    }
    assert_eq!(timeout(HOUR, tasks_of("/short/wait/store/1")).await, Ok(1));
    // The last call finds the others at the barrier, and so stays on the runner's task.
    assert_eq!(tasks_of("/short/wait/store/together").await, TOGETHER);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_answers_no_ping_is_disconnected() {
    const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let (mut socket, _served) = start();
    let begun = Instant::now();
    socket.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice(), &EMPTY_SETTINGS].concat()).await.expect("room");
    timeout(HOUR, socket.read_to_end(&mut Vec::new())).await.expect("it ends").expect("without an error");
    assert_eq!(begun.elapsed().as_secs(), (KEEPALIVE_INTERVAL + KEEPALIVE_TIMEOUT).as_secs());
}
