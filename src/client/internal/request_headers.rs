//! The gRPC headers of the client's requests: the deadline of each attempt, and metadata such as the idempotency key.

use std::fmt::Display;
use std::time::Duration;

use http::HeaderMap;
use quorate_core::model::IdempotencyKey;
use quorate_wire::metadata;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::proxy_errors::{ProxiedChannel, with_proxy_errors};

/// A channel to one node, for the generated client of any service.
pub type NodeChannel = InterceptedService<ProxiedChannel, RequestHeaders>;

/// One attempt of a call: the node that is asked, and the time that it has.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// The channel to the node, which adds nothing to requests.
    pub channel: Channel,
    /// The time that the attempt has.
    pub timeout: Duration,
}

impl Attempt {
    /// The channel to the node, with the deadline and `metadata` in every request.
    pub fn channel(&self, metadata: MetadataMap) -> NodeChannel {
        let headers = RequestHeaders { headers: metadata.into_headers(), timeout: self.timeout };
        InterceptedService::new(with_proxy_errors(self.channel.clone()), headers)
    }
}

/// Adds metadata and a deadline to a request.
#[derive(Clone)]
pub struct RequestHeaders {
    headers: HeaderMap,
    timeout: Duration,
}

impl Interceptor for RequestHeaders {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let headers: &mut HeaderMap = request.metadata_mut().as_mut();
        headers.extend(self.headers.clone());
        request.set_timeout(self.timeout);
        Ok(request)
    }
}

/// Makes a write wait until every node and edge enforces it, unless the write only grants.
pub fn ask_to_await_revocations(headers: &mut MetadataMap) {
    headers.insert(metadata::AWAIT, MetadataValue::from_static("required"));
    headers.insert(metadata::AWAIT_IF, MetadataValue::from_static(metadata::REVOKING));
}

/// A key that no other write has. It is a UUID of version 4, the form in which nodes remember the key of a suspension or an undo.
pub fn random_idempotency_key() -> IdempotencyKey {
    let digits = format!("{:032x}", rand::random::<u128>());
    let variant = 8 + rand::random::<u8>() % 4;
    let (first, second, third, fourth, last) =
        (&digits[..8], &digits[8..12], &digits[12..15], &digits[15..18], &digits[18..30]);
    IdempotencyKey::new(&format!("{first}-{second}-4{third}-{variant:x}{fourth}-{last}")).expect("a UUID is printable")
}

/// A validated name, key or id as a value of metadata. Its text must be printable ASCII.
pub fn to_metadata(value: &impl Display) -> MetadataValue<Ascii> {
    value.to_string().parse().expect("printable ASCII can be metadata")
}
