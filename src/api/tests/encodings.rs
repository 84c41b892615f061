//! Tests compressed gRPC requests, in each encoding.

use http::{HeaderMap, Response};
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use tower::ServiceExt as _;

use super::*;

/// `CheckPermission` of `document:plan#view@user:tom`, fully consistent, as AuthZed's Go client compresses it.
const CHECK: &[u8] = include_bytes!("../s2/check.s2");

/// The server's answer to one message compressed with `encoding`.
async fn call(server: &Server, path: &str, encoding: &str, message: &[u8]) -> (HeaderMap, Vec<u8>) {
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    let body = tonic::body::Body::new(Full::from([&[u8::from(encoding != "identity")], &length[..], message].concat()));
    let request = http::Request::post(format!("/{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", encoding)
        .header("authorization", format!("Bearer {KEY}"))
        .body(body);
    let response: Response<tonic::body::Body> =
        server.channel.clone().oneshot(request.expect("a request")).await.expect("it is answered");
    let (parts, body) = response.into_parts();
    let collected = body.collect().await.expect("whole");
    let mut headers = parts.headers;
    headers.extend(collected.trailers().cloned().unwrap_or_default());
    (headers, collected.to_bytes().to_vec())
}

#[tokio::test]
async fn a_message_that_cannot_be_decoded_is_refused_with_the_name_of_its_type() {
    let (_, server) = Server::member().await;
    // Field 1 as a number, where both requests have a message.
    for method in ["CheckPermission", "LookupResources"] {
        let path = format!("authzed.api.v1.PermissionsService/{method}");
        let (headers, body) = call(&server, &path, "identity", &[0x08, 0x01]).await;
        let status = tonic::Status::from_header_map(&headers).expect("the call has ended");
        assert_eq!((status.code(), body.len()), (tonic::Code::Internal, 0), "{status}");
        assert!(status.message().contains(&format!("{method}Request.consistency")), "{status}");
    }
}

#[tokio::test]
async fn every_service_accepts_the_s2_compression_of_the_go_client() {
    let (_, server) = Server::member().await;
    server.schema().write_schema(wire::WriteSchemaRequest { schema: SCHEMA.to_owned() }).await.expect("valid");
    let viewer = write(Operation::Create, "document:plan", "viewer", "user:tom");
    server.permissions(Some(KEY)).write_relationships(viewer).await.expect("valid");

    let (headers, body) = call(&server, "authzed.api.v1.PermissionsService/CheckPermission", "s2", CHECK).await;
    assert_eq!(headers["grpc-status"], "0", "{headers:?}");
    let answer = wire::CheckPermissionResponse::decode(&body[5..]).expect("a message");
    assert_eq!(answer.permissionship(), Permissionship::HasPermission);

    // These messages are empty, also when compressed.
    for path in
        ["authzed.api.v1.SchemaService/ReadSchema", "quorate.v1.ClusterService/Status", "grpc.health.v1.Health/Check"]
    {
        let (headers, _) = call(&server, path, "s2", &[]).await;
        assert_eq!(headers["grpc-status"], "0", "{path}: {headers:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn an_unknown_encoding_is_refused_with_the_supported_ones() {
    let (_, server) = Server::member().await;
    for path in ["authzed.api.v1.SchemaService/ReadSchema", "grpc.health.v1.Health/Check"] {
        let (headers, _) = call(&server, path, "lzma", &[]).await;
        assert_eq!(headers["grpc-status"], "12", "{path}: {headers:?}");
        assert_eq!(headers["grpc-accept-encoding"], "s2,gzip,identity", "{path}");
    }
    server.stop().await;
}
