//! Finds the last hash-chained line of an audit file, by reading the file backwards, so that a writer can continue the
//! chain.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::link::{Chain, Link, Unchained};

const BLOCK_BYTES: u64 = 64 << 10;
/// No writer makes longer lines. Of a longer one, only the beginning is kept.
const MAX_LINE_BYTES: usize = 16 << 20;

/// The end of a file, or of a series of files.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// The last line that has a valid link.
    last: Option<(Link, String)>,
    /// The number of lines after it.
    unchained: u64,
    has_earlier_build: bool,
}

impl Tail {
    /// The tail of a file. One that does not exist is empty.
    pub(crate) fn of_file(path: &Path) -> io::Result<Self> {
        let mut tail = Self::default();
        tail.read(path)?;
        Ok(tail)
    }

    /// Goes on in the next older file, if the newer ones had nothing but torn lines.
    pub(crate) fn read(&mut self, path: &Path) -> io::Result<()> {
        if self.last.is_some() || self.has_earlier_build || !path.is_file() {
            return Ok(());
        }
        let file = File::open(path)?;
        let mut start = file.metadata()?.len();
        let mut unread = Vec::new();
        while self.last.is_none() {
            if let Some(line_break) = unread.iter().rposition(|byte| *byte == b'\n') {
                self.add(&unread[line_break + 1..]);
                unread.truncate(line_break);
            } else if start == 0 {
                self.add(&unread);
                break;
            } else {
                let length = start.min(BLOCK_BYTES.max(unread.len() as u64));
                start -= length;
                let mut block = vec![0; usize::try_from(length).map_err(io::Error::other)?];
                file.read_exact_at(&mut block, start)?;
                unread.truncate(MAX_LINE_BYTES);
                block.append(&mut unread);
                unread = block;
            }
        }
        Ok(())
    }

    fn add(&mut self, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let text = trimmed(&text);
        match Link::parse(text) {
            Ok(link) => self.last = Some((link, text.to_owned())),
            Err(_) if text.is_empty() => {}
            Err(why) => {
                self.unchained += 1;
                self.has_earlier_build |= why == Unchained::EarlierBuild;
            }
        }
    }

    pub(crate) fn link(&self) -> Option<&Link> {
        self.last.as_ref().map(|(link, _)| link)
    }

    pub(crate) fn into_line(self) -> Option<String> {
        self.last.map(|(_, text)| text)
    }

    /// The chain that goes on after this tail; without a chained line, a new one.
    pub(crate) fn chain(&self) -> Chain {
        let mut chain = self.link().map_or_else(Chain::new, Chain::after);
        chain.next.skips = self.unchained;
        chain
    }
}

/// A line without what editors and power cuts put around it. Writer and verifier count only lines that are not empty then.
pub(super) fn trimmed(line: &str) -> &str {
    line.trim_matches(|c: char| c.is_whitespace() || c == '\0' || c == '\u{feff}')
}
