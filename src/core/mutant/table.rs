//! Lists all *mutants* (deliberate bugs that tests switch on and must detect), grouped by component.

/// Declares the enum, and a list for each subject.
macro_rules! mutants {
    ($($(#[$about:meta])* $subject:ident { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// A deliberate bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $($($(#[$doc])* $name,)*)*
        }

        impl Mutant {
            pub const ALL: &[Self] = &[$($(Self::$name,)*)*];
            $($(#[$about])* pub const $subject: &[Self] = &[$(Self::$name,)*];)*
        }
    };
}

mutants! {
    /// Consensus, members and clocks.
    REPLICATION {
        /// A read with a zookie does not wait until the node has applied the zookie's index.
        SkipWait,
        /// Fully consistent reads, and zookies to store with content, use this node's applied index.
        LocalToken,
        /// Writes are acknowledged without an fsync of the log.
        AckBeforeFsync,
        /// A leader gives out read indexes without asking whether it still leads.
        NoQuorum,
        /// A leader proposes a write whose deadline has passed.
        ProposesExpiredWrite,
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
        /// A leader counts as slow when its own transfers delay its probes.
        OwnQueueCounts,
        /// A follower that has restarted grants votes for the rest of the term, although it hears its leader.
        RestartEndsLeaderLease,
        /// The probes that failed while a voter was down count against the voter after its return.
        DowntimeCounts,
        /// A member counts as caught up if it lacks at most 1,000 log entries, however large they are.
        LagCountsEntries,
        /// A node follows every jump of its wall clock at once.
        FollowClockJump,
        /// While a node doubts a jump of its clock, relationships expire by the time from before alone.
        DoubtKeepsGrants,
        /// While a node doubts a jump back of its clock, suspensions end by the time from before alone.
        DoubtEndsSuspensions,
        /// The log's time is set back by the clock of one node, whatever those of the other voters show.
        RepairByOneClock,
    }

    /// Requests, storage and snapshots.
    SERVICE {
        /// An open connection outlives the withdrawal of its CA.
        KeepsWithdrawnConnection,
        /// Applying a deletion by filter panics, on every node and again at each start.
        ApplyPanics,
        /// A watch that resumes after a token skips the next index.
        WatchOffByOne,
        /// The trail of changes skips one entry in fifty.
        TrailSkipsEntry,
        /// The log that a node gives to a continuous backup lacks one entry in fifty.
        BackupSkipsEntry,
        /// Decisions are cached by query only: the key lacks the index that they were made at.
        CacheWithoutIndex,
        /// Each query of a bulk check is answered from a snapshot of its own.
        MixedSnapshots,
        /// The applied index is on disk before the data of that index.
        IndexBeforeData,
        /// Only the leader's process remembers which requests took effect.
        DedupeInMemory,
        /// The idempotency keys of `Suspend` and `Resume` are accepted, but not remembered.
        SuspensionKeysForgotten,
        /// The idempotency key of an undo is accepted, but not remembered.
        UndoKeysForgotten,
        /// Every idempotency key of a `Suspend` or an undo is remembered, also one that a program uses again.
        FixedKeysRemembered,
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
        /// A query loses its first contextual relationship.
        ContextualRelationshipDropped,
        /// A query is answered although fewer contextual relationships have arrived than its client has announced.
        AnnouncedCountIgnored,
        /// During the rollout of a schema version, each client gets the version meant for the others.
        WrongVersion,
        /// A model that replaces a certain one is applied even if another came in between.
        ReplaceAnyModel,
        /// A schema that replaces a certain version is validated against any other.
        ReplaceAnySchema,
        /// The graph in memory misses some entries of the log.
        GraphMissesEntry,
        /// The writer's cache of an attribute keeps only the value that was written last.
        AttributeCacheKeepsOneValue,
    }

    /// The waiting rules that guard revocations and tenants at an overloaded node. The simulation in `service/overload/` must catch each.
    OVERLOAD {
        /// A write begins however long it has waited for its turn.
        WritesNeverExpire,
        /// All stores share their turns.
        StoresShareTurns,
        /// A store's changes share their turns with its reads.
        ChangesShareTurns,
        /// The newest change can go first, as a read does.
        ChangesOvertake,
    }

    /// Connectors and their sources.
    SOURCES {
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
        /// The stream of a database finds tables by their names, and not by their numbers.
        TablesByName,
        /// A leaver's former subjects are not suspended.
        LeaverForgetsNames,
        /// A changed `externalId` is accepted.
        NameIsAPerson,
        /// A lookup of subjects forgets the suspensions.
        SuspendedAreListed,
        /// During a rollout, a lookup keeps the results that only the other version would decide.
        ListIgnoresOtherVersion,
        /// A maximum silence is not enforced across types.
        SilenceIgnoresOtherTypes,
        /// An edge does not enforce a maximum silence.
        EdgeIgnoresSilence,
        /// An edge ends bans by its clock, however old its state is.
        EdgeEndsBansByClock,
        /// A job's deletions are written with its grants.
        JobDeletesLast,
        /// A job's restrictions are cut anywhere, as if between subjects.
        JobSplitsSubjects,
        /// A job's grants are written with its deletions.
        JobGrantsFirst,
        /// A job's restrictions fail no query, however they are cut.
        JobWithoutGate,
        /// Edges and outputs are not told of a job's gate.
        FeedOmitsGate,
        /// A job writes a relationship that a client has deleted since it was staged.
        JobUndoesRevocations,
        /// A replication stream that hangs counts as current.
        ProbeNeedsNoStream,
        /// A SCIM source counts as current while rows that its provider has not sent again wait for a confirmation.
        UnsentRowsAreCurrent,
        /// A file counts as current although its last line has not ended.
        UnfinishedLineIsCurrent,
        /// A connector's choice of a maximum silence replaces the operator's.
        ChoiceBeatsOperator,
        /// A row with an invalid id does not write the restrictions of that id.
        InvalidIdLiftsBan,
        /// The health of a source ignores the check of the catalog.
        HealthIgnoresCatalog,
        /// A Kafka event with an earlier log position counts as a repetition, however late it was committed.
        PositionsOutlastAMove,
        /// A ban that an incomplete read of Kafka did not find counts as deleted.
        UnseenBansAreDeleted,
        /// A reload holds deleted rows of an intact Kafka topic, if the last snapshot lacks the end of their table.
        DeletedRowsAreHeld,
        /// A restarted Kafka connector forgets which rows it holds.
        HoldsAreForgotten,
        /// A restarted Kafka connector that holds rows reads all topics again.
        HoldsForceReloads,
        /// A Kafka connector that holds rows accepts a new loss of unread messages.
        HoldsExcuseLosses,
        /// A reload of Kafka topics stores new grants before the deletions that preceded them.
        ReloadsGrantFirst,
        /// The daily comparison of a Kafka source starts a reload although nothing differs.
        ComparisonAlwaysReloads,
        /// The daily comparison of a Kafka source overlooks every difference.
        ComparisonFindsNothing,
        /// A Kafka row that an unfinished snapshot has not reached leaves the joins of other rows.
        DoubtfulRowsLeaveJoins,
    }

    /// Undo, and the deletion of objects.
    UNDO {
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
        /// Setting a relation leaves the subjects that are usersets.
        SetKeepsUsersets,
        /// A step of a move takes its tuples as they were read, although a later write has changed them.
        MoveIgnoresLaterWrites,
        /// A move is accepted whatever the schema uses.
        MoveIgnoresSchema,
    }

    /// Lookups and their circuits. The tests in `engine/lookup/tests/` must catch each.
    LOOKUPS {
        /// A batch that reads nothing does not see a cancellation.
        BatchIgnoresCancellation,
        /// In a wide relation, a check overlooks the groups that contain everyone.
        UpwardWalkIgnoresWildcards,
        /// A candidate that needs a check waits for the unfinished draft of another candidate.
        CircuitWaitsForOtherDraft,
        /// A circuit leaves out the right side of an exclusion.
        CircuitIgnoresExclusion,
        /// A circuit follows a relationship whose caveat lacks context, as if the caveat held.
        CircuitIgnoresMissingContext,
        /// In a circuit, `all` holds for an arrow without objects.
        CircuitAllowsEmptyAll,
        /// In a circuit, an exclusion within a cycle excludes nobody.
        CircuitIgnoresExclusionCycle,
        /// A circuit is still used after one of its relationships has expired.
        CircuitOutlivesExpiration,
        /// A union that several gates read is merged into one of them.
        CircuitMergesSharedUnion,
        /// A member of a large group is evaluated with the baseline of those outside the group.
        CircuitKeepsBaseline,
    }
    /// List filters and permission tables.
    FILTERS {
        /// A filter has the NULL of SQL.
        FilterNullAsInSql,
        /// A filter forgets the suspensions.
        FilterIgnoresSuspensions,
        /// A filter takes the id `007` for the integer 7.
        FilterReadsAnyNumber,
        /// A filter compares a cell of the wrong type.
        FilterReadsAnyCell,
        /// A filter lists the ids that were found, even where all others are allowed.
        FilterOnlyWhatIsFound,
        /// A condition that stays open does not exclude.
        FilterOpenDoesNotExclude,
        /// A ban on an unknown value does not exclude.
        FilterUnknownDoesNotExclude,
        /// A filter ignores the default of an attribute.
        FilterForgetsDefaults,
        /// A filter ignores that a value is marked as unusable.
        FilterIgnoresMarks,
        /// A filter keeps a long condition on columns without comparing it with the index.
        FilterAlwaysTakesColumns,
        /// The index omits the objects without a value.
        FilterNullIsNoCandidate,
        /// A filter assumes its fixed values, and does not test them.
        FilterOnlyAssumesFixedValues,
        /// A check takes the default for an unusable value.
        DefaultForUnknown,
        /// Permission tables stay readable after a failure.
        TablesStayOpen,
        /// Permission tables keep their rows after a schema change.
        TablesIgnoreSchemaChanges,
        /// Permission tables follow the active version during a rollout.
        TablesIgnoreRollout,
        /// Permission tables answer although a source is silent.
        TablesIgnoreSilence,
        /// Permission tables end bans by the database's clock, however old their rows are.
        TablesEndBansByClock,
    }

    /// Moving and restoring stores.
    STORES {
        /// A move to another cluster leaves the suspensions behind.
        MoveWithoutSuspensions,
        /// A move to another cluster goes on during the rollout of a schema.
        MoveIgnoresRollout,
        /// A move opens its target without sealing its source.
        MoveSkipsSeal,
        /// The target of a move takes the delayed writes of an earlier run.
        MoveUnfenced,
        /// The target of a move does not store the rows of sources.
        MoveForgetsRows,
        /// The target of a move does not remember the idempotency keys.
        MoveForgetsKeys,
        /// OpenFGA's `Write` refuses other content under a remembered idempotency key, as it does below level 17.
        ReusedKeyDropsWrite,
        /// A read-only store lets everybody delete objects.
        ReadOnlyDeletesObjects,
        /// A promoted store still takes the writes of its migration.
        PromotedTakesMigration,
        /// The refill of a former primary discards what was never copied, without a flag.
        FailbackIsSilent,
        /// Nodes, edges and copies accept the zookie of a change that a failback has discarded.
        DiscardedZookiesAllow,
        /// A copy accepts its primary's zookies beyond its position.
        CopyAcceptsLaterZookies,
        /// A copy's migration writes a new schema before the older changes that it has already read.
        CopyTakesSchemaEarly,
        /// A copy's migration leaves suspensions out.
        CopyWithoutSuspensions,
        /// A copy's migration writes the parts of a large transaction in the order in which they came.
        CopySplitsInAnyOrder,
        /// A copy takes a step that does not continue from its position.
        CopyIgnoresPosition,
        /// A copy that is being filled can be promoted.
        IncompleteCopyIsPromoted,
        /// A store that is restored lacks the suspensions and floors of today.
        RestoredStoreForgetsToday,
        /// A deleted store that is restored lacks the suspensions that it had last.
        RestoredStoreForgetsLast,
        /// A deleted store is restored although no backup has its deletion.
        RestoreNeedsNoDeletion,
        /// A restored store answers queries about states from before it was complete.
        RestoredStoreAnswersEarly,
        /// A restored or recovered cluster answers queries before an operator has opened it.
        RestoredClusterIsOpen,
        /// A closed cluster answers every query that says that a person has typed it, whatever its key.
        ClosedClusterTrustsHeader,
        /// A closed cluster feeds watches and edges.
        ClosedClusterFeedsStreams,
    }

    /// API keys.
    KEYS {
        /// A node keeps accepting a cluster key that it has accepted once.
        RemovedKeyWorks,
        /// A write commits although its cluster key was removed after the node had admitted the call.
        RemovedKeyCommits,
        /// A node accepts cluster keys, however old its state is.
        StaleNodeAcceptsKeys,
        /// A node refuses a cluster key that it does not know, without catching up first.
        NewKeyRefused,
    }

    /// Edges, awaited writes and early answers.
    FRESHNESS {
        /// An edge continues from its index without proving that the cluster has the same history.
        EdgeProvesNoHistory,
        /// An edge whose store or key is gone takes that for an outage.
        RejectionIsOutage,
        /// An edge that is sent a relation again keeps the relationships that it had when the relation was dropped.
        EdgeKeepsDroppedRelation,
        /// An edge swaps in a rebuilt graph without the last changes that arrived during the rebuild.
        RebuildMissesChanges,
        /// An edge goes on with the rebuild of its graph although relations are added.
        RebuildOutlastsAddition,
        /// A read that names no consistency is answered from the node's replica.
        DefaultReadIsLocal,
        /// A node that has reported its stop still answers from its replica.
        StoppedNodeAnswers,
        /// A stale node that a write has not waited for later answers without that write.
        StaleNodeForgetsWrite,
        /// An awaited write waits for no node.
        AwaitSkipsNodes,
        /// An awaited write does not wait for a node that was removed a moment ago.
        AwaitSkipsRemoved,
        /// A check that answers before its index is stable overlooks what it has read by subject.
        ReverseReadsUnnoticed,
        /// A check that answers before its index is stable overlooks changes of anything but relationships.
        SchemaChangeUnnoticed,
        /// A holder answers under its lease although it lacks the zookie that came with the request.
        LeaseIgnoresZookie,
    }

    /// One for each rule of the revocation barrier. Its model check must find a stale allow for each.
    BARRIER {
        /// An enforcement point confirms an index while a check on an older view is still running.
        PointConfirmsEarly,
        /// A new leader does not treat the registered points as just renewed.
        LeasesEndWithLeader,
        /// The lease runs on a clock that stops while the machine sleeps.
        LeaseAsleep,
        /// The lease is not checked again before the answer is sent.
        LeaseLookedAtOnce,
        /// A leader grants a renewal without a confirmation, since the renewal arrived, that it leads.
        LeaseWithoutMajority,
        /// The leader waits only as long as the lease lasts, although clocks may drift.
        LeaseWithoutMargin,
        /// The lease counts from the reply, not from when its renewal was sent.
        LeaseFromReply,
        /// A process that was just started has the lease of its predecessor.
        LeaseBeforeStart,
        /// A point answers from a state before its registration.
        PointAnswersFromBefore,
        /// A leader evicts points in a later term than that in which it found them silent.
        PointGivenUpLate,
        /// A node confirms later entries for a point that has not confirmed the last one that concerns it.
        PointSpokenForEarly,
        /// A point forwards a query about relations that it does not hold without full consistency, although no write waited
        /// for it.
        PointAsksWhoIsBehind,
        /// A relay confirms an index before its downstream points did.
        RelayConfirmsAlone,
        /// The leases that a relay grants outlast its own.
        LeaseOutlastsRelay,
        /// A relay is reported as ended while leases that it granted may last.
        LeasesEndWithRelay,
        /// A lease never ends.
        LeaseWithoutEnd,
        /// The leader does not wait until the lease of a silent point has ended.
        SilentPointIgnored,
        /// A relay that is registered anew, or evicted, does not wait for the leases of its former downstream points.
        RelayForgetsFollowers,
        /// A point is taken for ended on the word of a successor without its lock, such as one with a copy of its directory.
        SuccessorFromACopy,
        /// A point answers from a state that is older than the ceiling, and a node with such a state passes on leases.
        EdgeWithoutCeiling,
    }

    /// One for each rule of read leases. Their model check must find a stale read for each.
    READ_LEASES {
        /// A write is answered before its index is stable.
        WriteSkipsHolders,
        /// A linearizable read is answered before what it has read is stable.
        ReadsDoNotWait,
        /// A lease counts from the reply, not from when its holder asked.
        ReadLeaseFromReply,
        /// A leader grants a lease without a confirmation, since the request arrived, that it leads.
        ReadLeaseWithoutMajority,
        /// A lease is usable before its holder has applied the leader's commit index of that moment.
        ReadLeaseWithoutFloor,
        /// A lease is usable before its holder's own registration, although earlier entries become stable without the holder.
        ReadLeaseBeforeRegistration,
        /// A new leader grants a lease before it has applied the entries of earlier terms, one of which may evict the holder.
        ReadLeaseDespiteFence,
        /// A new leader does not treat the registered holders as just renewed.
        ReadLeasesEndWithLeader,
        /// The leader waits only as long as a lease lasts, although clocks may drift.
        ReadLeaseWithoutMargin,
    }

    /// Continuous backups. Their simulation must catch each.
    BACKUPS {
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

    /// One for each rule of the prover. Each must give a false proof.
    PROVER {
        /// A hypothesis is used although the descent from it was interrupted, as by two exclusions.
        HypothesisAfterRestart,
        /// A hypothesis is used although what descended is not what the hypothesis is about.
        HypothesisWithoutDescent,
        /// A hypothesis is used although the neighbour need not meet its other conditions.
        HypothesisWithoutConditions,
        /// What a hypothesis says of neighbours at an earlier stage is learned for all neighbours.
        HypothesisAtEveryStage,
        /// A goal that was refuted by the hypothesis of an unfinished goal is remembered as refuted.
        ConditionalLemma,
        /// All that a neighbour has counts as descended, also what an exclusion or an assumption asks for.
        EverythingDescends,
        /// What is learned from a neighbour holds even if nothing demands that neighbour.
        NeighbourAlwaysExists,
        /// What all neighbours along one kind of relationship have or lack, those along another do too.
        OneKindOfNeighbour,
        /// A neighbour has the attributes and wildcards of the object.
        NeighbourSharesFacts,
        /// What implies a formula has a negation that implies the formula's.
        InclusionIgnoresNegation,
        /// What a neighbour along one kind of relationship has, implies the same along another.
        InclusionIgnoresLabels,
        /// A proof that runs out of steps counts.
        ExhaustionProves,
        /// Members that exclude themselves get proofs like others.
        ExclusionCyclesAreProved,
        /// Members are merged if they look alike down to their first arrow.
        MergeAtFirstSight,
        /// Members of one object that refer to each other are evaluated once, not until nothing changes.
        OneLocalRound,
        /// Only relationships that both schemas accept exist.
        OnlyCommonRelationships,
        /// In SpiceDB's language, a relationship that the schema does not accept does not exclude.
        StaleTuplesNeverExclude,
        /// In OpenFGA's, it does.
        StaleTuplesAlwaysExclude,
        /// `.all` overlooks a relationship that the schema does not accept, whose caveat fails, or whose type lacks the target.
        AllSkipsDeadEnds,
        /// `.all` holds without any relationship.
        AllOfNothing,
        /// The caveat of a relationship always holds.
        CaveatsAlwaysHold,
        /// A caveat is the same as another of its name.
        ChangedCaveatIsSame,
        /// A call is the same as another of its caveat, whatever the arguments.
        CallsIgnoreArguments,
        /// A call that is unknown does not exclude.
        UnknownCallIsFalse,
        /// An attribute is the same as another of its name, whatever their defaults.
        DefaultsAreEqual,
        /// A default also applies where the stored value is not usable.
        DefaultHidesUnusable,
        /// `has` is true of a default.
        DefaultIsPresent,
        /// `has` does not exclude where the stored value is not usable.
        UnusableIsAbsent,
        /// A type has an attribute of the subject if either schema says so.
        SubjectAttributesOfEitherSchema,
        /// A wildcard never stands for usersets.
        WildcardsWithoutUsersets,
        /// A userset does not have itself.
        UsersetLacksItself,
        /// Only objects ask.
        NoUsersetSubjects,
        /// Only the first type of subject asks.
        OneTypeOfSubject,
        /// A subject that one schema does not know is evaluated by that schema like any other.
        UnknownSubjectsAreKnown,
    }
}
