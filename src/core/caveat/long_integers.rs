//! Keeps the integers beyond 2⁵³ of a context that is given as text. Protobuf's `Struct` has only doubles, so such an integer
//! travels as a string of its digits and a point: `"1790000000000000001."`. Every version, and SpiceDB, reads that string
//! exactly for a numeric parameter. The point tells it from a string that a client meant as one.
//!
//! A relationship stores such an integer as a JSON number with all its digits. Stored doubles are never taken for such
//! integers: their text has a fraction or an exponent.

use std::borrow::Cow;
use std::collections::BTreeSet;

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

/// The double that a `Struct` makes of the integer, if `text` is the string of a long one.
fn rounded_long_integer(text: &str) -> Option<f64> {
    read_long_integer(text)?.as_f64()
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

/// The numbers of one evaluation that a `Struct` may have rounded, by their bits. The exact integer from which one of them
/// came must still equal it: otherwise a stored ban would end when one side begins to keep its digits.
#[derive(Default)]
pub(super) struct RoundedNumbers(BTreeSet<u64>);

impl RoundedNumbers {
    pub(super) fn collect(&mut self, json: &Json) {
        match json {
            Json::Number(number) => {
                self.0.extend(number.as_f64().filter(|it| it.abs() > MAX_EXACT_INTEGER as f64).map(f64::to_bits));
            }
            Json::Array(elements) => elements.iter().for_each(|it| self.collect(it)),
            Json::Object(map) => map.values().for_each(|it| self.collect(it)),
            Json::Null | Json::Bool(_) | Json::String(_) => {}
        }
    }

    /// Rounds the long integers in `json` that round to one of these numbers.
    pub(super) fn round_alike<'j>(&self, json: &'j Json) -> Cow<'j, Json> {
        let mut json = Cow::Borrowed(json);
        if !self.0.is_empty() {
            self.round(json.to_mut());
        }
        json
    }

    fn round(&self, json: &mut Json) {
        match json {
            Json::String(text) => {
                if let Some(double) = rounded_long_integer(text).filter(|it| self.0.contains(&it.to_bits())) {
                    *json = Json::from(double);
                }
            }
            Json::Array(elements) => elements.iter_mut().for_each(|it| self.round(it)),
            Json::Object(map) => map.values_mut().for_each(|it| self.round(it)),
            Json::Null | Json::Bool(_) | Json::Number(_) => {}
        }
    }
}
