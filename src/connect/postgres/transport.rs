//! Opens the socket to a PostgreSQL server: TCP that notices a vanished peer, and TLS as the address asks for it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_io::{client_config, libpq_client_config};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::address::Address;
use super::error::PostgresError;
use crate::tls::{CA_HINT, TlsMode, certificate_remedy};

const TCP_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection ends after three unanswered keepalives, or when sent data stays unacknowledged for as long.
const KEEPALIVE: Duration = Duration::from_secs(4);
/// The message `SSLRequest`: its length, and a code in the place of the protocol's version.
const SSL_REQUEST: [[u8; 4]; 2] = [8_u32.to_be_bytes(), SSL_REQUEST_CODE.to_be_bytes()];
const SSL_REQUEST_CODE: u32 = (1234 << 16) | 5679;
/// The answer of a server that is willing to use TLS.
const SSL_ACCEPTED: u8 = b'S';

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Connects to `host` at `socket`, or else to the Unix socket in the directory `host`. Also returns the server's certificate.
pub(super) async fn connect(
    address: &Address,
    (host, port): &(String, u16),
    socket: Option<SocketAddr>,
) -> Result<(Box<dyn Stream>, Option<Vec<u8>>), PostgresError> {
    let broken = |error| address.unreachable(error);
    let Some(socket) = socket else {
        return Ok((Box::new(UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await.map_err(broken)?), None));
    };
    let mut tcp = connect_tcp(socket).await.map_err(broken)?;
    let Some(config) = tls_config(address).map_err(PostgresError::Setup)? else { return Ok((Box::new(tcp), None)) };
    tcp.write_all(SSL_REQUEST.as_flattened()).await.map_err(broken)?;
    if tcp.read_u8().await.map_err(broken)? != SSL_ACCEPTED {
        let text = format!("{host} has no TLS; on a trusted network, write sslmode=disable in the address");
        return Err(PostgresError::Setup(text));
    }
    let name = ServerName::try_from(host.clone());
    let name = name.map_err(|_| PostgresError::Setup(format!("{host:?} is not the name of a host")))?;
    let tls = TlsConnector::from(config).connect(name, tcp).await.map_err(with_remedy).map_err(broken)?;
    let certificate = tls.get_ref().1.peer_certificates().and_then(|chain| Some(chain.first()?.to_vec()));
    Ok((Box::new(tls), certificate))
}

async fn connect_tcp(socket: SocketAddr) -> io::Result<TcpStream> {
    let tcp = tokio::time::timeout(TCP_CONNECT_TIMEOUT, TcpStream::connect(socket)).await??;
    tcp.set_nodelay(true)?;
    let options = SockRef::from(&tcp);
    options.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE).with_retries(3))?;
    #[cfg(target_os = "linux")]
    options.set_tcp_user_timeout(Some(4 * KEEPALIVE))?;
    Ok(tcp)
}

fn with_remedy(error: io::Error) -> io::Error {
    let refused = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(remedy) = refused.and_then(certificate_remedy) else { return error };
    io::Error::new(error.kind(), format!("{error}; {remedy}"))
}

/// The configuration is kept, since it reads its files for each handshake, and remembers the last ones that were usable.
fn tls_config(address: &Address) -> Result<Option<Arc<ClientConfig>>, String> {
    let TlsMode::Verified { ca, client, checks_name } = &address.tls else { return Ok(None) };
    if address.tls_config.get().is_none() {
        let client = client.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let config = match ca {
            Some(file) => libpq_client_config(file, *checks_name, client).map_err(|error| error.to_string())?,
            None => client_config(None, client, CA_HINT).map_err(|error| error.to_string())?,
        };
        address.tls_config.get_or_init(|| Arc::new(config));
    }
    Ok(address.tls_config.get().cloned())
}
