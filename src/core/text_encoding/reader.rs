//! Decodes a stream of text in bounded memory: UTF-8, or UTF-16 if its byte-order mark says so. The result is UTF-8 with `\n`
//! at the end of lines.
//!
//! Invariant: no byte is replaced, and a zero is refused. The text before an invalid byte is returned first, and then every read
//! returns the error.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// Bytes that are read from the input at a time.
const RAW_BYTES: usize = 64 << 10;
/// More than the decoder can write for [`RAW_BYTES`].
const TEXT_BYTES: usize = 2 * RAW_BYTES;

/// The first place of an input that is not text, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {}", Self::MESSAGE)]
pub struct EncodingError {
    pub line: u64,
    pub column: u64,
}

impl EncodingError {
    /// What follows the position in a message.
    pub const MESSAGE: &str = "not UTF-8 text; save the file as plain text in UTF-8";

    /// The encoding error inside `error`, if there is one.
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

pub struct TextReader<R> {
    input: R,
    decoder: Decoder,
    /// Buffers for the decoder's input and output.
    raw: Vec<u8>,
    decoded: Vec<u8>,
    /// The current chunk of text, and how many of its bytes the caller has consumed.
    text: Vec<u8>,
    at: usize,
    /// The previous chunk ended with `\r`, so a `\n` at the beginning of the next belongs to the same line end.
    after_return: bool,
    is_at_end: bool,
    /// Whether an invalid byte follows `text`.
    is_invalid: bool,
    /// The position after `text`, counted from 1.
    line: u64,
    column: u64,
}

impl<R: Read> TextReader<R> {
    /// Reads `input`, which needs no buffer of its own.
    pub fn new(input: R) -> Self {
        Self {
            input,
            decoder: UTF_8.new_decoder(),
            raw: vec![0; RAW_BYTES],
            decoded: vec![0; TEXT_BYTES],
            text: Vec::new(),
            at: 0,
            after_return: false,
            is_at_end: false,
            is_invalid: false,
            line: 1,
            column: 1,
        }
    }

    /// Replaces `text` by the next chunk, which is empty only at the end of the input.
    fn refill(&mut self) -> io::Result<()> {
        self.at = 0;
        self.text.clear();
        while self.text.is_empty() {
            if self.is_invalid {
                let error = EncodingError { line: self.line, column: self.column };
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            if self.is_at_end {
                break;
            }
            match self.input.read(&mut self.raw) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                length => self.decode(length?),
            }
        }
        Ok(())
    }

    /// Decodes the first `length` bytes of `raw` into `text`, up to the first invalid byte or zero.
    fn decode(&mut self, length: usize) {
        self.is_at_end = length == 0;
        let (result, _, written) =
            self.decoder.decode_to_utf8_without_replacement(&self.raw[..length], &mut self.decoded, self.is_at_end);
        let zero = self.decoded[..written].iter().position(|byte| *byte == 0);
        self.is_invalid = result != DecoderResult::InputEmpty || zero.is_some();
        self.text.extend_from_slice(&self.decoded[..zero.unwrap_or(written)]);
        self.normalize_line_ends();
        self.remove_byte_order_marks();
        self.advance_position();
    }

    /// Replaces `\r\n` and `\r` by `\n`.
    fn normalize_line_ends(&mut self) {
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
    fn remove_byte_order_marks(&mut self) {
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

    fn advance_position(&mut self) {
        let lines = self.text.iter().filter(|byte| **byte == b'\n').count() as u64;
        let last = self.text.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        // Every character has exactly one byte that is not a continuation byte.
        let characters = self.text[last..].iter().filter(|byte| **byte & 0xC0 != 0x80).count() as u64;
        self.column = if lines > 0 { 1 + characters } else { self.column + characters };
        self.line += lines;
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
