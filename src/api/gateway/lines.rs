//! Writes a streamed answer as JSON lines: `{"result": …}` for each message, and `{"error": …}` as the last line if the call fails.
//!
//! Invariant: a list that fails never looks complete. Two kinds of client cannot see a late failure. Over HTTP/1.0, an answer
//! without a length ends when its connection closes, as it does in a crash. And some of OpenFGA's SDKs skip the line of an error.
//! So their lists are collected first, and then sent with a status and a length.

use std::io;
use std::pin::Pin;
use std::task::{Poll, ready};

use axum::body::{Body, Bytes};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Version};
use quorate_core::model::{Error, ErrorCode, limits};
use quorate_runtime::security::ConnectionHandle;
use quorate_runtime::sharing::{UnreadAnswer, UnreadBytes, count_refusal};
use tonic::Status;

use super::codec::{AnswerMessage, WriteJson};
use super::dispatch::{ResponseMessages, respond};
use crate::to_status;

/// The longest list that is collected.
const WHOLE_LIST_BYTES: usize = limits::MESSAGE_BYTES;
/// A collected list is charged and sent in pieces of about this size. The first needs no free memory.
const PIECE_BYTES: usize = 64 << 10;
/// Lines that are ready together share a chunk, until it has this size. hyper makes a system call for every 16 chunks, and
/// keeps as many for a client that does not read.
const CHUNK_BYTES: usize = 4 << 10;
const USE_HTTP_1_1: &str = "use HTTP/1.1, in nginx with `proxy_http_version 1.1`";

type Lines = BoxStream<'static, Result<Vec<u8>, Status>>;
/// What the client has not read, and the connection to close if that is evicted.
type Unread = Option<(UnreadAnswer, ConnectionHandle)>;

/// How a protocol writes its lines.
#[derive(Clone, Copy)]
pub(super) struct LineFormat {
    pub(super) message: WriteJson,
    /// The line of an error that follows results.
    pub(super) error_line: fn(&Status) -> Vec<u8>,
    /// Whether clients of the protocol skip that line.
    pub(super) is_error_skipped: bool,
}

impl LineFormat {
    /// The answer with a list, or the error of a list of which nothing has been sent.
    pub(super) async fn list(self, answer: ResponseMessages, version: Version) -> Result<Response<Body>, Status> {
        let ResponseMessages { mut headers, messages, unread } = answer;
        let mut rest = self.lines(messages);
        let has_chunks = version >= Version::HTTP_11;
        if has_chunks && !self.is_error_skipped {
            let Some(first) = rest.try_next().await? else {
                return Ok(respond(StatusCode::OK, headers, Body::empty()));
            };
            let chunks = in_chunks(stream::iter([Ok(first)]).chain(rest).boxed());
            return Ok(send(headers, unread, self.until_error(chunks)));
        }
        let account = unread.as_ref().map(|(unread, _)| unread);
        let collected = Collected::of(&mut rest, account).await?;
        if collected.bytes <= WHOLE_LIST_BYTES {
            headers.insert(CONTENT_LENGTH, HeaderValue::from(collected.bytes));
            let pieces = collected.into_pieces(account);
            return Ok(send(headers, unread, pieces));
        }
        if !has_chunks {
            let message = format!(
                "the list has more than {} MiB, and over HTTP/1.0 a part of it would look complete; ask for pages, or {USE_HTTP_1_1}",
                WHOLE_LIST_BYTES >> 20
            );
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        let pieces = collected.into_pieces(account);
        Ok(send(headers, unread, pieces.chain(self.until_error(in_chunks(rest))).boxed()))
    }

    /// The answer to a watch. It may idle, so it gets its status at once.
    pub(super) fn watch(self, answer: ResponseMessages, version: Version) -> Result<Response<Body>, Status> {
        if version < Version::HTTP_11 {
            let message = format!("over HTTP/1.0, a broken watch would look like one that has ended; {USE_HTTP_1_1}");
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, message)));
        }
        Ok(send(answer.headers, answer.unread, self.until_error(self.lines(answer.messages))))
    }

    fn lines(self, messages: BoxStream<'static, Result<AnswerMessage, Status>>) -> Lines {
        let line = |text: Vec<u8>| [&br#"{"result":"#[..], &text, b"}\n"].concat();
        messages.map(move |message| message?.into_json(self.message).map(line)).boxed()
    }

    /// The lines up to that of the first error. If clients skip that line, the connection then ends without the last chunk.
    fn until_error(self, lines: Lines) -> BoxStream<'static, io::Result<Bytes>> {
        // Ends without waiting for the line after an error: a watch may have none for long.
        let lines = stream::unfold(Some(lines), |lines: Option<Lines>| async move {
            let mut lines = lines?;
            let line = lines.next().await?;
            let rest = line.is_ok().then_some(lines);
            Some((line, rest))
        });
        let pieces = lines.fuse().flat_map(move |line| {
            let must_abort = line.is_err() && self.is_error_skipped;
            let line = line.unwrap_or_else(|status| (self.error_line)(&status));
            stream::iter([Ok(Bytes::from(line))]).chain(abort().take(usize::from(must_abort)))
        });
        pieces.boxed()
    }
}

