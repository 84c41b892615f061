//! Handles the header `quorate-await` on a write: the answer waits until every node and every enforcement point (a
//! process, such as a sidecar, that answers checks from its own replica) enforces the write. The protocols have no
//! field for this.
//!
//! If the deadline comes first, the call fails. With `x-quorate-await-if: revoking`, a write that only grants does not wait.

use http::{HeaderMap, HeaderValue};
use quorate_consistency::Zookie;
use quorate_core::model::{Error, ErrorCode, PointName, StoreName, Tuple};
use quorate_core::text_encoding::ShellCommand;
use quorate_service::{Call, Services};
use quorate_wire::metadata;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::quotas::release_applied_change;
use crate::{openfga, to_status};

/// The most bytes of each list of points in a successful answer. By default, nginx accepts 4 KiB for all headers of a response.
const MAX_LIST_BYTES: usize = 1024;
/// The same in an error, which repeats a list in its message, and twice more in its details.
const MAX_LIST_BYTES_IN_ERROR: usize = 256;

/// Whether an answer waits for the enforcement points and nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AwaitEnforcement {
    No,
    /// It waits, unless the write is known to take access from nobody.
    IfRevoking,
    Always,
}

/// Reads whether `metadata` asks to wait. An interceptor and a call may both add a value.
pub(crate) fn awaits(metadata: &MetadataMap) -> Result<AwaitEnforcement, Status> {
    let items =
        |name: &'static str| metadata.get_all(name).into_iter().flat_map(|value| super::list_items(value.as_bytes()));
    // An empty value is a mistake, such as an unset variable, and must not turn the wait off.
    let has_empty_value = metadata.get_all(metadata::AWAIT).iter().any(|value| value.is_empty());
    if has_empty_value || items(metadata::AWAIT).any(|value| value != b"required" && value != b"enforced") {
        return Err(to_status(Error::new(ErrorCode::InvalidArgument, "quorate-await must be required")));
    }
    // Each request to wait needs its own condition: another one is unconditional. An unknown condition counts as met.
    let conditions = items(metadata::AWAIT_IF).filter(|value| *value == metadata::REVOKING.as_bytes()).count();
    Ok(match items(metadata::AWAIT).count() {
        0 => AwaitEnforcement::No,
        requests if requests <= conditions => AwaitEnforcement::IfRevoking,
        _ => AwaitEnforcement::Always,
    })
}

/// Adds the zookie of a write to an answer whose message has no field for it.
pub(crate) fn add_zookie(metadata: &mut MetadataMap, zookie: Zookie) {
    metadata.insert(metadata::ZOOKIE, zookie.encode().parse().expect("a zookie is plain text"));
}

