//! Converts the JSON of a caveat's context to typed values, as SpiceDB does: numbers may be written as text, and types
//! without a JSON form are text. An error says what was expected and what was found. An evaluation refuses every
//! integer that it cannot hold exactly: see [`Integers`].

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Number, Value as Json};

use super::dialect::Dialect;
use super::long_integers::{may_be_rounded, read_long_integer};
use super::parameter_type::ParameterType;
use super::time::{self, Timestamp};
use super::value::{Key, Value};
use crate::text_encoding::excerpt;

/// What becomes of an integer that a double may have rounded, or that its type cannot hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Integers {
    /// It is refused, since it would equal its neighbours.
    Exact,
    /// A double counts as the integer that it is. Beyond the type's range, SpiceDB takes the nearest integer, and OpenFGA
    /// refuses. This decides which contexts can be stored, so copies and undos depend on it.
    Nearest,
}

/// Converts `json` to a value of type `of`, by the rules of `dialect`.
pub(super) fn convert(dialect: Dialect, integers: Integers, of: &ParameterType, json: &Json) -> Result<Value, String> {
    let too_large = || wanted("a number of 64 bits", json);
    match of {
        ParameterType::Any => untyped(integers, json),
        ParameterType::Bool => json.as_bool().map(Value::Bool).ok_or_else(|| wanted("true or false", json)),
        ParameterType::String if json.as_str().and_then(read_long_integer).is_some() => {
            Err("expected text, found a number".to_owned())
        }
        ParameterType::String => text(json, "text").map(Value::string),
        ParameterType::Int => {
            i64::try_from(whole_number(dialect, integers, json)?).map(Value::Int).map_err(|_| too_large())
        }
        ParameterType::Uint => match whole_number(dialect, integers, json)? {
            ..0 => Err(wanted("a number that is not negative", json)),
            number => u64::try_from(number).map(Value::Uint).map_err(|_| too_large()),
        },
        ParameterType::Double => match double(json)? {
            number if dialect == Dialect::Openfga && number.is_infinite() => Err(too_large()),
            number if integers == Integers::Exact && has_lost_digits(number, json) => {
                Err(wanted("a number that a double holds exactly", json))
            }
            number => Ok(Value::Double(number)),
        },
        ParameterType::Bytes => {
            let refuse = || wanted("base64 text", json);
            text(json, "base64 text").and_then(|t| base64_bytes(t).ok_or_else(refuse)).map(Value::Bytes)
        }
        ParameterType::Duration => {
            let refuse = || wanted("a duration like 1h30m", json);
            text(json, "a duration").and_then(|t| time::parse_duration(t).ok_or_else(refuse)).map(Value::Duration)
        }
        ParameterType::Timestamp => {
            let refuse = || wanted("an RFC 3339 timestamp", json);
            text(json, "an RFC 3339 timestamp")
                .and_then(|t| Timestamp::parse(t).ok_or_else(refuse))
                .map(Value::Timestamp)
        }
        ParameterType::IpAddress => {
            text(json, "an IP address").and_then(|t| address(t).ok_or_else(|| wanted("an IP address", json)))
        }
        ParameterType::List(inner) => {
            let elements = json.as_array().ok_or_else(|| wanted("a list", json))?.iter().enumerate();
            let convert =
                |(index, e)| convert(dialect, integers, inner, e).map_err(|why| format!("element {index}: {why}"));
            Ok(Value::list(elements.map(convert).collect::<Result<_, _>>()?))
        }
        ParameterType::Map(inner) => {
            let entries = json.as_object().ok_or_else(|| wanted("an object", json))?.iter();
            let convert = |(name, e): (&String, &Json)| match convert(dialect, integers, inner, e) {
                Ok(value) => Ok((Key::String(Arc::from(name.as_str())), value)),
                Err(why) => Err(format!("value of {:?}: {why}", excerpt(name))),
            };
            Ok(Value::map(entries.map(convert).collect::<Result<_, _>>()?))
        }
    }
}

