//! The stream format of S2, an extension of Snappy's (framing format, revision of 2013). AuthZed's Go clients compress
//! their requests with it.
//!
//! ```text
//! type (u8) | length (u24) | content        little-endian, chunk after chunk
//! 0xff: "S2sTwO" or "sNaPpY", first of all | 0x00: crc32c, a block of S2 | 0x01: crc32c, bytes as they are
//! 0x80..=0xfe: skippable | 0x02..=0x7f: not skippable
//! ```
//! The input is untrusted: a block's claimed size is allocated only within the caller's limit.

use minlz::s2::{decode_into, decode_len};

const HEAD_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 4;
const COMPRESSED: u8 = 0x00;
const PLAIN: u8 = 0x01;
const FIRST_SKIPPABLE: u8 = 0x80;
const IDENTIFIER: u8 = 0xff;

/// The reason why a stream cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum S2Error {
    /// The content exceeds the limit.
    #[error("it holds more than {max_bytes} bytes")]
    TooLarge {
        /// The limit in bytes.
        max_bytes: usize,
    },
    /// The stream has another format, or is damaged.
    #[error("{0}")]
    Damaged(&'static str),
}

/// Decompresses `stream`, if its content has at most `max_bytes` bytes.
pub(crate) fn decompress(stream: &[u8], max_bytes: usize) -> Result<Vec<u8>, S2Error> {
    let mut rest = stream;
    let mut into = Vec::new();
    let mut begun = false;
    while !rest.is_empty() {
        let (kind, content) = chunk(&mut rest)?;
        match kind {
            IDENTIFIER if [b"S2sTwO", b"sNaPpY"].iter().any(|known| content == *known) => begun = true,
            _ if !begun => return Err(S2Error::Damaged("it does not begin like an S2 stream")),
            COMPRESSED => {
                let (checksum, block) = checked(content)?;
                let (length, _) = decode_len(block).map_err(|_| DAMAGED_BLOCK)?;
                let begin = grow(&mut into, length, max_bytes)?;
                decode_into(&mut into[begin..], block).map_err(|_| DAMAGED_BLOCK)?;
                verify(checksum, &into[begin..])?;
            }
            PLAIN => {
                let (checksum, bytes) = checked(content)?;
                let begin = grow(&mut into, bytes.len(), max_bytes)?;
                into[begin..].copy_from_slice(bytes);
                verify(checksum, bytes)?;
            }
            FIRST_SKIPPABLE..IDENTIFIER => {}
            _ => return Err(S2Error::Damaged("it has a chunk of an unknown kind")),
        }
    }
    Ok(into)
}

const DAMAGED_BLOCK: S2Error = S2Error::Damaged("a block of it is damaged");
const TRUNCATED: S2Error = S2Error::Damaged("it ends in the middle of a chunk");

/// Removes the next chunk from `rest`.
fn chunk<'a>(rest: &mut &'a [u8]) -> Result<(u8, &'a [u8]), S2Error> {
    let ([kind, low, middle, high], behind) = rest.split_first_chunk::<HEAD_BYTES>().ok_or(TRUNCATED)?;
    let length = u32::from_le_bytes([*low, *middle, *high, 0]) as usize;
    let (content, behind) = behind.split_at_checked(length).ok_or(TRUNCATED)?;
    *rest = behind;
    Ok((*kind, content))
}

fn checked(content: &[u8]) -> Result<(u32, &[u8]), S2Error> {
    let (checksum, bytes) = content.split_first_chunk::<CHECKSUM_BYTES>().ok_or(TRUNCATED)?;
    Ok((u32::from_le_bytes(*checksum), bytes))
}

/// Extends `into` by `length` bytes, and returns the offset of the new part.
fn grow(into: &mut Vec<u8>, length: usize, max_bytes: usize) -> Result<usize, S2Error> {
    let begin = into.len();
    if length > max_bytes - begin {
        return Err(S2Error::TooLarge { max_bytes });
    }
    into.resize(begin + length, 0);
    Ok(begin)
}

