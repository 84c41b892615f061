//! Opens gRPC channels whose host names are looked up by the [`Resolver`].

use std::net::IpAddr;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint, Error};

use crate::resolver::{Resolver, TcpConnector};

/// The host that tonic reports for a Unix socket.
const UNIX_SOCKET_HOST: &str = "tonic";

/// Like [`Endpoint::connect_lazy`].
pub fn lazy_channel(endpoint: &Endpoint) -> Channel {
    match with_resolver(endpoint) {
        Some((endpoint, tcp)) => endpoint.connect_with_connector_lazy(tcp),
        None => endpoint.connect_lazy(),
    }
}

/// Like [`Endpoint::connect`].
pub async fn connect_channel(endpoint: &Endpoint) -> Result<Channel, Error> {
    match with_resolver(endpoint) {
        Some((endpoint, tcp)) => endpoint.connect_with_connector(tcp).await,
        None => endpoint.connect().await,
    }
}

/// Moves the settings for TCP from `endpoint` to a connector; `None` if there is no name to look up.
fn with_resolver(endpoint: &Endpoint) -> Option<(Endpoint, TcpConnector)> {
    let is_name = |host: &&str| *host != UNIX_SOCKET_HOST && !host.starts_with('[') && host.parse::<IpAddr>().is_err();
    endpoint.uri().host().filter(is_name)?;
    let mut tcp = Resolver::shared().connector();
    tcp.set_nodelay(endpoint.get_tcp_nodelay());
    tcp.set_keepalive(endpoint.get_tcp_keepalive());
    tcp.set_keepalive_interval(endpoint.get_tcp_keepalive_interval());
    tcp.set_keepalive_retries(endpoint.get_tcp_keepalive_retries());
    tcp.set_connect_timeout(endpoint.get_connect_timeout());
    // Around a connector of ours, the endpoint's timeout would include the lookup.
    Some((endpoint.clone().connect_timeout(Duration::MAX), tcp))
}