fn untyped(integers: Integers, json: &Json) -> Result<Value, String> {
    let integer = |number: &Number| number.as_i64().map(Value::Int).or(number.as_u64().map(Value::Uint));
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(b) => Value::Bool(*b),
        Json::Number(number) => match number.as_f64().unwrap_or(f64::NAN) {
            double if !may_be_rounded(double) => Value::Double(double),
            _ if integers == Integers::Exact => return Err(rounded(json, "its digits and a point")),
            // Only a constant of a schema is such an integer.
            double => integer(number).unwrap_or(Value::Double(double)),
        },
        Json::String(text) => match text.as_str() {
            // A context has no number that is certain to be 2⁵³.
            "9007199254740992." => Value::Int(1 << 53),
            "-9007199254740992." => Value::Int(-(1 << 53)),
            _ => read_long_integer(text).as_ref().and_then(integer).unwrap_or_else(|| Value::string(text)),
        },
        Json::Array(elements) => {
            Value::list(elements.iter().map(|element| untyped(integers, element)).collect::<Result<_, _>>()?)
        }
        Json::Object(map) => {
            let entry = |(name, value): (&String, &Json)| {
                untyped(integers, value).map(|value| (Key::String(Arc::from(name.as_str())), value))
            };
            Value::map(map.iter().map(entry).collect::<Result<_, _>>()?)
        }
    })
}

fn rounded(found: &Json, spelling: &str) -> String {
    let found = found.as_str().map_or_else(|| found.to_string(), |text| format!("{:?}", excerpt(text)));
    format!("{found} may have been rounded; send an integer from 2^53 on as a string of {spelling}")
}

/// Whether `json` is the text of an integer that `number` only comes close to.
fn has_lost_digits(number: f64, json: &Json) -> bool {
    let integer = json.as_str().filter(|_| may_be_rounded(number)).and_then(Decimal::split).filter(Decimal::is_integer);
    integer.is_some_and(|integer| integer.whole.trim_start_matches('0') != format!("{:.0}", number.abs()))
}

fn text<'j>(json: &'j Json, what: &str) -> Result<&'j str, String> {
    json.as_str().ok_or_else(|| wanted(what, json))
}

fn wanted(what: &str, found: &Json) -> String {
    let found = match found {
        Json::Null => "null".to_owned(),
        Json::Bool(b) => b.to_string(),
        Json::Number(number) => number.to_string(),
        Json::String(text) => format!("{:?}", excerpt(text)),
        Json::Array(_) => "a list".to_owned(),
        Json::Object(_) => "an object".to_owned(),
    };
    format!("expected {what}, found {found}")
}

/// A whole number, or the text of one.
fn whole_number(dialect: Dialect, integers: Integers, json: &Json) -> Result<i128, String> {
    let refuse = || wanted("a whole number", json);
    let within = |number: i128| match (dialect, integers) {
        (Dialect::Spicedb, Integers::Nearest) => number.clamp(i64::MIN.into(), i64::MAX.into()),
        (Dialect::Openfga, _) | (_, Integers::Exact) => number,
    };
    let double = match json {
        Json::Number(number) => number.as_f64().ok_or_else(refuse)?,
        Json::String(text) => {
            let decimal = Decimal::split(text).ok_or_else(refuse)?;
            if decimal.is_integer() {
                return Ok(within(decimal.saturated()));
            }
            text.parse().map_err(|_| refuse())?
        }
        Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => return Err(refuse()),
    };
    if integers == Integers::Exact && may_be_rounded(double) {
        return Err(rounded(json, "its digits"));
    }
    // The conversion of a double saturates.
    if double.fract() == 0.0 || double.is_infinite() { Ok(within(double as i128)) } else { Err(refuse()) }
}

fn double(json: &Json) -> Result<f64, String> {
    let refuse = || wanted("a number", json);
    match json {
        Json::Number(number) => number.as_f64().ok_or_else(refuse),
        Json::String(text) => match text.trim_start_matches(['+', '-']) {
            "Inf" | "inf" if text.len() <= 4 => {
                Ok(if text.starts_with('-') { f64::NEG_INFINITY } else { f64::INFINITY })
            }
            _ => Decimal::split(text).and_then(|_| text.parse().ok()).ok_or_else(refuse),
        },
        Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => Err(refuse()),
    }
}

/// The parts of a decimal number's text.
struct Decimal<'t> {
    negative: bool,
    whole: &'t str,
    fraction: &'t str,
    exponent: Option<&'t str>,
}

