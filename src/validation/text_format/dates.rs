//! Parses dates and times in imported tables: RFC 3339, and the formats that spreadsheets save. A date that can mean
//! two days is refused, whatever the other rows suggest, unless the user names the order: an expiration that is read
//! wrongly grants access for months.

use jiff::civil::{Date, Time};
use jiff::fmt::strtime;
use quorate_core::model::{TimestampMs, UtcTime};
use quorate_core::text_encoding::excerpt;

use crate::text_format::relationship_syntax::parse_time;

/// The forms of a day, with `-` for `/`, `.` and spaces.
const DAYS: [&str; 7] = ["%Y-%m-%d", MONTH_FIRST, DAY_FIRST, "%d-%b-%Y", "%b-%d-%Y", "%d-%B-%Y", "%B-%d-%Y"];
const MONTH_FIRST: &str = "%m-%d-%Y";
const DAY_FIRST: &str = "%d-%m-%Y";
/// The forms of a time of day, without spaces.
const TIMES: [&str; 4] = ["%H:%M", "%H:%M:%S", "%I:%M%p", "%I:%M:%S%p"];

/// The order of day and month in a date of numbers that ends with its year.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DateOrder {
    /// 03.04.2030 is the third of April
    DayFirst,
    /// 03/04/2030 is the fourth of March
    MonthFirst,
}

/// Reads an expiration; without a zone it is UTC.
pub(super) fn parse_date(text: &str, order: Option<DateOrder>) -> Result<TimestampMs, String> {
    parse_time(&to_rfc3339("the expiration", text, order)?).map_err(|problem| refusal(problem, text))
}

/// Converts a time to RFC 3339; without a zone it is UTC. `what` names it in errors.
pub(super) fn to_rfc3339(what: &str, text: &str, order: Option<DateOrder>) -> Result<String, String> {
    if let Ok(time) = text.parse::<prost_types::Timestamp>() {
        return Ok(time.to_string());
    }
    // With a zone, but without seconds.
    if let Some(time) = UtcTime::parse(text) {
        return Ok(time.to_string());
    }
    let no_time = || refusal(&format!("{what} is not a time in RFC 3339 format"), text);
    let (day, time) = split(text.strip_suffix(" UTC").unwrap_or(text));
    let time = time_of(time).ok_or_else(no_time)?;
    let spelled = |day: &Date| if time == Time::midnight() { day.to_string() } else { format!("{day}T{time}Z") };
    match days_of(day, order).as_slice() {
        [] if !days_of(day, None).is_empty() => {
            Err(refusal(&format!("{what} is not in the order that --dates names"), text))
        }
        [] if !readings(day, None).is_empty() => Err(refusal(&format!("the year of {what} needs four digits"), text)),
        [] => Err(no_time()),
        [day] => Ok(format!("{day}T{time}Z")),
        [one, other, ..] => Err(format!(
            "{what} {text:?} can mean two days: write {} or {}, or import with --dates day-first or month-first",
            spelled(one),
            spelled(other)
        )),
    }
}

fn refusal(problem: &str, text: &str) -> String {
    format!("{problem}: {:?}; write it as 2030-01-01T00:00:00Z", excerpt(text))
}

/// Whether `text` looks like a date, even one that is refused.
pub(super) fn is_date(text: &str) -> bool {
    parse_time(text).is_ok() || !readings(split(text).0, None).is_empty()
}

/// Splits a text before its time of day, which is empty if there is none.
fn split(text: &str) -> (&str, &str) {
    let hour = |colon: usize| text[..colon].trim_end_matches(|c: char| c.is_ascii_digit()).len();
    let (day, time) = text.split_at(text.find(':').map_or(text.len(), hour));
    (day.strip_suffix('T').unwrap_or(day), time)
}

fn time_of(text: &str) -> Option<Time> {
    let text: String = text.split_whitespace().collect();
    if text.is_empty() {
        return Some(Time::midnight());
    }
    TIMES.iter().find_map(|form| strtime::parse(form, &text).and_then(|parsed| parsed.to_time()).ok())
}

