//! Reads the lines of an audit file. Its first bytes say whether it is compressed, whatever its name is. A line that a
//! crash has torn or filled with zeros does not hide those after it.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::MultiGzDecoder;
use quorate_core::text_encoding::TextReader;
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

/// Longer lines are not those of an audit log, and are cut.
const LINE_BYTES: u64 = 1 << 20;

type Input = Box<dyn BufRead>;

/// The first bytes of an input, and the whole input.
fn peek(mut input: Input) -> io::Result<(Vec<u8>, Input)> {
    let mut head = Vec::new();
    input.by_ref().take(4).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}

/// The text of a file, as UTF-8.
fn decode(input: Input) -> io::Result<Input> {
    let other = |tool: &str| io::Error::other(format!("it is compressed with {tool}; use `{tool} -dc FILE |` and -"));
    let (head, input) = peek(input)?;
    let (head, input) = match head[..] {
        [0x1f, 0x8b, ..] => peek(Box::new(BufReader::new(MultiGzDecoder::new(input))))?,
        [0x28, 0xb5, 0x2f, 0xfd] => peek(Box::new(BufReader::new(Zstd { frame: Some(frame(input)?) })))?,
        [0xfd, b'7', b'z', b'X'] => return Err(other("xz")),
        [b'B', b'Z', b'h', _] => return Err(other("bzip2")),
        _ => (head, input),
    };
    let is_wide = matches!(head[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', 0, _]);
    Ok(if is_wide { Box::new(TextReader::new(input)) } else { input })
}

/// Calls `visit` with each line, without the spaces around it. After an error, the lines before it have been visited.
pub(super) fn read(input: impl Read + 'static, mut visit: impl FnMut(&str)) -> io::Result<()> {
    let mut input = decode(Box::new(BufReader::with_capacity(1 << 16, input)))?;
    let mut line = Vec::new();
    while input.by_ref().take(LINE_BYTES).read_until(b'\n', &mut line)? > 0 {
        for text in String::from_utf8_lossy(&line).trim_end().split('\r') {
            visit(text.trim_start_matches(['\u{feff}', '\0']).trim());
        }
        line.clear();
    }
    Ok(())
}

/// All frames of zstd in an input: files that were joined have several.
struct Zstd {
    frame: Option<StreamingDecoder<Input, FrameDecoder>>,
}

fn frame(input: Input) -> io::Result<StreamingDecoder<Input, FrameDecoder>> {
    StreamingDecoder::new(input).map_err(|error| io::Error::other(error.to_string()))
}

impl Read for Zstd {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(mut current) = self.frame.take() {
            let read = current.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                self.frame = Some(current);
                return Ok(read);
            }
            let (mut rest, decoder) = current.into_parts();
            if decoder.get_checksum_from_data().is_some_and(|sum| Some(sum) != decoder.get_calculated_checksum()) {
                return Err(io::Error::other("its checksum is wrong"));
            }
            if !rest.fill_buf()?.is_empty() {
                self.frame = Some(frame(rest)?);
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    fn lines(bytes: Vec<u8>) -> (Vec<String>, bool) {
        let mut found: Vec<String> = Vec::new();
        let is_whole = read(Cursor::new(bytes), |line| found.push(line.to_owned())).is_ok();
        found.retain(|line| !line.is_empty());
        (found, is_whole)
    }

    fn gzip(text: &str) -> Vec<u8> {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(text.as_bytes()).expect("room");
        packer.finish().expect("room")
    }

    #[test]
    fn every_form_of_a_file_has_the_same_lines() {
        let zstd = |text: &str| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest);
        for bytes in [
            b"{1}\n{2}".to_vec(),
            "\u{feff}{1}\r\n\r\n{2}\r\n".into(),
            b"{1}\n\0\0\0{2}\n".to_vec(),
            "\u{feff}{1}\r\n{2}\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect(),
            [gzip("{1}\n"), gzip("{2}\n")].concat(),
            [zstd("{1}\n"), zstd("{2}\n")].concat(),
        ] {
            assert_eq!(lines(bytes.clone()), (vec!["{1}".to_owned(), "{2}".to_owned()], true), "{bytes:?}");
        }
        assert_eq!(lines(Vec::new()), (Vec::new(), true));
    }

    #[test]
    fn a_truncated_file_yields_its_readable_lines_and_an_error() {
        let mut bytes = [gzip("{1}\n"), gzip("{2}\n")].concat();
        bytes.truncate(bytes.len() - 12);
        let (found, is_whole) = lines(bytes);
        assert!(found[0] == "{1}" && !is_whole, "{found:?}");
        assert!(!lines(vec![0x28, 0xb5, 0x2f, 0xfd, 0xff]).1 && !lines(b"BZh9".to_vec()).1);
    }
}
