//! Converts the text of a column to the values of an attribute (a stored value of an object, such as a user's
//! department), for a connector's mapping. Handles PostgreSQL arrays, JSON arrays, times and intervals.

use jiff::{Span, SpanRelativeTo};
use quorate_core::caveat::ValueType;
use quorate_core::model::ObjectId;
use quorate_core::schema::AttributeType;
use quorate_core::text_encoding::excerpt;
use serde_json::Value as Json;

use super::problem::RowError;
use crate::row::{ColumnKind, ElementKind, elements, moment};

/// The plain values in a column that is the whole value of an attribute. The type of a column that `is_looked_up` is not
/// known, so it may be an array. Any other text that looks like one is taken for one too, where the attribute is a set.
pub(super) fn plain_values(
    of: AttributeType,
    kind: ColumnKind,
    is_looked_up: bool,
    text: &str,
) -> Result<Vec<String>, RowError> {
    let is_list = matches!(kind, ColumnKind::List(_));
    // The elements of a list for a set are read below. A list for a single value is refused here.
    let may_be_json = kind == ColumnKind::Json || (of.is_set != is_list && text.trim_start().starts_with('['));
    match may_be_json.then(|| serde_json::from_str::<Json>(text).ok()).flatten() {
        Some(Json::Array(_)) if !of.is_set => {
            return Err(RowError(format!("a JSON array is no single value; declare the attribute as `set<{of}>`")));
        }
        Some(Json::Array(all)) => return all.iter().filter(|one| !one.is_null()).map(json_element).collect(),
        Some(object @ Json::Object(_)) if of.is_set => return json_element(&object).map(|plain| vec![plain]),
        // Some libraries encode an array twice.
        Some(Json::String(inner)) if of.is_set && inner.trim_start().starts_with(['[', '{']) => {
            return plain_values(of, ColumnKind::Text, is_looked_up, &inner);
        }
        Some(Json::String(plain)) => return Ok(vec![plain]),
        Some(Json::Null) => return Ok(Vec::new()),
        None if of.is_set && !is_list && is_list_of_texts(text) => {
            return Err(RowError("the value begins like a JSON array, but is no valid JSON".to_owned()));
        }
        Some(Json::Object(_) | Json::Bool(_) | Json::Number(_)) | None => {}
    }
    let trimmed = text.trim();
    let is_one_text = of.value == ValueType::String && !is_looked_up && is_guid_in_braces(trimmed);
    let is_like_array = trimmed.starts_with('{') && (trimmed.ends_with('}') || trimmed.contains(',')) && !is_one_text;
    // Only padding changes a text; `citext` keeps its case.
    let element = match kind {
        ColumnKind::List(ElementKind::Padded) => ElementKind::Padded,
        ColumnKind::List(_) => ElementKind::Text,
        _ if of.is_set && is_like_array => return array_in_text(trimmed, is_looked_up),
        _ => return Ok(vec![text.to_owned()]),
    };
    let (all, _) = elements(element, text).map_err(RowError)?;
    Ok(all.iter().filter_map(Json::as_str).map(str::to_owned).collect())
}

/// Whether `text` is a GUID as Windows writes it. Without its braces, it would differ from the same value of a single attribute.
fn is_guid_in_braces(text: &str) -> bool {
    let inner = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    inner.is_some_and(|guid| guid.len() == 36 && guid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
}

/// The elements of `{a,b}`. Spaces that a person has put around them would hide them, so they are refused.
fn array_in_text(text: &str, may_be_array: bool) -> Result<Vec<String>, RowError> {
    let (all, _) = elements(ElementKind::Text, text).map_err(RowError)?;
    let all: Vec<String> = all.iter().filter_map(Json::as_str).map(str::to_owned).collect();
    let is_object = !all.is_empty() && serde_json::from_str::<Json>(text).is_ok();
    if !text.ends_with('}') || is_object || (!may_be_array && all.iter().any(|one| one.trim() != one.as_str())) {
        return Err(RowError(
            "the value begins like an array, but is none; write it as {a,b}, without spaces".to_owned(),
        ));
    }
    Ok(all)
}

/// Whether `text` begins like a list of quoted texts. Taken as one value, such a list would hide its elements.
fn is_list_of_texts(text: &str) -> bool {
    text.trim_start().strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['"', '\'']))
}

