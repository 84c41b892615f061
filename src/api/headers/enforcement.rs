//! `quorate-await: enforced` on a write: the answer waits until every enforcement point and node enforces the write, and
//! reports that. The protocol has no field for this.

use http::{HeaderMap, HeaderValue};
use quorate_consistency::Zookie;
use quorate_core::model::{Error, ErrorCode, PointName};
use quorate_service::{Call, Services};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::to_status;

/// The condition that an answer waits for. The only one is `enforced`.
const AWAIT: &str = "quorate-await";
const ENFORCED: &str = "enforced";
/// In the answer: `true`, or `false` if the deadline passed first.
const IS_ENFORCED: &str = "quorate-enforced";
/// In the answer: the number of missing points, and the names of some, separated by commas.
const MISSING: &str = "quorate-missing-points";
/// The same for points that no write waits for, because they continue without the cluster.
const UNAWAITED: &str = "quorate-unawaited-points";
/// The ids of the missing nodes, separated by commas.
const MISSING_NODES: &str = "quorate-missing-nodes";
/// The maximum number of names in the answer.
const MAX_POINT_NAMES: usize = 100;

/// Whether an answer is to wait for the enforcement points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AwaitEnforcement(bool);

/// Reads whether `metadata` asks to wait.
pub(crate) fn awaits(metadata: &MetadataMap) -> Result<AwaitEnforcement, Status> {
    match metadata.get(AWAIT) {
        None => Ok(AwaitEnforcement(false)),
        Some(value) if value.as_bytes() == ENFORCED.as_bytes() => Ok(AwaitEnforcement(true)),
        Some(_) => {
            const MESSAGE: &str = "quorate-await has one value: enforced";
            Err(to_status(Error::new(ErrorCode::InvalidArgument, MESSAGE)))
        }
    }
}

impl AwaitEnforcement {
    /// Marks the headers of the answer to a write on which no decision depends.
    pub(crate) fn answer_at_once(self, headers: &mut HeaderMap) {
        if self.0 {
            headers.insert(IS_ENFORCED, HeaderValue::from_static("true"));
        }
    }

    /// Answers a write that took effect at `zookie`, once all points enforce it, or else with the points that do not.
    pub(crate) async fn answer<T>(
        self,
        services: &Services,
        call: Call,
        zookie: Zookie,
        mut response: Response<T>,
    ) -> Response<T> {
        if !self.0 {
            return response;
        }
        // Even if the wait fails, the write took effect.
        let enforcement = services.enforcement.enforced(call, zookie).await.unwrap_or_default();
        let metadata = response.metadata_mut();
        let word = if enforcement.enforced { "true" } else { "false" };
        metadata.insert(IS_ENFORCED, MetadataValue::from_static(word));
        for (name, points) in [(MISSING, &enforcement.missing), (UNAWAITED, &enforcement.unawaited)] {
            if let Some(named) = named(points) {
                metadata.insert(name, named);
            }
        }
        let nodes: Vec<String> = enforcement.missing_nodes.iter().map(ToString::to_string).collect();
        if let Some(nodes) = nodes.join(",").parse().ok().filter(|_| !nodes.is_empty()) {
            metadata.insert(MISSING_NODES, nodes);
        }
        response
    }
}

/// The number of points, and the names of some; `None` if there are none.
fn named(points: &[PointName]) -> Option<MetadataValue<tonic::metadata::Ascii>> {
    if points.is_empty() {
        return None;
    }
    let names: Vec<&str> = points.iter().take(MAX_POINT_NAMES).map(|name| name.as_str()).collect();
    format!("{}: {}", points.len(), names.join(",")).parse().ok()
}

#[cfg(test)]
mod tests {
    use quorate_service::testing::{SCHEMA, TestNode, call};

    use super::*;

    #[tokio::test]
    async fn an_answer_says_whether_it_is_enforced_only_where_that_was_asked() {
        let (_, services) = TestNode::start();
        let written = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        for (value, expected) in [(None, Ok(None)), (Some("enforced"), Ok(Some("true"))), (Some("true"), Err(()))] {
            let mut metadata = MetadataMap::new();
            if let Some(value) = value {
                metadata.insert(AWAIT, value.parse().expect("plain text"));
            }
            let found = match awaits(&metadata) {
                Ok(awaits) => {
                    let answer = awaits.answer(&services, call(), written.zookie, Response::new(())).await;
                    Ok(answer.metadata().get(IS_ENFORCED).map(|value| value.to_str().expect("text").to_owned()))
                }
                Err(_) => Err(()),
            };
            assert_eq!(found, expected.map(|value| value.map(str::to_owned)), "{value:?}");
        }
    }

    #[test]
    fn some_of_the_points_are_named() {
        let of = |count: usize| {
            let name = |at| PointName::new(&format!("gate-{at}")).expect("valid");
            named(&(0..count).map(name).collect::<Vec<_>>())
        };
        assert_eq!(of(0), None);
        assert_eq!(of(2).expect("two"), "2: gate-0,gate-1");
        let many = of(2000).expect("many");
        let many = many.to_str().expect("text");
        assert!(many.starts_with("2000: gate-0,") && many.ends_with("gate-99"), "{many}");
    }
}
