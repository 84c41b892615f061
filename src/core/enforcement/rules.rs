//! The rules that the promise of the barrier depends on. Tests drop one rule at a time, and must see the promise
//! broken.

/// A rule without which a point would allow what was revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SafetyRule {
    /// A point confirms an index only when no check on an older view is still running.
    ConfirmWhenDrained,
    /// A new leader treats every registered point as just renewed.
    LeasesOutliveLeaders,
    /// The lease runs on a clock that also runs while the machine sleeps.
    SleepCounts,
    /// The lease is checked again before the answer is sent.
    LookAgain,
    /// A leader grants a renewal only after a majority confirmed, since the renewal arrived, that it leads.
    GrantByMajority,
    /// The leader waits longer than the lease lasts, by as much as clocks may differ.
    WaitLonger,
    /// The lease counts from when its renewal was sent.
    CountFromSending,
    /// A process that was just started has no lease, whatever the one before it had.
    NoLeaseAtStart,
    /// A point answers from no state before its registration.
    NothingBeforeRegistration,
    /// A leader fences points only in the term in which it found them silent.
    GiveUpInSameTerm,
    /// A node confirms later entries for a point only if the point has confirmed the last one that concerns it.
    SpeakForWhoKnows,
    /// A point asks a node, with full consistency, about relations that the point does not hold: no write waits until the point
    /// has heard of changes to those relations.
    AskAfresh,
    /// A relay confirms an index only when each of its downstream points did, or can allow nothing.
    ConfirmForOthers,
    /// The leases that a relay grants end with its own.
    LeaseWithinLease,
    /// A relay is not reported as ended while leases that it granted may last.
    LeasesOutliveRelays,
    LeaseEnds,
    /// The leader waits for a silent point until its lease must have ended.
    AwaitSilent,
    /// A relay that is registered anew, or fenced, waits for its former downstream points until their leases have ended.
    LeasesOutliveRegistrations,
    /// A point is taken for ended only on the word of a successor that holds its lock, not from a copy of its folder.
    SuccessorHoldsLock,
    /// A point answers from no state that is older than the ceiling, and a node with such a state passes on no lease.
    Ceiling,
}

impl SafetyRule {
    /// All rules, each with the name of the bug that drops it.
    pub const ALL: [(Self, &str); 20] = [
        (Self::ConfirmWhenDrained, "point-confirms-early"),
        (Self::LeasesOutliveLeaders, "leases-end-with-leader"),
        (Self::SleepCounts, "lease-asleep"),
        (Self::LookAgain, "lease-looked-at-once"),
        (Self::GrantByMajority, "lease-without-majority"),
        (Self::WaitLonger, "lease-without-margin"),
        (Self::CountFromSending, "lease-from-reply"),
        (Self::NoLeaseAtStart, "lease-before-start"),
        (Self::NothingBeforeRegistration, "point-answers-from-before"),
        (Self::GiveUpInSameTerm, "point-given-up-late"),
        (Self::SpeakForWhoKnows, "point-spoken-for-early"),
        (Self::AskAfresh, "point-asks-who-is-behind"),
        (Self::ConfirmForOthers, "relay-confirms-alone"),
        (Self::LeaseWithinLease, "lease-outlasts-relay"),
        (Self::LeasesOutliveRelays, "leases-end-with-relay"),
        (Self::LeaseEnds, "lease-without-end"),
        (Self::AwaitSilent, "silent-point-ignored"),
        (Self::LeasesOutliveRegistrations, "relay-forgets-followers"),
        (Self::SuccessorHoldsLock, "successor-from-a-copy"),
        (Self::Ceiling, "edge-without-ceiling"),
    ];

    #[cfg(not(any(feature = "testing", test)))]
    pub const fn holds(self) -> bool {
        true
    }

    /// Whether the rule holds on this thread.
    #[cfg(any(feature = "testing", test))]
    pub fn holds(self) -> bool {
        DROPPED.get() != Some(self)
    }

    /// Runs `test` without the rule on this thread.
    #[cfg(test)]
    pub(super) fn dropped<T>(self, test: impl FnOnce() -> T) -> T {
        DROPPED.set(Some(self));
        let result = test();
        DROPPED.set(None);
        result
    }
}

#[cfg(any(feature = "testing", test))]
thread_local! {
    /// The rule that this thread drops: at first, the one named by `QUORATE_MUTANT`.
    static DROPPED: std::cell::Cell<Option<SafetyRule>> = {
        let mutant = crate::mutant::chosen();
        let dropped = SafetyRule::ALL.into_iter().find(|(_, name)| mutant == Some(*name));
        std::cell::Cell::new(dropped.map(|(rule, _)| rule))
    };
}
