//! Validates the gRPC metadata, or the HTTP headers, of a query to an edge. Entries that only a node supports are
//! refused, since ignoring them would change the answer.

use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_audit::ACTOR;
use quorate_convert::require_announced_relationships;
use quorate_core::model::{Error, ErrorCode, Language};
use quorate_gate::authzen::{CONSISTENCY, METADATA_PREFIX, ZOOKIE};
use quorate_wire::metadata;

use super::keys::KEY;
use crate::shared::Shared;

/// Metadata of writes. A node ignores it in a query, so a client may send it with all its calls.
const ONLY_FOR_WRITES: [&str; 4] = [metadata::AWAIT, metadata::IDEMPOTENCY_KEY, metadata::OPERATION, metadata::REASON];
/// The header that names a model, in stores of OpenFGA's.
const MODEL: &str = "openfga-authorization-model-id";

/// Checks that an edge supports the metadata of a query: its key, its actor, its store if that is the edge's own, and those
/// that `protocol` adds.
pub(crate) fn check(shared: &Shared, headers: &HeaderMap, protocol: &[HeaderName]) -> Result<(), Error> {
    let is_supported = |name: &HeaderName, value: &HeaderValue| {
        !name.as_str().starts_with(metadata::PREFIX)
            || *name == KEY
            || *name == ACTOR
            || ONLY_FOR_WRITES.contains(&name.as_str())
            || protocol.contains(name)
            || (name == metadata::STORE && shared.follows(value.as_bytes()))
    };
    match headers.iter().find(|&(name, value)| !is_supported(name, value)) {
        // Any contextual relationship would have been refused.
        None => require_announced_relationships(headers, 0),
        Some((name, _)) if name == metadata::STORE => {
            const MESSAGE: &str = "this edge follows another store than `quorate-store` names, or was started without \
                                   --store; send this query to a node";
            Err(Error::new(ErrorCode::Unsupported, MESSAGE))
        }
        Some((name, _)) => {
            let message = format!("an edge does not support the metadata `{name}`; send this query to a node");
            Err(Error::new(ErrorCode::Unsupported, message))
        }
    }
}

/// [`check`] for a query of AuthZEN. A node also takes contextual relationships and their count from headers with a prefix, so
/// the edge must not overlook those.
pub(super) fn check_http(shared: &Shared, headers: &HeaderMap) -> Result<(), Error> {
    let contextual = headers.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix(METADATA_PREFIX)?;
        let known = [metadata::RELATIONSHIP, metadata::RELATIONSHIP_COUNT].into_iter().find(|known| *known == name)?;
        Some((HeaderName::from_static(known), value.clone()))
    });
    check(shared, headers, &[ZOOKIE, CONSISTENCY])?;
    check(shared, &contextual.collect(), &[])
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
