//! Escapes unprintable characters in log lines as they are written. Lines contain names and values that clients chose,
//! which must not be able to control the operator's terminal.

use std::io::{self, Write};

use quorate_core::text_encoding::printable_lines;
use quorate_io::without_secrets;

/// Takes whole lines, and writes them with escapes for what is not printable, and without secrets.
pub(super) struct LogOutput<W> {
    pub(super) to: W,
    /// Whether lines have codes for colours, which then stay.
    pub(super) has_colours: bool,
}

/// Whether `text`, which follows an escape character, makes it a code for a colour.
fn is_colour(text: &str) -> bool {
    text.strip_prefix('[').is_some_and(|code| code.trim_start_matches(|it: char| it.is_ascii_digit()).starts_with('m'))
}

impl<W: Write> Write for LogOutput<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut shown = String::with_capacity(line.len());
        for (at, part) in without_secrets(&String::from_utf8_lossy(line)).split('\u{1b}').enumerate() {
            if at > 0 {
                shown.push_str(if self.has_colours && is_colour(part) { "\u{1b}" } else { "\\u001b" });
            }
            shown.push_str(&printable_lines(part));
        }
        self.to.write_all(shown.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_colours_reach_a_terminal_and_nothing_reaches_a_file() {
        for (has_colours, start) in [(true, "\u{1b}[31m"), (false, "\\u001b[31m")] {
            let mut log = LogOutput { to: Vec::new(), has_colours };
            log.write_all("\u{1b}[31mkey=\u{1b}[2J\u{9b}\u{202e}\n".as_bytes()).expect("room");
            assert_eq!(String::from_utf8(log.to).expect("text"), format!("{start}key=\\u001b[2J\\u009b\\u202e\n"));
        }
    }
}
