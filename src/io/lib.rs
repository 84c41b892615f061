//! Sockets and files that nodes, edges and connectors share: listeners with certificates that reload, the HTTP client,
//! DNS lookups, files that are replaced atomically, tables of metrics, the time of day and the environment.
//!
//! This crate does not depend on any message, API key or setting of Quorate.

pub mod atomic_file;
pub mod http2_limits;
pub mod open_files;
pub mod process_memory;

mod certificate;
mod certificate_check;
mod certificate_fields;
mod client_tls;
mod connection;
mod connection_limits;
mod crypto_provider;
mod environment;
mod grpc_channel;
mod http_client;
mod http_listener;
mod http_url;
mod listener;
mod metric_table;
mod peer_verification;
mod pem_files;
mod proxy;
mod public_address;
mod redaction;
mod reloading;
mod resolver;
mod stream_encoding;
mod timed_stream;
mod wall_clock;

pub use certificate::{Certificate, LoadedCertificate, Pem, TlsFiles};
pub use certificate_check::{CertificateProblem, Role, Validity, first_expiry};
pub use certificate_fields::signature_digest;
pub use client_tls::{
    ClientTls, ClientTlsError, client_config, fingerprint, libpq_client_config, pinned_client_config,
    unverified_client_config,
};
pub use connection::Connection;
pub use connection_limits::{
    ConnectionEvent, ConnectionHandle, ConnectionLimiter, ConnectionLimits, ConnectionOwner, ConnectionSlot,
    MAX_UNAUTHENTICATED_CALLS, OpenCall,
};
pub use crypto_provider::crypto_provider;
pub use environment::variable;
pub use grpc_channel::GrpcEndpoint;
pub use http_client::{HttpClient, HttpError};
pub use http_listener::{HTTP1_HEADERS, HttpListener, HttpService, OwnerLookup};
pub use http_url::{HttpUrl, HttpUrlError, is_loopback};
pub use listener::{AcceptedConnection, HANDSHAKE_TIMEOUT, HandshakeError, ServerStream, TlsListener};
pub use metric_table::{SecondsGauge, gauge_value, metrics_text, zeroed_family};
pub use pem_files::{Authorities, Identity, TlsError, TlsFault, separate_pem_blocks};
pub use proxy::{Proxy, ProxyError};
pub use public_address::PublicAddress;
pub use redaction::without_secrets;
pub use reloading::{
    REFUSAL_HEADER, ReloadStatus, Reloading, note_remote_refusal, print_file_warnings_with, refused_files,
};
pub use resolver::{Resolver, TcpConnector};
pub use stream_encoding::{detach_stream, encode_detached_stream};
pub use timed_stream::{StreamTimeout, TimedStream};
pub use wall_clock::wall_clock;

type BoxError = Box<dyn std::error::Error + Send + Sync>;
