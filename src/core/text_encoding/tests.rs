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
            utf16(&text, u16::to_le_bytes),
            utf16(&text, u16::to_be_bytes),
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
    let fault = |line, column, odd| Some(EncodingError { line, column, odd });
    for (bytes, text, expected) in [
        (&b"one\r\nf\xfcr"[..], "one\nf", fault(2, 2, EncodingErrorKind::NotUtf8)),
        ("é\u{e9}".as_bytes(), "éé", None),
        (b"a\xc3(", "a", fault(1, 2, EncodingErrorKind::NotUtf8)),
        (b"\xc3", "", fault(1, 1, EncodingErrorKind::NotUtf8)),
        (b"a\nbc\0d", "a\nbc", fault(2, 3, EncodingErrorKind::Zero)),
        (b"\xff\xfea\0\xff", "a", fault(1, 2, EncodingErrorKind::HalfCharacter)),
        (b"\xff\xfe\0\0a\0\0\0", "", fault(1, 1, EncodingErrorKind::Utf32)),
        (b"a\0\0\0b\0\0\0", "", fault(1, 1, EncodingErrorKind::Utf32)),
        (b"PK\x03\x04xlsx", "", fault(1, 1, EncodingErrorKind::OtherFormat("a ZIP archive or a workbook"))),
        (b"{\\rtf1\\ansi", "", fault(1, 1, EncodingErrorKind::OtherFormat("a document with formatted text (RTF)"))),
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
    assert_eq!(fault, Some(EncodingError { line: 20_001, column: 1, odd: EncodingErrorKind::NotUtf8 }));
}

#[test]
fn bytes_from_file_leaves_invalid_text_unchanged() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("file");
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).expect("writable");
        bytes_from_file(&path).expect("readable")
    };
    assert_eq!(read(&utf16("\u{feff}-----BEGIN\r\n", u16::to_le_bytes)), b"-----BEGIN\n");
    assert_eq!(read(b"M\xfcller\r\n-----BEGIN"), b"M\xfcller\r\n-----BEGIN");
}
