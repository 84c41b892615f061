//! The one parser of durations in flags and in the settings of an edge.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo, Timestamp};

/// Parses `500ms`, `10s`, `2m`, `4h`, `7d`, `1h 30m`, `1.5s`, `PT2H` and the other forms of `jiff`. A day has 24 hours.
/// `None` also for a negative duration, and for months and years, which have no fixed length.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Duration::try_from(duration).ok()
}

/// Parses a duration as the time that long ago.
pub fn parse_ago(text: &str) -> Option<Timestamp> {
    // `10:00:00` is meant as a time of day, not as ten hours.
    Timestamp::now().checked_sub(parse_duration(text).filter(|_| !text.contains(':'))?).ok()
}

/// Parses a timeout or an interval: a duration from a millisecond to a day.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    const RANGE: std::ops::RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);
    match parse_duration(text) {
        Some(duration) if RANGE.contains(&duration) => Ok(duration),
        Some(_) => Err("use 1ms to 24h".to_owned()),
        None => Err("write it with a unit: 500ms, 10s, 2m, 4h".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_has_one_meaning() {
        for (text, milliseconds) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("010s", 10_000),
            ("1.5s", 1_500),
            ("2m", 120_000),
            ("+2m", 120_000),
            ("1h 30m", 5_400_000),
            ("PT2H", 7_200_000),
            ("24h", 86_400_000),
            ("86400000ms", 86_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(parse_timeout(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(parse_duration("0s"), Some(Duration::ZERO));
        assert_eq!(parse_duration("4294967295s"), Some(Duration::from_secs(4_294_967_295)));
    }

    #[test]
    fn a_timeout_has_a_unit_and_a_range() {
        for malformed in ["", "10", "s", "-1s", "1mo", "99999999999999999999s"] {
            assert!(parse_timeout(malformed).unwrap_err().contains("with a unit"), "{malformed}");
        }
        for out_of_range in ["25h", "0s", "2000m", "2d", "10us"] {
            assert_eq!(parse_timeout(out_of_range).unwrap_err(), "use 1ms to 24h", "{out_of_range}");
        }
    }
}
