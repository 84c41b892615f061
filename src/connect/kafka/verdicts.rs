//! The two decisions about a row of a Kafka source, as functions without state or IO. [`judge`] decides what the row's newest
//! message means when the topics are read from their beginning. [`fate`] decides what happens to a stored row that no message
//! confirms or deletes. See `docs/internals/kafka-reloads.md`.

use quorate_core::mutant::Mutant;

/// An event after a row's newest message, which suggests that the table no longer has the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LaterEvent {
    /// A snapshot lacks the row, but may still get to it.
    UnfinishedSnapshot,
    /// A snapshot lacks the row, and has probably got beyond its table. But the topic has no row that is marked as the last.
    ProbablyFinishedSnapshot,
    /// A TRUNCATE, or a snapshot that lacks the row and has the table's last row.
    Removal,
}

/// What is known about the newest message of a row.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence {
    pub(super) is_deletion: bool,
    /// The message is so old that Debezium no longer repeats the events before it.
    pub(super) is_old: bool,
    /// The message lies before the stored offsets, so a connector has applied it before.
    pub(super) is_consumed: bool,
    /// The cluster has the row.
    pub(super) is_stored: bool,
    /// The cluster's row waits for a confirmation.
    pub(super) is_held: bool,
    /// The cluster shows that the topic has lost a later message of the row.
    pub(super) is_outdated: bool,
    pub(super) later: Option<LaterEvent>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The message is the state of its row, and is applied as in the stream.
    Current,
    /// An unread deletion. It gets a version from before the reload: the row may have come back with another encoding of its key.
    Deleted,
    /// An unread row that a snapshot has not reached. It gets a version from before the reload, so that the snapshot can remove it.
    Unreached,
    /// The message is not applied, but the stored row may still be in its table.
    Doubtful,
    /// The message is not applied, and the stored row has certainly left its table.
    Removed,
    /// The message is not applied, and says nothing about the row of today.
    Ignored,
}

pub(super) fn judge(evidence: Evidence) -> Verdict {
    let Evidence { is_deletion, is_old, is_consumed, is_stored, is_held, is_outdated, later } = evidence;
    let is_unreached = later == Some(LaterEvent::UnfinishedSnapshot);
    if is_deletion && !is_consumed {
        return match later {
            _ if is_old && Mutant::DeletedRowsAreHeld.is_on() => Verdict::Ignored,
            None if !(is_old && is_stored) => Verdict::Current,
            // A recent deletion is stored even without its row, since Debezium may repeat the insertion.
            _ if is_stored || (is_unreached && !is_old) => Verdict::Deleted,
            _ => Verdict::Ignored,
        };
    }
    // The snapshot that lacked a held row may have been compacted since. Only a new message releases that row.
    let stays_held = is_consumed && is_held;
    match later {
        None if !stays_held && is_outdated => Verdict::Ignored,
        None if !stays_held => Verdict::Current,
        _ if is_unreached && !is_consumed => Verdict::Unreached,
        _ if is_deletion || !is_stored => Verdict::Ignored,
        Some(LaterEvent::Removal) if Mutant::DeletedRowsForgotten.is_on() => Verdict::Ignored,
        Some(LaterEvent::Removal) => Verdict::Removed,
        Some(LaterEvent::UnfinishedSnapshot | LaterEvent::ProbablyFinishedSnapshot) | None => Verdict::Doubtful,
    }
}

/// Why a stored row is missing from the topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    /// After a TRUNCATE, or from a snapshot that has reached the last row of the table.
    Removed,
    /// From such a snapshot, while its rows for other partitions may still arrive.
    RemovedUnlessLate,
    /// From a snapshot of all tables that has no row of the table, while the connector follows the topics.
    TableNotInSnapshot,
    /// From a topic that has all its messages, or was only compacted.
    Unexplained,
    /// From a topic that has lost messages, or in a reload from an incomplete snapshot.
    MaybeLost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Remove,
    /// Remove the row unless it arrives within the quiet time: see `late_rows`.
    AfterQuiet,
    /// Remove the row if few rows are missing, and otherwise after a confirmation.
    IfFew,
    /// Hold the row: see `held_rows`.
    Keep,
}

