//! Decodes text files as editors save them: with or without a byte-order mark, in UTF-8 or UTF-16, with the line ends
//! of any system. Converts them to UTF-8, and says where and why an input is not text. Also explains characters that
//! are invisible or look like others, and quotes text for a shell.
//!
//! This module depends on no other: it returns UTF-8 with `\n` at the end of lines, or the line and column where it
//! cannot, and does not interpret the text.

use std::io::{BufRead, Read};
use std::{fmt, io};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

mod excerpt;
mod file;
mod printable;
mod shell;
#[cfg(test)]
mod tests;

pub use excerpt::{abridge, ellipsize, excerpt, line_and_column};
pub use file::{bytes_from_file, from_file};
pub use printable::{escape_name, is_unprintable, printable, printable_lines, unescape_name};
pub use shell::{ShellCommand, shell_word};

// Where and why an input is not text.

/// The first place of an input that is not text, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodingError {
    pub line: u64,
    pub column: u64,
    /// What is wrong there.
    pub odd: EncodingErrorKind,
}

/// Why an input is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EncodingErrorKind {
    /// Bytes that are invalid in UTF-8: most likely, the text is in a code page.
    NotUtf8,
    /// Half of a character of UTF-16.
    HalfCharacter,
    /// A zero, which no text has.
    Zero,
    /// The byte-order mark of UTF-32, or its pattern of zeros.
    Utf32,
    /// The first bytes of a file of another kind, and what it is.
    OtherFormat(&'static str),
}

impl EncodingError {
    /// The fault that `error` holds, if it is one.
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl fmt::Display for EncodingErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 => {
                f.write_str("not UTF-8: the text is in another encoding, such as Windows-1252; save it as UTF-8")
            }
            Self::HalfCharacter => f.write_str("half a character of UTF-16; save the text as UTF-8"),
            Self::Zero => f.write_str("a zero byte, which text files do not contain; is this a text file?"),
            Self::Utf32 => f.write_str("the text is in UTF-32; save it as UTF-8"),
            Self::OtherFormat(what) => write!(f, "this is {what}, not a text file"),
        }
    }
}

impl fmt::Display for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.odd)
    }
}

impl std::error::Error for EncodingError {}

impl From<EncodingError> for io::Error {
    fn from(fault: EncodingError) -> Self {
        Self::new(io::ErrorKind::InvalidData, fault)
    }
}

// Characters that look like others, or are invisible: word processors, web pages and terminals leave them in texts.

