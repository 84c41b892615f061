//! Deliberate bugs, which prove that the tests of the consistency contract can fail.
//!
//! They exist only with the feature `testing`, which no release has; elsewhere `is_on` is constantly false. In a debug build,
//! the variable `QUORATE_MUTANT` selects the bug of a process. Must not know what the bugs break.

/// A deliberate bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A read with a zookie does not wait until the node has applied the zookie's index.
    SkipWait,
    /// Fully consistent reads, and zookies to store with content, use this node's applied index.
    LocalToken,
    /// Writes are acknowledged without an fsync of the log.
    AckBeforeFsync,
    /// A leader gives out read indexes without asking whether it still leads.
    NoQuorum,
    /// A fence is not recorded, so a restart lifts it.
    FenceInMemory,
    /// An answer from a member's old address is ignored.
    CopiesTakePart,
    /// A process at a new address counts for a majority, even if its original may have another one.
    CopyJoinsMinority,
    /// The first listed node takes a silent one for empty, and forms a cluster.
    FormsBesideSilence,
    /// A leader admits an empty node whose `cluster.peers` are those of another cluster.
    AdmitsAnyList,
    /// A node keeps a connection on which the wrong node answers.
    KeepsWrongConnection,
    /// A voter is removed for an empty node while another one is still being replaced.
    ReplacesTwoAtOnce,
    /// A conflict proves the loss of entries that were acknowledged only after the append was sent.
    OvertakingFences,
    /// The appends of a stream do not wait for their turn to enter Raft.
    AppendsOutOfTurn,
    /// A commit index that is held back is never sent, unless entries follow.
    CommitIndexStaysHeld,
    /// The confirmation of a leader waits for the fsyncs of the voters.
    ConfirmWaitsForDisk,
    /// A read is answered by a round that began before it.
    ReadJoinsEarlierRound,
    /// A voter that asks for a read index counts for the leader, whatever vote it holds.
    AnyAskerCounts,
    /// Voters keep following a leader that they hear, although it answers no quorum in time.
    FollowsUnresponsiveLeader,
    /// Leadership goes to the home region, however slow its voters are.
    HomeIgnoresLatency,
    /// A node follows every jump of its wall clock at once.
    FollowClockJump,
    /// While a node doubts a jump of its clock, relationships expire by the time from before alone.
    DoubtKeepsGrants,
    /// While a node doubts a jump back of its clock, suspensions end by the time from before alone.
    DoubtEndsSuspensions,
    /// The log's time is set back by the clock of one node, whatever those of the other voters show.
    RepairByOneClock,
    /// The fair queue charges each evaluation the same, whatever CPU time it took.
    QueueIgnoresCost,
    /// A watch that resumes after a token skips the next index.
    WatchOffByOne,
    /// The trail of changes skips one entry in fifty.
    TrailSkipsEntry,
    /// The log that a node gives to a continuous backup lacks one entry in fifty.
    BackupSkipsEntry,
    /// Decisions are cached by question only: the key lacks the index that they were made at.
    CacheWithoutIndex,
    /// Each question of a bulk check is answered from a snapshot of its own.
    MixedSnapshots,
    /// The applied index is on disk before the data of that index.
    IndexBeforeData,
    /// Only the leader's process remembers which requests took effect.
    DedupeInMemory,
    /// Preconditions are checked when a write is proposed, but not again when it is applied.
    ValidatedAtPropose,
    /// A check uses the schema that was used last, even if another is in force.
    StaleSchema,
    /// An installed snapshot lacks the remembered requests.
    SnapshotWithoutKeys,
    /// A snapshot fills the queue of its link, is cancelled whenever its leader falls silent, and then begins at byte 0.
    SnapshotStartsOver,
    /// The blocks of table files are never verified: not for snapshots, backups or a restore, nor by the scrubber.
    UnverifiedTables,
    /// While the disks are nearly full, every new relationship counts as a grant, also a ban or an attribute.
    FullDiskRefusesBans,
    /// Expired relationships are removed at once, without a grace period.
    RemoveEarly,
    /// A removal deletes an expired relationship even if it was replaced since it was found.
    RemoveReplaced,
    /// Watchers are not notified of the removal of expired relationships.
    RemoveUntold,
    /// Watchers are notified twice of the removal of expired relationships.
    RemoveToldTwice,
    /// A check is answered from the default store, even if it names another.
    ForeignStore,
    /// During the rollout of a schema version, each client gets the version meant for the others.
    WrongVersion,
    /// A model that replaces a certain one is applied even if another came in between.
    ReplaceAnyModel,
    /// A schema that replaces a certain version is validated against any other.
    ReplaceAnySchema,
    /// The graph in memory misses some entries of the log.
    GraphMissesEntry,
    /// An older state of a source's row replaces a newer one.
    OlderRowsWin,
    /// The deletion of a source's row is forgotten at once.
    DeletedRowsForgotten,
    /// A relationship is deleted with the first of the rows that give it.
    RowsShareNothing,
    /// The read position of a source is stored before its rows.
    PositionAlone,
    /// A row with an unusable value gives nothing, not even its restrictions.
    FailedRowGivesNothing,
    /// The stream of a database finds tables by their names, and not by their numbers. Connectors look for it themselves.
    TablesByName,
    /// A leaver's former subjects are not suspended. The SCIM connector looks for it itself.
    LeaverForgetsNames,
    /// A changed `externalId` is accepted. The SCIM connector looks for it itself.
    NameIsAPerson,
    /// A lookup of subjects forgets the suspensions.
    SuspendedAreListed,
    /// A maximum silence is not enforced across types or on edges, or a stream that hangs counts as current. The core, edges
    /// and connectors look for it themselves.
    MaxSilence,
    /// An undo gives back what a later write spoke against without changing anything.
    UndoIgnoresIntents,
    /// An undo overlooks whom it lets in together with later writes.
    UndoIgnoresLaterGrants,
    /// An undo overlooks the released versions of the schema, and the earlier models.
    UndoForgetsVersions,
    /// A write that was taken back, and its undo, keep an earlier write from being taken back.
    UndosAreLaterChanges,
    /// An undo overlooks that the schema gives more than it did before the write.
    UndoIgnoresWiderSchema,
    /// An undo takes an attribute without a value for unknown, although it has a default or is asked for with `has`.
    UndoIgnoresDefaults,
    /// The deletion of an object leaves the relationships whose subject is a userset of that object.
    ObjectKeepsUsersets,
    /// A filter has the NULL of SQL. The engine looks for it itself.
    FilterNullAsInSql,
    /// A filter forgets the suspensions. The engine looks for it itself.
    FilterIgnoresSuspensions,
    /// A filter takes the id `007` for the integer 7, or compares a cell of the wrong type. The engine looks for it itself.
    FilterReadsAnyNumber,
    /// Permission tables stay open after a failure, or keep their rows after a schema change. The output looks for it itself.
    PermissionTables,
    /// A move to another cluster leaves the suspensions behind. The command line looks for it itself.
    MoveWithoutSuspensions,
    /// A move to another cluster goes on during the rollout of a schema. The command line looks for it itself.
    MoveIgnoresRollout,
    /// A read-only store lets everybody delete objects.
    ReadOnlyDeletesObjects,
    /// A promoted store still takes the writes of its migration.
    PromotedTakesMigration,
    /// A store that is restored lacks the suspensions and floors of today. The command line looks for it itself.
    RestoredStoreForgetsToday,
    /// A deleted store that is restored lacks the suspensions that it had last. The command line looks for it itself.
    RestoredStoreForgetsLast,
    /// A deleted store is restored although no backup has its deletion. The command line looks for it itself.
    RestoreNeedsNoDeletion,
    /// A restored store answers queries about states from before it was complete.
    RestoredStoreAnswersEarly,
    /// An edge continues from its index without proving that the cluster has the same history. Edges look for it themselves.
    EdgeProvesNoHistory,
    /// An edge whose store or key is gone takes that for an outage. Edges look for it themselves.
    RejectionIsOutage,
    /// An awaited write waits for no node.
    AwaitSkipsNodes,
    /// An awaited write does not wait for a node that was removed a moment ago.
    AwaitSkipsRemoved,
    /// A linearizable read answers at once, although a holder of a read lease may lack what it has read.
    ReadsDoNotWait,
    /// A check that answers before its index is stable overlooks what it has read by subject.
    ReverseReadsUnnoticed,
    /// A check that answers before its index is stable overlooks changes of anything but relationships.
    SchemaChangeUnnoticed,
    /// A holder answers under its lease although it lacks the zookie that came with the request.
    LeaseIgnoresZookie,
    /// A rule of the revocation barrier is off; [`Rule`](quorate_core::enforcement::SafetyRule) has the rules' names.
    BarrierRule,
    /// A rule of read leases is off; [`ReadLeaseRule`](quorate_core::enforcement::ReadLeaseRule) has the rules' names.
    ReadLeaseRule,
}

