//! The warnings that a node shows its operator, such as a full disk: each has a message, and a kind that links to a
//! section of the runbook.

use std::fmt::Display;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarningKind {
    /// The node was removed from its cluster.
    Removed,
    /// The node neither votes nor answers.
    Fenced,
    /// The state of another member differs from this node's.
    HashDiffers,
    /// The members of another cluster call this node.
    OtherCluster,
    /// The node has a new address, and may be a copy whose original has a majority elsewhere.
    MoveUnconfirmed,
    /// The node is too far from the other voters to lead.
    TooFar,
    /// A member catches up, and needs more of the log than usual.
    CatchingUp,
    /// No snapshot can be made.
    SnapshotFails,
    /// The machine's clock differs from those of the others.
    ClockWrong,
    /// The machine's clock has jumped, and the node does not follow it yet.
    ClockJumped,
    /// The log's time is ahead of the clocks.
    LogTimeAhead,
    /// The disk with the data directory takes long for its writes.
    DiskSlow,
    /// The disk with the data directory does not finish a write.
    DiskStalled,
    /// The node leads, but no majority has answered it lately.
    MajoritySilent,
    /// A certificate ends soon, or has ended.
    CertificateEnds,
    /// The new content of a file with secrets or CAs cannot be used.
    SecretRefused,
    /// The node leads, and its key file or configured keys have differed from those of another member for a minute.
    KeysDiffer,
    /// The disk with the data directory has little room left.
    DiskFull,
    /// A file of the node is damaged.
    FileDamaged,
    /// The audit log cannot be written.
    AuditFails,
    /// A continuous backup lacks the last minutes.
    BackupBehind,
    /// The cluster or an API key has as many enforcement points as it may, so new ones are refused.
    PointSlotsUsedUp,
}

impl WarningKind {
    pub const ALL: [Self; 22] = [
        Self::Removed,
        Self::Fenced,
        Self::HashDiffers,
        Self::OtherCluster,
        Self::MoveUnconfirmed,
        Self::TooFar,
        Self::CatchingUp,
        Self::SnapshotFails,
        Self::ClockWrong,
        Self::ClockJumped,
        Self::LogTimeAhead,
        Self::DiskSlow,
        Self::DiskStalled,
        Self::MajoritySilent,
        Self::CertificateEnds,
        Self::SecretRefused,
        Self::KeysDiffer,
        Self::DiskFull,
        Self::FileDamaged,
        Self::AuditFails,
        Self::BackupBehind,
        Self::PointSlotsUsedUp,
    ];

    /// The code for programs.
    pub fn code(self) -> &'static str {
        match self {
            Self::Removed => "REMOVED",
            Self::Fenced => "FENCED",
            Self::HashDiffers => "HASH_DIFFERS",
            Self::OtherCluster => "OTHER_CLUSTER",
            Self::MoveUnconfirmed => "MOVE_UNCONFIRMED",
            Self::TooFar => "TOO_FAR",
            Self::CatchingUp => "CATCHING_UP",
            Self::SnapshotFails => "SNAPSHOT_FAILS",
            Self::ClockWrong => "CLOCK_WRONG",
            Self::ClockJumped => "CLOCK_JUMPED",
            Self::LogTimeAhead => "LOG_TIME_AHEAD",
            Self::DiskSlow => "DISK_SLOW",
            Self::DiskStalled => "DISK_STALLED",
            Self::MajoritySilent => "MAJORITY_SILENT",
            Self::CertificateEnds => "CERTIFICATE_ENDS",
            Self::SecretRefused => "SECRET_REFUSED",
            Self::KeysDiffer => "KEYS_DIFFER",
            Self::DiskFull => "DISK_FULL",
            Self::FileDamaged => "FILE_DAMAGED",
            Self::AuditFails => "AUDIT_FAILS",
            Self::BackupBehind => "BACKUP_BEHIND",
            Self::PointSlotsUsedUp => "POINT_SLOTS_USED_UP",
        }
    }

    /// The section of `docs/runbook.md` that says what to do.
    pub fn runbook(self) -> &'static str {
        match self {
            Self::Removed => "a-node-is-in-no-cluster",
            Self::Fenced => "a-node-is-fenced",
            Self::HashDiffers => "the-data-of-nodes-differs",
            Self::OtherCluster => "two-clusters-share-addresses",
            Self::MoveUnconfirmed => "a-moved-node-waits",
            Self::TooFar => "a-voter-is-too-far-away",
            Self::CatchingUp => "a-follower-lags",
            Self::SnapshotFails => "no-snapshot-can-be-made",
            Self::ClockWrong => "a-clock-is-wrong",
            Self::ClockJumped => "a-clock-has-jumped",
            Self::LogTimeAhead => "the-time-of-the-log-is-ahead",
            Self::DiskSlow | Self::DiskStalled => "a-disk-is-slow-or-stalls",
            Self::MajoritySilent => "no-leader",
            Self::CertificateEnds => "a-certificate-is-about-to-expire",
            Self::SecretRefused => "a-new-secret-is-refused",
            Self::KeysDiffer => "the-key-files-differ",
            Self::DiskFull => "a-disk-is-full",
            Self::FileDamaged => "a-disk-is-corrupt",
            Self::AuditFails => "the-audit-log-cannot-be-written",
            Self::BackupBehind => "a-backup-is-behind",
            Self::PointSlotsUsedUp => "new-edges-are-refused",
        }
    }

    /// A warning of this kind.
    pub fn says(self, text: impl Display) -> Warning {
        Warning { kind: self, text: text.to_string() }
    }
}

/// Something that an operator should look at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub kind: WarningKind,
    pub text: String,
}
