//! The rules that linearizable reads under leases depend on. Tests drop one rule at a time, and must see a stale read.

/// A rule without which a read could miss what a finished write or read has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadLeaseRule {
    /// A write is answered when its index is stable.
    WriteWaits,
    /// A linearizable read, on any node, is answered when what it has read is stable.
    ReadWaits,
    /// A lease counts from the moment at which its holder asked.
    FromRequest,
    /// A leader grants a lease only after a majority confirmed, since the request arrived, that it leads.
    Confirmed,
    /// A lease is usable once its holder has applied the leader's commit index of that moment.
    Floor,
    /// A lease is usable only from its holder's own registration on: earlier entries become stable without the holder.
    Registration,
    /// A new leader applies the entries of earlier terms before it grants a lease: one of them may fence the holder.
    EarlierFences,
    /// A new leader treats every registered holder as just renewed.
    NewLeader,
    /// The leader waits longer than a lease lasts, by as much as clocks may differ.
    Drift,
}

impl ReadLeaseRule {
    /// All rules, each with the name of the bug that drops it.
    pub const ALL: [(Self, &str); 9] = [
        (Self::WriteWaits, "write-skips-holders"),
        (Self::ReadWaits, "reads-do-not-wait"),
        (Self::FromRequest, "read-lease-from-reply"),
        (Self::Confirmed, "read-lease-without-majority"),
        (Self::Floor, "read-lease-without-floor"),
        (Self::Registration, "read-lease-before-registration"),
        (Self::EarlierFences, "read-lease-despite-fence"),
        (Self::NewLeader, "read-leases-end-with-leader"),
        (Self::Drift, "read-lease-without-margin"),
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
    #[cfg(any(feature = "testing", test))]
    pub fn dropped<T>(self, test: impl FnOnce() -> T) -> T {
        let before = DROPPED.replace(Some(self));
        let result = test();
        DROPPED.set(before);
        result
    }
}

#[cfg(any(feature = "testing", test))]
thread_local! {
    /// The rule that this thread drops: at first, the one named by `QUORATE_MUTANT`.
    static DROPPED: std::cell::Cell<Option<ReadLeaseRule>> = {
        let mutant = crate::mutant::chosen();
        let dropped = ReadLeaseRule::ALL.into_iter().find(|(_, name)| mutant == Some(*name));
        std::cell::Cell::new(dropped.map(|(rule, _)| rule))
    };
}
