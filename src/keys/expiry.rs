//! The time at which an API key stops working.

use std::fmt;

use quorate_core::model::{TimestampMs, UtcTime};
use serde::{Deserialize, Serialize};

/// A time in whole seconds. A key file has it as a text, such as `"2030-01-01T00:00:00Z"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Expiry(u64);

impl Expiry {
    /// Rounds down, so that no key works for longer than was asked.
    pub fn at(time: TimestampMs) -> Self {
        Self(time.0 / 1000)
    }

    pub fn time(self) -> TimestampMs {
        TimestampMs(self.0 * 1000)
    }

    /// The seconds since 1970.
    pub fn seconds(self) -> u64 {
        self.0
    }

    /// Whether the time has come, by this machine's clock.
    pub fn has_passed(self) -> bool {
        self.0 <= crate::key_use::now_s()
    }
}

impl TryFrom<String> for Expiry {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const FORM: &str = "no time, expected one like \"2030-01-01T00:00:00Z\"";
        UtcTime::parse(&text).and_then(UtcTime::millis).map(Self::at).ok_or(FORM)
    }
}

impl From<Expiry> for String {
    fn from(expiry: Expiry) -> Self {
        expiry.to_string()
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&UtcTime::from_millis(self.time()).unwrap_or(UtcTime::MAX), f)
    }
}
