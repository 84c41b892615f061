//! The operator's settings for the audit log: which reads and checks are recorded besides changes, and which caveat
//! values may appear.

use std::collections::BTreeSet;

/// A text in a list of names that cannot be one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("has {0:?}, which is not a name; list plain names, or * for all")]
pub struct NotAName(String);

/// For users of `quorate-edge` who pass the error on as a text with `?`.
impl From<NotAName> for String {
    fn from(error: NotAName) -> Self {
        error.to_string()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NameSet(BTreeSet<String>);

impl NameSet {
    const ALL: &str = "*";

    /// The set of these names; `*` stands for all. Refuses a text that cannot be a name, since it would match nothing.
    pub fn new(names: &[String]) -> Result<Self, NotAName> {
        let names = names.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        let is_odd = |c: char| c.is_whitespace() || [':', '#', '@', '*', ','].contains(&c);
        match names.clone().find(|name| *name != Self::ALL && name.contains(is_odd)) {
            Some(odd) => Err(NotAName(odd.to_owned())),
            None => Ok(Self(names.map(str::to_owned).collect())),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(name) || self.0.contains(Self::ALL)
    }
}

/// Which reads are recorded, and what their lines may show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditPolicy {
    /// One of this many reads is recorded; 0: none.
    pub reads_sampled: u64,
    /// The most lines a second about denied checks. The others are counted.
    pub denied_per_second: u32,
    /// The resource types whose checks are all recorded, with the path that allowed them.
    pub types: NameSet,
    /// Whether a check of one of these types is answered only when its line is written.
    pub checks_required: bool,
    /// The parameters of caveats whose values may appear.
    pub caveat_values: NameSet,
}

impl Default for AuditPolicy {
    fn default() -> Self {
        Self {
            reads_sampled: 1_000,
            denied_per_second: 100,
            types: NameSet::default(),
            checks_required: false,
            caveat_values: NameSet::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_its_names_or_all_and_nothing_that_would_match_nothing() {
        let set = |names: &[&str]| NameSet::new(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        let some = set(&["payment", " acme/order", ""]).expect("names");
        assert_eq!(["payment", "acme/order", "pay"].map(|name| some.contains(name)), [true, true, false]);
        assert!(set(&["*"]).expect("all").contains("anything") && set(&[""]).expect("none").is_empty());
        for odd in ["payment#approve", "payment:5", "pay*", "a,b"] {
            assert!(set(&[odd]).expect_err(odd).to_string().contains(odd));
        }
    }
}
