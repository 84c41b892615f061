//! TLS to brokers whose certificates the Kafka library cannot accept: with `sslmode=verify-ca`, or self-signed. The library
//! has no hook for a verifier, but can connect through a SOCKS5 proxy (RFC 1928, 1929). This is such a proxy: it listens on
//! loopback, admits only the holder of a random password, and adds TLS with the verifier that PostgreSQL's addresses use.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const MAX_CONNECTIONS: usize = 1_000;
const BUFFER_BYTES: usize = 64 << 10;

/// Closes all its connections when it is dropped.
pub(super) struct TlsTunnel {
    pub(super) address: SocketAddr,
    pub(super) password: String,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

struct Shared {
    tls: TlsConnector,
    /// Hashes are compared in constant time.
    password: blake3::Hash,
    last_failure: Mutex<Option<io::Error>>,
}

impl TlsTunnel {
    pub(super) async fn start(config: Arc<ClientConfig>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let password = format!("{:032x}", rand::random::<u128>());
        let shared = Arc::new(Shared {
            tls: TlsConnector::from(config),
            password: blake3::hash(password.as_bytes()),
            last_failure: Mutex::default(),
        });
        Ok(Self {
            address: listener.local_addr()?,
            password,
            task: tokio::spawn(serve(listener, shared.clone())),
            shared,
        })
    }

    /// Why the last connection to a broker failed. The library only learns that it did.
    pub(super) fn take_failure(&self) -> Option<io::Error> {
        self.shared.last_failure.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Drop for TlsTunnel {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((client, _)) if connections.len() < MAX_CONNECTIONS => {
                _ = connections.spawn(relay(client, shared.clone()))
            }
            Ok(_) | Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn relay(mut client: TcpStream, shared: Arc<Shared>) {
    let target = tokio::time::timeout(OPEN_TIMEOUT, read_target(&mut client, &shared.password)).await;
    let Ok(Ok((host, port))) = target else { return };
    let relayed = async {
        let mut broker = tokio::time::timeout(OPEN_TIMEOUT, connect(&shared.tls, host, port)).await??;
        client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
        tokio::io::copy_bidirectional_with_sizes(&mut client, &mut broker, BUFFER_BYTES, BUFFER_BYTES).await
    };
    if let Err(error) = relayed.await {
        *shared.last_failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
    }
}

async fn connect(tls: &TlsConnector, host: String, port: u16) -> io::Result<TlsStream<TcpStream>> {
    let tcp = TcpStream::connect((host.as_str(), port)).await?;
    tcp.set_nodelay(true)?;
    tls.connect(ServerName::try_from(host).map_err(io::Error::other)?, tcp).await
}

/// Logs the client in, and reads the host and the port that it wants.
async fn read_target(client: &mut TcpStream, password: &blake3::Hash) -> io::Result<(String, u16)> {
    client.set_nodelay(true)?;
    let (_version, _methods) = (client.read_u8().await?, read_field(client).await?);
    client.write_all(&[5, 2]).await?;
    let (_version, _user) = (client.read_u8().await?, read_field(client).await?);
    if blake3::hash(&read_field(client).await?) != *password {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    client.write_all(&[1, 0]).await?;
    let host = match client.read_u32().await?.to_be_bytes() {
        [5, 1, 0, 1] => Ipv4Addr::from(client.read_u32().await?).to_string(),
        [5, 1, 0, 3] => String::from_utf8(read_field(client).await?).map_err(io::Error::other)?,
        [5, 1, 0, 4] => Ipv6Addr::from(client.read_u128().await?).to_string(),
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    Ok((host, client.read_u16().await?))
}

/// Reads a length of one byte, and that many bytes.
async fn read_field(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut field = vec![0; usize::from(client.read_u8().await?)];
    client.read_exact(&mut field).await?;
    Ok(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_holder_of_the_password_is_admitted() {
        let config = Arc::new(quorate_io::pinned_client_config(""));
        let tunnel = TlsTunnel::start(config).await.expect("a free port");
        for (password, answer) in [(tunnel.password.as_str(), vec![5_u8, 2, 1, 0]), ("other", vec![5, 2])] {
            let mut client = TcpStream::connect(tunnel.address).await.expect("it listens");
            let login = [5, 1, 2, 1, 1, b'q', u8::try_from(password.len()).expect("short")];
            client.write_all(&[&login[..], password.as_bytes()].concat()).await.expect("it reads");
            client.shutdown().await.expect("it is open");
            let mut answered = Vec::new();
            client.read_to_end(&mut answered).await.expect("it closes");
            assert_eq!(answered, answer);
        }
    }
}
