//! Reads and writes the times of rows, flags, filters and logs. Many databases mark "no end" by 9999-12-31, which is beyond
//! the range of `jiff::Timestamp`. So that type is only for readings of a clock.

use std::fmt;

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use super::TimestampMs;

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);
const NANOS_PER_SECOND: i128 = 1_000_000_000;
const NANOS_PER_MILLI: i128 = 1_000_000;

/// A time in nanoseconds, up to the end of the year 9999. It is displayed in the format of RFC 3339.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct UtcTime(DateTime);

impl UtcTime {
    pub const MAX: Self = Self(DateTime::MAX);

    /// Reads a time of ISO 8601 with an offset, such as `2030-01-01 12:00+01`.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_with(text, None)
    }

    /// Also reads a day, or a time without an offset, as UTC.
    pub fn parse_assuming_utc(text: &str) -> Option<Self> {
        Self::parse_with(text, Some(Offset::UTC))
    }

    fn parse_with(text: &str, assumed: Option<Offset>) -> Option<Self> {
        let pieces = Pieces::parse(text).ok()?;
        let offset = pieces.to_numeric_offset().or(assumed.filter(|_| pieces.time_zone_annotation().is_none()))?;
        let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        local.checked_sub(SignedDuration::from_secs(offset.seconds().into())).ok().map(Self)
    }

    /// The time so many nanoseconds after 1970.
    pub fn from_nanos(nanos: i128) -> Option<Self> {
        let seconds = i64::try_from(nanos / NANOS_PER_SECOND).ok()?;
        EPOCH.checked_add(SignedDuration::new(seconds, (nanos % NANOS_PER_SECOND) as i32)).ok().map(Self)
    }

    pub fn from_millis(time: TimestampMs) -> Option<Self> {
        Self::from_nanos(i128::from(time.0) * NANOS_PER_MILLI)
    }

    /// The nanoseconds since 1970.
    pub fn nanos(self) -> i128 {
        self.0.duration_since(EPOCH).as_nanos()
    }

    /// The whole milliseconds; `None` before 1970.
    pub fn millis(self) -> Option<TimestampMs> {
        u64::try_from(self.nanos().div_euclid(NANOS_PER_MILLI)).ok().map(TimestampMs)
    }

    /// The nearest time that a clock can show, for comparisons with its readings.
    pub fn nearest_reading(self) -> jiff::Timestamp {
        Offset::UTC.to_timestamp(self.0).unwrap_or(if self.0 < EPOCH {
            jiff::Timestamp::MIN
        } else {
            jiff::Timestamp::MAX
        })
    }
}

impl From<jiff::Timestamp> for UtcTime {
    fn from(reading: jiff::Timestamp) -> Self {
        Self(Offset::UTC.to_datetime(reading))
    }
}

impl fmt::Display for UtcTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)?;
        f.write_str("Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_kept_exactly_or_refused() {
        for (text, expected) in [
            ("9999-12-31", Some("9999-12-31T00:00:00Z")),
            ("9999-12-31 23:59:59.9999999+00", Some("9999-12-31T23:59:59.9999999Z")),
            ("9999-12-31T23:59+05:45", Some("9999-12-31T18:14:00Z")),
            ("1969-12-31 23:59:59.5", Some("1969-12-31T23:59:59.5Z")),
            ("9999-12-31T23:59:59-08:00", None),
            ("2030-01-01T00:00[Europe/Oslo]", None),
            ("2030-02-30", None),
        ] {
            let time = UtcTime::parse_assuming_utc(text);
            assert_eq!(time.map(|time| time.to_string()).as_deref(), expected, "{text}");
            assert_eq!(time.and_then(|time| UtcTime::from_nanos(time.nanos())), time);
        }
        assert_eq!(UtcTime::parse("2030-01-01T00:00:00"), None);
        assert_eq!(UtcTime::MAX.millis(), Some(TimestampMs::END_OF_CALENDAR));
        assert_eq!(format!("{:.6}", UtcTime::MAX), "9999-12-31T23:59:59.999999Z");
        assert_eq!([i128::MIN, i128::MAX, UtcTime::MAX.nanos() + 1].map(UtcTime::from_nanos), [None; 3]);
    }
}