/// What a person can do about `character`, if it is invisible or looks like another character.
pub fn look_alike(character: char) -> Option<String> {
    let code = u32::from(character);
    Some(match character {
        '\u{1b}' => "a terminal colour code (U+001B): save the text again without colours".to_owned(),
        '\u{200b}'..='\u{200f}' | '\u{2060}' => format!("an invisible character (U+{code:04X}): delete it"),
        space if space.is_whitespace() && !matches!(space, ' ' | '\t' | '\n' | '\r') => {
            format!("a special space (U+{code:04X}), as in word processors and web pages: type an ordinary one")
        }
        '\u{2018}'..='\u{201f}' => format!("a typographic quotation mark ({character}): type a plain one"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => format!("a dash instead of a minus (U+{code:04X}): type `-`"),
        _ => return None,
    })
}

// Reads any input as UTF-8 with `\n` at the end of lines, in bounded memory.
//
// The text before a fault is returned first, then the fault; every later read returns the fault again.

/// Bytes that are read from the input at a time.
const RAW_BYTES: usize = 64 << 10;
/// A byte of a code page, or two of UTF-16, become three of UTF-8 at most.
const TEXT_BYTES: usize = 3 * RAW_BYTES + 16;
/// The bytes that are needed to tell encodings apart.
const SIGN_BYTES: usize = 4;

pub struct TextReader<R> {
    input: R,
    /// `None` until the first bytes are read.
    decoder: Option<Decoder>,
    /// Buffer for raw bytes, and how many it has.
    raw: Vec<u8>,
    raw_length: usize,
    /// Buffer for the decoder's output.
    decoded: Vec<u8>,
    text: Vec<u8>,
    /// The position in `text` up to which it was read.
    at: usize,
    /// The last line ended with `\r`, of which a `\n` may be the other half.
    after_return: bool,
    ended: bool,
    fault: Option<EncodingError>,
    /// The position of the next character, counted from 1.
    line: u64,
    column: u64,
}

impl<R: Read> TextReader<R> {
    /// Reads `input`, which needs no buffer of its own.
    pub fn new(input: R) -> Self {
        Self {
            input,
            decoder: None,
            raw: vec![0; RAW_BYTES],
            raw_length: 0,
            decoded: vec![0; TEXT_BYTES],
            text: Vec::new(),
            at: 0,
            after_return: false,
            ended: false,
            fault: None,
            line: 1,
            column: 1,
        }
    }

    /// Decodes the next bytes, if there are any.
    fn refill(&mut self) -> io::Result<()> {
        self.at = 0;
        self.text.clear();
        if let Some(fault) = self.fault {
            return Err(fault.into());
        }
        while self.text.is_empty() && !self.ended {
            if self.decoder.is_none() {
                self.read_sign()?;
            } else {
                self.read_more(0)?;
            }
            self.decode();
            if let (Some(fault), true) = (self.fault, self.text.is_empty()) {
                return Err(fault.into());
            }
        }
        Ok(())
    }

    /// Reads behind the first `from` raw bytes.
    fn read_more(&mut self, from: usize) -> io::Result<()> {
        self.raw_length = from;
        let read = loop {
            match self.input.read(&mut self.raw[from..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other?,
            }
        };
        self.raw_length = from + read;
        self.ended = read == 0;
        Ok(())
    }

    /// Reads the first bytes and chooses the encoding by them.
    fn read_sign(&mut self) -> io::Result<()> {
        while self.raw_length < SIGN_BYTES && !self.ended {
            self.read_more(self.raw_length)?;
        }
        let (encoding, odd) = encoding(&self.raw[..self.raw_length]);
        self.fault = odd.map(|odd| EncodingError { line: 1, column: 1, odd });
        self.decoder = Some(encoding.new_decoder_with_bom_removal());
        Ok(())
    }

    /// Decodes all raw bytes, or those before the first fault.
    fn decode(&mut self) {
        let Some(decoder) = self.decoder.as_mut().filter(|_| self.fault.is_none()) else { return };
        let raw = &self.raw[..self.raw_length];
        let (result, _, written) = decoder.decode_to_utf8_without_replacement(raw, &mut self.decoded, self.ended);
        self.text.extend_from_slice(&self.decoded[..written]);
        let odd = match result {
            DecoderResult::InputEmpty => None,
            DecoderResult::OutputFull => unreachable!("there is room for the longest text of so many bytes"),
            DecoderResult::Malformed(..) if decoder.encoding() == UTF_8 => Some(EncodingErrorKind::NotUtf8),
            DecoderResult::Malformed(..) => Some(EncodingErrorKind::HalfCharacter),
        };
        let zero = self.text.iter().position(|byte| *byte == 0);
        if let Some(zero) = zero {
            self.text.truncate(zero);
        }
        self.mend_line_ends();
        self.drop_marks();
        self.count();
        let odd = if zero.is_some() { Some(EncodingErrorKind::Zero) } else { odd };
        self.fault = odd.map(|odd| EncodingError { line: self.line, column: self.column, odd });
    }

    /// Replaces `\r\n` and `\r` by `\n`.
    fn mend_line_ends(&mut self) {
        if !self.after_return && !self.text.contains(&b'\r') {
            return;
        }
        let mut after_return = self.after_return;
        self.text.retain_mut(|byte| {
            let is_other_half = after_return && *byte == b'\n';
            after_return = *byte == b'\r';
            if after_return {
                *byte = b'\n';
            }
            !is_other_half
        });
        self.after_return = after_return;
    }

    /// Removes byte-order marks at the beginning of lines, which concatenated files have in the middle.
    fn drop_marks(&mut self) {
        const MARK: &[u8] = "\u{feff}".as_bytes();
        let mut from = 0;
        while let Some(found) = self.text[from..].iter().position(|byte| *byte == MARK[0]) {
            let at = from + found;
            let begins_line = if at == 0 { self.column == 1 } else { self.text[at - 1] == b'\n' };
            if begins_line && self.text[at..].starts_with(MARK) {
                self.text.drain(at..at + MARK.len());
                from = at;
            } else {
                from = at + 1;
            }
        }
    }

    fn count(&mut self) {
        let lines = self.text.iter().filter(|byte| **byte == b'\n').count() as u64;
        let last = self.text.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        // Every character has exactly one byte that is not a continuation byte.
        let characters = self.text[last..].iter().filter(|byte| **byte & 0xC0 != 0x80).count() as u64;
        self.column = if lines > 0 { 1 + characters } else { self.column + characters };
        self.line += lines;
    }
}

/// The encoding of an input that begins with `sign`, or why it is not text.
fn encoding(sign: &[u8]) -> (&'static Encoding, Option<EncodingErrorKind>) {
    const FORMATS: [(&[u8], &str); 9] = [
        (b"PK\x03\x04", "a ZIP archive or a workbook"),
        (b"\xd0\xcf\x11\xe0", "a workbook or a document of an older Office"),
        (b"{\\rt", "a document with formatted text (RTF)"),
        (b"%PDF", "a PDF document"),
        (b"\x1f\x8b", "compressed with gzip"),
        (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
        (b"\xfd7zX", "compressed with xz"),
        (b"BZh9", "compressed with bzip2"),
        (b"7z\xbc\xaf", "a 7-Zip archive"),
    ];
    if let Some((_, what)) = FORMATS.iter().find(|(begin, _)| sign.starts_with(begin)) {
        return (UTF_8, Some(EncodingErrorKind::OtherFormat(what)));
    }
    match sign {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] | [1..=255, 0, 0, 0, ..] | [0, 0, 0, 1..=255, ..] => {
            (UTF_8, Some(EncodingErrorKind::Utf32))
        }
        // Without a mark: no text begins with a zero, or has one as its second character.
        [0xFF, 0xFE, ..] | [1..=255, 0, ..] => (UTF_16LE, None),
        [0xFE, 0xFF, ..] | [0, 1..=255, ..] => (UTF_16BE, None),
        _ => (UTF_8, None),
    }
}

impl<R: Read> BufRead for TextReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.at == self.text.len() {
            self.refill()?;
        }
        Ok(&self.text[self.at..])
    }

    fn consume(&mut self, amount: usize) {
        self.at = self.text.len().min(self.at + amount);
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
