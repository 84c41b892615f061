//! Encodes the value of an attribute as an object id, and decodes it. An attribute is stored as a relationship whose
//! subject is the value, as in `doc:a#level@int:3`. The encoded form is the value's *spelling*, and `spell` produces
//! it. This module does not know which attributes a schema has.
//!
//! Invariant: a value has one spelling, so two ids of one type are equal exactly if `==` holds for their values. That
//! is what lets an index of relationships find a value.
//!
//! | type | value | spelling |
//! |---|---|---|
//! | `double` | 1.50 | `1=2E5` |
//! | `string` | R&D; the empty text | `R=26D`; `=` |
//! | `timestamp` | 2030-01-01T01:00:00+01:00 | `2030-01-01T00=3A00=3A00Z` |
//! | `duration` | 1h30m | `5400s` |

use std::borrow::Cow;
use std::fmt;

use super::json_values::address;
use super::parameter_type::ParameterType;
use super::time::{Timestamp, duration_text, parse_duration};
use super::value::Value;
use crate::model::{escape_id, is_unescaped, limits};

/// The spelling of the empty text, since an id cannot be empty.
const EMPTY_TEXT: &str = "=";

/// The type of a single value. Its name is the type of the subjects that stand for such values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ValueType {
    Bool,
    /// A whole number of 64 bits.
    Int,
    /// A whole number of 64 bits that is not negative.
    Uint,
    /// A finite floating point number of 64 bits.
    Double,
    String,
    /// A moment in the years 1 to 9999.
    Timestamp,
    Duration,
    /// An IPv4 or IPv6 address without a zone.
    IpAddress,
}

/// Why a text is not a value, or not its spelling.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The type has no such value.
    #[error("{text:?} is not a value of type {of}: expected {}", .of.expected())]
    Invalid {
        of: ValueType,
        /// The text, shortened.
        text: String,
    },
    /// The value does not fit into an id.
    #[error("the value takes {0} bytes when it is escaped, at most {max} are allowed", max = limits::OBJECT_ID_BYTES)]
    TooLong(usize),
    /// The value has another spelling.
    #[error("each value has one spelling: write `{of}:{right}`")]
    Misspelled {
        of: ValueType,
        /// The spelling.
        right: String,
    },
}

impl ValueType {
    /// The id that marks an attribute whose value could not be read. It spells no value of any type.
    pub const UNKNOWN_ID: &str = "=unknown";

