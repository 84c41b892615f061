//! Parses a request's staleness bound (how old, or how many log entries behind, the data for the answer may be) from
//! its gRPC metadata. The protocol has no field for the bound.

use std::time::Duration;

use quorate_core::model::{Error, ErrorCode};
use quorate_wire::metadata;
use tonic::codegen::http::{HeaderMap, HeaderName};
use tonic::metadata::MetadataMap;

static STALENESS_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static(metadata::MAX_STALENESS),
    HeaderName::from_static(metadata::MAX_LAG),
    HeaderName::from_static(metadata::LOCAL_ONLY),
];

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
        let local_only = match text(metadata::LOCAL_ONLY) {
            None | Some("false") => Some(false),
            Some("true") => Some(true),
            Some(_) => None,
        };
        let bound = match (text(metadata::MAX_STALENESS), text(metadata::MAX_LAG), local_only) {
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
            (&[("quorate-local-only", "false")], Some(StalenessBound::None)),
            (&[("quorate-max-staleness", "250ms")], within(250, false)),
            (&[("quorate-max-staleness", "5s")], within(5000, false)),
            (&[("quorate-max-staleness", "5s"), ("quorate-local-only", "true")], within(5000, true)),
            (&[("quorate-max-staleness", "5s"), ("quorate-max-staleness", "1s")], None),
            (&[("quorate-max-staleness", "5s"), ("quorate-local-only", "true"), ("quorate-local-only", "false")], None),
            (&[("quorate-max-lag", "100")], Some(StalenessBound::Lag(100))),
            (&[("quorate-max-staleness", "250")], None),
            (&[("quorate-max-staleness", "-1s")], None),
            (&[("quorate-max-staleness", "+1s")], None),
            (&[("quorate-max-staleness", "")], None),
            (&[("quorate-max-staleness", "99999999999999999999s")], None),
            (&[("quorate-max-staleness", "1s"), ("quorate-max-lag", "1")], None),
            (&[("quorate-local-only", "true")], None),
            (&[("quorate-local-only", "yes"), ("quorate-max-staleness", "1s")], None),
            (&[("quorate-max-lag", "many")], None),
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
