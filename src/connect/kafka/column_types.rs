//! Decodes a row's column values from the JSON of Kafka Connect. The schema in a message defines the format of each
//! field, such as days since 1970. The decoded values are the input of the connector's mapping (its rules that convert
//! rows to relationships). Times and numbers become texts as PostgreSQL writes them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_core::model::UtcTime;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::row::{ColumnKind, ColumnValue, ElementKind};

/// Debezium's placeholder for an unchanged value that the database omitted.
const UNAVAILABLE_VALUE: &str = "__debezium_unavailable_value";
/// The same placeholder in a column of bytes, in Base64.
const UNAVAILABLE_VALUE_BASE64: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";
/// The same placeholder as the only element of a `uuid[]`: the UUID of version 3 that has the placeholder as its name.
const UNAVAILABLE_VALUE_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
/// The same placeholder in an `hstore` that is sent as JSON.
const UNAVAILABLE_VALUE_HSTORE: &str = r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#;
/// The most digits before or after a decimal point that a schema may add.
const MAX_SCALE: u32 = 20_000;

/// A schema in Kafka Connect's JSON.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ConnectSchema {
    #[serde(rename = "type")]
    kind: String,
    /// The logical type of the value.
    name: Option<String>,
    parameters: Option<BTreeMap<String, String>>,
    /// The name of the field in the struct that contains it.
    pub(super) field: Option<String>,
    pub(super) fields: Vec<ConnectSchema>,
    /// The elements of an array.
    items: Option<Box<ConnectSchema>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ValueFormat {
    Plain(ColumnKind),
    /// A timestamp, as a count since 1970.
    Moment(Count),
    /// A time of day, as a count since midnight.
    Clock(Count),
    /// A decimal number whose digits are bytes, with this scale.
    Decimal(i32),
    /// The same, with the scale next to the digits.
    Scaled,
    /// An array of plain values.
    List(Box<ValueFormat>),
    /// There is no schema.
    Unknown,
}

/// The unit in which a time is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    Days,
    Millis,
    Micros,
    Nanos,
}

impl Count {
    fn nanos(self) -> i128 {
        match self {
            Self::Days => 86_400_000_000_000,
            Self::Millis => 1_000_000,
            Self::Micros => 1_000,
            Self::Nanos => 1,
        }
    }
}

impl ConnectSchema {
    pub(super) fn form(&self) -> ValueFormat {
        // Debezium names the type with `datatype.propagate.source.type`. Those of arrays begin with `_`.
        let source_type = self.parameters.as_ref().and_then(|it| it.get("__debezium.source.column.type"));
        let text = match source_type.and_then(|name| name.rsplit('.').next()).map(|name| name.trim_matches(['_', '"']))
        {
            Some("CITEXT") => ColumnKind::Caseless,
            Some("BPCHAR") => ColumnKind::Padded,
            _ => ColumnKind::Text,
        };
        match self.items.as_ref().map(|items| items.single_form(text)) {
            None | Some(ValueFormat::Plain(ColumnKind::Json)) => self.single_form(text),
            Some(element) => ValueFormat::List(Box::new(element)),
        }
    }

    /// The format of a value that is no list. Strings are of the kind `text`.
    fn single_form(&self, text: ColumnKind) -> ValueFormat {
        let scale = || {
            self.parameters.as_ref()?.get("scale")?.parse().ok().filter(|scale: &i32| scale.unsigned_abs() <= MAX_SCALE)
        };
        match self.name.as_deref().unwrap_or_default() {
            "io.debezium.time.Date" | "org.apache.kafka.connect.data.Date" => ValueFormat::Moment(Count::Days),
            "io.debezium.time.Timestamp" | "org.apache.kafka.connect.data.Timestamp" => {
                ValueFormat::Moment(Count::Millis)
            }
            "io.debezium.time.MicroTimestamp" => ValueFormat::Moment(Count::Micros),
            "io.debezium.time.NanoTimestamp" => ValueFormat::Moment(Count::Nanos),
            "io.debezium.time.ZonedTimestamp" | "io.debezium.time.IsoTimestamp" | "io.debezium.time.IsoDate" => {
                ValueFormat::Plain(ColumnKind::Timestamp)
            }
            "io.debezium.time.Time" | "org.apache.kafka.connect.data.Time" => ValueFormat::Clock(Count::Millis),
            "io.debezium.time.MicroTime" => ValueFormat::Clock(Count::Micros),
            "io.debezium.time.NanoTime" => ValueFormat::Clock(Count::Nanos),
            "org.apache.kafka.connect.data.Decimal" => ValueFormat::Decimal(scale().unwrap_or_default()),
            "io.debezium.data.VariableScaleDecimal" => ValueFormat::Scaled,
            "io.debezium.data.Json" => ValueFormat::Plain(ColumnKind::Json),
            _ => ValueFormat::Plain(match self.kind.as_str() {
                "boolean" => ColumnKind::Bool,
                "int8" | "int16" | "int32" | "int64" => ColumnKind::Int,
                "float" | "double" => ColumnKind::Double,
                "array" | "map" | "struct" => ColumnKind::Json,
                _ => text,
            }),
        }
    }
}

