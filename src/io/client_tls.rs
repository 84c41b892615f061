//! The TLS configuration of clients: a server is known by a CA, or by the fingerprint of its certificate.
//!
//! Each handshake uses the files as they are then, or else their last good content.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme};

use crate::BoxError;
use crate::certificate_check::explain;
use crate::crypto_provider;
use crate::pem_files::{Authorities, Identity, TlsError, TlsFault};
use crate::reloading::Reloading;

/// The system keeps its CAs in hundreds of files, which are too many to read for each handshake.
const SYSTEM_ROOTS_MAX_AGE: Duration = Duration::from_secs(30);

/// Why a client cannot use TLS.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientTlsError {
    /// A file cannot be read, or its content cannot be used.
    #[error(transparent)]
    File(#[from] TlsError),
    /// No file is named, and the system has no CA.
    #[error("there is no CA to trust: install the system's certificates, or {ca_hint}")]
    NoAuthority {
        /// How the user names a file with CAs.
        ca_hint: &'static str,
    },
}

/// TLS for gRPC, from files in PEM that are read again for each new connection. A replacement that cannot work is logged with
/// `tracing`, and the previous content stays in use.
#[derive(Debug, Clone)]
pub struct ClientTls(pub(crate) Arc<ClientConfig>);

// As the builders that hold it have always been. A value is replaced in one step, so no panic leaves half of one.
impl std::panic::UnwindSafe for ClientTls {}
impl std::panic::RefUnwindSafe for ClientTls {}

impl ClientTls {
    /// Trusts the CAs in the file `ca`, or else the system's. `identity` has the files of a client certificate and its key.
    pub fn from_files(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Self, ClientTlsError> {
        client_config(ca, identity, "name a file of CAs").map(Self::new)
    }

    /// For a collector, without which the process can start: `ca` must exist, but may get its CAs later.
    pub fn for_collector(ca: Option<&Path>) -> Result<Self, ClientTlsError> {
        let Some(path) = ca else { return Self::from_files(None, None) };
        let file = path.to_owned();
        let roots = Reloading::new(&[path], move |in_force| match Roots::of_file(&file, in_force) {
            Err(error) if in_force.is_none() && !matches!(error.fault, TlsFault::Unreadable(_)) => Ok(Roots::none()),
            outcome => outcome,
        })?;
        Ok(Self::new(config(Trust::Roots(roots))))
    }

    fn new(mut config: ClientConfig) -> Self {
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self(Arc::new(config))
    }
}

/// TLS to a server whose certificate is signed by a CA in the file `ca`, or else by one that the system trusts.
/// `identity` has the files of the certificate and the key to present; `ca_hint` is for [`ClientTlsError::NoAuthority`].
pub fn client_config(
    ca: Option<&Path>,
    identity: Option<(&Path, &Path)>,
    ca_hint: &'static str,
) -> Result<ClientConfig, ClientTlsError> {
    let file = ca.map(Path::to_owned);
    let roots = Reloading::new(ca.as_slice(), move |in_force| match &file {
        Some(file) => Ok(Roots::of_file(file, in_force)?),
        None => Roots::of_system(in_force, ca_hint),
    })?;
    Ok(with_identity(config(Trust::Roots(roots)), identity)?)
}

/// Verifies with `ca` as libpq does with `sslrootcert`: the file may have the server's own certificate, and the name may not matter.
/// A failed handshake has the error of rustls, so that the caller can name a remedy.
pub fn libpq_client_config(
    ca: &Path,
    checks_name: bool,
    identity: Option<(&Path, &Path)>,
) -> Result<ClientConfig, TlsError> {
    with_identity(config(Trust::RootFile { file: Authorities::watch(ca)?, checks_name }), identity)
}

/// TLS that accepts any server. Only for a probe of this machine, which sends no secret.
pub fn unverified_client_config(identity: Option<(&Path, &Path)>) -> Result<ClientConfig, TlsError> {
    with_identity(config(Trust::Any), identity)
}

fn with_identity(mut config: ClientConfig, identity: Option<(&Path, &Path)>) -> Result<ClientConfig, TlsError> {
    if let Some((certificate, key)) = identity {
        config.client_auth_cert_resolver = Arc::new(Identity::watch(certificate, key)?);
    }
    Ok(config)
}

/// A configuration with which every handshake fails.
pub(crate) fn config_without_trust() -> ClientConfig {
    config(Trust::Roots(Reloading::fixed(Roots::none())))
}

/// The hash that identifies a certificate.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    blake3::hash(certificate).to_hex().to_string()
}

