//! Fuzzing of a connection, with the frames of a client that has no key.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::tests::frames::{HEADERS, PREFACE, SETTINGS, frame, header_block};
use super::tests::start;

const PATHS: [&str; 5] = ["/short", "/task", "/short/never", "/refused", "/paused"];

/// Takes one frame from `input`: its type, flags, stream, length and payload. Most headers are valid, or no call would begin.
fn next_frame(input: &mut &[u8]) -> Option<Vec<u8>> {
    let ([kind, flags, stream, length], rest) = input.split_first_chunk::<4>().map(|(head, rest)| (*head, rest))?;
    let (payload, rest) = rest.split_at(rest.len().min(usize::from(length % 32)));
    *input = rest;
    let stream = u32::from(stream % 16);
    Some(match kind % 16 {
        kind @ 0..=10 => frame(kind, flags, stream, payload),
        path => frame(HEADERS, flags & 1 | 4, stream | 1, &header_block(PATHS[usize::from(path - 11)], false)),
    })
}

/// Whatever a client sends before it leaves, the connection ends without a panic, and no call stays open.
#[test]
fn a_connection_ends_when_its_client_has_gone() {
    bolero::check!().for_each(|mut input: &[u8]| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let (mut socket, served) = start();
            let mut next = Some([PREFACE, &frame(SETTINGS, 0, 0, &[])].concat());
            while let Some(bytes) = next
                && socket.write_all(&bytes).await.is_ok()
            {
                if bytes.len() % 2 == 0 {
                    sleep(Duration::from_millis(60)).await;
                }
                next = next_frame(&mut input);
            }
            socket.shutdown().await.expect("a pipe in memory");
            let hour = Duration::from_secs(3600);
            timeout(hour, socket.read_to_end(&mut Vec::new())).await.expect("the connection ends").expect("a pipe");
            served.connection.await.expect("the connection does not panic");
            drop(socket);
            sleep(hour).await;
            assert_eq!(served.open.receiver_count(), 0, "calls are left");
        });
    });
}