impl<'t> Decimal<'t> {
    fn split(text: &'t str) -> Option<Self> {
        let unsigned = |text: &'t str| text.strip_prefix(['+', '-']).unwrap_or(text);
        let all_digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        let (number, exponent) = match unsigned(text).split_once(['e', 'E']) {
            Some((number, exponent)) => (number, Some(exponent)),
            None => (unsigned(text), None),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let exponent_fits = exponent.is_none_or(|e| !unsigned(e).is_empty() && all_digits(unsigned(e)));
        let fits = all_digits(whole) && all_digits(fraction) && whole.len() + fraction.len() > 0 && exponent_fits;
        fits.then_some(Self { negative: text.starts_with('-'), whole, fraction, exponent })
    }

    /// Whether this is an integer with all its digits.
    fn is_integer(&self) -> bool {
        self.exponent.is_none() && self.fraction.bytes().all(|b| b == b'0')
    }

    /// The whole part, limited to the range of 128 bits.
    fn saturated(&self) -> i128 {
        let magnitude = self.whole.bytes().fold(0_i128, |sum, digit| {
            sum.saturating_mul(10).saturating_add(i128::from(digit - b'0')) // `split` let only digits through.
        });
        if self.negative { -magnitude } else { magnitude }
    }
}

/// Standard base64 with padding; line breaks in it are ignored.
fn base64_bytes(text: &str) -> Option<Arc<[u8]>> {
    const CONFIG: GeneralPurposeConfig = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    const ENGINE: GeneralPurpose = GeneralPurpose::new(&STANDARD, CONFIG);
    let joined: Vec<u8> = text.bytes().filter(|b| !matches!(b, b'\n' | b'\r')).collect();
    ENGINE.decode(joined).ok().map(Arc::from)
}

/// Reads an address. An IPv6 address may name a zone. An IPv4 address inside IPv6 is that IPv4 address, as in SpiceDB.
pub(super) fn address(text: &str) -> Option<Value> {
    let (address, zone) = match text.split_once('%') {
        Some((_, "")) => return None,
        Some((address, zone)) => (address, Some(Arc::from(zone))),
        None => (text, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let fits = zone.is_none() || address.is_ipv6();
    let plain = address.to_canonical();
    fits.then_some(Value::Ip(plain, zone.filter(|_| plain.is_ipv6())))
}

/// Whether an address is in a network, written `10.0.0.0/8`; `None` if it is not written like that. An IPv4 address is
/// in no IPv6 network, nor in one that is written as `::ffff:10.0.0.0/104`.
pub(super) fn is_in_network(address: IpAddr, zone: Option<&str>, network: &str) -> Option<bool> {
    let (base, length) = network.split_once('/')?;
    let base: IpAddr = base.parse().ok()?;
    let is_plain = length == "0" || (!length.starts_with('0') && length.bytes().all(|b| b.is_ascii_digit()));
    let length: u32 = Some(length).filter(|l| is_plain && l.len() <= 3)?.parse().ok()?;
    let (a, b, width) = match (address, base) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (u128::from(a.to_bits()), u128::from(b.to_bits()), 32),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits(), b.to_bits(), 128),
        (_, IpAddr::V4(_)) => return (length <= 32).then_some(false),
        (_, IpAddr::V6(_)) => return (length <= 128).then_some(false),
    };
    let dropped = u32::checked_sub(width, length)?;
    // A shift by all 128 bits leaves nothing to compare.
    Some(zone.is_none() && a.checked_shr(dropped).unwrap_or(0) == b.checked_shr(dropped).unwrap_or(0))
}

/// Like [`is_in_network`], but treats `::ffff:10.0.0.0/104` as `10.0.0.0/8`.
pub(super) fn is_in_mapped_network(address: IpAddr, zone: Option<&str>, network: &str) -> Option<bool> {
    const MAPPED_BITS: u32 = 96;
    let plain = network.split_once('/').and_then(|(base, length)| {
        let base = base.parse::<Ipv6Addr>().ok()?.to_ipv4_mapped()?;
        let length = length.parse::<u32>().ok().filter(|_| !length.starts_with(['0', '+']))?;
        Some(format!("{base}/{}", length.checked_sub(MAPPED_BITS)?))
    });
    is_in_network(address, zone, plain.as_deref().unwrap_or(network))
}
