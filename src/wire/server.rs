//! Serves the calls that take one request message, for all generated servers.
//!
//! tonic's server is generic over the messages and the handler of a call, so each call would compile its own 25 kB of it. Here,
//! tonic gets the same types from every call. `build/wire/build.rs` makes the generated code use this module.

use tonic::body::Body;
use tonic::codec::EnabledCompressionEncodings;
use tonic::codegen::tokio_stream::StreamExt as _;
use tonic::codegen::{Body as HttpBody, BoxFuture, BoxStream, Bytes, Pin, StdError, http};
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status};

use crate::codec::{AnyCodec, AnyMessage, CallMessage, MessageCodec};

type HttpAnswer = Pin<Box<dyn Future<Output = http::Response<Body>> + Send>>;
type UnaryAnswer = BoxFuture<Response<Bytes>, Status>;
type StreamAnswer = BoxFuture<Response<BoxStream<Bytes>>, Status>;

/// The settings of a generated server, by the names that its code has for them.
pub(crate) struct Settings {
    pub(crate) accept_compression_encodings: EnabledCompressionEncodings,
    pub(crate) send_compression_encodings: EnabledCompressionEncodings,
    pub(crate) max_decoding_message_size: Option<usize>,
    pub(crate) max_encoding_message_size: Option<usize>,
}

impl Settings {
    fn server(self, codec: AnyCodec) -> Grpc<AnyCodec> {
        Grpc::new(codec)
            .apply_compression_config(self.accept_compression_encodings, self.send_compression_encodings)
            .apply_max_message_size_config(self.max_decoding_message_size, self.max_encoding_message_size)
    }
}

pub(crate) fn unary<Sent: CallMessage, Received: CallMessage, S, B>(
    settings: Settings,
    codec: MessageCodec<Sent, Received>,
    mut method: S,
    request: http::Request<B>,
) -> HttpAnswer
where
    S: UnaryService<Received, Response = Sent> + Send + 'static,
    S::Future: Send + 'static,
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let handler = move |request: Request<AnyMessage>| -> UnaryAnswer {
        let answer = UnaryService::call(&mut method, request.map(AnyMessage::into_message::<Received>));
        Box::pin(async move { answer.await.map(|response| response.map(Sent::into_bytes)) })
    };
    UnaryHandler(Box::new(handler)).serve(settings.server(codec.erased()), request)
}

pub(crate) fn server_streaming<Sent: CallMessage, Received: CallMessage, S, B>(
    settings: Settings,
    codec: MessageCodec<Sent, Received>,
    mut method: S,
    request: http::Request<B>,
) -> HttpAnswer
where
    S: ServerStreamingService<Received, Response = Sent> + Send + 'static,
    S::Future: Send + 'static,
    S::ResponseStream: Send + 'static,
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let handler = move |request: Request<AnyMessage>| -> StreamAnswer {
        let answer = ServerStreamingService::call(&mut method, request.map(AnyMessage::into_message::<Received>));
        let encode = |messages: S::ResponseStream| -> BoxStream<Bytes> {
            Box::pin(messages.map(|message: Result<Sent, Status>| message.map(Sent::into_bytes)))
        };
        Box::pin(async move { answer.await.map(|response| response.map(encode)) })
    };
    StreamHandler(Box::new(handler)).serve(settings.server(codec.erased()), request)
}

struct UnaryHandler(Box<dyn FnMut(Request<AnyMessage>) -> UnaryAnswer + Send>);

impl UnaryHandler {
    fn serve<B>(self, mut server: Grpc<AnyCodec>, request: http::Request<B>) -> HttpAnswer
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        Box::pin(async move { server.unary(self, request).await })
    }
}

impl UnaryService<AnyMessage> for UnaryHandler {
    type Response = Bytes;
    type Future = UnaryAnswer;

    fn call(&mut self, request: Request<AnyMessage>) -> UnaryAnswer {
        (self.0)(request)
    }
}

struct StreamHandler(Box<dyn FnMut(Request<AnyMessage>) -> StreamAnswer + Send>);

impl StreamHandler {
    fn serve<B>(self, mut server: Grpc<AnyCodec>, request: http::Request<B>) -> HttpAnswer
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        Box::pin(async move { server.server_streaming(self, request).await })
    }
}

impl ServerStreamingService<AnyMessage> for StreamHandler {
    type Response = Bytes;
    type ResponseStream = BoxStream<Bytes>;
    type Future = StreamAnswer;

    fn call(&mut self, request: Request<AnyMessage>) -> StreamAnswer {
        (self.0)(request)
    }
}
