//! The result of verifying the hash chains of audit files: findings, such as missing or changed lines, and chain
//! summaries.

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;

use super::link::{ChainId, LineHash};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LineLocation {
    /// The name that the verifier was given for the file.
    pub file: Arc<str>,
    /// The count of the lines that it was given from this file, up to this one.
    pub line: u64,
}

impl fmt::Display for LineLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// The kind of a finding at one line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingKind {
    /// Lines before this one are in none of the files.
    Missing,
    /// The oldest files are not among those given, and their writer has not removed them.
    MissingFiles,
    /// The line is not as it was written.
    Changed,
    /// The line does not stand after the one that it was written after.
    OutOfOrder,
    /// An earlier line has the same number.
    Repeated,
    /// The writer of the chain has not written these lines, nor found them there.
    Inserted,
    /// The writer has removed the files before this one, as its settings say.
    Retention,
    /// The files before this one are not among those given. Another program or a later chain removes them.
    NotGiven,
    /// A build without a chain has written these lines. Nothing is known about them.
    EarlierBuild,
    /// A crash or a full disk has left a part of a line.
    Torn,
    /// A writer has not found its last line, or shares its file, and begins another chain. Nothing ties that to the lines before.
    NewChain,
    /// Another file has the same lines, and goes on after them.
    ShorterCopy,
}

impl FindingKind {
    /// Whether no writer leaves its files like this.
    pub fn is_fault(self) -> bool {
        match self {
            Self::Missing | Self::MissingFiles | Self::Changed | Self::OutOfOrder | Self::Repeated | Self::Inserted => {
                true
            }
            Self::Retention | Self::NotGiven | Self::EarlierBuild | Self::Torn | Self::NewChain | Self::ShorterCopy => {
                false
            }
        }
    }

    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::MissingFiles => "missing_files",
            Self::Changed => "changed",
            Self::OutOfOrder => "out_of_order",
            Self::Repeated => "repeated",
            Self::Inserted => "inserted",
            Self::Retention => "retention",
            Self::NotGiven => "not_given",
            Self::EarlierBuild => "earlier_build",
            Self::Torn => "torn",
            Self::NewChain => "new_chain",
            Self::ShorterCopy => "shorter_copy",
        }
    }
}

/// A fault, or a limit of what the files prove. It displays as a sentence that begins with its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub kind: FindingKind,
    /// The first line that it is about; for absent lines, the one after them.
    pub location: LineLocation,
    /// The number in its chain of the first line that it is about, if that has one.
    pub number: Option<u64>,
    /// How many lines it is about.
    pub lines: u64,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = match (self.number, self.lines.saturating_sub(1)) {
            (Some(first), 0) => format!("line {first} of the chain"),
            (Some(first), more) => format!("lines {first} to {} of the chain", first.saturating_add(more)),
            (None, 0) => "1 line".to_owned(),
            (None, _) => format!("{} lines", self.lines),
        };
        write!(f, "{}: ", self.location)?;
        match self.kind {
            FindingKind::Missing => write!(f, "missing before this line: {lines}"),
            FindingKind::MissingFiles => write!(f, "older files are missing, which retention has not removed: {lines}"),
            FindingKind::Changed => write!(f, "changed: {lines}"),
            FindingKind::OutOfOrder => write!(f, "out of order: {lines}"),
            FindingKind::Repeated => write!(f, "there twice: {lines}"),
            FindingKind::Inserted => write!(f, "inserted, or changed beyond recognition: {lines}"),
            FindingKind::Retention => write!(f, "retention has removed {lines}"),
            FindingKind::NotGiven => write!(f, "in older files, which were rotated away or not named: {lines}"),
            FindingKind::EarlierBuild => write!(f, "{lines} of an earlier build, which no chain covers"),
            FindingKind::Torn => write!(f, "{lines} torn, as by a crash, or not of an audit log"),
            FindingKind::NewChain => write!(f, "a new chain begins; nothing ties it to the lines before"),
            FindingKind::ShorterCopy => write!(f, "a copy of {lines}, after which another file goes on"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainSummary {
    pub id: ChainId,
    /// The number of the first line that was given.
    pub first_number: u64,
    pub last_number: u64,
    /// The time of the first line.
    pub first_time: Option<Timestamp>,
    pub last_time: Option<Timestamp>,
    /// Where the last line stands. Nothing in the files shows whether further ones were cut off.
    pub last_location: LineLocation,
    /// The hash of the last line. Kept elsewhere, it vouches for all lines up to this one.
    pub last_hash: LineHash,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChainReport {
    /// The number of lines that were read.
    pub lines: u64,
    /// The chains, the oldest first.
    pub chains: Vec<ChainSummary>,
    /// The findings, chain by chain, in the order in which their lines were written.
    pub findings: Vec<Finding>,
    /// Whether the chains are broken in so many places that later lines were not verified.
    pub is_cut_short: bool,
}

impl ChainReport {
    /// The findings that no writer causes, the first one first.
    pub fn faults(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.kind.is_fault())
    }

    pub fn notes(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| !finding.kind.is_fault())
    }

    /// Whether all lines were verified, and have no fault.
    pub fn is_intact(&self) -> bool {
        !self.is_cut_short && self.faults().next().is_none()
    }
}
