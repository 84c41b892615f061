//! A listener of a node: admits connections within its limits, and queues them for the server. Handshakes run
//! concurrently. A connection in a handshake may be closed to make room, like any other that has not authenticated.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::Stream;
use quorate_io::{ConnectionEvent, ConnectionLimiter, TimedStream, TlsListener};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Connection, ConnectionLimits, Protocol, Tls};
use crate::log_warn;
use crate::telemetry::{ConnectionEndLabels, ConnectionLabels, METRICS};

/// The maximum number of accepted connections that wait for the server.
const ACCEPT_QUEUE: usize = 256;

#[derive(Debug, Clone)]
pub struct ListenerSettings {
    /// The name in the log and the metrics.
    pub name: &'static str,
    pub protocol: Protocol,
    pub limits: ConnectionLimits,
    /// The certificate for TLS; `None` for no TLS.
    pub tls: Option<Arc<Tls>>,
}

#[derive(Debug)]
pub struct Listener {
    address: SocketAddr,
    connections: mpsc::Receiver<Connection>,
    _stop_on_drop: DropGuard,
}

impl Listener {
    /// Starts to accept connections from `listener`. Each uses the certificate that `tls` has when it begins.
    pub fn new(listener: TcpListener, settings: ListenerSettings) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (sender, connections) = mpsc::channel(ACCEPT_QUEUE);
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = accept_connections(listener, settings, sender) => {}
                () = stopped.cancelled() => {}
            }
        });
        Ok(Self { address, connections, _stop_on_drop: stop.drop_guard() })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next connection, after its handshake. Never `None` before the listener is dropped.
    pub async fn accept(&mut self) -> Option<Connection> {
        self.connections.recv().await
    }

    /// All connections, one after the other.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Connection>> + Send {
        futures::stream::unfold(self, async |mut listener| {
            let connection = listener.accept().await?;
            Some((Ok(connection), listener))
        })
    }
}

async fn accept_connections(socket: TcpListener, settings: ListenerSettings, sender: mpsc::Sender<Connection>) {
    let ListenerSettings { name, protocol, limits, tls } = settings;
    let listener = TlsListener::new(socket, tls.as_ref().map(|tls| Arc::clone(&tls.certificate)));
    let first_request_timeout = match protocol {
        Protocol::Http2 => TimedStream::FIRST_CALL_TIMEOUT,
        Protocol::Http1 => Connection::FIRST_PAGE_TIMEOUT,
    };
    let admission = ConnectionLimiter::observed(name, limits, count);
    let on_error = |error: &io::Error| {
        log_warn!(listener = name, %error, "a connection could not be accepted");
        admission.make_room();
    };
    // Handshakes end with the listener.
    let mut handshakes = JoinSet::new();
    loop {
        while handshakes.try_join_next().is_some() {}
        let accepted = listener.accept(on_error).await;
        // Without a slot, the connection is dropped and so closed.
        let Some(slot) = admission.admit(accepted.peer) else { continue };
        let (sender, certificate) = (sender.clone(), listener.certificate().cloned());
        let enqueue = async move {
            let established = Connection::establish(accepted, slot, first_request_timeout, certificate).await;
            let Some(connection) = established else { return };
            // An error means that the node is stopping.
            let _ = sender.send(connection).await;
        };
        if tls.is_some() {
            handshakes.spawn(enqueue);
        } else {
            enqueue.await;
        }
    }
}

