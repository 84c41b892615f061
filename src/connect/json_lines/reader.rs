//! Reads the lines of a file or of standard input for the JSON Lines connector. Every file is read from its beginning: nothing short
//! of all its bytes shows that it is the one that was read before, and the versions of rows make repeated lines harmless.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_core::mutant::Mutant;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};

use super::rewrite_detection::RewriteDetector;

/// The most bytes of a line that is read whole.
pub(super) const MAX_WHOLE_LINE_BYTES: usize = 16 << 20;
/// What is kept of each end of a longer line: enough for the longest key, with every byte escaped, and a version.
const LINE_END_BYTES: usize = 8 << 10;
/// The size of the read buffer.
const BUFFER_BYTES: usize = 1 << 20;
/// How often the end of a file is checked for more.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A read that returns less has emptied its input: a file or a full pipe would have given more.
const SHORT_READ_BYTES: usize = 16 << 10;

/// A line, and its number from 1.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) text: LineText,
    pub(super) number: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum LineText {
    Whole(String),
    /// The beginning and the end of a line that is too long to be read whole.
    Ends(String, String),
}

/// Reads lines. Nothing is lost if the caller drops the future.
pub(super) struct LineReader {
    input: BufReader<Box<dyn AsyncRead + Send + Sync + Unpin>>,
    /// The beginning of a line that has not ended yet.
    partial: Vec<u8>,
    /// Whether `partial` lacks its middle.
    is_cut: bool,
    lines: u64,
    follows: bool,
    /// `None` for standard input, and for a file that is read only once.
    followed: Option<FollowedFile>,
    /// When the read began that has not returned yet.
    read_began: Option<Instant>,
    /// When the last read began that emptied the input.
    emptied_at: Option<Instant>,
    /// Whether standard input is followed, and its writer has gone.
    is_closed: bool,
}

struct FollowedFile {
    path: PathBuf,
    /// What had that name when it was opened.
    id: FileId,
    rewrites: RewriteDetector,
}

/// The device and the number of a file, which it keeps under another name.
type FileId = (u64, u64);

fn id_of(file: &Metadata) -> FileId {
    (file.dev(), file.ino())
}

impl LineReader {
    pub(super) async fn open(file: &Path, follows: bool) -> Result<Self, String> {
        if file == Path::new("-") {
            return Ok(Self::new(Box::new(tokio::io::stdin()), follows, None));
        }
        Self::open_file(file, follows).await.map_err(|error| format!("cannot read {}: {error}", file.display()))
    }

    fn new(input: Box<dyn AsyncRead + Send + Sync + Unpin>, follows: bool, followed: Option<FollowedFile>) -> Self {
        let input = BufReader::with_capacity(BUFFER_BYTES, input);
        Self {
            input,
            partial: Vec::new(),
            is_cut: false,
            lines: 0,
            follows,
            followed,
            read_began: None,
            emptied_at: None,
            is_closed: false,
        }
    }

    async fn open_file(path: &Path, follows: bool) -> io::Result<Self> {
        // A pipe cannot be read again, and its end does not show that its writer has finished.
        if tokio::fs::metadata(path).await?.file_type().is_fifo() {
            return Err(io::Error::other("it is a pipe; name a file, or - for standard input"));
        }
        let file = File::open(path).await?;
        let id = id_of(&file.metadata().await?);
        let rewrites = RewriteDetector::new(file.try_clone().await?.into_std().await);
        let followed = follows.then(|| FollowedFile { path: path.to_owned(), id, rewrites });
        Ok(Self::new(Box::new(file), follows, followed))
    }

    /// Begins the followed file again, unless it was rotated: its unread lines must not be lost.
    pub(super) async fn rewind(&mut self) {
        if let Some(followed) = &self.followed
            && let Ok(again) = Self::open_file(&followed.path, true).await
            && again.followed.as_ref().is_some_and(|it| it.id == followed.id)
        {
            *self = again;
        }
    }

    /// Whether the followed file was overwritten, so that its lines were read from the wrong offset.
    pub(super) async fn is_overwritten(&self) -> bool {
        let Some(followed) = &self.followed else { return false };
        followed.rewrites.differs().await
    }

