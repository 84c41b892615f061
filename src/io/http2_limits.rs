//! The limits of HTTP/2 on the ports that clients call, at nodes and at edges. Many callers share one connection, so each value
//! is one that no well-behaved call can reach at the cost of the others.
//!
//! These stay at the defaults of `h2`: frames of 16 KiB, so that a large message delays no other call; a header table of 4 KiB;
//! no extended CONNECT. Two limits of `h2` have no setting: 100 empty DATA frames that end no stream, in the life of a connection,
//! and a quarter more CONTINUATION frames than the largest headers need. gRPC's libraries send neither.

use std::time::Duration;

/// Concurrent calls. Clients queue further ones.
pub const STREAMS: u32 = 1_024;
/// The bytes of one request that the server has not read yet. An import fills this window while it waits for a commit.
pub const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The window of a connection whose client has presented a key. Calls that wait can never use it up.
pub const AUTHENTICATED_WINDOW_BYTES: u32 = STREAMS * STREAM_WINDOW_BYTES;
/// The window of every other connection.
///
/// `h2` charges each unread DATA frame with what it lacks of 256 bytes, and ends the connection when the sum exceeds half of its
/// window. This window allows for one stream that is full of the smallest relationships, each in a frame of its own: so much can
/// arrive before the server has seen the key.
pub const INITIAL_WINDOW_BYTES: u32 = 16 * STREAM_WINDOW_BYTES;
/// The bytes of one answer that may wait in memory for the socket.
pub const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Streams that the client reset before the server took them; with more, the connection ends (CVE-2023-44487). A client resets
/// each call whose deadline passes while the server stands still, and begins the next.
pub const PENDING_RESETS: usize = 4 * STREAMS as usize;
/// Streams that the server reset for errors of the client, in the life of a connection; with more, it ends (CVE-2025-8671).
pub const ERROR_RESETS: usize = 1_024;
/// A call that is refused by its headers is reset while its message is on the way. The server remembers so many such streams, for
/// [`RESET_MEMORY`] each. The message of a forgotten stream counts towards [`ERROR_RESETS`].
pub const REMEMBERED_RESETS: usize = 16 * STREAMS as usize;
pub const RESET_MEMORY: Duration = Duration::from_secs(2);