/// Verifies a checksum. The format masks checksums, so that they stay reliable for data that contains checksums.
fn verify(checksum: u32, bytes: &[u8]) -> Result<(), S2Error> {
    let found = crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8);
    if found == checksum { Ok(()) } else { Err(S2Error::Damaged("a checksum does not match")) }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Messages as the Go package `mostynb/go-grpc-compression` 1.2.3 compresses them: a very short one, one of several
    /// repetitive blocks, one whose copies refer far back, and one that cannot be compressed.
    pub(crate) const SHORT: &[u8] = include_bytes!("s2/short.s2");
    pub(crate) const LINES: &[u8] = include_bytes!("s2/lines.s2");
    const VARIED: &[u8] = include_bytes!("s2/varied.s2");
    const NOISE: &[u8] = include_bytes!("s2/noise.s2");
    const MAX_BYTES: usize = 2 << 20;

    pub(crate) const LINE: &str = "document:plan#viewer@user:tom";

    /// The decompressed content of [`LINES`].
    pub(crate) fn lines() -> Vec<u8> {
        format!("{LINE}\n").repeat(50_000).into_bytes()
    }

    #[test]
    fn messages_that_the_go_client_compresses_are_decoded() {
        let varied: String = (0..1000_u32).map(|i| format!("document:{i}#viewer@user:{}\n", i * i % 1009)).collect();
        let noise = std::iter::successors(Some(1_u32), |x| Some(x.wrapping_mul(1_664_525).wrapping_add(1_013_904_223)));
        let noise: Vec<u8> = noise.skip(1).take(3000).map(|x| x.to_be_bytes()[0]).collect();
        for (stream, expected) in
            [(SHORT, LINE.as_bytes()), (LINES, &lines()), (VARIED, varied.as_bytes()), (NOISE, &noise), (&[], &[])]
        {
            assert!(decompress(stream, MAX_BYTES).expect("readable") == expected, "{} bytes", expected.len());
        }
    }

    #[test]
    fn snappy_streams_and_skippable_chunks_are_accepted() {
        let padding = [0xfe, 2, 0, 0, 9, 9];
        let identifier = b"\xff\x06\x00\x00sNaPpY";
        let stream = [identifier, &SHORT[10..], &padding, identifier, &SHORT[10..]].concat();
        assert_eq!(decompress(&stream, MAX_BYTES).expect("readable"), LINE.repeat(2).into_bytes());
    }

    #[test]
    fn oversized_output_is_refused_before_it_is_allocated() {
        let exactly = lines().len();
        assert!(decompress(LINES, exactly).is_ok());
        assert_eq!(decompress(LINES, exactly - 1), Err(S2Error::TooLarge { max_bytes: exactly - 1 }));
        // A block that claims to contain 4 GiB.
        let boastful = [&SHORT[..10], &[0, 9, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f]].concat();
        assert_eq!(decompress(&boastful, MAX_BYTES), Err(S2Error::TooLarge { max_bytes: MAX_BYTES }));
        assert_eq!(decompress(SHORT, 3), Err(S2Error::TooLarge { max_bytes: 3 }));
    }

    #[test]
    fn invalid_streams_are_reported_as_damaged() {
        let mut turned = LINES.to_vec();
        turned[14] ^= 1;
        let mut unknown = SHORT.to_vec();
        unknown[10] = 2;
        for stream in [&SHORT[10..], b"document:plan", &SHORT[..20], &SHORT[..12], &turned, &unknown] {
            assert!(matches!(decompress(stream, MAX_BYTES), Err(S2Error::Damaged(_))), "{stream:?}");
        }
    }

    proptest! {
        #[test]
        fn no_stream_panics_or_grows_too_large(changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6)) {
            for recorded in [SHORT, LINES, &VARIED[..3000]] {
                let mut stream = recorded.to_vec();
                for (at, byte) in &changes {
                    let at = at.index(stream.len());
                    stream[at] = *byte;
                }
                if let Ok(held) = decompress(&stream, 1 << 16) {
                    prop_assert!(held.len() <= 1 << 16);
                }
            }
        }

        #[test]
        fn no_block_panics(block in prop::collection::vec(any::<u8>(), 0..64), length in 0..200_usize) {
            let _ = decode_into(&mut vec![0; length], &block);
        }
    }
}
