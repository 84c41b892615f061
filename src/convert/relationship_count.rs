//! Notices that a query has lost contextual relationships on its way.
//!
//! Example: a client sends a user's groups `contractors` and `eng`, and announces 2. A library for tracing keeps only the last value of
//! each metadata name. Without `contractors`, a ban of that group would not count, so the query is refused.

use quorate_core::model::{Error, ErrorCode};
use quorate_core::mutant::Mutant;
use quorate_wire::metadata::{RELATIONSHIP, RELATIONSHIP_COUNT};
use tonic::codegen::http::{HeaderMap, HeaderName};

static COUNT_HEADER: HeaderName = HeaderName::from_static(RELATIONSHIP_COUNT);

/// Refuses a request that announces more contextual relationships than the `received` ones. A request may have more than it
/// announces, since a program can add its own beside those of a client package.
pub fn require_announced_relationships(headers: &HeaderMap, received: usize) -> Result<(), Error> {
    let mut values = headers.get_all(&COUNT_HEADER).iter();
    let Some(value) = values.next() else { return Ok(()) };
    let announced = value.to_str().ok().and_then(|text| text.trim().parse::<usize>().ok());
    let message = match announced.filter(|_| values.next().is_none()) {
        Some(_) if Mutant::AnnouncedCountIgnored.is_on() => return Ok(()),
        Some(announced) if announced <= received => return Ok(()),
        Some(announced) => format!(
            "{RELATIONSHIP_COUNT} announces {announced} contextual relationships, but {received} arrived; a proxy or an \
             interceptor, such as one for tracing, must pass on every value of {RELATIONSHIP}"
        ),
        None => format!("{RELATIONSHIP_COUNT} must be one number: how many contextual relationships the request has"),
    };
    Err(Error::new(ErrorCode::InvalidArgument, message).with("metadata", RELATIONSHIP_COUNT))
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::HeaderValue;

    use super::*;

    #[test]
    fn only_fewer_relationships_than_announced_and_unreadable_counts_are_refused() {
        for (counts, received, refusal) in [
            (&[][..], 0, None),
            (&[], 2, None),
            (&["0"], 0, None),
            (&["2"], 2, None),
            (&["2"], 3, None),
            (&["2"], 1, Some("announces 2 contextual relationships, but 1 arrived")),
            (&["1"], 0, Some("announces 1 contextual relationships, but 0 arrived")),
            (&[""], 2, Some("must be one number")),
            (&["-1"], 2, Some("must be one number")),
            (&["1, 1"], 2, Some("must be one number")),
            (&["1", "1"], 2, Some("must be one number")),
            (&["99999999999999999999"], 2, Some("must be one number")),
        ] {
            let name = HeaderName::from_static("x-quorate-relationship-count");
            let headers = HeaderMap::from_iter(counts.iter().map(|it| (name.clone(), HeaderValue::from_static(it))));
            match (require_announced_relationships(&headers, received), refusal) {
                (Ok(()), None) => {}
                (Err(error), Some(part))
                    if error.code == ErrorCode::InvalidArgument && error.message.contains(part) => {}
                (found, _) => panic!("{counts:?} and {received}: {found:?}"),
            }
        }
    }
}