/// TLS to the server whose certificate has this [`fingerprint`], whatever its names, its CA and its expiry are.
pub fn pinned_client_config(fingerprint: &str) -> ClientConfig {
    config(Trust::Fingerprint(fingerprint.to_owned()))
}

fn config(trust: Trust) -> ClientConfig {
    let provider = Arc::new(crypto_provider());
    let verifier = Arc::new(Verifier { trust, algorithms: provider.signature_verification_algorithms });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.expect("ring has the default versions of TLS");
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    // A resumed session would neither verify the server again, nor present a new certificate.
    config.resumption = Resumption::disabled();
    config
}

/// The CAs that a client trusts.
#[derive(Clone)]
struct Roots {
    store: Arc<RootCertStore>,
    file: Option<Authorities>,
    /// When the system's CAs were read.
    read_at: Instant,
}

impl Roots {
    fn none() -> Self {
        Self { store: Arc::new(RootCertStore::empty()), file: None, read_at: Instant::now() }
    }

    fn of_file(path: &Path, in_force: Option<&Self>) -> Result<Self, TlsError> {
        let file = Authorities::read(path, in_force.and_then(|old| old.file.as_ref()))?;
        Ok(Self { store: Arc::clone(&file.roots), file: Some(file), ..Self::none() })
    }

    /// The file in `SSL_CERT_FILE` is treated like any other bundle, once it has been usable.
    fn of_system(in_force: Option<&Self>, ca_hint: &'static str) -> Result<Self, ClientTlsError> {
        let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
        let mut new = match named.map(|path| Self::of_file(&path, in_force)) {
            Some(Ok(new)) => new,
            Some(Err(error)) if in_force.is_some_and(|old| old.file.is_some()) => return Err(error.into()),
            Some(Err(_)) | None => Self::none(),
        };
        let has_same_file = |old: &Self| old.file.as_ref().map(|it| &it.pem) == new.file.as_ref().map(|it| &it.pem);
        if let Some(old) = in_force.filter(|old| old.read_at.elapsed() < SYSTEM_ROOTS_MAX_AGE && has_same_file(old)) {
            return Ok(old.clone());
        }
        Arc::make_mut(&mut new.store).add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if new.store.is_empty() { Err(ClientTlsError::NoAuthority { ca_hint }) } else { Ok(new) }
    }
}

impl ResolvesClientCert for Reloading<Identity> {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[derive(Debug)]
enum Trust {
    Roots(Reloading<Roots>),
    RootFile { file: Reloading<Authorities>, checks_name: bool },
    Fingerprint(String),
    Any,
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parse = || ParsedCertificate::try_from(certificate);
        let verify_name = || verify_server_name(&parse()?, name);
        let verify_chain = |roots: &RootCertStore| {
            verify_server_cert_signed_by_trust_anchor(&parse()?, roots, intermediates, now, self.algorithms.all)
        };
        let verified = match &self.trust {
            Trust::Any => Ok(()),
            Trust::Fingerprint(expected) if fingerprint(certificate) == *expected => Ok(()),
            Trust::Fingerprint(_) => Err(CertificateError::ApplicationVerificationFailure.into()),
            Trust::Roots(roots) => verify_chain(&roots.current().store).and_then(|()| verify_name()),
            Trust::RootFile { file, checks_name } => {
                // The exception below must not hide a malformed certificate.
                parse()?;
                let trusted = file.current();
                match verify_chain(&trusted.roots) {
                    // OpenSSL marks a self-signed certificate as a CA, which webpki refuses once it has checked the dates.
                    Err(rustls::Error::InvalidCertificate(CertificateError::Other(_)))
                        if trusted.certificates.contains(certificate) => {}
                    verified => verified?,
                }
                checks_name.then(verify_name).transpose()?;
                Ok(())
            }
        };
        verified.map(|()| ServerCertVerified::assertion()).map_err(|error| {
            explain(&error).map_or(error, |why| rustls::Error::Other(OtherError(BoxError::from(why).into())))
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
