//! Serves SpiceDB's gRPC protocol, `authzed.api.v1`, on top of the service layer. This file builds the `Call` of a
//! request: its store, deadlines and required freshness.

pub(crate) mod convert;
mod experimental;
mod permissions;
mod schema;
mod watch;

use std::time::Instant;

pub(super) use convert::{
    from_answered, from_content_change, from_update, to_consistency, to_filter, to_preconditions, to_zed_token,
};
pub(super) use experimental::Experimental;
use http::Extensions;
pub(super) use permissions::Permissions;
use quorate_convert::{RequiredFreshness, StalenessBound};
use quorate_core::model::{Error, Language, Revision, StoreId};
use quorate_service::{Call, Consistency, Past, Services};
use quorate_wire::authzed::v1 as wire;
pub(super) use schema::Schema;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};
pub(super) use watch::Watch;

use super::call_info::CallInfo;
use super::deadline::{MAX_STREAM_DURATION, deadline, stream_deadline};
use super::headers::is_read;
use super::store_selector::StoreSelector;
use super::to_status;

/// Reads the data of a request besides its message. The protocol has no field for a store, so the metadata names it.
pub(super) fn call<'s, T>(
    services: &'s Services,
    request: &Request<T>,
) -> impl Future<Output = Result<Call, Status>> + Send + use<'s, T> {
    let store = StoreSelector::from_request(request.metadata(), request.extensions());
    let call = call_with_freshness(services, request, None);
    async move {
        let (call, required) = call.map_err(to_status)?;
        // The store may be one that the zookie's write has created.
        services.await_zookies(call).await.map_err(to_status)?;
        let call = store.reach(services, call).await?;
        with_applied_zookies(services, call, &required).await.map_err(to_status)
    }
}

/// Like [`call`], for a read whose message has a consistency mode in `field`. Returns the request with the mode that its
/// message and headers ask for together. The use case waits for the state.
pub(super) async fn read_call<T>(
    services: &Services,
    mut request: Request<T>,
    field: fn(&mut T) -> &mut Option<wire::Consistency>,
) -> Result<(Call, Request<T>), Status> {
    let required = RequiredFreshness::of_request(&mut request, field).map_err(to_status)?;
    let call = services.with_freshness(cluster_call(services, &request), &required).map_err(to_status)?;
    let store = StoreSelector::from_request(request.metadata(), request.extensions());
    let call = store.reach(services, call).await?;
    Ok((services.with_zookies(call, &required).await.map_err(to_status)?, request))
}

/// [`cluster_call`] with the freshness that the headers require beside the message's `own` mode, if the call is a read.
/// [`Services::with_zookies`] must follow, once the store is known.
pub(super) fn call_with_freshness<T>(
    services: &Services,
    request: &Request<T>,
    own: Option<Consistency>,
) -> Result<(Call, RequiredFreshness), Error> {
    let call = cluster_call(services, request);
    if !request.extensions().get::<CallInfo>().and_then(|called| called.method).is_some_and(is_read) {
        return Ok((call, RequiredFreshness::default()));
    }
    let required = RequiredFreshness::resolve(own, request.metadata())?;
    Ok((services.with_freshness(call, &required)?, required))
}

async fn with_applied_zookies(services: &Services, call: Call, required: &RequiredFreshness) -> Result<Call, Error> {
    let call = services.with_zookies(call, required).await?;
    services.await_zookies(call).await.map(|()| call)
}

/// The same, once this node has applied the zookies in the headers: not every read takes a read context.
pub(super) fn fresh_call<'s, T>(
    services: &'s Services,
    request: &Request<T>,
) -> impl Future<Output = Result<Call, Error>> + Send + use<'s, T> {
    let call = call_with_freshness(services, request, None);
    async move {
        let (call, required) = call?;
        with_applied_zookies(services, call, &required).await
    }
}

/// Like [`call`], for a call that is not about a store. Anything that it reads or writes in a store is in the default
/// one.
pub(super) fn cluster_call<T>(services: &Services, request: &Request<T>) -> Call {
    let (headers, extensions) = (request.metadata().as_ref(), request.extensions());
    let deadline = deadline(headers, extensions, services.request_timeout());
    let stream_deadline = stream_deadline(headers, extensions);
    let method = request.extensions().get::<CallInfo>().and_then(|called| called.method);
    Call {
        store: StoreId::DEFAULT,
        language: Language::Spicedb,
        deadline,
        stream_deadline,
        staleness: StalenessBound::None,
        is_full: false,
        at_least: Revision::ZERO,
        has_other_cluster: false,
        zookie_version: None,
        version: None,
        past: request.extensions().get().copied().unwrap_or_default(),
        store_use: method.map(|method| method.store_use()).unwrap_or_default(),
    }
}

/// Like [`call`], for calls that last as long as their stream. Each step has the time limit of one request. Without a
/// limit from the client, the whole call may last as long as data arrives.
async fn long_call(services: &Services, metadata: &MetadataMap, extensions: &Extensions) -> Result<Call, Status> {
    let stream_deadline = stream_deadline(metadata.as_ref(), extensions);
    let end = stream_deadline.unwrap_or_else(|| Instant::now() + MAX_STREAM_DURATION);
    // Finding the store is the first step.
    let deadline = end.min(Instant::now() + services.request_timeout());
    let store = StoreId::DEFAULT;
    let language = Language::Spicedb;
    let (staleness, is_full, at_least) = (StalenessBound::None, false, Revision::ZERO);
    let call = Call {
        store,
        language,
        deadline,
        stream_deadline,
        staleness,
        is_full,
        at_least,
        has_other_cluster: false,
        zookie_version: None,
        version: None,
        past: Past::default(),
        store_use: Default::default(),
    };
    let call = StoreSelector::from_request(metadata, extensions).reach(services, call).await?;
    Ok(Call { deadline: end, ..call })
}

#[cfg(test)]
mod tests {
    use quorate_service::testing::TestNode;

    use super::*;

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
