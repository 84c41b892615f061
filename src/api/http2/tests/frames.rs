//! Tests the limits of an HTTP/2 connection with handwritten frames. The clock is paused, so a read times out only when
//! the server has nothing left to do.

use std::collections::{HashMap, HashSet};

use h2::Reason;
use quorate_io::http2_limits::{ERROR_RESETS, PENDING_RESETS, STREAM_WINDOW_BYTES, STREAMS};

use super::*;

pub(in crate::http2) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
pub(in crate::http2) const HEADERS: u8 = 1;
const RESET: u8 = 3;
pub(in crate::http2) const SETTINGS: u8 = 4;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
pub(super) const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// A message of an import with one relationship, whose names have three letters and whose ids have one.
const SMALLEST_MESSAGE: [u8; 34] = [0; 34];

pub(in crate::http2) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame is small").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The headers of a call, each in full (RFC 7541, 6.2.2).
pub(in crate::http2) fn header_block(path: &str, has_key: bool) -> Vec<u8> {
    let key = has_key.then_some(("authorization", "key"));
    let fields = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "node")];
    let text = |text: &str| [&[u8::try_from(text.len()).expect("short")], text.as_bytes()].concat();
    fields.into_iter().chain(key).flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

struct Client {
    socket: DuplexStream,
    has_key: bool,
    unsent: Vec<u8>,
    next_stream: u32,
    /// The connection's window for requests.
    window: usize,
    answers: HashMap<u32, Vec<u8>>,
    ended: HashSet<u32>,
    closed_for: Option<Reason>,
}

impl Client {
    async fn connect(has_key: bool) -> Self {
        let mut client = Self {
            socket: start().0,
            has_key,
            unsent: [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat(),
            next_stream: 1,
            window: 65_535,
            answers: HashMap::new(),
            ended: HashSet::new(),
            closed_for: None,
        };
        client.exchange().await;
        client.unsent.extend(frame(SETTINGS, 1, 0, &[]));
        client
    }

    fn open(&mut self, path: &str) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.unsent.extend(frame(HEADERS, END_HEADERS, stream, &header_block(path, self.has_key)));
        stream
    }

    fn send(&mut self, stream: u32, flags: u8, data: &[u8]) {
        self.window = self.window.checked_sub(data.len()).expect("the connection's window has room");
        self.unsent.extend(frame(DATA, flags, stream, data));
    }

    /// Uses up the window of `stream` with frames like `data`.
    fn fill(&mut self, stream: u32, data: &[u8]) {
        (0..STREAM_WINDOW_BYTES as usize / data.len()).for_each(|_| self.send(stream, 0, data));
    }

    /// Sends all frames at once, and reads until the server rests.
    async fn exchange(&mut self) {
        // The server may close the connection meanwhile, and says why in what is read next.
        let _ = self.socket.write_all(&std::mem::take(&mut self.unsent)).await;
        let mut head = [0; 9];
        while let Ok(Ok(_)) = timeout(Duration::from_millis(1), self.socket.read_exact(&mut head)).await {
            let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
            let mut payload = vec![0; number(&head[..3]) as usize];
            self.socket.read_exact(&mut payload).await.expect("a whole frame");
            match (head[3], number(&head[5..])) {
                (WINDOW_UPDATE, 0) => self.window += number(&payload) as usize,
                (GO_AWAY, _) => self.closed_for = Some(number(&payload[4..8]).into()),
                (DATA, stream) => self.answers.entry(stream).or_default().extend(payload),
                (HEADERS, stream) if head[4] & END_STREAM != 0 => _ = self.ended.insert(stream),
                _ => {}
            }
        }
    }

    async fn assert_is_served(&mut self) {
        let stream = self.open("/short");
        self.send(stream, END_STREAM, b"check");
        self.exchange().await;
        assert_eq!(self.closed_for, None);
        assert_eq!(self.answers.get(&stream).map(Vec::as_slice), Some(b"check".as_slice()));
    }
}

#[tokio::test(start_paused = true)]
async fn imports_that_wait_block_no_other_call() {
    let mut client = Client::connect(true).await;
    client.assert_is_served().await;
    assert!(client.window >= ((STREAMS - 1) * STREAM_WINDOW_BYTES) as usize, "{}", client.window);
    for _ in 0..40 {
        let import = client.open("/paused");
        client.fill(import, &[0; 16 << 10]);
        client.exchange().await;
    }
    client.assert_is_served().await;
}

#[tokio::test(start_paused = true)]
async fn imports_may_have_one_relationship_in_each_frame() {
    let mut client = Client::connect(true).await;
    // The first import arrives before the server has seen a key.
    for _ in 0..8 {
        let import = client.open("/paused");
        client.fill(import, &SMALLEST_MESSAGE);
        client.exchange().await;
        client.assert_is_served().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_late_messages_of_refused_calls_are_no_errors() {
    let mut client = Client::connect(true).await;
    for _ in 0..4 {
        let calls: Vec<u32> = (0..STREAMS).map(|_| client.open("/refused")).collect();
        client.exchange().await;
        for call in calls {
            assert!(client.ended.contains(&call), "{call}");
            client.send(call, END_STREAM, b"late");
        }
    }
    client.assert_is_served().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_may_cancel_all_its_calls_again_and_again() {
    let mut client = Client::connect(true).await;
    for _ in 0..3 {
        for _ in 0..2 * STREAMS {
            let call = client.open("/paused");
            client.unsent.extend(frame(RESET, 0, call, &u32::from(Reason::CANCEL).to_be_bytes()));
        }
        client.assert_is_served().await;
    }
}

#[tokio::test(start_paused = true)]
async fn floods_end_the_connection() {
    let cancel = u32::from(Reason::CANCEL).to_be_bytes();
    // A window that overflows is an error of the stream, so the server resets it.
    for (kind, payload, count) in [(RESET, cancel, 2 * PENDING_RESETS), (WINDOW_UPDATE, [0xff; 4], 2 * ERROR_RESETS)] {
        let mut client = Client::connect(false).await;
        for _ in 0..count {
            let call = client.open("/paused");
            client.unsent.extend(frame(kind, 0, call, &payload));
        }
        client.exchange().await;
        assert_eq!(client.closed_for, Some(Reason::ENHANCE_YOUR_CALM), "frames of type {kind}");
    }
    let mut client = Client::connect(false).await;
    let call = client.open("/paused");
    (0..20_000).for_each(|_| client.send(call, 0, &[0]));
    client.exchange().await;
    assert_eq!(client.closed_for, Some(Reason::ENHANCE_YOUR_CALM), "frames of one byte");
}
