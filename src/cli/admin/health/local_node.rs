//! Connects to the node or edge on this machine, using its own configuration. Its certificate has the name that other machines
//! use, and is not verified: an attacker who can listen on its address here could do worse than fake its health.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::StatusCode;
use hyper_util::rt::TokioIo;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_io::{HttpClient, TlsFiles, unverified_client_config};
use quorate_runtime::config::{ConfigError, NodeConfig, NodeOverrides, variable};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::local_edge;

/// The variable with the node's configuration file, as for `quorate serve`.
const CONFIG: &str = "QUORATE_CONFIG";

/// Asks the node that runs with the configuration in `file`, or by default in the one that the environment names. If the
/// environment is that of an edge and not that of a node, asks the edge.
pub(super) async fn ask(file: Option<&Path>) -> Result<HealthCheckResponse, Failure> {
    let file = file.map(Path::to_owned).or_else(|| variable(CONFIG).map(PathBuf::from));
    if file.is_none() && variable("QUORATE_CLIENT_LISTEN").is_none() && local_edge::is_configured() {
        let (listen, tls) = local_edge::listener()?;
        return ask_port("edge", listen, tls).await;
    }
    let usage = |error: ConfigError| Failure::usage(error.to_string());
    let lower = file.as_deref().map(NodeOverrides::from_file).transpose().map_err(usage)?.unwrap_or_default();
    let config = NodeOverrides::from_environment().map_err(usage)?.over(lower).with_defaults();
    match ask_port("node", config.client.listen, config.client.tls()).await {
        // With mTLS, the probe presents the node's files. The node may have refused them, and a restart would then break it.
        Err(failure) if config.client.tls().is_some_and(|files| files.ca.is_some()) => {
            const HINT: &str = "with client.tls_ca, a running node can also be asked at metrics.listen, if that is set";
            ask_metrics_port(&config).await.ok_or_else(|| failure.hint(HINT))
        }
        answer => answer,
    }
}

fn unreachable(why: impl Into<String>) -> Failure {
    Failure::with_exit(Exit::Unreachable, why)
}

/// Asks the process that listens at `listen`. Messages call it by its `role`.
async fn ask_port(role: &str, listen: SocketAddr, tls: Option<TlsFiles>) -> Result<HealthCheckResponse, Failure> {
    let answer = HealthClient::new(connect(role, listen, tls).await?).check(HealthCheckRequest::default()).await;
    Ok(answer.map_err(|status| unreachable(format!("the {role} did not answer: {}", status.message())))?.into_inner())
}

async fn ask_metrics_port(config: &NodeConfig) -> Option<HealthCheckResponse> {
    let url = format!("http://{}/readyz", reachable(config.metrics.listen.address()?)).parse().ok()?;
    let client = HttpClient::direct(url, None, super::TIMEOUT);
    let status = match client.send(http::Request::default()).await.ok()?.status() {
        StatusCode::OK => ServingStatus::Serving,
        StatusCode::SERVICE_UNAVAILABLE => ServingStatus::NotServing,
        _ => return None,
    };
    Some(HealthCheckResponse { status: status.into() })
}

async fn connect(role: &str, listen: SocketAddr, tls: Option<TlsFiles>) -> Result<Channel, Failure> {
    let address = reachable(listen);
    let failed =
        |error: &dyn std::fmt::Display| unreachable(format!("the {role} at {address} does not answer: {error}"));
    // The connector decides about TLS; this address is only for messages.
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| failed(&error))?;
    let connected = match tls {
        None => endpoint.connect().await,
        Some(files) => {
            let identity = files.ca.is_some().then_some((files.certificate.as_path(), files.key.as_path()));
            let mut tls = unverified_client_config(identity)
                .map_err(|error| Failure::usage(format!("TLS cannot be used: {error}")))?;
            tls.alpn_protocols = vec![b"h2".to_vec()];
            let tls = TlsConnector::from(Arc::new(tls));
            let connector = tower::service_fn(move |_: http::Uri| {
                let tls = tls.clone();
                async move {
                    let connection = TcpStream::connect(address).await?;
                    tls.connect(ServerName::from(address.ip()), connection).await.map(TokioIo::new)
                }
            });
            endpoint.connect_with_connector(connector).await
        }
    };
    // "transport error" alone does not say what to check.
    connected.map_err(|error| {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        failed(&causes.last().unwrap_or(&error))
    })
}

/// The address at which this machine can reach its own listener.
fn reachable(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listen.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_every_address_is_asked_on_the_loopback() {
        for (listen, asked) in [
            ("0.0.0.0:50051", "127.0.0.1:50051"),
            ("[::]:50051", "[::1]:50051"),
            ("127.0.0.2:1", "127.0.0.2:1"),
            ("10.0.0.1:1", "10.0.0.1:1"),
        ] {
            let address = |text: &str| text.parse::<SocketAddr>().expect("an address");
            assert_eq!(reachable(address(listen)), address(asked));
        }
    }
}