impl ValueFormat {
    /// The type of `value` for the mapping. Without a schema, it is inferred from the value.
    pub(super) fn kind(&self, value: &Json) -> ColumnKind {
        match self {
            Self::Plain(kind) => *kind,
            Self::List(element) => ColumnKind::List(ElementKind::of(element.kind(&Json::Null))),
            Self::Moment(_) => ColumnKind::Timestamp,
            Self::Clock(_) => ColumnKind::Text,
            Self::Decimal(_) | Self::Scaled => ColumnKind::Double,
            Self::Unknown => match value {
                Json::Null => ColumnKind::Unknown,
                Json::Bool(_) => ColumnKind::Bool,
                Json::Number(number) if number.is_f64() => ColumnKind::Double,
                Json::Number(_) => ColumnKind::Int,
                // Placeholders and infinite times may occur in columns of several types.
                Json::String(text) if [UNAVAILABLE_VALUE, "infinity", "-infinity"].contains(&text.as_str()) => {
                    ColumnKind::Unknown
                }
                Json::String(text) if is_moment(text) => ColumnKind::Timestamp,
                Json::String(text) if is_json(text) => ColumnKind::Json,
                Json::String(_) => ColumnKind::Text,
                Json::Array(_) | Json::Object(_) => ColumnKind::Json,
            },
        }
    }

    /// Decodes a part of a row's key. Keys are stored, so their spelling must never change: a deletion would miss its row.
    pub(super) fn read_key(&self, value: &Json) -> ColumnValue {
        match (self, self.read(value)) {
            (Self::List(_), _) => Self::Unknown.read(value),
            (Self::Moment(_), ColumnValue::Text(text)) if value.is_number() => {
                ColumnValue::Text(UtcTime::parse(&text).map_or(text, time_in_key))
            }
            (_, read) => read,
        }
    }

    /// Decodes `value`.
    pub(super) fn read(&self, value: &Json) -> ColumnValue {
        if *value == Json::Null {
            return ColumnValue::Null;
        }
        if is_placeholder(value) {
            return ColumnValue::Unchanged;
        }
        let text = match (self, value) {
            (Self::Moment(count), Json::Number(number)) => number.as_i64().map(|number| moment(number, *count)),
            (Self::Clock(count), Json::Number(number)) => number.as_i64().map(|number| clock(number, *count)),
            (Self::Decimal(scale), Json::String(digits)) => decimal(digits, *scale),
            (Self::List(element), Json::Array(values)) => {
                let read = |value: &Json| match **element {
                    Self::Plain(kind) if kind != ColumnKind::Timestamp => value.clone(),
                    _ => Json::from(element.read(value).text()),
                };
                Some(values.iter().map(read).collect::<Json>().to_string())
            }
            (Self::Scaled, Json::Object(parts)) => {
                let scale = parts.get("scale").and_then(Json::as_i64).and_then(|scale| i32::try_from(scale).ok());
                let digits = parts.get("value").and_then(Json::as_str);
                scale
                    .filter(|scale| scale.unsigned_abs() <= MAX_SCALE)
                    .zip(digits)
                    .and_then(|(scale, digits)| decimal(digits, scale))
            }
            (Self::Plain(ColumnKind::Timestamp), Json::String(text)) => {
                Some(infinity_for(text).unwrap_or(text).to_owned())
            }
            _ => None,
        };
        ColumnValue::Text(text.unwrap_or_else(|| match value {
            Json::String(text) => text.clone(),
            other => other.to_string(),
        }))
    }
}

/// Whether `value` is one of the forms that Debezium's `UnchangedToastedPlaceholder` has for the types of columns.
pub(super) fn is_placeholder(value: &Json) -> bool {
    match value {
        Json::String(text) => {
            [UNAVAILABLE_VALUE, UNAVAILABLE_VALUE_BASE64, UNAVAILABLE_VALUE_HSTORE].contains(&text.as_str())
        }
        Json::Array(values) => match values.as_slice() {
            [one @ Json::String(text)] => text == UNAVAILABLE_VALUE_UUID || is_placeholder(one),
            // An array of numbers has one for each byte of the placeholder.
            numbers => numbers.iter().map(Json::as_f64).eq(UNAVAILABLE_VALUE.bytes().map(|byte| Some(f64::from(byte)))),
        },
        Json::Object(values) => values.len() == 1 && values.contains_key(UNAVAILABLE_VALUE),
        Json::Null | Json::Bool(_) | Json::Number(_) => false,
    }
}

