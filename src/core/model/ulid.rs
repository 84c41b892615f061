//! ULIDs, the permanent public ids of stores and OpenFGA models. The proposer of a store or model generates its id.

use std::fmt;

use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::TimestampMs;

macro_rules! ulid_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(u128);

        impl $name {
            /// An id for a thing that is proposed at `time`. The lower 80 bits of `random` make it unique.
            pub fn new(time: TimestampMs, random: u128) -> Self {
                Self(Ulid::from_parts(time.0, random).0)
            }

            /// The reverse of `to_bytes`.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(u128::from_be_bytes(bytes))
            }

            /// The id as bytes, which sort like the ids.
            pub const fn to_bytes(self) -> [u8; 16] {
                self.0.to_be_bytes()
            }

            /// When it was made, by the clock of its maker. An id that a client chose may have a time beyond the calendar.
            pub fn time(self) -> TimestampMs {
                TimestampMs(Ulid(self.0).timestamp_ms()).min(TimestampMs::END_OF_CALENDAR)
            }

            /// Parses an id, in upper or lower case; `None` if `text` is not an id.
            pub fn parse(text: &str) -> Option<Self> {
                let found = Self(Ulid::from_string(text).ok()?.0);
                // Refuses letters that look like digits, and more than 128 bits, since one id would have two spellings.
                found.to_string().eq_ignore_ascii_case(text).then_some(found)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&Ulid(self.0), f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

ulid_type!(
    /// The id of a store.
    StoreUlid
);
ulid_type!(
    /// The id of a model, in a store whose language has models.
    ModelUlid
);

impl StoreUlid {
    /// The id of the default store, which nobody proposed.
    pub const DEFAULT: Self = Self(0);
}
