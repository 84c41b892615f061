//! The gRPC connection of `quorate bench` to one node: sends an operation, and verifies the response.
//!
//! Requests are encoded beforehand and sent as bytes. Only the needed fields of a response are decoded.

use std::marker::PhantomData;
use std::time::Duration;

use http::uri::PathAndQuery;
use prost::Message;
use prost::bytes::{BufMut, Bytes};
use quorate_cli_common::tls::GrpcEndpoint;
use quorate_core::model::limits;
use quorate_wire::metadata;
use tonic::client::Grpc;
use tonic::codec::{Codec, EncodeBuf, Encoder};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Extensions, Request, Response, Status};
use tonic_prost::ProstDecoder;

use super::messages::{
    BulkCheckResponse, CheckResponse, HealthResponse, ImportResponse, LookupResponse, OpenfgaCheckResponse,
    PutResponse, RangeResponse, WriteResponse,
};
use super::operation::{
    Call, Listing, Operation, verify_bulk, verify_check, verify_health, verify_import, verify_openfga_check,
    verify_range,
};

/// How an operation that was answered came out.
#[derive(Debug)]
pub(super) enum OperationResult {
    /// The expected answer; for a write, with its zookie.
    Right(Option<String>),
    /// A wrong answer, with a description.
    Wrong(String),
}

/// What every request carries besides its body.
#[derive(Debug, Clone)]
pub(super) struct RequestMetadata(MetadataMap);

impl RequestMetadata {
    pub(super) fn new(
        authorization: Option<MetadataValue<Ascii>>,
        store: Option<MetadataValue<Ascii>>,
        timeout: Duration,
    ) -> Self {
        let mut request = Request::new(());
        request.set_timeout(timeout);
        if let Some(value) = authorization {
            request.metadata_mut().insert("authorization", value);
        }
        if let Some(value) = store {
            request.metadata_mut().insert(metadata::STORE, value);
        }
        Self(request.into_parts().0)
    }

    /// The same for writes that wait until every enforcement point decides by them.
    pub(super) fn awaiting(mut self) -> Self {
        self.0.insert(metadata::AWAIT, MetadataValue::from_static("required"));
        self
    }

    fn request<T>(&self, body: T) -> Request<T> {
        Request::from_parts(self.0.clone(), Extensions::new(), body)
    }

    /// A request for a stream, which goes on for as long as it is wanted.
    pub(super) fn stream<T>(&self, body: T) -> Request<T> {
        let mut request = self.request(body);
        request.metadata_mut().remove("grpc-timeout");
        request
    }

    /// What is wrong with the answer to a write, where it says that it did not wait for all points.
    fn verify_enforced(&self, answer: &MetadataMap) -> Result<(), String> {
        if !self.0.contains_key(metadata::AWAIT)
            || answer.get(metadata::ENFORCED).is_some_and(|actual| actual == "true")
        {
            return Ok(());
        }
        let missing = answer.get(metadata::MISSING_POINTS).and_then(|missing| missing.to_str().ok());
        Err(format!("written, but not every enforcement point decides by it; missing {}", missing.unwrap_or("unknown")))
    }
}

/// One connection. Clones share it.
#[derive(Clone)]
pub(super) struct NodeConnection {
    grpc: Grpc<Channel>,
    metadata: RequestMetadata,
}

impl NodeConnection {
    /// A connection to `endpoint`, which is made when it is first used, on the runtime that this is called on.
    pub(super) fn new(endpoint: &GrpcEndpoint, metadata: RequestMetadata) -> Self {
        let grpc = Grpc::new(endpoint.connect_lazy()).max_decoding_message_size(limits::MESSAGE_BYTES);
        Self { grpc, metadata }
    }

