//! Finds the headers in a client's HTTP/2 frames (RFC 9113, 4 and 6).

use crate::authority::HeaderBlock;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_BYTES: usize = 9;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: u8 = 5;

/// The parser for the frames of one connection, which arrive in pieces.
#[derive(Debug, Default)]
pub(super) struct Frames {
    at: FrameState,
    fields: HeaderBlock,
}

/// The next element to parse.
#[derive(Debug, Clone, Copy)]
enum FrameState {
    /// The preface, with the number of bytes already parsed.
    Preface(usize),
    /// Unknown data, which is no longer parsed.
    Other,
    /// The head of a frame, with the number of bytes already parsed.
    Head([u8; HEAD_BYTES], usize),
    /// This many bytes without headers.
    Opaque(usize),
    Headers {
        /// Whether the next byte is the length of the padding at the end of the frame.
        padded: bool,
        /// Bytes of the frame's priority.
        priority: u8,
        /// The remaining bytes of the frame, without the padding once its length is known.
        left: usize,
        padding: usize,
    },
}

impl Default for FrameState {
    fn default() -> Self {
        Self::Preface(0)
    }
}

impl Frames {
    /// Parses the next bytes, and turns lists in the authority into valid ones.
    pub(super) fn pass(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let taken = self.step(bytes);
            bytes = &mut bytes[taken..];
        }
    }

    /// Parses one element, and returns the number of bytes consumed.
    fn step(&mut self, bytes: &mut [u8]) -> usize {
        let (next, taken) = match self.at {
            FrameState::Other => (FrameState::Other, bytes.len()),
            FrameState::Preface(passed) if bytes[0] != PREFACE[passed] => (FrameState::Other, 1),
            FrameState::Preface(passed) if passed + 1 == PREFACE.len() => (FrameState::Head([0; HEAD_BYTES], 0), 1),
            FrameState::Preface(passed) => (FrameState::Preface(passed + 1), 1),
            FrameState::Head(mut head, passed) => {
                head[passed] = bytes[0];
                (if passed + 1 == HEAD_BYTES { begin(head) } else { FrameState::Head(head, passed + 1) }, 1)
            }
            FrameState::Opaque(left) => {
                let taken = left.min(bytes.len());
                (opaque(left - taken), taken)
            }
            FrameState::Headers { left: 0, padding, .. } => (opaque(padding), 0),
            FrameState::Headers { padded: true, priority, left, .. } => {
                let padding = usize::from(bytes[0]).min(left - 1);
                (FrameState::Headers { padded: false, priority, left: left - 1 - padding, padding }, 1)
            }
            FrameState::Headers { padded, priority, left, padding } if priority > 0 => {
                (FrameState::Headers { padded, priority: priority - 1, left: left - 1, padding }, 1)
            }
            FrameState::Headers { padded, priority, left, padding } => {
                let taken = left.min(bytes.len());
                let next = FrameState::Headers { padded, priority, left: left - taken, padding };
                (if self.fields.pass(&mut bytes[..taken]) { next } else { FrameState::Other }, taken)
            }
        };
        self.at = next;
        taken
    }
}

/// The next element after a frame's head.
fn begin(head: [u8; HEAD_BYTES]) -> FrameState {
    let [high, middle, low, kind, flags, ..] = head;
    let left = u32::from_be_bytes([0, high, middle, low]) as usize;
    let has = |flag| kind == HEADERS && flags & flag != 0;
    match kind {
        HEADERS | CONTINUATION => {
            let priority = if has(PRIORITY) { PRIORITY_BYTES } else { 0 };
            FrameState::Headers { padded: has(PADDED), priority, left, padding: 0 }
        }
        _ => opaque(left),
    }
}