/// Joins the lines that are ready. No line waits for a later one.
fn in_chunks(lines: Lines) -> Lines {
    let mut lines = lines.peekable();
    let chunks = stream::poll_fn(move |context| {
        let mut chunk = match ready!(lines.poll_next_unpin(context)) {
            Some(Ok(line)) => line,
            end => return Poll::Ready(end),
        };
        while chunk.len() < CHUNK_BYTES {
            let Poll::Ready(Some(Ok(line))) = Pin::new(&mut lines).poll_peek(context) else { break };
            chunk.extend_from_slice(line);
            _ = lines.poll_next_unpin(context);
        }
        chunk.shrink_to_fit();
        Poll::Ready(Some(Ok(chunk)))
    });
    chunks.boxed()
}

/// Ends the connection. It yields first, so that the server sends what it has buffered.
fn abort() -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::once(async {
        tokio::task::yield_now().await;
        Err(io::Error::other("a list failed after its first part was sent"))
    })
}

fn send(headers: HeaderMap, unread: Unread, pieces: BoxStream<'static, io::Result<Bytes>>) -> Response<Body> {
    let body = match unread {
        Some((unread, connection)) => {
            Body::from_stream(unread.closing_if_evicted(pieces, move || connection.end_as_stalled()))
        }
        None => Body::from_stream(pieces),
    };
    respond(StatusCode::OK, headers, body)
}

/// A whole list, or else its first lines, which have more than [`WHOLE_LIST_BYTES`].
struct Collected {
    pieces: Vec<Vec<u8>>,
    bytes: usize,
}