#[cfg(feature = "testing")]
thread_local! {
    /// The bug that a test has turned on for its thread.
    static TRIED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    /// Whether this process has the bug.
    #[cfg(not(feature = "testing"))]
    pub const fn is_on(self) -> bool {
        false
    }

    /// Runs `test` with the bug on this thread.
    #[cfg(feature = "testing")]
    pub fn during<T>(self, test: impl FnOnce() -> T) -> T {
        TRIED.set(Some(self));
        let result = test();
        TRIED.set(None);
        result
    }

    /// Whether this process has the bug, or the test on this thread.
    #[cfg(feature = "testing")]
    pub fn is_on(self) -> bool {
        static CHOSEN: std::sync::OnceLock<Option<Mutant>> = std::sync::OnceLock::new();
        let chosen = CHOSEN.get_or_init(|| quorate_core::mutant::chosen().map(Self::from_name));
        TRIED.get() == Some(self) || *chosen == Some(self)
    }

    #[cfg(feature = "testing")]
    fn from_name(name: &str) -> Self {
        match name {
            "skip-wait" => Self::SkipWait,
            "local-token" => Self::LocalToken,
            "ack-before-fsync" => Self::AckBeforeFsync,
            "no-quorum" => Self::NoQuorum,
            "fence-in-memory" => Self::FenceInMemory,
            "copies-take-part" => Self::CopiesTakePart,
            "copy-joins-minority" => Self::CopyJoinsMinority,
            "forms-beside-silence" => Self::FormsBesideSilence,
            "admits-any-list" => Self::AdmitsAnyList,
            "keeps-wrong-connection" => Self::KeepsWrongConnection,
            "replaces-two-at-once" => Self::ReplacesTwoAtOnce,
            "overtaking-fences" => Self::OvertakingFences,
            "appends-out-of-turn" => Self::AppendsOutOfTurn,
            "commit-index-stays-held" => Self::CommitIndexStaysHeld,
            "confirm-waits-for-disk" => Self::ConfirmWaitsForDisk,
            "read-joins-earlier-round" => Self::ReadJoinsEarlierRound,
            "any-asker-counts" => Self::AnyAskerCounts,
            "follows-unresponsive-leader" => Self::FollowsUnresponsiveLeader,
            "home-ignores-latency" => Self::HomeIgnoresLatency,
            "follow-clock-jump" => Self::FollowClockJump,
            "doubt-keeps-grants" => Self::DoubtKeepsGrants,
            "doubt-ends-suspensions" => Self::DoubtEndsSuspensions,
            "repair-by-one-clock" => Self::RepairByOneClock,
            "queue-ignores-cost" => Self::QueueIgnoresCost,
            "watch-off-by-one" => Self::WatchOffByOne,
            "trail-skips-entry" => Self::TrailSkipsEntry,
            "backup-skips-entry" => Self::BackupSkipsEntry,
            "cache-without-index" => Self::CacheWithoutIndex,
            "mixed-snapshots" => Self::MixedSnapshots,
            "index-before-data" => Self::IndexBeforeData,
            "dedupe-in-memory" => Self::DedupeInMemory,
            "judged-at-propose" => Self::ValidatedAtPropose,
            "stale-schema" => Self::StaleSchema,
            "snapshot-without-keys" => Self::SnapshotWithoutKeys,
            "snapshot-starts-over" => Self::SnapshotStartsOver,
            "unverified-tables" => Self::UnverifiedTables,
            "full-disk-refuses-bans" => Self::FullDiskRefusesBans,
            "remove-early" => Self::RemoveEarly,
            "remove-replaced" => Self::RemoveReplaced,
            "remove-untold" => Self::RemoveUntold,
            "remove-told-twice" => Self::RemoveToldTwice,
            "foreign-store" => Self::ForeignStore,
            "wrong-version" => Self::WrongVersion,
            "replace-any-model" => Self::ReplaceAnyModel,
            "replace-any-schema" => Self::ReplaceAnySchema,
            "graph-misses-entry" => Self::GraphMissesEntry,
            "older-rows-win" => Self::OlderRowsWin,
            "deleted-rows-forgotten" => Self::DeletedRowsForgotten,
            "rows-share-nothing" => Self::RowsShareNothing,
            "position-alone" => Self::PositionAlone,
            "failed-row-gives-nothing" => Self::FailedRowGivesNothing,
            "tables-by-name" => Self::TablesByName,
            "leaver-forgets-names" => Self::LeaverForgetsNames,
            "name-is-a-person" => Self::NameIsAPerson,
            "suspended-are-listed" => Self::SuspendedAreListed,
            "silence-ignores-other-types" | "edge-ignores-silence" | "probe-needs-no-stream" => Self::MaxSilence,
            "undo-ignores-intents" => Self::UndoIgnoresIntents,
            "undo-ignores-later-grants" => Self::UndoIgnoresLaterGrants,
            "undo-forgets-versions" => Self::UndoForgetsVersions,
            "undos-are-later-changes" => Self::UndosAreLaterChanges,
            "undo-ignores-wider-schema" => Self::UndoIgnoresWiderSchema,
            "undo-ignores-defaults" => Self::UndoIgnoresDefaults,
            "object-keeps-usersets" => Self::ObjectKeepsUsersets,
            "filter-null-as-in-sql" => Self::FilterNullAsInSql,
            "filter-ignores-suspensions" => Self::FilterIgnoresSuspensions,
            "filter-reads-any-number" | "filter-reads-any-cell" => Self::FilterReadsAnyNumber,
            "tables-stay-open" | "tables-ignore-schema-changes" => Self::PermissionTables,
            "move-without-suspensions" => Self::MoveWithoutSuspensions,
            "move-ignores-rollout" => Self::MoveIgnoresRollout,
            "read-only-deletes-objects" => Self::ReadOnlyDeletesObjects,
            "promoted-takes-migration" => Self::PromotedTakesMigration,
            "restored-store-forgets-today" => Self::RestoredStoreForgetsToday,
            "restored-store-forgets-last" => Self::RestoredStoreForgetsLast,
            "restore-needs-no-deletion" => Self::RestoreNeedsNoDeletion,
            "restored-store-answers-early" => Self::RestoredStoreAnswersEarly,
            "edge-proves-no-history" => Self::EdgeProvesNoHistory,
            "rejection-is-outage" => Self::RejectionIsOutage,
            "await-skips-nodes" => Self::AwaitSkipsNodes,
            "await-skips-removed" => Self::AwaitSkipsRemoved,
            "reads-do-not-wait" => Self::ReadsDoNotWait,
            "reverse-reads-unnoticed" => Self::ReverseReadsUnnoticed,
            "schema-change-unnoticed" => Self::SchemaChangeUnnoticed,
            "lease-ignores-zookie" => Self::LeaseIgnoresZookie,
            name if quorate_core::enforcement::SafetyRule::ALL.iter().any(|(_, mutant)| *mutant == name) => {
                Self::BarrierRule
            }
            name if quorate_core::enforcement::ReadLeaseRule::ALL.iter().any(|(_, mutant)| *mutant == name) => {
                Self::ReadLeaseRule
            }
            // With an unknown bug, a test would pass for the wrong reason.
            _ => panic!("QUORATE_MUTANT={name}: unknown mutant"),
        }
    }
}