fn opaque(left: usize) -> FrameState {
    if left == 0 { FrameState::Head([0; HEAD_BYTES], 0) } else { FrameState::Opaque(left) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The headers of a Python client's first and second request to `ipv4:127.0.0.1:35743,127.0.0.1:42413`.
    const FIRST: &[u8] =
        b"@\x05:path\x04/a/B@\x0a:authority\x1f127.0.0.1:35743,127.0.0.1:42413\x83\x86@\x0ccontent-type\x10\
        application/grpc@\x02te\x08trailers@\x14grpc-accept-encoding\x17identity, deflate, gzip@\x0cgrpc-timeout\x025S";
    const SECOND: &[u8] = b"\xc4\xc3\x83\x86\xc2\xc1\xc0@\x0cgrpc-timeout\x055010m\xbf";

    fn frame(kind: u8, flags: u8, content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).expect("short").to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], content].concat()
    }

    /// `sent`, after parsing in pieces of this size.
    fn passed(sent: &[u8], piece: usize) -> Vec<u8> {
        let mut frames = Frames::default();
        let mut bytes = sent.to_vec();
        bytes.chunks_mut(piece).for_each(|piece| frames.pass(piece));
        bytes
    }

    #[test]
    fn a_list_of_nodes_becomes_an_authority_and_nothing_else_changes() {
        let data = frame(0, 0, b"@\x0a:authority\x05a,b:1");
        let frames = |first: &[u8]| {
            let padded = [&[3, 0, 0, 0, 1, 9], first, b"a,:"].concat();
            let whole = [frame(4, 0, &[]), frame(HEADERS, 4, first), data.clone(), frame(HEADERS, 4, SECOND)];
            let parts =
                [frame(HEADERS, 0, &first[..40]), frame(CONTINUATION, 0, &[]), frame(CONTINUATION, 4, &first[40..])];
            [PREFACE, &whole.concat(), &frame(HEADERS, PADDED | PRIORITY, &padded), &parts.concat()].concat()
        };
        let harmless = String::from_utf8_lossy(FIRST).find(":42413").expect("the second port");
        let mut expected = FIRST.to_vec();
        expected[harmless] = b'-';
        let sent = frames(FIRST);
        for piece in [1, 2, 13, sent.len()] {
            assert_eq!(passed(&sent, piece), frames(&expected), "in pieces of {piece}");
        }
    }

    #[test]
    fn other_authorities_and_other_headers_pass_as_they_are() {
        for fields in [
            &b"A\x0flocalhost:50051"[..],
            b"A\x0b[::1]:50051",
            b"A\x8c\xa0\xe4\x1d\x13\x9d\x09\xb8\xf0\x1e\x07,:",
            b"@\x0a:authoritx\x05a,b:1",
            b"B\x05a,b:1",
            b"\x04\x05a,b:1",
        ] {
            let sent = [PREFACE, &frame(HEADERS, 4, fields)].concat();
            assert_eq!(passed(&sent, 5), sent, "{fields:?}");
        }
        let list = [PREFACE, &frame(HEADERS, 4, b"\x01\x0f[::1]:1,[::1]:2")].concat();
        let made = passed(&list, 4);
        assert!(made.ends_with(b"[::1]:1,---1--2"), "{made:?}");
        assert!("[::1]:1,---1--2".parse::<http::uri::Authority>().is_ok());
        assert!("[::1]:1,[::1]:2".parse::<http::uri::Authority>().is_err());
        let other = b"GET / HTTP/1.1\r\nhost: a,b:1\r\n\r\n";
        assert_eq!(passed(other, 7), other);
    }

    proptest! {
        #[test]
        fn no_bytes_panic_and_none_come_or_go(noise in prop::collection::vec(any::<u8>(), 0..200), piece in 1..50_usize) {
            let sent = [PREFACE, &frame(HEADERS, 4, &noise), &noise].concat();
            let one = passed(&sent, piece);
            prop_assert_eq!(&one, &passed(&sent, sent.len()));
            let changed = one.iter().zip(&sent).filter(|(one, other)| one != other);
            prop_assert!(changed.clone().all(|(made, _)| *made == b'-'));
        }
    }
}