impl AwaitEnforcement {
    /// The tuples that [`Self::unless_granted`] needs, copied before the write. `added` is `None` for a deletion.
    pub(crate) fn additions<'t>(self, added: impl Iterator<Item = Option<&'t Tuple>>) -> Option<Vec<Tuple>> {
        if self == Self::IfRevoking { added.map(Option::<&Tuple>::cloned).collect() } else { None }
    }

    /// No wait, if the write at `zookie` had only these `additions`, and they take access from nobody.
    pub(crate) async fn unless_granted(
        self,
        services: &Services,
        call: Call,
        zookie: Zookie,
        additions: Option<Vec<Tuple>>,
    ) -> Self {
        let Some(tuples) = additions else { return self };
        if services.enforcement.has_only_granted(call, zookie, tuples).await { Self::No } else { self }
    }

    /// Marks the headers of the answer to a write on which no decision depends.
    pub(crate) fn answer_at_once(self, headers: &mut HeaderMap) {
        if self != Self::No {
            headers.insert(metadata::ENFORCED, HeaderValue::from_static("true"));
        }
    }

    /// Answers a write that took effect at `zookie`, once all points and nodes enforce it, or else with those that do not.
    pub(crate) async fn wait_and_answer<T>(
        self,
        services: &Services,
        call: Call,
        zookie: Zookie,
        response: Response<T>,
    ) -> Result<Response<T>, Status> {
        self.answer_with(services, call, zookie, response, to_status).await
    }

    pub(crate) async fn wait_and_answer_openfga<T>(
        self,
        services: &Services,
        call: Call,
        zookie: Zookie,
        response: Response<T>,
    ) -> Result<Response<T>, Status> {
        self.answer_with(services, call, zookie, response, openfga::from_error).await
    }

    async fn answer_with<T>(
        self,
        services: &Services,
        call: Call,
        zookie: Zookie,
        mut response: Response<T>,
        to_status: fn(Error) -> Status,
    ) -> Result<Response<T>, Status> {
        if self == Self::No {
            return Ok(response);
        }
        release_applied_change();
        // Even if the wait fails, the write took effect.
        let enforcement = services.enforcement.enforced(call, zookie).await.unwrap_or_default();
        let fails = !enforcement.enforced;
        let max_bytes = if fails { MAX_LIST_BYTES_IN_ERROR } else { MAX_LIST_BYTES };
        let points = named(&enforcement.missing, max_bytes);
        let unawaited = named(&enforcement.unawaited, max_bytes);
        let nodes: Vec<String> = enforcement.missing_nodes.iter().map(ToString::to_string).collect();
        let nodes = Some(nodes.join(",")).filter(|nodes| !nodes.is_empty());
        let metadata = response.metadata_mut();
        metadata.insert(
            metadata::ENFORCED,
            MetadataValue::from_static(if enforcement.enforced { "true" } else { "false" }),
        );
        for (name, text) in [
            (metadata::MISSING_POINTS, &points),
            (metadata::UNAWAITED_POINTS, &unawaited),
            (metadata::MISSING_NODES, &nodes),
        ] {
            if let Some(value) = text.as_ref().and_then(|text| text.parse().ok()) {
                metadata.insert(name, value);
            }
        }
        if !fails {
            return Ok(response);
        }
        // OpenFGA's errors have no details, so the error keeps all metadata of the answer.
        add_zookie(metadata, zookie);
        let mut status = to_status(not_enforced(zookie, services.stores.suggested_name(zookie.store), nodes, points));
        let headers: &mut HeaderMap = status.metadata_mut().as_mut();
        headers.extend(std::mem::take(metadata).into_headers());
        Err(status)
    }
}

/// The error of a write that is stored, while these `nodes` and `points` may still answer without it.
fn not_enforced(zookie: Zookie, store: Option<StoreName>, nodes: Option<String>, points: Option<String>) -> Error {
    let zookie = zookie.encode();
    let wait = ShellCommand::new("edge wait").arg(&zookie).store(store);
    let who = match (&nodes, &points) {
        (Some(nodes), Some(points)) => format!("missing nodes: {nodes}; missing edges: {points}"),
        (Some(nodes), None) => format!("missing nodes: {nodes}"),
        (None, Some(points)) => format!("missing edges: {points}"),
        (None, None) => "it is unknown which nodes or edges are missing".to_owned(),
    };
    let message = format!(
        "the write is stored, but the deadline came before it was enforced everywhere ({who}); keep waiting with \
         WaitEnforced or `{wait}`"
    );
    let mut error = Error::new(ErrorCode::NotEnforced, message).with("zookie", zookie);
    error.details.extend(nodes.map(|nodes| ("missing_nodes", nodes)));
    error.details.extend(points.map(|points| ("missing_points", points)));
    error
}

/// The number of points, and as many whole names as fit into `max_bytes`; `None` if there are no points.
fn named(points: &[PointName], max_bytes: usize) -> Option<String> {
    let (first, others) = points.split_first()?;
    let mut list = format!("{}: {first}", points.len());
    for name in others {
        if list.len() + 1 + name.as_str().len() > max_bytes {
            break;
        }
        list.push(',');
        list.push_str(name.as_str());
    }
    Some(list)
}

#[cfg(test)]
mod tests {
    use quorate_service::testing::{SCHEMA, TestNode, call};

    use super::*;

