//! Tests lists and watches over HTTP/1.0, in which the end of the connection is the end of an answer.

use http::{StatusCode, Version};
use quorate_core::model::{TimestampMs, Tuple};
use quorate_service::testing::key;

use super::Site;

const READ: &str = r#"{"consistency":{"fullyConsistent":true},"relationshipFilter":{"resourceType":"document"}}"#;

#[tokio::test]
async fn over_http_1_0_a_list_has_a_length_or_the_status_of_an_error() {
    let site = Site { version: Version::HTTP_10, ..Site::start().await };
    let whole = site.post("/v1/relationships/read", READ).await;
    assert_eq!((whole.code, whole.lines().len()), (StatusCode::OK, 2));
    assert_eq!(whole.headers["content-length"], whole.text.len().to_string());

    let mut beyond = Tuple::unqualified(key("document:aa#viewer@user:b"));
    beyond.qualifiers.expires_at = Some(TimestampMs(u64::MAX / 2)); // JSON has no such time.
    site.node.put(beyond);
    let failed = site.post("/v1/relationships/read", READ).await;
    assert!(!failed.code.is_success() && failed.json()["error"].is_object(), "{failed:?}");
}

#[tokio::test]
async fn over_http_1_0_a_watch_is_refused() {
    let site = Site { version: Version::HTTP_10, ..Site::start().await };
    let refused = site.post("/v1/watch", "{}").await;
    assert!(refused.code == StatusCode::BAD_REQUEST && refused.text.contains("proxy_http_version"), "{refused:?}");
}
