//! The rules that proofs depend on. Tests break one at a time, and must see a false proof.

/// Declares the mutants, and for tests the list of all.
macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A broken rule. Outside of tests none is ever on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Mutant {
            $($(#[$doc])* $name,)*
        }

        #[cfg(test)]
        impl Mutant {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

mutants! {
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

#[cfg(test)]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    #[cfg(not(test))]
    pub(crate) fn is_on(self) -> bool {
        false
    }

    #[cfg(test)]
    pub(crate) fn is_on(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    /// Runs `work` on this thread with the rule broken.
    #[cfg(test)]
    pub(crate) fn during<T>(self, work: impl FnOnce() -> T) -> T {
        let before = ACTIVE.replace(Some(self));
        let result = work();
        ACTIVE.set(before);
        result
    }
}
