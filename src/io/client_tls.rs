//! The TLS configuration of clients: a server is known by a CA, or by the fingerprint of its certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme, WantsVerifier,
};

/// Why a client cannot use TLS.
#[derive(Debug, thiserror::Error)]
pub enum ClientTlsError {
    /// A file cannot be read, or its content cannot be used.
    #[error("cannot read {}: {problem}", path.display())]
    Unreadable { path: PathBuf, problem: String },
    /// Neither the file nor the system has a CA.
    #[error("there is no CA to trust: install the system's certificates, or {ca_hint}")]
    NoAuthority {
        /// How the user names a file with CAs.
        ca_hint: &'static str,
    },
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> ClientTlsError {
    ClientTlsError::Unreadable { path: path.to_owned(), problem: error.to_string() }
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    builder.with_safe_default_protocol_versions().expect("ring has the default versions of TLS")
}

/// TLS to a server whose certificate is signed by a CA in the file `ca`, or else by one that the system trusts.
/// `identity` has the files of the certificate and the key to present; `ca_hint` is for [`ClientTlsError::NoAuthority`].
pub fn client_config(
    ca: Option<&Path>,
    identity: Option<(&Path, &Path)>,
    ca_hint: &'static str,
) -> Result<ClientConfig, ClientTlsError> {
    let read_certificates = |path: &Path| -> Result<Vec<CertificateDer<'static>>, ClientTlsError> {
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(|error| unreadable(path, &error))
    };
    let authorities = match ca {
        Some(path) => read_certificates(path)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    if roots.add_parsable_certificates(authorities).0 == 0 {
        return Err(ClientTlsError::NoAuthority { ca_hint });
    }
    let config = builder().with_root_certificates(roots);
    let Some((certificate, key)) = identity else { return Ok(config.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_file(key).map_err(|error| unreadable(key, &error))?;
    config.with_client_auth_cert(read_certificates(certificate)?, key).map_err(|error| unreadable(certificate, &error))
}

/// A configuration with which every handshake fails.
pub(crate) fn config_without_trust() -> ClientConfig {
    builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth()
}

/// The hash that identifies a certificate.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    blake3::hash(certificate).to_hex().to_string()
}

/// TLS to the server whose certificate has this [`fingerprint`], whatever its names, its CA and its expiry are.
pub fn pinned_client_config(fingerprint: &str) -> ClientConfig {
    let algorithms = ring::default_provider().signature_verification_algorithms;
    let verifier = Arc::new(PinnedCertificate { fingerprint: fingerprint.to_owned(), algorithms });
    builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()
}

#[derive(Debug)]
struct PinnedCertificate {
    fingerprint: String,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if fingerprint(certificate) == self.fingerprint {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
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
