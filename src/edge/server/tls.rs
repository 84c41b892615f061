//! The TLS configuration of an edge: read from files, checked as a whole, and replaced while the edge runs. Invalid or
//! partly written files change nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_core::text_encoding;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

/// The files of a certificate.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The certificate and the intermediate ones up to its authority, in PEM.
    pub certificate: PathBuf,
    /// Its private key, in PEM.
    pub key: PathBuf,
    /// Authorities, in PEM: if given, each client must present a certificate from one of them.
    pub ca: Option<PathBuf>,
}

/// Why TLS cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used: {problem}", path.display())]
pub struct TlsError {
    path: PathBuf,
    problem: String,
}

/// The contents of the files.
#[derive(PartialEq, Eq)]
struct Pem {
    certificate: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
}

/// The current certificate and trusted authorities.
pub struct Certificate {
    files: TlsFiles,
    current: ArcSwap<(Pem, TlsAcceptor)>,
}

/// Hides the key, so that it never reaches a log.
impl std::fmt::Debug for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Certificate").field(&self.files).finish()
    }
}

impl Certificate {
    /// Reads and checks the files.
    pub fn load(files: TlsFiles) -> Result<Self, TlsError> {
        let current = ArcSwap::from_pointee(files.read()?);
        Ok(Self { files, current })
    }

    /// Reads the files again; returns whether they changed. After an error, the previous ones stay in force.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let found = self.files.read()?;
        if self.current.load().0 == found.0 {
            return Ok(false);
        }
        self.current.store(Arc::new(found));
        Ok(true)
    }

    /// The certificate itself, without those of its authorities.
    #[must_use]
    pub fn own(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(&self.current.load().0.certificate).expect("it was checked when it was read")
    }

    /// The acceptor for the next connection.
    pub(super) fn acceptor(&self) -> TlsAcceptor {
        self.current.load().1.clone()
    }
}

fn wrong(path: &Path) -> impl Fn(String) -> TlsError + '_ {
    move |problem| TlsError { path: path.to_owned(), problem }
}

fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    match read {
        Ok(found) if found.is_empty() => Err(wrong(path)("it has no certificate in PEM".to_owned())),
        Ok(found) => Ok(found),
        Err(error) => Err(wrong(path)(error.to_string())),
    }
}

impl TlsFiles {
    fn read(&self) -> Result<(Pem, TlsAcceptor), TlsError> {
        let load =
            |path: &PathBuf| text_encoding::bytes_from_file(path).map_err(|error| wrong(path)(error.to_string()));
        let ca = self.ca.as_ref().map(load).transpose()?;
        let pem = Pem { certificate: load(&self.certificate)?, key: load(&self.key)?, ca };
        let acceptor = self.acceptor(&pem)?;
        Ok((pem, acceptor))
    }

    fn acceptor(&self, pem: &Pem) -> Result<TlsAcceptor, TlsError> {
        let provider = Arc::new(ring::default_provider());
        let of_chain = wrong(&self.certificate);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| of_chain(error.to_string()))?;
        let builder = match (&self.ca, &pem.ca) {
            (Some(ca), Some(text)) => {
                let mut roots = RootCertStore::empty();
                for authority in certificates(ca, text)? {
                    roots.add(authority).map_err(|error| wrong(ca)(error.to_string()))?;
                }
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
                builder.with_client_cert_verifier(verifier.map_err(|error| wrong(ca)(error.to_string()))?)
            }
            _ => builder.with_no_client_auth(),
        };
        // No content of a key file may appear in a message.
        let key = PrivateKeyDer::from_pem_slice(&pem.key);
        let key = key.map_err(|_| wrong(&self.key)("it has no private key in PEM that can be read".to_owned()))?;
        let config = builder.with_single_cert(certificates(&self.certificate, &pem.certificate)?, key);
        let mut config = config.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => wrong(&self.key)("it does not belong to the certificate".to_owned()),
            error => of_chain(error.to_string()),
        })?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_may_be_saved_in_any_encoding_of_text() {
        let folder = tempfile::tempdir().expect("a folder");
        let save = |name: &str, label: &str| {
            let text = format!("\u{feff}-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n");
            let file = folder.path().join(name);
            let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
            std::fs::write(&file, wide.collect::<Vec<u8>>()).expect("writable");
            file
        };
        let files = TlsFiles { certificate: save("chain", "CERTIFICATE"), key: save("key", "PRIVATE KEY"), ca: None };
        let problem = Certificate::load(files).expect_err("there is nothing in them").to_string();
        assert!(!problem.contains("in PEM"), "both were found: {problem}");
    }
}
