//! The protocol of SpiceDB, `authzed.api.v1`, over the services.

mod convert;
mod experimental;
mod permissions;
mod schema;
mod watch;

use std::time::Instant;

pub(super) use convert::{from_answered, from_content_change, from_update, to_consistency, to_filter, to_zed_token};
pub(super) use experimental::Experimental;
use http::Extensions;
pub(super) use permissions::Permissions;
use quorate_convert::ExtraFreshness;
use quorate_core::model::{Language, StoreId};
use quorate_service::{Call, Past, Services};
pub(super) use schema::Schema;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};
pub(super) use watch::Watch;

use super::deadline::{MAX_STREAM_DURATION, deadlines, stream_deadline};
use super::headers::staleness;
use super::store_selector::StoreSelector;

/// Reads the data of a request besides its message. The protocol has no field for a store, so the metadata names it.
pub(super) fn call<'s, T>(
    services: &'s Services,
    request: &Request<T>,
) -> impl Future<Output = Result<Call, Status>> + Send + use<'s, T> {
    StoreSelector::from_request(request.metadata(), request.extensions())
        .reach(services, cluster_call(services, request))
}

/// Like [`call`], for a call that is not about a store. Anything that it reads or writes in a store is in the default
/// one.
pub(super) fn cluster_call<T>(services: &Services, request: &Request<T>) -> Call {
    let metadata = request.metadata();
    let (deadline, stream_deadline) = deadlines(metadata, services.request_timeout());
    Call {
        store: StoreId::DEFAULT,
        language: Language::Spicedb,
        deadline,
        stream_deadline,
        staleness: staleness(metadata),
        extra: ExtraFreshness::from_metadata(metadata),
        version: None,
        past: request.extensions().get().copied().unwrap_or_default(),
    }
}

/// Like [`call`], for calls that last as long as their stream. Each step has the time limit of one request. Without a
/// limit from the client, the whole call may last as long as data arrives.
async fn long_call(services: &Services, metadata: &MetadataMap, extensions: &Extensions) -> Result<Call, Status> {
    let stream_deadline = stream_deadline(metadata);
    let end = stream_deadline.unwrap_or_else(|| Instant::now() + MAX_STREAM_DURATION);
    // Finding the store is the first step.
    let deadline = end.min(Instant::now() + services.request_timeout());
    let store = StoreId::DEFAULT;
    let language = Language::Spicedb;
    let staleness = staleness(metadata);
    let extra = ExtraFreshness::from_metadata(metadata);
    let call =
        Call { store, language, deadline, stream_deadline, staleness, extra, version: None, past: Past::default() };
    let call = StoreSelector::from_request(metadata, extensions).reach(services, call).await?;
    Ok(Call { deadline: end, ..call })
}

#[cfg(test)]
mod tests {
    use quorate_service::testing::TestNode;

    use super::*;
    use crate::call_info::CallInfo;

    /// A cluster without a majority cannot find a store, and an import must fail as soon as other calls do.
    #[tokio::test]
    async fn the_store_of_a_long_call_is_found_in_the_time_of_one_request() {
        let (node, services) = TestNode::start();
        let mut metadata = MetadataMap::new();
        metadata.insert("quorate-store", "acme".parse().expect("plain text"));
        let mut extensions = Extensions::new();
        let refused = long_call(&services, &MetadataMap::new(), &extensions).await.expect_err("no key was admitted");
        assert_eq!(refused.code(), tonic::Code::Internal);
        extensions.insert(CallInfo::unlimited());
        let unknown = long_call(&services, &metadata, &extensions).await.expect_err("there is no such store");
        assert!(unknown.message().contains("there is no store acme"), "{unknown}");
        let waited = node.waited_until.lock().expect("this node may lack the entry that created it");
        assert!(waited <= Instant::now() + services.request_timeout());
        let call = long_call(&services, &MetadataMap::new(), &extensions).await.expect("it is always there");
        assert!(call.deadline > Instant::now() + MAX_STREAM_DURATION / 2);
    }
}
