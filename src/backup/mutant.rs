//! Deliberate bugs, each of which the simulation must catch. Only the unit tests of this crate can turn one on.

/// A broken rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// A backup whose manifest or objects cannot be read is left out of the listing.
    UnreadableIsAbsent,
    /// The cluster that wrote last counts as the current one.
    LastWriterWins,
    /// Retention removes backups without reading the one that replaces them.
    RetentionReadsNothing,
    /// The active process never looks at the backup location again.
    StatusIsNotChecked,
    /// The active process only lists the segments.
    SegmentsAreNotRead,
    /// A replaced cluster counts until the first full backup of the restored cluster.
    ReplacedClusterCounts,
    /// The active process keeps its lease although it ships nothing.
    LeaseNeedsNoProgress,
}

#[cfg(test)]
thread_local! {
    pub(crate) static CHOSEN: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    pub(crate) fn is_on(self) -> bool {
        #[cfg(test)]
        return CHOSEN.get() == Some(self);
        #[cfg(not(test))]
        false
    }
}