/// The table under "Missing rows" in `docs/internals/kafka-reloads.md`. `restricts` says that removing the row can give access.
pub(super) fn fate(absence: Absence, restricts: bool) -> Fate {
    let (of_grant, of_restriction) = match absence {
        Absence::Removed => (Fate::Remove, Fate::Remove),
        Absence::RemovedUnlessLate => (Fate::Remove, Fate::AfterQuiet),
        Absence::TableNotInSnapshot => (Fate::Remove, Fate::Keep),
        Absence::Unexplained => (Fate::IfFew, Fate::IfFew),
        Absence::MaybeLost => (Fate::IfFew, Fate::Keep),
    };
    if restricts { of_restriction } else { of_grant }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Current, Deleted, Doubtful, Ignored, Removed, Unreached};
    use super::*;

    #[test]
    fn each_message_has_its_verdict() {
        let later_events = [
            None,
            Some(LaterEvent::UnfinishedSnapshot),
            Some(LaterEvent::ProbablyFinishedSnapshot),
            Some(LaterEvent::Removal),
        ];
        for (facts, verdicts) in [
            ("", [Current, Unreached, Ignored, Ignored]),
            ("stored", [Current, Unreached, Doubtful, Removed]),
            ("stored old", [Current, Unreached, Doubtful, Removed]),
            ("stored held", [Current, Unreached, Doubtful, Removed]),
            ("consumed outdated", [Ignored, Ignored, Ignored, Ignored]),
            ("consumed stored", [Current, Doubtful, Doubtful, Removed]),
            ("consumed stored outdated", [Ignored, Doubtful, Doubtful, Removed]),
            ("consumed stored held", [Doubtful, Doubtful, Doubtful, Removed]),
            ("deletion", [Current, Deleted, Ignored, Ignored]),
            ("deletion old", [Current, Ignored, Ignored, Ignored]),
            ("deletion stored", [Current, Deleted, Deleted, Deleted]),
            ("deletion stored old", [Deleted, Deleted, Deleted, Deleted]),
            ("deletion consumed", [Current, Ignored, Ignored, Ignored]),
            ("deletion consumed stored", [Current, Ignored, Ignored, Ignored]),
            ("deletion consumed stored held", [Ignored, Ignored, Ignored, Ignored]),
        ] {
            let evidence = |later| Evidence {
                is_deletion: facts.contains("deletion"),
                is_old: facts.contains("old"),
                is_consumed: facts.contains("consumed"),
                is_stored: facts.contains("stored"),
                is_held: facts.contains("held"),
                is_outdated: facts.contains("outdated"),
                later,
            };
            assert_eq!(later_events.map(|later| judge(evidence(later))), verdicts, "{facts:?}");
        }
    }

    #[test]
    fn fates_are_those_of_the_manual() {
        const PAGE: &str = include_str!("../../../docs/internals/kafka-reloads.md");
        let text = |fate| match fate {
            Fate::Remove => "removed",
            Fate::AfterQuiet => "removed after 10 seconds",
            Fate::IfFew => "removed if at most 5%",
            Fate::Keep => "**kept**",
        };
        for (absence, cause) in [
            (Absence::Removed, "was truncated"),
            (Absence::Removed, "one partition"),
            (Absence::RemovedUnlessLate, "several partitions"),
            (Absence::TableNotInSnapshot, "while following"),
            (Absence::Unexplained, "the topic is intact"),
            (Absence::MaybeLost, "was created again"),
            (Absence::MaybeLost, "while reloading"),
        ] {
            let cells = format!("| {} | {} |", text(fate(absence, false)), text(fate(absence, true)));
            assert!(PAGE.lines().any(|line| line.contains(cause) && line.ends_with(&cells)), "{absence:?}: {cells}");
        }
    }
}