fn json_element(element: &Json) -> Result<String, RowError> {
    match element {
        Json::String(text) => Ok(text.clone()),
        Json::Bool(_) | Json::Number(_) => Ok(element.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => {
            Err(RowError("a set takes a JSON array of texts, numbers or booleans, and nothing nested".to_owned()))
        }
    }
}

/// The id of a value as a database writes it.
pub(super) fn value_id(of: ValueType, plain: &str) -> Result<ObjectId, RowError> {
    let converted = match of {
        ValueType::Timestamp => Some(moment(plain).map_err(RowError)?.to_string()),
        ValueType::Duration if of.spell(plain).is_err() => interval(plain)?,
        _ => None,
    };
    let id = of.spell(converted.as_deref().unwrap_or(plain)).map_err(|error| RowError(error.to_string()))?;
    ObjectId::new(&id).map_err(|error| RowError(error.to_string()))
}

/// An interval of PostgreSQL (`-1 days +02:00:00.5`) or of ISO 8601 as a duration; `None` if it is none.
fn interval(text: &str) -> Result<Option<String>, RowError> {
    let span = text.starts_with('P').then(|| text.parse::<Span>().ok()).flatten();
    let has_months = span.map_or_else(
        || text.split(' ').any(|word| ["mon", "mons", "year", "years"].contains(&word)),
        |span| span.get_months() != 0 || span.get_years() != 0,
    );
    if has_months {
        return Err(RowError(format!(
            "the interval {:?} has months or years, which have no fixed length; use days",
            excerpt(text)
        )));
    }
    let nanos = match span {
        Some(span) => span.to_duration(SpanRelativeTo::days_are_24_hours()).ok().map(|length| length.as_nanos()),
        None => interval_nanos(text),
    };
    Ok(nanos.map(|nanos| format!("{nanos}ns")))
}

fn interval_nanos(text: &str) -> Option<i128> {
    const SECOND: i128 = 1_000_000_000;
    let (days, clock) = match *text.split(' ').collect::<Vec<_>>() {
        [days, "day" | "days"] => (days, "00:00:00"),
        [days, "day" | "days", clock] => (days, clock),
        [clock] => ("0", clock),
        _ => return None,
    };
    let number = |digits: &str| digits.parse::<u64>().ok().map(i128::from);
    let [hours, minutes, seconds] = *clock.strip_prefix('-').unwrap_or(clock).split(':').collect::<Vec<_>>() else {
        return None;
    };
    let (seconds, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
    let fraction = number(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
    let length = (number(hours)? * 3_600 + number(minutes)? * 60 + number(seconds)?) * SECOND + fraction;
    let days = i128::from(days.parse::<i32>().ok()?) * 86_400 * SECOND;
    Some(if clock.starts_with('-') { days - length } else { days + length })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_without_months_are_durations() {
        for (text, expected) in [
            ("00:00:00", Some("0s")),
            ("01:30:00", Some("5400s")),
            ("1h30m", Some("5400s")),
            ("2 days", Some("172800s")),
            ("1 day 00:00:00.25", Some("86400=2E25s")),
            ("-1 days +02:00:00", Some("-79200s")),
            ("-00:00:01", Some("-1s")),
            ("100:00:00", Some("360000s")),
            ("P0Y0M1DT1H30M0S", Some("91800s")),
            ("1 mon", None),
            ("1 year 2 days", None),
            ("P1M", None),
            ("infinity", None),
            ("2000000 days", None),
        ] {
            let id = value_id(ValueType::Duration, text).ok();
            assert_eq!(id.as_ref().map(ObjectId::as_str), expected, "{text}");
        }
    }

    #[test]
    fn a_json_array_is_a_set_or_is_refused() {
        let read = |of: &str, kind, is_looked_up, text| {
            let of = AttributeType::parse(of).expect("valid");
            plain_values(of, kind, is_looked_up, text).ok().map(|all| all.join("|"))
        };
        for (of, kind, is_looked_up, text, expected) in [
            ("set<string>", ColumnKind::Json, false, r#"["secret", null, "a,b"]"#, Some("secret|a,b")),
            ("set<string>", ColumnKind::Text, false, r#"["secret"]"#, Some("secret")),
            ("set<string>", ColumnKind::Text, false, "[draft]", Some("[draft]")),
            ("set<string>", ColumnKind::Json, false, r#""[\"secret\", \"b\"]""#, Some("secret|b")),
            ("set<string>", ColumnKind::Text, false, r#"["secret", "cut o"#, None),
            ("set<string>", ColumnKind::Text, false, "['secret']", None),
            ("set<string>", ColumnKind::Text, true, "{secret,draft}", Some("secret|draft")),
            ("set<string>", ColumnKind::Text, false, r#"{secret,"a b"}"#, Some("secret|a b")),
            ("set<string>", ColumnKind::Json, false, r#""{secret,draft}""#, Some("secret|draft")),
            ("set<string>", ColumnKind::Text, false, "{}", Some("")),
            ("set<string>", ColumnKind::Text, false, "{draft, secret}", None),
            ("set<string>", ColumnKind::Text, false, "{draft,secr", None),
            ("set<string>", ColumnKind::Text, false, r#"{"secret":true}"#, None),
            (
                "set<string>",
                ColumnKind::Text,
                false,
                "{3F2504E0-4F89-11D3-9A0C-0305E82C3301}",
                Some("{3F2504E0-4F89-11D3-9A0C-0305E82C3301}"),
            ),
            ("string", ColumnKind::Text, false, "{a,b}", Some("{a,b}")),
            ("set<ipaddress>", ColumnKind::Text, false, "{10.0.0.1}", Some("10.0.0.1")),
            ("set<int>", ColumnKind::Json, false, "[1, 2]", Some("1|2")),
            ("set<string>", ColumnKind::Json, false, r#"[["secret"]]"#, None),
            ("set<string>", ColumnKind::Json, false, r#"{"secret": true}"#, None),
            ("string", ColumnKind::Json, false, r#"["secret"]"#, None),
            ("string", ColumnKind::List(ElementKind::Text), false, r#"["secret"]"#, None),
            ("set<string>", ColumnKind::List(ElementKind::Padded), false, r#"["a ","b"]"#, Some("a|b")),
            ("string", ColumnKind::Json, false, r#""secret""#, Some("secret")),
            ("string", ColumnKind::Text, false, r#"["secret"]"#, Some(r#"["secret"]"#)),
        ] {
            assert_eq!(read(of, kind, is_looked_up, text).as_deref(), expected, "{of} {text}");
        }
    }
}