    /// Makes the call, and compares the response with the expected answer.
    pub(super) async fn perform(&mut self, operation: &Operation) -> Result<OperationResult, Status> {
        let expected = &operation.expected;
        let verified = match operation.call {
            Call::Health => verify_health(&self.unary::<HealthResponse>(operation).await?),
            Call::Check => verify_check(expected, &self.unary::<CheckResponse>(operation).await?),
            Call::OpenfgaCheck => verify_openfga_check(expected, &self.unary::<OpenfgaCheckResponse>(operation).await?),
            Call::BulkCheck => verify_bulk(expected, &self.unary::<BulkCheckResponse>(operation).await?)?,
            Call::EtcdRange => verify_range(expected, &self.unary::<RangeResponse>(operation).await?),
            Call::EtcdPut | Call::EtcdTransaction => self.unary::<PutResponse>(operation).await.map(|_| Ok(()))?,
            Call::Import => verify_import(expected, &self.import(operation).await?),
            Call::LookupResources | Call::LookupSubjects => self.list(operation).await?,
            Call::Write => {
                let answer = self.answer::<WriteResponse>(operation).await?;
                if let Err(wrong) = self.metadata.verify_enforced(answer.metadata()) {
                    return Ok(OperationResult::Wrong(wrong));
                }
                return Ok(match answer.into_inner().at {
                    Some(token) => OperationResult::Right(Some(token.token)),
                    None => OperationResult::Wrong("written without a zookie".to_owned()),
                });
            }
        };
        Ok(verified.map_or_else(OperationResult::Wrong, |()| OperationResult::Right(None)))
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.grpc.ready().await.map_err(|error| Status::unavailable(format!("no connection: {error}")))
    }

    async fn unary<A: Message + Default + Send + 'static>(&mut self, operation: &Operation) -> Result<A, Status> {
        Ok(self.answer(operation).await?.into_inner())
    }

    async fn answer<A>(&mut self, operation: &Operation) -> Result<Response<A>, Status>
    where
        A: Message + Default + Send + 'static,
    {
        self.ready().await?;
        let request = self.metadata.request(operation.body.clone());
        self.grpc.unary(request, path(operation.call), BytesCodec::<A>::new()).await
    }

    async fn import(&mut self, operation: &Operation) -> Result<ImportResponse, Status> {
        self.ready().await?;
        let request = self.metadata.request(tokio_stream::once(operation.body.clone()));
        let answer =
            self.grpc.client_streaming(request, path(operation.call), BytesCodec::<ImportResponse>::new()).await?;
        Ok(answer.into_inner())
    }

    async fn list(&mut self, operation: &Operation) -> Result<Verification, Status> {
        self.ready().await?;
        let mut listing = match Listing::new(&operation.expected) {
            Ok(listing) => listing,
            Err(wrong) => return Ok(Err(wrong)),
        };
        let request = self.metadata.request(operation.body.clone());
        let answer =
            self.grpc.server_streaming(request, path(operation.call), BytesCodec::<LookupResponse>::new()).await?;
        let mut found = answer.into_inner();
        while let Some(one) = found.message().await? {
            if let Err(wrong) = listing.add(&one) {
                return Ok(Err(wrong));
            }
        }
        Ok(listing.finish())
    }
}

/// An answer is right, or the text says how the answer is wrong.
type Verification = Result<(), String>;

fn path(call: Call) -> PathAndQuery {
    PathAndQuery::from_static(call.path())
}

/// Bytes out, a message in.
struct BytesCodec<A>(PhantomData<A>);

impl<A> BytesCodec<A> {
    fn new() -> Self {
        Self(PhantomData)
    }
}

impl<A: Message + Default + Send + 'static> Codec for BytesCodec<A> {
    type Encode = Bytes;
    type Decode = A;
    type Encoder = BytesEncoder;
    type Decoder = ProstDecoder<A>;

    fn encoder(&mut self) -> Self::Encoder {
        BytesEncoder
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::default()
    }
}

/// Copies bytes that are a message already.
struct BytesEncoder;

impl Encoder for BytesEncoder {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&item);
        Ok(())
    }
}
