//! Tests that a text decodes the same in every supported encoding, and that an error has the position of the invalid
//! bytes.

use std::io::{self, Read};

use super::*;

/// Gives `bytes` in pieces of `size`, as a pipe may.
struct Pieces<'a> {
    bytes: &'a [u8],
    size: usize,
}

impl Read for Pieces<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let limit = self.size.min(buffer.len());
        (&mut self.bytes).take(limit as u64).read(buffer)
    }
}

/// The text before the end or the fault, and the fault. Must be the same for pieces of any size.
fn read(bytes: &[u8]) -> (String, Option<EncodingError>) {
    let read = |size: usize| {
        let mut text = Vec::new();
        let ended = TextReader::new(Pieces { bytes, size }).read_to_end(&mut text);
        let fault = ended.err().map(|error| EncodingError::of(&error).expect("memory can be read"));
        (String::from_utf8(text).expect("it is text"), fault)
    };
    let whole = read(usize::MAX);
    let sizes: &[usize] = if bytes.len() < 1000 { &[1, 2, 3, 5] } else { &[999] };
    for &size in sizes {
        assert_eq!(read(size), whole, "in pieces of {size}: {bytes:x?}");
    }
    whole
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn the_same_text_comes_out_however_it_was_saved() {
    const TEXT: &str = "// für 😀\ndefinition user {}\n\n\ndefinition document {}";
    let ends = |end: &str| TEXT.replace('\n', end);
    for text in [ends("\n"), ends("\r\n"), ends("\r")] {
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.clone().into_bytes(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(read(&bytes), (TEXT.to_owned(), None), "{bytes:x?}");
        }
    }
    for (bytes, text) in [("", ""), ("a", "a"), ("\r", "\n"), ("\r\r\n\n\r", "\n\n\n\n"), ("\u{feff}", "")] {
        assert_eq!(read(bytes.as_bytes()), (text.to_owned(), None), "{bytes:?}");
    }
}

#[test]
fn files_put_together_keep_no_marks() {
    assert_eq!(read("\u{feff}one\n\u{feff}two\r\n\u{feff}\u{feff}x\u{feff}é".as_bytes()).0, "one\ntwo\nx\u{feff}é");
}

#[test]
fn invalid_bytes_are_reported_with_their_position_after_the_valid_text() {
    let fault = |line, column| Some(EncodingError { line, column });
    for (bytes, text, expected) in [
        (&b"one\r\nf\xfcr"[..], "one\nf", fault(2, 2)),
        ("é\u{e9}".as_bytes(), "éé", None),
        (b"a\xc3(", "a", fault(1, 2)),
        (b"\xc3", "", fault(1, 1)),
        (b"a\nbc\0d", "a\nbc", fault(2, 3)),
        (b"\xff\xfea\0\xff", "a", fault(1, 2)),
        // UTF-16 without a mark, UTF-32, and an archive.
        (b"a\0b\0", "a", fault(1, 2)),
        (b"\0a\0b", "", fault(1, 1)),
        (b"\xff\xfe\0\0a\0\0\0", "", fault(1, 1)),
        (b"\x1f\x8b\x08\0", "\x1f", fault(1, 2)),
    ] {
        assert_eq!(read(bytes), (text.to_owned(), expected), "{bytes:x?}");
    }
}

#[test]
fn a_long_text_is_read_in_pieces_and_its_lines_counted() {
    let mut bytes = "zwölf Boxkämpfer\r\n".repeat(20_000).into_bytes();
    bytes.extend(b"\xe9nd");
    let (text, fault) = read(&bytes);
    assert_eq!(text, "zwölf Boxkämpfer\n".repeat(20_000));
    assert_eq!(fault, Some(EncodingError { line: 20_001, column: 1 }));
}

#[test]
fn a_text_may_grow_by_half_when_it_is_decoded() {
    let text = "語".repeat(100_000);
    assert_eq!(read(&utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)), (text, None));
}