/// Whether `text` is a complete timestamp with a time zone. Other texts hardly ever have this form.
fn is_moment(text: &str) -> bool {
    let looks_so = text.len() >= 20 && text.as_bytes()[10] == b'T';
    looks_so && (infinity_for(text).is_some() || UtcTime::parse(text).is_some())
}

/// Whether `text` is a JSON object or array, as in columns of JSON.
fn is_json(text: &str) -> bool {
    text.starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// The infinity that a timestamp outside of the calendar stands for; Debezium writes its year with a sign.
fn infinity_for(text: &str) -> Option<&'static str> {
    let year = |rest: &str| rest.split('-').next().is_some_and(|year| year.len() > 4);
    match text.split_at_checked(1)? {
        ("+", rest) if year(rest) => Some("infinity"),
        ("-", rest) if year(rest) => Some("-infinity"),
        _ => None,
    }
}

/// A time as a part of a row's key, where the last 26 hours of the year 9999 count as infinity.
pub(super) fn time_in_key(time: UtcTime) -> String {
    if time > UtcTime::from(time.nearest_reading()) { "infinity".to_owned() } else { time.to_string() }
}

fn moment(number: i64, count: Count) -> String {
    match UtcTime::from_nanos(i128::from(number) * count.nanos()) {
        Some(time) => time.to_string(),
        None if number > 0 => "infinity".to_owned(),
        None => "-infinity".to_owned(),
    }
}

fn clock(number: i64, count: Count) -> String {
    let nanos = i128::from(number) * count.nanos();
    let seconds = nanos.div_euclid(1_000_000_000);
    let micros = nanos.rem_euclid(1_000_000_000) / 1_000;
    let mut text = format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
    if micros > 0 {
        text.push_str(format!(".{micros:06}").trim_end_matches('0'));
    }
    text
}