    #[test]
    fn the_strictest_request_counts_and_an_unknown_value_is_refused() {
        use AwaitEnforcement::{Always, IfRevoking, No};
        let cases: [(&[&str], &[&str], _); 11] = [
            (&[], &[], Some(No)),
            (&[], &["revoking"], Some(No)),
            (&["enforced"], &[], Some(Always)),
            (&["required"], &[], Some(Always)),
            (&["required"], &["revoking"], Some(IfRevoking)),
            (&["required"], &["never"], Some(Always)),
            (&["required", "enforced"], &["revoking"], Some(Always)),
            (&["required, required"], &["revoking"], Some(Always)),
            (&["required,required"], &["revoking, revoking"], Some(IfRevoking)),
            (&["required", "true"], &[], None),
            (&[""], &[], None),
        ];
        for (values, conditions, expected) in cases {
            let mut metadata = MetadataMap::new();
            for (name, values) in [("quorate-await", values), ("x-quorate-await-if", conditions)] {
                for value in values {
                    metadata.append(name, value.parse().expect("plain text"));
                }
            }
            assert_eq!(awaits(&metadata).ok(), expected, "{values:?}, {conditions:?}");
        }
    }

    #[tokio::test]
    async fn a_wait_that_fails_is_an_error() {
        let (_, services) = TestNode::start();
        let written = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie;
        // No wait for a write to another store can succeed.
        let foreign = Zookie { store: quorate_core::model::StoreId::new(9), ..written };
        for (awaits, zookie, expected) in [
            (AwaitEnforcement::No, written, Ok(None)),
            (AwaitEnforcement::IfRevoking, written, Ok(Some("true"))),
            (AwaitEnforcement::Always, written, Ok(Some("true"))),
            (AwaitEnforcement::IfRevoking, foreign, Err(Some("false"))),
            (AwaitEnforcement::Always, foreign, Err(Some("false"))),
        ] {
            let answer = awaits.wait_and_answer(&services, call(), zookie, Response::new(())).await;
            let found = answer.as_ref().map(Response::metadata).map_err(Status::metadata);
            assert_eq!(found.map(header).map_err(header), expected, "{awaits:?}");
        }
    }

    fn header(metadata: &MetadataMap) -> Option<&str> {
        metadata.get("quorate-enforced").map(|value| value.to_str().expect("text"))
    }

    #[test]
    fn some_of_the_points_are_named() {
        let of = |count: usize| {
            let name = |at| PointName::new(&format!("gate-{at}")).expect("valid");
            named(&(0..count).map(name).collect::<Vec<_>>(), MAX_LIST_BYTES)
        };
        assert_eq!(of(0), None);
        assert_eq!(of(2).expect("two"), "2: gate-0,gate-1");
        let many = of(2000).expect("many");
        assert!(many.starts_with("2000: gate-0,") && many.ends_with(",gate-124"), "{many}");
    }

    #[test]
    fn the_headers_about_the_largest_fleet_leave_room_in_the_default_buffer_of_nginx() {
        const ROOM_FOR_OTHER_HEADERS: usize = 1024;
        let name = |at: usize| PointName::new(&format!("{at:063}")).expect("valid");
        let fleet: Vec<PointName> = (0..quorate_core::model::limits::POINTS).map(name).collect();
        let list = |max_bytes| named(&fleet, max_bytes).expect("there are points");
        assert!(2 * list(MAX_LIST_BYTES).len() + ROOM_FOR_OTHER_HEADERS <= 4096);

        let list = list(MAX_LIST_BYTES_IN_ERROR);
        let (lineage, revision) = (quorate_core::model::Lineage(7), quorate_core::model::Revision::new(1 << 40));
        let zookie = Zookie { lineage, shard: 0, revision, store: quorate_core::model::StoreId::new(9) };
        let mut headers = HeaderMap::new();
        let error = to_status(not_enforced(zookie, None, Some("1,2,3,4,5,6,7".to_owned()), Some(list.clone())));
        error.add_header(&mut headers).expect("valid");
        let of_error: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        assert!(of_error + 2 * list.len() + ROOM_FOR_OTHER_HEADERS <= 4096, "{of_error}");
    }
}
