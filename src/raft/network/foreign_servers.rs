//! Tells whether a program other than Quorate listens at a member's address, by the first bytes that the program
//! answers.
//!
//! A node, and any proxy that can carry its calls, answers with a frame of HTTP/2 or a record of TLS, whichever it expects.
//! Only other bytes prove anything, and not those of an error that a proxy gives when it cannot or will not reach a node.
//! An ordinary gRPC call cannot tell: its connection often breaks before it reads the answer.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The preface of HTTP/2, and empty settings (RFC 9113, section 3.4).
const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// A `ClientHello` that is too short. A server with TLS answers with an alert, and one that reads lines finds an end. Plain text
/// would not do: a proxy that expects TLS answers that as a web server does.
const TLS_GREETING: &[u8] = b"\x16\x03\x01\0\x08\x01\0\0\x04\r\n\r\n";
/// The start of an answer of HTTP/1, up to the end of its status.
const STATUS_LINE: &[u8] = b"HTTP/1.1 200";

/// Whether the program at `address` is surely neither a node nor a proxy in front of one. The caller sets the time limit.
pub(super) async fn is_foreign_server(address: &str, has_tls: bool) -> bool {
    let greeting = if has_tls { TLS_GREETING } else { HTTP2_GREETING };
    first_bytes(address, greeting).await.is_ok_and(|answer| is_foreign(&answer))
}

/// The first bytes that come; more only if they may begin a status line.
async fn first_bytes(address: &str, greeting: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(greeting).await?;
    let mut answer = vec![stream.read_u8().await?];
    if STATUS_LINE.starts_with(&answer) {
        stream.take(STATUS_LINE.len() as u64 - 1).read_to_end(&mut answer).await?;
    }
    Ok(answer)
}

fn is_foreign(answer: &[u8]) -> bool {
    match answer {
        // The length of the settings of HTTP/2; an alert or a handshake of TLS.
        [] | [0 | 0x15 | 0x16, ..] => false,
        [b'H', b'T', b'T', b'P', b'/', _, _, _, b' ', status @ ..] => {
            matches!(status, [b'2' | b'3', _, _] | b"400" | b"404" | b"405" | b"501" | b"505")
        }
        [b'H', ..] => answer.len() == STATUS_LINE.len(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_server_is_foreign_only_if_no_node_or_proxy_would_answer_so() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (answer, expected) in [
            ("HTTP/1.1 400 Bad Request\r\n\r\n", true),
            ("HTTP/1.0 505 HTTP Version Not Supported\r\n\r\n", true),
            ("HTTP/1.1 200 OK\r\n\r\n", true),
            ("<!DOCTYPE HTML>", true),
            ("SSH-2.0-OpenSSH_9.2\r\n", true),
            ("-ERR unknown command\r\n", true),
            ("", false),
            ("\0\0\0\x04\0\0\0\0\0", false),
            ("\x15\x03\x03\0\x02\x02\x32", false),
            ("HTTP/1.1 502 Bad Gateway\r\n\r\n", false),
            ("HTTP/1.1 503 Service Unavailable\r\n\r\n", false),
            ("HTTP/1.1 403 Forbidden\r\n\r\n", false),
            ("HTTP/1.1 5", false),
            ("HTT", false),
        ] {
            for (has_tls, greeting) in [(false, HTTP2_GREETING), (true, TLS_GREETING)] {
                let serve = async {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    let mut heard = vec![0; greeting.len()];
                    stream.read_exact(&mut heard).await.unwrap();
                    assert_eq!(heard, greeting);
                    stream.write_all(answer.as_bytes()).await.unwrap();
                };
                let (found, ()) = tokio::join!(is_foreign_server(&address, has_tls), serve);
                assert_eq!(found, expected, "{answer:?}");
            }
        }
    }
}
