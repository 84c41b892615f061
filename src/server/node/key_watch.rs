//! Watches a node's keys: when the next one expires, and whether the members have the same key files and configured keys. A
//! removed key still works at a node that missed the new file, so the leader compares digests, and warns of a lasting difference.
//!
//! Invariant: a digest goes only to other nodes, since a key that a person has invented could be guessed from it. It follows the
//! member's status as a field that the API's message lacks, and so is dropped wherever that status is decoded.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message as _;
use quorate_core::model::NodeId;
use quorate_raft::{MemberReport, Role};
use quorate_runtime::security::{Expiry, Keyring};
use quorate_runtime::telemetry::{KeyKindLabels, METRICS, Warning, WarningKind};
use quorate_service::Services;

use super::lifecycle::Node;

const INTERVAL: Duration = Duration::from_secs(3);
/// A new file takes some time to reach all nodes, and each reads it within 30 seconds.
const TOLERATED: Duration = Duration::from_secs(60);

/// What follows the status in the report to another node. Earlier versions send none.
#[derive(Clone, PartialEq, prost::Message)]
struct KeyDigest {
    #[prost(bytes = "vec", tag = "10000")]
    digest: Vec<u8>,
}

/// Adds the digest of this node's keys to its encoded status.
pub(super) fn with_digest(mut report: Vec<u8>, keyring: &Keyring) -> Vec<u8> {
    report.extend(KeyDigest { digest: keyring.digest().to_vec() }.encode_to_vec());
    report
}

/// Runs for ever.
pub(super) async fn watch_keys(node: &Node, services: &Services, keyring: &Keyring) -> Infallible {
    let replica = &node.membership().await.replica;
    loop {
        for (kind, next) in [("file", keyring.next_expiry()), ("cluster", services.keys.next_expiry().map(Expiry::at))]
        {
            match next {
                Some(expiry) => {
                    _ = METRICS.key_expiry.get_or_create(&KeyKindLabels { kind }).set(expiry.seconds() as f64)
                }
                None => _ = METRICS.key_expiry.remove(&KeyKindLabels { kind }),
            }
        }
        tokio::time::sleep(INTERVAL).await;
        let leads = replica.status().role == Role::Leader;
        let reports = if leads { replica.ask_members(INTERVAL).await } else { Vec::new() };
        node.key_differences.record(&keyring.digest(), &reports, Instant::now());
    }
}

/// The members whose keys differ from those of this node, while it leads; and since when.
#[derive(Debug, Default)]
pub(super) struct KeyDifferences(Mutex<BTreeMap<NodeId, Instant>>);

impl KeyDifferences {
    /// A member that does not answer stays as it was.
    fn record(&self, own: &[u8], reports: &[MemberReport], now: Instant) {
        let mut differing = self.0.lock();
        differing.retain(|node_id, _| reports.iter().any(|report| report.node_id == *node_id));
        for MemberReport { node_id, report } in reports {
            let Some(KeyDigest { digest }) = report.as_deref().ok().and_then(|it| KeyDigest::decode(it).ok()) else {
                continue;
            };
            if digest.is_empty() || digest == own {
                differing.remove(node_id);
            } else {
                differing.entry(*node_id).or_insert(now);
            }
        }
    }

    pub(super) fn warning(&self, now: Instant) -> Option<Warning> {
        let differing = self.0.lock();
        let lasting = differing.iter().filter(|(_, since)| now.saturating_duration_since(**since) >= TOLERATED);
        let nodes: Vec<String> = lasting.map(|(node_id, _)| format!("node {node_id}")).collect();
        (!nodes.is_empty()).then(|| {
            WarningKind::KeysDiffer.says(format!(
                "its key file or client.keys differ from those of {}, so a removed key may still work: give every node the same",
                nodes.join(", ")
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::quorate::v1::StatusResponse;

    use super::*;

    #[test]
    fn only_a_difference_that_lasts_is_a_warning_and_no_client_gets_a_digest() {
        let status = StatusResponse { node_id: 2, ..StatusResponse::default() }.encode_to_vec();
        let ring = |keys: &[&str]| Keyring::new(keys, None).expect("there are keys");
        let report = |node_id, keys: Option<&[&str]>| MemberReport {
            node_id: NodeId(node_id),
            report: Ok(keys.map_or_else(|| status.clone(), |keys| with_digest(status.clone(), &ring(keys)))),
        };
        let (own, start, differences) = (ring(&["a", "b"]).digest(), Instant::now(), KeyDifferences::default());
        let reports = [report(2, Some(&["b", "a"])), report(3, Some(&["a"])), report(4, None)];
        differences.record(&own, &reports, start);
        differences.record(&own, &reports, start + TOLERATED / 2);
        assert_eq!(differences.warning(start + TOLERATED / 2), None);
        let text = differences.warning(start + TOLERATED).expect("it has lasted").text;
        assert!(text.contains("those of node 3, so"), "{text}");
        differences.record(&own, &[report(3, Some(&["a", "b"]))], start + TOLERATED);
        assert_eq!(differences.warning(start + TOLERATED), None);

        let passed_on = StatusResponse::decode(&with_digest(status.clone(), &ring(&["a"]))[..]).expect("a status");
        assert_eq!(passed_on.encode_to_vec(), status);
    }
}
