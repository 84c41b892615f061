//! Support for clients that name several nodes in one target.
//!
//! A client of gRPC's C library (Python, C++, Ruby, PHP) with the target `ipv4:10.0.0.1:50051,10.0.0.2:50051` sends the
//! list as the `:authority` of its requests. That is not a valid authority, so the HTTP library would reset each
//! request before the server sees it. The server does not use the authority, so this module replaces the characters in
//! the incoming bytes that make the list invalid, without changing any length. This file has the stream and the search
//! in a block of headers; `frames.rs` finds the blocks.
//!
//! This module never rejects input: unknown data passes unchanged, and the HTTP library reports its errors.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use frames::Frames;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

mod frames;

/// A connection that accepts such requests.
#[derive(Debug)]
pub(crate) struct AuthorityRewriter<T> {
    connection: T,
    received: Frames,
}

impl<T> AuthorityRewriter<T> {
    pub(super) fn new(connection: T) -> Self {
        Self { connection, received: Frames::default() }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = into.filled().len();
        ready!(Pin::new(&mut this.connection).poll_read(context, into))?;
        this.received.pass(&mut into.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AuthorityRewriter<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().connection).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_shutdown(context)
    }
}

// Finds the authority in a block of headers (HPACK, RFC 7541, 5 and 6). The parser needs no compression tables,
// because a new authority is always written out, and a known one never.
//
// Huffman-coded values pass unchanged: the clients in question do not use that code.

const AUTHORITY: &[u8] = b":authority";
/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
/// The maximum length of a number, in bits: no useful number is longer.
const MAX_BITS: u32 = 28;

/// The parser for the headers of one connection, which arrive in pieces.
#[derive(Debug, Default)]
pub(super) struct HeaderBlock(HeaderState);

/// The next element to parse.
#[derive(Debug, Clone, Copy, Default)]
enum HeaderState {
    #[default]
    Field,
    /// The rest of a number, with its value and number of bits so far.
    Number(Number, usize, u32),
    Length(Part),
    /// The rest of a name: the bytes left, and whether it can still be `:authority`.
    Name {
        left: usize,
        same: bool,
    },
    /// The rest of a value: the bytes left, and the kind of field.
    Value {
        left: usize,
        of: FieldKind,
    },
}

#[derive(Debug, Clone, Copy)]
enum Number {
    Other,
    /// The index of a field's name in the tables, or 0 if the name follows.
    Name,
    /// The length of a text, and whether it is Huffman-coded.
    Length(Part, bool),
}

#[derive(Debug, Clone, Copy)]
enum Part {
    Name,
    Value { authority: bool },
}

/// The kind of field that a value belongs to.
#[derive(Debug, Clone, Copy)]
enum FieldKind {
    Other,
    Authority,
    /// The authority, after a comma.
    List,
}

impl HeaderBlock {
    /// Parses the next bytes, and turns a list in the authority into a valid one. Returns whether the bytes were
    /// understood.
    pub(super) fn pass(&mut self, bytes: &mut [u8]) -> bool {
        let mut at = 0;
        while at < bytes.len() {
            // Of other values, only the last byte changes the state. A token has hundreds.
            if let HeaderState::Value { left, of: FieldKind::Other } = &mut self.0 {
                let skipped = (*left).min(bytes.len() - at) - 1;
                (*left, at) = (*left - skipped, at + skipped);
            }
            let Some(next) = self.0.step(&mut bytes[at]) else { return false };
            (self.0, at) = (next, at + 1);
        }
        true
    }
}

impl HeaderState {
    fn step(self, byte: &mut u8) -> Option<Self> {
        let first = *byte;
        Some(match self {
            Self::Field => match first {
                0x80.. => begin(Number::Other, first, 7),
                0x40.. => begin(Number::Name, first, 6),
                0x20.. => begin(Number::Other, first, 5),
                _ => begin(Number::Name, first, 4),
            },
            Self::Number(_, _, MAX_BITS..) => return None,
            Self::Number(of, value, bits) => {
                let value = value + (usize::from(first & 0x7f) << bits);
                if first & 0x80 == 0 { after(of, value) } else { Self::Number(of, value, bits + 7) }
            }
            Self::Length(part) => begin(Number::Length(part, first & 0x80 != 0), first, 7),
            Self::Name { left, same } => {
                let same = same && AUTHORITY[AUTHORITY.len() - left] == first;
                if left == 1 {
                    Self::Length(Part::Value { authority: same })
                } else {
                    Self::Name { left: left - 1, same }
                }
            }
            Self::Value { left, of } => {
                let of = match of {
                    FieldKind::Authority if first == b',' => FieldKind::List,
                    FieldKind::List if !first.is_ascii_alphanumeric() && first != b'.' => {
                        *byte = b'-';
                        FieldKind::List
                    }
                    FieldKind::Other | FieldKind::Authority | FieldKind::List => of,
                };
                if left == 1 { Self::Field } else { Self::Value { left: left - 1, of } }
            }
        })
    }
}

/// Begins a number whose first part is in the last `bits` of a byte.
fn begin(of: Number, byte: u8, bits: u32) -> HeaderState {
    let max_prefix = (1_u8 << bits) - 1;
    let value = usize::from(byte & max_prefix);
    if byte & max_prefix == max_prefix { HeaderState::Number(of, value, 0) } else { after(of, value) }
}

/// The next element after a number.
fn after(number: Number, value: usize) -> HeaderState {
    match number {
        Number::Other => HeaderState::Field,
        Number::Name if value == 0 => HeaderState::Length(Part::Name),
        Number::Name => HeaderState::Length(Part::Value { authority: value == AUTHORITY_INDEX }),
        Number::Length(Part::Name, _) if value == 0 => HeaderState::Length(Part::Value { authority: false }),
        Number::Length(Part::Name, coded) => {
            HeaderState::Name { left: value, same: !coded && value == AUTHORITY.len() }
        }
        Number::Length(Part::Value { .. }, _) if value == 0 => HeaderState::Field,
        Number::Length(Part::Value { authority: true }, false) => {
            HeaderState::Value { left: value, of: FieldKind::Authority }
        }
        Number::Length(Part::Value { .. }, _) => HeaderState::Value { left: value, of: FieldKind::Other },
    }
}