impl Collected {
    /// Never waits for memory: two half-collected lists could wait for each other forever.
    async fn of(lines: &mut Lines, account: Option<&UnreadAnswer>) -> Result<Self, Status> {
        let mut memory = account.map(|account| (account.sibling().charge(0), account.client()));
        let (mut pieces, mut piece, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes <= WHOLE_LIST_BYTES {
            let Some(line) = lines.try_next().await? else { break };
            bytes += line.len();
            piece.extend_from_slice(&line);
            if piece.len() < PIECE_BYTES {
                continue;
            }
            if let Some((memory, client)) = &mut memory
                && !memory.try_read_ahead(piece.len())
            {
                count_refusal(client);
                let message = format!(
                    "the list must be sent whole, but this node's memory for unread answers is full, and {}; ask for fewer long \
                     lists at once",
                    client.over_share()
                );
                return Err(to_status(Error::new(ErrorCode::ResourceExhausted, message)));
            }
            piece.shrink_to_fit();
            pieces.push(std::mem::take(&mut piece));
            // The messages of a list are often ready for long.
            tokio::task::yield_now().await;
        }
        pieces.push(piece);
        Ok(Self { pieces, bytes })
    }

    /// The pieces, each of which counts as unread until the server takes it.
    fn into_pieces(self, account: Option<&UnreadAnswer>) -> BoxStream<'static, io::Result<Bytes>> {
        let charged = |piece: Vec<u8>| (account.map(|account| account.charge(piece.len())), piece);
        let pieces: Vec<(Option<UnreadBytes>, Vec<u8>)> = self.pieces.into_iter().map(charged).collect();
        stream::iter(pieces).map(|(_memory, piece)| Ok(Bytes::from(piece))).boxed()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use http_body_util::BodyExt as _;
    use quorate_runtime::sharing::{Client, UnreadMemory};
    use tonic::Code;

    use super::*;

    const LINE_BYTES: usize = 1 << 20;
    const WHOLE_LINES: usize = WHOLE_LIST_BYTES / LINE_BYTES;
    const ERROR_LINE: &[u8] = b"error\n";

    fn format(is_error_skipped: bool) -> LineFormat {
        LineFormat {
            message: |_| Ok(vec![b'1'; LINE_BYTES - "{\"result\":}\n".len()]),
            error_line: |_| ERROR_LINE.to_vec(),
            is_error_skipped,
        }
    }

    fn answer(count: usize, fails: bool) -> ResponseMessages {
        let descriptor = quorate_convert::descriptors().get_message_by_name("google.protobuf.Struct");
        let message = AnswerMessage { descriptor: descriptor.expect("it exists"), encoded: Bytes::new() };
        let end = fails.then(|| Err(Status::unavailable("no quorum")));
        let messages = stream::iter(vec![message; count].into_iter().map(Ok).chain(end)).boxed();
        ResponseMessages { headers: HeaderMap::new(), messages, unread: None }
    }

    /// The announced length, the length of the body, and whether the body ends properly; or the code of the refusal.
    async fn received(response: Result<Response<Body>, Status>) -> Result<(Option<usize>, usize, bool), Code> {
        let (head, mut body) = response.map_err(|status| status.code())?.into_parts();
        let announced = head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return Ok((announced, length, false)) };
            length += frame.data_ref().map_or(0, Bytes::len);
        }
        Ok((announced, length, true))
    }

    #[tokio::test]
    async fn a_list_that_fails_never_looks_complete() {
        const LONG: usize = WHOLE_LINES + 2;
        let (old, new) = (Version::HTTP_10, Version::HTTP_11);
        let whole = Ok((Some(WHOLE_LIST_BYTES), WHOLE_LIST_BYTES, true));
        for (version, is_error_skipped, count, fails, expected) in [
            (new, false, 0, true, Err(Code::Unavailable)),
            (new, false, 2, false, Ok((None, 2 * LINE_BYTES, true))),
            (new, false, 2, true, Ok((None, 2 * LINE_BYTES + ERROR_LINE.len(), true))),
            (new, true, WHOLE_LINES, false, whole),
            (new, true, WHOLE_LINES, true, Err(Code::Unavailable)),
            (new, true, LONG, false, Ok((None, LONG * LINE_BYTES, true))),
            (new, true, LONG, true, Ok((None, LONG * LINE_BYTES + ERROR_LINE.len(), false))),
            (old, false, 0, false, Ok((Some(0), 0, true))),
            (old, false, WHOLE_LINES, false, whole),
            (old, false, WHOLE_LINES, true, Err(Code::Unavailable)),
            (old, false, WHOLE_LINES + 1, false, Err(Code::InvalidArgument)),
            (old, true, WHOLE_LINES + 1, false, Err(Code::InvalidArgument)),
        ] {
            let found = received(format(is_error_skipped).list(answer(count, fails), version).await).await;
            assert_eq!(found, expected, "{version:?}, skipped: {is_error_skipped}, {count} lines, fails: {fails}");
        }
    }

    #[test]
    fn ready_lines_share_a_chunk_and_wait_for_no_others() {
        let line = || Ok(vec![b'1'; CHUNK_BYTES / 2]);
        let lines = [line(), line(), line(), Err(Status::unavailable("no quorum")), line()];
        let mut chunks = in_chunks(stream::iter(lines).chain(stream::pending()).boxed());
        let ready = std::iter::from_fn(|| chunks.next().now_or_never().flatten());
        let lengths: Vec<Option<usize>> = ready.map(|chunk| chunk.ok().as_ref().map(Vec::len)).collect();
        assert_eq!(lengths, [Some(CHUNK_BYTES), Some(CHUNK_BYTES / 2), None, Some(CHUNK_BYTES / 2)]);
    }

    #[test]
    fn a_watch_ends_at_once_after_an_error() {
        let lines = stream::iter([Err(Status::internal("no JSON"))]).chain(stream::pending()).boxed();
        assert_eq!(format(false).until_error(lines).count().now_or_never(), Some(1));
    }

    #[tokio::test]
    async fn a_collected_list_has_memory_that_its_stream_does_not_wait_for() {
        let memory = UnreadMemory::new(6 * LINE_BYTES);
        let account = memory.open(Client::new("acme", "app"));
        let lines = |count| format(true).lines(answer(count, false).messages);
        let (own, all) = (account.clone(), memory.clone());
        let watch = stream::once(async move {
            assert_eq!((own.bytes(), all.held()), (0, 3 * LINE_BYTES));
            Ok(Vec::new())
        });
        let collected = Collected::of(&mut lines(3).chain(watch).boxed(), Some(&account)).await.expect("there is room");
        let mut pieces = collected.into_pieces(Some(&account));
        assert!(pieces.next().now_or_never().is_some());
        assert_eq!((account.bytes(), memory.held()), (2 * LINE_BYTES, 2 * LINE_BYTES));
        let refused = Collected::of(&mut lines(3), Some(&account)).await.err().map(|status| status.code());
        assert_eq!(refused, Some(Code::ResourceExhausted));
        drop(pieces);
        assert_eq!(memory.held(), 0);
    }
}
