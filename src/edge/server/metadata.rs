//! Validates the gRPC metadata, or the HTTP headers, of a query to an edge. Entries that only a node supports are
//! refused, since ignoring them would change the answer.

use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_convert::{RequiredFreshness, named_store, require_announced_relationships, to_metadata};
use quorate_core::model::{Error, ErrorCode, Language};
use quorate_gate::authzen::{CONSISTENCY, ZOOKIE};
use quorate_wire::metadata;

use crate::shared::Shared;

/// The header that names a model, in stores of OpenFGA's.
const MODEL: &str = "openfga-authorization-model-id";

/// Whether an entry cannot change the answer to a query. A node ignores the same ones there, so a client may send them with all
/// its calls.
fn is_harmless(name: &str, value: &HeaderValue) -> bool {
    match name {
        metadata::AWAIT
        | metadata::IDEMPOTENCY_KEY
        | metadata::OPERATION
        | metadata::REASON
        | metadata::MAY_SHORTEN
        | metadata::NEW_ID
        | metadata::WRITE_TIMES
        | metadata::WATCH_SNAPSHOT
        | metadata::KEEPS_TO_SCOPE => true,
        metadata::PAST | metadata::LOCAL_ONLY => value == "false",
        metadata::RELATIONSHIP => value.is_empty(),
        _ => false,
    }
}

/// Checks that an edge supports the metadata of a query: its key, its actor, its store if that is the edge's own, and those
/// that `protocol` adds.
pub(crate) fn check(shared: &Shared, headers: &HeaderMap, protocol: &[HeaderName]) -> Result<(), Error> {
    let mut has_store = false;
    let mut is_supported = |name: &HeaderName, value: &HeaderValue| match name.as_str() {
        other if !other.starts_with(metadata::PREFIX) => true,
        metadata::KEY | metadata::ACTOR => true,
        metadata::STORE => !std::mem::replace(&mut has_store, true) && shared.follows(value.as_bytes()),
        other => protocol.contains(name) || is_harmless(other, value),
    };
    match headers.iter().find(|&(name, value)| !is_supported(name, value)) {
        // Any contextual relationship would have been refused.
        None => require_announced_relationships(headers, 0),
        Some((name, _)) if name == metadata::STORE => {
            const MESSAGE: &str = "this edge follows another store than `quorate-store` names, or was started without \
                                   --store; send this query to a node";
            named_store(headers)?;
            Err(Error::new(ErrorCode::Unsupported, MESSAGE))
        }
        Some((name, _)) => {
            let message = format!("an edge does not support the metadata `{name}`; send this query to a node");
            Err(Error::new(ErrorCode::Unsupported, message))
        }
    }
}

/// [`check`] for a query of AuthZEN, whose headers are read as a node reads them.
pub(super) fn check_http(shared: &Shared, headers: &HeaderMap) -> Result<(), Error> {
    let metadata = to_metadata(headers);
    check(shared, metadata.as_ref(), &[ZOOKIE, CONSISTENCY])?;
    RequiredFreshness::of_metadata(&metadata).map(drop)
}

/// Checks that a query of AuthZEN, for a store of this language, does not name a model: an edge has only the latest one.
pub(super) fn check_model(language: Language, headers: &HeaderMap) -> Result<(), Error> {
    const MESSAGE: &str = "an edge only uses the latest model; omit the header Openfga-Authorization-Model-Id, or \
                           send this query to a node";
    let is_named = headers.get_all(MODEL).iter().any(|model| !model.is_empty());
    match language {
        Language::Openfga if is_named => Err(Error::new(ErrorCode::Unsupported, MESSAGE)),
        Language::Openfga | Language::Spicedb => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataValue;

    use super::*;
    use crate::cluster_client::ClusterEndpoints;
    use crate::edge::Edge;
    use crate::settings::Settings;
    use crate::testing::Node;

    #[tokio::test]
    async fn a_query_may_name_the_store_that_the_edge_follows() {
        for (own, named, expected) in [
            (None, "default", true),
            (None, "acme", false),
            (Some("default"), "00000000000000000000000000", true),
            (Some("acme"), "acme", true),
            (Some("acme"), "default", false),
        ] {
            let endpoints =
                ClusterEndpoints { store: own.map(MetadataValue::from_static), ..Node::start().await.endpoints };
            let settings = Settings::new("test", vec!["document".parse().expect("valid")], endpoints);
            let edge = Edge::connect(settings).expect("it begins");
            let headers =
                HeaderMap::from_iter([(HeaderName::from_static("quorate-store"), HeaderValue::from_static(named))]);
            assert_eq!(check(&edge.shared, &headers, &[]).is_ok(), expected, "{own:?} {named}");
        }
    }

    #[tokio::test]
    async fn only_metadata_that_cannot_change_the_answer_is_ignored() {
        let settings = Settings::new("test", vec!["document".parse().expect("valid")], Node::start().await.endpoints);
        let edge = Edge::connect(settings).expect("it begins");
        for (name, value, expected) in [
            ("quorate-idempotency-key", "5f0c1c0e", true),
            ("quorate-await", "required", true),
            ("quorate-max-staleness", "250ms", false),
            ("quorate-unknown", "1", false),
            ("x-quorate-relationship-count", "0", true),
            ("x-quorate-relationship-count", "1", false),
        ] {
            let headers = HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_static(value))]);
            assert_eq!(check(&edge.shared, &headers, &[]).is_ok(), expected, "{name}");
        }
    }

    #[test]
    fn no_other_model_than_the_latest_can_be_named() {
        for (language, named, expected) in [
            (Language::Openfga, "01ARZ3NDEKTSV4RRFFQ69G5FAV", false),
            (Language::Openfga, "", true),
            (Language::Spicedb, "01ARZ3NDEKTSV4RRFFQ69G5FAV", true),
        ] {
            let headers = HeaderMap::from_iter([(HeaderName::from_static(MODEL), HeaderValue::from_static(named))]);
            assert_eq!(check_model(language, &headers).is_ok(), expected, "{language:?} {named}");
        }
    }
}
