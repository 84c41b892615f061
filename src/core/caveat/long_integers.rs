//! Keeps the integers beyond 2⁵³ of a context that is given as text. Protobuf's `Struct` has only doubles, so such an integer
//! travels as a string of its digits and a point: `"1790000000000000001."`. Every version, and SpiceDB, reads that string
//! exactly for a numeric parameter. The point tells it from a string that a client meant as one.
//!
//! A relationship stores such an integer as a JSON number with all its digits. Stored doubles are never taken for such
//! integers: their text has a fraction or an exponent.

use serde_json::{Number, Value as Json};

/// Doubles represent all integers up to this one.
pub(super) const MAX_EXACT_INTEGER: u128 = 1 << 53;

/// The string for `number`, if it is a long integer.
pub fn long_integer(number: &Number) -> Option<String> {
    number.as_i128().filter(|integer| integer.unsigned_abs() > MAX_EXACT_INTEGER).map(|integer| format!("{integer}."))
}

/// The reverse of [`long_integer`].
pub(super) fn read_long_integer(text: &str) -> Option<Number> {
    let number = Number::from_i128(text.strip_suffix('.')?.parse().ok()?)?;
    (long_integer(&number)? == text).then_some(number)
}

/// Whether other integers round to `number` too. That begins with 2⁵³ itself, to which 2⁵³ + 1 rounds.
pub(super) fn may_be_rounded(number: f64) -> bool {
    number.abs() >= MAX_EXACT_INTEGER as f64
}

/// Turns the strings of long integers in the text of a relationship's context into numbers.
pub fn to_stored_form(context_json: &mut String) {
    /// Returns whether there was such a string.
    fn restore(json: &mut Json) -> bool {
        match json {
            Json::String(text) => {
                let Some(number) = read_long_integer(text) else { return false };
                *json = Json::Number(number);
                true
            }
            Json::Array(elements) => elements.iter_mut().map(|it| usize::from(restore(it))).sum::<usize>() > 0,
            Json::Object(map) => map.values_mut().map(|it| usize::from(restore(it))).sum::<usize>() > 0,
            Json::Null | Json::Bool(_) | Json::Number(_) => false,
        }
    }
    if context_json.contains(".\"")
        && let Ok(mut json) = serde_json::from_str::<Json>(context_json)
        && restore(&mut json)
    {
        *context_json = json.to_string();
    }
}
