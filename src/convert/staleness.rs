//! Parses a request's staleness bound (how old, or how many log entries behind, the data for the answer may be) from
//! its gRPC metadata. The protocol has no field for the bound.

use std::time::Duration;

use quorate_core::model::{Error, ErrorCode};
use tonic::codegen::http::{HeaderMap, HeaderName};
use tonic::metadata::MetadataMap;

/// The maximum age, such as `250ms` or `5s`.
const MAX_STALENESS: &str = "quorate-max-staleness";
/// The maximum lag, as a number of log entries.
const MAX_LAG: &str = "quorate-max-lag";
/// If `true`, a request that would need the leader fails instead.
const LOCAL_ONLY: &str = "quorate-local-only";

static STALENESS_HEADERS: [HeaderName; 3] =
    [HeaderName::from_static(MAX_STALENESS), HeaderName::from_static(MAX_LAG), HeaderName::from_static(LOCAL_ONLY)];

/// A limit on the age of the state, besides the consistency mode. It only makes an answer fresher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StalenessBound {
    /// No bound.
    #[default]
    None,
    /// No older than this.
    Within {
        bound: Duration,
        /// Whether the node must not ask the leader.
        local_only: bool,
    },
    /// At most this many log entries behind.
    Lag(u64),
}

impl StalenessBound {
    pub(crate) fn from_metadata(metadata: &MetadataMap) -> Result<Self, Error> {
        const MALFORMED: &str = "the limit of staleness is invalid: use either quorate-max-staleness, a number with ms or s \
                                 such as 250ms, or quorate-max-lag, a number of log entries; quorate-local-only: true \
                                 needs quorate-max-staleness";
        // Most requests have none.
        let headers: &HeaderMap = metadata.as_ref();
        if !STALENESS_HEADERS.iter().any(|name| headers.contains_key(name)) {
            return Ok(Self::None);
        }
        let text = |name| {
            let mut values = metadata.get_all(name).iter().map(|value| value.to_str().unwrap_or("not text"));
            let first = values.next()?;
            Some(if values.next().is_some() { "given twice" } else { first })
        };
        let local_only = match text(LOCAL_ONLY) {
            None | Some("false") => Some(false),
            Some("true") => Some(true),
            Some(_) => None,
        };
        let bound = match (text(MAX_STALENESS), text(MAX_LAG), local_only) {
            (None, None, Some(false)) => Some(StalenessBound::None),
            (Some(age), None, Some(local_only)) => {
                duration(age).map(|bound| StalenessBound::Within { bound, local_only })
            }
            (None, Some(entries), Some(false)) => entries.parse().ok().map(StalenessBound::Lag),
            (_, _, _) => None,
        };
        bound.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, MALFORMED))
    }
}

fn duration(text: &str) -> Option<Duration> {
    let number = |digits: &str| digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse().ok()).flatten();
    match text.strip_suffix("ms") {
        Some(digits) => number(digits).map(Duration::from_millis),
        None => number(text.strip_suffix('s')?).map(Duration::from_secs),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn metadata_says_how_old_an_answer_may_be() {
        let within = |ms, local_only| Some(StalenessBound::Within { bound: Duration::from_millis(ms), local_only });
        type Headers = &'static [(&'static str, &'static str)];
        let cases: &[(Headers, Option<StalenessBound>)] = &[
            (&[], Some(StalenessBound::None)),
            (&[(LOCAL_ONLY, "false")], Some(StalenessBound::None)),
            (&[(MAX_STALENESS, "250ms")], within(250, false)),
            (&[(MAX_STALENESS, "5s")], within(5000, false)),
            (&[(MAX_STALENESS, "5s"), (LOCAL_ONLY, "true")], within(5000, true)),
            (&[(MAX_STALENESS, "5s"), (MAX_STALENESS, "1s")], None),
            (&[(MAX_STALENESS, "5s"), (LOCAL_ONLY, "true"), (LOCAL_ONLY, "false")], None),
            (&[(MAX_LAG, "100")], Some(StalenessBound::Lag(100))),
            (&[(MAX_STALENESS, "250")], None),
            (&[(MAX_STALENESS, "-1s")], None),
            (&[(MAX_STALENESS, "+1s")], None),
            (&[(MAX_STALENESS, "")], None),
            (&[(MAX_STALENESS, "99999999999999999999s")], None),
            (&[(MAX_STALENESS, "1s"), (MAX_LAG, "1")], None),
            (&[(LOCAL_ONLY, "true")], None),
            (&[(LOCAL_ONLY, "yes"), (MAX_STALENESS, "1s")], None),
            (&[(MAX_LAG, "many")], None),
        ];
        for (given, expected) in cases {
            let mut metadata = MetadataMap::new();
            for (name, value) in *given {
                metadata.append(*name, value.parse().expect("plain text"));
            }
            assert_eq!(StalenessBound::from_metadata(&metadata).ok(), *expected, "{given:?}");
        }
    }
}