fn count(listener: &'static str, event: ConnectionEvent) {
    let open = || METRICS.connections.get_or_create(&ConnectionLabels { listener }).clone();
    match event {
        ConnectionEvent::Counted => _ = open().inc(),
        ConnectionEvent::Uncounted => _ = open().dec(),
        ConnectionEvent::Ended(reason) => {
            METRICS.connections_ended.get_or_create(&ConnectionEndLabels { listener, reason }).inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_io::HANDSHAKE_TIMEOUT;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
    use rustls::{ClientConfig, RootCertStore};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpStream;
    use tokio::time::Instant;
    use tokio_rustls::{TlsConnector, client};

    use super::*;
    use crate::security::{Role, TlsFiles};

    /// A listener with a self-signed certificate, and the settings for its clients.
    struct Encrypted {
        listener: Listener,
        roots: RootCertStore,
        certificate: CertificateDer<'static>,
        key: PrivateKeyDer<'static>,
        _directory: tempfile::TempDir,
    }

    impl Encrypted {
        /// With `asks`, clients must present a certificate too; the listener's own is accepted.
        async fn new(limits: ConnectionLimits, asks: bool) -> Self {
            let directory = tempfile::tempdir().expect("a directory");
            let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).expect("a certificate");
            let certificate = directory.path().join("c.pem");
            let key = directory.path().join("c.key");
            std::fs::write(&certificate, made.cert.pem()).expect("writable");
            std::fs::write(&key, made.signing_key.serialize_pem()).expect("writable");
            let files = TlsFiles { ca: asks.then(|| certificate.clone()), certificate, key };
            let tls = Some(Arc::new(Tls::load(files, Protocol::Http2, Role::Server(None)).expect("good files")));
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let settings = ListenerSettings { name: "test", protocol: Protocol::Http2, limits, tls };
            let mut roots = RootCertStore::empty();
            let certificate = CertificateDer::from_pem_slice(made.cert.pem().as_bytes()).expect("PEM");
            roots.add(certificate.clone()).expect("a CA");
            Self {
                listener: Listener::new(listener, settings).expect("it has an address"),
                roots,
                certificate,
                key: PrivateKeyDer::from_pem_slice(made.signing_key.serialize_pem().as_bytes()).expect("PEM"),
                _directory: directory,
            }
        }

        /// Connects a client, which presents the certificate if `shows`.
        async fn connect(&self, shows: bool) -> client::TlsStream<TcpStream> {
            let provider = Arc::new(quorate_io::crypto_provider());
            let builder = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("there are versions")
                .with_root_certificates(self.roots.clone());
            let config = if shows {
                builder.with_client_auth_cert(vec![self.certificate.clone()], self.key.clone_key())
            } else {
                Ok(builder.with_no_client_auth())
            };
            let connection = TcpStream::connect(self.listener.address()).await.expect("the system takes it");
            let name = ServerName::try_from("localhost").expect("a name");
            let connector = TlsConnector::from(Arc::new(config.expect("the key is that of the certificate")));
            connector.connect(name, connection).await.expect("a handshake")
        }
    }

    #[tokio::test]
    async fn silent_connections_do_not_block_new_clients() {
        let limits = ConnectionLimits { max_total: 20, max_per_address: None };
        let mut here = Encrypted::new(limits, false).await;
        let mut silent = Vec::new();
        for _ in 0..limits.max_total + 10 {
            silent.push(TcpStream::connect(here.listener.address()).await.expect("the system takes it"));
        }
        let connect = here.connect(false);
        tokio::time::timeout(HANDSHAKE_TIMEOUT / 2, connect).await.expect("before any silent one is given up");
        let served = here.listener.accept().await.expect("it is served");
        assert!(!served.handle().is_proved(), "whoever likes can encrypt");
    }

    #[tokio::test]
    async fn mutual_tls_authenticates_clients_and_refuses_those_without_a_certificate() {
        let mut here = Encrypted::new(ConnectionLimits { max_total: 20, max_per_address: None }, true).await;
        // In TLS 1.3 the client learns only after its handshake that it was refused.
        let mut stranger = here.connect(false).await;
        let heard = tokio::time::timeout(HANDSHAKE_TIMEOUT, stranger.read_exact(&mut [0])).await;
        heard.expect("it hears so at once").expect_err("it was refused");
        let known = here.connect(true).await;
        let served = here.listener.accept().await.expect("it is served");
        assert_eq!(served.handle().from(), known.get_ref().0.local_addr().expect("connected"), "and the other is not");
        assert!(served.handle().is_proved());
    }

    /// The time until an idle `connection` is closed. The test clock advances only when all tasks wait for it.
    async fn borne(mut connection: TcpStream) -> Duration {
        let begin = Instant::now();
        let read = tokio::time::timeout(10 * HANDSHAKE_TIMEOUT, connection.read(&mut [0])).await;
        assert_eq!(read.expect("not for ever").expect("it is closed"), 0);
        begin.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_a_handshake_times_out() {
        let here = Encrypted::new(ConnectionLimits { max_total: 1, max_per_address: None }, false).await;
        let silent = TcpStream::connect(here.listener.address()).await.expect("the system takes it");
        assert!(borne(silent).await >= HANDSHAKE_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pending_handshake_is_evicted_at_once_for_a_new_connection() {
        let here = Encrypted::new(ConnectionLimits { max_total: 1, max_per_address: None }, false).await;
        let silent = TcpStream::connect(here.listener.address()).await.expect("the system takes it");
        let _newcomer = TcpStream::connect(here.listener.address()).await.expect("the system takes it");
        assert!(borne(silent).await < HANDSHAKE_TIMEOUT);
    }
}
