//! Sockets and files that nodes, edges and connectors share: listeners with certificates that reload, the HTTP client,
//! DNS lookups, files that are replaced atomically, tables of metrics, the time of day and the environment.
//!
//! This crate does not depend on any message, API key or setting of Quorate.

pub mod atomic_file;
pub mod http2_limits;

mod certificate;
mod client_tls;
mod environment;
mod grpc_channel;
mod http_client;
mod http_listener;
mod http_url;
mod listener;
mod metric_table;
mod proxy;
mod public_address;
mod resolver;
mod timed_stream;
mod wall_clock;

pub use certificate::{Certificate, LoadedCertificate, Pem, TlsError, TlsFault, TlsFiles};
pub use client_tls::{ClientTlsError, client_config, fingerprint, pinned_client_config};
pub use environment::variable;
pub use grpc_channel::{connect_channel, lazy_channel};
pub use http_client::{HttpClient, HttpError};
pub use http_listener::{HttpListener, HttpService};
pub use http_url::{HttpUrl, HttpUrlError, is_loopback};
pub use listener::{AcceptedConnection, HANDSHAKE_TIMEOUT, HandshakeError, ServerStream, TlsListener};
pub use metric_table::{SecondsGauge, gauge_value, metrics_text, zeroed_family};
pub use proxy::{Proxy, ProxyError};
pub use public_address::PublicAddress;
pub use resolver::{Resolver, TcpConnector};
pub use timed_stream::{StreamTimeout, TimedStream};
pub use wall_clock::wall_clock;

type BoxError = Box<dyn std::error::Error + Send + Sync>;