    pub const ALL: [Self; 8] = [
        Self::Bool,
        Self::Int,
        Self::Uint,
        Self::Double,
        Self::String,
        Self::Timestamp,
        Self::Duration,
        Self::IpAddress,
    ];

    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Its name in schemas and in relationships.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Timestamp => "timestamp",
            Self::Duration => "duration",
            Self::IpAddress => "ipaddress",
        }
    }

    /// The type of the parameters that take its values.
    pub fn parameter_type(self) -> ParameterType {
        match self {
            Self::Bool => ParameterType::Bool,
            Self::Int => ParameterType::Int,
            Self::Uint => ParameterType::Uint,
            Self::Double => ParameterType::Double,
            Self::String => ParameterType::String,
            Self::Timestamp => ParameterType::Timestamp,
            Self::Duration => ParameterType::Duration,
            Self::IpAddress => ParameterType::IpAddress,
        }
    }

    /// Encodes a value, written as people and databases write it, as an object id.
    pub fn spell(self, plain: &str) -> Result<String, ValueError> {
        let invalid = || ValueError::Invalid { of: self, text: plain.chars().take(80).collect() };
        let id = self.parse(plain).and_then(|value| self.spelling(&value)).ok_or_else(invalid)?;
        if id.len() > limits::OBJECT_ID_BYTES { Err(ValueError::TooLong(id.len())) } else { Ok(id) }
    }

    /// Checks that `id` is the spelling of a value, or [`ValueType::UNKNOWN_ID`].
    pub fn check(self, id: &str) -> Result<(), ValueError> {
        if id == Self::UNKNOWN_ID || self.read(id).is_some() {
            return Ok(());
        }
        let right = self.spell(&unescape(id).unwrap_or(Cow::Borrowed(id)))?;
        Err(ValueError::Misspelled { of: self, right })
    }

    /// The value that `id` spells, as people write it; `None` if it spells none.
    pub fn plain(self, id: &str) -> Option<String> {
        self.text(&self.read(id)?).map(Cow::into_owned)
    }

    /// The value that `id` spells. An id must be the value's only spelling, which is tested by spelling the value again. Checks
    /// read every attribute with this function, so the frequent types take a shortcut.
    pub(super) fn read(self, id: &str) -> Option<Value> {
        let is_short = |digits: &str| id == "0" || digits.starts_with(|first| matches!(first, '1'..='9'));
        match self {
            Self::Bool => id.parse().ok().map(Value::Bool),
            Self::Int if is_short(id.strip_prefix('-').unwrap_or(id)) => id.parse().ok().map(Value::Int),
            Self::String if !id.is_empty() && id.bytes().all(is_unescaped) => Some(Value::string(id)),
            Self::Int
            | Self::Uint
            | Self::Double
            | Self::String
            | Self::Timestamp
            | Self::Duration
            | Self::IpAddress => {
                let value = self.parse(&unescape(id)?)?;
                (self.spelling(&value)? == id).then_some(value)
            }
        }
    }

    /// The id of the value of this type that equals `value`; `None` if no attribute can have one.
    pub(super) fn spelling(self, value: &Value) -> Option<String> {
        let text = self.text(value)?;
        let mut id = String::with_capacity(text.len());
        escape_id(&text, &mut id);
        Some(if id.is_empty() { EMPTY_TEXT.to_owned() } else { id })
    }

    fn parse(self, plain: &str) -> Option<Value> {
        match self {
            Self::Bool => match plain.to_ascii_lowercase().as_str() {
                "true" | "t" | "1" => Some(Value::Bool(true)),
                "false" | "f" | "0" => Some(Value::Bool(false)),
                _ => None,
            },
            Self::Int => plain.parse().ok().map(Value::Int),
            Self::Uint => plain.parse().ok().map(Value::Uint),
            Self::Double => plain.parse().ok().map(Value::Double),
            Self::String => Some(Value::string(plain)),
            Self::Timestamp => Timestamp::parse(plain)?.in_utc().map(Value::Timestamp),
            Self::Duration => parse_duration(plain).map(Value::Duration),
            Self::IpAddress => address(plain),
        }
    }

    fn text(self, value: &Value) -> Option<Cow<'_, str>> {
        Some(Cow::Owned(match (self, value) {
            (Self::String, Value::String(text)) => return Some(Cow::Borrowed(&**text)),
            (Self::Bool, Value::Bool(flag)) => flag.to_string(),
            (Self::Int, Value::Int(number)) => number.to_string(),
            (Self::Uint, Value::Uint(number)) => number.to_string(),
            // Expressions compare parameters of this type with constants of type `int`.
            (Self::Uint, Value::Int(number)) => u64::try_from(*number).ok()?.to_string(),
            // Adding zero turns -0 into 0.
            (Self::Double, Value::Double(number)) if number.is_finite() => (number + 0.0).to_string(),
            (Self::Timestamp, Value::Timestamp(moment)) => moment.in_utc()?.to_string(),
            (Self::Duration, Value::Duration(nanos)) => duration_text(*nanos),
            (Self::IpAddress, Value::Ip(address, None)) => address.to_string(),
            _ => return None,
        }))
    }

    fn expected(self) -> &'static str {
        match self {
            Self::Bool => "true or false",
            Self::Int => "a whole number of 64 bits",
            Self::Uint => "a whole number of 64 bits that is not negative",
            Self::Double => "a finite number like 1.5",
            Self::String => "text",
            Self::Timestamp => "a time like 2030-01-01T00:00:00Z",
            Self::Duration => "a duration like 1h30m",
            Self::IpAddress => "an IP address without a zone",
        }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text that `id` is the escaped form of, even if less would have had to be escaped.