/// The days that `text` can mean, the earliest first. None if its year is shortened.
fn days_of(text: &str, order: Option<DateOrder>) -> Vec<Date> {
    readings(text, order).into_iter().filter(|day| day.year() >= 1000).collect()
}

/// The same, with years as they are written.
fn readings(text: &str, order: Option<DateOrder>) -> Vec<Date> {
    let parts: Vec<&str> = text.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty()).collect();
    let text = parts.join("-");
    let excluded = order.map(|order| match order {
        DateOrder::DayFirst => MONTH_FIRST,
        DateOrder::MonthFirst => DAY_FIRST,
    });
    let forms = DAYS.into_iter().filter(|form| Some(*form) != excluded);
    let read = forms.filter_map(|form| strtime::parse(form, &text).and_then(|parsed| parsed.to_date()).ok());
    let mut days: Vec<Date> = read.collect();
    days.sort();
    days.dedup();
    days
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_with_one_meaning_is_read() {
        for (expected, texts) in [
            ("2030-12-31T00:00:00Z", &["2030-12-31", "2030/12/31", "31.12.2030", "12/31/2030", "31/12/2030 0:00"][..]),
            ("2030-04-03T00:00:00Z", &["2030/4/3", "3-Apr-2030", "Apr 3, 2030", "3 April 2030", "APRIL 3, 2030"]),
            ("2030-04-04T00:00:00Z", &["04/04/2030", "4/4/2030 12:00 AM"]),
            ("2030-12-31T18:05:00Z", &["2030-12-31 18:05", "2030-12-31T18:05", "12/31/2030 6:05\u{202f}pm"]),
            ("2030-12-31T18:05:00Z", &["2030-12-31T18:05Z", "2030-12-31 19:05+01:00", "31.12.2030 18:05 UTC"]),
            ("2030-12-31T18:05:07Z", &["31.12.2030, 18:05:07", "12/31/2030 6:05:07 PM", "2030-12-31 19:05:07+01:00"]),
        ] {
            for text in texts {
                assert_eq!(parse_date(text, None), Ok(parse_time(expected).expect(expected)), "{text}");
            }
        }
    }

    #[test]
    fn a_named_order_decides_and_refuses_the_other() {
        for (order, text, expected) in [
            (DateOrder::DayFirst, "03.04.2030", Some("2030-04-03")),
            (DateOrder::MonthFirst, "03/04/2030", Some("2030-03-04")),
            (DateOrder::DayFirst, "2030/03/04", Some("2030-03-04")),
            (DateOrder::DayFirst, "12/31/2030", None),
            (DateOrder::MonthFirst, "31.12.2030", None),
            (DateOrder::DayFirst, "03.04.30", None),
        ] {
            let expected = expected.map(|day| parse_time(&format!("{day}T00:00:00Z")).expect(day));
            assert_eq!(parse_date(text, Some(order)).ok(), expected, "{text}");
        }
    }

    #[test]
    fn ambiguous_and_invalid_dates_are_refused_with_advice() {
        for (text, expected) in [
            ("03/04/2026", "write 2026-03-04 or 2026-04-03"),
            ("3.4.2026 18:00", "write 2026-03-04T18:00:00Z or 2026-04-03T18:00:00Z"),
            ("12/31/30", "write it as 2030-01-01"),
            ("31-Dec-30", "write it as 2030-01-01"),
            ("31.01.27 18:00", "needs four digits"),
            ("31/02/2030", "write it as 2030-01-01"),
            ("12/31/2030 13:00 PM", "write it as 2030-01-01"),
            ("12/31/2030 18:00 CET", "write it as 2030-01-01"),
            ("47848", "write it as 2030-01-01"),
            ("é:é", "write it as 2030-01-01"),
            ("31.12.1969", "before 1970"),
        ] {
            let error = parse_date(text, None).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
