//! Reads the lines of a file or of standard input for the JSON Lines connector, continuing where the last run ended.

use std::fmt;
use std::fs::Metadata;
use std::io::{self, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncSeekExt as _, BufReader};

const MAX_LINE_BYTES: usize = 1 << 20;
/// The size of the read buffer.
const BUFFER_BYTES: usize = 1 << 20;
/// The most bytes of a file's beginning that are hashed to recognize it.
const MAX_FINGERPRINT_BYTES: u64 = 256;
/// How often the end of a file is checked for more.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Which file was read, and up to where.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct FilePosition {
    /// The digest of the file's first `known` bytes.
    file: String,
    known: u64,
    /// The end of the last line that was read.
    end: LineEnd,
    /// Counts the calls that did not advance `end`.
    step: u64,
    /// The epoch of the source. For standard input, nothing else makes positions of two runs differ.
    epoch: u64,
}

/// A position in the file: after this many bytes and lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct LineEnd {
    pub(super) bytes: u64,
    pub(super) lines: u64,
}

/// A line, and where it ends.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) end: LineEnd,
}

impl FilePosition {
    pub(super) fn read(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    pub(super) fn in_epoch(self, epoch: u64) -> Self {
        Self { epoch, ..self }
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers are always JSON")
    }

    pub(super) fn next_step(&self) -> Self {
        Self { step: self.step + 1, ..self.clone() }
    }

    pub(super) fn at(&self, end: LineEnd) -> Self {
        Self { file: self.file.clone(), known: self.known, end, step: 0, epoch: self.epoch }
    }
}

impl fmt::Display for FilePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}", self.end.lines)
    }
}

/// Reads lines. Nothing is lost if the caller drops the future.
pub(super) struct LineReader {
    input: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    /// The beginning of a line that has not ended yet.
    partial: Vec<u8>,
    end: LineEnd,
    follows: bool,
    /// The name of the file, and what had it when it was opened; `None` for standard input.
    opened: Option<(PathBuf, FileId)>,
}

/// The device and the number of a file, which it keeps under another name.
type FileId = (u64, u64);

fn id_of(file: &Metadata) -> FileId {
    (file.dev(), file.ino())
}

impl LineReader {
    /// Opens `file` after `position`. If `position` is of another file, resets it and starts at the beginning.
    pub(super) async fn open(file: &Path, position: &mut FilePosition, follows: bool) -> Result<Self, String> {
        if file == Path::new("-") {
            // Standard input cannot be read again; versions protect against lines that are repeated.
            *position = FilePosition { step: position.step, epoch: position.epoch, ..FilePosition::default() };
            return Ok(Self::new(Box::new(tokio::io::stdin()), LineEnd::default(), follows));
        }
        let (opened, id) = Self::open_file(file, position)
            .await
            .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let reader = Self::new(Box::new(opened), position.end, follows);
        Ok(Self { opened: Some((file.to_owned(), id)), ..reader })
    }

    fn new(input: Box<dyn AsyncRead + Send + Unpin>, end: LineEnd, follows: bool) -> Self {
        Self { input: BufReader::with_capacity(BUFFER_BYTES, input), partial: Vec::new(), end, follows, opened: None }
    }

    async fn open_file(path: &Path, position: &mut FilePosition) -> io::Result<(File, FileId)> {
        let mut file = File::open(path).await?;
        let found = file.metadata().await?;
        let length = found.len();
        let is_same = position.known > 0
            && length >= position.end.bytes
            && digest(&mut file, position.known).await? == (position.file.clone(), position.known);
        if !is_same {
            let (digest, known) = digest(&mut file, MAX_FINGERPRINT_BYTES).await?;
            *position = FilePosition {
                file: digest,
                known,
                end: LineEnd::default(),
                step: position.step,
                epoch: position.epoch,
            };
        }
        file.seek(SeekFrom::Start(position.end.bytes)).await?;
        Ok((file, id_of(&found)))
    }

    /// Whether another file has the name now, or less is in this one than was read. A file without its name may get it
    /// back.
    async fn is_replaced(&self) -> bool {
        let Some((path, id)) = &self.opened else { return false };
        let now = tokio::fs::metadata(path).await;
        now.is_ok_and(|now| id_of(&now) != *id || now.len() < self.end.bytes)
    }

    /// The available lines, at most `max_lines`. Waits for the first; empty at the end of the file, or once another file has
    /// its name and nothing more came in this one.
    pub(super) async fn next(&mut self, max_lines: usize) -> Result<Vec<Line>, String> {
        let mut is_replaced = false;
        while !self.fill().await? {
            if is_replaced {
                return Ok(Vec::new());
            }
            is_replaced = self.is_replaced().await;
        }
        let mut lines = Vec::new();
        while !self.partial.is_empty() {
            let bytes = std::mem::take(&mut self.partial);
            self.end = LineEnd { bytes: self.end.bytes + bytes.len() as u64, lines: self.end.lines + 1 };
            let text = String::from_utf8(bytes).map_err(|_| format!("line {} is not UTF-8", self.end.lines))?;
            // Some editors begin a file with an invisible mark.
            let text = text.strip_prefix('\u{FEFF}').filter(|_| self.end.lines == 1).unwrap_or(&text);
            // An empty line has no content, but counts as a line.
            lines.push(Line { text: text.trim().to_owned(), end: self.end });
            if lines.len() < max_lines && self.input.buffer().contains(&b'\n') {
                self.fill().await?;
            }
        }
        Ok(lines)
    }

    /// Reads a line into `partial`; returns false if the line may still be incomplete.
    async fn fill(&mut self) -> Result<bool, String> {
        let max_bytes = (MAX_LINE_BYTES + 1).saturating_sub(self.partial.len()) as u64;
        let mut input = (&mut self.input).take(max_bytes);
        input.read_until(b'\n', &mut self.partial).await.map_err(|error| format!("cannot read further: {error}"))?;
        if self.partial.len() > MAX_LINE_BYTES {
            return Err(format!("line {} is longer than 1 MiB", self.end.lines + 1));
        }
        if self.partial.ends_with(b"\n") || !self.follows {
            return Ok(true);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(false)
    }
}

/// The digest of the first `max_bytes` bytes, and the number of bytes hashed.
async fn digest(file: &mut File, max_bytes: u64) -> io::Result<(String, u64)> {
    let mut beginning = Vec::new();
    file.seek(SeekFrom::Start(0)).await?;
    (&mut *file).take(max_bytes).read_to_end(&mut beginning).await?;
    Ok((blake3::hash(&beginning).to_hex()[..16].to_owned(), beginning.len() as u64))
}
