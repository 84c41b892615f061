//! The record of a *store*, and references to one by name or id. A store is a tenant with its own relationships,
//! schemas, counters and floors (minimum consistency levels). An *incomplete* store is still being filled, and answers
//! no checks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Language, NameError, Revision, StoreId, StoreName, StoreUlid};

const INCOMPLETE: &str = "incomplete-";

/// A reference to a store by a client: its id or its name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum StoreRef {
    Ulid(StoreUlid),
    Name(StoreName),
}

impl StoreRef {
    /// Whether it means the default store.
    pub fn is_default(&self) -> bool {
        match self {
            Self::Ulid(ulid) => *ulid == StoreUlid::DEFAULT,
            Self::Name(name) => name.as_str() == StoreName::DEFAULT,
        }
    }
}

impl FromStr for StoreRef {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        StoreUlid::parse(text).map_or_else(|| StoreName::new(text).map(Self::Name), |ulid| Ok(Self::Ulid(ulid)))
    }
}

impl TryFrom<String> for StoreRef {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<StoreRef> for String {
    fn from(called: StoreRef) -> Self {
        called.to_string()
    }
}

impl fmt::Display for StoreRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ulid(ulid) => ulid.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// The description of a store, without its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRecord {
    /// The number that its keys begin with. No other store ever has it.
    pub id: StoreId,
    /// Its permanent id.
    pub ulid: StoreUlid,
    /// Its name. Once it is deleted, another store may have the name.
    pub name: StoreName,
    /// Its name for people, if that differs from `name`; need not be unique.
    pub label: String,
    pub language: Language,
    /// The entry that created it; zero for the default one.
    pub created_at: Revision,
}

impl StoreRecord {
    /// The record of the default store, which is not stored anywhere.
    pub fn of_default() -> Self {
        Self {
            id: StoreId::DEFAULT,
            ulid: StoreUlid::DEFAULT,
            name: StoreName::of_default(),
            label: String::new(),
            language: Language::Spicedb,
            created_at: Revision::ZERO,
        }
    }

    /// The name of the store with this id while it is being filled. No other store has its own id in its name like this.
    pub fn name_while_incomplete(ulid: StoreUlid) -> StoreName {
        StoreName::new(&format!("{INCOMPLETE}{}", ulid.to_string().to_lowercase())).expect("letters and digits")
    }

    /// Whether it is still being filled, and so decides nothing.
    pub fn is_incomplete(&self) -> bool {
        self.name.as_str().starts_with(INCOMPLETE) && self.name == Self::name_while_incomplete(self.ulid)
    }

    /// Whether `called` refers to this store.
    pub fn is_called(&self, called: &StoreRef) -> bool {
        match called {
            StoreRef::Ulid(ulid) => self.ulid == *ulid,
            StoreRef::Name(name) => self.name == *name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TimestampMs;

    #[test]
    fn an_id_has_one_spelling_but_for_capitals() {
        let ulid = StoreUlid::new(TimestampMs(1_469_918_176_385), 7);
        assert_eq!(ulid.to_string(), "01ARYZ6S410000000000000007");
        assert_eq!(StoreUlid::from_bytes([0xff; 16]).time(), TimestampMs::END_OF_CALENDAR);
        assert_eq!((StoreUlid::from_bytes(ulid.to_bytes()), ulid.time()), (ulid, TimestampMs(1_469_918_176_385)));
        for same in ["01ARYZ6S410000000000000007", "01aryz6s410000000000000007"] {
            assert_eq!(StoreUlid::parse(same), Some(ulid));
        }
        // One character less, an O for a 0, a character that is not allowed, and more than 128 bits.
        for other in
            ["01ARYZ6S41000000000000007", "O1ARYZ6S410000000000000007", "01ARYZ6S41000000000000000U", &"Z".repeat(26)]
        {
            assert_eq!(StoreUlid::parse(other), None, "{other}");
        }
    }

    #[test]
    fn a_name_is_never_taken_for_an_id() {
        let named = |text: &str| matches!(text.parse(), Ok(StoreRef::Name(_)));
        assert!(named("acme") && named("abcdefghjkmnpqrstvwxyzabcd") && named(StoreName::DEFAULT));
        let id = StoreUlid::new(TimestampMs(1), 2).to_string();
        assert!(matches!(id.parse(), Ok(StoreRef::Ulid(_))));
        for (text, is_default) in
            [("default", true), ("00000000000000000000000000", true), (id.as_str(), false), ("a", false)]
        {
            let called: StoreRef = text.parse().unwrap();
            assert_eq!((called.is_default(), called.to_string().as_str()), (is_default, text));
        }
        for bad in ["", "Acme", "a b", &format!("{id}0")] {
            assert!(bad.parse::<StoreRef>().is_err(), "{bad}");
        }
    }
}