    /// The available lines, at most `max_lines`. Waits for the first. Empty at the end of the input; if that is followed, once it was
    /// overwritten, or another file has its name and nothing more came in this one.
    pub(super) async fn next(&mut self, max_lines: usize) -> Result<Vec<Line>, String> {
        let mut is_replaced = false;
        while !self.fill().await? {
            if is_replaced {
                return Ok(Vec::new());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(followed) = &mut self.followed else { continue };
            // A file without its name may get it back.
            let Ok(now) = tokio::fs::metadata(&followed.path).await else { continue };
            is_replaced = id_of(&now) != followed.id;
            if !is_replaced && followed.rewrites.poll(&now).await {
                return Ok(Vec::new());
            }
        }
        let mut lines = Vec::new();
        while !self.partial.is_empty() {
            lines.push(self.take_line()?);
            if lines.len() < max_lines && self.input.buffer().contains(&b'\n') {
                self.fill().await?;
            }
        }
        Ok(lines)
    }

    /// A time at which the input had no other lines than those that were returned, if one is known; or else why revocations may be
    /// held up. `idle_since` is when a call of [`Self::next`] began that has returned nothing until now.
    pub(super) async fn current_at(&self, idle_since: Option<Instant>) -> Result<Option<Instant>, String> {
        if self.is_closed {
            return Err("standard input was closed; start its writer and the connector again".to_owned());
        }
        let is_unfinished = idle_since.is_some() && !self.partial.trim_ascii().is_empty();
        if is_unfinished && !Mutant::UnfinishedLineIsCurrent.is_on() {
            return Err(format!("line {} is not applied until it ends with a line break", self.lines + 1));
        }
        if self.input.buffer().contains(&b'\n') {
            return Ok(None);
        }
        match &self.followed {
            Some(FollowedFile { path, id, .. }) => {
                let now = tokio::fs::metadata(path).await;
                let now = now.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
                Ok(self.emptied_at.filter(|_| id_of(&now) == *id))
            }
            // A read of an empty pipe does not return.
            None => Ok(self.emptied_at.max(idle_since.filter(|_| self.read_began.is_some()))),
        }
    }

    fn take_line(&mut self) -> Result<Line, String> {
        let bytes = std::mem::take(&mut self.partial);
        self.lines += 1;
        let number = self.lines;
        // Some editors begin a file with an invisible mark.
        let bytes = bytes.strip_prefix("\u{FEFF}".as_bytes()).filter(|_| number == 1).unwrap_or(bytes.as_slice());
        let text = if std::mem::take(&mut self.is_cut) {
            let text = |end: &[u8]| String::from_utf8_lossy(end).into_owned();
            LineText::Ends(text(&bytes[..LINE_END_BYTES]), text(&bytes[bytes.len() - LINE_END_BYTES..]))
        } else {
            // An empty line has no content, but counts as a line.
            let text = std::str::from_utf8(bytes).map_err(|_| format!("line {number} is not UTF-8"))?;
            LineText::Whole(text.trim().to_owned())
        };
        Ok(Line { text, number })
    }

    /// Reads a line into `partial`; returns false if the line may still be incomplete.
    async fn fill(&mut self) -> Result<bool, String> {
        while !self.partial.ends_with(b"\n") {
            if self.input.buffer().is_empty() {
                self.read_began.get_or_insert_with(Instant::now);
            }
            let available = self.input.fill_buf().await.map_err(|error| format!("cannot read further: {error}"))?;
            if let Some(began) = self.read_began.take().filter(|_| available.len() < SHORT_READ_BYTES) {
                self.emptied_at = Some(began);
            }
            if available.is_empty() {
                self.is_closed = self.follows && self.followed.is_none();
                return Ok(!self.follows);
            }
            let length = available.iter().position(|byte| *byte == b'\n').map_or(available.len(), |at| at + 1);
            self.partial.extend_from_slice(&available[..length]);
            if let Some(followed) = &mut self.followed {
                followed.rewrites.note(&available[..length]);
            }
            self.input.consume(length);
            if self.partial.len() > MAX_WHOLE_LINE_BYTES {
                self.partial.drain(LINE_END_BYTES..self.partial.len() - LINE_END_BYTES);
                self.is_cut = true;
            }
        }
        Ok(true)
    }
}