fn unescape(id: &str) -> Option<Cow<'_, str>> {
    if id == EMPTY_TEXT {
        return Some(Cow::Borrowed(""));
    }
    let Some((first, rest)) = id.split_once('=') else { return Some(Cow::Borrowed(id)) };
    let mut bytes = first.as_bytes().to_vec();
    for part in rest.split('=') {
        let (digits, plain) = part.split_at_checked(2).filter(|(digits, _)| !digits.starts_with('+'))?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(plain.as_bytes());
    }
    String::from_utf8(bytes).ok().map(Cow::Owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::model::ObjectId;

    #[test]
    fn a_value_has_one_spelling() {
        let cases = [
            (ValueType::Bool, "TRUE", "true", "true"),
            (ValueType::Int, "+03", "3", "3"),
            (ValueType::Int, "-0", "0", "0"),
            (ValueType::Int, "-9223372036854775808", "-9223372036854775808", "-9223372036854775808"),
            (ValueType::Uint, "18446744073709551615", "18446744073709551615", "18446744073709551615"),
            (ValueType::Double, "1.50", "1=2E5", "1.5"),
            (ValueType::Double, "-0.0", "0", "0"),
            (ValueType::Double, "2e3", "2000", "2000"),
            (ValueType::String, "", "=", ""),
            (ValueType::String, "=", "=3D", "="),
            (ValueType::String, "*", "=2A", "*"),
            (ValueType::String, "R&D ü", "R=26D=20=C3=BC", "R&D ü"),
            (ValueType::Timestamp, "2030-01-01T01:00:00.0+01:00", "2030-01-01T00=3A00=3A00Z", "2030-01-01T00:00:00Z"),
            (ValueType::Duration, "1h30m", "5400s", "5400s"),
            (ValueType::IpAddress, "::ffff:10.0.0.1", "10=2E0=2E0=2E1", "10.0.0.1"),
        ];
        for (of, written, id, plain) in cases {
            assert_eq!(of.spell(written).as_deref(), Ok(id));
            assert_eq!(of.check(id), Ok(()));
            assert_eq!(of.plain(id).as_deref(), Some(plain));
        }
    }

    #[test]
    fn the_mark_can_be_stored_and_is_no_value() {
        for of in ValueType::ALL {
            assert_eq!((of.check(ValueType::UNKNOWN_ID), of.plain(ValueType::UNKNOWN_ID)), (Ok(()), None), "{of}");
        }
        assert_eq!(ValueType::String.spell(ValueType::UNKNOWN_ID).as_deref(), Ok("=3Dunknown"));
    }

    #[test]
    fn another_spelling_is_refused_with_the_right_one() {
        let cases = [
            (ValueType::Bool, "True", "true"),
            (ValueType::Int, "03", "3"),
            (ValueType::Int, "+3", "3"),
            (ValueType::Int, "-0", "0"),
            (ValueType::Double, "1.5", "1=2E5"),
            (ValueType::Double, "1=2e5", "1=2E5"),
            (ValueType::String, "=41", "A"),
            (ValueType::String, "a=b", "a=3Db"),
            (ValueType::Timestamp, "2030-01-01T01=3A00=3A00+01=3A00", "2030-01-01T00=3A00=3A00Z"),
        ];
        for (of, id, right) in cases {
            assert_eq!(of.check(id), Err(ValueError::Misspelled { of, right: right.to_owned() }), "{id}");
        }
        let no_values = [
            (ValueType::Int, "1=2E5"),
            (ValueType::Int, "9223372036854775808"),
            (ValueType::Uint, "-1"),
            (ValueType::Double, "NaN"),
            (ValueType::Double, "inf"),
            (ValueType::Timestamp, "0000-01-01T00:00:00Z"),
            (ValueType::IpAddress, "fe80::1%eth0"),
        ];
        for (of, id) in no_values {
            assert!(matches!(of.check(id), Err(ValueError::Invalid { .. })), "{id}");
        }
        assert_eq!(ValueType::String.spell(&".".repeat(400)), Err(ValueError::TooLong(1200)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn whatever_is_read_is_spelled_the_same(text in "[-+=0-3AEa.ü]{0,6}|\\PC{0,12}") {
            for of in ValueType::ALL {
                if let Ok(id) = of.spell(&text) {
                    prop_assert!(ObjectId::new(&id).is_ok_and(|id| !id.is_wildcard()));
                    prop_assert_eq!(of.spell(&of.plain(&id).unwrap()), Ok(id));
                }
                if of.check(&text).is_ok() {
                    prop_assert_eq!(of.spell(&of.plain(&text).unwrap()), Ok(text.clone()));
                }
            }
        }
    }
}
