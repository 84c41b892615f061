//! The optional features that a SpiceDB schema enables with `use`, such as `use expiration`. Until a feature is
//! enabled, its keywords are ordinary names.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    Attributes,
    Expiration,
    Import,
    Partial,
    Itself,
    Typechecking,
}

impl Feature {
    /// Sorted by their words.
    const ALL: [Self; 6] =
        [Self::Attributes, Self::Expiration, Self::Import, Self::Partial, Self::Itself, Self::Typechecking];

    /// The feature that `use word` enables.
    pub(super) fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|feature| feature.word() == word)
    }

    /// Whether `word` begins a statement once its feature is enabled.
    pub(super) fn begins_statement(word: &str) -> bool {
        matches!(Self::from_word(word), Some(Self::Import | Self::Partial))
    }

    /// What follows `use`.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Attributes => "attributes",
            Self::Expiration => "expiration",
            Self::Import => "import",
            Self::Partial => "partial",
            Self::Itself => "self",
            Self::Typechecking => "typechecking",
        }
    }

    pub(super) fn words() -> String {
        Self::ALL.map(Self::word).join(", ")
    }

    fn bit(self) -> u8 {
        match self {
            Self::Expiration => 1,
            Self::Import => 2,
            Self::Partial => 4,
            Self::Itself => 8,
            Self::Typechecking => 16,
            Self::Attributes => 32,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Features(u8);

impl Features {
    pub(super) fn enable(&mut self, feature: Feature) {
        self.0 |= feature.bit();
    }

    pub(super) fn has(self, feature: Feature) -> bool {
        self.0 & feature.bit() != 0
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Sorted by their words.
    pub(super) fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |feature| self.has(*feature))
    }
}
