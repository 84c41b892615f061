//! Tests mutual TLS at an edge (a sidecar), for Envoy's `ext_authz` and for checks. The edge's certificate and rules
//! are replaced while it runs.

use std::fs;
use std::path::Path;

use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::TUPLE;
use super::process::Edge;
use crate::harness::{Authority, Cluster, Fault, KEY, SETTLE_LIMIT, eventually, touch};

/// The parts of `envoy.service.auth.v3` that a gateway sends and reads.
mod envoy {
    use std::collections::HashMap;

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct CheckRequest {
        #[prost(message, optional, tag = "1")]
        pub(super) attributes: Option<Attributes>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Attributes {
        #[prost(message, optional, tag = "4")]
        pub(super) request: Option<Attributed>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Attributed {
        #[prost(message, optional, tag = "2")]
        pub(super) http: Option<Http>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Http {
        #[prost(string, tag = "2")]
        pub(super) method: String,
        #[prost(map = "string, string", tag = "3")]
        pub(super) headers: HashMap<String, String>,
        #[prost(string, tag = "4")]
        pub(super) path: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct CheckResponse {
        #[prost(message, optional, tag = "1")]
        pub(super) status: Option<Code>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Code {
        #[prost(int32, tag = "1")]
        pub(super) code: i32,
    }
}

/// Whether Envoy would let `user` have `path`.
async fn passes(channel: &Channel, user: &str, path: &str) -> Result<bool, Status> {
    let headers = [("x-user".to_owned(), user.to_owned())].into();
    let http = envoy::Http { method: "GET".to_owned(), headers, path: path.to_owned() };
    let attributes = envoy::Attributes { request: Some(envoy::Attributed { http: Some(http) }) };
    let mut client = Grpc::new(channel.clone());
    client.ready().await.map_err(|error| Status::unavailable(format!("{error:?}")))?;
    let path = PathAndQuery::from_static("/envoy.service.auth.v3.Authorization/Check");
    let request = Request::new(envoy::CheckRequest { attributes: Some(attributes) });
    let codec = ProstCodec::<envoy::CheckRequest, envoy::CheckResponse>::default();
    let answer = client.unary(request, path, codec).await?.into_inner();
    // Without a status, Envoy lets a request pass.
    Ok(answer.status.is_none_or(|status| status.code == 0))
}

/// A connection that trusts `ca`, and shows the certificate `name` of the directory.
async fn connect(edge: &Edge, ca: &Authority, name: Option<&str>) -> Result<Channel, tonic::transport::Error> {
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca.pem())).domain_name("localhost");
    if let Some(name) = name {
        let read = |kind: &str| fs::read(edge.home.path().join(format!("{name}.{kind}"))).expect("it was issued");
        tls = tls.identity(Identity::from_pem(read("pem"), read("key")));
    }
    let endpoint = Endpoint::from_shared(format!("https://{}", edge.address)).expect("valid");
    endpoint.tls_config(tls)?.connect().await
}

fn rule(path: &str) -> String {
    format!(
        "subject = \"user:{{header:x-user}}\"\ntrusted_headers = [\"x-user\"]\n\
         [[rule]]\npath = \"{path}\"\nresource = \"document:{{id}}\"\n\
         permission = \"view\"\n"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_accepts_client_certificates_and_reloads_its_certificate_and_rules() {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    let servers = Authority::new();
    let clients = Authority::new();
    let next = Authority::new();
    let home = tempfile::tempdir().expect("a directory");
    let write = |directory: &Path, name: &str, text: &str| fs::write(directory.join(name), text).expect("writable");
    servers.issue(home.path(), "edge");
    clients.issue(home.path(), "envoy");
    servers.issue(home.path(), "stranger");
    write(home.path(), "clients.pem", &clients.pem());
    write(home.path(), "rules.toml", &rule("/documents/{id}"));
    let file = |name: &str| home.path().join(name).display().to_string();
    let flags =
        ["--tls-certificate", &file("edge.pem"), "--tls-key", &file("edge.key"), "--tls-ca", &file("clients.pem")]
            .map(str::to_owned);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let edge = Edge::in_directory(home, &cluster.nodes[0].client_address, KEY, &flags).await.ready().await;

    let envoy = connect(&edge, &servers, Some("envoy")).await.expect("both know each other");
    let decision = async |user: &str, path: &str| passes(&envoy, user, path).await.map_err(|status| status.code());
    assert_eq!(decision("tom", "/documents/plan").await, Ok(true));
    for (user, path) in [("eve", "/documents/plan"), ("tom", "/others/plan"), ("tom", "/documents/../documents/plan")] {
        assert_eq!(decision(user, path).await, Ok(false), "{user} {path}");
    }
    for (who, name) in [("nobody", None), ("a stranger", Some("stranger"))] {
        // The refusal may come after the connection seems to be there.
        let answered = match connect(&edge, &servers, name).await {
            Ok(channel) => passes(&channel, "tom", "/documents/plan").await.is_ok(),
            Err(_) => false,
        };
        assert!(!answered, "{who} is answered");
    }
    connect(&edge, &next, Some("envoy")).await.expect_err("the edge is not who it should be");

    // Rules that are wrong change nothing, and the log says so; good ones count at once.
    let directory = edge.home.path();
    write(directory, "rules.toml", "[[rule]]\npath = 7\n");
    edge.inflict(Fault::Hangup);
    eventually("the log names the fault", SETTLE_LIMIT, async || {
        if edge.log().contains("rules.toml:2:8") { Ok(()) } else { Err(edge.log()) }
    })
    .await;
    assert_eq!(decision("tom", "/documents/plan").await, Ok(true));
    write(directory, "rules.toml", &rule("/files/{id}"));
    next.issue(directory, "edge");
    edge.inflict(Fault::Hangup);
    eventually("the new rules are in force", SETTLE_LIMIT, async || match decision("tom", "/files/plan").await {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?} {}", edge.log())),
    })
    .await;
    assert_eq!(decision("tom", "/documents/plan").await, Ok(false));
    let renewed = eventually("the new certificate is shown", SETTLE_LIMIT, async || {
        connect(&edge, &next, Some("envoy")).await.map_err(|error| format!("{error:?} {}", edge.log()))
    })
    .await;
    assert!(passes(&renewed, "tom", "/files/plan").await.expect("an answer"));
}
