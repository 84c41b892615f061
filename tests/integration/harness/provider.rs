//! A minimal OpenID provider for tests: it serves a discovery document and public keys, and signs tokens with its
//! newest key.

use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::certificates::Authority;

/// A provider on a free port. Dropping it closes the port.
pub(crate) struct Provider {
    pub(crate) url: String,
    state: Arc<Mutex<State>>,
    server: JoinHandle<()>,
}

struct State {
    key: KeyPair,
    key_id: u32,
    fetches: usize,
    is_withdrawn: bool,
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ED25519).expect("randomness")
}

impl Provider {
    /// Starts one. With a directory it uses TLS, and puts its CA there as `idp-ca.pem`.
    pub(crate) async fn start(tls: Option<&Path>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http{}://{}", tls.map_or("", |_| "s"), listener.local_addr().expect("bound"));
        let state = Arc::new(Mutex::new(State { key: new_key(), key_id: 1, fetches: 0, is_withdrawn: false }));
        let acceptor = tls.map(acceptor);
        let own_url = url.clone();
        let shared = Arc::clone(&state);
        let server = tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                // What a client breaks off is its own problem.
                let _ = match &acceptor {
                    None => answer(tcp, &own_url, &shared).await,
                    Some(acceptor) => async { answer(acceptor.accept(tcp).await?, &own_url, &shared).await }.await,
                };
            }
        });
        Self { url, state, server }
    }

    /// Signs with a new key from now on, and withdraws the one before.
    pub(crate) fn rotate(&self) {
        let mut state = self.state.lock();
        state.key = new_key();
        state.key_id += 1;
    }

    /// Signs with a new key from now on, which has the id of the one before.
    pub(crate) fn replace_key(&self) {
        self.state.lock().key = new_key();
    }

    /// Publishes an empty set of keys from now on.
    pub(crate) fn withdraw_all(&self) {
        self.state.lock().is_withdrawn = true;
    }

    /// How often its keys were fetched.
    pub(crate) fn fetches(&self) -> usize {
        self.state.lock().fetches
    }

    /// A token for the audience `quorate` that is accepted for so many more seconds, with these further claims.
    pub(crate) fn token(&self, subject: &str, seconds: u64, more: Value) -> String {
        // Verifiers allow for clocks that differ by 30 seconds.
        let expires = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs() + seconds - 30;
        let mut claims = json!({ "iss": self.url, "aud": "quorate", "sub": subject, "exp": expires });
        claims.as_object_mut().expect("an object").extend(more.as_object().cloned().expect("an object"));
        let state = self.state.lock();
        let header = json!({ "alg": "EdDSA", "typ": "at+jwt", "kid": state.key_id.to_string() });
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(state.key.sign(signed.as_bytes()).expect("it signs")))
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.server.abort();
    }
}

fn acceptor(directory: &Path) -> TlsAcceptor {
    let authority = Authority::new();
    authority.issue(directory, "idp");
    std::fs::write(directory.join("idp-ca.pem"), authority.pem()).expect("writable");
    let certificate = CertificateDer::from_pem_file(directory.join("idp.pem")).expect("it was issued");
    let key = PrivateKeyDer::from_pem_file(directory.join("idp.key")).expect("it was issued");
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(quorate_io::crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("it has them").with_no_client_auth();
    TlsAcceptor::from(Arc::new(config.with_single_cert(vec![certificate], key).expect("they match")))
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, url: &str, state: &Mutex<State>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let document = if head.starts_with("GET /keys ") {
        let mut state = state.lock();
        state.fetches += 1;
        let x = URL_SAFE_NO_PAD.encode(state.key.public_key_raw());
        let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": state.key_id.to_string(), "x": x });
        let keys = if state.is_withdrawn { Vec::new() } else { vec![key] };
        json!({ "keys": keys }).to_string()
    } else {
        json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }).to_string()
    };
    let answer =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{document}", document.len());
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}