/// The decimal number for `digits`, a two's complement in Base64.
fn decimal(digits: &str, scale: i32) -> Option<String> {
    let mut bytes = STANDARD.decode(digits).ok().filter(|bytes| (1..=256).contains(&bytes.len()))?;
    let is_negative = bytes[0] >= 0x80;
    if is_negative {
        let mut carry = true;
        for byte in bytes.iter_mut().rev() {
            (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
        }
    }
    // The decimal digits, from the last to the first.
    let mut decimals: Vec<u8> = Vec::new();
    for byte in bytes {
        let mut carry = u32::from(byte);
        for decimal in &mut decimals {
            let sum = u32::from(*decimal) * 256 + carry;
            (*decimal, carry) = ((sum % 10) as u8, sum / 10);
        }
        while carry > 0 {
            decimals.push((carry % 10) as u8);
            carry /= 10;
        }
    }
    let behind = usize::try_from(scale).unwrap_or_default();
    decimals.resize(decimals.len().max(behind + 1), 0);
    let mut text = String::from(if is_negative { "-" } else { "" });
    for (at, decimal) in decimals.iter().enumerate().rev() {
        text.push(char::from(b'0' + decimal));
        if at == behind && behind > 0 {
            text.push('.');
        }
    }
    if scale < 0 && text != "0" {
        text.extend(std::iter::repeat_n('0', scale.unsigned_abs() as usize));
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_are_decoded_to_the_text_that_the_database_writes() {
        let schema = |schema: Json| serde_json::from_value::<ConnectSchema>(schema).expect("a schema").form();
        let named = |name: &str| schema(json!({ "type": "int64", "name": name, "version": 1 }));
        let decimal = |scale: &str| {
            schema(json!({
                "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": { "scale": scale }
            }))
        };
        let scaled = schema(json!({ "type": "struct", "name": "io.debezium.data.VariableScaleDecimal" }));
        for (form, value, kind, expected) in [
            (schema(json!({ "type": "int32" })), json!(7), ColumnKind::Int, "7"),
            (schema(json!({ "type": "boolean" })), json!(true), ColumnKind::Bool, "true"),
            (
                schema(json!({ "type": "array", "items": { "type": "string" } })),
                json!(["a"]),
                ColumnKind::List(ElementKind::Text),
                "[\"a\"]",
            ),
            (named("io.debezium.time.Date"), json!(20_000), ColumnKind::Timestamp, "2024-10-04T00:00:00Z"),
            (named("io.debezium.time.Timestamp"), json!(1_500), ColumnKind::Timestamp, "1970-01-01T00:00:01.5Z"),
            (named("io.debezium.time.MicroTimestamp"), json!(-1), ColumnKind::Timestamp, "1969-12-31T23:59:59.999999Z"),
            (named("io.debezium.time.MicroTimestamp"), json!(i64::MAX - 9_000), ColumnKind::Timestamp, "infinity"),
            (named("io.debezium.time.MicroTimestamp"), json!(i64::MIN), ColumnKind::Timestamp, "-infinity"),
            (
                named("io.debezium.time.ZonedTimestamp"),
                json!("+292278994-08-16T23:00Z"),
                ColumnKind::Timestamp,
                "infinity",
            ),
            (named("io.debezium.time.MicroTime"), json!(3_661_500_000_i64), ColumnKind::Text, "01:01:01.5"),
            (decimal("2"), json!("BOI="), ColumnKind::Double, "12.50"),
            (decimal("2"), json!("/w=="), ColumnKind::Double, "-0.01"),
            (decimal("0"), json!("AA=="), ColumnKind::Double, "0"),
            (
                decimal("0"),
                json!("AP////////////////////8="),
                ColumnKind::Double,
                "340282366920938463463374607431768211455",
            ),
            (decimal("-2"), json!("Bw=="), ColumnKind::Double, "700"),
            (scaled, json!({ "scale": 3, "value": "AQ==" }), ColumnKind::Double, "0.001"),
            (ValueFormat::Unknown, json!(1.5), ColumnKind::Double, "1.5"),
            (ValueFormat::Unknown, json!("2030-01-01T00:00:00Z"), ColumnKind::Timestamp, "2030-01-01T00:00:00Z"),
            (ValueFormat::Unknown, json!("infinity"), ColumnKind::Unknown, "infinity"),
            (ValueFormat::Unknown, json!("{\"a\": 1}"), ColumnKind::Json, "{\"a\": 1}"),
            (ValueFormat::Unknown, json!("[a}"), ColumnKind::Text, "[a}"),
            (ValueFormat::Unknown, json!("2030-01-01 or so, I guess"), ColumnKind::Text, "2030-01-01 or so, I guess"),
        ] {
            assert_eq!(
                (form.kind(&value), form.read(&value)),
                (kind, ColumnValue::Text(expected.to_owned())),
                "{value}"
            );
        }
        assert_eq!(ValueFormat::Unknown.read(&Json::Null), ColumnValue::Null);
    }

    #[test]
    fn the_placeholder_is_recognised_in_each_type_of_column_but_only_as_a_whole_value() {
        let list = |kind| ValueFormat::List(Box::new(ValueFormat::Plain(kind)));
        let (bytes, uuid) = (UNAVAILABLE_VALUE.as_bytes(), UNAVAILABLE_VALUE_UUID);
        for (form, placeholder) in [
            (ValueFormat::Plain(ColumnKind::Text), json!(UNAVAILABLE_VALUE)),
            (ValueFormat::Plain(ColumnKind::Text), json!(STANDARD.encode(bytes))),
            (ValueFormat::Plain(ColumnKind::Json), json!({ UNAVAILABLE_VALUE: UNAVAILABLE_VALUE })),
            (ValueFormat::Plain(ColumnKind::Json), json!(json!({ UNAVAILABLE_VALUE: UNAVAILABLE_VALUE }).to_string())),
            (list(ColumnKind::Text), json!([UNAVAILABLE_VALUE])),
            (list(ColumnKind::Text), json!([STANDARD.encode(bytes)])),
            (list(ColumnKind::Text), json!([uuid])),
            (list(ColumnKind::Int), json!(bytes)),
            (ValueFormat::List(Box::new(ValueFormat::Moment(Count::Days))), json!(bytes)),
        ] {
            for form in [form, ValueFormat::Unknown] {
                assert_eq!(form.read(&placeholder), ColumnValue::Unchanged, "{placeholder}");
            }
        }
        for value in [json!(uuid), json!([uuid, uuid]), json!([]), json!(bytes[1..]), json!([bytes, &[7]].concat())] {
            assert_ne!(ValueFormat::Unknown.read(&value), ColumnValue::Unchanged, "{value}");
        }
    }

    #[test]
    fn stored_keys_keep_their_spelling() {
        let (days, last_day) = (ValueFormat::Moment(Count::Days), json!(2_932_896));
        assert_eq!(days.read(&last_day).text(), Some("9999-12-31T00:00:00Z"));
        assert_eq!(days.read_key(&last_day).text(), Some("infinity"));
        assert_eq!(days.read_key(&json!(2_932_895)).text(), Some("9999-12-30T00:00:00Z"));
        assert_eq!(ValueFormat::List(Box::new(days)).read_key(&json!([1])).text(), Some("[1]"));
    }

    #[test]
    fn bytes_that_are_no_number_stay_as_they_are() {
        for digits in ["", "!", "A"] {
            assert_eq!(ValueFormat::Decimal(2).read(&json!(digits)), ColumnValue::Text(digits.to_owned()));
        }
        assert_eq!(ValueFormat::Moment(Count::Days).read(&json!("soon")), ColumnValue::Text("soon".to_owned()));
    }
}
